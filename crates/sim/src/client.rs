//! Simulated clients: their workload of commands, and the classification of the replies.

use std::collections::BTreeSet;
use std::sync::Arc;

use coracle_engine::{ReadMode, Reply, Via};
use coracle_net::resp::Protocol;

use crate::history::{Bytes, Op, OpKind, Outcome, Reply as Answer};
use crate::plan::LoadPlan;
use crate::queue::Micros;
use crate::rng::Rng;

/// The expected reply of a command, and how it is checked.
#[derive(Clone, Debug)]
pub(crate) enum Expect {
    /// An operation for the history.
    Op(OpKind),
    /// A step of a pipeline on a key of its own: for the history, and exactly this answer if all
    /// steps before it were done.
    Exactly(OpKind, Reply),
    /// Any answer but an error: keys with an expiry.
    Anything,
    /// Any answer, or the error that the value is no number or no HyperLogLog.
    AnyResult,
    /// A lock for this many milliseconds, or none.
    Lock(u64),
    /// The reply of `FLUSHALL`.
    Flushed,
    /// The names of all keys, from `KEYS`.
    Names,
    /// Some names, and a cursor, from `SCAN`.
    Step,
}

/// A command as a client sends it.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) key: Bytes,
    pub(crate) args: Vec<Vec<u8>>,
    pub(crate) expect: Expect,
    pub(crate) writes: bool,
}

/// A command in flight.
#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) call: Call,
    pub(crate) call_ns: u64,
    /// It was pipelined behind another command.
    pub(crate) pipelined: bool,
    /// Whether the time to live that it sets, if any, is checked exactly.
    pub(crate) times_count: bool,
    /// The classification of its reply, once that has arrived.
    pub(crate) verdict: Option<Verdict>,
}

/// One client.
pub(crate) struct Client {
    pub(crate) id: u64,
    /// The host that it is connected to.
    pub(crate) host: usize,
    pub(crate) via: Via,
    pub(crate) read_mode: ReadMode,
    pub(crate) protocol: Protocol,
    /// Counts connections and pipelines; replies to earlier ones are ignored.
    pub(crate) serial: u64,
    pub(crate) open: Vec<Open>,
    /// When its last pipeline reached the engine.
    pub(crate) arrived: Micros,
    /// It sends only probes, instead of its random workload.
    pub(crate) probing: bool,
    /// The open commands were sent as one transaction.
    pub(crate) as_one: bool,
    /// It reads from the replica that it is connected to.
    pub(crate) stays_with_replica: bool,
    pub(crate) scan: Option<Scan>,
    written: u64,
}

/// A scan that has not come to its end, over all keys.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) call_ns: u64,
    pub(crate) cursor: Vec<u8>,
    pub(crate) names: BTreeSet<Vec<u8>>,
}

/// The classification of a reply.
#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    /// Done; for the history.
    Done(Outcome),
    /// Certainly not executed; go to this host name and port, if one is named.
    Refused(Option<(String, u16)>),
    /// The outcome is unknown.
    Unknown,
    /// The names of all keys.
    Named(BTreeSet<Vec<u8>>),
    /// Where the scan goes on, and the names of some keys.
    Stepped(Vec<u8>, BTreeSet<Vec<u8>>),
    /// Executed, but with a result that is wrong if all earlier steps of the pipeline were
    /// executed.
    Astray(Outcome, String),
    /// A reply that is never correct.
    Wrong(String),
}

impl Client {
    pub(crate) fn new(id: u64, host: usize, rng: &mut Rng) -> Self {
        let mut client = Self {
            id,
            host,
            via: Via::Plain,
            read_mode: ReadMode::Leader,
            protocol: Protocol::Resp2,
            serial: 0,
            open: Vec::new(),
            arrived: 0,
            probing: false,
            as_one: false,
            stays_with_replica: false,
            scan: None,
            written: 0,
        };
        client.connect(host, rng);
        client
    }

