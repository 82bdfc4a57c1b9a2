//! Replays the spool into the cluster, one transaction at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use coracle_dial::Retry;
use coracle_engine::Reply;
use coracle_net::resp::{Parsed, RequestParser};
use coracle_setup::fatal::Fatal;

use super::batch::{Batch, Note};
use super::marker::{Attempt, Commands, Key, Marker, NO_LIMITS, Stage, Transactions};
use super::receive::{RESTART_FIX, Receiver};
use super::spool::{Reader, Spool};
use crate::load::hold::{HEARTBEAT, Hold, State};
use crate::load::link::{DISPLACED, Link, TIMEOUT, unexpected};
use crate::redis::query::{Expiry, Query, bytes, list};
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
    /// Whether the replies of the transaction that has written the marker were seen.
    is_confirmed: bool,
    writes: Writes<'a>,
}

impl<'a> Replay<'a> {
    pub(super) fn new(
        receiver: &'a Receiver<'a>,
        hold: &'a Hold<'a>,
        mut marker: Marker,
    ) -> Result<Self, Fatal> {
        if is_planted!("resume-forgets-select") {
            marker.database = 0;
        }
        Ok(Self {
            receiver,
            transactions: Transactions::new(hold),
            link: hold.link()?,
            query: None,
            writes: Writes::behind(receiver.spool, marker.offset),
            marker,
            is_confirmed: false,
        })
    }

    /// Returns when the marker `is_enough`, or a cut-over has sealed it.
    pub(super) fn run(&mut self, is_enough: &dyn Fn(&Marker) -> bool) -> Result<(), Fatal> {
        let (mut limit, mut retry, mut saved_at) = (WRITES_MAX, Retry::within(TIMEOUT), None);
        while require_sound(&self.marker)? == &Stage::Following && !is_enough(&self.marker) {
            if saved_at.is_none_or(|at: Instant| at.elapsed() >= HEARTBEAT) {
                self.show_life()?;
                saved_at = Some(Instant::now());
            }
            // Looked at first, so that all that has arrived before a failure is replayed.
            let failure = self.receiver.reception.failure.get();
            let mut batch = Batch::behind(&self.marker);
            let is_all = self.writes.fill(&mut batch, limit)?;
            batch.next.id = self.receiver.spool.label().id;
            if (&batch.next.id, batch.next.offset) == (&self.marker.id, self.marker.offset) {
                failure.cloned().map_or(Ok(()), Err)?;
                retry.renew();
                self.report(true);
                continue;
            }
            let count = batch.next.writes - self.marker.writes;
            match self.commit(&mut batch)? {
                Attempt::Committed(replies) => {
                    (self.marker, self.is_confirmed) = (batch.next, true);
                    if let Some((command, text)) = batch.commands.first_error(&replies) {
                        return Err(self.fail_for_good(format!("{command}: {text}")));
                    }
                    self.receiver.spool.release(self.marker.offset)?;
                    limit = (2 * limit).min(WRITES_MAX);
                    retry.renew();
                    self.report(is_all);
                    continue;
                }
                Attempt::Moved(found) => {
                    (self.marker, self.is_confirmed) = (found, false);
                    retry.renew();
                }
                Attempt::Refused(cause) if count <= 1 => return Err(cannot_replay(cause)),
                Attempt::Refused(_) => limit = count / 2,
                // A node may have given up because the transaction takes too long.
                Attempt::Unknown(_) if retry.pause() => limit = (count / 2).max(1),
                Attempt::Unknown(fatal) => return Err(fatal),
            }
            self.writes = Writes::behind(self.receiver.spool, self.marker.offset);
        }
        Ok(())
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
        if batch.next.writes == self.marker.writes {
            // The cut-over compares the keys that were written last.
            batch.next.last_keys.clone_from(&self.marker.last_keys);
        }
        if !self.is_confirmed {
            commands.push_members([b"SADD", &names.to_compare], &self.marker.last_keys);
        }
        batch.next.last_keys.sort_unstable();
        batch.next.last_keys.dedup();
        let (name, next) = (names.marker.clone(), batch.next.encode());
        let is_separate = is_planted!("marker-written-separately");
        if !is_separate {
            commands.push(0, &[b"SET", &name, &next]);
        }
        let attempt = self.attempt(commands)?;
        if is_separate && matches!(attempt, Attempt::Committed(_)) {
            self.link.call(0, &[b"SET", &name, &next])?;
        }
        Ok(attempt)
    }

    fn attempt(&mut self, commands: &Commands) -> Result<Attempt, Fatal> {
        let Marker { offset, stage, .. } = &self.marker;
        self.transactions.attempt(|it| (&it.offset, &it.stage) == (offset, stage), commands)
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

    /// The other writes of the transaction are in effect, so no later attempt may go on.
    fn fail_for_good(&mut self, cause: String) -> Fatal {
        let failed = Marker { stage: Stage::Failed(cause.clone()), ..self.marker.clone() };
        let mut commands = Commands::default();
        commands.push(0, &[b"SET", &self.transactions.names.marker, &failed.encode()]);
        // If this fails too, the cut-over compares the keys of that transaction.
        let _ = self.attempt(&commands);
        cannot_replay(cause)
    }

    /// Keeps a second import away, and finds out if this one was displaced.
    fn show_life(&mut self) -> Result<(), Fatal> {
        let hold = self.transactions.hold;
        match self.link.without_retries(|link| hold.save(link, State::Running, 0)) {
            Err(fatal) if fatal.what == DISPLACED => Err(fatal),
            _ => Ok(()),
        }
    }

    fn report(&self, has_taken_all: bool) {
        let Receiver { spool, reception, progress, .. } = self.receiver;
        let known = reception.known_offset.load(Relaxed);
        let bytes = spool.end().max(known).saturating_sub(self.marker.offset);
        let is_receiving = reception.is_receiving.load(Relaxed);
        progress.follow(&Lag {
            writes: self.marker.writes,
            bytes,
            age: if bytes == 0 { Duration::ZERO } else { self.writes.arrived_at.elapsed() },
            is_receiving,
            has_caught_up: has_taken_all && is_receiving && self.marker.offset >= known,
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

    /// Adds up to `limit` writes. Returns whether those are all that have arrived.
    fn fill(&mut self, batch: &mut Batch, limit: u64) -> Result<bool, Fatal> {
        let (start, end) = (batch.next.offset, batch.next.writes + limit);
        let mut ranges = Vec::new();
        while batch.next.writes < end
            && batch.next.offset - start < BYTES_MAX as u64
            && batch.commands.selects < SELECTS_MAX
        {
            match add_next(&mut self.parser, &self.buffer[self.taken..], &mut ranges, batch)? {
                Some(consumed) => self.taken += consumed,
                None => {
                    self.buffer.drain(..std::mem::take(&mut self.taken));
                    let timeout = if batch.next.offset == start { IDLE } else { Duration::ZERO };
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

/// The stage of a marker, unless it has failed.
pub(super) fn require_sound(marker: &Marker) -> Result<&Stage, Fatal> {
    match &marker.stage {
        Stage::Failed(cause) => Err(cannot_replay(cause.clone())),
        stage => Ok(stage),
    }
}

fn cannot_replay(cause: String) -> Fatal {
    let fix = format!("see that the server gets no such command, and {RESTART_FIX}");
    Fatal::failed("a write of the server cannot be replayed", cause, fix)
}
