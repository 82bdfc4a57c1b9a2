//! Compares a paused server with a cluster that holds expiry.
//!
//! Both keep keys and fields whose time has passed, and only the cluster shows them.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_dial::{Batch, Info, Retry};
use coracle_engine::{Database, Reply};
use coracle_rdb::{Stream, Timed, Value, payload};
use coracle_setup::fatal::Fatal;

use super::marker::{Key, Names};
use super::receive::RESTART_FIX;
use crate::DatabaseMap;
use crate::load::link::{Link, unexpected};
use crate::load::named;
use crate::redis::query::{Expiry, Query, Question, bytes, integer, key_counts, list, question};

/// Values are compared together up to this size in the server's memory.
const ROUND_BYTES: u64 = 8 << 20;
const VALUE_BYTES_MAX: usize = 1 << 30;
/// How far a time may be off that was computed from a duration.
pub(super) const TIME_ERROR_MS: u64 = 1000;
/// How long a node may take to count keys that its replicas have yet to apply.
const COUNT_TIME: Duration = Duration::from_secs(10);

/// The two sides. Keys and questions have the databases of the server.
pub(super) struct Pair<'a> {
    pub(super) query: Query<'a>,
    pub(super) link: Link<'a>,
    pub(super) databases: DatabaseMap,
    /// Whether the server has `PEXPIRETIME`.
    pub(super) tells_times: bool,
}

