//! The storage driver of one core: log writes, reads, checkpoints, garbage collection, disk space.

mod disk_use;

use std::io;
use std::time::Duration;

use coracle_engine::{Core, DiskSpace, Drain, Effects, Input, LogWriter};
use coracle_raft::{BatchSeq, LogLocation, Record};
use coracle_wal::{AlignedBuf, Disk, SegmentDone, SegmentId, Wal, WalError, WriteOp};

pub use self::disk_use::DiskUse;
use crate::checkpoint::{CheckpointDone, CheckpointFiles, CheckpointJob, Newest};
use crate::config::Config;
use crate::event::Event;
use crate::keys::{Read, split};
use crate::loads::Loaded;
use crate::log_driver::LogDriver;
use crate::plan::Levels;
use crate::reads::BlockRead;
use crate::reclaim::Reclaim;
use crate::segments::SegmentJob;
use crate::sharing::Sharing;
use crate::space::FreeSpace;
use crate::upkeep::Upkeep;
use crate::values::Values;

/// Owns the write-ahead log of one core and tracks all of its I/O in flight.
pub struct Driver<D: Disk> {
    log: LogDriver<D>,
    config: Config,
    values: Values,
    checkpoints: CheckpointFiles<D>,
    upkeep: Upkeep,
    space: FreeSpace,
    reclaim: Reclaim,
    sharing: Sharing,
    /// What the core has appended in its turn.
    drain: Option<Drained>,
    /// Bytes appended since the last write, excluding relocated values.
    new_bytes: u64,
    /// Nothing was appended since the last tick.
    is_idle: bool,
    /// Bytes of log that recovery has read, until the first tick: what they mean for the next
    /// checkpoint depends on what the core holds.
    recovered_bytes: Option<u64>,
}

/// What one drain of the core has appended.
struct Drained {
    /// Bytes that were waiting for a write before the drain.
    pending_before: usize,
    /// Bytes of relocated values.
    moved_bytes: u64,
}

impl<D: Disk> Driver<D> {
    /// Takes over a recovered log and its newest checkpoint. Blocks while it creates the first
    /// segment files.
    ///
    /// # Errors
    /// Any fatal error of the log. A full disk is not one: the core then serves reads, and resumes
    /// writing when there is space.
    pub fn open(
        mut wal: Wal<D>,
        newest: Option<Newest>,
        config: Config,
        now: Duration,
    ) -> Result<Self, WalError> {
        let (space, is_pressed) =
            FreeSpace::open(&mut wal, newest.map_or(0, |it| it.bytes), &config);
        let log_bytes_min = if is_pressed { 0 } else { config.log_bytes_min };
        let mut log = LogDriver::open(wal, &Config { log_bytes_min, ..config }, now)?;
        let wal = &mut log.wal;
        wal.allow_growth(if is_pressed { 0 } else { u64::MAX });
        let recovered_bytes = Some(wal.bytes_from(wal.log_start().number()));
        Ok(Self {
            log,
            config,
            values: Values::default(),
            checkpoints: CheckpointFiles::new(newest, config.scale_down),
            upkeep: Upkeep::new(config.in_full_size(), now),
            space,
            reclaim: Reclaim::default(),
            sharing: Sharing::default(),
            drain: None,
            new_bytes: 0,
            is_idle: true,
            recovered_bytes,
        })
    }

    /// Read-only access to the write-ahead log.
    pub const fn wal(&self) -> &Wal<D> {
        &self.log.wal
    }

    /// The open file of the segment that a write or a read refers to.
    pub fn file(&self, segment: SegmentId) -> Option<&D::File> {
        self.log.wal.file(segment)
    }

