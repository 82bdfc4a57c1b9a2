//! What the cores of a node know about each other's subscriptions: a counting filter.
//!
//! It may name a core that has no subscriber of a channel, but leaves out none that has.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU32, AtomicUsize};

use coracle_engine::CoreId;

/// Channels share so many counters of each core.
const CELLS: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct Filter {
    core_count: usize,
    /// For each cell, and at last for patterns: the subscriptions of each core.
    counters: Box<[AtomicU32]>,
    /// The cores that still skip items, also on behalf of their siblings.
    starting: AtomicUsize,
}

impl Filter {
    pub(crate) fn new(core_count: usize) -> Self {
        // A core never asks about itself.
        let cells = if core_count > 1 { CELLS } else { 1 };
        let counters = (0..(cells + 1) * core_count).map(|_| AtomicU32::new(0)).collect();
        Self { core_count, counters, starting: core_count.into() }
    }

    /// Counts a subscription to a channel, or to a pattern. That must precede its confirmation.
    pub(crate) fn add(&self, core: CoreId, channel: Option<&[u8]>) {
        self.cell(channel)[usize::from(core.0)].fetch_add(1, SeqCst);
    }

    /// Takes back an [`add`](Self::add).
    pub(crate) fn remove(&self, core: CoreId, channel: Option<&[u8]>) {
        self.cell(channel)[usize::from(core.0)].fetch_sub(1, SeqCst);
    }

    /// Tells by the number of a core whether it may have a subscriber for a channel.
    pub(super) fn matcher<'a>(&'a self, channel: &[u8]) -> impl Fn(usize) -> bool + use<'a> {
        let cells = [self.cell(Some(channel)), self.cell(None)];
        move |core| cells.iter().any(|cell| cell[core].load(SeqCst) > 0)
    }

    pub(super) const fn core_count(&self) -> usize {
        self.core_count
    }

    /// Each core says this once.
    pub(super) fn note_started(&self) {
        self.starting.fetch_sub(1, SeqCst);
    }

    pub(super) fn is_starting(&self) -> bool {
        self.starting.load(SeqCst) > 0
    }

    fn cell(&self, channel: Option<&[u8]>) -> &[AtomicU32] {
        let cells = self.counters.len() / self.core_count - 1;
        let cell = channel.map_or(cells, |name| coracle_crc::crc32c(name) as usize % cells);
        &self.counters[cell * self.core_count..][..self.core_count]
    }
}
