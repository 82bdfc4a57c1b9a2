//! Inspecting the disks of a test cluster, and injecting corruption.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::CoreAddr;
use coracle_engine::testing::addr;
use coracle_raft::{GroupId, LogIndex, LogLocation, LogPosition, Record};
use coracle_wal::{Brief, Disk, MemDisk, RECORD_HEADER_BYTES, SegmentId, Visitor, inspect};

use crate::testing::Cluster;
use crate::testing::machine::Machine;

/// All bits of a damaged byte are inverted.
const MASK: u8 = 0xFF;

/// A damaged byte: a segment, and an offset in it.
pub(super) type Flip = (u64, usize);

fn flip(disk: &MemDisk, (segment, offset): Flip) {
    let names = disk.list().expect("the disk can be read");
    let is_file = |name: &&String| {
        SegmentId::of_file_name(name).is_some_and(|found| found.number() == segment)
    };
    // A segment that is needed no more is gone, and its damage with it.
    if let Some(name) = names.iter().find(is_file) {
        disk.flip(name, offset, MASK);
    }
}

/// Undoes the damage to values in a read of entries. Tests damage different values on different
/// replicas, and one entry may hold both, so it would otherwise be lost for good.
pub(super) fn mend(bytes: &mut [u8], (segment, from): Flip, bad_values: &BTreeSet<Flip>) {
    for (_, offset) in bad_values.range((segment, from)..(segment, from + bytes.len())) {
        bytes[offset - from] ^= MASK;
    }
}

/// An entry of the log proper.
struct Found {
    position: LogPosition,
    /// Start of the payload, if there is one and it is readable.
    content: Option<Flip>,
    is_readable: bool,
}

/// The entries of a log that have not been overwritten.
#[derive(Default)]
struct Entries(BTreeMap<(GroupId, LogIndex), Found>);

impl Entries {
    fn add(&mut self, group: GroupId, found: Found) {
        let index = found.position.index;
        let replaced = (group, index)..=(group, LogIndex::new(u64::MAX));
        let replaced: Vec<_> = self.0.range(replaced).map(|(&at, _)| at).collect();
        for at in replaced {
            self.0.remove(&at);
        }
        self.0.insert((group, index), found);
    }
}

impl Visitor for Entries {
    fn record(&mut self, _: LogLocation, record: Record) {
        if let Record::Entry { group, entry } = record {
            let position = entry.position();
            let is_readable = true;
            self.add(group, Found { position, content: None, is_readable });
        }
    }

    fn brief(&mut self, brief: &Brief) -> bool {
        if let Some(position) = brief.position {
            let offset = brief.location.offset() as usize + RECORD_HEADER_BYTES;
            let content = Some((brief.location.segment(), offset));
            let is_readable = true;
            self.add(brief.group, Found { position, content, is_readable });
        }
        true
    }

    fn lost(&mut self, _: LogLocation, group: GroupId, position: LogPosition) {
        let is_readable = false;
        self.add(group, Found { position, content: None, is_readable });
    }
}

impl Machine {
    /// The entries on the disk.
    fn found(&self) -> Entries {
        let mut entries = Entries::default();
        let read = inspect(&self.disk, Some(self.identity), &mut entries);
        read.expect("the disk can be read");
        entries
    }

    /// The first segment that recovery reads as a whole; it only looks up values in older ones.
    fn log_start(&self) -> u64 {
        let report = inspect(&self.disk, Some(self.identity), &mut |_, _| {});
        let report = report.expect("the disk can be read");
        let names = self.disk.list().expect("the disk can be read");
        let ids = names.iter().filter_map(|name| SegmentId::of_file_name(name));
        let mut numbers: Vec<_> = ids.map(SegmentId::number).collect();
        numbers.sort_unstable();
        numbers.get(report.value_segments).copied().unwrap_or_default()
    }

    /// Before a restart, undoes the damage that recovery must not see.
    pub(super) fn mend_log(&mut self) {
        if !self.bad_values.is_empty() {
            let log_start = self.log_start();
            // Recovery reads entries from there on, see [`mend`].
            let read = self.bad_values.split_off(&(log_start, 0));
            read.into_iter().for_each(|bad_byte| flip(&self.disk, bad_byte));
            self.bad_values.clear();
        }
        if self.bad_entries.is_empty() {
            return;
        }
        // Damage beyond the watermark would be mistaken for a torn write, and recovery would drop
        // everything after it.
        let bad = std::mem::take(&mut self.bad_entries);
        bad.iter().for_each(|&bad_byte| flip(&self.disk, bad_byte));
        let mut starts = Starts::default();
        let report = inspect(&self.disk, Some(self.identity), &mut starts);
        let report = report.expect("the disk can be read");
        let unproven = report.end.get().saturating_sub(report.watermark.get());
        let from = starts.0.range(..=unproven).next_back().map(|(_, &from)| from);
        let stays = |bad_byte: &Flip| from.is_none_or(|from| *bad_byte < from);
        bad.into_iter().filter(stays).for_each(|bad_byte| flip(&self.disk, bad_byte));
    }
}

/// Where commands and values begin, by the bytes from there to the end of the log.
#[derive(Default)]
struct Starts(BTreeMap<u64, Flip>);

impl Visitor for Starts {
    fn record(&mut self, _: LogLocation, _: Record) {}

