//! Injects corruption at rest that replicas repair from each other: values in old segments, which
//! recovery does not read, on every node.
//!
//! Damage that no replica can repair proves nothing. So the values of a key are damaged on one of
//! the group's replicas only, chosen by the key: never on the node that other damage may hit, and
//! only while a third replica has the same value durably.
//!
//! Also injects corruption that needs no other replica: of the newest checkpoint, while the
//! previous one is intact.

use coracle_engine::testing::Stored;
use coracle_raft::GroupId;
use coracle_wal::SECTOR_BYTES;

use crate::event::Undo;
use crate::event::{Event, Step};
use crate::plan::{Fault, SECOND};
use crate::world::World;

/// Maximum number of values damaged at once.
const AT_ONCE_MAX: u64 = 8;
/// Bytes before the payload of a record.
const RECORD_HEADER_BYTES: u64 = 48;
/// Reads are of whole blocks.
const BLOCK: u64 = 4096;
/// A record with several values may be longer than the index knows by this much at most.
const SEVERAL_VALUES_BYTES: u64 = 256 << 10;

impl World {
    /// Damages some values on some core. Returns whether there were any.
    pub(crate) fn damage_old_values(&mut self) -> bool {
        let first = self.rng.below(self.hosts.len() as u64) as usize;
        for location in 0..self.hosts.len() {
            let host = (first + location) % self.hosts.len();
            let (mut hits, others) = self.values_of(host);
            if hits.is_empty() {
                continue;
            }
            for _ in 0..self.rng.between(1, AT_ONCE_MAX) {
                if hits.is_empty() {
                    break;
                }
                let hit = hits.swap_remove(self.rng.below(hits.len() as u64) as usize);
                self.damage_value(host, &hit, &others);
            }
            return true;
        }
        false
    }

    /// Damages the newest checkpoint of a core, and lets its node start again soon. Not on the node
    /// that other damage may hit, and not while one that was damaged earlier is still there: the
    /// newest may have only that one before it.
    pub(crate) fn damage_newest_checkpoint(&mut self, host: usize) -> bool {
        let node = self.node_of(host);
        if self.plan.hits_victim() && node == self.plan.victim as usize {
            return false;
        }
        let state = &mut self.hosts[host];
        if state.bad_checkpoint.as_ref().is_some_and(|name| state.disk.has(name)) {
            return false;
        }
        let Some(name) = state.disk.newest_checkpoint() else { return false };
        let Some(what) = state.disk.rot_file(&name, &mut self.rng) else { return false };
        state.bad_checkpoint = Some(name);
        self.trace.node(self.now, state.addr, Fault::BadCheckpoint.name(), what);
        let soon = self.now + self.rng.between(0, SECOND / 4);
        self.queue.push(soon, Event::Undo(Undo::ReadAgain(node)));
        true
    }

    /// Fails unless injected damage explains why the previous checkpoint is gone when a new one is
    /// finished.
    pub(crate) fn explain_lost_checkpoint(&self, host: usize) -> Step {
        let state = &self.hosts[host];
        if state.damaged || state.bad_checkpoint.is_some() {
            return Ok(());
        }
        let text = format!("{}: a checkpoint is gone that nobody damaged", state.addr);
        Err(self.failure("recovery", text))
    }

    /// Values of a core that may be damaged, and all its others.
    fn values_of(&self, host: usize) -> (Vec<Stored>, Vec<Stored>) {
        let state = &self.hosts[host];
        let (Some(core), Some(storage)) = (&state.core, &state.storage) else {
            return (Vec::new(), Vec::new());
        };
        let (node, before) = (self.node_of(host), storage.unread_before());
        let mut stored: Vec<Stored> = core.stored_values().collect();
        stored.sort_by_key(|value| value.location);
        let may_be_hit =
            |value: &Stored| value.location.segment() < before && self.is_spare(node, value);
        let others = stored.iter().filter(|value| !may_be_hit(value));
        let others: Vec<Stored> = others.cloned().collect();
        // One record may hold several values.
        let alone = |value: &Stored| others.iter().all(|other| other.location != value.location);
        let hits = stored.into_iter().filter(|value| may_be_hit(value) && alone(value));
        (hits.collect(), others)
    }

    /// Whether this is the replica on which the key's values may be damaged, and another one, on
    /// which they never are, has this one for certain.
    fn is_spare(&self, node: usize, value: &Stored) -> bool {
        let group = value.group;
        let hash = value.key.iter().fold(u64::from(group.get()), |hash, &byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01B3)
        });
        let has = |other| self.has(other, group, value);
        self.may_lose_copy(node, (group, (hash >> 7) as usize), has)
    }

    fn has(&self, node: usize, group: GroupId, value: &Stored) -> bool {
        self.core_with(node, group).is_some_and(|core| {
            let durable =
                core.raft(group).is_some_and(|raft| raft.durable_index() >= value.version);
            durable && core.version_of(group, &value.key) == Some(value.version)
        })
    }

    /// Changes bytes of a value, or makes a sector of it unreadable if no other one is near.
    fn damage_value(&mut self, host: usize, value: &Stored, others: &[Stored]) {
        let disk = self.hosts[host].disk.clone();
        let storage = self.hosts[host].storage.as_ref();
        let Some(name) = storage.and_then(|s| s.file_of(value.location.segment())) else { return };
        let start = value.location.offset() + RECORD_HEADER_BYTES;
        let sector = start.next_multiple_of(SECTOR_BYTES as u64);
        let fits = sector + SECTOR_BYTES as u64 <= start + value.payload_len;
        let block = sector & !(BLOCK - 1);
        let reads_it = |other: &Stored| {
            let end = other.location.offset() + RECORD_HEADER_BYTES + other.payload_len;
            let end = end + if other.is_one_of_many { SEVERAL_VALUES_BYTES } else { 0 };
            other.location.segment() == value.location.segment()
                && other.location.offset() & !(BLOCK - 1) <= block
                && block < end.next_multiple_of(BLOCK)
        };
        let what = if fits && !others.iter().any(reads_it) && self.rng.chance(0.5) {
            disk.make_unreadable(&name, sector..sector + SECTOR_BYTES as u64);
            format!("a sector at {sector} of {name}")
        } else {
            let at = start + self.rng.below(value.payload_len);
            disk.flip(&name, at, (self.rng.next() as u8).max(1));
            format!("a byte at {at} of {name}")
        };
        self.hosts[host].values_damaged = true;
        let key = String::from_utf8_lossy(&value.key);
        let what = format!("{what}: {key} of {}, version {}", value.group, value.version);
        self.trace.node(self.now, self.hosts[host].addr, Fault::OldValue.name(), what);
    }
}
