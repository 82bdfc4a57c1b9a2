//! Replays the spool into the cluster, one transaction at a time, and has the result compared.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use coracle_dial::Retry;
use coracle_engine::Reply;
use coracle_net::resp::{Parsed, RequestParser};
use coracle_setup::fatal::Fatal;

use super::batch::{Batch, Note};
use super::lookout::REPLICAS_MAX;
use super::marker::{Attempt, Commands, Key, Marker, NO_LIMITS, Position, Stage, Transactions};
use super::receive::{RESTART_FIX, Receiver};
use super::spool::{Reader, Spool};
use super::verifier::Verifier;
use crate::load::hold::{HEARTBEAT, Hold, State};
use crate::load::link::{DISPLACED, Link, TIMEOUT, unexpected};
use crate::redis::query::{Expiry, Query, bytes, list};
use crate::stalls::REPORT_INTERVAL;
use crate::{Lag, libraries};

/// A transaction ends at any of these limits. Beyond them a node would treat it as large, or refuse
/// it for its commands without keys.
const WRITES_MAX: u64 = 2000;
const BYTES_MAX: usize = 4 << 20;
const SELECTS_MAX: usize = 300;
/// How long it waits for writes before it looks around.
const IDLE: Duration = Duration::from_millis(100);

pub(super) struct Replay<'a> {
    receiver: &'a Receiver<'a>,
    transactions: Transactions<'a>,
    link: Link<'a>,
    query: Option<Query<'a>>,
    marker: Marker,
    verifier: Verifier<'a>,
    /// The verifier knows the keys of the writes up to here. It is behind the marker if another
    /// follower has replayed them, or a reply was lost.
    noted: Position,
    /// Those behind `noted`.
    writes: Writes<'a>,
    /// When it has last said that it cannot compare.
    warned_at: Option<Instant>,
}

impl<'a> Replay<'a> {
    /// The spool must have the writes behind `marker`.
    pub(super) fn new(
        receiver: &'a Receiver<'a>,
        hold: &'a Hold<'a>,
        mut marker: Marker,
    ) -> Result<Self, Fatal> {
        let mut verifier = Verifier::new(receiver.primary.server, hold, receiver.progress, &marker);
        let noted = marker.compared.filter(|it| receiver.spool.reaches(it.offset));
        if noted.is_none() {
            verifier.compare_all("it is not known which keys were still to be compared");
        }
        let noted = noted.unwrap_or(marker.position());
        marker.large_keys.clear();
        if is_planted!("resume-forgets-select") {
            marker.database = 0;
        }
        Ok(Self {
            receiver,
            transactions: Transactions::new(hold),
            link: hold.link()?,
            query: None,
            marker,
            verifier,
            noted,
            writes: Writes::behind(receiver.spool, noted.offset),
            warned_at: None,
        })
    }

    /// Returns when the marker `is_enough`, or a cut-over has sealed it.
    pub(super) fn run(&mut self, is_enough: &dyn Fn(&Marker) -> bool) -> Result<(), Fatal> {
        let (mut limit, mut retry, mut saved_at) = (WRITES_MAX, Retry::within(TIMEOUT), None);
        let cluster = self.transactions.hold.cluster;
        let mut wait = None;
        while self.marker.stage == Stage::Following && !is_enough(&self.marker) {
            if saved_at.is_none_or(|at: Instant| at.elapsed() >= HEARTBEAT) {
                self.show_life()?;
                saved_at = Some(Instant::now());
            }
            let Some((mut batch, is_all)) = self.next_batch(limit)? else {
                wait = None;
                retry.renew();
                continue;
            };
            let (count, has_mends) = (batch.next.writes - self.marker.writes, batch.has_mends);
            let waiting = wait.get_or_insert_with(|| cluster.wait());
            match self.commit(&mut batch)? {
                // A write that has failed leaves a key that differs, which the verifier finds.
                Attempt::Committed(replies) => {
                    let error = has_mends.then(|| batch.commands.first_error(&replies)).flatten();
                    if let Some((command, text)) = error {
                        return Err(cannot_copy(format!("{command}: {text}")));
                    }
                    self.verifier.note(batch.changed, self.marker.position());
                    (self.noted, self.marker) = (batch.next.position(), batch.next);
                    let compared = self.marker.compared.unwrap_or(self.noted);
                    self.receiver.spool.release(compared.offset, self.marker.offset)?;
                    (limit, wait) = ((2 * limit).min(WRITES_MAX), None);
                    retry.renew();
                    self.report(is_all);
                    continue;
                }
                Attempt::Moved(found) => {
                    if found.offset <= self.noted.offset {
                        self.noted = found.position();
                    }
                    (self.marker, wait) = (Marker { large_keys: Vec::new(), ..found }, None);
                    retry.renew();
                }
                Attempt::Refused(cause) if has_mends => return Err(cannot_copy(cause)),
                Attempt::Refused(cause) if count <= 1 => return Err(cannot_replay(cause)),
                Attempt::Refused(_) => limit = count / 2,
                // A node may have given up because the transaction takes too long.
                Attempt::Unknown(fatal) if retry.pause() => {
                    waiting.note(&format!("{}: {}", fatal.what, fatal.cause));
                    limit = (count / 2).max(1);
                    self.report(false);
                }
                Attempt::Unknown(fatal) => return Err(fatal),
            }
            self.writes = Writes::behind(self.receiver.spool, self.noted.offset);
        }
        Ok(())
    }

