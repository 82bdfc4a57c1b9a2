//! The latest `TIME` of the scripts that have used a key (`docs/internals/scripts.md`).
//!
//! It is a cache of upper bounds, outside digests and checkpoints. After a restart or a snapshot,
//! the clocks have passed what it has lost.

use crate::command::encoding::{CommandView, Op};
use crate::store::hash::stable_hash;

const SLOTS: usize = 256;
/// A time that is further ahead comes from a clock that was wrong, or has been set back since.
const AHEAD_US_MAX: u64 = 1_000_000;

/// Empty until a script that has called `TIME` commits.
#[derive(Clone, Debug, Default)]
pub(crate) struct ToldTimes(Vec<Slot>);

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    /// That of the last key, which is often a hot one.
    hash: u64,
    time_us: u64,
    /// The bound for all other keys of the slot.
    others_us: u64,
}

impl ToldTimes {
    /// Takes the times in the conditions and locks of a coordinator's entry. Except in a piece,
    /// those come first.
    pub(crate) fn note(&mut self, entry: &CommandView<'_>, wall: u64) {
        for part in entry.parts() {
            if matches!(part.op, Op::Unchanged | Op::Exists) && part.at.0 != 0 {
                self.insert(part.key(), part.at.0, wall);
            } else if entry.op != Op::Stage {
                return;
            }
        }
    }

    /// In microseconds; 0 if there is none.
    #[inline]
    pub(crate) fn get(&self, key: &[u8], wall: u64) -> u64 {
        if self.0.is_empty() {
            return 0;
        }
        let hash = stable_hash(key, 0);
        let slot = self.0[hash as usize % SLOTS];
        plausible(if slot.hash == hash { slot.time_us } else { slot.others_us }, wall)
    }

    fn insert(&mut self, key: &[u8], time_us: u64, wall: u64) {
        // A piece has no stamp, so the log clock may be old.
        let wall = wall.max(time_us / 1000);
        let (hash, time_us) = (stable_hash(key, 0), time_us.max(self.get(key, wall)));
        self.0.resize(SLOTS, Slot::default());
        let slot = &mut self.0[hash as usize % SLOTS];
        if slot.hash != hash {
            slot.others_us = plausible(slot.others_us, wall).max(plausible(slot.time_us, wall));
        }
        (slot.hash, slot.time_us) = (hash, time_us);
    }
}

const fn plausible(time_us: u64, wall: u64) -> u64 {
    if time_us.saturating_sub(AHEAD_US_MAX) / 1000 > wall { 0 } else { time_us }
}
