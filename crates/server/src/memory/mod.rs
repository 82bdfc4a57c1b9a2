//! The memory budget of the node.
//!
//! A thread measures the process and divides `maxmemory`. The cores spend the share of the data
//! together, turn by turn, and fetch the limits of their clients and value caches in each tick.
//!
//! Not here: which commands a full node refuses (`engine`), and how clients wait (`clients`).

pub(crate) mod allocator;
mod claims;
mod fragmentation;
mod fullness;
mod huge_pages;
mod overhead;
mod process;
mod shares;
mod temporary;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coracle_engine::{CoreId, MemoryBudget};
use coracle_setup::config::{Config, default_maxmemory_bytes};

use self::claims::Claims;
use self::fragmentation::Fragmentation;
use self::fullness::Fullness;
use self::overhead::Overhead;
pub(crate) use self::process::resident_bytes;
use self::shares::{CLIENTS_BYTES_MIN, Usage};
use self::temporary::Temporary;
use crate::mutex::lock;

pub(crate) use self::claims::Claim;
pub use self::huge_pages::HugePagePause;

/// The time between two measurements is what this rate takes to use up the free memory.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;
const PAUSE_MS_MIN: u64 = 20;
const PAUSE_MS_MAX: u64 = 200;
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
    /// See [`coracle_engine::Core::is_memory_full`].
    pub(crate) is_full: bool,
}

/// The memory that the clients of a core hold.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeldBytes {
    pub(crate) all: u64,
    /// For large commands and replies.
    pub(crate) large: u64,
}

/// What a core may use until its next tick.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) cache_bytes_max: u64,
    pub(crate) client_bytes_max: u64,
    /// What neither data nor clients nor large commands hold on the whole node.
    pub(crate) free_bytes: usize,
    /// The number of the pass of defragmentation that it should finish.
    pub(crate) wanted_pass: u64,
}

/// The memory of one node.
pub(crate) struct NodeMemory {
    data: MemoryBudget,
    /// The limit that `CONFIG SET maxmemory 0` stands for.
    automatic_bytes: u64,
    claims: Arc<Claims>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    usage: Usage,
    /// `None` while the core recovers.
    cores: Vec<Option<CoreUse>>,
    held: Vec<HeldBytes>,
    /// A large command or reply has come since the last measurement.
    was_busy: bool,
    overhead: Option<Overhead>,
    temporary: Temporary,
    fragmentation: Fragmentation,
    wanted_pass: u64,
    fullness: Fullness,
    /// The most that data and overhead have taken together.
    peak_bytes: u64,
}

impl NodeMemory {
    pub(crate) fn new(config: &Config) -> Self {
        let (limit_bytes, cores) = (config.maxmemory_bytes, config.core_count());
        let usage =
            Usage { limit_bytes, prefault_bytes: config.prefault_bytes, ..Usage::default() };
        // A node that joins may have adopted more cores since its start.
        if !huge_pages::suit(config) {
            huge_pages::avoid();
        }
        let (held, uses) = (vec![HeldBytes::default(); cores.into()], vec![None; cores.into()]);
        let memory = Self {
            data: MemoryBudget::new(usage.data_bytes_max()),
            automatic_bytes: default_maxmemory_bytes(1, cores.into(), 0).max(limit_bytes),
            claims: Arc::default(),
            state: Mutex::new(State { usage, cores: uses, held, ..State::default() }),
        };
        memory.share_free_memory(&lock(&memory.state));
        memory
    }

    /// The share of the data.
    pub(crate) const fn data(&self) -> &MemoryBudget {
        &self.data
    }

    /// The claims of large commands that are arriving.
    pub(crate) const fn claims(&self) -> &Arc<Claims> {
        &self.claims
    }

    /// The current `maxmemory`.
    pub(crate) fn limit_bytes(&self) -> u64 {
        lock(&self.state).usage.limit_bytes
    }

    /// Changes `maxmemory` until the node restarts. For 0, which is no limit in Redis, it takes the
    /// default or the limit of the start, whichever is more.
    pub(crate) fn set_limit_bytes(&self, bytes: u64) {
        let bytes = if bytes == 0 { self.automatic_bytes } else { bytes };
        tracing::info!(target: "node", bytes, "maxmemory is changed until the next start");
        let state = &mut *lock(&self.state);
        state.usage.limit_bytes = bytes;
        self.data.set_capacity_bytes(state.usage.data_bytes_max());
        self.share_free_memory(state);
    }

    /// Memory of the process beyond the data that the cores count.
    pub(crate) fn overhead_bytes(&self) -> u64 {
        lock(&self.state).usage.overhead_bytes
    }

    /// How much more data the node takes from clients; negative for an excess. A load is allowed
    /// more, which does not count here.
    pub(crate) fn room_bytes(&self, node_count: usize) -> i64 {
        let usage = Usage { is_loading: false, ..lock(&self.state).usage };
        self.data.room_bytes(usage.data_bytes_max(), node_count)
    }

    /// Records a value of `used_memory`, and returns the highest since the start.
    pub(crate) fn note_used(&self, bytes: u64) -> u64 {
        let state = &mut *lock(&self.state);
        state.peak_bytes = state.peak_bytes.max(bytes);
        state.peak_bytes
    }

