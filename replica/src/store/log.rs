//! The write-ahead log: runs the log driver on the ring and real files.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_driver::{Config, Event, Loaded, LogDriver};
use coracle_raft::{BatchSeq, Entry, GroupId, HardState, LoadRange, LogPosition, Raft, Record};
use coracle_ring::{AlignedBuf, FileId, Ring, Waker};
use coracle_wal::{RealDisk, SegmentDone, SegmentId, Wal, WalError};

use crate::error::Failure;
use crate::worker::Worker;

/// The only group in the log.
const GROUP: GroupId = GroupId::new(1);

pub(crate) struct Log {
    /// Dropped before the worker, which makes a paced job hurry.
    driver: LogDriver<RealDisk>,
    worker: Worker<SegmentDone<Arc<File>>>,
    opened: Instant,
    batch: BatchSeq,
    purged: LogPosition,
    /// Bytes written, and how many of them are accounted for as entries or as overhead.
    written_bytes: u64,
    counted_bytes: u64,
    /// Nothing was written since the last tick.
    is_idle: bool,
}

impl Log {
    pub(crate) fn new(wal: Wal<RealDisk>, waker: Waker) -> Result<Self, Failure> {
        Ok(Self {
            written_bytes: wal.bytes_from(wal.log_start().number()),
            counted_bytes: 0,
            driver: LogDriver::open(wal, &Config::default(), Duration::ZERO).map_err(failed)?,
            worker: Worker::start("replica-log", waker)?,
            opened: Instant::now(),
            batch: BatchSeq::default(),
            purged: LogPosition::default(),
            is_idle: true,
        })
    }

    pub(crate) const fn wal(&self) -> &Wal<RealDisk> {
        self.driver.wal()
    }

    pub(crate) fn set_trailer(&mut self, bytes: &[u8], is_urgent: bool) {
        self.driver.set_trailer(bytes, is_urgent);
    }

    /// Time until the next batch may be sealed; `None` while the disk is busy.
    pub(crate) fn next_batch_in(&self, raft: &Raft) -> Option<Duration> {
        // With many uncommitted bytes the disk is to be kept busy, as for a large batch.
        self.driver
            .may_seal_at(raft.uncommitted_bytes())
            .map(|at| at.saturating_sub(self.opened.elapsed()))
    }

    pub(crate) const fn begin_batch(&mut self) -> BatchSeq {
        self.batch = self.batch.next();
        self.batch
    }

    pub(crate) fn save_hard_state(&mut self, hard_state: HardState) {
        self.driver.append(self.batch, &Record::HardState { group: GROUP, hard_state });
    }

    /// Discards the entries up to `base`, and all others if the log has another term there.
    pub(crate) fn purge(&mut self, base: LogPosition) {
        if std::mem::replace(&mut self.purged, base) != base {
            self.driver.append(self.batch, &Record::Purge { group: GROUP, base });
        }
    }

    pub(crate) fn append(&mut self, entry: Entry) -> Result<(), Failure> {
        let bytes = entry.payload.len();
        if bytes > self.wal().options().payload_bytes_max() {
            let reason = format!("a command of {bytes} bytes does not fit; use the others' value");
            return Err(Failure::Option { name: "segment_bytes", reason });
        }
        self.counted_bytes += entry.size_bytes() as u64;
        self.driver.append(self.batch, &Record::Entry { group: GROUP, entry });
        Ok(())
    }

    /// Growth of the log since the last call, excluding new entries. A batch is padded to whole
    /// blocks, so with small commands this is most of the growth.
    pub(crate) const fn take_overhead(&mut self) -> u64 {
        let bytes = self.written_bytes.saturating_sub(self.counted_bytes);
        self.counted_bytes += bytes;
        bytes
    }

    pub(crate) fn load(&mut self, range: LoadRange) -> Option<Loaded> {
        self.driver.load(GROUP, range)
    }

    pub(crate) fn written(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
    ) -> Result<Option<BatchSeq>, Failure> {
        self.driver.written(id, result, buffer, self.opened.elapsed()).map_err(failed)
    }

    pub(crate) fn read_done(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
    ) -> Option<Loaded> {
        self.driver.read_done(id, result, buffer)
    }

    pub(crate) fn tick(&mut self) {
        self.driver.tick();
        if std::mem::replace(&mut self.is_idle, true) {
            self.settle();
        }
        // The ring holds a file only during an operation, so there is nothing to close.
        self.driver.take_released();
        for event in self.driver.take_events() {
            if let Event::NoFirstSegment(error)
            | Event::SegmentDelayed(error)
            | Event::NoSpaceForSegment(error) = event
            {
                tracing::warn!("the log cannot grow for now: {error}");
            }
        }
    }

    /// See [`LogDriver::settle`].
    pub(crate) fn settle(&mut self) -> bool {
        self.driver.settle()
    }

    /// Submits the driver's pending reads, writes and segment jobs.
    pub(crate) fn submit(&mut self, ring: &mut Ring) -> Result<(), Failure> {
        while let Some(read) = self.driver.next_read() {
            let file = self.share(read.segment, ring);
            ring.read(file, read.id, read.offset, read.buffer, read.len);
            ring.remove_file(file);
        }
        if let Some(done) = self.worker.poll()? {
            self.driver.segment_done(done).map_err(failed)?;
        }
        while let Some(write) = self.driver.next_write(self.opened.elapsed()) {
            let file = self.share(write.segment, ring);
            ring.write_dsync(file, write.id, write.offset, write.buffer, write.len);
            ring.remove_file(file);
            self.written_bytes += write.len as u64;
            self.is_idle = false;
        }
        if let Some(job) = self.driver.next_segment_job() {
            self.worker.run(|| {
                let began = Instant::now();
                Ok(job.run(&mut |filling| {
                    while !filling.may_go_on(began.elapsed()) {
                        std::thread::sleep(Duration::from_millis(2));
                    }
                }))
            });
        }
        Ok(())
    }

    fn share(&self, segment: SegmentId, ring: &mut Ring) -> FileId {
        let file = self.wal().file(segment).expect("operations are submitted before any release");
        ring.add_file(Arc::clone(file))
    }
}

fn failed(error: WalError) -> Failure {
    Failure::system("write the log", error)
}
