//! The `maxmemory` and the disk space that nodes need for the keys of an import.
//!
//! The overheads are measured on real nodes; `docs/internals/loading.md` has the figures.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use coracle_dial::{Batch, Info};
use coracle_engine::{Backlog, ClusterMap, Reply, SlotId};
use coracle_setup::fatal::Fatal;
use serde::Serialize;

use crate::load::link::Link;
use crate::load::room::{NodeRoom, raise_maxmemory, spare_memory_bytes};
use crate::{Cluster, nodes};

const MIB: u64 = 1 << 20;
/// An empty node without its cores, in the smallest build, and each of those.
const PROCESS_BYTES_MIN: u64 = 26 * MIB;
const CORE_BYTES: u64 = 8 * MIB;
/// What a core keeps of the buffers that a load fills: for its log and its followers, and for
/// reading values. The node keeps the latter once more.
const WRITE_BUFFERS_BYTES: u64 = 12 * MIB;
const READ_BUFFERS_BYTES: u64 = 5 * MIB;
/// What long strings add to the buffers of a node.
const LONG_BUFFERS_BYTES: u64 = 8 * MIB;
/// What many commands add to them: one for each key, and more for large ones.
const COMMAND_BUFFERS_BYTES: u64 = 8 * MIB;
/// The reserve for workers, if an eighth of the memory for data is less.
const RESERVE_BYTES_MIN: u64 = 8 * MIB;
/// From this `maxmemory` for each core on, a node takes huge pages, which waste about so much.
const HUGE_PAGES_FROM_BYTES: u64 = 512 * MIB;
const HUGE_PAGES_WASTE_BYTES: u64 = 24 * MIB;
/// The least `maxmemory` for each core.
const CORE_MEMORY_BYTES_MIN: u64 = 64 * MIB;

/// The default of `wal.segment_size`.
const SEGMENT_BYTES: u64 = 64 * MIB;
/// Segments for each core: five are its reserve, and the others hold garbage and new writes.
const SPARE_SEGMENTS: u64 = 8;
/// With so many, it does not count as nearly full either.
const ADVISED_SEGMENTS: u64 = 10;
/// The most data that a load gives a core before its first checkpoint has ended.
const FIRST_CHECKPOINT_BYTES: u64 = 1024 * MIB;
/// The least `maxdisk`, in segments for each core.
const CORE_SEGMENTS_MIN: u64 = 12;

/// The most keys that are asked for, to estimate how much of an import exists already.
const SAMPLES_MAX: usize = 512;

/// What a node needs to hold its share of an import, and to take writes afterwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Needs {
    /// The `maxmemory` to set, in whole MiB.
    pub maxmemory_bytes: u64,
    /// The least disk space or `maxdisk`, in whole MiB.
    pub disk_bytes: u64,
}

/// What some keys take on a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) keys: u64,
    /// The memory that the engine counts.
    pub(super) memory_bytes: u64,
    /// What the process grows by, with the free space in tables and blocks.
    pub(super) resident_bytes: u64,
    /// Strings and elements that are long.
    pub(super) long_bytes: u64,
    pub(super) backlog: Backlog,
    /// What a checkpoint copies in memory while it writes them.
    pub(super) copied_bytes: u64,
    /// Values that stay in the log.
    pub(super) log_bytes: u64,
    pub(super) checkpoint_bytes: u64,
}

/// The costs of all keys of an import.
#[derive(Debug, Default)]
pub(super) struct Costs {
    by_slot: BTreeMap<SlotId, Cost>,
    /// Databases and keys, each of which stands for `2 ^ sample_shift` bytes.
    samples: Vec<(u32, Vec<u8>)>,
    sample_shift: u32,
    total_bytes: u64,
}

/// The keys of one node.
#[derive(Default)]
struct Share {
    sum: Cost,
    /// The memory and the values of each core that has any.
    core_bytes: BTreeMap<u32, u64>,
    /// Of the slot with the most.
    copied_bytes_max: u64,
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.memory_bytes += other.memory_bytes;
        self.resident_bytes += other.resident_bytes;
        self.long_bytes += other.long_bytes;
        self.backlog.exchange(Backlog::default(), other.backlog);
        self.copied_bytes += other.copied_bytes;
        self.log_bytes += other.log_bytes;
        self.checkpoint_bytes += other.checkpoint_bytes;
    }
}

impl Costs {
    /// Adds a key that the cluster keeps in `slot`.
    pub(super) fn add(&mut self, (database, key): (u32, &[u8]), slot: SlotId, cost: Cost) {
        *self.by_slot.entry(slot).or_default() += cost;
        let before = self.total_bytes;
        self.total_bytes += cost.memory_bytes + cost.log_bytes;
        while self.total_bytes >> self.sample_shift > SAMPLES_MAX as u64 {
            self.sample_shift += 1;
            self.samples = self.samples.drain(..).skip(1).step_by(2).collect();
        }
        let count = (self.total_bytes >> self.sample_shift) - (before >> self.sample_shift);
        self.samples.extend((0..count).map(|_| (database, key.to_vec())));
    }

