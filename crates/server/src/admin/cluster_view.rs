//! The cluster as Redis Cluster clients see it: each core of each node is a node of its own, and
//! master of the slots whose leaders it hosts.
//!
//! All 16384 slots are always covered: a group without a known leader is listed under its preferred
//! leader, so that clients keep their map during elections. Endpoints are listed with their core
//! ports, whichever port the client uses, so all answers agree with each other. Only which
//! endpoints can be reached depends on the core that answers.
//!
//! Clients expect an endpoint to have one role, so followers are listed only with the setting
//! `advertise_replicas`, and never by `CLUSTER NODES`, which cannot express both.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use coracle_engine::{ClusterMap, CoreAddr, Reply, SLOT_COUNT};
use coracle_raft::{GroupId, NodeId};

use super::node_view::NodeView;
use super::replies::bulk;
use super::stats::NodeStats;

/// An inclusive range of slots, and the core that serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    first: u16,
    last: u16,
    owner: CoreAddr,
    /// The followers that are advertised to clients.
    replicas: Vec<CoreAddr>,
}

/// The owners of all slots in ascending order; neighbours with the same endpoints are merged.
fn runs(view: &NodeView<'_>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for span in view.map.spans() {
        let group = view.map.group_of_span(span);
        let is_known = |node: &NodeId| view.map.node(*node).is_some();
        let leader = (view.leader_of)(group).filter(is_known);
        let node = leader.unwrap_or_else(|| view.map.preferred_leader(group));
        let owner = view.map.replica_at(group, node);
        let slots = view.map.slots_of(span);
        let (first, last) = (slots.start, slots.end - 1);
        let mut replicas = Vec::new();
        if view.config.values().advertise_replicas {
            let voters = (view.voters)(group).into_iter().filter(is_known);
            replicas.extend(voters.map(|node| view.map.replica_at(group, node)));
            replicas.retain(|&addr| addr != owner && (view.is_reachable)(addr));
            replicas.sort_unstable();
        }
        match runs.last_mut() {
            Some(run) if run.owner == owner && run.replicas == replicas => run.last = last,
            _ => runs.push(Run { first, last, owner, replicas }),
        }
    }
    runs
}

/// The id of an endpoint: 40 hexadecimal digits that never change.
pub(super) fn endpoint_id(view: &NodeView<'_>, addr: CoreAddr) -> String {
    format!("{:032x}{:04x}0000", view.config.node_uuid(addr.node), addr.core.0)
}

/// The id of the "shard" in the sense of Redis, which consists of one endpoint.
pub(super) fn shard_id(view: &NodeView<'_>, addr: CoreAddr) -> String {
    format!("{:032x}{:04x}0001", view.config.node_uuid(addr.node), addr.core.0)
}

/// The endpoint with this id, if there is one.
pub(super) fn find_endpoint(view: &NodeView<'_>, id: &[u8]) -> Option<CoreAddr> {
    view.map.cores().find(|&addr| endpoint_id(view, addr).as_bytes().eq_ignore_ascii_case(id))
}

/// Host and client port of an endpoint.
fn address(map: &ClusterMap, addr: CoreAddr) -> (&str, u16) {
    let node = map.node(addr.node).expect("owners come from the map");
    (&node.host, node.core_port.saturating_add(addr.core.0))
}

/// The runs in the order in which clients need them. redis-py keeps the role in which it first sees
/// an endpoint, and would not scan a leader that it has met as a replica. So one slot of each
/// leader comes first, without replicas.
fn leaders_first(view: &NodeView<'_>) -> Vec<Run> {
    let mut runs = runs(view);
    if !view.config.values().advertise_replicas {
        return runs;
    }
    even_out(&mut runs);
    let (mut seen, mut heads) = (BTreeSet::new(), Vec::new());
    for run in runs.iter_mut().filter(|run| seen.insert(run.owner)) {
        heads.push(Run { last: run.first, replicas: Vec::new(), ..*run });
        run.first += 1;
    }
    heads.extend(runs.into_iter().filter(|run| run.first <= run.last));
    heads
}