    /// The next transaction, and whether it has all writes that have arrived. `None` if there is
    /// nothing to commit for now.
    fn next_batch(&mut self, limit: u64) -> Result<Option<(Batch, bool)>, Fatal> {
        // Looked at first, so that all that has arrived before a failure is replayed.
        let failure = self.receiver.reception.failure.get();
        let fail = || failure.cloned().map_or(Ok(()), Err);
        let mut batch = Batch::behind(&self.marker);
        if self.noted.offset < self.marker.offset {
            (batch.next.offset, batch.next.database) = (self.noted.offset, self.noted.database);
            self.writes.fill(&mut batch, WRITES_MAX, Some(self.marker.offset), IDLE)?;
            let since = std::mem::replace(&mut self.noted, batch.next.position());
            self.verifier.note(batch.changed, since);
            return if since == self.noted { fail().map(|()| None) } else { Ok(None) };
        }
        let (mut is_all, may_compare) = (false, self.may_compare());
        if let Some(mends) = self.compare(may_compare)? {
            (batch.commands, batch.has_mends) = (mends, true);
        } else {
            self.record(&mut batch);
            let idle_time = self.verifier.idle_time().filter(|_| may_compare);
            let timeout = match self.is_news(&batch) {
                true => Duration::ZERO,
                false => idle_time.map_or(IDLE, |it| it.min(IDLE)),
            };
            let stop = self.verifier.stop();
            is_all = self.writes.fill(&mut batch, limit, stop, timeout)?;
        }
        self.record(&mut batch);
        if batch.has_mends || self.is_news(&batch) {
            return Ok(Some((batch, is_all)));
        }
        self.report(is_all);
        fail().map(|()| None)
    }

    /// A round has to wait for the replay, so it is of no use while that is far behind.
    fn may_compare(&self) -> bool {
        self.lag_bytes() <= BYTES_MAX as u64 && self.receiver.reception.sighting().is_some()
    }

    /// Returns the commands that mend the keys that differ.
    fn compare(&mut self, may_begin: bool) -> Result<Option<Commands>, Fatal> {
        let mends = self.verifier.end_round(&self.marker)?;
        if mends.is_some() || !may_begin {
            return Ok(mends);
        }
        if let Err(Fatal { what, cause, fix, .. }) = self.verifier.begin_round(&self.marker)
            && self.warned_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
        {
            let fix = if fix.is_empty() { "trying again" } else { &fix };
            self.receiver.progress.warn(&format!("cannot compare keys: {what}: {cause}; {fix}"));
            self.warned_at = Some(Instant::now());
        }
        self.verifier.end_round(&self.marker)
    }

    /// Completes the marker of a batch.
    fn record(&mut self, batch: &mut Batch) {
        let (next, old) = (&mut batch.next, &self.marker);
        next.id = self.receiver.spool.label().id;
        let fresh = if batch.changed.is_empty() { next.position() } else { old.position() };
        self.verifier.record(next, fresh);
        // The replica that was promoted is the server now.
        if next.id != old.id {
            next.replicas.clear();
        }
        if let Some(sighting) = self.receiver.reception.sighting().filter(|it| it.id == next.id) {
            // A write behind the sighting shows that the server was not paused then.
            if next.writes > old.writes && old.offset >= sighting.offset {
                next.replicas.clear();
            }
            let room = REPLICAS_MAX.saturating_sub(next.replicas.len());
            next.replicas.extend(sighting.replicas.into_iter().take(room));
        }
    }

    fn is_news(&self, batch: &Batch) -> bool {
        batch.next != self.marker
    }

