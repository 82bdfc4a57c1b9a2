//! A core's part in the memory budget of its node.

use std::time::{Duration, Instant};

use coracle_engine::{Core, Defragmentation, Effects};

use crate::memory::CoreUse;
use crate::shared::Shared;

/// Defragmentation takes so much of each tick, and commands wait meanwhile.
const DEFRAGMENTATION_TIME: Duration = Duration::from_millis(5);
/// Shorter loads of entries would make replay slow.
const LOAD_BYTES_MIN: u64 = 32 << 10;

/// The progress of a core's defragmentation.
#[derive(Default)]
pub(super) struct CoreMemory {
    pass: Defragmentation,
    finished_pass: u64,
}

impl CoreMemory {
    /// Reports the core's use, resizes its value cache, and defragments if the node asks for it.
    /// Returns the memory that its clients may use.
    pub(super) fn tick(&mut self, core: &mut Core, client_bytes: u64, shared: &Shared) -> usize {
        let data = shared.memory().data();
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
        };
        let allowance = shared.memory().exchange(core.config().addr.core, used, shared.config());
        core.resize_value_cache(allowance.cache_bytes_max);
        let end = Instant::now() + DEFRAGMENTATION_TIME;
        while self.finished_pass < allowance.wanted_pass && Instant::now() < end {
            if !self.pass.step(core) {
                *self = Self { finished_pass: allowance.wanted_pass, ..Self::default() };
            }
        }
        usize::try_from(allowance.client_bytes_max).unwrap_or(usize::MAX)
    }
}

/// Shortens loads of entries, because after a restart all groups of the core load at once.
pub(super) fn limit_loads(effects: &mut Effects, core: &Core, shared: &Shared) {
    for load in &mut effects.loads {
        let map = &core.config().map;
        let groups = map.group_count().div_ceil(map.core_count().into());
        let share = shared.config().replay_per_core_bytes() / u64::from(groups);
        load.bytes_max = load.bytes_max.min(share.max(LOAD_BYTES_MIN) as usize);
    }
}