/// Gives all runs the same number of replicas, or none. redis-py has one round-robin position per
/// leader, and fails if that lies beyond the replicas of a slot. After `MOVED` it keeps the list of
/// a slot under the new leader, so the number must not differ between leaders either.
fn even_out(runs: &mut [Run]) {
    let fewest = runs.iter().map(|run| run.replicas.len()).filter(|&count| count > 0).min();
    for run in runs {
        run.replicas.truncate(fewest.unwrap_or(0));
    }
}

/// `CLUSTER SLOTS`.
pub(super) fn slots(view: &NodeView<'_>) -> Reply {
    let node = |addr: CoreAddr| {
        let (host, port) = address(view.map, addr);
        Reply::Array(vec![
            bulk(host),
            Reply::Integer(i64::from(port)),
            bulk(&endpoint_id(view, addr)),
            Reply::Array(Vec::new()),
        ])
    };
    let entry = |run: Run| {
        let slots = [run.first, run.last].map(|slot| Reply::Integer(slot.into()));
        let nodes = [run.owner].into_iter().chain(run.replicas).map(node);
        Reply::Array(slots.into_iter().chain(nodes).collect())
    };
    Reply::Array(leaders_first(view).into_iter().map(entry).collect())
}

/// `CLUSTER SHARDS`: each endpoint alone, then each combination of a leader and replicas.
pub(super) fn shards(view: &NodeView<'_>) -> Reply {
    let alone = view.map.cores().map(|addr| ((Vec::new(), addr), Vec::new()));
    let mut shards: BTreeMap<_, _> = alone.collect();
    for run in leaders_first(view) {
        let slots = [run.first, run.last].map(|slot| Reply::Integer(slot.into()));
        shards.entry((run.replicas, run.owner)).or_default().extend(slots);
    }
    let node = |addr: CoreAddr, role: &str| {
        let (host, port) = address(view.map, addr);
        let health = if (view.is_reachable)(addr) { "online" } else { "fail" };
        Reply::Map(vec![
            (bulk("id"), bulk(&endpoint_id(view, addr))),
            (bulk("port"), Reply::Integer(i64::from(port))),
            (bulk("ip"), bulk(host)),
            (bulk("endpoint"), bulk(host)),
            (bulk("role"), bulk(role)),
            (bulk("replication-offset"), Reply::Integer(0)),
            (bulk("health"), bulk(health)),
        ])
    };
    let shard = |((replicas, owner), slots): ((Vec<CoreAddr>, CoreAddr), Vec<Reply>)| {
        let replicas = replicas.into_iter().map(|addr| node(addr, "replica"));
        let nodes = [node(owner, "master")].into_iter().chain(replicas).collect();
        Reply::Map(vec![(bulk("slots"), Reply::Array(slots)), (bulk("nodes"), Reply::Array(nodes))])
    };
    Reply::Array(shards.into_iter().map(shard).collect())
}

/// `CLUSTER NODES`: one line per endpoint, exactly one of them `myself`. An endpoint that cannot be
/// reached is `disconnected`, but not flagged `fail`: that would mean that a majority agrees on it,
/// and clients drop such nodes.
pub(super) fn nodes(view: &NodeView<'_>) -> Reply {
    let runs = runs(view);
    let mut text = String::new();
    for addr in view.map.cores() {
        let (host, port) = address(view.map, addr);
        let node = view.map.node(addr.node).expect("cores come from the map");
        let is_me = addr == view.me;
        let flags = if is_me { "myself,master" } else { "master" };
        let is_reachable = (view.is_reachable)(addr);
        let link = if is_reachable { "connected" } else { "disconnected" };
        let seen = if is_reachable && !is_me { view.now.0 } else { 0 };
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "{} {host}:{port}@{} {flags} - 0 {seen} {} {link}",
            endpoint_id(view, addr),
            node.peer_port.saturating_add(addr.core.0),
            epoch(view.map, addr),
        );
        for run in runs.iter().filter(|run| run.owner == addr) {
            let _ = if run.first == run.last {
                write!(text, " {}", run.first)
            } else {
                write!(text, " {}-{}", run.first, run.last)
            };
        }
        text.push('\n');
    }
    Reply::Verbatim(text)
}

