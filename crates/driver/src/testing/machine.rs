//! One core with its disk, and the process that runs on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use coracle_engine::{
    ClusterMap, Core, CoreConfig, Effects, Input, LogWriter, Recovery, StoredDocument,
};
use coracle_raft::{BatchSeq, GroupId, LogLocation, Record};
use coracle_wal::{Disk, Identity, MemDisk, MemFile, Options, WriteOp, recover};

use crate::keys::{Read, split};
use crate::testing::damage::{Flip, mend};
use crate::testing::scripts::CoreInterpreter;
use crate::{BlockRead, CheckpointJob, Config, Driver, Newest, RecoveryVisitor, SegmentJob};

/// Maximum number of writes in flight per core.
const WRITES_IN_FLIGHT: usize = 2;
/// A log size that is never reached, so that only tests trigger checkpoints and garbage collection.
const NEVER_BYTES: u64 = 1 << 40;
/// A duration that no test reaches.
const NEVER: Duration = Duration::from_secs(1 << 32);

/// An input or an I/O completion for a process.
pub(super) enum Arrival {
    Input(Input),
    Tick(Input),
    Written(u64),
    Read(u64),
    SegmentsDone,
    CheckpointDone,
}

/// One core of the cluster, with the state that survives a crash of its process.
pub(super) struct Machine {
    pub(super) disk: MemDisk,
    pub(super) identity: Identity,
    /// The layout that its node has saved.
    pub(super) map: ClusterMap,
    /// The users that its node has saved.
    pub(super) users: StoredDocument,
    pub(super) saves_configurations: bool,
    /// The disk replaces a lost one.
    pub(super) is_replacement: bool,
    pub(super) process: Option<Process>,
    /// Number of starts; completions from an earlier generation are dropped.
    pub(super) generation: u64,
    /// Damaged entries, since the last start.
    pub(super) bad_entries: BTreeSet<Flip>,
    /// Damaged values, since the last start.
    pub(super) bad_values: BTreeSet<Flip>,
    /// Groups that have lost unknown records.
    pub(super) unsure: BTreeSet<GroupId>,
    /// The next start may find damage, but is not told of any.
    pub(super) has_lost_log: bool,
    /// Entries cannot be read back.
    pub(super) fails_loads: bool,
    /// Reads that wait, while the disk delays them.
    pub(super) delayed_reads: Option<Vec<u64>>,
    /// The log delays writes as that of a node does, and has one in flight.
    pub(super) has_group_commit: bool,
    /// Completed writes of the log that had records.
    pub(super) syncs: u64,
    /// No write of the log completes.
    pub(super) is_frozen: bool,
    /// Writes that would be done if the disk were not frozen.
    pub(super) stalled: VecDeque<u64>,
    /// The process is paused; arrivals wait in `inbox`.
    pub(super) is_paused: bool,
    pub(super) gets_no_ticks: bool,
    pub(super) inbox: Vec<Arrival>,
}

/// A running core with its driver and its I/O in flight.
pub(super) struct Process {
    pub(super) core: Core,
    pub(super) driver: Driver<MemDisk>,
    pub(super) effects: Effects,
    log: Appended,
    writes: BTreeMap<u64, WriteOp>,
    reads: BTreeMap<u64, (BlockRead, MemFile)>,
    segment: Option<SegmentJob<MemDisk>>,
    checkpoint: Option<CheckpointJob<MemDisk>>,
}

/// Records that are not durable yet, with their batches.
type Appended = VecDeque<(BatchSeq, Record)>;

/// A log writer that remembers records, so that tests learn which become durable.
struct Log<'a> {
    driver: &'a mut Driver<MemDisk>,
    appended: &'a mut Appended,
}

impl LogWriter for Log<'_> {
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
        self.appended.push_back((batch, record.clone()));
        self.driver.append(batch, record)
    }
}

impl Machine {
    /// A machine with an empty disk.
    pub(super) fn new(identity: Identity, map: ClusterMap) -> Self {
        Self {
            disk: MemDisk::new(),
            identity,
            map,
            users: StoredDocument::default(),
            saves_configurations: true,
            is_replacement: false,
            process: None,
            generation: 0,
            bad_entries: BTreeSet::new(),
            bad_values: BTreeSet::new(),
            unsure: BTreeSet::new(),
            has_lost_log: false,
            fails_loads: false,
            delayed_reads: None,
            has_group_commit: false,
            syncs: 0,
            is_frozen: false,
            stalled: VecDeque::new(),
            is_paused: false,
            gets_no_ticks: false,
            inbox: Vec::new(),
        }
    }