    /// The mode of the drain that follows, chosen so that entries share writes. The host must drain
    /// again, and ask for a write, at [`Self::wake_at`]. The clock is read only if that matters.
    pub fn begin_drain(&mut self, core: &Core, clock: impl Fn() -> Duration) -> Drain {
        let may_defer = (core.unbatched_bytes() > 0).then(|| self.may_defer(core));
        let (is_writing, write_time) = (self.log.wal.inflight() > 0, self.last_write_time());
        self.sharing.note_waiting(may_defer, is_writing, &clock, write_time);
        let is_ahead = |at| at > self.log.batching.last_end() && clock() < at;
        let is_urgent = self.seal_at(core).is_none_or(is_ahead) || core.may_end_transaction();
        self.sharing.is_urgent = is_urgent;
        self.sharing.has_unsealed &= is_urgent;
        if is_urgent { Drain::Urgent } else { Drain::All }
    }

    /// When a batch is to be sealed or written, if nothing else happens.
    pub fn wake_at(&self, core: &Core) -> Option<Duration> {
        let seal_at = core.has_pending(Drain::All).then(|| self.seal_at(core)).flatten();
        seal_at.into_iter().chain(self.sharing.gathers_until()).min()
    }

    fn seal_at(&self, core: &Core) -> Option<Duration> {
        let LogDriver { wal, batching, .. } = &self.log;
        let is_ready = if self.sharing.has_unsealed { wal.can_write() } else { wal.can_seal() };
        let from = is_ready.then(|| batching.seal_from(core.unbatched_bytes()))?;
        match self.may_defer(core) {
            true => (wal.inflight() == 0)
                .then(|| from.max(self.sharing.deferred_until().unwrap_or(from))),
            false
                if core.expects_commands()
                    && core.unbatched_bytes() < self.config.overlap_bytes =>
            {
                Some(from.max(
                    self.sharing.awaits_clients_until(batching.last_end(), batching.last_time()),
                ))
            }
            false => Some(from),
        }
    }

    const fn may_defer(&self, core: &Core) -> bool {
        core.may_defer_batch() && core.unbatched_bytes() < self.config.overlap_bytes
    }

    /// Latency of the last completed write.
    pub const fn last_write_time(&self) -> Duration {
        self.log.batching.last_time()
    }

    /// Executes the core's storage effects, except reads: releases log space and queues checkpoint
    /// work.
    pub fn execute(&mut self, effects: &mut Effects) {
        if !effects.deleted.is_empty() {
            effects.deleted.clear();
            self.upkeep.replica_deleted();
        }
        if let replicas @ 1.. = std::mem::take(&mut effects.rebuilt) {
            self.log.events.push(Event::Rebuilding { replicas });
        }
        effects.batch = None;
        self.count_appended();
        for &(group, batch) in &effects.released {
            self.log.wal.release_state_before(group, batch);
        }
        effects.released.clear();
        if let Some(segment) = effects.values_from.take() {
            self.log.wal.release_values_before(segment);
            self.reclaim.values_from = segment;
        }
        if !effects.checkpoint.is_empty() {
            self.checkpoints.push(effects.checkpoint.drain(..));
        }
    }

    fn count_appended(&mut self) {
        let Some(Drained { pending_before, moved_bytes }) = self.drain.take() else { return };
        self.is_idle = false;
        self.sharing.has_unsealed |= self.sharing.is_urgent;
        let appended = self.log.wal.pending_bytes().saturating_sub(pending_before) as u64;
        self.new_bytes += appended.saturating_sub(moved_bytes);
        if self.space.appended(appended) {
            self.checkpoints.measure();
        }
        self.upkeep.appended(self.config.full(appended), self.config.full(moved_bytes));
    }

    /// Starts the reads that the core requests. Results that need no I/O go to the core at once.
    #[inline]
    pub fn read(&mut self, effects: &mut Effects, core: &mut Core) {
        let Effects { loads, repairs, reads, scan, .. } = effects;
        if !(loads.is_empty() && repairs.is_empty() && reads.is_empty() && scan.is_none()) {
            self.start_reads(effects, core);
        }
    }

