//! The persistent state that a replica starts from.

use crate::{Entry, HardState, LogIndex, LogPosition, Membership};

/// The state of one group, as recovered from the write-ahead log.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Persistent state was lost: the replica may have cast votes and acknowledged entries that the
    /// disk does not show. The other fields are as for a new replica. The first batch records this
    /// as [`HardState::FORGOTTEN`], so that it survives a restart.
    pub has_forgotten: bool,
    /// Newest term and vote.
    pub hard_state: HardState,
    /// The compaction point: the log starts after this position.
    pub base: LogPosition,
    /// Membership as of `base`.
    pub membership: Membership,
    /// First entry of each run of equal terms after `base`, ascending; the first run starts at
    /// `base.index + 1`. Empty if there are no entries.
    pub runs: Vec<LogPosition>,
    /// Last entry; `base.index` if there are none.
    pub last: LogIndex,
    /// The known commit index. Values up to `base` have no effect.
    pub commit: LogIndex,
    /// The applied index: entries up to here are committed and are not delivered again. Values up
    /// to `base` have no effect.
    pub applied: LogIndex,
    /// Contiguous entries that end with `last`, kept in memory; older ones are loaded on demand.
    pub tail: Vec<Entry>,
    /// All membership entries after `base`, in order.
    pub memberships: Vec<Entry>,
}
