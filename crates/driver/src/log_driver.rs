//! The engine-independent part of the driver: log writes, group commit, segments and entry loads.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use coracle_raft::{BatchSeq, GroupId, LoadRange, LogLocation, Record};
use coracle_wal::{AlignedBuf, Disk, SegmentDone, SegmentId, Wal, WalError, WriteOp};

use crate::batching::Batching;
use crate::config::Config;
use crate::event::Event;
use crate::keys::split;
use crate::loads::{Loaded, Loads};
use crate::reads::{BlockRead, Log};
use crate::segments::{SegmentJob, Segments};

/// Drives a log of Raft entries. [`Driver`](crate::Driver) adds values and checkpoints to it, and
/// has the same contract with its host.
pub struct LogDriver<D: Disk> {
    pub(crate) wal: Wal<D>,
    pub(crate) segments: Segments,
    loads: Loads,
    /// Reads that the host has not taken yet.
    pub(crate) reads: VecDeque<BlockRead>,
    pub(crate) events: Vec<Event>,
    pub(crate) batching: Batching,
}

impl<D: Disk> LogDriver<D> {
    /// Takes over a recovered log, and creates its first segment files. Uses
    /// [`Config::overlap_bytes`] and [`Config::log_bytes_min`].
    ///
    /// # Errors
    /// Any fatal error of the log. A full disk is not one.
    pub fn open(mut wal: Wal<D>, config: &Config, now: Duration) -> Result<Self, WalError> {
        let no_file = make_files(&mut wal, config.log_bytes_min)?;
        Ok(Self {
            wal,
            segments: Segments::default(),
            loads: Loads::default(),
            reads: VecDeque::new(),
            events: no_file.map(Event::NoFirstSegment).into_iter().collect(),
            batching: Batching::new(config.overlap_bytes, now),
        })
    }

    /// Read-only access to the write-ahead log.
    pub const fn wal(&self) -> &Wal<D> {
        &self.wal
    }

    /// The time from which a batch of about `waiting_bytes` has accumulated for long enough and
    /// would be written at once, if nothing else happens.
    pub fn may_seal_at(&self, waiting_bytes: usize) -> Option<Duration> {
        self.wal.can_seal().then(|| self.batching.seal_from(waiting_bytes))
    }

    /// See [`Wal::append`].
    pub fn append(&mut self, batch: BatchSeq, record: &Record) -> LogLocation {
        self.wal.append(batch, record)
    }

    /// The next durable write that may start. Its completion goes to [`Self::written`].
    pub fn next_write(&mut self, now: Duration) -> Option<WriteOp> {
        let op = self.wal.next_write()?;
        self.segments.appended(op.len as u64);
        self.batching.started(op.id, now);
        Some(op)
    }

    /// Completes a write. Returns the newest batch that became durable, if any.
    ///
    /// # Errors
    /// This write or an earlier one failed; nothing is acknowledged any more.
    pub fn written(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        now: Duration,
    ) -> Result<Option<BatchSeq>, WalError> {
        self.batching.finished(id, now);
        self.wal.written(id, result, buffer)
    }

    /// Starts to load entries from disk. Returns the result at once if it needs no read.
    pub fn load(&mut self, group: GroupId, range: LoadRange) -> Option<Loaded> {
        let Self { wal, reads, events, .. } = self;
        self.loads.start(group, range, &mut Log { wal, reads, events })
    }

    /// The next read. Its completion goes to [`Self::read_done`].
    pub fn next_read(&mut self) -> Option<BlockRead> {
        self.reads.pop_front()
    }

    /// Completes a read. Returns the entries if it was the last read of its load.
    pub fn read_done(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
    ) -> Option<Loaded> {
        let Self { wal, reads, events, .. } = self;
        self.loads.read_done(split(id).1, result, buffer, &mut Log { wal, reads, events })
    }

    pub(crate) const fn reader(&mut self) -> Log<'_, D> {
        Log { wal: &self.wal, reads: &mut self.reads, events: &mut self.events }
    }

    /// The next job on segment files. Its result goes to [`Self::segment_done`].
    pub fn next_segment_job(&mut self) -> Option<SegmentJob<D>> {
        self.segments.next_job(&mut self.wal)
    }

    /// Completes a job on segment files.
    ///
    /// # Errors
    /// Any fatal error of the log. A full disk is not one.
    pub fn segment_done(&mut self, done: SegmentDone<D::File>) -> Result<(), WalError> {
        self.events.extend(self.segments.done(done, &mut self.wal)?);
        Ok(())
    }

    /// Segments released since the last call. The host closes its handles of their files.
    pub fn take_released(&mut self) -> Vec<SegmentId> {
        let released = self.wal.take_released();
        for &segment in &released {
            let left = self.wal.live_segments().count();
            self.events.push(Event::SegmentReleased { segment, left });
        }
        released
    }

    /// Periodic work for a log that stores no values: frees the segments whose entries are purged.
    pub fn tick(&mut self) {
        self.segments.tick();
        self.wal.keep_files(0);
        self.wal.release_values_before(self.wal.log_start().number());
    }

    /// See [`Wal::set_trailer`]. If it `is_urgent`, [`Self::settle`] writes it.
    pub fn set_trailer(&mut self, bytes: &[u8], is_urgent: bool) {
        self.wal.set_trailer(bytes);
        if is_urgent {
            self.wal.flush_trailer();
        }
    }

    /// Makes an idle log persist its watermark, so that damage at its end is not mistaken for a
    /// torn write. Returns whether a write is still pending or in flight.
    pub fn settle(&mut self) -> bool {
        self.wal.idle_watermark() || self.wal.inflight() > 0 || self.wal.pending_bytes() > 0
    }

    /// The events since the last call, for the host to log.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }
}

/// Creates a segment if none is writable, and more until the log's files reach `bytes_min`. Returns
/// the transient error, such as a full disk, that stopped it early.
fn make_files<D: Disk>(wal: &mut Wal<D>, bytes_min: u64) -> Result<Option<WalError>, WalError> {
    let missing = bytes_min.saturating_sub(wal.disk_bytes()).div_ceil(wal.options().segment_bytes);
    wal.keep_ready(wal.spare_count() + usize::try_from(missing).unwrap_or(usize::MAX));
    wal.keep_files(usize::MAX);
    let mut no_file = None;
    while !wal.can_seal() || wal.disk_bytes() < bytes_min {
        let Some(task) = wal.wanted_segment() else { break };
        let done = task.run(wal.disk());
        match wal.segment_ready(done) {
            Err(error) if error.is_passing() => {
                no_file = Some(error);
                break;
            }
            ready => ready?,
        }
    }
    wal.keep_ready(0);
    Ok(no_file)
}
