//! The same random commands on both servers, from empty databases to a comparison of all contents.

use std::collections::HashSet;

use coracle_engine::command::{self, Command, CommandId, Scope};
use coracle_engine::{Reply, SlotId, WallMillis};

use super::differences::{
    Known, is_beyond_lua, is_comparable, is_watched_otherwise, known, may_part,
};
use super::events::Observer;
use super::forms::DATABASE_NUMBERS;
use super::generate::Generator;
use super::mirror::{Echo, Mirror, for_redis};
use super::redis::Redis;
use super::wire::{Answer, Call, Wire, Words, call, show};
use crate::common::client::text;

/// Pipelines, transactions, scripts and writes of a session in one episode.
const STEPS: usize = 24;
/// In the comparison of contents.
const KEYS_PER_PIPELINE: usize = 100;

/// What transactions hold beside commands on keys.
const IN_TRANSACTIONS: &[&str] = &[
    "KEYS *",
    "KEYS {a}*",
    "SCAN 0 COUNT 0",
    "SCAN x",
    "EVALSHA ffffffffffffffffffffffffffffffffffffffff 0",
    "EVAL return( 0",
    "EVAL return 2 a",
    "SCRIPT LOAD return(",
    "SCRIPT LOAD",
];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Databases {
    Sharded,
    Colocated,
}

/// Why an episode ends early.
pub(crate) enum End {
    /// By a known difference the servers hold different values.
    Parted,
    /// This difference is not known.
    Differs(String),
}

/// Commands of a pipeline whose replies are compared together.
pub(crate) enum Step {
    Plain(Call),
    /// `head` calls a script that executes its arguments, which are `inner`.
    InScript {
        head: Call,
        inner: Call,
    },
    /// From `MULTI` to its end. If `is_open`, the servers may disagree on whether a watched key has
    /// changed.
    Transaction {
        calls: Vec<Call>,
        is_open: bool,
    },
}

impl Step {
    fn calls(&self) -> Vec<Call> {
        match self {
            Self::Plain(call) => vec![call.clone()],
            Self::InScript { head, inner } => vec![[head.clone(), for_redis(inner)].concat()],
            Self::Transaction { calls, .. } => calls.clone(),
        }
    }
}

pub(crate) struct Episode<'a> {
    /// Whether to leave out the commands after which the servers may hold different values.
    pub(crate) avoids_parting: bool,
    pub(crate) generator: Generator,
    ours: Wire,
    theirs: Wire,
    version: (u32, u32),
    protocol: u64,
    /// Redis moves fields that get a time to the front. Once none has one, a restored copy keeps
    /// that order, but its encoding no longer shows it (seed 180972533).
    may_hide_moved_fields: bool,
    /// The id for `KV.ONCE`, and its last number.
    session: (i64, u64),
    /// The commands that both servers have executed without an error.
    compared: &'a mut HashSet<CommandId>,
}

impl<'a> Episode<'a> {
    pub(crate) fn new(
        generator: Generator,
        (port, redis): (u16, &Redis),
        protocol: u64,
        compared: &'a mut HashSet<CommandId>,
    ) -> Self {
        let mut ours = Wire::connect(port, protocol);
        let theirs = Wire::connect(redis.port, protocol);
        let Reply::Integer(client) = ours.call(&call("KV.SESSION")).reply else {
            panic!("no session")
        };
        let (version, session) = (redis.version, (client, 0));
        Self {
            avoids_parting: false,
            generator,
            ours,
            theirs,
            version,
            protocol,
            may_hide_moved_fields: false,
            session,
            compared,
        }
    }

    /// Chooses the kind of databases that Coracle uses.
    pub(crate) fn in_databases(mut self, kind: Databases) -> Self {
        if kind == Databases::Colocated {
            self.ours.colocate();
        }
        self
    }

