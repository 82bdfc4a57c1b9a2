//! Turns records into commands, and keeps several batches of them under way.
//!
//! Each worker has one connection, and one job at a time. A job is a batch of whole keys, or all
//! pieces of one key, each of which is sent when the one before it is confirmed.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use coracle_engine::Reply;
use coracle_rdb::{Record, Value, payload};
use coracle_setup::error_kind::ErrorKind;
use coracle_setup::fatal::Fatal;
use coracle_text::one_line;
use crossbeam::channel::{self, Receiver, Sender};

use super::link::{Batch, Link, unexpected};
use crate::Cluster;

const WORKERS: usize = 8;
/// A batch is sent when it reaches either limit. A node takes this many commands at once.
const BATCH_COMMANDS: usize = 512;
const BATCH_BYTES: usize = 512 << 10;

/// The expiry of a collection while it is copied into a serving cluster in pieces: a moment in the
/// year 9999. It tells a half copy, which may be overwritten, from a key of the application.
const UNFINISHED_MS: u64 = 253_402_212_345_678;

/// Whose commands these are, and what happens to keys that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The loader with this id holds the cluster, and overwrites them.
    Fill(u64),
    /// The cluster serves, and they are overwritten.
    Replace,
    /// The cluster serves, and they stay.
    Keep,
}

/// How far the workers are. Keys are numbered by their place in the source.
#[derive(Default)]
pub(super) struct Ledger {
    tally: Mutex<Tally>,
    failure: OnceLock<Fatal>,
}

#[derive(Default)]
struct Tally {
    /// The first key of each unfinished job.
    open: BTreeSet<u64>,
    /// The key after the last one of all jobs.
    end: u64,
    skipped: Skipped,
}

/// Keys that were left out because they exist.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Skipped {
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

impl Ledger {
    /// For an attempt that need not send the first `confirmed` keys.
    pub(super) fn after(confirmed: u64) -> Self {
        let tally = Mutex::new(Tally { end: confirmed, ..Tally::default() });
        Self { tally, failure: OnceLock::new() }
    }

    /// So many keys from the start of the source are in the cluster.
    pub(super) fn confirmed(&self) -> u64 {
        let tally = self.tally();
        tally.open.first().copied().unwrap_or(tally.end)
    }

    pub(super) fn skipped(&self) -> Skipped {
        self.tally().skipped
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self) -> Result<(), Fatal> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }
}

struct Job {
    first: u64,
    work: Work,
}

enum Work {
    /// With the size of each key.
    Keys(Batch, Vec<u64>),
    Pieces(Receiver<Record>),
}

/// The reader's end of the workers.
pub(super) struct Feed<'a> {
    mode: Mode,
    ledger: &'a Ledger,
    jobs: Sender<Job>,
    batch: Batch,
    sizes: Vec<u64>,
    /// The first and the last key of `batch`.
    span: (u64, u64),
    pieces: Option<Sender<Record>>,
}

/// Sends what `read` gives to its feed, and returns when all of it is confirmed.
pub(super) fn send(
    cluster: &Cluster,
    mode: Mode,
    ledger: &Ledger,
    read: impl FnOnce(&mut Feed<'_>) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    std::thread::scope(|scope| {
        let (jobs, queue) = channel::bounded(2);
        for queue in std::iter::repeat_n(queue, WORKERS) {
            scope.spawn(move || work(cluster, mode, ledger, &queue));
        }
        let (batch, sizes) = Default::default();
        let mut feed = Feed { mode, ledger, jobs, batch, sizes, span: (0, 0), pieces: None };
        read(&mut feed).and_then(|()| feed.flush())
    })?;
    ledger.check()
}