/// A key that the two sides do not have alike, and what differs.
pub(super) type Difference = (Key, &'static str);

impl Pair<'_> {
    pub(super) fn target(&self, database: u32) -> u32 {
        self.databases.number(database).ok().flatten().expect("only moved databases are compared")
    }

    pub(super) fn ask_cluster(&mut self, questions: &[Question]) -> Result<Vec<Reply>, Fatal> {
        let mut batch = Batch::default();
        for (database, args) in questions {
            batch.push(self.target(*database), &args.iter().map(|it| &**it).collect::<Vec<_>>());
        }
        self.link.execute(&batch)
    }

    /// For each question, the replies of the server and of the cluster.
    pub(super) fn ask(&mut self, questions: &[Question]) -> Result<Vec<(Reply, Reply)>, Fatal> {
        Ok(self.query.ask(questions)?.into_iter().zip(self.ask_cluster(questions)?).collect())
    }

    /// The number of keys in each database of the server that is moved.
    pub(super) fn compare_counts(&mut self, names: &Names) -> Result<BTreeMap<u32, u64>, Fatal> {
        let (mut counts, mut wanted) = (BTreeMap::new(), BTreeMap::new());
        for (database, keys, expiring) in key_counts(&self.query.info("keyspace")?) {
            if let Some(target) = self.databases.number(database)? {
                counts.insert(database, keys);
                wanted.insert(target, (keys, expiring));
            }
        }
        let own = integer(&self.link.call(0, &names.command(b"EXISTS"))?).unwrap_or(0) as u64;
        let retry = Retry::within(COUNT_TIME);
        loop {
            let info = Info::of(&self.link.call(0, &[b"INFO", b"keyspace"])?);
            let found: BTreeMap<_, _> = key_counts(&info).map(|it| (it.0, (it.1, it.2))).collect();
            let of = |database: u32| {
                let (keys, expiring) = found.get(&database).copied().unwrap_or_default();
                let keys = keys.saturating_sub(if database == 0 { own } else { 0 });
                (wanted.get(&database).copied().unwrap_or_default(), (keys, expiring))
            };
            let all = Database::every().map(|it| it.get().into()).chain(wanted.keys().copied());
            let Some(database) = all.into_iter().find(|&it| of(it).0 != of(it).1) else { break };
            if !retry.pause() {
                let ((keys, expiring), (ours, our_expiring)) = of(database);
                return Err(differs(format!(
                    "for database {database} the server has {keys} keys, of which {expiring} \
                     expire; the cluster has {ours} and {our_expiring}"
                )));
            }
        }
        Ok(counts)
    }

    /// Compares values of up to `whole_bytes_max` whole, and others by their length and ends.
    pub(super) fn differences(
        &mut self,
        keys: &[Key],
        whole_bytes_max: u64,
    ) -> Result<Vec<Difference>, Fatal> {
        let sizes = self.query.ask(&about(keys, &[b"MEMORY", b"USAGE"]))?;
        let sizes = sizes.iter().map(|size| integer(size).unwrap_or(0).unsigned_abs());
        let (mut round, mut round_bytes, mut large) = (Vec::new(), 0, Vec::new());
        let mut unequal = Vec::new();
        for (key, size) in keys.iter().zip(sizes) {
            if size > whole_bytes_max {
                large.push(key.clone());
                continue;
            }
            round.push(key.clone());
            round_bytes += size;
            if round_bytes >= ROUND_BYTES {
                unequal.extend(self.unequal_values(&std::mem::take(&mut round), &mut large)?);
                round_bytes = 0;
            }
        }
        unequal.extend(self.unequal_values(&round, &mut large)?);
        unequal.extend(self.unequal_ends(&large)?);
        // Times come last: a key that expires meanwhile is then known to be gone.
        let (theirs, now_ms) = (self.expiries(keys)?, self.query.time_ms()?);
        let ours = self.ask_cluster(&about(keys, &[b"PEXPIRETIME"]))?;
        let error_ms = if self.tells_times { 0 } else { TIME_ERROR_MS };
        let mut differences = Vec::new();
        for ((key, theirs), ours) in keys.iter().zip(theirs).zip(ours) {
            let ours = Expiry::of(&ours).ok_or_else(|| unexpected("cannot read a key", ours))?;
            let what = match (theirs, ours) {
                (Expiry::Gone, Expiry::Gone) => continue,
                (Expiry::Gone, Expiry::At(at)) if at <= now_ms + error_ms => continue,
                (Expiry::Gone, _) => "only the cluster has it",
                (_, Expiry::Gone) => "the cluster lacks it",
                _ if unequal.contains(key) => "the values differ",
                (Expiry::At(theirs), Expiry::At(ours)) if theirs.abs_diff(ours) <= error_ms => {
                    continue;
                }
                (Expiry::Never, Expiry::Never) => continue,
                _ => "the expiry times differ",
            };
            differences.push((key.clone(), what));
        }
        Ok(differences)
    }

    pub(super) fn expiries(&mut self, keys: &[Key]) -> Result<Vec<Expiry>, Fatal> {
        if !self.tells_times {
            return self
                .query
                .expiries(&Vec::from_iter(keys.iter().map(|it| (it.database, &*it.name))));
        }
        let replies = self.query.ask(&about(keys, &[b"PEXPIRETIME"]))?;
        let expiries = replies.iter().map(Expiry::of).collect::<Option<_>>();
        expiries.ok_or_else(|| self.query.malformed("PEXPIRETIME"))
    }

    /// Keys with a feature that Coracle lacks, whose loss the user has accepted, go to `unread`.
    fn unequal_values(&mut self, keys: &[Key], unread: &mut Vec<Key>) -> Result<Vec<Key>, Fatal> {
        let (dumps, now_ms) = (self.ask(&about(keys, &[b"DUMP"]))?, self.query.time_ms()?);
        let decode = |reply| bytes(reply).map(|it| payload::decode_timed(it, VALUE_BYTES_MAX));
        let mut unequal = Vec::new();
        for (key, (theirs, ours)) in keys.iter().zip(&dumps) {
            let is_equal = match (decode(theirs), decode(ours)) {
                (Some(Err(_)), _) => {
                    unread.push(key.clone());
                    true
                }
                (Some(Ok(theirs)), Some(Ok(ours))) => are_equal(theirs, ours, now_ms),
                (theirs, ours) => theirs.is_none() && ours.is_none(),
            };
            unequal.extend((!is_equal).then(|| key.clone()));
        }
        Ok(unequal)
    }

    fn unequal_ends(&mut self, keys: &[Key]) -> Result<Vec<Key>, Fatal> {
        let mut unequal = Vec::new();
        for (key, (kind, our_kind)) in keys.iter().zip(self.ask(&about(keys, &[b"TYPE"]))?) {
            let probes: &[&str] = match status(&kind) {
                "string" => &["STRLEN", "GETRANGE 0 4095", "GETRANGE -4096 -1"],
                "list" => &["LLEN", "LRANGE 0 9", "LRANGE -10 -1"],
                "zset" => &["ZCARD", "ZRANGE 0 9", "ZRANGE -10 -1"],
                "stream" => &["XLEN", "XRANGE - + COUNT 10", "XREVRANGE + - COUNT 10"],
                "set" => &["SCARD"],
                _ => &["HLEN"],
            };
            let ask = |probe: &&str| {
                let mut args: Vec<_> = probe.split(' ').map(str::as_bytes).collect();
                args.insert(1, &key.name);
                question(key.database, &args)
            };
            let replies = self.ask(&probes.iter().map(ask).collect::<Vec<_>>())?;
            let is_equal = kind == our_kind && replies.iter().all(|(theirs, ours)| theirs == ours);
            unequal.extend((!is_equal).then(|| key.clone()));
        }
        Ok(unequal)
    }

    /// The next keys of a database of the server, and the cursor behind them.
    pub(super) fn scan(
        &mut self,
        database: u32,
        cursor: &[u8],
    ) -> Result<(Vec<u8>, Vec<Key>), Fatal> {
        let reply = self.query.ask(&[question(database, &[b"SCAN", cursor, b"COUNT", b"500"])])?;
        page(&reply[0], |name| Some(Key::new(database, name)))
            .ok_or_else(|| self.query.malformed("SCAN"))
    }

    /// The same for the members of one of the import's sets.
    pub(super) fn members(
        &mut self,
        set: &[u8],
        cursor: &[u8],
    ) -> Result<(Vec<u8>, Vec<Key>), Fatal> {
        let reply = self.link.call(0, &[b"SSCAN", set, cursor, b"COUNT", b"500"])?;
        page(&reply, Key::decode).ok_or_else(|| unexpected("cannot read a set", reply))
    }
}

