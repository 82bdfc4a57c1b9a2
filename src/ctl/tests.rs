//! States, plans and stores in situations that a real cluster shows only for a moment.

use std::time::{Duration, Instant};

use coracle_control::{
    Change, Configuration, CoreLoad, CoreReport, FeatureLevel, Grouping, Node, Obstacle, Role,
    ShardReport, Start,
};
use coracle_dial::Info;
use serde_json::json;

use super::cluster_report::{ClusterReport, Condition};
use super::conflict::is_follow_up;
use super::plan::Plan;
use super::rates::Rates;
use super::status::Status;

const REPLACE: Change = Change::Replace { old: 3, new: 4 };

/// One shard, on nodes of one core.
fn first_configuration(nodes: std::collections::BTreeMap<u32, Node>) -> Configuration {
    Configuration { level: FeatureLevel::NEWEST, ..Configuration::first(nodes, 1, 1, 1) }
}

/// One shard on nodes 1 to 3, and a spare.
fn before() -> Configuration {
    let first = first_configuration((1..=3).map(|id| (id, Node::default())).collect());
    first.changed(&Change::Register { id: 4, node: Node::default(), cores: 1 }).expect("new")
}

fn next() -> Configuration {
    before().changed(&REPLACE).expect("a spare")
}

/// Changes the reports of nodes 1 to 4. A report of node 0 stands for none.
type Edit = fn(&mut [CoreReport]);

/// Before the edit, node 1 leads, and nodes 1 to 3 hold the shard. The controller is in place.
fn cluster(configuration: Configuration, edit: Edit) -> ClusterReport {
    let mut cores = [1, 2, 3, 4].map(|node| CoreReport {
        node,
        configuration: configuration.number,
        forbids_founding: true,
        replicas: if node < 4 { vec![0] } else { Vec::new() },
        ..CoreReport::default()
    });
    let led = |shard, voters| ShardReport { shard, voters, term: 2, ..ShardReport::default() };
    let shard = ShardReport { memory_bytes: 100, data_bytes: 900, ..led(0, vec![1, 2, 3]) };
    cores[0].led = vec![shard, led(1, configuration.controllers.clone())];
    edit(&mut cores);
    let answers = cores.map(|it| if it.node > 0 { Ok(vec![it]) } else { Err("gone".to_owned()) });
    ClusterReport::new(configuration, (1..).zip(answers).collect())
}

fn copied(cores: &mut [CoreReport], bytes: u64) {
    (cores[0].led[0].learners, cores[0].led[0].copied_bytes) = (vec![4], vec![(4, bytes)]);
}

#[test]
fn a_shard_moves_until_its_old_replica_is_gone() {
    let cases: [(Edit, &str); 7] = [
        (|_| {}, "0 Pulling queued"),
        (|it| copied(it, 300), "0 Pulling copying 300 B/900 B"),
        (|it| copied(it, 900), "0 Pulling catching up"),
        (|it| it[0].led[0].obstacles = vec![(4, Obstacle::Disk)], "4, which has too little disk"),
        (|it| drop(it[0].led.remove(0)), "0 Pulling blocked"),
        (|it| it[0].led[0].voters.push(4), "0 BePulling switching"),
        (|it| it[0].led[0].voters[2] = 4, "0 GCing deleting"),
    ];
    for (edit, want) in cases {
        let status = Status::of(&cluster(next(), edit), &mut Rates::default());
        let words = status.text().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(want), "{want}: {words}");
        assert_eq!(json!(status)["moving"], 1, "{want}");
    }
}