    /// The core, if it runs.
    pub(super) fn core(&self) -> Option<&Core> {
        Some(&self.process.as_ref()?.core)
    }

    /// Starts a process from what is on the disk.
    pub(super) fn start(&mut self, config: CoreConfig, segment_bytes: u64, now: Duration) {
        self.mend_log();
        let at = config.addr;
        let (seed, map) = (config.seed, ClusterMap::clone(&config.map));
        let options = Options {
            identity: self.identity,
            segment_bytes,
            batch_bytes_max: segment_bytes as usize / 4,
            inflight_max: if self.has_group_commit { 1 } else { WRITES_IN_FLIGHT },
            groups_max: map.shard_count() as usize + 1,
            salt_seed: seed | 1,
            ..Options::default()
        };
        // Some of what is in memory after a start, and all of what follows.
        let mut recovery = Recovery::new(map, at)
            .with_seed(seed)
            .on_replacement(self.is_replacement)
            .with_tail_of(seed % (400 << 10));
        let read = coracle_wal::read_checkpoints(&self.disk, self.identity, &mut |section| {
            recovery.section(section.checkpoint, section.bytes, section.release_pages);
        });
        let (checkpoints, report) = read.expect("the disk can be read");
        recovery.taken_numbers(report.newest_number);
        let newest = checkpoints
            .first()
            .map(|newest| Newest { number: newest.number, bytes: newest.section_bytes });
        let recovered = recover(self.disk.clone(), options, &mut RecoveryVisitor(&mut recovery));
        let (wal, report) = recovered.expect("the log can be opened");
        recovery.log_ends_in(report.newest_segment);
        for &group in report.groups.iter().filter(|&&group| report.is_damaged(group)) {
            recovery.mark_damaged(group, "its part of the log is damaged");
        }
        let mut damaged = recovery.damaged();
        if std::mem::take(&mut self.has_lost_log) {
            self.unsure.extend(damaged.keys());
        }
        damaged.retain(|group, _| !self.unsure.contains(group));
        assert_eq!(damaged, BTreeMap::new(), "{at} wrote what does not add up: {report:?}");
        for &group in &self.unsure {
            recovery.mark_damaged(group, "records are lost");
        }
        assert_eq!(recovery.ignored(), 0, "{at} wrote records it does not understand");
        let driver_config = Config {
            overlap_bytes: if self.has_group_commit { Config::default().overlap_bytes } else { 0 },
            log_bytes_max: NEVER_BYTES,
            checkpoint_bytes: NEVER_BYTES,
            checkpoint_period: NEVER,
            ..Config::default()
        };
        let driver = Driver::open(wal, newest, driver_config, now).expect("the disk has space");
        let write_bytes_max = driver.wal().options().payload_bytes_max();
        let core = Core::new(CoreConfig { write_bytes_max, ..config }, recovery);
        self.generation += 1;
        self.process = Some(Process {
            core,
            driver,
            effects: Effects::default(),
            log: Appended::new(),
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            segment: None,
            checkpoint: None,
        });
    }

    /// Crashes the process; whatever is not durable is lost. Returns whether one was running.
    pub(super) fn stop(&mut self) -> bool {
        (self.inbox, self.stalled) = (Vec::new(), VecDeque::new());
        self.delayed_reads = None;
        let ran = self.process.take().is_some();
        if ran {
            self.disk.crash(&mut |_| false);
        }
        ran
    }

    /// Delivers an arrival to the process. Returns the records that became durable.
    pub(super) fn take(&mut self, arrival: Arrival, now: Duration) -> Vec<Record> {
        let Some(process) = &mut self.process else { return Vec::new() };
        match arrival {
            Arrival::Input(input) => process.core.handle(input),
            Arrival::Tick(input) => {
                process.core.handle(input);
                process.driver.tick(&mut process.core, now);
            }
            Arrival::Written(id) => {
                // A segment that is used again held other bytes there, which may have been damaged.
                let written = process.range_of(id);
                self.bad_values.retain(|bad_byte| !written.contains(bad_byte));
                self.bad_entries.retain(|bad_byte| !written.contains(bad_byte));
                let durable = process.written(id, &self.disk, now);
                self.syncs += u64::from(!durable.is_empty());
                for record in &durable {
                    if let Record::Reset { group, .. } = record {
                        self.unsure.remove(group);
                    }
                }
                return durable;
            }
            Arrival::Read(id) => {
                let bad_values = if self.fails_loads { None } else { Some(&self.bad_values) };
                process.read_done(id, &self.disk, bad_values);
            }
            Arrival::SegmentsDone => process.segment_done(),
            Arrival::CheckpointDone => process.checkpoint_done(now),
        }
        Vec::new()
    }
}