    /// For a node with one core, default settings and all keys.
    pub(super) fn needs(&self) -> Needs {
        self.share(|_| Some(0)).needs(1, SEGMENT_BYTES)
    }

    /// The most that a node of `cluster` needs. With `is_copy` the cluster keeps its own keys.
    pub(super) fn require_fit(&self, cluster: &Cluster, is_copy: bool) -> Result<Needs, Fatal> {
        let configuration = cluster.configuration()?;
        let map = ClusterMap::of(configuration.clone().into());
        let new_part = if is_copy { Some(self.new_part(cluster)?) } else { None };
        let (mut most, mut lacks) = (Needs::default(), Lacks::default());
        for (node, info) in nodes::ask_all(cluster, &configuration)? {
            let cores = u32::from(configuration.cores_of(node));
            let share = self.share(|slot| {
                let shard = map.group_of_slot(slot).get();
                configuration.replicas(shard).contains(&node).then_some(shard % cores)
            });
            let room = NodeRoom::of(node, &info);
            let needs = match new_part {
                Some(part) => share.needs_beside(&room, &info, part),
                None => share.needs_on(cores.into(), &info, &room),
            };
            lacks.note(&room, needs);
            most.maxmemory_bytes = most.maxmemory_bytes.max(needs.maxmemory_bytes);
            most.disk_bytes = most.disk_bytes.max(needs.disk_bytes);
        }
        lacks.into_result(most).map(|()| most)
    }

    /// `core_of` tells which core of the node has a slot, if any.
    fn share(&self, core_of: impl Fn(SlotId) -> Option<u32>) -> Share {
        let mut share = Share::default();
        for (core, &cost) in self.by_slot.iter().filter_map(|it| Some((core_of(*it.0)?, it.1))) {
            *share.core_bytes.entry(core).or_default() += cost.memory_bytes + cost.log_bytes;
            share.sum += cost;
            share.copied_bytes_max = share.copied_bytes_max.max(cost.copied_bytes);
        }
        share
    }

    /// The fraction of the bytes whose keys the cluster does not have yet.
    fn new_part(&self, cluster: &Cluster) -> Result<f64, Fatal> {
        let mut batch = Batch::default();
        self.samples.iter().for_each(|(database, key)| batch.push(*database, &[b"EXISTS", key]));
        let replies = Link::new(cluster, None)?.execute(&batch)?;
        let new = replies.iter().filter(|reply| **reply != Reply::Integer(1)).count();
        Ok(new as f64 / replies.len().max(1) as f64)
    }
}

impl Share {
    fn needs(&self, cores: u64, segment_bytes: u64) -> Needs {
        let disk_bytes = self.disk_bytes(cores) + cores * ADVISED_SEGMENTS * segment_bytes;
        let least = cores * CORE_SEGMENTS_MIN * segment_bytes;
        Needs::rounded(self.maxmemory_bytes(cores), disk_bytes.max(least))
    }

    /// On an empty node. A disk that is just large enough is not asked to grow.
    fn needs_on(&self, cores: u64, info: &Info, room: &NodeRoom) -> Needs {
        let segment_bytes = info.get("coracle_log_segment_bytes").unwrap_or(SEGMENT_BYTES);
        let needs = self.needs(cores, segment_bytes);
        let enough = self.disk_bytes(cores) + cores * SPARE_SEGMENTS * segment_bytes;
        match enough <= room.disk_bytes() {
            true => Needs { disk_bytes: needs.disk_bytes.min(room.disk_bytes()), ..needs },
            false => needs,
        }
    }

    /// On a node with other keys, if only a `part` of these is new.
    fn needs_beside(&self, room: &NodeRoom, info: &Info, part: f64) -> Needs {
        let new = |bytes| (bytes as f64 * part) as u64;
        let memory_bytes = new(self.sum.resident_bytes);
        let cores = info.get("coracle_cores").unwrap_or(1);
        let disk_room = info.get::<u64>("coracle_disk_room_bytes");
        let disk_room = disk_room.map_or(room.free_disk_bytes, |it| it.saturating_mul(cores));
        Needs {
            maxmemory_bytes: room.maxmemory_for(memory_bytes),
            disk_bytes: room.disk_bytes() + new(self.disk_bytes(cores)).saturating_sub(disk_room),
        }
    }