    /// The pool of all clients.
    pub(crate) fn client_bytes_max(&self) -> u64 {
        lock(&self.state).usage.client_bytes_max()
    }

    /// Takes what the clients of a core hold now.
    pub(crate) fn set_held(&self, core: CoreId, held: HeldBytes) {
        let state = &mut *lock(&self.state);
        state.held[usize::from(core.0)] = held;
        state.was_busy |= held.large > 0;
        self.share_free_memory(state);
    }

    /// Takes a core's use, once per tick.
    pub(crate) fn exchange(&self, core: CoreId, used: CoreUse, config: &Config) -> Allowance {
        let mut state = lock(&self.state);
        state.cores[usize::from(core.0)] = Some(used);
        state.was_busy |= self.data.is_large_running();
        self.tell_fullness(&mut state);
        let (usage, cores) = (state.usage, state.cores.len() as u64);
        let cache = usage.cache_bytes_max().min(config.value_cache_bytes_at(usage.limit_bytes));
        let (pool, clients) = (usage.client_bytes_max(), state.sum(|it| it.client_bytes));
        // Each core gets an equal part of what is free or overdrawn, so that no two spend the same
        // bytes. One that needs more gets it tick by tick, but the others never starve.
        let client_bytes_max = (used.client_bytes + pool / cores).saturating_sub(clients / cores);
        Allowance {
            cache_bytes_max: cache / cores,
            client_bytes_max: client_bytes_max.max(usage.limit_bytes / 8 / cores),
            free_bytes: self.claims.free_bytes(),
            wanted_pass: state.wanted_pass,
        }
    }

    fn tell_fullness(&self, state: &mut State) {
        let is_full = state.cores.iter().flatten().any(|it| it.is_full);
        let Some(is_full) = state.fullness.update(is_full, Instant::now()) else { return };
        let Usage { limit_bytes: maxmemory, overhead_bytes, .. } = state.usage;
        let data_bytes = self.data.used_bytes();
        if is_full {
            let text = "memory is full: writes that add data or jobs are refused";
            tracing::error!(target: "node", maxmemory, data_bytes, overhead_bytes, "{text}");
        } else {
            let text = "memory has room again";
            tracing::info!(target: "node", maxmemory, data_bytes, overhead_bytes, "{text}");
        }
    }

    /// Measures the process for as long as it runs. Releasing pages takes milliseconds, and is
    /// needed during recovery too, so no core does this.
    pub(crate) fn watch(&self) -> ! {
        loop {
            let usage = self.measure(resident_bytes());
            let free_bytes = usage.limit_bytes.saturating_sub(usage.resident_bytes);
            let pause_ms = (free_bytes / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            std::thread::sleep(Duration::from_millis(pause_ms));
            if usage.is_tight() {
                huge_pages::avoid();
            }
            // Otherwise any thread, and so a core, would return all that a large command has freed.
            if usage.is_tight() || lock(&self.state).temporary.is_noticeable() {
                process::release_free_pages();
            }
        }
    }

    fn measure(&self, resident_bytes: u64) -> Usage {
        let state = &mut *lock(&self.state);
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
        let is_busy = std::mem::take(&mut state.was_busy)
            || self.data.is_large_running()
            || state.held.iter().any(|it| it.large > 0);
        usage.temporary_bytes =
            state.temporary.update(overhead, &usage, counted, is_busy, Instant::now());
        usage.overhead_bytes = overhead.bytes();
        state.peak_bytes = state.peak_bytes.max(usage.data_bytes + usage.overhead_bytes);

        let stays_full = usage.data_bytes >= self.data.capacity_bytes().max(state.usage.data_bytes)
            && usage.data_bytes_max() < usage.data_bytes + usage.limit_bytes / HYSTERESIS_PART;
        if !stays_full || usage.data_bytes_max() < self.data.capacity_bytes() {
            self.data.set_capacity_bytes(usage.data_bytes_max());
        }

        let is_running =
            state.cores.iter().flatten().any(|it| it.finished_pass < state.wanted_pass);
        state.wanted_pass += u64::from(state.fragmentation.begins_pass(&usage, is_running));
        state.usage = usage;
        self.share_free_memory(state);
        usage
    }

    /// Says how much large commands may take: the one that runs, and those that arrive.
    fn share_free_memory(&self, state: &State) {
        let usage = Usage { data_bytes: self.data.used_bytes(), ..state.usage };
        let (max, held) = (usage.workspace_bytes_max(), state.held.iter().map(|it| it.all).sum());
        self.data.set_workspace_bytes(max.saturating_sub(held), max);
        // What a running command has taken is known only from the measurement.
        let running = if self.data.is_large_running() { usage.temporary_bytes } else { 0 };
        let [taken, max] = [held.max(running), max.max(CLIENTS_BYTES_MIN)].map(|it| it as usize);
        self.claims.set_room(max.saturating_sub(taken), max);
    }
}

impl State {
    fn sum(&self, bytes: fn(&CoreUse) -> u64) -> u64 {
        self.cores.iter().flatten().map(bytes).sum()
    }
}