    #[inline(never)]
    fn start_reads(&mut self, effects: &mut Effects, core: &mut Core) {
        for (group, range) in effects.loads.drain(..) {
            if let Some(loaded) = self.log.load(group, range) {
                core.handle(input_of(loaded));
            }
        }
        let log = &mut self.log.reader();
        log.events.extend(effects.repairs.drain(..).map(Event::Repair));
        for read in effects.reads.drain(..) {
            if let Some(input) = self.values.read(read, log) {
                core.handle(input);
            }
        }
        if let Some(scan) = effects.scan.take()
            && let Some(input) = self.values.scan(scan, log)
        {
            core.handle(input);
        }
    }

    /// Advances the core's checkpoint and garbage collection by the amount that is due. Returns
    /// whether more is due already.
    pub fn upkeep(&mut self, core: &mut Core) -> bool {
        if self.space.is_look_due(self.log.wal.position()) && !self.log.wal.is_latched() {
            self.look_at_space(core);
        }
        let mut made = 0;
        // A step that comes after the end of a checkpoint would begin the next one.
        if core.is_checkpointing() && self.checkpoints.has_room() {
            let bytes = self.upkeep.take_sections();
            if bytes > 0 {
                made = core.checkpoint_step(self.scaled(bytes));
                self.sections_made(made);
            }
        }
        if let Some(bytes) = self.upkeep.scan_bytes()
            && self.gc_step(core, bytes)
        {
            self.upkeep.scanned(bytes);
        }
        made > 0 && self.upkeep.owes_sections()
    }

    /// The oldest segment may be full of live values, which can take more space once they are
    /// moved. So it is emptied only with room that deletes do not need.
    fn gc_step(&self, core: &mut Core, bytes: usize) -> bool {
        let before = self.log.wal.log_start().number();
        let target = self.reclaim.target();
        // Each step ends in padding, and with tiny ones that would be as much as was freed.
        let bytes = if target.is_some() { bytes } else { self.scaled(bytes) };
        let bytes = self.space.room_to_move(target.is_some()).min(bytes as u64) as usize;
        match target {
            _ if bytes == 0 => false,
            Some(segment) => core.gc_step_in(segment, bytes),
            None => core.gc_step(before, bytes),
        }
    }

    /// Scales an upkeep budget down to this log.
    fn scaled(&self, full_bytes: usize) -> usize {
        // A step of zero bytes would make no progress.
        (self.config.scaled(full_bytes as u64) as usize).max(1)
    }

    fn sections_made(&mut self, bytes: usize) {
        self.upkeep.sections_made(self.config.full(bytes as u64) as usize);
    }

    /// Whether [`Self::next_write`] has anything to decide. If not, the host need not call it, nor
    /// read its clock.
    pub fn may_write(&self) -> bool {
        self.sharing.expects_records || (!self.sharing.has_unsealed && self.log.wal.can_write())
    }

    /// The next write that may start: one durable write of `buffer[..len]`. Its completion goes to
    /// [`Self::written`].
    pub fn next_write(&mut self, now: Duration) -> Option<WriteOp> {
        let wal = &self.log.wal;
        let pending = wal.pending_bytes();
        let may_gather = wal.inflight() == 0 && pending < self.config.overlap_bytes;
        if self.sharing.delays_write(may_gather, now, self.log.batching.last_time()) {
            return None;
        }
        let op = self.log.next_write(now)?;
        self.sharing.write_started();
        let new_bytes = std::mem::take(&mut self.new_bytes);
        let mut pause = self.upkeep.pause_after(self.config.full(new_bytes));
        // Small writes fill the log mostly with padding. That of a batch without records does not
        // count, or an idle log would keep making checkpoints.
        if new_bytes > 0 {
            let padding = (op.len + self.log.wal.pending_bytes()).saturating_sub(pending);
            self.upkeep.appended(self.config.full_padding(padding as u64), 0);
            pause = pause.max(self.space.pause());
        }
        self.log.batching.pause_until(now + pause);
        Some(op)
    }

