//! Numbers for `INFO`, metrics and status tables.

use coracle_raft::{GroupId, LogIndex, NodeId, Role, Term};

use crate::snapshot::consistency_state::Standing;

/// Counters and levels of one core. Counters start at zero with the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreStats {
    /// Groups with a replica here.
    pub groups: u64,
    /// Groups led here.
    pub leaders: u64,
    /// Groups with a replica here whose leader is not known.
    pub leaderless: u64,
    /// Groups with a replica here that are led by their preferred leader.
    pub placed: u64,
    /// Keys of all groups here.
    pub keys: u64,
    /// Keys of the groups led here.
    pub keys_led: u64,
    /// Sessions of all buckets here; a client counts once in each that it has written to.
    pub sessions: u64,
    /// What they count as, with their saved replies.
    pub session_bytes: u64,
    /// Transactions that wait for their outcome here; one counts in each bucket that it has locked
    /// keys in.
    pub transactions_prepared: u64,
    /// Commits that buckets here keep for their participants.
    pub transactions_decided: u64,
    /// Commands and scripts coordinated here that have written (counter).
    pub transactions_committed: u64,
    /// Attempts at such commands that met a lock or a changed key (counter).
    pub transaction_conflicts: u64,
    /// Times a leader here went to end a transaction that its coordinator had not (counter).
    pub transactions_recovered: u64,
    /// Keys that will expire, of all groups here.
    pub keys_with_expiry: u64,
    /// Those among them that are led here.
    pub keys_led_with_expiry: u64,
    /// Keys that left the groups here because they were due (counter).
    pub keys_expired: u64,
    /// Bytes of keys, values and indexes.
    pub memory_bytes: u64,
    /// Bytes of the log kept in memory because their values may be read.
    pub value_cache_bytes: u64,
    /// Bytes of the log that hold values in use.
    pub live_bytes: u64,
    /// From this many bytes on, commands that add data are refused.
    pub memory_budget_bytes: u64,
    /// Bytes of writes whose outcome is open.
    pub uncommitted_bytes: u64,
    /// Writes whose outcome is open.
    pub proposals_open: u64,
    /// Reads that wait.
    pub reads_open: u64,
    /// Commands that other cores work on.
    pub forwards_open: u64,
    /// Commands that wait for a leader.
    pub parked: u64,
    /// Times a replica here became leader (counter).
    pub elections_won: u64,
    /// Times a replica here saw its leader change (counter).
    pub leader_changes: u64,
    /// Leaderships handed to a group's preferred leader (counter).
    pub balanced: u64,
    /// Client commands received (counter).
    pub commands: u64,
    /// Writes appended to a log here as leader (counter).
    pub proposals: u64,
    /// Entries seen committed (counter).
    pub committed: u64,
    /// Entries applied (counter). What a snapshot brings is not counted.
    pub applied: u64,
    /// Applied indexes of the groups here, added up: equal on replicas that are equally far.
    pub applied_offset: u64,
    /// Reads answered here (counter).
    pub reads_served: u64,
    /// Reads that a lease has spared their round (counter).
    pub lease_reads: u64,
    /// Commands sent to other cores (counter).
    pub forwarded: u64,
    /// Commands of other cores received (counter).
    pub forwards_received: u64,
    /// Commands of other cores refused because this one does not lead (counter).
    pub forwards_refused: u64,
    /// Clients told to go elsewhere (counter).
    pub moved: u64,
    /// Commands refused because of limits (counter).
    pub refused_overload: u64,
    /// Commands refused because memory is used up (counter).
    pub refused_memory: u64,
    /// Commands refused because disks are full (counter).
    pub refused_disk: u64,
    /// Messages of leaders dropped because the disk is full (counter).
    pub dropped_disk: u64,
    /// Answers that left the outcome open (counter).
    pub uncertain: u64,
    /// Writes whose index in the log another leader took; each was tried again (counter).
    pub lost_proposals: u64,
    /// Messages that made no sense and were dropped (counter).
    pub ignored_messages: u64,
    /// Entries could neither be read back from the disk nor fetched from another replica (counter).
    pub failed_loads: u64,
    /// Entries that could not be read back and came from another replica (counter).
    pub entries_fetched: u64,
    /// Entries sent to other replicas that cannot read theirs (counter).
    pub entries_lent: u64,
    /// Reads that failed, and for which other replicas are being asked.
    pub fetches_open: u64,
    /// Values read from the disk (counter).
    pub values_read: u64,
    /// Those among them that no client asked for, to find damage in time (counter).
    pub values_scrubbed: u64,
    /// Values that could not be read (counter).
    pub failed_reads: u64,
    /// Values found damaged, for which other replicas were asked (counter).
    pub values_damaged: u64,
    /// Damaged values that stand in the log again (counter).
    pub values_repaired: u64,
    /// Times that all other replicas were asked for a value in vain (counter).
    pub repairs_failed: u64,
    /// Values that are being repaired.
    pub repairs_open: u64,
    /// Values sent to other replicas that cannot read theirs (counter).
    pub values_lent: u64,
    /// Leaderships handed over because a value could not be read here (counter).
    pub leaderships_shed: u64,
    /// Bytes of values moved out of old segments (counter).
    pub moved_bytes: u64,
    /// Checkpoints given up (counter).
    pub checkpoints_failed: u64,
    /// Times that all replicas of a group led here had been down, and the wall clocks of a majority
    /// said for how long (counter).
    pub outages_measured: u64,
    /// Times the replicas here told what they hold (counter).
    pub checks: u64,
    /// Differences between replicas found here, and ends of such differences (counter).
    pub divergences: u64,
    /// Replicas here that hold something else than a majority of their group: they serve nothing.
    pub diverged: u64,
    /// Replicas here on a new or damaged disk that do not hold yet what was committed: they do not
    /// vote.
    pub recalling: u64,
    /// Replicas here of groups whose replicas differ without a majority.
    pub undecided: u64,
    /// Disk batches made (counter).
    pub batches: u64,
    /// Checkpoints made (counter).
    pub checkpoints: u64,
    /// Sections of theirs, one for each bucket (counter).
    pub checkpointed_buckets: u64,
    /// Snapshots taken over from leaders (counter).
    pub snapshots_installed: u64,
    /// Buckets that snapshots left out because their followers held them from an earlier one
    /// (counter).
    pub snapshot_buckets_spared: u64,
}

/// One replica, for status tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// Which group.
    pub group: GroupId,
    /// What this replica is.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader it knows.
    pub leader: Option<NodeId>,
    /// Everything up to here is committed, as far as it knows.
    pub commit: LogIndex,
    /// Everything up to here is applied.
    pub applied: LogIndex,
    /// The last entry of its log.
    pub last: LogIndex,
    /// The log starts after this entry.
    pub base: LogIndex,
    /// Keys it holds.
    pub keys: u64,
    /// Bytes of keys, values and indexes.
    pub bytes: u64,
    /// Milliseconds of its log clock.
    pub log_clock: u64,
    /// Writes proposed here whose outcome is open.
    pub proposals_open: u64,
    /// Reads that wait here.
    pub reads_open: u64,
}

/// What a replica last said of its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupDigest {
    /// Which group.
    pub group: GroupId,
    /// Right after which entry.
    pub index: LogIndex,
    /// Sum of the digests of all buckets.
    pub digest: u64,
    /// What this replica thinks of itself now.
    pub standing: Standing,
}