impl Process {
    /// Drains the core, if it has anything to hand out. Returns whether it had.
    pub(super) fn drain(&mut self, now: Duration, scripts: &mut CoreInterpreter) -> bool {
        let Self { core, driver, effects, log, .. } = self;
        let mode = driver.begin_drain(core, || now);
        if !core.has_pending(mode) && !core.is_dropping() {
            return false;
        }
        core.drain(mode, &mut Log { driver, appended: log }, scripts, effects);
        true
    }

    /// Passes the core's storage effects to the driver.
    pub(super) fn execute(&mut self) {
        let Self { core, driver, effects, .. } = self;
        if let (Some(from), Some(oldest)) = (effects.values_from, core.oldest_arriving()) {
            assert!(oldest >= from, "releases segment {oldest}, of which values arrive");
        }
        driver.execute(effects);
        driver.read(effects, core);
    }

    /// Starts the driver's pending operations. Returns their future completions.
    pub(super) fn begin(&mut self, now: Duration) -> Vec<Arrival> {
        let mut begun = Vec::new();
        while let Some(op) = self.driver.next_write(now) {
            begun.push(Arrival::Written(op.id));
            self.writes.insert(op.id, op);
        }
        while let Some(read) = self.driver.next_read() {
            // It stays open, whatever becomes of the segment meanwhile.
            let file = self.driver.file(read.segment).expect("the driver has just named it");
            begun.push(Arrival::Read(read.id));
            self.reads.insert(read.id, (read, file.clone()));
        }
        if let Some(job) = self.driver.next_segment_job() {
            begun.push(Arrival::SegmentsDone);
            self.segment = Some(job);
        }
        if let Some(job) = self.driver.next_checkpoint_job() {
            begun.push(Arrival::CheckpointDone);
            self.checkpoint = Some(job);
        }
        self.driver.take_released();
        self.driver.take_events();
        begun
    }

    /// Where a write goes.
    fn range_of(&self, id: u64) -> std::ops::Range<Flip> {
        let op = &self.writes[&id];
        let (segment, start) = (op.segment.number(), op.offset as usize);
        (segment, start)..(segment, start + op.len)
    }

    fn written(&mut self, id: u64, disk: &MemDisk, now: Duration) -> Vec<Record> {
        let op = self.writes.remove(&id).expect("it was begun");
        let file = self.driver.file(op.segment).expect("its segment is being written");
        let result = disk.write_dsync(file, op.offset, &op.buffer[..op.len]);
        let durable = self.driver.written(op.id, result, op.buffer, &mut self.core, now);
        let Some(durable) = durable.expect("the disk works") else { return Vec::new() };
        let count = self.log.iter().take_while(|(batch, _)| *batch <= durable).count();
        self.log.drain(..count).map(|(_, record)| record).collect()
    }

    /// `bad_values`: `None` if no entries can be read.
    fn read_done(&mut self, id: u64, disk: &MemDisk, bad_values: Option<&BTreeSet<Flip>>) {
        let (mut read, file) = self.reads.remove(&id).expect("it was begun");
        let bytes = &mut read.buffer[..read.len];
        let result = match (split(id).0, bad_values) {
            (Read::Entries, None) => Err(io::Error::other("the medium is unreadable")),
            (Read::Entries, Some(bad_values)) => {
                let result = disk.read_at(&file, read.offset, bytes);
                mend(bytes, (read.segment.number(), read.offset as usize), bad_values);
                result
            }
            _ => disk.read_at(&file, read.offset, bytes),
        };
        self.driver.read_done(id, result, read.buffer, &mut self.core);
    }

    fn segment_done(&mut self) {
        let job = self.segment.take().expect("it was begun");
        self.driver.segment_done(job.run(&mut |_| {})).expect("the disk has space");
    }

    fn checkpoint_done(&mut self, now: Duration) {
        let job = self.checkpoint.take().expect("it was begun");
        self.driver.checkpoint_done(job.run(), &mut self.core, now);
    }
}