    /// Completes a write: tells the core what is durable now, and starts the reads that waited for
    /// it. Returns the newest batch that became durable, if any.
    ///
    /// # Errors
    /// This write or an earlier one failed; nothing is acknowledged any more.
    pub fn written(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        core: &mut Core,
        now: Duration,
    ) -> Result<Option<BatchSeq>, WalError> {
        let durable = self.log.written(id, result, buffer, now)?;
        if let Some(batch) = durable {
            core.handle(Input::Persisted(batch));
        }
        self.values.retry(&mut self.log.reader(), core);
        Ok(durable)
    }

    /// The next read. Its completion goes to [`Self::read_done`].
    pub fn next_read(&mut self) -> Option<BlockRead> {
        self.log.next_read()
    }

    /// Completes a read, and passes the result to the core if no further read is needed. `result`
    /// is the number of bytes read, which is short at the end of the file.
    pub fn read_done(
        &mut self,
        id: u64,
        result: io::Result<usize>,
        buffer: AlignedBuf,
        core: &mut Core,
    ) {
        let input = match split(id) {
            (Read::Entries, _) => self.log.read_done(id, result, buffer).map(input_of),
            (Read::Value, number) => {
                self.values.read_done(number, result, buffer, &mut self.log.reader())
            }
            (Read::Scan, _) => self.values.scan_done(result, buffer, &mut self.log.reader(), core),
        };
        if let Some(input) = input {
            core.handle(input);
        }
    }

    /// The next job on segment files, if one is needed and none is running. Its result goes to
    /// [`Self::segment_done`].
    pub fn next_segment_job(&mut self) -> Option<SegmentJob<D>> {
        let job = self.log.next_segment_job()?;
        // Whether there is space for one more is known at the next look.
        if self.log.wal.taking_bytes() > 0 && self.space.is_pressed() {
            self.log.wal.allow_growth(0);
        }
        Some(job)
    }

    /// Completes a job on segment files.
    ///
    /// # Errors
    /// Any fatal error of the log. A full disk is not one.
    pub fn segment_done(&mut self, done: SegmentDone<D::File>) -> Result<(), WalError> {
        self.log.segment_done(done)
    }

    /// Segments released since the last call. The host closes its handles of their files once the
    /// reads in flight have completed.
    pub fn take_released(&mut self) -> Vec<SegmentId> {
        self.log.take_released()
    }

    /// The next job on checkpoint files, if one is needed and none is running. Its result goes to
    /// [`Self::checkpoint_done`].
    pub fn next_checkpoint_job(&mut self) -> Option<CheckpointJob<D>> {
        self.checkpoints.next_job(self.log.wal.disk(), self.log.wal.options().identity)
    }

    /// Completes a job on checkpoint files, and tells the core which checkpoints finished or
    /// failed, and how full the disk is.
    pub fn checkpoint_done(&mut self, done: CheckpointDone<D>, core: &mut Core, now: Duration) {
        let seconds = self.upkeep.since_begin(now).as_secs_f64();
        for input in self.checkpoints.done(done, seconds, &mut self.log.events) {
            if matches!(input, Input::Checkpointed { result: Err(_), .. }) {
                self.upkeep.checkpoint_failed(now);
            }
            core.handle(input);
        }
        // The job has measured the free space, and until the next tick much can be written.
        if !self.log.wal.is_latched() {
            self.look_at_space(core);
        }
    }

    /// See [`Wal::set_trailer`]. If it `is_urgent`, an idle log writes it within two ticks.
    pub fn set_trailer(&mut self, bytes: &[u8], is_urgent: bool) {
        self.log.set_trailer(bytes, is_urgent);
    }