    /// Opens a new connection, with a random port, read mode and protocol.
    pub(crate) fn connect(&mut self, host: usize, rng: &mut Rng) {
        self.host = host;
        self.serial += 1;
        self.via = if rng.chance(0.3) { Via::Core } else { Via::Plain };
        self.read_mode = if rng.chance(0.4) { ReadMode::AnyReplica } else { ReadMode::Leader };
        if self.stays_with_replica {
            (self.via, self.read_mode) = (Via::Plain, ReadMode::AnyReplica);
        }
        self.protocol = if rng.chance(0.5) { Protocol::Resp2 } else { Protocol::Resp3 };
        // A core shows only a part of the keys.
        if self.via == Via::Core {
            self.scan = None;
        }
    }

    /// Draws the next commands: one, or a pipeline on one key.
    pub(crate) fn next(&mut self, plan: &LoadPlan, now: Micros, rng: &mut Rng) -> Vec<Call> {
        self.serial += 1;
        let tag = plan.tag(now);
        if plan.flush > 0.0 && rng.chance(plan.flush) {
            return vec![keyspace_call(&["FLUSHALL"], Expect::Flushed)];
        }
        let goes_on = self.scan.is_some() && rng.chance(0.7);
        if plan.whole > 0.0 && (goes_on || rng.chance(plan.whole)) {
            return vec![self.look(rng)];
        }
        if plan.hyperloglogs > 0.0 && rng.chance(plan.hyperloglogs) {
            return vec![hyperloglog_write(&tag, rng)];
        }
        match rng.below(10) {
            0 => self.pipeline(plan, &tag, rng),
            1 => vec![self.expiring(&tag, rng)],
            2 => self.burst(plan, &tag, rng),
            _ => vec![self.shared(plan, &tag, rng)],
        }
    }

    /// Draws a read of the whole keyspace, or the next step of a scan.
    fn look(&self, rng: &mut Rng) -> Call {
        if let Some(Scan { cursor, .. }) = &self.scan {
            return scan(&String::from_utf8_lossy(cursor), rng);
        }
        match rng.below(10) {
            0 => keyspace_call(&["DBSIZE"], Expect::Anything),
            1 => keyspace_call(&["RANDOMKEY"], Expect::Anything),
            2..6 if self.via == Via::Plain => keyspace_call(&["KEYS", "*"], Expect::Names),
            _ => scan("0", rng),
        }
    }

    /// A unique value.
    fn value(&mut self, plan: &LoadPlan, rng: &mut Rng) -> Vec<u8> {
        self.written += 1;
        let mut value = format!("{}.{};", self.id, self.written).into_bytes();
        let longest = plan.value_bytes_max as u64;
        let len = if rng.chance(plan.long_values) { rng.between(1, longest) } else { 0 };
        value.resize(value.len().max(len as usize), b'.');
        value
    }

    fn shared(&mut self, plan: &LoadPlan, tag: &str, rng: &mut Rng) -> Call {
        let number = rng.below(plan.keys);
        if rng.chance(0.25) {
            let key = format!("{tag}n{number}").into_bytes();
            return match rng.below(10) {
                0..4 => op(&key, OpKind::Get),
                4..9 => op(&key, OpKind::Incr(rng.between(1, 3) as i64)),
                _ => op(&key, OpKind::Del),
            };
        }
        let key = format!("{tag}k{number}").into_bytes();
        let kind = match rng.below(20) {
            0..9 => OpKind::Get,
            9..14 => OpKind::Set(self.value(plan, rng).into()),
            14 => OpKind::Append(self.value(plan, rng).into()),
            15 => OpKind::SetNx(self.value(plan, rng).into()),
            16 => OpKind::GetSet(self.value(plan, rng).into()),
            17 => OpKind::GetDel,
            _ => OpKind::Del,
        };
        op(&key, kind)
    }

