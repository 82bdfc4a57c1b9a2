//! What is bounded is refused beyond its bound, with a retryable answer, and recovers.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::decode;
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreAddr, CoreConfig, ReadMode, Reply, Via};
use coracle_raft::{GroupId, Role};

use super::pipeline::together;

fn single(configure: fn(&mut CoreConfig)) -> Cluster {
    let options = ClusterOptions {
        nodes: 1,
        buckets: 1,
        groups: 1,
        tick_ms: 0,
        segment_bytes: 32 << 20,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::with_config(options, configure);
    cluster.wait_for_leaders();
    cluster
}

/// Reaching the memory budget refuses what adds data; deleting still works and makes room.
#[test]
fn a_full_memory_budget_refuses_what_adds_data() {
    let mut cluster = single(|config| config.memory_budget_bytes = 64 << 10);
    let at = addr(1, 0);
    // Longer ones stay in the log.
    let value = "x".repeat(60);
    let mut stored = 0;
    while cluster.call(at, &format!("SET k{stored} {value}")) == Reply::OK {
        stored += 1;
        assert!(stored < 500, "the budget is never reached");
    }
    assert!(stored > 300, "refused after {stored} values");
    for command in ["SET a b", "APPEND k0 x", "INCR n", "MSET a b", "SETRANGE k0 1 x", "SETNX a b"]
    {
        let got = show(&cluster.call(at, command));
        let want = "-OOM command not allowed when used memory > 'maxmemory', of which";
        assert!(got.starts_with(want), "{command}: {got}");
    }
    for command in ["GET k0", "EXPIRE k0 100", "PERSIST k0", "STRLEN k0"] {
        let got = show(&cluster.call(at, command));
        assert!(!got.starts_with('-'), "{command}: {got}");
    }
    for i in 0..stored {
        assert_eq!(show(&cluster.call(at, &format!("DEL k{i}"))), ":1");
    }
    assert_eq!(cluster.core(at).stats().memory_bytes, 0);
    assert_eq!(cluster.call(at, "SET a b"), Reply::OK);
}

/// Writes in flight are bounded in bytes; those that a core port refuses were not executed.
#[test]
fn writes_in_flight_are_bounded() {
    let mut cluster = single(|config| config.inflight_bytes_max = 10 << 20);
    let at = addr(1, 0);
    cluster.freeze_disk(1, true);
    let value = vec![b'v'; 1 << 20];
    let tokens: Vec<_> = (0..20)
        .map(|i| {
            let key = format!("k{i}");
            cluster.submit_as(
                at,
                Via::Core,
                ReadMode::Leader,
                None,
                &[b"SET", key.as_bytes(), &value],
            )
        })
        .collect();
    let refused = |cluster: &Cluster, token| {
        cluster
            .answer(token)
            .is_some_and(|reply| show(reply).starts_with("-TRYAGAIN server is overloaded"))
    };
    let count = tokens.iter().filter(|&&token| refused(&cluster, token)).count();
    assert_eq!(count, 11, "nine of a little more than 1 MiB fit in 10 MiB");
    cluster.freeze_disk(1, false);
    cluster.run(100);
    for (i, token) in tokens.into_iter().enumerate() {
        let done = cluster.wait(token) == Reply::OK;
        let exists = cluster.call(at, &format!("EXISTS k{i}"));
        assert_eq!(exists, Reply::Integer(i64::from(done)), "k{i}");
    }
    assert_eq!(cluster.core(at).stats().uncommitted_bytes, 0);
}

/// On the plain port they wait for room in their order.
#[test]
fn writes_beyond_the_bound_wait() {
    let options =
        ClusterOptions { groups: 1, segment_bytes: 32 << 20, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.inflight_bytes_max = 10 << 20);
    cluster.wait_for_log_time();
    let leader = cluster.leader(0).expect("a leader");
    for at in [leader, addr(leader.node.get() % 3 + 1, 0)] {
        cluster.call(leader, "DEL n");
        let value = vec![b'v'; 3 << 20];
        let fillers = [0, 1, 2].map(|_| cluster.submit(leader, &[b"SET", b"other", &value]));
        let long = [&b"MSET"[..], b"n", b"10", b"{n}long", &value];
        let commands = [&long[..], &[b"INCR", b"n"], &[b"GET", b"n"]];
        let commands = commands.map(|args| decode(args, cluster.wall()).unwrap()).to_vec();
        let refused = cluster.core(leader).stats().refused_overload;
        (1..=3).for_each(|node| cluster.freeze_disk(node, true));
        let tokens = together(&mut cluster, at, commands);
        cluster.run(50);
        assert!(cluster.core(leader).stats().refused_overload > refused, "{at}");
        (1..=3).for_each(|node| cluster.freeze_disk(node, false));
        let replies: Vec<_> = tokens.into_iter().map(|it| show(&cluster.wait(it))).collect();
        assert_eq!(replies, ["+OK", ":11", "$11"], "{at}");
        fillers.into_iter().for_each(|token| assert_eq!(cluster.wait(token), Reply::OK));
    }
}

/// Not all of them: what waits is memory of the clients, who would be closed for it.
#[test]
fn writes_that_wait_for_room_are_bounded() {
    let mut cluster = single(|config| config.inflight_bytes_max = 10 << 20);
    cluster.freeze_disk(1, true);
    let value = vec![b'v'; 3 << 20];
    let tokens: Vec<_> =
        (0..12).map(|_| cluster.submit(addr(1, 0), &[b"SET", b"k", &value])).collect();
    cluster.freeze_disk(1, false);
    let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
    let (done, refused) = replies.split_at(8);
    assert_eq!(done, ["+OK"; 8], "three are in flight, and five fit in 16 MiB");
    assert!(
        refused.iter().all(|it| it.starts_with("-TRYAGAIN server is overloaded")),
        "{refused:?}"
    );
}

#[test]
fn reads_beyond_the_bound_wait() {
    let options = ClusterOptions { groups: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.reads_max = 1);
    cluster.wait_for_log_time();
    let leader = cluster.leader(0).expect("a leader");
    let reads = vec![decode(&[b"GET", b"k"], cluster.wall()).unwrap(); 5];
    for token in together(&mut cluster, leader, reads) {
        assert_eq!(cluster.wait(token), Reply::Null, "one after the other");
    }
}

/// What others are asked for is bounded by the bytes of their answers too.
#[test]
fn forwarded_reads_are_bounded() {
    let options =
        ClusterOptions { groups: 1, segment_bytes: 32 << 20, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.inflight_bytes_max = 10 << 20);
    cluster.wait_for_leaders();
    let leader = cluster.leader(0).expect("a leader");
    let token = cluster.submit(leader, &[b"SET", b"k", &vec![b'v'; 3 << 20]]);
    assert_eq!(cluster.wait(token), Reply::OK);
    cluster.assert_replicas_agree();
    let at = addr(leader.node.get() % 3 + 1, 0);
    // A follower that can would read by itself.
    cluster.set_disk_space(at.node.get(), coracle_engine::DiskSpace::Out);
    for _ in 0..2 {
        let before = cluster.core(at).stats().forwarded;
        let tokens: Vec<_> = (0..8).map(|_| cluster.submit(at, &[b"GET", b"k"])).collect();
        for token in tokens {
            assert!(cluster.wait(token).bytes() > 3 << 20, "the others wait");
        }
        let forwarded = cluster.core(at).stats().forwarded - before;
        assert!(forwarded >= 8 + 4, "only four of 3 MiB begin within 10 MiB: {forwarded}");
    }
}

/// Without a leader commands wait, in bounded number, and are then refused as not executed.
#[test]
fn parked_commands_are_bounded_in_number_and_time() {
    let configure: fn(&mut CoreConfig) = |config| {
        config.parked_max = 10;
        config.forward_timeout_ticks = 30;
    };
    let mut cluster = Cluster::with_config(ClusterOptions::default(), configure);
    cluster.wait_for_leaders();
    cluster.kill(2);
    cluster.kill(3);
    cluster.run(2000);
    let at = addr(1, 0);
    let tokens: Vec<_> = (0..15).map(|_| cluster.submit(at, &[b"INCR", b"n"])).collect();
    let answered = tokens.iter().filter(|&&token| cluster.answer(token).is_some()).count();
    assert_eq!(answered, 5, "ten of fifteen may wait");
    for token in tokens {
        assert_eq!(show(&cluster.wait(token)), "-CLUSTERDOWN Hash slot not served");
    }
    assert_eq!(cluster.core(at).stats().parked, 0);
    cluster.start(2);
    cluster.start(3);
    assert_eq!(cluster.call(at, "GET n"), Reply::Null, "none of them was executed");
}

fn leads(cluster: &Cluster, at: CoreAddr) -> bool {
    let status = cluster.core(at).group_status(GroupId::new(0));
    status.is_some_and(|status| status.role == Role::Leader)
}

/// A cluster with a new leader whose quorum hears it, but cannot write: it confirms no read, for as
/// long as that lasts. Commands may take 60 ticks, of ten steps each.
fn leader_that_confirms_nothing() -> (Cluster, CoreAddr) {
    let options = ClusterOptions { groups: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.forward_timeout_ticks = 60);
    cluster.wait_for_leaders();
    // To another one and back: the preferred leader keeps the leadership.
    let next = cluster.leader(0).expect("a leader");
    let other = addr(next.node.get() % 3 + 1, 0);
    assert!(cluster.core_mut(next).transfer_leadership(GroupId::new(0), other.node));
    assert!(cluster.run_until(200, |cluster| leads(cluster, other)), "the leadership moves");
    assert!(cluster.run_until(4000, |cluster| leads(cluster, next)), "and comes back");
    let followers = (1..=3).filter(|&node| node != next.node.get());
    followers.for_each(|node| cluster.freeze_disk(node, true));
    (cluster, next)
}

#[test]
fn reads_that_nobody_can_confirm_are_refused_in_time() {
    let (mut cluster, leader) = leader_that_confirms_nothing();
    let token = cluster.submit(leader, &[b"GET", b"k"]);
    cluster.run(400);
    assert_eq!(cluster.answer(token), None, "nothing of its term is committed");
    cluster.run(400);
    assert!(show(cluster.answer(token).expect("answered")).starts_with("-TRYAGAIN"));
    assert!(leads(&cluster, leader), "it goes on leading");
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    assert_eq!(cluster.call(leader, "GET k"), Reply::Null);
}

/// A read goes to the leader again when the link to it breaks, but not for ever.
#[test]
fn reads_are_given_up_although_links_come_and_go() {
    let (mut cluster, leader) = leader_that_confirms_nothing();
    let at = addr(leader.node.get() % 3 + 1, 0);
    let token = cluster.submit(at, &[b"GET", b"k"]);
    for _ in 0..2 {
        assert!(!cluster.run_until(550, |cluster| cluster.answer(token).is_some()), "it waits");
        cluster.cut(at.node.get(), leader.node.get());
        cluster.heal();
    }
    cluster.run(20);
    assert!(show(cluster.answer(token).expect("answered")).starts_with("-TRYAGAIN"));
}

/// Writes wait while a leader hands over. Those beyond the bound got `CLUSTERDOWN`.
#[test]
fn a_shard_with_a_leader_is_never_called_down() {
    let options = ClusterOptions { groups: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.parked_max = 2);
    cluster.wait_for_leaders();
    cluster.run(300);
    let at = cluster.leader(0).unwrap();
    let next = addr(at.node.get() % 3 + 1, 0).node;
    assert!(cluster.core_mut(at).transfer_leadership(GroupId::new(0), next));
    let tokens: Vec<_> = (0..5).map(|_| cluster.submit(at, &[b"SET", b"k", b"v"])).collect();
    for token in tokens {
        assert_eq!(cluster.wait(token), Reply::OK);
    }
}