    /// Runs the periodic work: disk space checks, scheduling of checkpoints, and the idle
    /// watermark.
    pub fn tick(&mut self, core: &mut Core, now: Duration) {
        self.log.segments.tick();
        self.log.segments.is_for_bulk = core.is_filling_replicas();
        if self.log.wal.is_latched() {
            return;
        }
        self.tick_space(core);
        let levels = self.levels(core);
        if let Some(bytes) = self.recovered_bytes.take() {
            self.upkeep.started(self.config.full(bytes), &levels);
        }
        if self.upkeep.tick(&levels, now) {
            let made = core.checkpoint_step(1);
            self.sections_made(made);
        }
        let is_saving = self.space.is_saving_space();
        let files = if is_saving { 0 } else { self.config.scaled(self.upkeep.files_bytes()) };
        let files = files / self.log.wal.options().segment_bytes;
        self.log.wal.keep_files(usize::try_from(files).unwrap_or(usize::MAX));
        // An idle log persists its watermark, so that later damage to its last records is not
        // mistaken for a torn write. After that it records where the next recovery may start.
        let is_quiet = self.upkeep.is_quiet();
        if std::mem::replace(&mut self.is_idle, true) && !self.log.wal.idle_watermark() && is_quiet
        {
            self.restate_log_start();
        }
    }

    /// Records where the next recovery may start. That wastes the rest of a segment, so it is
    /// skipped when space is low. Returns whether there is something to write.
    fn restate_log_start(&mut self) -> bool {
        !self.space.is_pressed() && self.log.wal.restate_log_start()
    }

    fn levels(&self, core: &Core) -> Levels {
        let start = self.log.wal.log_start().number();
        let oldest = core.oldest_value().unwrap_or(start);
        let (config, wal, first) = (&self.config, &self.log.wal, oldest.min(start));
        let freed = wal.complete_segments().filter(|&(id, bytes)| id >= first && bytes == 0);
        let log_bytes = wal.bytes_from(first) + freed.count() as u64 * wal.options().segment_bytes;
        Levels {
            is_checkpointing: core.is_checkpointing(),
            owes_checkpoint: core.owes_checkpoint(),
            newest_bytes: config.full(self.checkpoints.newest_bytes()),
            newest_collection_bytes: config.full(core.checkpointed_collection_bytes()),
            index_bytes: config.full(core.index_bytes()),
            collection_bytes: config.full(core.collection_bytes()),
            live_bytes: config.full(core.live_bytes()),
            log_bytes: config.full(log_bytes),
            has_old_values: oldest < start,
            segment_bytes: config.full(wal.options().segment_bytes),
            is_pressed: self.space.is_pressed(),
            is_reclaiming: self.reclaim.target().is_some(),
            awaits_checkpoint: self.reclaim.awaits_checkpoint,
        }
    }

    /// Takes the disk quota of `config`, and the sizes of log and checkpoint intervals that follow
    /// from it.
    pub fn set_disk_limits(&mut self, config: &Config) {
        let &Config { disk_bytes_max, log_bytes_max, checkpoint_bytes, .. } = config;
        self.config = Config { disk_bytes_max, log_bytes_max, checkpoint_bytes, ..self.config };
        self.upkeep.set_config(self.config.in_full_size());
        self.space.set_quota(disk_bytes_max);
    }

    /// Whether [`Self::next_read`] or [`Self::take_events`] would return anything.
    pub fn has_reads_or_events(&self) -> bool {
        !self.log.reads.is_empty() || !self.log.events.is_empty()
    }

    /// The events since the last call, for the host to log.
    pub fn take_events(&mut self) -> Vec<Event> {
        self.log.take_events()
    }

    /// During shutdown: whether checkpoints that shorten the next recovery are still to be written.
    pub fn shortens_start(&mut self) -> bool {
        self.space.level() == DiskSpace::Ample && self.upkeep.end()
    }

    /// During shutdown: whether a write is still pending or in flight.
    pub fn is_finishing(&mut self) -> bool {
        self.sharing = Sharing::default();
        self.log.wal.flush_trailer();
        let has_more = self.log.wal.idle_watermark() || self.restate_log_start();
        self.log.wal.inflight() > 0 || has_more || self.log.wal.can_write()
    }
}

fn input_of(Loaded { group, first, entries }: Loaded) -> Input {
    Input::EntriesLoaded { group, first, entries }
}

impl<D: Disk> Driver<D> {
    /// The account of the drain that is appending records.
    fn open_drain(&mut self) -> &mut Drained {
        self.drain.get_or_insert_with(|| Drained {
            pending_before: self.log.wal.pending_bytes(),
            moved_bytes: 0,
        })
    }
}

