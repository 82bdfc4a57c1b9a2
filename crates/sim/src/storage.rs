//! The storage of one simulated core: the node's driver on a disk whose operations complete when
//! the run says so, with injected faults.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coracle_driver::{BlockRead, CheckpointJob, Config, Driver, Event, Newest, SegmentJob};
use coracle_engine::{Core, Drain, Effects, LogWriter};
use coracle_raft::{BatchSeq, LogLocation, Record};
use coracle_wal::{Disk, MemFile, Wal, WalError, WriteOp};

use crate::disk::{SilentWriteError, SimDisk};
use crate::incarnations::Reset;
use crate::queue::Micros;
use crate::rng::Rng;

/// The id of a disk operation in flight.
pub(crate) type Job = u64;

/// A log and the operations in flight on its disk.
pub(crate) struct Storage {
    driver: Driver<SimDisk>,
    writes: BTreeMap<Job, WriteOp>,
    reads: BTreeMap<Job, (BlockRead, MemFile)>,
    segment: Option<SegmentJob<SimDisk>>,
    checkpoint: Option<CheckpointJob<SimDisk>>,
    ledger: Ledger,
    /// Events of the driver that the run has not taken yet.
    events: Vec<Event>,
    /// Since the last [`Storage::execute`].
    appended: Vec<Record>,
    /// Those that the run has not taken yet.
    pub(crate) resets: Vec<Reset>,
    silent_error: Option<SilentWriteError>,
    /// A silent error that has happened and that the run does not know of yet.
    happened: Option<SilentWriteError>,
    proof: Proof,
    /// The newest segment, and where the log proper was seen to start when it and the two before
    /// it were new, oldest first.
    newest: u64,
    starts: [u64; 3],
}

/// Tracks what is durable from the writes themselves, independently of what the log reports.
#[derive(Default)]
struct Ledger {
    /// Where each batch ends, in bytes handed to the log, and how many of those each write takes
    /// along.
    ends: VecDeque<(BatchSeq, usize)>,
    taken: usize,
    covers: BTreeMap<Job, usize>,
    /// The newest batch that is on the medium for certain.
    on_medium: BatchSeq,
    /// Batches whose records are not durable yet.
    open: VecDeque<(BatchSeq, Vec<Record>)>,
}

/// Whether a silent error of the disk can be told from a write that was cut short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    NotNeeded,
    /// Nothing on disk says yet that what is damaged was durable.
    Missing,
    /// This write says so.
    Written(Job),
}

/// The driver's time.
const fn time(now: Micros) -> Duration {
    Duration::from_micros(now)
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
        self.appended.push(record.clone());
        let location = self.driver.append(batch, record);
        if let Record::Reset { group, incarnation, .. } = *record {
            self.resets.push(Reset { group, location, incarnation });
        }
        location
    }
}

impl Storage {
    /// Opens the driver on a recovered log, with the files that it needs to begin.
    pub(crate) fn open(
        wal: Wal<SimDisk>,
        newest: Option<Newest>,
        config: Config,
        now: Micros,
    ) -> Result<Self, WalError> {
        let start = wal.log_start().number();
        Ok(Self {
            driver: Driver::open(wal, newest, config, time(now))?,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            segment: None,
            checkpoint: None,
            ledger: Ledger::default(),
            events: Vec::new(),
            appended: Vec::new(),
            resets: Vec::new(),
            silent_error: None,
            happened: None,
            proof: Proof::NotNeeded,
            newest: 0,
            starts: [start; 3],
        })
    }

    /// The write-ahead log.
    pub(crate) const fn wal(&self) -> &Wal<SimDisk> {
        self.driver.wal()
    }

    pub(crate) fn set_trailer(&mut self, bytes: &[u8], is_urgent: bool) {
        self.driver.set_trailer(bytes, is_urgent);
    }

    /// The records since the last [`Storage::execute`].
    pub(crate) fn appended(&self) -> &[Record] {
        &self.appended
    }

    /// Takes the driver's events.
    pub(crate) fn take_events(&mut self) -> Vec<Event> {
        let mut events = std::mem::take(&mut self.events);
        events.extend(self.driver.take_events());
        events
    }

    /// No recovery reads segments before this one, even if the newest segment start is lost.
    pub(crate) const fn unread_before(&self) -> u64 {
        self.starts[0]
    }