/// A different number for each endpoint, as config epochs are in Redis.
fn epoch(map: &ClusterMap, addr: CoreAddr) -> u64 {
    let most = map.configuration().core_counts.values().copied().fold(map.core_count(), u16::max);
    u64::from(addr.node.get()) * u64::from(most) + u64::from(addr.core.0)
}

/// `CLUSTER INFO`. The state is `ok` as long as any group has a leader: clients stop using the
/// whole cluster on any other state, but groups fail one by one. The last lines say how many groups
/// have a leader, and how many have the leader that the layout prefers. Each group counts with the
/// mean number of slots.
pub(super) fn info(view: &NodeView<'_>) -> Reply {
    let groups = view.map.group_count();
    let (led, placed) = led_now(view, &(view.stats)());
    let state = if led > 0 { "ok" } else { "fail" };
    let slots_ok = u64::from(SLOT_COUNT) * led / u64::from(groups);
    let slots_fail = u64::from(SLOT_COUNT) - slots_ok;
    let mut owners: Vec<_> = runs(view).into_iter().map(|run| run.owner).collect();
    owners.sort_unstable();
    owners.dedup();
    let cores = view.map.cores().count();
    let newest = view.map.cores().map(|addr| epoch(view.map, addr)).max().unwrap_or(0);
    Reply::Verbatim(format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOT_COUNT}\r\n\
         cluster_slots_ok:{slots_ok}\r\ncluster_slots_pfail:0\r\n\
         cluster_slots_fail:{slots_fail}\r\n\
         cluster_known_nodes:{cores}\r\ncluster_size:{}\r\ncluster_current_epoch:{newest}\r\n\
         cluster_my_epoch:{}\r\ncluster_stats_messages_sent:0\r\n\
         cluster_stats_messages_received:0\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n\
         coracle_groups:{groups}\r\ncoracle_groups_with_leader:{led}\r\n\
         coracle_groups_with_preferred_leader:{placed}\r\ncoracle_configuration:{}\r\n",
        owners.len(),
        epoch(view.map, view.me),
        view.map.number(),
    ))
}

