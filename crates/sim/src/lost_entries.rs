//! Injects the loss of log entries on every node, which replicas repair from each other.
//!
//! An entry of one index is damaged on one of the group's replicas only, which one depends on the
//! index: never on the node that other damage may hit, and only while a third replica has the entry
//! durably and knows that it is committed. So whatever else is lost, somebody has it, or a snapshot
//! with what it did. Where the third replica lags behind, that is one node alone: a quorum without
//! it cannot serve, and no node may be left out of every quorum that can.

use coracle_raft::{EntryKind, GroupId, LogIndex, Record, Term};
use coracle_wal::{Examination, Found};

use crate::event::Event;
use crate::event::Undo;
use crate::plan::{Fault, SECOND};
use crate::world::World;

/// Maximum number of entries damaged at once.
const AT_ONCE_MAX: u64 = 12;
/// Bytes before the payload of a record.
const RECORD_HEADER_BYTES: u64 = 48;
/// The unit of disk reads.
const BLOCK_BYTES: u64 = coracle_wal::BLOCK_BYTES as u64;
/// This many later batches prove that one was durable: at most four are in flight, and the one
/// after them says so.
const BATCHES_BEHIND: usize = 6;

/// The headers of a batch are copied only if it has at most one part for so many bytes of a segment
/// (`docs/internals/wal-format.md`). Without the copies, a lost header costs the whole replica.
const SEGMENT_BYTES_PER_PART: u64 = 64 * 40;

/// The location of an entry on a disk.
struct Stood {
    group: GroupId,
    index: LogIndex,
    segment: u64,
    /// Where its record starts in the segment.
    offset: u64,
    payload_len: u64,
    /// Number of its batch.
    batch: usize,
    /// The node that has it alone once it is lost, if there is such a one.
    keeper: Option<usize>,
}

/// An upper bound on the parts of each batch. Consecutive entries of one kind and term are one.
#[derive(Default)]
struct Parts {
    by_batch: Vec<u64>,
    run: Option<(GroupId, EntryKind, Term)>,
    /// The next batch starts a segment, whose mark is a part too.
    has_mark: bool,
}

impl Parts {
    fn count(&mut self, found: &Found) {
        let run = match found {
            Found::Record { record: Record::Entry { group, entry }, .. } => {
                Some((*group, entry.kind, entry.term))
            }
            _ => None,
        };
        let has_mark =
            std::mem::replace(&mut self.has_mark, matches!(found, Found::Segment { .. }));
        match self.by_batch.last_mut() {
            _ if matches!(found, Found::Batch) => self.by_batch.push(u64::from(has_mark)),
            Some(parts) => *parts += u64::from(run.is_none() || run != self.run),
            None => {}
        }
        self.run = run;
    }
}

impl World {
    /// Damages some entries in the log proper of some core. Returns whether there were any.
    pub(crate) fn lose_entries(&mut self) -> bool {
        let first = self.rng.below(self.hosts.len() as u64) as usize;
        for location in 0..self.hosts.len() {
            let host = (first + location) % self.hosts.len();
            let mut entries = self.entries_to_lose(host);
            if entries.is_empty() {
                continue;
            }
            for _ in 0..self.rng.between(1, AT_ONCE_MAX) {
                if entries.is_empty() {
                    break;
                }
                let hit = entries.swap_remove(self.rng.below(entries.len() as u64) as usize);
                self.lose(host, &hit);
            }
            if self.rng.chance(0.7) {
                let soon = self.now + self.rng.between(0, SECOND / 2);
                let node = self.node_of(host);
                self.queue.push(soon, Event::Undo(Undo::ReadAgain(node)));
            }
            return true;
        }
        false
    }

    fn entries_to_lose(&self, host: usize) -> Vec<Stood> {
        let state = &self.hosts[host];
        if state.core.is_none() || state.damaged {
            return Vec::new();
        }
        let disk = state.disk.copy();
        let Ok(mut log) = Examination::open(&disk, None) else { return Vec::new() };
        let (mut stood, mut batch, mut is_old) = (Vec::new(), 0, false);
        let mut parts = Parts::default();
        let read = log.each(&mut |found| {
            parts.count(&found);
            match found {
                Found::Segment { values_only, .. } => is_old = values_only,
                Found::Batch => batch += 1,
                Found::Record { location, record: Record::Entry { group, entry }, .. }
                    if !is_old =>
                {
                    if entry.kind == EntryKind::Command {
                        stood.push(Stood {
                            group,
                            index: entry.index,
                            segment: location.segment(),
                            offset: location.offset(),
                            payload_len: entry.payload.len() as u64,
                            batch,
                            keeper: None,
                        });
                    }
                }
                Found::Record { .. } | Found::Damage(_) => {}
            }
        });
        let parts_max = (self.plan.disk.segment_bytes / SEGMENT_BYTES_PER_PART).min(512);
        stood.retain_mut(|entry| {
            let is_copied = parts.by_batch.get(entry.batch.saturating_sub(1)) <= Some(&parts_max);
            entry.batch + BATCHES_BEHIND <= batch && is_copied && self.may_lose(host, entry)
        });
        if read.is_ok() { stood } else { Vec::new() }
    }

    /// Whether this is the replica that may lose the entry, and another one has it for certain.
    /// Finds out whether that would be its only keeper: one that is no keeper itself may have one.
    fn may_lose(&self, host: usize, entry: &mut Stood) -> bool {
        let node = self.node_of(host);
        let (all, replicas) = (self.members(entry.group), self.safe_members(entry.group));
        let has = |node: usize| {
            let core = self.core_with(node, entry.group);
            core.and_then(|core| core.raft(entry.group)).is_some_and(|raft| {
                raft.commit() >= entry.index && raft.durable_index() >= entry.index
            })
        };
        let spare = (entry.index.get() / 3 + u64::from(entry.group.get())) as usize;
        let Some(keeper) = replicas.iter().copied().find(|&other| other != node && has(other))
        else {
            return false;
        };
        let is_alone = !all.iter().all(|&other| other == node || has(other));
        entry.keeper = is_alone.then_some(keeper);
        self.may_lose_copy(node, (entry.group, spare), has)
            && !(is_alone && self.keepers.contains(&node))
    }

    /// Changes a byte of the entry's record, or all of its start, or makes a part of it unreadable
    /// that is no other's.
    fn lose(&mut self, host: usize, entry: &Stood) {
        let disk = self.hosts[host].disk.clone();
        let storage = self.hosts[host].storage.as_ref();
        let Some(name) = storage.and_then(|storage| storage.file_of(entry.segment)) else { return };
        let len = RECORD_HEADER_BYTES + entry.payload_len;
        let block = entry.offset.next_multiple_of(BLOCK_BYTES);
        if block + BLOCK_BYTES <= entry.offset + len && self.rng.chance(0.5) {
            disk.make_unreadable(&name, block..block + BLOCK_BYTES);
        } else {
            let bytes = if self.rng.chance(0.5) { 0..1 } else { 0..RECORD_HEADER_BYTES };
            let from = if bytes.end == 1 { self.rng.below(len) } else { 0 };
            for at in bytes {
                disk.flip(&name, entry.offset + from + at, (self.rng.next() as u8).max(1));
            }
        }
        self.hosts[host].values_damaged = true;
        self.keepers.extend(entry.keeper);
        let what =
            format!("entry {} of {}, at {} of {name}", entry.index, entry.group, entry.offset);
        self.trace.node(self.now, self.hosts[host].addr, Fault::LostEntry.name(), what);
    }
}