    /// With the ports of both servers it compares their events too.
    pub(crate) fn run(mut self, ports: Option<[u16; 2]>) -> Result<(), End> {
        self.both(&[call("FLUSHALL")])?;
        let mut observer = ports.map(Observer::new);
        self.ours.sent = ports.map(|_| Vec::new());
        for _ in 0..5 {
            self.add_content(false)?;
        }
        for _ in 0..STEPS {
            match self.generator.rng.u8(..12) {
                0 => self.write_in_session()?,
                1 => {
                    let step = self.transaction(false);
                    self.pipeline(&[step])?;
                }
                2 => {
                    let steps = self.watched_transaction();
                    self.pipeline(&steps)?;
                }
                3 | 4 => self.scripts()?,
                5 => self.add_content(false)?,
                6 => self.add_content(true)?,
                _ => {
                    let count = self.generator.rng.usize(1..12);
                    let calls: Vec<_> = (0..count).map(|_| self.any_call()).collect();
                    self.both(&calls)?;
                }
            }
            if let (Some(observer), Some(sent)) = (&mut observer, &mut self.ours.sent) {
                observer.compare(&std::mem::take(sent)).map_err(End::Differs)?;
            }
        }
        self.compare_contents()
    }

    fn add_content(&mut self, is_anew: bool) -> Result<(), End> {
        let calls = self.generator.content(is_anew);
        self.both(&calls)
    }

    fn both(&mut self, calls: &[Call]) -> Result<(), End> {
        self.pipeline(&calls.iter().cloned().map(Step::Plain).collect::<Vec<_>>())
    }

    /// Sends Coracle all steps at once, then Redis one after the other, and compares the replies.
    pub(crate) fn pipeline(&mut self, steps: &[Step]) -> Result<(), End> {
        let calls: Vec<_> = steps.iter().map(Step::calls).collect();
        let restores = |word: &Vec<u8>| word.windows(9).any(|it| it == b"'RESTORE'");
        self.may_hide_moved_fields |=
            self.version >= (7, 4) && calls.iter().flatten().flatten().any(restores);
        // That is a limit, which would stop the pipeline. No error of Redis may.
        let is_limit = |call: &Call| {
            call.has("IDLETIME") && call.iter().any(|it| it.eq_ignore_ascii_case(b"object"))
        };
        let parts = calls.split_inclusive(|step| step.iter().any(is_limit));
        let answers = Vec::from_iter(parts.flat_map(|part| self.ours.pipeline(&part.concat())));
        let mut at = 0;
        for (step, calls) in steps.iter().zip(&calls) {
            match self.compare_step(step, &answers[at..at + calls.len()]) {
                Err(End::Differs(how)) => {
                    let sent = Vec::from_iter(steps.iter().flat_map(Step::calls));
                    let (first, count) = (calls[0].word(0), answers.len());
                    let error =
                        answers[..at].iter().rfind(|it| matches!(it.reply, Reply::Error(_)));
                    let error = error.map_or_else(String::new, |it| text(&it.reply));
                    let before = Vec::from_iter(
                        sent[at.saturating_sub(3)..at]
                            .iter()
                            .map(|it| format!("{:.200}", show(it))),
                    )
                    .join("; ");
                    let how = format!("{first} at {at} of {count}: {how}\n  after: {before}");
                    let how = format!("{how}\n  last error: {error}");
                    return Err(End::Differs(how));
                }
                other => other?,
            }
            at += calls.len();
        }
        Ok(())
    }

    fn compare_step(&mut self, step: &Step, ours: &[Answer]) -> Result<(), End> {
        match step {
            Step::Plain(call) => {
                let echo = self.ask_redis(&Mirror::of(self.version, call, &ours[0]));
                self.compare(call, &ours[0], &echo)
            }
            Step::InScript { head, inner } => self.compare_script(head, inner, &ours[0]),
            Step::Transaction { calls, is_open } => self.compare_transaction(calls, ours, *is_open),
        }
    }

    fn mirrors(&self, calls: &[Call], ours: &[Answer]) -> Vec<Mirror> {
        calls.iter().zip(ours).map(|(call, ours)| Mirror::of(self.version, call, ours)).collect()
    }

    fn ask_redis(&mut self, mirror: &Mirror) -> Echo {
        let calls: Vec<_> = mirror.calls().collect();
        mirror.echo(&mut self.theirs.pipeline(&calls).into_iter())
    }