/// Only node 1 answers, through a forwarded port. It reaches all others but node 3.
#[test]
fn nodes_that_only_this_machine_cannot_reach_are_not_called_down() {
    let reports = cluster(before(), |_| {}).cores(1).to_vec();
    let mut outside = cluster(before(), |all| all.iter_mut().for_each(|it| it.node = 0));
    let condition = Condition { unreachable: [3].into(), ..Condition::default() };
    outside.add_through("localhost:7050", 1, reports, condition);
    let text = Status::of(&outside, &mut Rates::default()).text();
    for part in ["1 of 4 nodes up", "node 2 is out of reach", "shard 0: node 3 is down\n"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

/// 600 bytes are copied in a good three seconds, and 300 are left.
#[test]
fn a_copy_shows_its_rate_and_remaining_time() {
    let mut rates = Rates::default();
    rates.record(Instant::now() - Duration::from_millis(3100), vec![900, 0]);
    let status = Status::of(&cluster(next(), |it| copied(it, 600)), &mut rates);
    let json = json!(status);
    let speed = |name: &str| json["shards"][0][name].as_u64().expect(name);
    let (rate, left) = (speed("bytes_per_second"), speed("remaining_seconds"));
    assert!((1..200).contains(&rate) && left >= 2, "{json}");
    let want = format!("300 B to copy at {rate} B/s, {left} s left");
    assert!(status.text().contains(&want), "{want}: {}", status.text());
}

#[test]
fn a_leader_that_is_behind_counts_as_moving_and_a_deposed_one_does_not() {
    let phase = |edit| cluster(before(), edit).shard(0).phase;
    assert_eq!(phase(|it| it[0].configuration = 1), Some("queued"));
    assert_eq!(phase(|it| it[2].led.push(ShardReport::default())), None);
}

#[test]
fn unhealthy_shards_have_a_reason() {
    let cases: [(Edit, &str); 8] = [
        (|it| it[3].node = 0, ""),
        (|it| it[1].node = 0, "node 2 is down"),
        (|it| it[0].node = 0, "no leader, node 1 is down"),
        (|it| (it[0].node, it[1].node) = (0, 0), "no majority, node 1 is down, node 2 is down"),
        (|it| it[1].filling.push(0), "node 2 is rebuilding its replica"),
        (|it| it[0].led[0].diverged.push(3), "node 3 differs from the majority"),
        (
            |it| it[0].led[0].is_undecided = true,
            "replicas differ, and no majority says which is right",
        ),
        (|it| it[1].stopped.push(0), "node 2 is too old for an entry of the log"),
    ];
    for (edit, want) in cases {
        assert_eq!(cluster(before(), edit).shard(0).problems.join(", "), want);
    }
}

/// A link matters to a shard if it leads to its leader, or joins two of its voters.
#[test]
fn broken_links_and_nodes_that_are_behind_make_shards_unhealthy() {
    let cut = |id: u32| format!("coracle_node{id}:host=h,port=1,reachable=0\r\n");
    for (id, info, want) in [
        (4, cut(1), "no link between nodes 1 and 4"),
        (3, cut(2), "no link between nodes 2 and 3"),
        (4, cut(2), ""),
        (2, "coracle_health:catching_up\r\n".to_owned(), "node 2 is catching up"),
        (4, "coracle_health:catching_up\r\n".to_owned(), ""),
    ] {
        let mut cluster = cluster(before(), |_| {});
        cluster.conditions.entry(id).or_default().read(&Info::new(info.as_bytes()));
        assert_eq!(cluster.shard(0).problems.join(", "), want, "node {id}: {info}");
    }
}

#[test]
fn the_text_does_not_count_the_controller_as_a_shard() {
    let status = Status::of(&cluster(before(), |it| it[1].node = 0), &mut Rates::default());
    let text = status.text();
    assert!(text.contains("1 shard, 0 moving, 1 unhealthy\n"), "{text}");
    assert!(text.lines().nth(1).is_some_and(|line| line.ends_with(", unhealthy")), "{text}");
    assert_eq!(json!(status)["unhealthy"], 2);
}

#[test]
fn only_healthy_voters_count_for_the_nodes_that_may_fail() {
    let cases: [(&str, Edit, usize); 8] = [
        ("all is well", |_| {}, 1),
        ("a spare is down", |it| it[3].node = 0, 1),
        ("a learner", |it| copied(it, 900), 1),
        ("down", |it| it[1].node = 0, 0),
        ("no leader", |it| drop(it[0].led.remove(0)), 0),
        ("rebuilding", |it| it[1].filling.push(0), 0),
        ("diverged", |it| it[0].led[0].diverged.push(3), 0),
        ("stopped", |it| it[1].stopped.push(0), 0),
    ];
    for (name, edit, want) in cases {
        let status = Status::of(&cluster(before(), edit), &mut Rates::default());
        assert_eq!(json!(status)["may_fail"], want, "{name}");
    }
    for info in [
        "coracle_health:catching_up",
        "coracle_health:stalled",
        "coracle_node1:reachable=0",
        "coracle_node3:reachable=0",
        "coracle_disk_space:low",
    ] {
        let mut cluster = cluster(before(), |_| {});
        cluster.conditions.entry(2).or_default().read(&Info::new(info.as_bytes()));
        assert_eq!(cluster.shard(0).may_fail, 0, "{info}");
    }
    let weak = cluster(before(), |it| it[1].filling.push(1));
    let text = Status::of(&weak, &mut Rates::default()).text();
    assert!(text.contains("1 more node may fail, but the controller survives"), "{text}");
}

#[test]
fn a_voter_that_its_leader_sees_lag_does_not_count() {
    let mut cluster = cluster(before(), |_| {});
    let load = CoreLoad::default();
    let status = json!({"core": 0, "load": load, "voters": {"0": {"lagging": [2]}}});
    cluster.conditions.entry(1).or_default().read_status(status.to_string().as_bytes());
    assert_eq!(cluster.shard(0).problems, ["node 2 is catching up"]);
    assert_eq!(cluster.shard(0).may_fail, 0);
}

#[test]
fn a_status_names_what_lacks_room_and_the_spare_for_a_node_that_is_down() {
    for (info, want) in [
        ("coracle_disk_nearly_full:1", "1 more node may fail\n"),
        ("coracle_disk_nearly_full:1", "the disk is nearly full on node 2"),
        ("coracle_disk_space:low", "the disk is full on node 2"),
        ("coracle_memory_full:1", "memory is full on node 2"),
    ] {
        let mut cluster = cluster(before(), |_| {});
        cluster.conditions.entry(2).or_default().read(&Info::new(info.as_bytes()));
        let text = Status::of(&cluster, &mut Rates::default()).text();
        assert!(text.contains(want), "{want}: {text}");
    }
    let cases: [(Edit, &str); 2] =
        [(|it| it[1].node = 0, "`node replace 2 4`"), (|it| it[3].node = 0, "`node remove 4`")];
    for (edit, want) in cases {
        let text = Status::of(&cluster(before(), edit), &mut Rates::default()).text();
        assert!(text.contains(want), "{want}: {text}");
    }
}

#[test]
fn a_plan_warns_of_a_zone_that_gets_a_majority() {
    let zoned = |zone: &str| Node { zone: Some(zone.to_owned()), ..Node::default() };
    let first = first_configuration((1..).zip(["a", "b", "c"].map(zoned)).collect());
    for (node, want) in [
        (zoned("c"), "afterwards 1 zone may fail"),
        (zoned("a"), "warning: the loss of zone a would stop shard 0 and the controller"),
        (Node::default(), "warning: no `zone` is set for node 4"),
    ] {
        let before = first.changed(&Change::Register { id: 4, node, cores: 1 }).expect("new");
        let text = planned(&before, &REPLACE, 0);
        assert!(
            text.contains(want) && text.contains("warning") == want.contains("warning"),
            "{text}"
        );
    }
}

/// Node 2 is down, so it reports none of this.
#[test]
fn a_node_shows_the_figures_that_it_reports() {
    let edit: Edit = |it| {
        (it[0].keys, it[0].data_bytes) = (7, 900);
        it[0].version = "1.2.3".to_owned();
        it[1].node = 0;
    };
    let status = Status::of(&cluster(before(), edit), &mut Rates::default());
    let figures = |id: &str| {
        json!(["version", "keys", "bytes"].map(|it| json!(status)["nodes"][id][it].clone()))
    };
    assert_eq!([figures("1"), figures("2")], [json!(["1.2.3", 7, 900]), json!([null, null, null])]);
    let words = status.text().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("up active 1 1 7 900 B 1.2.3 2 :0 down active - - - - -"), "{words}");
}

#[test]
fn only_bookkeeping_is_a_follow_up() {
    let mut restarted = before();
    restarted.nodes.get_mut(&1).expect("known").start = Some(Start { disk: 1, count: 2, nonce: 3 });
    assert!(is_follow_up(&before(), &restarted));
    let announces = |node| before().changed(&Change::Readdress { id: 1, node }).expect("valid");
    let node = || before().nodes[&1].clone();
    let moved = Node { host: "new".into(), plain_port: 7, core_port: 8, peer_port: 9, ..node() };
    assert!(is_follow_up(&before(), &announces(moved)));
    assert!(!is_follow_up(&before(), &announces(Node { zone: Some("a".into()), ..node() })));
    assert!(is_follow_up(&next(), &next().without_leaving()));
    let five = Configuration { replication_factor: 5.try_into().expect("a factor"), ..before() };
    assert!(!is_follow_up(&before(), &five));
    let auto = Change::Policy(coracle_control::Policy::Auto { timeout_seconds: 9 });
    for change in [REPLACE, Change::Remove(vec![4]), Change::Move { shard: 0, set: 1 }, auto] {
        assert!(!is_follow_up(&before(), &before().changed(&change).expect("valid")), "{change:?}");
    }
}

#[test]
fn a_plan_needs_live_nodes_with_room() {
    let cases: [(Edit, &str); 6] = [
        (|it| it[2].node = 0, "accepted"),
        (|it| it[3].resources.disk_free_bytes = Some(900), "accepted"),
        (|it| it[3].resources.disk_free_bytes = Some(899), "node 4 has too little disk"),
        (|it| it[3].resources.memory_free_bytes = Some(99), "node 4 has too little memory"),
        (|it| it[3].node = 0, "node 4 is down"),
        (|it| (it[0].node, it[2].node) = (0, 0), "its shards cannot move"),
    ];
    for (edit, want) in cases {
        let plan = Plan { change: Some(&REPLACE), cluster: cluster(before(), edit), next: &next() };
        let checked = plan.check_nodes().and_then(|()| plan.check_room());
        let got = checked.map_or_else(|error| error.what, |()| "accepted".to_owned());
        assert!(got.contains(want), "{want}: {got}");
    }
}

/// So many nodes, all active, and one shard with five replicas.
fn five_replicas_on(roles: &[Role]) -> Configuration {
    let nodes = (1..).zip(roles).map(|(id, &role)| (id, Node { role, ..Node::default() }));
    let first = first_configuration(nodes.collect());
    first.changed(&replicas(5)).expect("enough")
}

fn replicas(count: usize) -> Change {
    Change::Replicas { factor: count.try_into().expect("a factor"), recompute: false }
}

/// The plan's text on one line, while one node is down.
fn planned(before: &Configuration, change: &Change, down: u32) -> String {
    let report = CoreReport { forbids_founding: true, ..CoreReport::default() };
    let answer = |id| if id == down { Err(String::new()) } else { Ok(vec![report.clone()]) };
    let answers = before.nodes.keys().map(|&id| (id, answer(id))).collect();
    let (cluster, next) = (ClusterReport::new(before.clone(), answers), before.changed(change));
    let text = Plan { change: Some(change), cluster, next: &next.expect("possible") }.text();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_plan_warns_whenever_fewer_nodes_may_fail() {
    let after = |it: &Configuration, change| it.changed(&change).expect("possible");
    let join = |nodes: &[u32]| Change::Join([(9, nodes.to_vec())].into());
    let (five, six) = (five_replicas_on(&[Role::All; 5]), five_replicas_on(&[Role::All; 6]));
    let (three, manual) = (after(&six, replicas(3)), after(&five, join(&[1, 2, 3])));
    let spare = after(&five, Change::Register { id: 6, node: Node::default(), cores: 1 });
    let few = five_replicas_on(&[Role::All, Role::All, Role::All, Role::Kv, Role::Kv]);
    let (fewer, shrunk) = ("warning: nodes that may fail: 2 -> 1", "two failures stop shard 0");
    let with_node_6 = three.sets.iter().find(|it| it.1.contains(&6)).map(|it| *it.0).expect("one");
    for (before, change, down, want) in [
        (&five, replicas(3), 0, fewer),
        (&five, Change::Drain(vec![5]), 0, fewer),
        (&five, Change::Remove(vec![5]), 5, shrunk),
        (&spare, Change::Remove(vec![5]), 0, "`node add 6` restores the replicas"),
        (&manual, Change::Leave(vec![1]), 0, fewer),
        (&manual, Change::Move { shard: 0, set: 9 }, 0, fewer),
        (
            &three,
            Change::Move { shard: 0, set: with_node_6 },
            6,
            "warning: nodes that may fail: 1 -> 0",
        ),
        (&after(&few, replicas(3)), replicas(5), 0, "the controller survives only 1"),
    ] {
        let text = planned(before, &change, down);
        assert!(text.contains(want), "{change:?}: {text}");
    }
    for (before, change) in [
        (&three, replicas(5)),
        (&three, Change::Drain(vec![5, 6])),
        (&six, Change::Remove(vec![1])),
        (&spare, Change::Replace { old: 5, new: 6 }),
    ] {
        let text = planned(before, &change, 0);
        assert!(!text.contains("warning") && !text.contains("set"), "{change:?}: {text}");
    }
}

/// The keys take 100 bytes.
#[test]
fn a_whole_cluster_that_is_nearly_full_is_told_to_grow() {
    let text = |grouping, edit| {
        let report = cluster(Configuration { grouping, ..before() }, edit);
        Status::of(&report, &mut Rates::default()).text()
    };
    let tight: Edit = |it| it[1].resources.memory_free_bytes = Some(24);
    assert!(text(Grouping::Whole, tight).contains("free on node 2: raise 'maxmemory', or spread"));
    assert!(!text(Grouping::Founded, tight).contains("spread"));
    let roomy = text(Grouping::Whole, |it| it[1].resources.memory_free_bytes = Some(25));
    assert!(!roomy.contains("spread"), "{roomy}");
}
