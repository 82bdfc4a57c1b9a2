//! Keeps several batches of records under way.
//!
//! Each worker has one connection, and one job at a time. A job is a batch of whole keys, a long
//! string, or all pieces of one collection.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use coracle_engine::command::VALUE_BYTES_MAX;
use coracle_rdb::{Record, Value};
use coracle_setup::fatal::Fatal;
use crossbeam::channel::{self, Receiver, Sender};

use super::link::Link;
use super::merge::{Existing, Merger, Outcome, merge_keys};
use super::pieces::{
    Mode, PIECES_PER_ROUND, Rest, cut_short, element_count, named, size, write_collection,
    write_keys,
};
use crate::{Cluster, LeftOut, Progress};

const WORKERS: usize = 8;
/// A batch is sent when it reaches either limit. A node takes this many commands at once.
const BATCH_COMMANDS: usize = 512;
const BATCH_BYTES: u64 = 512 << 10;
/// What an element takes in memory beside its bytes, about.
const ELEMENT_BYTES: u64 = 32;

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

/// Keys that were left out.
#[derive(Clone, Debug, Default)]
pub(super) struct Skipped {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// Those of them that did not simply exist, and the first with its reason.
    pub(super) missed: u64,
    pub(super) first_missed: Option<(String, LeftOut)>,
    /// As in [`Loaded`](super::Loaded).
    pub(super) merged: u64,
    pub(super) differing: u64,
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
        self.tally().skipped.clone()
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
    Keys(Vec<Record>),
    /// The sender is dropped when the string has been written.
    LongString(Record, Sender<()>),
    Pieces(Receiver<Record>),
}

/// The reader's end of the workers.
pub(super) struct Feed<'a> {
    ledger: &'a Ledger,
    jobs: Sender<Job>,
    batch: Vec<Record>,
    batch_bytes: u64,
    /// The first and the last key of `batch`.
    span: (u64, u64),
    pieces: Option<Sender<Record>>,
}

struct Worker<'a> {
    link: Link<'a>,
    mode: Mode,
    ledger: &'a Ledger,
    progress: &'a dyn Progress,
}

