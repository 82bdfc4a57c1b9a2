//! The checks behind `/health`, for alerts, and `/ready`, for load balancers.

use std::time::Duration;

use coracle_engine::DiskSpace;

use super::sample::Sample;
use super::service::Leaders;
use super::stop::Phase;

/// A core that has not ticked for this long hangs. The longest tick is 1 s.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The state of a node, as `/health` and `/ready` name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// It serves. A failover does not change that: commands wait for the new leader, and a load
    /// balancer must not drop the remaining nodes because one has failed.
    Ok,
    /// It reads its log, or does not know the leaders yet.
    Starting,
    /// It cannot stand in for another node yet: since its start, or since they have missed entries,
    /// replicas are behind or do not vote.
    CatchingUp,
    /// Its disk takes no new data, so it cannot stand in for another node. It still forwards.
    DiskFull,
    /// Its shards take no new data, or no more jobs, for lack of its memory.
    MemoryFull,
    /// Writes have one copy, because the founding of the cluster is unfinished.
    Founding,
    /// A restore or an import is under way, and other clients reach no keys.
    Loading,
    /// For longer than a failover takes, some shards have had no leader that it reaches.
    NoLeader,
    /// Commands wait in a shard for something that does not advance.
    Stuck,
    /// It holds no shard, and reaches no node to which it could forward.
    Isolated,
    /// It misses leaders, and other nodes serve more. Only `/ready` says so.
    Partitioned,
    /// It serves, but is much slower than the other nodes, and leaves its leaderships to them.
    Slow,
    /// It serves, but writes of its log take long. Those of the other nodes may too.
    SlowDisk,
    /// A peer takes its disk for an old copy, so it takes no part.
    OldCopy,
    /// It and another node may each have acknowledged writes that the other lacks.
    Forked,
    /// A core hangs.
    Stalled,
    /// It hands over its leaderships, and ends.
    Stopping,
}

impl Health {
    /// The first state that applies, the most serious first.
    pub(crate) fn of(sample: &Sample) -> Self {
        let is_forked = sample.cores.iter().flatten().any(|core| core.service.is_forked);
        if is_forked { Self::Forked } else { Self::of_service(sample) }
    }

    /// The same without forks, one side of which may still serve.
    fn of_service(sample: &Sample) -> Self {
        let cores = || sample.cores.iter().flatten();
        let any_has = |leaders| cores().any(|core| core.service.leaders == leaders);
        let only_forwards = cores().all(|core| core.stats.groups == 0);
        if sample.phase != Phase::Serving {
            Self::Stopping
        } else if cores().any(|core| core.age >= SILENCE_MAX) {
            Self::Stalled
        } else if sample.is_refused {
            Self::OldCopy
        } else if sample.cores.iter().any(Option::is_none) {
            Self::Starting
        } else if only_forwards && !sample.peers.iter().any(|&(_, is_reached)| is_reached) {
            Self::Isolated
        } else if any_has(Leaders::Missing) {
            Self::NoLeader
        } else if any_has(Leaders::Awaited) {
            Self::Starting
        } else if cores().any(|core| core.disk.space != DiskSpace::Ample) {
            Self::DiskFull
        } else if cores().any(|core| core.service.has_stuck_shard) {
            Self::Stuck
        } else if cores().any(|core| !core.service.has_caught_up || core.service.has_fallen_behind)
        {
            Self::CatchingUp
        } else if sample.is_loading {
            Self::Loading
        } else if cores().any(|core| core.service.is_memory_full) {
            Self::MemoryFull
        } else if cores().any(|core| core.service.is_slow) {
            Self::Slow
        } else if cores().any(|core| core.service.has_slow_disk) {
            Self::SlowDisk
        } else {
            Self::Ok
        }
    }

    /// The state for `/ready`, which leaves out what all nodes have in common: shards without a
    /// leader while others have one, a restore, and slow disks. Those would take every node out of
    /// service.
    pub(crate) fn for_readiness(sample: &Sample) -> Self {
        let is_partitioned = sample.cores.iter().flatten().any(|it| it.service.is_partitioned);
        match Self::by_itself(sample) {
            Self::Ok | Self::CatchingUp if is_partitioned => Self::Partitioned,
            own => own,
        }
    }