    /// The file of a segment.
    pub(crate) fn file_of(&self, segment: u64) -> Option<String> {
        let found = self.wal().live_segments().find(|id| id.number() == segment);
        found.map(coracle_wal::SegmentId::file_name)
    }

    /// Arms a silent error for the next write. Until that happens, if ever, nothing is damaged.
    pub(crate) fn fail_silently(&mut self, error: SilentWriteError) {
        self.silent_error = Some(error);
    }

    /// Disarms a pending silent error.
    pub(crate) fn end_silent_errors(&mut self) {
        self.silent_error = None;
    }

    /// The silent error that a write since the last call has met.
    pub(crate) fn take_silent_error(&mut self) -> Option<SilentWriteError> {
        self.happened.take()
    }

    /// Notes that silent corruption was injected into the disk.
    pub(crate) fn was_damaged(&mut self) {
        self.proof = Proof::Missing;
    }

    /// Whether a crash now would leave damage that looks like a torn write.
    pub(crate) fn needs_proof(&self) -> bool {
        self.proof != Proof::NotNeeded
    }

    /// See [`Driver::begin_drain`].
    pub(crate) fn begin_drain(&mut self, core: &Core, now: Micros) -> Drain {
        self.driver.begin_drain(core, || time(now))
    }

    /// See [`Driver::wake_at`].
    pub(crate) fn wake_at(&self, core: &Core) -> Option<Micros> {
        self.driver.wake_at(core).map(|at| at.as_nanos().div_ceil(1000) as Micros)
    }

    /// Executes the core's effects on its log, except reads.
    pub(crate) fn execute(&mut self, effects: &mut Effects) {
        let batch = effects.batch;
        self.driver.execute(effects);
        if let Some(batch) = batch {
            let end = self.ledger.taken + self.wal().pending_bytes();
            self.ledger.ends.push_back((batch, end));
            let records = std::mem::take(&mut self.appended);
            self.ledger.open.push_back((batch, records));
        }
        let newest = self.wal().live_segments().last().map_or(0, |segment| segment.number());
        if newest > self.newest {
            self.newest = newest;
            self.starts = [self.starts[1], self.starts[2], self.wal().log_start().number()];
        }
    }

    /// Begins the reads that the core asks for.
    pub(crate) fn read(&mut self, effects: &mut Effects, core: &mut Core) {
        self.driver.read(effects, core);
    }

    /// Advances checkpoints and garbage collection. Returns whether more is due.
    pub(crate) fn upkeep(&mut self, core: &mut Core) -> bool {
        self.driver.upkeep(core)
    }

    /// Ticks the driver.
    pub(crate) fn tick(&mut self, core: &mut Core, now: Micros) {
        self.driver.tick(core, time(now));
    }

    /// The next write that may start; it completes by [`Storage::write_done`].
    pub(crate) fn start_write(&mut self, now: Micros) -> Option<Job> {
        let pending = self.wal().pending_bytes();
        let op = self.driver.next_write(time(now))?;
        self.ledger.taken += pending - self.wal().pending_bytes();
        let job = op.id;
        if self.proof == Proof::Missing && self.writes.is_empty() {
            self.proof = Proof::Written(job);
        }
        self.ledger.covers.insert(job, self.ledger.taken);
        self.writes.insert(job, op);
        Some(job)
    }

    /// Whether a write to the log is under way.
    pub(crate) fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Completes a write. If it fails, any part of it may still have reached the disk. Returns the
    /// records that became durable.
    pub(crate) fn write_done(
        &mut self,
        job: Job,
        fails: bool,
        core: &mut Core,
        rng: &mut Rng,
        now: Micros,
    ) -> Result<Vec<Record>, WalError> {
        let Some(op) = self.writes.remove(&job) else { return Ok(Vec::new()) };
        let disk = self.wal().disk().clone();
        let file = self.driver.file(op.segment).cloned();
        let bytes = &op.buffer[..op.len];
        let result = match (fails, &file) {
            (_, None) => Err(std::io::Error::other("the segment of a write is gone")),
            (true, Some(file)) => {
                disk.write_torn(file, op.offset, bytes, rng);
                match rng.chance(0.5) {
                    true => Ok(op.len / 2),
                    false => Err(std::io::Error::other("the medium cannot be written")),
                }
            }
            (false, Some(file)) => match self.silent_error.take() {
                None => disk.write_dsync(file, op.offset, bytes),
                Some(error) => {
                    (self.proof, self.happened) = (Proof::Missing, Some(error));
                    disk.write_wrongly(file, op.offset, bytes, error)
                }
            },
        };
        if self.proof == Proof::Written(job) {
            self.proof = Proof::NotNeeded;
        }
        let oldest = self.writes.keys().next().copied().unwrap_or(Job::MAX);
        self.ledger.written_before(oldest);
        let durable = self.driver.written(op.id, result, op.buffer, core, time(now))?;
        Ok(durable.map_or_else(Vec::new, |batch| self.ledger.durable(batch)))
    }

