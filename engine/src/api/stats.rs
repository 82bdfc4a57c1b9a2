//! Statistics for `INFO`, metrics and status tables.

use coracle_raft::{GroupId, LogIndex, NodeId, Role, Term};

use crate::Database;
use crate::execute::lookups::KeyLookups;
use crate::snapshot::consistency_state::Standing;

/// Counters and gauges of one core. Counters start at zero with the process.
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
    /// Bytes accounted to sessions, including their saved replies.
    pub session_bytes: u64,
    /// Bytes of the replies to forwarded writes that replicas here keep for their senders.
    pub receipt_bytes: u64,
    /// Prepared transactions that wait for a decision; one counts in each bucket in which it has
    /// locked keys.
    pub transactions_prepared: u64,
    /// Commit decisions that buckets here keep for their participants.
    pub transactions_decided: u64,
    /// Commands and scripts coordinated here that have written (counter).
    pub transactions_committed: u64,
    /// Attempts at such commands that met a lock or a changed key (counter).
    pub transaction_conflicts: u64,
    /// Transactions that a leader here began to resolve in place of their coordinators (counter).
    pub transactions_recovered: u64,
    /// Keys that will expire, of all groups here.
    pub keys_with_expiry: u64,
    /// Keys that will expire, of the groups led here.
    pub keys_led_with_expiry: u64,
    /// Keys removed by expiry (counter).
    pub keys_expired: u64,
    /// Bytes of keys, values and indexes.
    pub memory_bytes: u64,
    /// Bytes of the log kept in memory because their values may be read.
    pub value_cache_bytes: u64,
    /// Bytes of the log that hold values in use.
    pub live_bytes: u64,
    /// From this many bytes on, commands that add data are refused.
    pub memory_budget_bytes: u64,
    /// Bytes of proposed writes that are not resolved yet.
    pub uncommitted_bytes: u64,
    /// Proposed writes that are not resolved yet.
    pub proposals_open: u64,
    /// Pending reads.
    pub reads_open: u64,
    /// Forwarded commands that are not answered yet.
    pub forwards_open: u64,
    /// Commands that wait for a leader.
    pub parked: u64,
    /// Clients whose blocking command has found nothing, and waits.
    pub blocked_clients: u64,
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
    /// Sum of the applied indexes of the groups here: equal on replicas that are equally far.
    pub applied_offset: u64,
    /// Reads answered here (counter).
    pub reads_served: u64,
    /// Reads served under a leader lease, without a ReadIndex round (counter).
    pub lease_reads: u64,
    /// Commands forwarded to other cores (counter).
    pub forwarded: u64,
    /// Commands of other cores received (counter).
    pub forwards_received: u64,
    /// Commands of other cores refused because this one does not lead (counter).
    pub forwards_refused: u64,
    /// Times a replica was given up, because the core could not reach the split by its log.
    pub replicas_behind_split: u64,
    /// Commands of clients that were sampled while the groups were whole (counter).
    pub sampled_commands: u64,
    /// Those of them with keys in several shards (counter).
    pub sampled_cross_shard: u64,
    /// Forwarded writes without an answer whose outcome this core has found out.
    pub forwards_resolved: u64,
    /// `MOVED` redirections (counter).
    pub moved: u64,
    /// Commands refused by backpressure (counter).
    pub refused_overload: u64,
    /// Commands refused because memory is used up (counter).
    pub refused_memory: u64,
    /// Commands refused because disks are full (counter).
    pub refused_disk: u64,
    /// Messages of leaders dropped because the disk is full (counter).
    pub dropped_disk: u64,
    /// Commands answered with `UNCERTAIN` (counter).
    pub uncertain: u64,
    /// Proposals overwritten by another leader's entries; each was retried (counter).
    pub lost_proposals: u64,
    /// Invalid or unexpected messages that were dropped (counter).
    pub ignored_messages: u64,
    /// Loads of entries that neither the disk nor another replica could serve (counter).
    pub failed_loads: u64,
    /// Entries that could not be read back and came from another replica (counter).
    pub entries_fetched: u64,
    /// Entries sent to other replicas that cannot read theirs (counter).
    pub entries_lent: u64,
    /// Failed loads of entries for which other replicas are being asked.
    pub fetches_open: u64,
    /// Values read from the disk (counter).
    pub values_read: u64,
    /// Values read from the disk by the scrubber (counter).
    pub values_scrubbed: u64,
    /// Values that could not be read (counter).
    pub failed_reads: u64,
    /// Values found damaged, for which other replicas were asked (counter).
    pub values_damaged: u64,
    /// Damaged values that were repaired (counter).
    pub values_repaired: u64,
    /// Repair rounds in which no other replica supplied the value (counter).
    pub repairs_failed: u64,
    /// Values that are being repaired.
    pub repairs_open: u64,
    /// Values sent to other replicas that cannot read theirs (counter).
    pub values_lent: u64,
    /// Leaderships handed over because a value could not be read here (counter).
    pub leaderships_shed: u64,
    /// Bytes of values that garbage collection has moved out of old segments (counter).
    pub moved_bytes: u64,
    /// Checkpoints that failed (counter).
    pub checkpoints_failed: u64,
    /// Outages of all replicas of a group led here whose length was measured by the wall clocks of
    /// a majority (counter).
    pub outages_measured: u64,
    /// Digest reports made for consistency checks (counter).
    pub checks: u64,
    /// Divergences found here, and ends of divergences (counter).
    pub divergences: u64,
    /// Replicas here that differ from a majority of their group: they serve nothing.
    pub diverged: u64,
    /// Replicas here on a new or damaged disk that have not recovered the committed entries yet:
    /// they do not vote.
    pub recalling: u64,
    /// Replicas here of groups whose replicas differ without a majority.
    pub undecided: u64,
    /// Log batches written (counter).
    pub batches: u64,
    /// Checkpoints made (counter).
    pub checkpoints: u64,
    /// Checkpoint sections written, one for each bucket (counter).
    pub checkpointed_buckets: u64,
    /// Snapshots installed from leaders (counter).
    pub snapshots_installed: u64,
    /// Buckets that snapshots left out because their followers held them from an earlier one
    /// (counter).
    pub snapshot_buckets_spared: u64,
    /// Commands executed here as large ones: on a thread, and in pieces (counter).
    pub large_commands: u64,
    /// Runs of scripts that have ended on the core's own thread (counter).
    pub scripts_on_core: u64,
    /// Those that began there, and were left to a thread or to their sender (counter).
    pub scripts_declined: u64,
    /// Commands that the leader of their shard has executed for this core (counter).
    pub commands_delegated: u64,
    /// Delegations of which that leader has executed nothing (counter).
    pub delegations_returned: u64,
    /// The lookups of the reads that this core has executed for clients.
    pub lookups: KeyLookups,
    /// The holds of this core's clients.
    pub redelivery: RedeliveryCounts,
}