    /// The same before the node is compared with the others.
    pub(crate) fn by_itself(sample: &Sample) -> Self {
        let services = || sample.cores.iter().flatten().map(|core| core.service);
        match Self::of_service(sample) {
            own @ (Self::OldCopy | Self::Stopping | Self::Stalled | Self::Isolated) => own,
            _ if sample.cores.iter().any(Option::is_none) => Self::Starting,
            _ if services().any(|it| it.replication.is_founding) => Self::Founding,
            Self::NoLeader if services().any(|it| it.is_cut_off) => Self::NoLeader,
            _ if services().any(|it| it.is_slow) => Self::Slow,
            _ if services().all(|it| it.has_caught_up_with_leaders) => Self::Ok,
            Self::Starting => Self::Starting,
            _ => Self::CatchingUp,
        }
    }

    /// The state for the health check of a container: every shard serves, with its copies.
    pub(crate) fn for_container(sample: &Sample) -> Self {
        match (Self::for_readiness(sample), Self::of(sample)) {
            (Self::Founding, _) => Self::Founding,
            (_, health) if health.serves() => Self::Ok,
            (_, health) => health,
        }
    }

    /// Whether nothing but its speed or its room is wrong, if anything. A restart would not help.
    pub(crate) const fn serves(self) -> bool {
        matches!(self, Self::Ok | Self::Slow | Self::SlowDisk | Self::DiskFull | Self::MemoryFull)
    }