    /// The next read; it completes by [`Storage::read_done`].
    pub(crate) fn start_read(&mut self) -> Option<Job> {
        let read = self.driver.next_read()?;
        // It stays open, whatever becomes of the segment meanwhile.
        let file = self.driver.file(read.segment).expect("the driver has just named it").clone();
        let job = read.id;
        self.reads.insert(job, (read, file));
        Some(job)
    }

    /// Completes a read. Returns whether it gave a record: a segment may be recycled while a value
    /// that has moved out of it is read.
    pub(crate) fn read_done(&mut self, job: Job, core: &mut Core) -> bool {
        let Some((mut read, file)) = self.reads.remove(&job) else { return false };
        let buffer = &mut read.buffer[..read.len];
        let result = self.wal().disk().read_at(&file, read.offset, buffer);
        let is_read = result.is_ok();
        let told = self.events.len();
        self.driver.read_done(job, result, read.buffer, core);
        self.events.extend(self.driver.take_events());
        is_read && !self.events[told..].iter().any(|told| matches!(told, Event::ValueNotRead(_)))
    }

    /// Starts the next work on segment files, if there is some and none is under way.
    pub(crate) fn start_segment_job(&mut self) -> bool {
        let next = self.driver.next_segment_job();
        let starts = next.is_some();
        self.segment = self.segment.take().or(next);
        starts
    }

    /// Completes the segment job.
    pub(crate) fn segment_job_done(&mut self) -> Result<(), WalError> {
        let Some(job) = self.segment.take() else { return Ok(()) };
        // How long it takes is up to the run.
        let done = job.run(&mut |_| {});
        self.driver.segment_done(done)?;
        self.driver.take_released();
        Ok(())
    }

    /// Starts the next work on checkpoint files, if there is some and none is under way.
    pub(crate) fn start_checkpoint_job(&mut self) -> bool {
        let next = self.driver.next_checkpoint_job();
        let starts = next.is_some();
        self.checkpoint = self.checkpoint.take().or(next);
        starts
    }

    /// Whether the work on checkpoint files that is under way ends one.
    pub(crate) fn ends_checkpoint(&self) -> bool {
        self.checkpoint.as_ref().is_some_and(CheckpointJob::ends_file)
    }

    /// Completes the checkpoint job.
    pub(crate) fn checkpoint_job_done(&mut self, core: &mut Core, now: Micros) {
        if let Some(job) = self.checkpoint.take() {
            self.driver.checkpoint_done(job.run(), core, time(now));
        }
    }

    /// Simulates a crash or a power loss with these operations in flight.
    pub(crate) fn crash(mut self, power: bool, rng: &mut Rng) {
        let disk = self.wal().disk().clone();
        for op in self.writes.values() {
            if let Some(file) = self.driver.file(op.segment) {
                disk.write_torn(file, op.offset, &op.buffer[..op.len], rng);
            }
        }
        if let Some(job) = self.segment.take() {
            disk.die_after(rng.below(12) as u32);
            // Its result reaches no process.
            let _ = job.run(&mut |_| {});
        }
        disk.revive();
        let checkpoint = self.checkpoint.take().map(|job| {
            disk.die_after(rng.below(12) as u32);
            job.run()
        });
        // A dead process does not remove the file that it was writing.
        disk.die_after(0);
        drop((checkpoint, self.driver));
        disk.revive();
        if power {
            disk.lose_power(rng);
        }
    }
}

impl Ledger {
    /// All writes before this one have reached the medium.
    fn written_before(&mut self, oldest: Job) {
        while let Some(first) = self.covers.first_entry().filter(|first| *first.key() < oldest) {
            let covered = first.remove();
            while let Some((batch, _)) = self.ends.pop_front_if(|(_, end)| *end <= covered) {
                self.on_medium = batch;
            }
        }
    }

