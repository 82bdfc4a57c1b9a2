//! The write-ahead log of one core on the real disk: the driver decides on the I/O, and the ring
//! and the background executor perform it.
//!
//! Not here: what is written, read and made when (`driver`), the format and what is durable
//! (`wal`).

mod events;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_driver::Driver;
use coracle_engine::{Core, Drain, Effects, LogWriter};
use coracle_raft::{BatchSeq, GroupId, LogLocation, Record};
use coracle_ring::{AlignedBuf, Event, FileId, Ring};
use coracle_setup::config::Config;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_wal::{RealDisk, SegmentId, Wal};

use crate::background::Background;

pub(super) use coracle_driver::{DiskUse, Newest};

/// How long a stopping node waits for its last writes.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// The write-ahead log of one core, and its I/O in flight.
pub(super) struct Storage {
    /// Calls that need neither the ring nor the time go to it directly.
    pub(super) driver: Driver<RealDisk>,
    /// The driver's time counts from here.
    began: Instant,
    /// The ring's handles on segments.
    files: BTreeMap<SegmentId, FileId>,
    background: Background,
    /// The `maxdisk` that the driver has.
    maxdisk_bytes: u64,
    #[cfg(feature = "failpoints")]
    named: crate::failpoints::Named,
}

impl Storage {
    /// Takes over a recovered log, and its newest checkpoint; makes the files it needs to begin.
    pub(super) fn new(
        wal: Wal<RealDisk>,
        newest: Option<Newest>,
        background: Background,
        config: &Config,
    ) -> Result<Self, Fatal> {
        let maxdisk_bytes = config.maxdisk_bytes;
        let driver =
            Driver::open(wal, newest, driver_config(config, maxdisk_bytes), Duration::ZERO)?;
        Ok(Self {
            driver,
            began: Instant::now(),
            files: BTreeMap::new(),
            background,
            maxdisk_bytes,
            #[cfg(feature = "failpoints")]
            named: crate::failpoints::Named::default(),
        })
    }

    /// See [`Driver::begin_drain`].
    pub(super) fn begin_drain(&mut self, core: &Core) -> Drain {
        self.driver.begin_drain(core, || self.began.elapsed())
    }

    /// See [`Driver::wake_at`].
    pub(super) fn wake_at(&self, core: &Core) -> Option<Instant> {
        self.driver.wake_at(core).map(|at| self.began + at)
    }

    /// Submits the pending writes to the ring, and the pending jobs to the background executor.
    pub(super) fn submit(&mut self, ring: &mut Ring) {
        self.submit_writes(ring);
        if let Some(job) = self.driver.next_segment_job() {
            self.background.segments.submit(job);
        }
        if let Some(job) = self.driver.next_checkpoint_job() {
            self.background.checkpoints.submit(job);
        }
    }

    fn submit_writes(&mut self, ring: &mut Ring) {
        while self.driver.may_write()
            && let Some(op) = self.driver.next_write(self.began.elapsed())
        {
            failpoint!("wal_before_submit");
            let file = self.open_file(op.segment, ring);
            ring.write_dsync(file, op.id, op.offset, op.buffer, op.len);
        }
    }

    /// Handles a completed write. Returns the newest batch that became durable, if one did.
    pub(super) fn written(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        ring: &mut Ring,
        core: &mut Core,
    ) -> Result<Option<BatchSeq>, Fatal> {
        // It is synced as well: the write is one with its sync.
        failpoint!("wal_after_write");
        let durable = self.driver.written(id, result, buffer, core, self.began.elapsed())?;
        failpoint!("wal_after_sync");
        #[cfg(feature = "failpoints")]
        durable.into_iter().for_each(|batch| self.named.durable(batch));
        self.submit_reads(ring);
        Ok(durable)
    }

    /// Takes finished background work.
    pub(super) fn background_done(
        &mut self,
        ring: &mut Ring,
        core: &mut Core,
    ) -> Result<(), Fatal> {
        while let Some(done) = self.background.segments.finished() {
            self.driver.segment_done(done)?;
        }
        for segment in self.driver.take_released() {
            if let Some(file) = self.files.remove(&segment) {
                ring.remove_file(file);
            }
        }
        while let Some(done) = self.background.checkpoints.finished() {
            self.driver.checkpoint_done(done, core, self.began.elapsed());
        }
        Ok(())
    }