    /// The state as one machine-readable word.
    pub(crate) fn word(self) -> &'static str {
        self.line().split([':', '\n']).next().expect("split yields one part")
    }

    /// One line: a word for programs, and an explanation for people.
    pub(crate) const fn line(self) -> &'static str {
        match self {
            Self::Ok => "ok\n",
            Self::Starting => "starting: the node reads its log or waits for leaders\n",
            Self::CatchingUp => {
                "catching_up: replicas of this node are behind or do not vote yet; stop no other \
                 node until it is ok\n"
            }
            Self::DiskFull => {
                "disk_full: the disk of this node takes no new data; stop no other node, and free \
                 space, raise maxdisk, or replace the node\n"
            }
            Self::MemoryFull => {
                "memory_full: the shards of this node refuse new data or jobs; delete keys, raise \
                 maxmemory, or add nodes\n"
            }
            Self::Founding => {
                "founding: writes have one copy until `coracle ctl init` has added the other \
                 nodes; run it again if it was interrupted\n"
            }
            Self::Loading => {
                "loading: a restore or import is filling the cluster, or was interrupted\n"
            }
            Self::NoLeader => {
                "no_leader: shards have no leader that this node reaches; `coracle ctl status` \
                 shows nodes that are down and broken links\n"
            }
            Self::Stuck => {
                "stuck: a shard makes no progress; `coracle ctl status` names it, and the log of \
                 this node says why\n"
            }
            Self::Isolated => {
                "isolated: the node holds no shard and reaches no other node; its log says why\n"
            }
            Self::Partitioned => {
                "partitioned: the node misses leaders that other nodes may reach; `coracle ctl \
                 status` shows nodes that are down and broken links\n"
            }
            Self::Slow => {
                "slow: the node is much slower than the others, and has given up its leaderships; \
                 check its CPU limit, disk and network\n"
            }
            Self::SlowDisk => {
                "slow_disk: writes of the log keep taking 250 ms or more; check the limits of the \
                 disk, and what else uses it\n"
            }
            Self::OldCopy => {
                "old_copy: another node knows a later state of this node's disk; its log says what \
                 to do\n"
            }
            Self::Forked => {
                "forked: nodes conflict about committed writes, after one has run on an old copy; \
                 empty no data directory, and read the logs\n"
            }
            Self::Stalled => "stalled: a core has not run for 5 s; check the CPUs and the disk\n",
            Self::Stopping => "stopping: the node hands over its leaderships and ends\n",
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::CoreStats;
    use coracle_raft::NodeId;

    use super::super::sample::CoreSample;
    use super::super::service::Service;
    use super::*;

    fn core(groups: u64, leaders: Leaders, age_seconds: u64) -> Option<CoreSample> {
        let stats = CoreStats { groups, ..CoreStats::default() };
        let age = Duration::from_secs(age_seconds);
        let service = Service { leaders, has_caught_up: true, ..Service::default() };
        Some(CoreSample { stats, service, age, ..CoreSample::default() })
    }

    /// One core in trouble decides for the node, whatever the other one does.
    #[test]
    fn the_worst_core_decides() {
        let service = Service { leaders: Leaders::Known, ..Service::default() };
        let cases = [
            (core(4, Leaders::Known, 0).map(|it| CoreSample { service, ..it }), Health::CatchingUp),
            (core(0, Leaders::Missing, 0), Health::NoLeader),
            (core(4, Leaders::Known, 4), Health::Ok),
            (core(0, Leaders::Known, 0), Health::Ok),
            (None, Health::Starting),
            (core(4, Leaders::Awaited, 0), Health::Starting),
            (core(4, Leaders::Missing, 0), Health::NoLeader),
            (core(4, Leaders::Known, 5), Health::Stalled),
            (core(4, Leaders::Missing, 5), Health::Stalled),
        ];
        for (other, want) in cases {
            let mut sample = Sample::of(vec![core(4, Leaders::Known, 0), other]);
            assert_eq!(Health::of(&sample), want, "{other:?}");
            sample.phase = Phase::Resigning;
            assert_eq!(Health::of(&sample), Health::Stopping, "{other:?}");
        }
    }

    #[test]
    fn readiness_ignores_what_all_nodes_share() {
        let with = |leaders, has_caught_up_with_leaders, is_cut_off| {
            let service =
                Service { leaders, has_caught_up_with_leaders, is_cut_off, ..Service::default() };
            core(4, leaders, 0).map(|it| CoreSample { service, ..it })
        };
        let cases = [
            ("reads its log", None, Health::Starting),
            ("waits for leaders", with(Leaders::Awaited, false, true), Health::Starting),
            ("is behind", with(Leaders::Known, false, false), Health::CatchingUp),
            ("misses a leader", with(Leaders::Missing, true, false), Health::Ok),
            ("and is behind another", with(Leaders::Missing, false, false), Health::CatchingUp),
            ("waits for a failover", with(Leaders::Known, true, true), Health::Ok),
            ("misses all leaders", with(Leaders::Missing, true, true), Health::NoLeader),
            ("hangs", core(4, Leaders::Known, 5), Health::Stalled),
        ];
        for (name, other, want) in cases {
            let mut sample = Sample::of(vec![with(Leaders::Known, true, false), other]);
            assert_eq!(Health::for_readiness(&sample), want, "{name}");
            sample.is_loading = true;
            assert_eq!(Health::for_readiness(&sample), want, "{name}, during a restore");
            sample.phase = Phase::Resigning;
            assert_eq!(Health::for_readiness(&sample), Health::Stopping, "{name}");
        }
    }

    /// All disks may be slow at once, but only a minority of the nodes.
    #[test]
    fn a_slow_disk_alone_leaves_a_node_ready() {
        let cases = [(false, Health::SlowDisk, Health::Ok), (true, Health::Slow, Health::Slow)];
        for (is_slow, health, readiness) in cases {
            let mut core = core(4, Leaders::Known, 0).expect("it runs");
            core.service.has_caught_up_with_leaders = true;
            (core.service.is_slow, core.service.has_slow_disk) = (is_slow, true);
            let sample = Sample::of(vec![Some(core)]);
            assert_eq!((Health::of(&sample), Health::for_readiness(&sample)), (health, readiness));
        }
    }

    /// A full node still forwards commands, and takes the deletes that help it.
    #[test]
    fn a_full_node_is_ready_and_not_healthy() {
        for (space, is_memory_full, want) in [
            (DiskSpace::Low, false, Health::DiskFull),
            (DiskSpace::Out, true, Health::DiskFull),
            (DiskSpace::Ample, true, Health::MemoryFull),
        ] {
            let mut core = core(4, Leaders::Known, 0).expect("it runs");
            core.service.has_caught_up_with_leaders = true;
            (core.disk.space, core.service.is_memory_full) = (space, is_memory_full);
            let sample = Sample::of(vec![Some(core)]);
            let states = [Health::of, Health::for_readiness, Health::for_container];
            assert_eq!(states.map(|of| of(&sample)), [want, Health::Ok, Health::Ok]);
        }
    }

    /// Its other shards still serve, and no other node would serve this one.
    #[test]
    fn a_node_with_a_stuck_shard_is_ready_and_not_healthy() {
        let mut core = core(4, Leaders::Known, 0).expect("it runs");
        (core.service.has_caught_up_with_leaders, core.service.has_stuck_shard) = (true, true);
        let sample = Sample::of(vec![Some(core)]);
        let states = [Health::of, Health::for_readiness, Health::for_container];
        assert_eq!(states.map(|of| of(&sample)), [Health::Stuck, Health::Ok, Health::Stuck]);
    }

    /// A spare that has lost all other nodes need not wait for a failover.
    #[test]
    fn a_node_without_shards_needs_a_peer() {
        let mut sample = Sample::of(vec![core(0, Leaders::Known, 0)]);
        sample.peers = vec![(NodeId::new(2), false), (NodeId::new(3), false)];
        assert_eq!(Health::of(&sample), Health::Isolated);
        sample.peers[1].1 = true;
        assert_eq!(Health::of(&sample), Health::Ok);
    }
}