/// The same command for each key.
pub(super) fn about(keys: &[Key], command: &[&[u8]]) -> Vec<Question> {
    keys.iter().map(|key| question(key.database, &[command, &[&key.name]].concat())).collect()
}

pub(super) fn status(reply: &Reply) -> &str {
    match reply {
        Reply::Status(text) => text,
        Reply::OwnedStatus(text) => text,
        _ => "",
    }
}

pub(super) fn differs(cause: String) -> Fatal {
    let fix = format!("send the server CLIENT UNPAUSE, and {RESTART_FIX}");
    Fatal::failed("the cluster differs from the server, and stays closed", cause, fix)
}

pub(super) fn key_differs(key: &Key, what: &str) -> Fatal {
    differs(format!("{}: {what}", named(key.database, &key.name)))
}

fn page(reply: &Reply, key: impl Fn(&[u8]) -> Option<Key>) -> Option<(Vec<u8>, Vec<Key>)> {
    let [cursor, names] = list(reply)? else { return None };
    let keys = list(names)?.iter().map(|name| key(bytes(name)?)).collect::<Option<_>>()?;
    Some((bytes(cursor)?.to_vec(), keys))
}

fn are_equal(mut theirs: Timed<Value>, mut ours: Timed<Value>, now_ms: u64) -> bool {
    let living = |fields: &mut Vec<_>, times: &[u64]| {
        let times = times.iter().copied().chain(std::iter::repeat(0));
        let fields = fields.drain(..).zip(times).filter(|&(_, at)| at == 0 || at > now_ms);
        fields.collect::<std::collections::BTreeSet<(_, u64)>>()
    };
    match (&mut theirs.inner, &mut ours.inner) {
        (Value::String(theirs), Value::String(ours)) => {
            theirs == ours || registers(theirs).is_some_and(|it| Some(it) == registers(ours))
        }
        (Value::Hash(fields), Value::Hash(our_fields)) => {
            living(fields, &theirs.field_times) == living(our_fields, &ours.field_times)
        }
        (Value::Set(theirs), Value::Set(ours)) => {
            theirs.sort_unstable();
            ours.sort_unstable();
            theirs == ours
        }
        (Value::SortedSet(theirs), Value::SortedSet(ours)) => {
            theirs.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            ours.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            theirs == ours
        }
        (Value::Stream(theirs), Value::Stream(ours)) => are_equal_streams(theirs, ours),
        (theirs, ours) => theirs == ours,
    }
}

