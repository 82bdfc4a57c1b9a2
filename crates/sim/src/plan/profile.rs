//! The profiles of runs, and which parts of a plan each has.

use std::fmt;

/// Which faults a run may meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    /// One of the others, or a mixture without damage to disks, chosen per seed.
    Mix,
    /// No faults: how fast a healthy cluster runs.
    Calm,
    /// Crashes, power losses, pauses.
    Crash,
    /// Partitions, loss, duplicates, reordering, corruption.
    Network,
    /// Slow, stuck, full, failing disks.
    Disk,
    /// Damage at rest on one node, beside everything that passes.
    Rot,
    /// One node's disk is wiped, or replaced by an old copy, beside crashes.
    Amnesia,
    /// Wall clocks are wrong, for a while or for good, beside crashes, pauses and partitions.
    Clocks,
    /// As `mix`, but always with reconfiguration, more faults and few commands: cheap, short runs.
    Moves,
    /// As `mix`, and clients retry their writes in sessions. Shards move in half of the runs.
    Sessions,
    /// As `moves`, and clients retry their writes in sessions.
    SessionMoves,
    /// As `moves`, and leaders serve reads by leases.
    Leases,
    /// As `mix` with few moves, and clients send transactions and scripts on keys of any shards.
    Transactions,
    /// As `moves`, with such transactions and scripts, and sometimes with leases.
    TransactionMoves,
    /// As `transactions`, on hashes, lists, sets, sorted sets and streams.
    Collections,
    /// As `transaction-moves`, on such collections.
    CollectionMoves,
    /// As `collections`, but they are job queues, on which clients block.
    Queues,
    /// As `collection-moves`, on such queues.
    QueueMoves,
    /// As `transactions`, `collections` or `queues`, chosen per seed, and clients make backups.
    Backups,
    /// The same with `transaction-moves`, `collection-moves` or `queue-moves`.
    BackupMoves,
    /// As `moves` on up to eight nodes, and operators change the replication factor.
    Replicas,
    /// As `transaction-moves`, `collection-moves` or `queue-moves`, and clients send deep pipelines
    /// in connection order.
    Pipelines,
    /// Such pipelines on a single node, which crashes in the middle of them.
    SoloPipelines,
    /// Such pipelines without faults: no command may fail.
    CalmPipelines,
    /// One of the short profiles with transactions, chosen per seed, with steps and pieces of a few
    /// rows. So most commands are large.
    Large,
    /// One of the short profiles with transactions, chosen per seed, with most keys in colocated
    /// databases, whole and split.
    Colocated,
    /// As `moves`, `leases` or `transaction-moves`, with workers that rely on redelivery, and with
    /// slow nodes and disks.
    Failover,
    /// One of the short profiles, chosen per seed, and each core follows key events.
    Events,
    /// One of the short profiles, chosen per seed, on nodes with one to four cores. Links of single
    /// cores stall.
    Cores,
    /// As `transaction-moves` with tiny limits, which clients cross together on a few keys.
    Limits,
    /// As `moves`. Then the volumes of one node or of all are restored from copies of any moment.
    Restores,
    /// One of the short profiles with transactions, chosen per seed, with scripts whose next key
    /// depends on what they have read, and which fail on a missing one.
    Scripts,
    /// One of the short profiles, chosen per seed, on a single node with one core or two, whose
    /// crashes drop unsynced writes. In some runs it grows to three nodes.
    Sole,
    /// One of the short profiles, chosen per seed, on hashes whose fields expire. Wall clocks are
    /// wrong.
    Fields,
    /// As `pipelines`, with many writes of sessions, some of which their sessions refuse.
    SessionPipelines,
    /// As `solo-pipelines` or `calm-pipelines`. Then clients fill small disks, go on with writes
    /// that add no data, and delete.
    Full,
    /// As `transaction-moves` or `collection-moves`, half of the runs without faults. Clients mix
    /// listings, flushes, expiring fields, waiting scripts and large commands, and none may hang.
    Waits,
    /// One of the profiles with faults, chosen per seed, and clients pop in every way, with default
    /// settings. No element may be lost.
    Pops,
    /// One of the short profiles, chosen per seed. The cluster begins with a group for each core,
    /// and splits among the faults.
    Splits,
}

impl Profile {
    pub(super) const fn has_sessions(self) -> bool {
        matches!(self, Self::Sessions | Self::SessionMoves)
    }

    pub(super) const fn has_transactions(self) -> bool {
        matches!(self, Self::Transactions | Self::TransactionMoves) || self.has_collections()
    }

    pub(super) const fn has_collections(self) -> bool {
        matches!(self, Self::Collections | Self::CollectionMoves) || self.has_queues()
    }

    pub(super) const fn has_queues(self) -> bool {
        matches!(self, Self::Queues | Self::QueueMoves)
    }

    pub(super) const fn has_pipelines(self) -> bool {
        matches!(
            self,
            Self::Pipelines | Self::SoloPipelines | Self::CalmPipelines | Self::SessionPipelines
        )
    }

    pub(super) const fn is_condensed(self) -> bool {
        matches!(
            self,
            Self::Moves
                | Self::SessionMoves
                | Self::Leases
                | Self::TransactionMoves
                | Self::CollectionMoves
                | Self::QueueMoves
                | Self::Replicas
        )
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name =
            clap::ValueEnum::to_possible_value(self).map(|value| value.get_name().to_owned());
        f.write_str(&name.unwrap_or_default())
    }
}
