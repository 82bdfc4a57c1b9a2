//! Operators' requests to nodes (orders), and those still unanswered.

use std::collections::BTreeMap;

use coracle_control::{Change, Configuration};

use crate::queue::Micros;
use crate::rng::Rng;

/// The number that operators have among clients.
pub(crate) const OPERATOR: usize = usize::MAX;

/// An operator's request to a node.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    Store(Box<Configuration>),
    /// `is_stored`: the configuration existed before the question.
    Read {
        number: u64,
        is_stored: bool,
    },
}

/// All operators of a run.
pub(crate) struct Operators {
    pub(crate) rng: Rng,
    /// Orders without an answer, by serial number, and when they arrived.
    pub(crate) open: BTreeMap<u64, (Order, Micros)>,
    pub(crate) serial: u64,
    /// Changes that are still to follow each other without a pause.
    pub(crate) storm: u64,
    /// The change that reverses the last one.
    pub(crate) reversal: Option<Change>,
    /// Some group may have fewer than three voters, and so need all of them.
    pub(crate) has_shrunk: bool,
}

impl Operators {
    pub(crate) fn new(seed: u64, founders: u32) -> Self {
        let (rng, has_shrunk) = (Rng::new(seed, "operators"), founders < 3);
        Self { rng, open: BTreeMap::new(), serial: 0, storm: 0, reversal: None, has_shrunk }
    }
}