    /// Commands on one shared key, sent at once: many that overlap in the history.
    fn burst(&mut self, plan: &LoadPlan, tag: &str, rng: &mut Rng) -> Vec<Call> {
        let first = self.shared(plan, tag, rng);
        let mut calls = vec![first];
        for _ in 0..rng.between(1, 4) {
            let mut call = self.shared(plan, tag, rng);
            while call.key != calls[0].key {
                call = self.shared(plan, tag, rng);
            }
            calls.push(call);
        }
        calls
    }

    /// Keys that expire: their fate depends on clocks, but all replicas must agree on it.
    fn expiring(&mut self, tag: &str, rng: &mut Rng) -> Call {
        if rng.chance(0.4) {
            return self.lock(tag, rng);
        }
        let key = format!("{tag}x{}", rng.below(20)).into_bytes();
        let ms = rng.between(50, 20_000).to_string().into_bytes();
        let args = match rng.below(4) {
            0 | 1 => vec![b"SET".to_vec(), key.clone(), b"v".to_vec(), b"PX".to_vec(), ms],
            2 => vec![b"PEXPIRE".to_vec(), key.clone(), ms],
            _ => vec![b"GET".to_vec(), key.clone()],
        };
        let writes = args[0] != b"GET";
        Call { key: key.into(), args, expect: Expect::Anything, writes }
    }

    /// A write that histories have no operation for. Its result must still be the same on a retry.
    pub(crate) fn rare_write(&mut self, plan: &LoadPlan, now: Micros, rng: &mut Rng) -> Call {
        self.serial += 1;
        let key = format!("{}xr{}", plan.tag(now), rng.below(3)).into_bytes();
        let pattern = rng.pick(&[
            "MSET key value key value",
            "MSETNX key value",
            "SET key value GET PX 900",
            "SET key value XX KEEPTTL",
            "SETEX key 2 value",
            "SETRANGE key 70 value",
            "GETEX key",
            "GETEX key EX 1",
            "GETEX key PERSIST",
            "EXPIRE key 1 NX",
            "PEXPIRE key 0",
            "PEXPIREAT key 1700000003000",
            "PERSIST key",
            "UNLINK key key",
            "DECR key",
            "INCRBYFLOAT key 0.5",
        ]);
        let fill = |word: &str| match word {
            "key" => key.clone(),
            "value" => self.value(plan, rng),
            _ => word.into(),
        };
        let args = pattern.split(' ').map(fill).collect();
        Call { key: key.into(), args, expect: Expect::AnyResult, writes: true }
    }

    /// An attempt to take a contended lock, which is never released.
    fn lock(&self, tag: &str, rng: &mut Rng) -> Call {
        let (key, ms) = (format!("{tag}xl{}", rng.below(5)).into_bytes(), rng.between(50, 5_000));
        let (me, time) = (self.id.to_string().into_bytes(), ms.to_string().into_bytes());
        let args = vec![b"SET".to_vec(), key.clone(), me, b"NX".to_vec(), b"PX".to_vec(), time];
        Call { key: key.into(), args, expect: Expect::Lock(ms), writes: true }
    }

    /// Commands on a key of its own, sent at once: each must see those before it.
    fn pipeline(&mut self, plan: &LoadPlan, tag: &str, rng: &mut Rng) -> Vec<Call> {
        let first = self.value(plan, rng);
        let second = self.value(plan, rng);
        let key = format!("{tag}p{}.{}", self.id, self.written).into_bytes();
        let both: Vec<u8> = [first.clone(), second.clone()].concat();
        let len = Reply::Integer(both.len() as i64);
        let step = |kind: OpKind, answer: Reply| {
            let call = op(&key, kind.clone());
            // Where everything may be removed at any time no answer is certain.
            let certain = plan.flush == 0.0;
            let expect = if certain { Expect::Exactly(kind, answer) } else { Expect::Op(kind) };
            Call { expect, ..call }
        };
        let (set, append) = (OpKind::Set(first.clone().into()), OpKind::Append(second.into()));
        let mut steps = match rng.below(3) {
            0 => vec![step(set, Reply::OK), step(OpKind::Get, Reply::Bulk(first))],
            1 => {
                vec![step(set, Reply::OK), step(append, len), step(OpKind::Get, Reply::Bulk(both))]
            }
            _ => vec![
                step(OpKind::Incr(1), Reply::Integer(1)),
                step(OpKind::Incr(1), Reply::Integer(2)),
            ],
        };
        // Some keys stay, so that the end of the run has something to miss.
        if rng.chance(0.8) {
            steps.push(step(OpKind::Del, Reply::Integer(1)));
            steps.push(step(OpKind::Get, Reply::Null));
        }
        steps
    }
}