/// The keys of one database on one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseStats {
    /// Keys of all groups here.
    pub keys: u64,
    /// Keys that will expire, of all groups here.
    pub keys_with_expiry: u64,
    /// Keys of the groups led here.
    pub keys_led: u64,
    /// Keys that will expire, of the groups led here.
    pub keys_led_with_expiry: u64,
}

/// The keys in one replica of a shard, and how current their numbers are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardKeys {
    /// The shard.
    pub shard: GroupId,
    /// No acknowledged write is after this index. 0 unless the replica leads.
    pub committed: LogIndex,
    /// The numbers show all writes up to this index, also those of transactions.
    pub settled: LogIndex,
    /// Database 0 and the others in use, each with its keys and those that will expire.
    pub databases: Vec<(Database, u64, u64)>,
}

/// The state of one replica, for status tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The Raft role of this replica.
    pub role: Role,
    /// Its current term.
    pub term: Term,
    /// The leader it knows.
    pub leader: Option<NodeId>,
    /// Its commit index.
    pub commit: LogIndex,
    /// Its applied index.
    pub applied: LogIndex,
    /// The index of its last log entry.
    pub last: LogIndex,
    /// The log starts after this entry.
    pub base: LogIndex,
    /// Keys it holds.
    pub keys: u64,
    /// Bytes of keys, values and indexes.
    pub bytes: u64,
    /// Milliseconds of its log clock.
    pub log_clock: u64,
    /// Writes proposed here that are not resolved yet.
    pub proposals_open: u64,
    /// Pending reads.
    pub reads_open: u64,
}

/// The digest that a replica reported in a consistency check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupDigest {
    /// The group.
    pub group: GroupId,
    /// The log index at which the digest was taken.
    pub index: LogIndex,
    /// Sum of the digests of all buckets.
    pub digest: u64,
    /// This replica's result of the last consistency check.
    pub standing: Standing,
}

/// The elements that a core holds for redelivery, see [`crate::Core::set_redelivery`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RedeliveryCounts {
    /// The holds of its clients that outlast their replies.
    pub holds: u64,
    /// The number of those since its start.
    pub held: u64,
    /// Elements that it has returned to their queues since then.
    pub requeued: u64,
    /// Elements that it has moved to the dead jobs since then.
    pub dead: u64,
}
