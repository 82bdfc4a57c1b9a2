//! The counters and the failure of a run.

use std::collections::BTreeMap;
use std::fmt;

use coracle_engine::Core;

use crate::plan::{Fault, SECOND};
use crate::queue::Micros;

/// Why a run failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of the violated rule.
    pub kind: &'static str,
    /// Description of the violation.
    pub text: String,
    /// Simulated time of the failure.
    pub at: Micros,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.6} s: {}", self.kind, self.at as f64 / SECOND as f64, self.text)
    }
}

macro_rules! counters {
    ($( $(#[$doc:meta])* $name:ident, )*) => {
        /// Event counts of one run or of many.
        #[derive(Clone, Debug, Default)]
        pub struct Counters {
            $( $(#[$doc])* pub $name: u64, )*
            /// Faults by kind.
            pub faults: BTreeMap<Fault, u64>,
        }

        impl Counters {
            /// Adds the counters of another run.
            pub fn merge(&mut self, other: &Self) {
                $( self.$name += other.$name; )*
                for (fault, count) in &other.faults {
                    *self.faults.entry(*fault).or_default() += count;
                }
            }

            /// Names and numbers, in a fixed order.
            pub fn rows(&self) -> Vec<(&'static str, u64)> {
                vec![$( (stringify!($name), self.$name), )*]
            }
        }
    };
}

counters! {
    /// Events of the run's queue.
    events,
    /// Commands and pipelines that clients sent.
    calls,
    /// Writes answered.
    writes,
    /// Reads answered.
    reads,
    /// Reads that leases confirmed.
    lease_reads,
    /// Commands that were certainly not executed.
    refused,
    /// Commands whose outcome stayed unknown to their client.
    unknown,
    /// Clients that gave up waiting.
    timeouts,
    /// Client ids issued.
    sessions,
    /// Unknown outcomes that a retry in a session turned into a result.
    outcomes_learned,
    /// Answered commands that were sent again and got the same reply.
    replies_repeated,
    /// Saved replies that lacked an old value.
    replies_unreadable,
    /// Watched transactions that were not executed.
    watches_failed,
    /// Watched transactions on any keys that were executed.
    watches_held,
    /// Answered transactions that may write, on keys of several shards.
    cross_shard_writes,
    /// Answered reads of keys of several shards.
    cross_shard_reads,
    /// Attempts of coordinators that met a lock or a changed key.
    transaction_conflicts,
    /// Times a leader recovered a transaction that its coordinator had not ended.
    transactions_recovered,
    /// Reads of all accounts of a bank whose total was checked.
    totals_checked,
    /// Answered commands on collections.
    collection_commands,
    /// Answered commands that could block.
    blocking_commands,
    /// Clients that left while their blocking command slept.
    waiters_left,
    /// Commands that blocked until the faults were over, and got their elements.
    sleepers_woken,
    /// Jobs that workers with redelivery have recorded.
    jobs_recorded,
    /// Times that one was recorded again.
    jobs_repeated,
    /// Held elements that went back to their queues.
    jobs_requeued,
    /// Held jobs that went to the dead jobs.
    jobs_dead,
    /// Elements that pops with default settings have delivered.
    elements_delivered,
    /// Those that came from the dead jobs.
    dead_jobs_found,
    /// Key events that feeds have delivered.
    events_delivered,
    /// Gaps in those feeds.
    event_gaps,
    /// Runs in which a slow leader had to give way, and did.
    slow_leaders_replaced,
    /// Masters that a single fault had to replace once, and did.
    masters_replaced,
    /// Runs in which writes had to go on while all disks were slow, and did.
    slow_disks_survived,
    /// Commands in connection order that got a result.
    pipelined_commands,
    /// Failed writes that stopped their pipelines.
    pipelines_stopped,
    /// Pipelines that were under way when their connection or their node was lost.
    pipelines_cut,
    /// Complete backups.
    backups,
    /// Those that applied a transaction which was decided and not finished.
    backups_with_prepares,
    /// Those with a collection that came in several pieces.
    backups_with_pieces,
    /// Cuts whose marks or seals failed.
    cuts_lost,
    /// Cuts with a transaction that all its shards had prepared, and none had finished.
    cuts_with_questions,
    /// Times that views were not read to their end.
    views_lost,
    /// Times a script was run on a thread.
    scripts_run,
    /// Times a script was run on a core.
    scripts_on_core,
    /// Times a core declined one.
    scripts_declined,
    /// Commands that the leader of their shard executed for another core.
    commands_delegated,
    /// Delegations of which a leader executed nothing.
    delegations_returned,
    /// Transactions in a colocated database with one shard.
    colocated_whole,
    /// Those in one with two shards.
    colocated_split,
    /// Times that a script has waited on its thread, and gone on.
    script_waits,
    /// Listings that had to show exactly the tokens.
    listings_checked,
    /// Reads that found a hash without its expired fields.
    expiries_seen,
    /// Scripts that were killed after their calls.
    scripts_killed,
    /// Attempts refused with `SESSIONEXPIRED`.
    sessions_expired,
    /// Attempts refused with `SESSIONFULL`.
    sessions_full,
    /// Entries seen committed, over all replicas.
    commits,
    /// Elections won.
    elections,
    /// Processes started.
    starts,
    /// Injected process crashes and power losses.
    crashes,
    /// Power losses of machines on which no process ran.
    idle_power_losses,
    /// Processes that ended themselves because of their disk.
    exits,
    /// Batches written.
    batches,
    /// Times entries were read back.
    loads,
    /// Values that were read from a disk.
    value_reads,
    /// Parts of old segments that were read.
    scans,
    /// Values found damaged, for which other replicas were asked.
    values_damaged,
    /// Damaged values that were repaired.
    values_repaired,
    /// Times that all other replicas were asked for a value in vain.
    repairs_failed,
    /// Bucket snapshots made durable.
    checkpoints,
    /// Snapshots installed from leaders.
    snapshots,
    /// Buckets that snapshots left out because their followers held them.
    buckets_spared,
    /// Commands forwarded to other cores.
    forwards,
    /// Writes whose index in the log another leader took.
    lost_proposals,
    /// Replicas whose log was damaged beyond repair, and that are rebuilt.
    groups_damaged,
    /// Entries that recovery found to be lost in damaged parts of a log.
    entries_lost,
    /// Damaged batches whose headers were restored from the next batch.
    batches_restored,
    /// Entries fetched from other replicas because the local disk could not read them.
    entries_fetched,
    /// Nodes that were given new disks and rebuilt.
    disks_replaced,
    /// Nodes that ended for good because the others refused their disk.
    refusals,
    /// Disks of nodes that were replaced by copies made while they ran.
    volumes_restored,
    /// Starts that ended because a peer had heard of a later position.
    rollbacks_found,
    /// Runs in which an old copy has served without committed writes, while all who knew were away.
    forks,
    /// Times a disk became fuller or emptier.
    space_changes,
    /// Commands refused because disks were full.
    refused_disk,
    /// Messages of leaders dropped because a disk was full.
    dropped_disk,
    /// Configurations stored.
    configurations,
    /// Changes that were refused because another one came first.
    changes_outdated,
    /// Completed moves: times a group reached other voters that a configuration wanted.
    moves_completed,
    /// Configurations with a higher replication factor than the one before.
    factors_raised,
    /// Groups that had five or more voters when a lower factor was stored.
    large_groups_shrunk,
    /// Replicas that running cores deleted.
    replicas_deleted,
    /// Spares that were started.
    nodes_added,
    /// Nodes that configurations removed.
    nodes_removed,
    /// Frames sent between nodes.
    frames,
    /// Frames lost on the way.
    frames_lost,
}

impl Counters {
    /// Adds the statistics of a core.
    pub(crate) fn add(&mut self, core: &Core) {
        self.jobs_requeued += core.stats().redelivery.requeued;
        self.jobs_dead += core.stats().redelivery.dead;
        let stats = core.stats();
        self.scripts_on_core += stats.scripts_on_core;
        self.scripts_declined += stats.scripts_declined;
        self.commands_delegated += stats.commands_delegated;
        self.delegations_returned += stats.delegations_returned;
        self.commits += stats.committed;
        self.lease_reads += stats.lease_reads;
        self.transaction_conflicts += stats.transaction_conflicts;
        self.transactions_recovered += stats.transactions_recovered;
        self.elections += stats.elections_won;
        self.checkpoints += stats.checkpoints;
        self.snapshots += stats.snapshots_installed;
        self.buckets_spared += stats.snapshot_buckets_spared;
        self.forwards += stats.forwarded;
        self.refused_disk += stats.refused_disk;
        self.dropped_disk += stats.dropped_disk;
        self.lost_proposals += stats.lost_proposals;
        self.values_damaged += stats.values_damaged;
        self.values_repaired += stats.values_repaired;
        self.entries_fetched += stats.entries_fetched;
        self.repairs_failed += stats.repairs_failed;
    }

    pub(crate) const fn count_answer(&mut self, write: bool) {
        if write {
            self.writes += 1;
        } else {
            self.reads += 1;
        }
    }

    pub(crate) fn count_fault(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
    }
}

/// The activity in one phase of a run; too little of it fails the run.
#[derive(Clone, Copy, Debug)]
pub struct Activity {
    /// Entries committed, over all replicas.
    pub commits: u64,
    /// Writes answered.
    pub writes: u64,
    /// Reads answered.
    pub reads: u64,
    /// Elections won.
    pub elections: u64,
    /// Processes started.
    pub starts: u64,
}

impl Activity {
    pub(crate) const fn between(before: &Counters, after: &Counters) -> Self {
        Self {
            commits: after.commits - before.commits,
            writes: after.writes - before.writes,
            reads: after.reads - before.reads,
            elections: after.elections - before.elections,
            starts: after.starts - before.starts,
        }
    }
}