/// A write to a key on which only the bytes of a large value decide whether `PFADD` has an effect.
fn hyperloglog_write(tag: &str, rng: &mut Rng) -> Call {
    // Some keys are used seldom, so that their values grow old.
    let keys = *rng.pick(&[2, 2, 12]);
    let key = format!("{tag}xh{}", rng.below(keys)).into_bytes();
    let (name, argument) = match rng.below(8) {
        0 => ("SET", vec![b'.'; 272]),
        // A sparse HyperLogLog of the same length: 256 runs of 64 zeros.
        1 => ("SET", [&b"HYLL\x01"[..], &[0; 11], &[63; 256]].concat()),
        2 | 3 => ("APPEND", b"!".to_vec()),
        _ => ("PFADD", rng.below(4).to_string().into_bytes()),
    };
    let args = vec![name.into(), key.clone(), argument];
    Call { key: key.into(), args, expect: Expect::AnyResult, writes: true }
}

/// A command on the whole keyspace.
fn keyspace_call(words: &[&str], expect: Expect) -> Call {
    let args = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    let writes = matches!(expect, Expect::Flushed);
    Call { key: Arc::from(&b""[..]), args, expect, writes }
}

/// A step of a scan: of a few keys, of some, or of all at once.
fn scan(cursor: &str, rng: &mut Rng) -> Call {
    let count = *rng.pick(&["1", "3", "10", "10000"]);
    keyspace_call(&["SCAN", cursor, "COUNT", count], Expect::Step)
}

/// The command of an operation.
pub(crate) fn op(key: &[u8], kind: OpKind) -> Call {
    let key: Bytes = Arc::from(key);
    let word = |word: &str| word.as_bytes().to_vec();
    let mut args = vec![Vec::new(), key.to_vec()];
    let (name, value) = match &kind {
        OpKind::Set(value) => ("SET", Some(value.to_vec())),
        OpKind::Get => ("GET", None),
        OpKind::Del => ("DEL", None),
        OpKind::Append(value) => ("APPEND", Some(value.to_vec())),
        OpKind::Incr(by) => ("INCRBY", Some(by.to_string().into_bytes())),
        OpKind::SetNx(value) => ("SETNX", Some(value.to_vec())),
        OpKind::GetSet(value) => ("GETSET", Some(value.to_vec())),
        OpKind::GetDel => ("GETDEL", None),
        OpKind::Clear => ("FLUSHALL", None),
    };
    args[0] = word(name);
    args.extend(value);
    let writes = kind != OpKind::Get;
    Call { key, args, expect: Expect::Op(kind), writes }
}