    fn compare_all(
        &mut self,
        calls: &[Call],
        ours: &[Answer],
        mirrors: &[Mirror],
        theirs: Vec<Answer>,
    ) -> Result<(), End> {
        let mut theirs = theirs.into_iter();
        let mut all = calls.iter().zip(ours).zip(mirrors);
        all.try_for_each(|((call, ours), it)| self.compare(call, ours, &it.echo(&mut theirs)))
    }

    fn compare(&mut self, call: &Call, ours: &Answer, echo: &Echo) -> Result<(), End> {
        let id = command::lookup(&call[0]).expect("a command of the table").id;
        let theirs = &echo.answer;
        if !matches!(ours.reply, Reply::Error(_)) {
            self.compared.insert(id);
        }
        let is_other_name = || text(&ours.reply).replace("'put'", "'set'") == text(&theirs.reply);
        if ours.bytes == theirs.bytes || (id == CommandId::Put && is_other_name()) {
            return Ok(());
        }
        let has_order =
            echo.has_order(call) && !(self.may_hide_moved_fields && call.word(0).starts_with('H'));
        match known(self.version, call, ours, echo).filter(|_| !has_order) {
            Some(Known::InReply) => Ok(()),
            Some(Known::InContents) => Err(End::Parted),
            None => Err(End::Differs(format!(
                "{:.2000}\n  Coracle: {:.2000}\n  Redis:   {:.2000}",
                show(call),
                ours.bytes.escape_ascii().to_string(),
                theirs.bytes.escape_ascii().to_string()
            ))),
        }
    }

    /// Coracle gets a write twice in `KV.ONCE`, Redis gets it once.
    fn write_in_session(&mut self) -> Result<(), End> {
        let (write, key) = loop {
            let call = self.valid_call();
            let spec = command::lookup(&call[0]).expect("it is valid");
            let slot = decode(&call).map(|command| command.slot());
            let key = call[1..].iter().find(|word| Some(SlotId::of_key(word)) == slot).cloned();
            if let Some(key) = key.filter(|_| spec.scope == Scope::Data && spec.has_flag("write")) {
                break (call, key);
            }
        };
        self.session.1 += 1;
        let (client, number) = self.session;
        let mut once = call(&format!("KV.ONCE - {client} {number} {}", number - 1));
        once[1] = key;
        once.extend(write.clone());
        let (first, second) = (self.ours.call(&once), self.ours.call(&once));
        if first.bytes != second.bytes {
            let replies = [first, second].map(|it| it.bytes.escape_ascii().to_string());
            return Err(End::Differs(format!("{} and its retry: {replies:?}", show(&once))));
        }
        let echo = self.ask_redis(&Mirror::of(self.version, &write, &first));
        self.compare(&write, &first, &echo)?;
        self.compared.insert(CommandId::KvOnce);
        Ok(())
    }

    /// A script that passes any command on, and one of those that libraries use.
    fn scripts(&mut self) -> Result<(), End> {
        let mut calls = std::iter::repeat_with(|| self.valid_call());
        let inner = calls.find(is_in_one_database).expect("it never ends");
        let steps = self.in_script(inner, true);
        self.pipeline(&steps)?;
        let script = self.generator.script();
        self.both(&[script])
    }

    /// A script that passes a valid command on, after the command that loads it if it needs one.
    pub(crate) fn in_script(&mut self, inner: Call, declares_keys: bool) -> Vec<Step> {
        let spec = command::lookup(&inner[0]).expect("it is valid");
        // A script may declare more keys than it uses.
        let keys = match spec.has_flag("movablekeys") {
            _ if !declares_keys && self.generator.rng.bool() => self.generator.fill("$any"),
            _ if !declares_keys => Vec::new(),
            true => inner[1..].to_vec(),
            false => spec.key_positions(inner.len()).map(|at| inner[at].clone()).collect(),
        };
        let protocol = self.generator.rng.u64(2..=self.protocol);
        let body = format!("redis.setresp({protocol}) return redis.pcall(unpack(ARGV))");
        let body = body.into_bytes();
        let (name, script, mut steps) = if self.generator.rng.bool() {
            ("EVAL", body, Vec::new())
        } else {
            let load = vec![b"SCRIPT".to_vec(), b"LOAD".to_vec(), body];
            ("EVALSHA", text(&self.theirs.call(&load).reply).into(), vec![Step::Plain(load)])
        };
        let name = if spec.has_flag("write") { name.to_owned() } else { format!("{name}_RO") };
        let head = [vec![name.into(), script, keys.len().to_string().into()], keys].concat();
        steps.push(Step::InScript { head, inner });
        steps
    }

