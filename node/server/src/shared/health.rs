//! The checks behind `/health`, for alerts, and `/ready`, for load balancers.

use std::time::Duration;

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
    /// It cannot stand in for another node yet: since its start, replicas are behind or do not
    /// vote.
    CatchingUp,
    /// A restore or an import is under way, and other clients reach no keys.
    Loading,
    /// For longer than a failover takes, some shards have had no leader that it reaches.
    NoLeader,
    /// It holds no shard, and reaches no node to which it could forward.
    Isolated,
    /// A core hangs.
    Stalled,
    /// It hands over its leaderships, and ends.
    Stopping,
}

impl Health {
    /// The first state that applies, the most serious first.
    pub(crate) fn of(sample: &Sample) -> Self {
        let cores = || sample.cores.iter().flatten();
        let any_has = |leaders| cores().any(|core| core.service.leaders == leaders);
        let only_forwards = cores().all(|core| core.stats.groups == 0);
        if sample.phase != Phase::Serving {
            Self::Stopping
        } else if cores().any(|core| core.age >= SILENCE_MAX) {
            Self::Stalled
        } else if sample.cores.iter().any(Option::is_none) {
            Self::Starting
        } else if only_forwards && !sample.peers.iter().any(|&(_, is_reached)| is_reached) {
            Self::Isolated
        } else if any_has(Leaders::Missing) {
            Self::NoLeader
        } else if any_has(Leaders::Awaited) {
            Self::Starting
        } else if cores().any(|core| !core.service.has_caught_up) {
            Self::CatchingUp
        } else if sample.is_loading {
            Self::Loading
        } else {
            Self::Ok
        }
    }

    /// The state for `/ready`, which leaves out what all nodes have in common: shards without a
    /// leader while others have one, and a restore. Those would take every node out of service.
    pub(crate) fn for_readiness(sample: &Sample) -> Self {
        let services = || sample.cores.iter().flatten().map(|core| core.service);
        match Self::of(sample) {
            own @ (Self::Stopping | Self::Stalled | Self::Isolated) => own,
            _ if sample.cores.iter().any(Option::is_none) => Self::Starting,
            Self::NoLeader if services().any(|it| it.is_cut_off) => Self::NoLeader,
            _ if services().all(|it| it.has_caught_up_with_leaders) => Self::Ok,
            Self::Starting => Self::Starting,
            _ => Self::CatchingUp,
        }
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
            Self::Loading => {
                "loading: a restore or import is filling the cluster, or was interrupted\n"
            }
            Self::NoLeader => {
                "no_leader: shards have no leader that this node reaches; `coracle ctl status` \
                 shows nodes that are down and broken links\n"
            }
            Self::Isolated => {
                "isolated: the node holds no shard and reaches no other node; its log says why\n"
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