/// Classifies the reply to a call.
pub(crate) fn judge(call: &Call, reply: &Reply) -> Verdict {
    let results = ["ERR value is not", "WRONGTYPE Key is not", "INVALIDOBJ"];
    if let Reply::Error(text) = reply
        && !(matches!(call.expect, Expect::AnyResult)
            && results.iter().any(|it| text.starts_with(it)))
    {
        return judge_error(text);
    }
    match &call.expect {
        Expect::Anything | Expect::AnyResult => Verdict::Done(Outcome::Reply(Answer::Ok)),
        Expect::Lock(_) if *reply == Reply::Null => {
            Verdict::Done(Outcome::Reply(Answer::Value(None)))
        }
        Expect::Lock(_) => judge_answer(&OpKind::Clear, reply),
        Expect::Flushed if *reply == Reply::OK => Verdict::Done(Outcome::Reply(Answer::Ok)),
        Expect::Flushed => Verdict::Wrong(format!("a flush is answered {reply:?}")),
        Expect::Names => names(reply).map_or_else(|| wrong_list(reply), Verdict::Named),
        Expect::Step => judge_step(reply).unwrap_or_else(|| wrong_list(reply)),
        Expect::Op(kind) => judge_answer(kind, reply),
        Expect::Exactly(kind, wanted) => match judge_answer(kind, reply) {
            Verdict::Done(outcome) if wanted != reply => {
                let text = format!("a pipeline expects {wanted:?}, but is answered {reply:?}");
                Verdict::Astray(outcome, text)
            }
            verdict => verdict,
        },
    }
}

/// Classifies the reply to a transaction for each of its commands, all on one key.
pub(crate) fn judge_all(open: &[Open], reply: &Reply) -> Vec<Verdict> {
    let answers = match reply {
        Reply::Array(answers) if answers.len() == open.len() => answers.iter().collect(),
        other => vec![other; open.len()],
    };
    let mut verdicts: Vec<_> =
        open.iter().zip(answers).map(|(open, answer)| judge(&open.call, answer)).collect();
    for (at, pair) in open.windows(2).enumerate() {
        let (Expect::Op(before), Expect::Op(OpKind::Get)) =
            (&pair[0].call.expect, &pair[1].call.expect)
        else {
            continue;
        };
        let left = match before {
            OpKind::Set(value) | OpKind::GetSet(value) => Some(value.clone()),
            OpKind::Del | OpKind::GetDel => None,
            _ => continue,
        };
        let seen = &mut verdicts[at + 1];
        let agrees = match seen {
            Verdict::Done(Outcome::Reply(answer)) => *answer == Answer::Value(left),
            _ => true,
        };
        if !agrees {
            *seen = Verdict::Wrong(format!("{before:?} and a read in one transaction: {reply:?}"));
        }
    }
    verdicts
}

/// Classifies the reply to a step of a scan.
fn judge_step(reply: &Reply) -> Option<Verdict> {
    let Reply::Array(fields) = reply else { return None };
    let [Reply::Bulk(cursor), list] = &fields[..] else { return None };
    Some(Verdict::Stepped(cursor.clone(), names(list)?))
}

/// A list of names, none of them twice.
fn names(reply: &Reply) -> Option<BTreeSet<Vec<u8>>> {
    let Reply::Array(fields) = reply else { return None };
    let mut set = BTreeSet::new();
    for field in fields {
        let Reply::Bulk(name) = field else { return None };
        if !set.insert(name.clone()) {
            return None;
        }
    }
    Some(set)
}

fn wrong_list(reply: &Reply) -> Verdict {
    Verdict::Wrong(format!("a list of keys is answered {reply:?}"))
}

/// Classifies the reply to an operation by its type alone.
fn judge_answer(kind: &OpKind, reply: &Reply) -> Verdict {
    let answer = match reply {
        Reply::Status("OK") => Some(Answer::Ok),
        Reply::Integer(number) => Some(Answer::Integer(*number)),
        Reply::Bulk(bytes) => Some(Answer::Value(Some(bytes.as_slice().into()))),
        Reply::Null => Some(Answer::Value(None)),
        _ => None,
    };
    let fits = match kind {
        OpKind::Set(_) | OpKind::Clear => answer == Some(Answer::Ok),
        OpKind::Get | OpKind::GetSet(_) | OpKind::GetDel => {
            matches!(answer, Some(Answer::Value(_)))
        }
        _ => matches!(answer, Some(Answer::Integer(_))),
    };
    match answer {
        Some(answer) if fits => Verdict::Done(Outcome::Reply(answer)),
        _ => Verdict::Wrong(format!("{kind:?} is answered {reply:?}")),
    }
}