    fn brief(&mut self, brief: &Brief) -> bool {
        let (segment, offset) = (brief.location.segment(), brief.location.offset() as usize);
        self.0.insert(brief.bytes_behind, (segment, offset));
        true
    }

    fn lost(&mut self, _: LogLocation, _: GroupId, _: LogPosition) {}
}

impl Cluster {
    /// The records that a core would find on its disk if it started now.
    pub fn disk(&self, at: CoreAddr) -> Vec<Record> {
        let machine = &self.machines[&at];
        let mut records = Vec::new();
        let read = inspect(&machine.disk, Some(machine.identity), &mut |_, record| {
            records.push(record);
        });
        read.expect("the disk can be read");
        records
    }

    /// A core's checkpoint files with their sections, the oldest first.
    pub fn files(&self, at: CoreAddr) -> Vec<(u64, Vec<Vec<u8>>)> {
        let machine = &self.machines[&at];
        let mut files = BTreeMap::<u64, Vec<Vec<u8>>>::new();
        let read = coracle_wal::read_checkpoints(&machine.disk, machine.identity, &mut |section| {
            files.entry(section.checkpoint).or_default().push(section.bytes.to_vec());
        });
        read.expect("the disk can be read");
        files.into_iter().collect()
    }

    /// The segments that a core's log keeps, and the newest one.
    pub fn segments(&self, at: CoreAddr) -> (std::ops::Range<u64>, u64) {
        let process = self.machines[&at].process.as_ref().expect("the node is up");
        let live: Vec<_> = process.driver.wal().live_segments().map(SegmentId::number).collect();
        let newest = live.last().copied().unwrap_or_default();
        (live.first().copied().unwrap_or_default()..newest, newest)
    }

    /// Deletes the newest checkpoint file of every core of a node that is down.
    pub fn lose_newest_checkpoint(&mut self, node: u32) {
        for core in self.cores_of(node) {
            let machine = &self.machines[&addr(node, core)];
            assert!(machine.process.is_none(), "the node is down");
            let names = machine.disk.list().expect("the disk can be read");
            let newest = names.into_iter().filter(|name| name.ends_with(".ckp")).max();
            if let Some(name) = newest {
                machine.disk.remove(&name).expect("it is there");
            }
        }
    }

    /// Deletes all segments of a core whose node is down. Its checkpoints stay.
    pub fn lose_log(&mut self, at: CoreAddr) {
        let machine = self.machine(at);
        assert!(machine.process.is_none(), "the node is down");
        for name in machine.disk.list().expect("the disk can be read") {
            if SegmentId::of_file_name(&name).is_some() {
                machine.disk.remove(&name).expect("it is there");
            }
        }
        machine.has_lost_log = true;
    }

    /// Simulates the loss of unknown records of a group, on a core whose node is down. Every start
    /// reports the group as damaged until a reset record is durable.
    pub fn damage_group(&mut self, at: CoreAddr, group: GroupId) {
        let machine = self.machine(at);
        assert!(machine.process.is_none(), "the node is down");
        machine.unsure.insert(group);
    }

    /// Sets whether a core's loads of log entries fail.
    pub fn fail_loads(&mut self, at: CoreAddr, fails: bool) {
        self.machine(at).fails_loads = fails;
    }

    /// Corrupts every occurrence of `bytes` in a core's segments, for value reads only: loads of
    /// entries are unaffected, and a restart repairs the part that recovery reads.
    pub fn damage_values(&mut self, at: CoreAddr, bytes: &[u8]) {
        let (machine, finder) = (self.machine(at), memchr::memmem::Finder::new(bytes));
        for name in machine.disk.list().expect("the disk can be read") {
            let Some(segment) = SegmentId::of_file_name(&name) else { continue };
            let content = machine.disk.contents(&name).unwrap_or_default();
            // Occurrences may overlap.
            let find = |from: usize| Some(from + finder.find(&content[from..])?);
            for offset in std::iter::successors(find(0), |offset| find(offset + 1)) {
                machine.disk.flip(&name, offset, MASK);
                machine.bad_values.insert((segment.number(), offset));
            }
        }
    }

    /// Repairs all values that were corrupted since the core started.
    pub fn mend_values(&mut self, at: CoreAddr) {
        let machine = self.machine(at);
        for bad_byte in std::mem::take(&mut machine.bad_values) {
            flip(&machine.disk, bad_byte);
        }
    }

    /// Corrupts the payloads of the chosen commands in a core's log: they cannot be loaded any
    /// more, and recovery finds only their positions. Returns their number.
    ///
    /// A restart repairs those at the end of the log, beyond its watermark.
    pub fn lose_entries(
        &mut self,
        at: CoreAddr,
        mut chosen: impl FnMut(GroupId, LogPosition) -> bool,
    ) -> u64 {
        let machine = self.machine(at);
        let mut count = 0;
        for (&(group, _), found) in &machine.found().0 {
            if let Some(content) = found.content
                && chosen(group, found.position)
            {
                if machine.bad_entries.insert(content) {
                    flip(&machine.disk, content);
                }
                count += 1;
            }
        }
        count
    }

    /// The entries of a core's log, and whether they can be read.
    pub fn entries(&self, at: CoreAddr) -> BTreeMap<(GroupId, LogPosition), bool> {
        let entries = self.machines[&at].found().0.into_iter();
        entries.map(|((group, _), found)| ((group, found.position), found.is_readable)).collect()
    }
}