/// Sends what `read` gives to its feed, and returns when all of it is confirmed.
pub(super) fn send(
    cluster: &Cluster,
    mode: Mode,
    (ledger, progress): (&Ledger, &dyn Progress),
    read: impl FnOnce(&mut Feed<'_>) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let loader = if let Mode::Fill { loader, .. } = mode { Some(loader) } else { None };
    std::thread::scope(|scope| {
        let (jobs, queue) = channel::bounded(2);
        for queue in std::iter::repeat_n(queue, WORKERS) {
            let worker = Worker { link: Link::new(cluster, loader)?, mode, ledger, progress };
            scope.spawn(move || worker.work(&queue));
        }
        let batch = Vec::new();
        let mut feed = Feed { ledger, jobs, batch, batch_bytes: 0, span: (0, 0), pieces: None };
        read(&mut feed).and_then(|()| feed.flush())
    })?;
    ledger.check()
}

impl Feed<'_> {
    /// Takes a record of the key with this number. `bytes` is its [`size`].
    pub(super) fn push(&mut self, number: u64, record: Record, bytes: u64) -> Result<(), Fatal> {
        if matches!(&record.value, Value::String(bytes) if bytes.len() > VALUE_BYTES_MAX) {
            // One at a time: each takes several times its size here, and on a node.
            let (sending, sent) = channel::bounded(0);
            self.flush()?;
            self.dispatch((number, number), Work::LongString(record, sending))?;
            let _ = sent.recv();
            return self.ledger.check();
        }
        if record.is_first && record.is_last {
            self.span = (if self.batch.is_empty() { number } else { self.span.0 }, number);
            self.batch_bytes += bytes + ELEMENT_BYTES * element_count(&record.value) as u64;
            self.batch.push(record);
            let is_full = self.batch.len() >= BATCH_COMMANDS || self.batch_bytes >= BATCH_BYTES;
            return if is_full { self.flush() } else { Ok(()) };
        }
        if record.is_first {
            self.flush()?;
            let (pieces, queue) = channel::bounded(PIECES_PER_ROUND);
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
        if self.batch.is_empty() {
            return Ok(());
        }
        self.batch_bytes = 0;
        let work = Work::Keys(std::mem::take(&mut self.batch));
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

impl Worker<'_> {
    /// After a failure it still takes jobs, so that the reader never waits in vain.
    fn work(mut self, queue: &Receiver<Job>) {
        let ledger = self.ledger;
        for Job { first, work } in queue.iter().filter(|_| ledger.failure.get().is_none()) {
            let outcome = match work {
                Work::Keys(records) => self.send_keys(&records),
                Work::LongString(record, _sending) => self.send_keys(&[record]),
                Work::Pieces(pieces) => self.send_pieces(&pieces),
            };
            match outcome {
                Ok(()) => drop(ledger.tally().open.remove(&first)),
                Err(fatal) => drop(ledger.failure.set(fatal)),
            }
        }
    }

    fn send_keys(&mut self, records: &[Record]) -> Result<(), Fatal> {
        let positions = write_keys(&mut self.link, self.mode, records)?;
        let found: Vec<_> = positions.into_iter().map(|position| &records[position]).collect();
        match self.merges().filter(|_| !found.is_empty()) {
            Some(existing) => (found.iter().zip(merge_keys(&mut self.link, existing, &found)?))
                .for_each(|(record, outcome)| self.settle(record, size(record), outcome)),
            None => found.iter().for_each(|it| self.leave_out(it, size(it), LeftOut::Exists)),
        }
        Ok(())
    }

    fn send_pieces(&mut self, pieces: &Receiver<Record>) -> Result<(), Fatal> {
        let mut first = pieces.recv().map_err(|_| cut_short())?;
        let mut rest = Rest { pieces, bytes: size(&first), is_over: false };
        let Some(why) = write_collection(&mut self.link, self.mode, &mut first, &mut rest)? else {
            return Ok(());
        };
        let existing = self.merges().filter(|_| why == LeftOut::Exists);
        let mut merger = existing.map(|existing| Merger::new(&mut self.link, existing));
        merger.iter_mut().try_for_each(|merger| merger.take(&first))?;
        while !rest.is_over {
            if let Some((piece, merger)) = rest.next(Duration::MAX)?.zip(merger.as_mut()) {
                merger.take(&piece)?;
            }
        }
        match merger.map(|merger| merger.outcome) {
            Some(outcome) => self.settle(&first, rest.bytes, outcome),
            None => self.leave_out(&first, rest.bytes, why),
        }
        Ok(())
    }

    /// What it does about keys that exist, unless they stay unread.
    fn merges(&self) -> Option<Existing> {
        let Mode::Copy { existing, .. } = self.mode else { return None };
        Some(existing).filter(|&existing| existing != Existing::Keep)
    }

    /// Counts a key that was compared or merged, and names it if it differs.
    fn settle(&self, record: &Record, bytes: u64, Outcome { is_merged, differs }: Outcome) {
        if differs {
            let why = if is_merged { LeftOut::Conflict } else { LeftOut::Exists };
            self.progress.leave_out(record.database, &record.key, why);
        }
        let skipped = &mut self.ledger.tally().skipped;
        skipped.differing += u64::from(differs);
        skipped.merged += u64::from(is_merged);
        skipped.keys += u64::from(!is_merged);
        skipped.bytes += if is_merged { 0 } else { bytes };
    }

    fn leave_out(&self, Record { database, key, .. }: &Record, bytes: u64, why: LeftOut) {
        self.progress.leave_out(*database, key, why);
        let skipped = &mut self.ledger.tally().skipped;
        skipped.keys += 1;
        skipped.bytes += bytes;
        if !matches!(why, LeftOut::Exists | LeftOut::Expired) {
            skipped.missed += 1;
            skipped.first_missed.get_or_insert_with(|| (named(*database, key), why));
        }
    }
}