/// Classifies an error reply to any command.
pub(crate) fn judge_error(text: &str) -> Verdict {
    let mut words = text.split(' ');
    match words.next() {
        Some("MOVED") => {
            let target = words.nth(1).and_then(|address| {
                let (host, port) = address.rsplit_once(':')?;
                Some((host.to_owned(), port.parse().ok()?))
            });
            match target {
                Some(target) => Verdict::Refused(Some(target)),
                None => Verdict::Wrong(format!("a redirection to nowhere: {text}")),
            }
        }
        Some("TRYAGAIN" | "CLUSTERDOWN" | "OOM") => Verdict::Refused(None),
        Some("UNCERTAIN") => Verdict::Unknown,
        _ => Verdict::Wrong(format!("an unexpected error: {text}")),
    }
}

/// The history entry of an operation, if it belongs in the history.
pub(crate) fn history(client: u64, open: &Open, outcome: Outcome, now_ns: u64) -> Option<Op> {
    let (Expect::Op(kind) | Expect::Exactly(kind, _)) = &open.call.expect else { return None };
    let return_ns = (outcome != Outcome::Unknown).then_some(now_ns);
    Some(Op {
        client,
        pipelined: open.pipelined,
        key: Arc::clone(&open.call.key),
        kind: kind.clone(),
        outcome,
        call_ns: open.call_ns,
        return_ns,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_judged_by_what_was_asked() {
        let get = op(b"k", OpKind::Get);
        let incr = op(b"n", OpKind::Incr(2));
        let done = |answer| Verdict::Done(Outcome::Reply(answer));
        assert_eq!(judge(&get, &Reply::Null), done(Answer::Value(None)));
        assert_eq!(judge(&incr, &Reply::Integer(2)), done(Answer::Integer(2)));
        assert!(matches!(judge(&get, &Reply::Integer(2)), Verdict::Wrong(_)));
        assert!(matches!(judge(&get, &Reply::error("ERR what")), Verdict::Wrong(_)));
        let kind = OpKind::Incr(1);
        let step =
            Call { expect: Expect::Exactly(kind.clone(), Reply::Integer(1)), ..op(b"p", kind) };
        assert_eq!(judge(&step, &Reply::Integer(1)), done(Answer::Integer(1)));
        let astray = judge(&step, &Reply::Integer(2));
        let outcome = Outcome::Reply(Answer::Integer(2));
        assert!(matches!(astray, Verdict::Astray(seen, _) if seen == outcome));
        assert!(matches!(judge(&step, &Reply::OK), Verdict::Wrong(_)));
        let moved = judge(&get, &Reply::error("MOVED 77 h2:7101"));
        assert_eq!(moved, Verdict::Refused(Some(("h2".to_owned(), 7101))));
        assert_eq!(judge(&get, &Reply::error("UNCERTAIN outcome unknown: x")), Verdict::Unknown);
        let bulk = |text: &str| Reply::Bulk(text.into());
        let step = |list| Reply::Array(vec![bulk("7"), Reply::Array(list)]);
        let (a, b) = (bulk("a"), bulk("b"));
        let call = keyspace_call(&["SCAN", "0"], Expect::Step);
        let names = BTreeSet::from([b"a".to_vec(), b"b".to_vec()]);
        let stepped = Verdict::Stepped(b"7".to_vec(), names);
        assert_eq!(judge(&call, &step(vec![b, a.clone()])), stepped);
        assert!(matches!(judge(&call, &step(vec![a.clone(), a])), Verdict::Wrong(_)), "twice");
        assert!(matches!(judge(&call, &Reply::Null), Verdict::Wrong(_)));
    }
}