impl Feed<'_> {
    /// Takes a record of the key with this number. `bytes` is its [`size`].
    pub(super) fn push(&mut self, number: u64, record: Record, bytes: u64) -> Result<(), Fatal> {
        if record.is_first && record.is_last {
            self.span = (if self.sizes.is_empty() { number } else { self.span.0 }, number);
            push_first(&mut self.batch, &record, record.expires_at_ms, self.mode != Mode::Keep);
            self.sizes.push(bytes);
            let is_full = self.batch.len() >= BATCH_COMMANDS || self.batch.bytes() >= BATCH_BYTES;
            return if is_full { self.flush() } else { Ok(()) };
        }
        if record.is_first {
            self.flush()?;
            let (pieces, queue) = channel::bounded(2);
            self.dispatch((number, number), Work::Pieces(queue))?;
            self.pieces = Some(pieces);
        }
        if let Some(pieces) = &self.pieces {
            // A worker stops taking them when it fails.
            let _ = pieces.send(record);
        }
        self.ledger.check()
    }

    fn flush(&mut self) -> Result<(), Fatal> {
        if self.sizes.is_empty() {
            return Ok(());
        }
        let work = Work::Keys(std::mem::take(&mut self.batch), std::mem::take(&mut self.sizes));
        self.dispatch(self.span, work)
    }

    fn dispatch(&self, (first, last): (u64, u64), work: Work) -> Result<(), Fatal> {
        let mut tally = self.ledger.tally();
        tally.open.insert(first);
        tally.end = last + 1;
        drop(tally);
        self.jobs.send(Job { first, work }).expect("the workers outlive the feed");
        self.ledger.check()
    }
}

/// The bytes of a record's elements, and for the first piece those of its key.
pub(super) fn size(record: &Record) -> u64 {
    let pairs = |pairs: &[(Vec<u8>, Vec<u8>)]| pairs.iter().map(|it| it.0.len() + it.1.len()).sum();
    let value: usize = match &record.value {
        Value::String(bytes) => bytes.len(),
        Value::List(items) | Value::Set(items) => items.iter().map(Vec::len).sum(),
        Value::SortedSet(members) => members.iter().map(|it| it.0.len() + size_of::<f64>()).sum(),
        Value::Hash(fields) => pairs(fields),
        Value::Stream(stream) => stream.entries.iter().map(|it| pairs(&it.fields)).sum(),
    };
    (value + if record.is_first { record.key.len() } else { 0 }) as u64
}

/// Names a key in an error.
pub(super) fn named(database: u32, key: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 200;
    format!("key '{}' of database {database}", one_line(&key[..key.len().min(SHOWN_BYTES_MAX)]))
}

/// After a failure it still takes jobs, so that the reader never waits in vain.
fn work(cluster: &Cluster, mode: Mode, ledger: &Ledger, queue: &Receiver<Job>) {
    let loader = if let Mode::Fill(loader) = mode { Some(loader) } else { None };
    let mut link = Link::new(cluster, loader);
    for Job { first, work } in queue.iter().filter(|_| ledger.failure.get().is_none()) {
        let outcome = match work {
            Work::Keys(batch, sizes) => send_keys(&mut link, &batch, &sizes),
            Work::Pieces(pieces) => send_pieces(cluster, &mut link, mode, &pieces),
        };
        match outcome {
            Ok(skipped) => {
                let mut tally = ledger.tally();
                tally.open.remove(&first);
                tally.skipped.keys += skipped.keys;
                tally.skipped.bytes += skipped.bytes;
            }
            Err(fatal) => drop(ledger.failure.set(fatal)),
        }
    }
}

fn send_keys(link: &mut Link<'_>, batch: &Batch, sizes: &[u64]) -> Result<Skipped, Fatal> {
    let mut skipped = Skipped::default();
    for (index, reply) in link.execute(batch)?.into_iter().enumerate() {
        match reply {
            Reply::Status(_) => {}
            reply if says_it_exists(&reply) => {
                skipped.keys += 1;
                skipped.bytes += sizes[index];
            }
            other => {
                let (database, key) = batch.key(index);
                return Err(cannot_write(database, key, other));
            }
        }
    }
    Ok(skipped)
}

fn send_pieces(
    cluster: &Cluster,
    link: &mut Link<'_>,
    mode: Mode,
    pieces: &Receiver<Record>,
) -> Result<Skipped, Fatal> {
    let first = pieces.recv().map_err(|_| cut_short())?;
    let is_serving = !matches!(mode, Mode::Fill(_));
    let expires_at_ms = if is_serving { Some(UNFINISHED_MS) } else { first.expires_at_ms };
    let begin = |link: &mut Link<'_>, replace| {
        let mut batch = Batch::default();
        push_first(&mut batch, &first, expires_at_ms, replace);
        Ok::<_, Fatal>(link.execute(&batch)?.swap_remove(0))
    };
    let mut reply = begin(link, mode != Mode::Keep)?;
    if says_it_exists(&reply) {
        if !is_unfinished(link, &first)? {
            let mut skipped = Skipped { keys: 1, bytes: size(&first) };
            for piece in pieces {
                skipped.bytes += size(&piece);
                if piece.is_last {
                    break;
                }
            }
            return Ok(skipped);
        }
        reply = begin(link, true)?;
    }
    if !matches!(reply, Reply::Status(_)) {
        return Err(cannot_write(first.database, &first.key, reply));
    }
    let mut outcome = append(link, &first, pieces);
    if is_serving {
        outcome = outcome.and_then(|()| set_expiry(link, &first));
        let mut link = Link::new(cluster, None).without_retries();
        if outcome.is_err() && is_unfinished(&mut link, &first) == Ok(true) {
            // If this fails too, the next copy replaces it.
            let _ = link.call(first.database, &[b"DEL", &first.key]);
        }
    }
    outcome.map(|()| Skipped::default())
}

