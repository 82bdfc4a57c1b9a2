//! The state of the check in [`crate::certainty`].

use std::collections::BTreeMap;

use coracle_raft::{GroupId, Term};

use crate::queue::Micros;

/// What the check has seen of each host, by samples.
#[derive(Debug, Default)]
pub(crate) struct Certainty {
    /// Since when it reaches working leaders of all shards, and their terms.
    pub(crate) served: BTreeMap<usize, (Micros, Vec<Term>)>,
    /// The end of the last read or write of a log that took half the deadline of a command.
    pub(crate) disk_stalled_until: Micros,
    /// The highest log time of each group, in milliseconds.
    pub(crate) log_times: BTreeMap<GroupId, u64>,
    /// When a wrong clock last made an outage look longer than receipts live.
    pub(crate) receipts_expired_at: Option<Micros>,
}