    /// Advances the timers of the log by a tick, under the current `maxdisk`.
    pub(super) fn tick(&mut self, core: &mut Core, config: &Config, maxdisk_bytes: u64) {
        if std::mem::replace(&mut self.maxdisk_bytes, maxdisk_bytes) != maxdisk_bytes {
            self.driver.set_disk_limits(&driver_config(config, maxdisk_bytes));
        }
        self.background.nudge();
        self.driver.tick(core, self.began.elapsed());
    }

    /// Submits the reads that the core asks for, and logs the driver's events.
    #[inline]
    pub(super) fn read(&mut self, effects: &mut Effects, ring: &mut Ring, core: &mut Core) {
        self.driver.read(effects, core);
        if self.driver.has_reads_or_events() {
            self.submit_reads(ring);
            self.tell_events();
        }
    }

    #[inline(never)]
    fn tell_events(&mut self) {
        self.driver.take_events().into_iter().for_each(events::tell);
    }

    fn submit_reads(&mut self, ring: &mut Ring) {
        while let Some(read) = self.driver.next_read() {
            let file = self.open_file(read.segment, ring);
            ring.read(file, read.id, read.offset, read.buffer, read.len);
        }
    }

    /// Handles a completed read.
    pub(super) fn read_done(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        ring: &mut Ring,
        core: &mut Core,
    ) {
        self.driver.read_done(id, result, buffer, core);
        self.submit_reads(ring);
    }

    /// The ring's handle on a segment, opened at first use.
    fn open_file(&mut self, segment: SegmentId, ring: &mut Ring) -> FileId {
        *self.files.entry(segment).or_insert_with(|| {
            let file = self.driver.file(segment);
            let file = file.expect("the driver has just named it, and lets go of none meanwhile");
            ring.add_file(Arc::clone(file))
        })
    }

    /// Makes durable what has been appended, as far as the disk answers in time.
    pub(super) fn stop(&mut self, ring: &mut Ring, core: &mut Core) -> Result<(), Fatal> {
        let deadline = Instant::now() + STOP_PATIENCE;
        let mut events = Vec::new();
        loop {
            // Jobs of the background would only be waited for.
            self.submit_writes(ring);
            if !self.driver.is_finishing() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let cause = format!("no answer from the disk for {} s", STOP_PATIENCE.as_secs());
                return Err(Fatal::new(Exit::DiskError, "cannot finish the log", cause, ""));
            }
            let tick = Some(Duration::from_millis(50));
            ring.wait(tick, &mut events).map_err(Fatal::ring)?;
            for event in events.drain(..) {
                if let Event::Written { key, result, buf } = event {
                    self.written(key, result, buf, ring, core)?;
                }
            }
        }
    }
}

impl LogWriter for Storage {
    fn fits_in_one_write(&mut self, records: usize, payload_bytes: usize) -> bool {
        self.driver.fits_in_one_write(records, payload_bytes)
    }

    fn begin_write(&mut self, records: usize, payload_bytes: usize) {
        self.driver.begin_write(records, payload_bytes);
    }

    fn expect_records(&mut self) {
        self.driver.expect_records();
    }

    fn append(&mut self, batch: BatchSeq, record: &Record) -> LogLocation {
        #[cfg(feature = "failpoints")]
        self.named.appending(batch, record);
        self.driver.append(batch, record)
    }

    fn prefetch(&self, groups: &[GroupId]) {
        self.driver.wal().prefetch(groups);
    }
}

/// The driver's settings, with one core's share of the node's disk limits.
fn driver_config(config: &Config, maxdisk_bytes: u64) -> coracle_driver::Config {
    coracle_driver::Config {
        log_bytes_min: config.values().wal_min_size.0,
        log_bytes_max: config.wal_per_core_bytes(maxdisk_bytes),
        checkpoint_bytes: config.checkpoint_per_core_bytes(maxdisk_bytes),
        checkpoint_period: Duration::from_secs(config.values().checkpoint_period.into()),
        cores: config.core_count(),
        disk_bytes_max: Some(maxdisk_bytes).filter(|&bytes| bytes > 0),
        ..coracle_driver::Config::default()
    }
}