/// Sends the pieces after the first.
fn append(link: &mut Link<'_>, first: &Record, pieces: &Receiver<Record>) -> Result<(), Fatal> {
    let mut position = element_count(&first.value);
    loop {
        let piece = pieces.recv().map_err(|_| cut_short())?;
        let (at, payload) = (position.to_string(), payload::encode(&piece.value));
        match link.call(first.database, &[b"KV.APPEND", &first.key, at.as_bytes(), &payload])? {
            // 0 if the key has expired meanwhile.
            Reply::Integer(_) if piece.is_last => return Ok(()),
            Reply::Integer(_) => position += element_count(&piece.value),
            other => return Err(cannot_write(first.database, &first.key, other)),
        }
    }
}

/// Replaces [`UNFINISHED_MS`] with the key's own expiry, unless a client has replaced the key.
fn set_expiry(link: &mut Link<'_>, record: &Record) -> Result<(), Fatal> {
    if !is_unfinished(link, record)? {
        return Ok(());
    }
    let Record { database, key, .. } = record;
    let reply = match record.expires_at_ms {
        Some(at) => link.call(*database, &[b"PEXPIREAT", key, at.to_string().as_bytes()])?,
        None => link.call(*database, &[b"PERSIST", key])?,
    };
    if let Reply::Integer(_) = reply { Ok(()) } else { Err(cannot_write(*database, key, reply)) }
}

fn is_unfinished(link: &mut Link<'_>, record: &Record) -> Result<bool, Fatal> {
    let reply = link.call(record.database, &[b"PEXPIRETIME", &record.key])?;
    Ok(reply == Reply::Integer(UNFINISHED_MS.cast_signed()))
}

/// Adds the command that writes a whole value, or the first piece of one.
fn push_first(batch: &mut Batch, record: &Record, expires_at_ms: Option<u64>, replace: bool) {
    let (key, at) = (&record.key[..], expires_at_ms.map(|at| at.to_string()));
    let at = at.as_ref().map(String::as_bytes);
    match (&record.value, at) {
        (Value::String(value), None) => {
            let args = [b"SET", key, value, b"NX"];
            batch.push(record.database, &args[..4 - usize::from(replace)]);
        }
        (Value::String(value), Some(at)) => {
            let args = [b"SET", key, value, b"PXAT", at, b"NX"];
            batch.push(record.database, &args[..6 - usize::from(replace)]);
        }
        (collection, _) => {
            let payload = payload::encode(collection);
            let args = [b"RESTORE", key, at.unwrap_or(b"0"), &payload, b"ABSTTL", b"REPLACE"];
            batch.push(record.database, &args[..5 + usize::from(replace)]);
        }
    }
}

const fn element_count(value: &Value) -> usize {
    match value {
        Value::String(_) => 1,
        Value::List(items) | Value::Set(items) => items.len(),
        Value::SortedSet(members) => members.len(),
        Value::Hash(fields) => fields.len(),
        Value::Stream(stream) => stream.entries.len(),
    }
}

/// The refusals of `SET … NX`, and of `RESTORE` without `REPLACE`.
fn says_it_exists(reply: &Reply) -> bool {
    match reply {
        Reply::Error(text) => ErrorKind::of(text) == ErrorKind::BusyKey,
        reply => *reply == Reply::Null,
    }
}

fn cannot_write(database: u32, key: &[u8], reply: Reply) -> Fatal {
    unexpected(format!("cannot write {}", named(database, key)), reply)
}

/// If the reader has failed, its own error is reported instead.
fn cut_short() -> Fatal {
    Fatal::failed("cannot read the source", "it ends within a collection", "")
}