    /// The inverse of how a node divides its `maxmemory` (`docs/operations/memory.md`).
    fn maxmemory_bytes(&self, cores: u64) -> u64 {
        let Cost { memory_bytes, resident_bytes, long_bytes, backlog, log_bytes, .. } = self.sum;
        // Long lists stop growing an eighth earlier, also if they have only the ids of jobs.
        let is_queue = backlog.bytes(1) as u64 > memory_bytes / 8;
        let reserve = if is_queue { RESERVE_BYTES_MIN.max(memory_bytes / 7) } else { 0 };
        let used = process_bytes()
            + cores * CORE_BYTES
            + self.core_bytes.values().map(|it| WRITE_BUFFERS_BYTES.min(it / 2)).sum::<u64>()
            + ((cores + 1) * READ_BUFFERS_BYTES).min(log_bytes / 24)
            + LONG_BUFFERS_BYTES.min(long_bytes / 20)
            + COMMAND_BUFFERS_BYTES.min(self.sum.keys * 64 + memory_bytes / 20)
            + resident_bytes
            + reserve;
        let limit_for = |used: u64| {
            // A node goes by what it counts, if that is more than what is resident.
            let used = used.max(memory_bytes + reserve);
            // The value cache keeps its part, and estimates err by a few percent.
            let used = used + log_bytes.min(used / 27) + (used / 16).min(8 * MIB + used / 32);
            let used = used + spare_memory_bytes(used);
            (used / 7 * 8).max((used + self.copied_bytes_max) / 9 * 8)
        };
        let limit = match limit_for(used) {
            limit if limit < cores * HUGE_PAGES_FROM_BYTES => limit,
            _ => limit_for(used + cores * HUGE_PAGES_WASTE_BYTES),
        };
        // Whatever its overhead, a node takes data up to 3/16 of its limit.
        let small =
            (memory_bytes + memory_bytes / 32 + reserve + spare_memory_bytes(limit)) / 3 * 16;
        limit.min(small).max(cores * CORE_MEMORY_BYTES_MIN)
    }

    /// All keys pass through the log. Two checkpoints are kept while a third is written, which may
    /// be a quarter longer. Until its first one, a core takes its memory for their size.
    fn disk_bytes(&self, cores: u64) -> u64 {
        let Cost { memory_bytes, log_bytes, checkpoint_bytes, .. } = self.sum;
        let expected = checkpoint_bytes.max(memory_bytes.min(cores * FIRST_CHECKPOINT_BYTES));
        log_bytes / 8 * 9 + checkpoint_bytes + expected / 4 * 13
    }
}

/// An empty node without its cores, if it runs this program. That goes with the size of the code,
/// which differs by half between the profiles.
fn process_bytes() -> u64 {
    let status = procfs::process::Process::myself().and_then(|it| it.status());
    let code_kib = status.ok().and_then(|it| it.vmexe).unwrap_or(0);
    PROCESS_BYTES_MIN.max(((code_kib << 10) / 2 * 3).saturating_sub(6 * MIB))
}

impl Needs {
    const fn rounded(maxmemory_bytes: u64, disk_bytes: u64) -> Self {
        Self {
            maxmemory_bytes: maxmemory_bytes.next_multiple_of(MIB),
            disk_bytes: disk_bytes.next_multiple_of(MIB),
        }
    }
}

/// What the nodes have too little of.
#[derive(Default)]
struct Lacks {
    memory: Vec<String>,
    disk: Vec<String>,
}

impl Lacks {
    fn note(&mut self, room: &NodeRoom, needs: Needs) {
        let node = room.node;
        if needs.maxmemory_bytes > room.maxmemory_bytes {
            let (needed, limit) = (needs.maxmemory_bytes.div_ceil(MIB), room.maxmemory_bytes / MIB);
            let text =
                format!("node {node} needs a maxmemory of {needed} MiB, and has {limit} MiB");
            self.memory.push(text);
        }
        if needs.disk_bytes > room.disk_bytes() {
            let (needed, limit) = (needs.disk_bytes.div_ceil(MIB), room.disk_bytes() / MIB);
            self.disk.push(format!("node {node} needs {needed} MiB of disk, and has {limit} MiB"));
        }
    }

    fn into_result(self, most: Needs) -> Result<(), Fatal> {
        let memory = (!self.memory.is_empty()).then(|| raise_maxmemory(most.maxmemory_bytes));
        let disk = (!self.disk.is_empty()).then(|| {
            format!(
                "free disk space there, or raise maxdisk to {}mb",
                most.disk_bytes.div_ceil(MIB)
            )
        });
        let fixes: Vec<_> = memory.into_iter().chain(disk).collect();
        if fixes.is_empty() {
            return Ok(());
        }
        Err(Fatal::failed(
            "the data would leave no room for writes, so nothing was imported",
            [self.memory, self.disk].concat().join("; "),
            fixes.join("; ") + ". Or add nodes",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_bounded_and_go_by_size() {
        let mut costs = Costs::default();
        let mut add = |key: &[u8], memory_bytes| {
            costs.add((0, key), SlotId::of_key(key), Cost { memory_bytes, ..Cost::default() });
        };
        (0..100_000).for_each(|_| add(b"small", 100));
        add(b"large", 30_000_000);
        let large = costs.samples.iter().filter(|it| it.1 == b"large").count();
        assert!((SAMPLES_MAX / 2..=SAMPLES_MAX).contains(&costs.samples.len()));
        assert_eq!((100.0 * large as f64 / costs.samples.len() as f64).round(), 75.0);
    }
}