/// How many groups have a leader now, and how many have the one that the layout prefers. The last
/// known leader of a group may be down, so the replicas of this node are asked; for a group without
/// a replica here, that leader must still be reachable.
pub(super) fn led_now(view: &NodeView<'_>, stats: &NodeStats) -> (u64, u64) {
    let (mut led, mut placed) = (0, 0);
    for core in &stats.cores {
        led += core.groups - core.leaderless;
        placed += core.placed;
    }
    for group in (0..view.map.group_count()).map(GroupId::new) {
        if !stats.hosted.contains(&group) {
            let is_up = |&node: &NodeId| (view.is_reachable)(view.map.replica_at(group, node));
            let leader = (view.leader_of)(group).filter(is_up);
            led += u64::from(leader.is_some());
            placed += u64::from(leader.is_some_and(|it| view.map.is_placed(group, it)));
        }
    }
    // The numbers and the groups of another core may be of different ticks.
    let groups = view.map.group_count().into();
    (led.min(groups), placed.min(groups))
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::super::tests::{Fixture, text};
    use super::*;

    /// Every slot has an owner with and without known leaders.
    #[test]
    fn all_slots_are_covered_whoever_leads() {
        let fixture = Fixture::new("--groups 5 --cores 0,0");
        let leaders: [&dyn Fn(GroupId) -> Option<NodeId>; 3] =
            [&|_| None, &|_| Some(NodeId::new(3)), &|group| {
                (group.get() % 2 == 0).then(|| NodeId::new(2))
            }];
        for leader_of in leaders {
            fixture.with_leaders(leader_of, |view| {
                let runs = runs(view);
                let mut next = 0;
                for run in &runs {
                    assert_eq!(run.first, next);
                    next = run.last + 1;
                }
                assert_eq!(next, SLOT_COUNT);
                let merged = runs.windows(2).all(|pair| pair[0].owner != pair[1].owner);
                assert!(merged, "neighbours of one owner are one run: {runs:?}");
            });
        }
    }

    /// Without a known leader the preferred one is listed.
    #[test]
    fn the_preferred_leader_is_listed_without_another() {
        let fixture = Fixture::new("--groups 3");
        fixture.with_leaders(&|_| None, |view| {
            let owners: Vec<_> = runs(view).iter().map(|run| run.owner.node.get()).collect();
            assert_eq!(owners, [1, 2, 3]);
        });
    }

    /// `CLUSTER NODES` names each endpoint once with a stable 40-digit id, exactly one as
    /// `myself`, and agrees with `CLUSTER SLOTS`.
    #[test]
    fn nodes_and_slots_agree() {
        let fixture = Fixture::new("--groups 4 --cores 0,0");
        fixture.with_leaders(&|_| Some(NodeId::new(2)), |view| {
            let listing = text(nodes(view));
            let mut by_id = HashMap::new();
            for line in listing.lines() {
                let fields: Vec<_> = line.split(' ').collect();
                assert_eq!(fields[0].len(), 40, "{line}");
                assert!(fields[0].bytes().all(|b| b.is_ascii_hexdigit()), "{line}");
                assert!(fields[2].ends_with("master") && fields[3] == "-", "{line}");
                let is_reachable = !fields[1].starts_with("127.0.0.1:712");
                let link = if is_reachable { "connected" } else { "disconnected" };
                assert_eq!(fields[7], link, "{line}");
                assert!(by_id.insert(fields[0].to_owned(), fields.clone()).is_none(), "{line}");
            }
            assert_eq!(by_id.len(), 6, "three nodes of two cores");
            let myself: Vec<_> = listing.lines().filter(|l| l.contains("myself")).collect();
            assert_eq!(myself.len(), 1, "{listing}");
            assert!(myself[0].contains("127.0.0.1:7102@"), "the asked core's own port: {myself:?}");
            assert!(listing.ends_with('\n'));
            let Reply::Array(entries) = slots(view) else { panic!("an array") };
            for entry in entries {
                let Reply::Array(entry) = entry else { panic!("an array") };
                let [Reply::Integer(first), Reply::Integer(last), Reply::Array(node)] = &entry[..]
                else {
                    panic!("first, last, node: {entry:?}")
                };
                let line = &by_id[&text(node[2].clone())];
                assert!(line.contains(&&*format!("{first}-{last}")), "{line:?}");
                let Reply::Integer(port) = node[1] else { panic!("a port") };
                assert!(line[1].starts_with(&format!("{}:{port}@", text(node[0].clone()))));
            }
        });
    }

    /// Each leader is named alone before any endpoint is named as a replica. Node 3 is unreachable.
    #[test]
    fn replicas_follow_one_slot_of_each_leader() {
        let ports = |flags| {
            let leader_of = |group: GroupId| Some(NodeId::new(group.get() + 1));
            let Reply::Array(entries) = Fixture::new(flags).with_leaders(&leader_of, slots) else {
                panic!("an array")
            };
            let number = |field: &Reply| match field {
                Reply::Array(node) => node[1].clone(),
                slot => slot.clone(),
            };
            let row = |entry| match entry {
                Reply::Array(fields) => fields.iter().map(number).collect::<Vec<_>>(),
                other => panic!("{other:?}"),
            };
            entries.into_iter().map(row).collect::<Vec<_>>()
        };
        let row = |numbers: &[i64]| numbers.iter().copied().map(Reply::Integer).collect::<Vec<_>>();
        assert_eq!(ports("--groups 2"), [row(&[0, 8191, 7102]), row(&[8192, 16383, 7112])]);
        let want = [
            row(&[0, 0, 7102]),
            row(&[8192, 8192, 7112]),
            row(&[1, 8191, 7102, 7112]),
            row(&[8193, 16383, 7112, 7102]),
        ];
        assert_eq!(ports("--groups 2 --advertise-replicas"), want);
    }

    /// Node 1 leads everything. Of the four sets, only one is without the unreachable node 3.
    #[test]
    fn all_ranges_of_a_leader_list_as_many_replicas() {
        let flags = "--groups 4 --advertise-replicas --node 4=127.0.0.1:7031/7132/7232";
        let runs = Fixture::new(flags).with_leaders(&|_| Some(NodeId::new(1)), leaders_first);
        let counts: Vec<_> = runs.iter().map(|run| run.replicas.len()).collect();
        assert_eq!(counts, [0, 1, 1, 1, 1]);
    }

    /// The last known leader may have been removed since.
    #[test]
    fn a_removed_leader_is_not_listed() {
        let fixture = Fixture::new("--groups 3");
        let removed = fixture.with_leaders(&|_| Some(NodeId::new(9)), slots);
        assert_eq!(removed, fixture.with_leaders(&|_| None, slots));
    }

    /// An endpoint that cannot be reached is `fail` in `CLUSTER SHARDS` (Redis, "CLUSTER SHARDS").
    #[test]
    fn shards_show_unreachable_endpoints() {
        let fixture = Fixture::new("");
        let Reply::Array(shards) = fixture.with_leaders(&|_| None, shards) else {
            panic!("an array")
        };
        let health = |shard: Reply| {
            let Reply::Map(fields) = shard else { panic!("a map") };
            let Reply::Array(nodes) = &fields[1].1 else { panic!("nodes") };
            let Reply::Map(node) = &nodes[0] else { panic!("a map") };
            text(node.iter().find(|(name, _)| *name == bulk("health")).expect("it").1.clone())
        };
        let all: Vec<_> = shards.into_iter().map(health).collect();
        assert_eq!(all, ["online", "online", "fail"]);
    }

    /// Ids survive everything but a change of the cluster's name or the node's number.
    #[test]
    fn endpoint_ids_are_golden() {
        let fixture = Fixture::new("");
        fixture.with_leaders(&|_| None, |view| {
            let id = endpoint_id(view, view.me);
            assert_eq!(id, "084ee663371f48b377efdecc319a13b600000000");
            assert_eq!(find_endpoint(view, id.to_uppercase().as_bytes()), Some(view.me));
            assert_eq!(find_endpoint(view, b"x"), None);
        });
    }

    /// Numbers of nodes may be as large as they fit: each core still has an epoch of its own.
    #[test]
    fn the_largest_number_of_a_node_has_epochs() {
        let largest = "--node 4294967295=127.0.0.1:7031/7132/7232";
        let fixture = Fixture::new(&format!("--cores 0,0 --groups 16 {largest}"));
        fixture.with_leaders(&|_| None, |view| {
            let listing = text(nodes(view));
            let epochs: Vec<_> = listing.lines().map(|line| line.split(' ').nth(6)).collect();
            assert_eq!(epochs[6..], [Some("8589934590"), Some("8589934591")], "{listing}");
            let info = text(info(view));
            assert!(info.contains("cluster_current_epoch:8589934591\r\n"), "{info}");
        });
    }

    /// The health lines that clients read (ioredis, our own tools). Replicas of this node know
    /// whether their group has a leader; the last known leader counts only for groups without a
    /// replica here.
    #[test]
    fn cluster_info_counts_groups_with_a_leader() {
        let five = "--groups 5 --node 4=127.0.0.1:7031/7132/7232 --node 5=127.0.0.1:7041/7142/7242";
        let cases = [("--groups 4", 4, 3, 2), (five, 5, 3 + 2, 2 + 1)];
        for (flags, groups, led, placed) in cases {
            let fixture = Fixture::new(flags);
            fixture.with_leaders(&|_| Some(NodeId::new(2)), |view| {
                let info = text(info(view));
                for line in [
                    "cluster_state:ok",
                    "cluster_slots_assigned:16384",
                    &format!("cluster_slots_ok:{}", 16384 * led / groups),
                    &format!("coracle_groups:{groups}"),
                    &format!("coracle_groups_with_leader:{led}"),
                    &format!("coracle_groups_with_preferred_leader:{placed}"),
                ] {
                    assert!(info.lines().any(|l| l == line), "{line} in {info}");
                }
            });
        }
    }
}