    /// Adds what the cut-over needs and the new marker, and makes one attempt.
    fn commit(&mut self, batch: &mut Batch) -> Result<Attempt, Fatal> {
        if let Err(fatal) = self.ask_source(batch) {
            self.query = None;
            return Ok(Attempt::Unknown(fatal));
        }
        let notes = self.resolve(std::mem::take(&mut batch.notes))?;
        let (names, commands) = (&self.transactions.names, &mut batch.commands);
        for (verb, is_member) in [(b"SADD", true), (b"SREM", false)] {
            let keys = notes.iter().filter(|it| *it.1 == is_member).map(|it| it.0);
            commands.push_members([verb, &names.to_copy], keys);
        }
        // A cut-over takes no other marker.
        let large_keys = batch.next.is_compared().then(|| self.verifier.large_keys());
        let next = Marker { large_keys: large_keys.unwrap_or_default(), ..batch.next.clone() };
        let (name, next) = (names.marker.clone(), next.encode());
        let is_separate = is_planted!("marker-written-separately");
        if !is_separate {
            commands.push(0, &[b"SET", &name, &next]);
        }
        let Marker { offset, stage, .. } = &self.marker;
        let is_expected = |it: &Marker| (&it.offset, &it.stage) == (offset, stage);
        let attempt = self.transactions.attempt(is_expected, commands)?;
        if is_separate && matches!(attempt, Attempt::Committed(_)) {
            self.link.call(0, &[b"SET", &name, &next])?;
        }
        Ok(attempt)
    }

    /// Gets what the writes do not say. The answers may be ahead of them, which does no harm: no
    /// key expires meanwhile, and a later change brings another question.
    fn ask_source(&mut self, batch: &mut Batch) -> Result<(), Fatal> {
        if batch.untimed.is_empty() && !batch.changes_libraries {
            return Ok(());
        }
        let query = match self.query.take() {
            Some(query) => self.query.insert(query),
            None => self.query.insert(Query::open(self.receiver.primary.server)?),
        };
        if batch.changes_libraries {
            copy_libraries(query, &mut self.link)?;
        }
        let keys: Vec<_> = batch.untimed.iter().map(|it| (it.database, &it.name[..])).collect();
        for (&(database, key), expiry) in keys.iter().zip(query.expiries(&keys)?) {
            let target = batch.target(database).ok().flatten().expect("a write has gone there");
            let at = match expiry {
                Expiry::Never => {
                    batch.commands.push(target, &[b"PERSIST", key]);
                    continue;
                }
                Expiry::Gone => 1,
                Expiry::At(unix_ms) => unix_ms,
            };
            batch.commands.push(target, &[b"PEXPIREAT", key, at.to_string().as_bytes()]);
        }
        Ok(())
    }

    /// For each key that the notes name, whether the cut-over is to copy it.
    fn resolve(&mut self, notes: Vec<Note>) -> Result<BTreeMap<Key, bool>, Fatal> {
        let carried = notes.iter().filter_map(|note| match note {
            Note::Carry(from, _) => Some(from),
            _ => None,
        });
        let (members, mut resolved) =
            (Vec::from_iter(carried.clone().map(Key::encode)), BTreeMap::new());
        if !members.is_empty() {
            let start = [&b"SMISMEMBER"[..], &self.transactions.names.to_copy];
            let args = Vec::from_iter(start.into_iter().chain(members.iter().map(|it| &**it)));
            let reply = self.link.call(0, &args)?;
            let flags =
                list(&reply).ok_or_else(|| unexpected("cannot read a set", reply.clone()))?;
            resolved.extend(carried.cloned().zip(flags.iter().map(|it| *it == Reply::Integer(1))));
        }
        for note in notes {
            let (key, is_member) = match note {
                Note::Add(key) => (key, true),
                Note::Remove(key) => (key, false),
                Note::Carry(from, to) => (to, resolved[&from]),
            };
            resolved.insert(key, is_member);
        }
        Ok(resolved)
    }

    /// Keeps a second import away, and finds out if this one was displaced.
    fn show_life(&mut self) -> Result<(), Fatal> {
        let hold = self.transactions.hold;
        match self.link.without_retries(|link| hold.save(link, State::Running, 0)) {
            Err(fatal) if fatal.what == DISPLACED => Err(fatal),
            _ => Ok(()),
        }
    }

    fn lag_bytes(&self) -> u64 {
        let known = self.receiver.reception.known_offset.load(Relaxed);
        self.receiver.spool.end().max(known).saturating_sub(self.marker.offset)
    }