    /// Checks the log's report that all up to this batch is durable. Returns the records that are
    /// newly durable.
    fn durable(&mut self, batch: BatchSeq) -> Vec<Record> {
        assert!(
            batch <= self.on_medium,
            "batch {batch:?} is called durable, only {:?} is on the medium",
            self.on_medium
        );
        let mut records = Vec::new();
        while self.open.front().is_some_and(|(number, _)| *number <= batch) {
            records.extend(self.open.pop_front().map(|(_, records)| records).unwrap_or_default());
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::testing::{addr, map_of};
    use coracle_engine::{CoreConfig, DiskSpace, Recovery};
    use coracle_raft::{GroupId, HardState, Term};
    use coracle_wal::Options;

    use super::*;

    const GROUP: GroupId = GroupId::new(0);

    fn options() -> Options {
        let (segment_bytes, batch_bytes_max) = (64 << 10, 16 << 10);
        Options { segment_bytes, batch_bytes_max, groups_max: 16, ..Options::default() }
    }

    fn vote(term: u64) -> Record {
        let hard_state = HardState { term: Term::new(term), vote: None };
        Record::HardState { group: GROUP, hard_state }
    }

    /// A log whose first segment is ready, and a core that has written nothing to it.
    fn open(disk: &SimDisk) -> (Storage, Core) {
        let recovered = coracle_wal::recover(disk.clone(), options(), &mut |_, _| {});
        let (wal, _) = recovered.expect("sound");
        let config = Config { scale_down: 1024, ..Config::default() };
        let storage = Storage::open(wal, None, config, 0).expect("prepared");
        let (map, addr) = (map_of(1, 1, 1, 1), addr(1, 0));
        (storage, Core::new(CoreConfig::new(addr, map.clone()), Recovery::new(map, addr)))
    }

    /// What a new process reads: terms, and whether it has seen damage.
    fn reopen(disk: &SimDisk) -> (Vec<u64>, bool) {
        let mut terms = Vec::new();
        let (_, report) = coracle_wal::recover(disk.clone(), options(), &mut |_, record| {
            if let Record::HardState { hard_state, .. } = record {
                terms.push(hard_state.term.get());
            }
        })
        .expect("no log refuses to be read");
        let is_restored = report.restored + report.headers_restored > 0;
        (terms, is_restored || report.is_damaged(GROUP))
    }

    fn begin_write((storage, _): &mut (Storage, Core), number: u64) -> Job {
        let batch = BatchSeq::new(number);
        storage.append(batch, &vote(number));
        storage.execute(&mut Effects { batch: Some(batch), ..Effects::default() });
        storage.start_write(0).expect("a segment is ready")
    }

    fn end_write(
        (storage, core): &mut (Storage, Core),
        job: Job,
        rng: &mut Rng,
    ) -> Result<Vec<Record>, WalError> {
        storage.write_done(job, false, core, rng, 0)
    }

    #[test]
    fn a_write_is_durable_when_it_is_done_and_not_before() {
        let (mut kept, mut lost) = (0, 0);
        for seed in 0..40 {
            let (disk, mut rng) = (SimDisk::new(), Rng::new(seed, "test"));
            let mut storage = open(&disk);
            let job = begin_write(&mut storage, 1);
            assert_eq!(end_write(&mut storage, job, &mut rng).expect("written"), [vote(1)]);
            begin_write(&mut storage, 2);
            storage.0.crash(seed % 2 == 0, &mut rng);
            match reopen(&disk) {
                (terms, false) if terms == [1, 2] => kept += 1,
                (terms, false) if terms == [1] => lost += 1,
                other => panic!("seed {seed}: {other:?}"),
            }
        }
        assert!(kept > 5 && lost > 5, "{kept} kept, {lost} lost");
    }

    #[test]
    fn writes_that_end_in_the_wrong_order_are_durable_in_order() {
        let (disk, mut rng) = (SimDisk::new(), Rng::new(1, "test"));
        let mut storage = open(&disk);
        let first = begin_write(&mut storage, 1);
        let second = begin_write(&mut storage, 2);
        assert_eq!(end_write(&mut storage, second, &mut rng).expect("written"), []);
        let durable = end_write(&mut storage, first, &mut rng).expect("written");
        assert_eq!(durable, [vote(1), vote(2)]);
    }

    #[test]
    fn a_failed_write_ends_the_log_whatever_is_on_the_disk() {
        let (mut there, mut gone) = (0, 0);
        for seed in 0..40 {
            let (disk, mut rng) = (SimDisk::new(), Rng::new(seed, "test"));
            let mut storage = open(&disk);
            let job = begin_write(&mut storage, 1);
            let (storage, core) = &mut storage;
            assert!(storage.write_done(job, true, core, &mut rng, 0).is_err(), "seed {seed}");
            match reopen(&disk).0.is_empty() {
                true => gone += 1,
                false => there += 1,
            }
        }
        assert!(there > 5 && gone > 5, "{there} there, {gone} gone");
    }

    #[test]
    fn a_silent_error_is_damage_once_a_later_write_proves_it() {
        for error in [SilentWriteError::Misdirect, SilentWriteError::Stale] {
            let (disk, mut rng) = (SimDisk::new(), Rng::new(1, "test"));
            let mut storage = open(&disk);
            storage.0.fail_silently(error);
            for number in 1..=2 {
                let job = begin_write(&mut storage, number);
                assert_eq!(storage.0.needs_proof(), number == 2);
                end_write(&mut storage, job, &mut rng).expect("so the disk says");
                assert_eq!(storage.0.take_silent_error(), (number == 1).then_some(error));
            }
            assert!(!storage.0.needs_proof());
            storage.0.crash(true, &mut rng);
            // What it took is told by the batch behind it.
            assert_eq!(reopen(&disk), (vec![1, 2], true), "{error:?}");
        }
    }

    /// Sectors that cannot be read cost what is in them, and never the start.
    #[test]
    fn a_bad_sector_is_damage_for_every_process_that_reads_it() {
        let mut damaged = 0;
        for seed in 0..40 {
            let (disk, mut rng) = (SimDisk::new(), Rng::new(seed, "test"));
            let mut storage = open(&disk);
            for number in 1..=3 {
                let job = begin_write(&mut storage, number);
                end_write(&mut storage, job, &mut rng).expect("written");
            }
            disk.fail_sectors(&mut rng).expect("something is written");
            storage.0.crash(true, &mut rng);
            let first = reopen(&disk);
            assert_eq!(reopen(&disk).1, first.1, "seed {seed}: it does not heal by itself");
            damaged += u64::from(first.1);
        }
        // The last batch is not covered by a later one: its loss looks like a torn write.
        assert!(damaged > 10, "only {damaged} of 40 are seen");
    }

    #[test]
    fn a_silent_error_that_no_write_has_met_damages_nothing() {
        let (disk, mut rng) = (SimDisk::new(), Rng::new(1, "test"));
        let mut storage = open(&disk);
        storage.0.fail_silently(SilentWriteError::Stale);
        storage.0.end_silent_errors();
        for number in 1..=2 {
            let job = begin_write(&mut storage, number);
            end_write(&mut storage, job, &mut rng).expect("written");
            assert_eq!(storage.0.take_silent_error(), None);
        }
        storage.0.crash(true, &mut rng);
        assert_eq!(reopen(&disk), (vec![1, 2], false));
    }

    /// The level follows the space that is left, and the log's own reserve counts.
    #[test]
    fn a_disk_that_fills_up_is_told_in_levels() {
        let disk = SimDisk::new();
        let (mut storage, mut core) = open(&disk);
        let (mut now, mut levels) = (0, Vec::new());
        // As often as it takes until the disk has been asked, and some more.
        let mut look = |free: Option<u64>| {
            disk.set_free(free);
            for _ in 0..40 {
                now += 25_000;
                storage.tick(&mut core, now);
                while storage.start_segment_job() {
                    storage.segment_job_done().expect("prepared");
                }
                while storage.start_checkpoint_job() {
                    storage.checkpoint_job_done(&mut core, now);
                }
                levels.extend(storage.take_events().into_iter().filter_map(|event| match event {
                    Event::SpaceChanged { level, .. } => Some(level),
                    _ => None,
                }));
            }
            std::mem::take(&mut levels)
        };
        assert_eq!(look(None), [], "no limit");
        let levels: Vec<_> =
            (0..6).rev().flat_map(|left| look(Some(left * (64 << 10) + 1))).collect();
        assert_eq!(levels, [DiskSpace::Low, DiskSpace::Scarce], "the reserve is never empty");
        assert_eq!(look(None), [DiskSpace::Ample]);
    }
}
