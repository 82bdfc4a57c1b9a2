//! A core's part in the memory budget of its node.

use std::time::{Duration, Instant};

use coracle_engine::{Core, CoreId, Defragmentation, Effects};

use crate::memory::{CoreUse, HeldBytes};
use crate::shared::Shared;

/// Defragmentation takes so much of each tick, and commands wait meanwhile.
const DEFRAGMENTATION_TIME: Duration = Duration::from_millis(5);
/// Shorter loads of entries would make replay slow.
const LOAD_BYTES_MIN: u64 = 32 << 10;
/// A core publishes no smaller change of what its clients hold, so that most turns take no lock.
const HELD_STEP_BYTES: u64 = 1 << 20;

/// The progress of a core's defragmentation, and what it has published.
#[derive(Default)]
pub(super) struct CoreMemory {
    pass: Defragmentation,
    finished_pass: u64,
    held: HeldBytes,
    /// What its `KEYS` commands have gathered.
    keys_bytes: u64,
}

impl CoreMemory {
    /// Reports what the core's clients hold. It cannot wait for the next tick: the reply to one
    /// large command must count before the next one takes its memory.
    pub(super) fn publish(&mut self, core: CoreId, mut held: HeldBytes, shared: &Shared) {
        held.all += self.keys_bytes;
        held.large += if self.keys_bytes < HELD_STEP_BYTES { 0 } else { self.keys_bytes };
        let has_changed = held.all.abs_diff(self.held.all) >= HELD_STEP_BYTES;
        if has_changed || (held.large > 0) != (self.held.large > 0) {
            self.held = held;
            shared.memory.set_held(core, held);
        }
    }

    /// Reports the core's use, resizes its value cache, and defragments if the node asks for it.
    /// Returns the memory that its clients may use.
    pub(super) fn tick(&mut self, core: &mut Core, client_bytes: u64, shared: &Shared) -> usize {
        let data = shared.memory.data();
        core.share_memory(data);
        // With less data even a copy of all of it fits.
        let may_matter = data.used_bytes() > data.capacity_bytes() / 2;
        let checkpoint_bytes = if may_matter { core.checkpoint_copy_bytes() } else { 0 };
        let cache_bytes = core.stats().value_cache_bytes;
        let used = CoreUse {
            cache_bytes,
            client_bytes,
            checkpoint_bytes,
            finished_pass: self.finished_pass,
            is_loading: core.config().map.configuration().loading.is_some(),
            is_full: core.is_memory_full(),
        };
        let allowance = shared.memory.exchange(core.config().addr.core, used, &shared.config);
        self.keys_bytes = core.share_keys_memory(allowance.free_bytes) as u64;
        core.resize_value_cache(allowance.cache_bytes_max);
        let end = Instant::now() + DEFRAGMENTATION_TIME;
        while self.finished_pass < allowance.wanted_pass && Instant::now() < end {
            if !self.pass.step(core) {
                (self.pass, self.finished_pass) =
                    (Defragmentation::default(), allowance.wanted_pass);
            }
        }
        usize::try_from(allowance.client_bytes_max).unwrap_or(usize::MAX)
    }
}

/// Shortens loads of entries, because after a restart all groups of the core load at once.
pub(super) fn limit_loads(effects: &mut Effects, core: &Core, shared: &Shared) {
    for (_, load) in &mut effects.loads {
        let map = &core.config().map;
        let groups = map.group_count().div_ceil(core.config().core_count().into());
        let share = shared.config.replay_per_core_bytes() / u64::from(groups);
        load.bytes_max = load.bytes_max.min(share.max(LOAD_BYTES_MIN) as usize);
    }
}