    fn report(&self, has_taken_all: bool) {
        let Receiver { reception, progress, .. } = self.receiver;
        let (bytes, is_receiving) = (self.lag_bytes(), reception.is_receiving.load(Relaxed));
        let is_newest = self.marker.offset >= reception.known_offset.load(Relaxed);
        progress.follow(&Lag {
            writes: self.marker.writes,
            bytes,
            age: if bytes == 0 { Duration::ZERO } else { self.writes.arrived_at.elapsed() },
            keys_to_compare: self.verifier.count(),
            is_receiving,
            has_caught_up: has_taken_all && is_receiving && is_newest && self.verifier.is_abreast(),
        });
    }
}

/// The commands in the spool.
struct Writes<'a> {
    reader: Reader<'a>,
    buffer: Vec<u8>,
    /// So many bytes of the buffer were taken.
    taken: usize,
    parser: RequestParser,
    /// When the newest bytes of the buffer have arrived.
    arrived_at: Instant,
}

impl<'a> Writes<'a> {
    fn behind(spool: &'a Spool, offset: u64) -> Self {
        let (reader, parser) = (spool.reader(offset), RequestParser::new(NO_LIMITS));
        Self { reader, buffer: Vec::new(), taken: 0, parser, arrived_at: Instant::now() }
    }

    /// Adds up to `limit` writes, and none behind the offset `stop`. It waits `timeout` for the
    /// first. Returns whether those are all that have arrived, or all before the stop.
    fn fill(
        &mut self,
        batch: &mut Batch,
        limit: u64,
        stop: Option<u64>,
        timeout: Duration,
    ) -> Result<bool, Fatal> {
        let (start, end) = (batch.next.offset, batch.next.writes + limit);
        let mut ranges = Vec::new();
        while batch.next.writes < end
            && batch.next.offset - start < BYTES_MAX as u64
            && batch.commands.selects < SELECTS_MAX
        {
            if stop.is_some_and(|it| batch.next.offset >= it) {
                return Ok(true);
            }
            match add_next(&mut self.parser, &self.buffer[self.taken..], &mut ranges, batch)? {
                Some(consumed) => self.taken += consumed,
                None => {
                    self.buffer.drain(..std::mem::take(&mut self.taken));
                    let timeout = if batch.next.offset == start { timeout } else { Duration::ZERO };
                    let Some(age) = self.reader.read(&mut self.buffer, timeout)? else {
                        return Ok(true);
                    };
                    self.arrived_at = Instant::now().checked_sub(age).unwrap_or(self.arrived_at);
                }
            }
        }
        Ok(false)
    }
}

/// Adds the first command of `input`, and returns its length; `None` if it is not complete.
pub(super) fn add_next(
    parser: &mut RequestParser,
    input: &[u8],
    ranges: &mut Vec<Range<usize>>,
    batch: &mut Batch,
) -> Result<Option<usize>, Fatal> {
    match parser.parse(input, ranges) {
        Ok(Parsed::Incomplete { .. }) => Ok(None),
        Ok(Parsed::Complete { consumed }) if input[0] == b'*' => {
            let args: Vec<_> = ranges.iter().map(|range| &input[range.clone()]).collect();
            batch.add(&args, &input[..consumed]).map_err(cannot_replay)?;
            Ok(Some(consumed))
        }
        _ => Err(cannot_replay(format!("there is no command at offset {}", batch.next.offset))),
    }
}

/// Gives the cluster the libraries of functions that the source has now.
pub(super) fn copy_libraries(query: &mut Query<'_>, link: &mut Link<'_>) -> Result<(), Fatal> {
    const WHAT: &str = "cannot store the libraries of functions";
    let sorted = |reply: &Reply| {
        let mut sources = libraries::decode(bytes(reply)?).ok()?;
        sources.sort_unstable();
        Some(sources)
    };
    let wanted = sorted(&query.call(&[b"FUNCTION", b"DUMP"])?);
    let wanted = wanted.ok_or_else(|| query.malformed("FUNCTION DUMP"))?;
    if sorted(&link.call(0, &[b"FUNCTION", b"DUMP"])?).as_ref() == Some(&wanted) {
        return Ok(());
    }
    let reply = match libraries::encode(&wanted) {
        Some(payload) => link.call(0, &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?,
        None => link.call(0, &[b"FUNCTION", b"FLUSH"])?,
    };
    if reply == Reply::OK { Ok(()) } else { Err(unexpected(WHAT, reply)) }
}

fn cannot_copy(cause: String) -> Fatal {
    let fix = "remove that key from the server, or make it fit the limits of Coracle";
    Fatal::failed("a key differs, and cannot be copied", cause, fix)
}

fn cannot_replay(cause: String) -> Fatal {
    let fix = format!("see that the server gets no such command, and {RESTART_FIX}");
    Fatal::failed("a write of the server cannot be replayed", cause, fix)
}