    fn compare_script(&mut self, head: &Call, inner: &Call, ours: &Answer) -> Result<(), End> {
        let mut mirror = Mirror::of(self.version, inner, ours);
        mirror.call = [head.clone(), mirror.call].concat();
        let echo = self.ask_redis(&mirror);
        if !matches!(ours.reply, Reply::Error(_)) {
            self.compared.insert(command::lookup(&head[0]).expect("it exists").id);
        }
        if is_beyond_lua(&ours.reply) { Ok(()) } else { self.compare(inner, ours, &echo) }
    }

    /// `WATCH`, a command that may change the watched keys, and a transaction.
    pub(crate) fn watched_transaction(&mut self) -> Vec<Step> {
        let (watch, between) = (self.generator.fill("WATCH $key $key"), self.any_call());
        let is_open = is_watched_otherwise(&between);
        let unwatch = (self.generator.rng.u8(..8) == 0).then(|| call("UNWATCH"));
        // Redis 7 misses a `RESTORE` over a watched key that had expired, unless a look at the key
        // has removed it (seed 9200298).
        let look = between.has("RESTORE").then(|| [&call("EXISTS"), &watch[1..]].concat());
        let before = look.into_iter().chain([watch, between]).chain(unwatch).map(Step::Plain);
        before.chain([self.transaction(is_open)]).collect()
    }

    pub(crate) fn transaction(&mut self, is_open: bool) -> Step {
        let mut calls = vec![call("MULTI")];
        for _ in 0..self.generator.rng.usize(..7) {
            calls.push(match self.generator.rng.u8(..16) {
                0 | 1 => self.wrong_call(),
                2 => call(self.generator.pick(IN_TRANSACTIONS)),
                _ => self.valid_call(),
            });
        }
        calls.push(call(if self.generator.rng.u8(..12) == 0 { "DISCARD" } else { "EXEC" }));
        Step::Transaction { calls, is_open }
    }

    fn compare_transaction(
        &mut self,
        calls: &[Call],
        ours: &[Answer],
        is_open: bool,
    ) -> Result<(), End> {
        if is_open {
            self.theirs.call(&call("UNWATCH"));
        }
        let ([calls @ .., end], [ours @ .., outcome]) = (calls, ours) else { panic!("no end") };
        match &outcome.reply {
            Reply::Array(_) => self.executed(&calls[1..], outcome),
            Reply::Null if is_open => Ok(()),
            // What Coracle does not support refuses the whole transaction.
            Reply::Error(error) if error.contains("'object|idletime' is not supported") => {
                self.theirs.call(&call("UNWATCH"));
                Ok(())
            }
            _ => self.not_executed(calls, ours, end, outcome),
        }
    }

    /// Redis must execute the transaction too.
    fn executed(&mut self, calls: &[Call], outcome: &Answer) -> Result<(), End> {
        let ours = outcome.items();
        assert_eq!(ours.len(), calls.len(), "{:?}", outcome.reply);
        let mirrors = self.mirrors(calls, &ours);
        self.theirs.pipeline(&[vec![call("MULTI")], flatten(&mirrors)].concat());
        let answer = self.theirs.call(&call("EXEC"));
        if !matches!(answer.reply, Reply::Array(_)) {
            return self.compare(&call("EXEC"), outcome, &Echo { answer, choices: None });
        }
        self.compared.extend([CommandId::Multi, CommandId::Exec]);
        self.compare_all(calls, &ours, &mirrors, answer.items())
    }

    /// Redis must not execute the transaction either.
    fn not_executed(
        &mut self,
        calls: &[Call],
        ours: &[Answer],
        end: &Call,
        outcome: &Answer,
    ) -> Result<(), End> {
        for (call, ours) in calls.iter().zip(ours) {
            let answer = self.theirs.call(&for_redis(call));
            self.compare(call, ours, &Echo { answer, choices: None })?;
        }
        let answer = self.theirs.call(end);
        self.compare(end, outcome, &Echo { answer, choices: None })
    }