impl<D: Disk> LogWriter for Driver<D> {
    fn fits_in_one_write(&mut self, records: usize, payload_bytes: usize) -> bool {
        self.log.wal.fits_in_one_write(records, payload_bytes)
    }

    fn begin_write(&mut self, records: usize, payload_bytes: usize) {
        self.log.wal.begin_write(records, payload_bytes);
    }

    fn expect_records(&mut self) {
        self.sharing.expects_records = true;
    }

    fn append(&mut self, batch: BatchSeq, record: &Record) -> LogLocation {
        let drain = self.open_drain();
        if let Record::Value { payload, .. } = record {
            drain.moved_bytes += payload.len() as u64;
        }
        self.log.append(batch, record)
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::{addr, map_of};
    use coracle_engine::{CoreConfig, ReadValue, Recovery};
    use coracle_raft::{GroupId, Payload};
    use coracle_wal::{MemDisk, Options, recover};

    use super::*;

    /// A log with one segment, and a core that has written nothing to it.
    fn open() -> (Driver<MemDisk>, Core) {
        let options = Options {
            segment_bytes: 64 << 10,
            batch_bytes_max: 16 << 10,
            groups_max: 16,
            ..Options::default()
        };
        let (wal, _) = recover(MemDisk::new(), options, &mut |_, _| {}).expect("an empty log");
        let driver = Driver::open(wal, None, Config::default(), Duration::ZERO).expect("prepared");
        let (map, addr) = (map_of(1, 1, 1, 1), addr(1, 0));
        (driver, Core::new(CoreConfig::new(addr, map.clone()), Recovery::new(map, addr)))
    }

    fn append(driver: &mut Driver<MemDisk>, batch: u64) -> LogLocation {
        let payload = Payload::new(vec![7; 100], 0);
        let record = Record::Value { group: GroupId::new(0), payload };
        let location = driver.append(BatchSeq::new(batch), &record);
        driver.execute(&mut Effects::default());
        location
    }

    #[test]
    fn a_short_batch_waits_for_the_write_before_it() {
        let (mut driver, mut core) = open();
        let at = Duration::from_micros;
        assert!(driver.log.may_seal_at(0).is_some_and(|from| from <= at(1000)));
        assert!(!driver.may_write());
        append(&mut driver, 1);
        assert!(driver.may_write());
        let op = driver.next_write(at(1000)).expect("a segment is ready");
        assert!(!driver.may_write());
        assert_eq!(driver.begin_drain(&core, || at(1299)), Drain::Urgent);
        assert_eq!(driver.log.may_seal_at(0), Some(at(1300)));
        driver.written(op.id, Ok(op.len), op.buffer, &mut core, at(1040)).expect("written");
        assert!(driver.log.may_seal_at(0).is_some_and(|from| from <= at(1040)));
        assert_eq!(driver.last_write_time(), at(40));
        assert_eq!(driver.begin_drain(&core, || panic!("no time is too early")), Drain::All);
    }

    /// The core may ask for a value as soon as it knows its location.
    #[test]
    fn a_value_that_is_not_durable_yet_is_read_once_it_is() {
        let (mut driver, mut core) = open();
        let location = append(&mut driver, 1);
        let op = driver.next_write(Duration::ZERO).expect("a segment is ready");
        let reads = vec![ReadValue { id: 1, location, payload_len: 100 }];
        driver.read(&mut Effects { reads, ..Effects::default() }, &mut core);
        assert!(driver.next_read().is_none());
        driver.written(op.id, Ok(op.len), op.buffer, &mut core, Duration::ZERO).expect("written");
        assert!(driver.has_reads_or_events());
        let read = driver.next_read().expect("it is durable");
        assert!(!driver.has_reads_or_events());
        assert_eq!((read.segment, read.offset, read.len), (op.segment, 4096, 4096));
        assert!(driver.next_read().is_none() && driver.take_events().is_empty());
    }
}
