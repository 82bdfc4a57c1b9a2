//! The memory budget of the node.
//!
//! A thread measures the process and divides `maxmemory`. The cores spend the share of the data
//! together, turn by turn, and fetch the limits of their clients and value caches in each tick.
//!
//! Not here: which commands a full node refuses (`engine`), and how clients wait (`clients`).

mod fragmentation;
mod overhead;
mod process;
mod shares;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_engine::{CoreId, MemoryBudget};
use coracle_setup::config::{Config, default_maxmemory_bytes};

use self::fragmentation::Fragmentation;
use self::overhead::Overhead;
use self::shares::Usage;

/// The time between two measurements is what this rate takes to use up the free memory.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;
const PAUSE_MS_MIN: u64 = 20;
const PAUSE_MS_MAX: u64 = 200;
/// With less memory for each core, huge pages would waste much of it.
const HUGE_PAGES_CORE_BYTES_MIN: u64 = 512 << 20;
/// A full node stays full until data is deleted or this fraction of `maxmemory` is free. Otherwise
/// writes would succeed and fail by turns, as buffers come and go.
const HYSTERESIS_PART: u64 = 16;

/// What a core uses beside its data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CoreUse {
    pub(crate) cache_bytes: u64,
    pub(crate) client_bytes: u64,
    /// What its next checkpoint will copy at once.
    pub(crate) checkpoint_bytes: u64,
    /// The number of the last pass of defragmentation that it has finished.
    pub(crate) finished_pass: u64,
    /// Whether its configuration has a loader.
    pub(crate) is_loading: bool,
}

/// What a core may use until its next tick.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) cache_bytes_max: u64,
    pub(crate) client_bytes_max: u64,
    /// The number of the pass of defragmentation that it should finish.
    pub(crate) wanted_pass: u64,
}

/// The memory of one node.
pub(crate) struct NodeMemory {
    data: MemoryBudget,
    /// The limit that `CONFIG SET maxmemory 0` stands for.
    automatic_bytes: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    usage: Usage,
    /// `None` while the core recovers.
    cores: Vec<Option<CoreUse>>,
    overhead: Option<Overhead>,
    fragmentation: Fragmentation,
    wanted_pass: u64,
}

impl NodeMemory {
    pub(crate) fn new(config: &Config) -> Self {
        let (limit_bytes, cores) = (config.maxmemory_bytes, config.map.core_count());
        let usage =
            Usage { limit_bytes, prefault_bytes: config.prefault_bytes, ..Usage::default() };
        if config.memory_per_core_bytes() < HUGE_PAGES_CORE_BYTES_MIN {
            process::avoid_huge_pages();
        }
        Self {
            data: MemoryBudget::new(usage.data_bytes_max()),
            automatic_bytes: default_maxmemory_bytes(1, cores.into(), 0).max(limit_bytes),
            state: Mutex::new(State { usage, cores: vec![None; cores.into()], ..State::default() }),
        }
    }

    /// The share of the data.
    pub(crate) const fn data(&self) -> &MemoryBudget {
        &self.data
    }

    /// The current `maxmemory`.
    pub(crate) fn limit_bytes(&self) -> u64 {
        self.state().usage.limit_bytes
    }

    /// Changes `maxmemory` until the node restarts. For 0, which is no limit in Redis, it takes the
    /// default or the limit of the start, whichever is more.
    pub(crate) fn set_limit_bytes(&self, bytes: u64) {
        let bytes = if bytes == 0 { self.automatic_bytes } else { bytes };
        tracing::info!(target: "node", bytes, "maxmemory is changed until the next start");
        let usage = &mut self.state().usage;
        usage.limit_bytes = bytes;
        self.data.set_capacity_bytes(usage.data_bytes_max());
    }

    /// Memory of the process beyond the data that the cores count.
    pub(crate) fn overhead_bytes(&self) -> u64 {
        self.state().usage.overhead_bytes
    }

    /// The pool of all clients.
    pub(crate) fn client_bytes_max(&self) -> u64 {
        self.state().usage.client_bytes_max()
    }

    /// Takes a core's use, once per tick.
    pub(crate) fn exchange(&self, core: CoreId, used: CoreUse, config: &Config) -> Allowance {
        let mut state = self.state();
        state.cores[usize::from(core.0)] = Some(used);
        let (usage, cores) = (state.usage, state.cores.len() as u64);
        let cache = usage.cache_bytes_max().min(config.value_cache_bytes_at(usage.limit_bytes));
        let (pool, clients) = (usage.client_bytes_max(), state.sum(|it| it.client_bytes));
        // Each core gets an equal part of what is free or overdrawn, so that no two spend the same
        // bytes. One that needs more gets it tick by tick, but the others never starve.
        let client_bytes_max = (used.client_bytes + pool / cores).saturating_sub(clients / cores);
        Allowance {
            cache_bytes_max: cache / cores,
            client_bytes_max: client_bytes_max.max(usage.limit_bytes / 8 / cores),
            wanted_pass: state.wanted_pass,
        }
    }

    /// Measures the process for as long as it runs. Releasing pages takes milliseconds, and is
    /// needed during recovery too, so no core does this.
    pub(crate) fn watch(&self) -> ! {
        loop {
            let usage = self.measure(process::resident_bytes());
            let free_bytes = usage.limit_bytes.saturating_sub(usage.resident_bytes);
            let pause_ms = (free_bytes / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            std::thread::sleep(Duration::from_millis(pause_ms));
            if usage.is_tight() {
                process::avoid_huge_pages();
                process::release_free_pages();
            }
        }
    }

    fn measure(&self, resident_bytes: u64) -> Usage {
        let state = &mut *self.state();
        let mut usage = Usage {
            resident_bytes,
            data_bytes: self.data.used_bytes(),
            cache_bytes: state.sum(|it| it.cache_bytes),
            client_bytes: state.sum(|it| it.client_bytes),
            checkpoint_bytes: state.sum(|it| it.checkpoint_bytes),
            is_loading: state.cores.iter().flatten().any(|it| it.is_loading),
            ..state.usage
        };
        // The data of a core that recovers is not published yet, and would count as overhead.
        if state.cores.iter().any(Option::is_none) {
            return usage;
        }
        // Memory that was touched before the node serves is meant for data.
        let prefault = if state.overhead.is_none() { usage.prefault_bytes } else { 0 };
        let overhead = state.overhead.get_or_insert_default();
        let counted = (usage.data_bytes + usage.cache_bytes).max(prefault);
        overhead.update(resident_bytes, counted, usage.limit_bytes);
        usage.overhead_bytes = overhead.bytes();

        let stays_full = usage.data_bytes >= self.data.capacity_bytes().max(state.usage.data_bytes)
            && usage.data_bytes_max() < usage.data_bytes + usage.limit_bytes / HYSTERESIS_PART;
        if !stays_full || usage.data_bytes_max() < self.data.capacity_bytes() {
            self.data.set_capacity_bytes(usage.data_bytes_max());
        }

        let is_running =
            state.cores.iter().flatten().any(|it| it.finished_pass < state.wanted_pass);
        state.wanted_pass += u64::from(state.fragmentation.begins_pass(&usage, is_running));
        state.usage = usage;
        usage
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn sum(&self, bytes: fn(&CoreUse) -> u64) -> u64 {
        self.cores.iter().flatten().map(bytes).sum()
    }
}