    pub(crate) fn any_call(&mut self) -> Call {
        let mut calls = std::iter::repeat_with(|| self.generator.call());
        let is_avoided = |call: &Call| self.avoids_parting && may_part(call);
        calls
            .find(|call| is_comparable(self.version, call) && !is_avoided(call))
            .expect("it never ends")
    }

    pub(crate) fn valid_call(&mut self) -> Call {
        std::iter::repeat_with(|| self.any_call()).find(is_valid).expect("it never ends")
    }

    fn wrong_call(&mut self) -> Call {
        std::iter::repeat_with(|| self.any_call()).find(|it| !is_valid(it)).expect("it never ends")
    }

    pub(crate) fn compare_contents(&mut self) -> Result<(), End> {
        for database in DATABASE_NUMBERS {
            self.both(&[call(&format!("SELECT {database}")), call("KEYS *"), call("DBSIZE")])?;
            for keys in self.theirs.call(&call("KEYS *")).tree().texts().chunks(KEYS_PER_PIPELINE) {
                let mut reads = Vec::new();
                keys.iter().try_for_each(|key| self.compare_key(key, &mut reads))?;
                self.both(&reads)?;
            }
        }
        Ok(())
    }

    /// Compares a HyperLogLog at once. For any other key it adds the commands to `reads`.
    fn compare_key(&mut self, key: &[u8], reads: &mut Vec<Call>) -> Result<(), End> {
        let on_key = |line: &str| -> Call {
            line.split(' ')
                .map(|word| if word == "@" { key } else { word.as_bytes() }.into())
                .collect()
        };
        let read = match text(&self.theirs.call(&on_key("TYPE @")).reply).as_str() {
            "hash" => "HGETALL @",
            "list" => "LRANGE @ 0 -1",
            "set" => "SMEMBERS @",
            "zset" => "ZRANGE @ 0 -1 WITHSCORES",
            "stream" => "XINFO STREAM @ FULL COUNT 0",
            _ => "GET @",
        };
        let properties = [on_key("TYPE @"), on_key("PEXPIRETIME @")];
        if read == "HGETALL @" && self.version >= (7, 4) {
            let names = self.theirs.call(&on_key("HKEYS @")).tree();
            let fields = Vec::from_iter(names.texts().into_iter().map(Vec::from));
            reads.push(
                [on_key(&format!("HPEXPIRETIME @ FIELDS {}", fields.len())), fields].concat(),
            );
        }
        let registers = self.theirs.call(&on_key("PFDEBUG GETREG @"));
        if matches!(registers.reply, Reply::Error(_)) {
            reads.extend(properties.into_iter().chain([on_key(read)]));
            return Ok(());
        }
        self.both(&properties)?;
        // Redis must find the same registers in Coracle's bytes of a HyperLogLog.
        let value = self.ours.call(&on_key("GET @")).tree().text;
        self.theirs.call(&[on_key("SET @"), vec![value]].concat());
        let ours = self.theirs.call(&on_key("PFDEBUG GETREG @"));
        self.compare(&on_key("GET @"), &ours, &Echo { answer: registers, choices: None })
    }
}

/// A script cannot declare the keys of another database.
pub(crate) fn is_in_one_database(call: &Call) -> bool {
    !["SELECT", "MOVE", "DB"].iter().any(|word| call.has(word))
}

fn flatten(mirrors: &[Mirror]) -> Vec<Call> {
    mirrors.iter().flat_map(Mirror::calls).collect()
}

fn decode(call: &Call) -> Option<Command> {
    let args: Vec<_> = call.iter().map(Vec::as_slice).collect();
    command::decode(&args, WallMillis(1)).ok()
}

/// Whether Coracle finds nothing wrong with the arguments alone.
pub(crate) fn is_valid(call: &Call) -> bool {
    let is_database = || DATABASE_NUMBERS.iter().any(|it| it.to_string() == call.word(1));
    decode(call).is_some() || (call.word(0) == "SELECT" && call.len() == 2 && is_database())
}