/// The counters from which `XINFO` estimates a lag are left out: Redis 6.2 has none.
fn are_equal_streams(theirs: &Stream, ours: &Stream) -> bool {
    let outline = |stream: &Stream| {
        let (mut outline, mut times) = (BTreeMap::new(), BTreeMap::new());
        for group in &stream.groups {
            let mut consumers = BTreeMap::new();
            for consumer in &group.consumers {
                let pending = consumer.pending.iter();
                let counts: Vec<_> = pending.clone().map(|it| (it.id, it.deliveries)).collect();
                consumers.insert(consumer.name.clone(), counts);
                times.extend(pending.map(|it| ((group.name.clone(), it.id), it.delivered_at_ms)));
            }
            outline.insert(group.name.clone(), (group.last_id, consumers));
        }
        (outline, times.into_values())
    };
    let ((groups, times), (our_groups, our_times)) = (outline(theirs), outline(ours));
    (&theirs.entries, theirs.head.last_id, groups) == (&ours.entries, ours.head.last_id, our_groups)
        && times.zip(our_times).all(|(theirs, ours)| theirs.abs_diff(ours) <= TIME_ERROR_MS)
}

/// The registers of a HyperLogLog. Equal ones may differ in their encoding and cached count.
fn registers(value: &[u8]) -> Option<Vec<u8>> {
    const COUNT: usize = 1 << 14;
    let (header, body) = value.strip_prefix(b"HYLL")?.split_at_checked(12)?;
    let (mut registers, mut bytes) = (Vec::with_capacity(COUNT), body.iter().copied());
    if header[0] == 0 {
        for three in body.as_chunks::<3>().0 {
            let bits = u32::from_le_bytes([three[0], three[1], three[2], 0]);
            registers.extend([0, 6, 12, 18].map(|shift| (bits >> shift & 63) as u8));
        }
    }
    while let Some(byte) = bytes.next().filter(|_| header[0] == 1 && registers.len() <= COUNT) {
        let (value, more) = match byte >> 6 {
            0 => (0, usize::from(byte)),
            1 => (0, usize::from(byte & 63) << 8 | usize::from(bytes.next()?)),
            _ => ((byte >> 2 & 31) + 1, usize::from(byte & 3)),
        };
        registers.extend(std::iter::repeat_n(value, more + 1));
    }
    (registers.len() == COUNT).then_some(registers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn equal(theirs: Value, ours: Value) -> bool {
        are_equal(theirs.into(), ours.into(), 0)
    }

    #[test]
    fn hyperloglogs_are_equal_by_their_registers() {
        let string = |encoding: u8, body: &[u8]| {
            Value::String([&b"HYLL"[..], &[encoding], &[encoding; 11], body].concat())
        };
        // Register 1 is 5, and all others are 0.
        let (sparse, mut dense) = ([0, 0x90, 0x7f, 0xfd], vec![0; 12_288]);
        dense[..2].copy_from_slice(&(5u16 << 6).to_le_bytes());
        assert!(equal(string(1, &sparse), string(0, &dense)));
        dense[9000] = 1;
        assert!(!equal(string(1, &sparse), string(0, &dense)));
        assert!(!equal(string(1, b"a"), string(1, b"b")));
    }

    #[test]
    fn only_lists_have_an_order_and_only_living_fields_count() {
        let [a, b] = [b"a", b"b"].map(|it| it.to_vec());
        let (forward, back) = (vec![a.clone(), b.clone()], vec![b.clone(), a.clone()]);
        assert!(equal(Value::Set(forward.clone()), Value::Set(back.clone())));
        assert!(!equal(Value::List(forward.clone()), Value::List(back)));
        assert!(!equal(Value::List(forward.clone()), Value::Set(forward)));
        let hash = |field_times: Vec<u64>| {
            let fields = [(a.clone(), b.clone()), (b.clone(), a.clone())];
            Timed { inner: Value::Hash(fields[..field_times.len()].to_vec()), field_times }
        };
        assert!(are_equal(hash(vec![0]), hash(vec![0, 100]), 100));
        assert!(!are_equal(hash(vec![0]), hash(vec![0, 101]), 100));
        assert!(!are_equal(hash(vec![500]), hash(vec![501]), 100));
    }
}
