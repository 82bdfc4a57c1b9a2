//! Expiry is decided by the log: punctual, linearizable, the same on every replica.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::{decode, transaction};
use coracle_engine::testing::{addr, show};
use coracle_engine::{ReadMode, Reply, Via};
use coracle_raft::GroupId;

fn cluster(groups: u32) -> Cluster {
    let options = ClusterOptions { groups, tick_ms: 0, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.wait_for_leaders();
    cluster.wait_for_log_time();
    cluster
}

/// The answer to a command at any node.
fn ask(cluster: &mut Cluster, node: u32, command: &str) -> String {
    show(&cluster.call(addr(node, 0), command))
}

/// Keys leave the memory of every replica at the same entry, with writes and without.
#[test]
fn expiry_is_identical_on_all_replicas() {
    let mut cluster = cluster(4);
    for i in 0..400 {
        let ttl = 10 + i * 7 % 500;
        let reply = cluster.call(addr(1 + i % 3, 0), &format!("SET k{i} v{i} PX {ttl}"));
        assert_eq!(reply, Reply::OK);
        if i % 10 == 0 {
            cluster.advance_wall(13);
            cluster.assert_replicas_agree();
        }
    }
    cluster.advance_wall(1000);
    // Nobody writes or reads: the leaders move the log clocks.
    let empty = |cluster: &Cluster| (1..=3).all(|n| cluster.core(addr(n, 0)).keys_hosted() == 0);
    assert!(cluster.run_until(1000, empty), "keys past their time stay in memory");
    cluster.assert_replicas_agree();
}

/// A read after a key's time does not see it, even before any entry carries that time;
/// nor does a read on a follower.
#[test]
fn reads_see_no_key_past_its_time() {
    for read_mode in [ReadMode::Leader, ReadMode::AnyReplica] {
        let mut cluster = cluster(1);
        for node in 1..=3 {
            let at = addr(node, 0);
            assert_eq!(cluster.call(at, "SET k v PX 1000"), Reply::OK);
            cluster.advance_wall(1_000);
            let args: &[&[u8]] = &[b"GET", b"k"];
            let token = cluster.submit_as(at, Via::Plain, read_mode, None, args);
            assert_eq!(show(&cluster.wait(token)), "$v", "{read_mode:?}");
            cluster.advance_wall(1);
            let token = cluster.submit_as(at, Via::Plain, read_mode, None, args);
            assert_eq!(show(&cluster.wait(token)), "_", "{read_mode:?}");
            // Once gone it stays gone, also for a reader whose clock is behind.
            assert_eq!(cluster.call(at, "SET k w NX"), Reply::OK);
        }
    }
}

/// Without keys that are due no clock entries are written: an idle group stays idle.
#[test]
fn idle_groups_write_nothing() {
    let options = ClusterOptions { groups: 1, tick_ms: 0, ..ClusterOptions::default() };
    let mut cluster = Cluster::with_config(options, |config| config.check_interval_ticks = 0);
    cluster.wait_for_log_time();
    // Log time may have begun before the clocks were compared, which one entry mends later.
    cluster.advance_wall(1_000_000);
    cluster.run(1000);
    assert_eq!(cluster.call(addr(1, 0), "SET k v EX 1000"), Reply::OK);
    cluster.run(200);
    let last =
        |cluster: &Cluster| cluster.core(addr(1, 0)).group_status(GroupId::new(0)).unwrap().last;
    let before = last(&cluster);
    cluster.advance_wall(1_000_000);
    cluster.run(1000);
    assert_eq!(last(&cluster), before);
    cluster.advance_wall(1);
    cluster.run(1000);
    assert_eq!(last(&cluster), before.next(), "one clock entry removes it");
    assert_eq!(cluster.core(addr(1, 0)).keys_hosted(), 0);
}

/// A node whose clock is wrong takes a command: neither the clock nor the way there counts.
#[test]
fn a_wrong_clock_does_not_shorten_a_time_to_live() {
    let mut cluster = cluster(4);
    for (round, ahead) in [-3_000, 3_000, -7_200_000, 7_200_000].into_iter().enumerate() {
        for node in 1..=3 {
            cluster.set_clock(node, ahead);
            for lock in 0..8 {
                let lock = format!("lock{round}.{node}.{lock}");
                let take = format!("SET {lock} me NX PX 2000");
                assert_eq!(ask(&mut cluster, node, &take), "+OK", "{ahead} ms");
                cluster.advance_wall(2_000);
                assert_eq!(ask(&mut cluster, node % 3 + 1, &take), "_", "{ahead} ms");
                cluster.advance_wall(1);
                assert_eq!(ask(&mut cluster, node, &take), "+OK", "{ahead} ms");
            }
            cluster.set_clock(node, 0);
        }
    }
    cluster.assert_replicas_agree();
}

/// All clocks are two hours ahead, and then put right: keys live as long as they are told to, and
/// those with a Unix time until then.
#[test]
fn the_wall_clock_may_be_set() {
    let mut cluster = cluster(1);
    let hour = 3_600_000;
    (1..=3).for_each(|node| cluster.set_clock(node, 2 * hour));
    cluster.run(2_000);
    assert_eq!(ask(&mut cluster, 1, "SET a v EX 60"), "+OK");
    let at = cluster.wall().0 + 3 * 3_600_000;
    assert_eq!(ask(&mut cluster, 1, &format!("SET b v PXAT {at}")), "+OK");
    assert_eq!(ask(&mut cluster, 1, "TTL b"), ":3600");
    (1..=3).for_each(|node| cluster.set_clock(node, 0));
    cluster.run(2_000);
    assert_eq!(ask(&mut cluster, 2, "TTL a"), ":60");
    assert_eq!(ask(&mut cluster, 2, "TTL b"), ":10800");
    assert_eq!(ask(&mut cluster, 2, "SET c v EX 3600"), "+OK");
    assert_eq!(ask(&mut cluster, 2, "TTL c"), ":3600");
    let unix = (cluster.wall().0 + 3_600_000) / 1000;
    assert_eq!(ask(&mut cluster, 3, "EXPIRETIME c"), format!(":{unix}"));
    cluster.assert_replicas_agree();
}

/// A clock that goes back brings no key back that was gone.
#[test]
fn the_dead_stay_dead() {
    let mut cluster = cluster(1);
    for key in 0..3_000 {
        let at = cluster.wall().0 + 1_000;
        cluster.submit(
            addr(1, 0),
            &[b"SET", format!("k{key}").as_bytes(), b"v", b"PXAT", at.to_string().as_bytes()],
        );
    }
    cluster.assert_replicas_agree();
    cluster.advance_wall(1_000);
    assert_eq!(ask(&mut cluster, 1, "GET k2999"), "_");
    (1..=3).for_each(|node| cluster.set_clock(node, -60_000));
    for _ in 0..100 {
        cluster.run(50);
        assert_eq!(ask(&mut cluster, 1, "GET k2999"), "_");
    }
    let at = cluster.wall().0 - 30_000;
    assert_eq!(ask(&mut cluster, 1, &format!("SET new v PXAT {at}")), "+OK");
    assert_eq!(ask(&mut cluster, 1, "TTL new"), ":30", "by the clock of the majority");
    cluster.assert_replicas_agree();
}

/// The next leader goes on with the time of the last one, though nothing was written since.
#[test]
fn time_goes_on_with_the_next_leader() {
    let mut cluster = cluster(1);
    assert_eq!(ask(&mut cluster, 1, "SET k v EX 100"), "+OK");
    for left in [80, 60, 40] {
        cluster.advance_wall(19_500);
        // The leader tells the others what time it is.
        cluster.run(500);
        let leader = cluster.leader(0).unwrap().node.get();
        cluster.kill(leader);
        cluster.advance_wall(500);
        let next = leader % 3 + 1;
        assert_eq!(ask(&mut cluster, next, "TTL k"), format!(":{left}"));
        cluster.start(leader);
        cluster.wait_for_leaders();
        cluster.run(500);
    }
}

/// All nodes are down for 40 s; then their clocks are so many milliseconds ahead.
fn restart_all(cluster: &mut Cluster, clocks: [i64; 3]) {
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.advance_wall(40_000);
    (1..=3).for_each(|node| cluster.set_clock(node, clocks[node as usize - 1]));
    (1..=3).for_each(|node| cluster.start(node));
    cluster.wait_for_leaders();
    cluster.run(1_000);
}

/// If all nodes were down, the clocks on which a majority agrees say for how long; if there are
/// none, no time has passed.
#[test]
fn a_majority_of_clocks_measures_how_long_all_were_down() {
    let cases: [(&str, [i64; 3], &str); 4] = [
        ("all are right", [0, 0, 0], ":60"),
        ("one is wrong", [0, -9_000_000, 0], ":60"),
        ("nobody agrees", [0, -9_000_000, 9_000_000], ":100"),
        ("all went back", [-3_600_000; 3], ":100"),
    ];
    for (name, clocks, want) in cases {
        let mut cluster = cluster(1);
        assert_eq!(ask(&mut cluster, 1, "SET k v EX 100"), "+OK");
        cluster.run(500);
        restart_all(&mut cluster, clocks);
        assert_eq!(ask(&mut cluster, 2, "TTL k"), want, "{name}");
    }
}

/// Commands wait until the new leader has measured the outage. Otherwise they would see an expired
/// key, and what they add to it would expire with it.
#[test]
fn the_first_command_after_an_outage_sees_no_expired_key() {
    let cases = [
        ("GET k", ReadMode::Leader, "_"),
        ("GET k", ReadMode::AnyReplica, "_"),
        ("TTL k", ReadMode::Leader, ":-2"),
        ("INCR k", ReadMode::Leader, ":1"),
        ("SETNX k new", ReadMode::Leader, ":1"),
    ];
    let mut wrong = Vec::new();
    for (command, read_mode, want) in cases {
        for node in 1..=3 {
            let mut cluster = cluster(1);
            assert_eq!(ask(&mut cluster, 1, "SET k 7 EX 10"), "+OK");
            cluster.run(500);
            (1..=3).for_each(|node| cluster.kill(node));
            cluster.advance_wall(40_000);
            (1..=3).for_each(|node| cluster.start(node));
            let args: Vec<_> = command.split(' ').map(str::as_bytes).collect();
            let token = cluster.submit_as(addr(node, 0), Via::Plain, read_mode, None, &args);
            let got = show(&cluster.wait(token));
            if got != want {
                wrong.push(format!("{command}, {read_mode:?}, node {node}: {got}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Time that has passed while nobody could measure it does not count later either: a second outage
/// is not measured by what the clocks showed before the first.
#[test]
fn an_outage_that_was_not_measured_is_not_made_up_for() {
    let mut cluster = cluster(1);
    restart_all(&mut cluster, [0, -9_000_000, 9_000_000]);
    assert_eq!(ask(&mut cluster, 1, "SET k v EX 100"), "+OK");
    restart_all(&mut cluster, [0; 3]);
    assert_eq!(ask(&mut cluster, 2, "TTL k"), ":100");
    // They agree again, so the next one counts.
    cluster.run(1_000);
    restart_all(&mut cluster, [0; 3]);
    assert_eq!(ask(&mut cluster, 3, "TTL k"), ":60");
}

/// A leader that was not told the time of the last one does not go on with that of an earlier one,
/// which may be ahead.
#[test]
fn a_later_leader_is_not_overtaken_by_the_time_of_an_earlier_one() {
    let mut cluster = cluster(1);
    let first = cluster.leader(0).unwrap().node.get();
    let [second, third] = [first % 3 + 1, (first + 1) % 3 + 1];
    // The first leader, cut off, goes on counting. The others have lost what they knew of time,
    // and no clocks that could tell them.
    cluster.isolate(first);
    [second, third].iter().for_each(|&node| cluster.kill(node));
    cluster.advance_wall(40_000);
    cluster.set_clock(second, -9_000_000);
    [second, third].iter().for_each(|&node| cluster.start(node));
    let other = |c: &Cluster| c.leader(0).is_some_and(|at| at.node.get() != first);
    assert!(cluster.run_until(20_000, other), "nobody else leads");
    cluster.run(1_000);
    assert_eq!(ask(&mut cluster, second, "SET lock me NX EX 100"), "+OK");
    cluster.heal();
    cluster.run(2_000);
    for _ in 0..3 {
        let leader = cluster.leader(0).unwrap().node.get();
        assert_eq!(ask(&mut cluster, leader, "TTL lock"), ":100");
        cluster.kill(leader);
        let other = |c: &Cluster| c.leader(0).is_some_and(|at| at.node.get() != leader);
        assert!(cluster.run_until(20_000, other), "nobody else leads");
        cluster.start(leader);
        cluster.run(1_000);
    }
}

/// The very first key of a new group has its time to live in log time already.
#[test]
fn log_time_begins_with_the_first_write() {
    let options = ClusterOptions { nodes: 1, groups: 1, tick_ms: 0, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options);
    cluster.set_clock(1, 3_600_000);
    let id = GroupId::new(0);
    let leads = |c: &Cluster| c.core(addr(1, 0)).group_status(id).unwrap().leader.is_some();
    assert!(cluster.run_until(10_000, leads));
    assert_eq!(ask(&mut cluster, 1, "SET k v EX 60"), "+OK");
    cluster.set_clock(1, 0);
    cluster.run(1_000);
    assert_eq!(ask(&mut cluster, 1, "TTL k"), ":60");
}

/// Time passes for a transaction like for single commands.
#[test]
fn transactions_see_the_time() {
    let mut cluster = cluster(1);
    assert_eq!(ask(&mut cluster, 1, "SET {k}a v EX 100"), "+OK");
    cluster.advance_wall(40_000);
    let at = cluster.wall();
    let commands: [&[&[u8]]; 3] =
        [&[b"TTL", b"{k}a"], &[b"SET", b"{k}b", b"v", b"EX", b"7"], &[b"TTL", b"{k}b"]];
    let commands = commands.map(|words| decode(words, at).unwrap());
    let exec = transaction(&[], &commands, at);
    let (via, read_mode) = (Via::Plain, ReadMode::Leader);
    let token = cluster.submit_all(addr(2, 0), via, read_mode, None, vec![exec])[0];
    assert_eq!(show(&cluster.wait(token)), "[:60 +OK :7]");
    cluster.advance_wall(60_001);
    assert_eq!(ask(&mut cluster, 1, "EXISTS {k}a {k}b"), ":0");
}

/// In a group where nothing has told the time for long, a key that is to live until a moment of the
/// past is gone before the next command of the same pipeline.
#[test]
fn a_unix_time_of_the_past_ends_a_key_at_once() {
    let mut cluster = cluster(1);
    cluster.advance_wall(10_000);
    let past = (cluster.wall().0 - 1_000).to_string();
    for (key, last, want) in [("a", "APPEND", ":1"), ("b", "SETNX", ":1")] {
        let commands: [&[&str]; 3] =
            [&["SET", key, "old"], &["PEXPIREAT", key, &past], &[last, key, "x"]];
        let tokens = commands.map(|words| {
            let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
            cluster.submit(addr(1, 0), &words)
        });
        let answers = tokens.map(|token| show(&cluster.wait(token)));
        assert_eq!(answers, ["+OK", ":1", want], "{last}");
        cluster.run(1_000);
        assert_eq!(ask(&mut cluster, 2, &format!("GET {key}")), "$x", "{last}");
    }
}

/// A cluster that is started with clocks that do not agree: they measure no outage, also not once
/// they are put right while all nodes are down.
#[test]
fn clocks_that_never_agreed_measure_nothing() {
    let mut cluster =
        Cluster::new(ClusterOptions { groups: 1, tick_ms: 0, ..ClusterOptions::default() });
    (1..=3).for_each(|node| cluster.set_clock(node, -600_000 * i64::from(node)));
    cluster.wait_for_leaders();
    cluster.wait_for_log_time();
    assert_eq!(ask(&mut cluster, 1, "SET k v EX 100"), "+OK");
    cluster.run(500);
    restart_all(&mut cluster, [0; 3]);
    assert_eq!(ask(&mut cluster, 2, "TTL k"), ":100");
}

/// Clocks that agree may still differ a little, and other ones may measure the end of an outage
/// than its beginning.
#[test]
fn small_differences_between_clocks_cost_no_time() {
    for late in 1..=3 {
        let mut cluster = cluster(1);
        cluster.set_clock(late, -400);
        cluster.kill(late % 3 + 1);
        cluster.wait_for_leaders();
        cluster.run(2_000);
        assert_eq!(ask(&mut cluster, late, "SET k v EX 100"), "+OK");
        cluster.run(500);
        [late, (late + 1) % 3 + 1].iter().for_each(|&node| cluster.kill(node));
        cluster.advance_wall(40_000);
        (1..=3).filter(|&node| node != late).for_each(|node| cluster.start(node));
        cluster.wait_for_leaders();
        cluster.run(1_000);
        let left = ask(&mut cluster, late % 3 + 1, "PTTL k")[1..].parse::<u64>().unwrap();
        assert!((60_000..61_000).contains(&left), "{left} ms, node {late} is late");
    }
}

/// An idle group writes down what time it is with each check: when all nodes were down and nobody
/// knows for how long, no more than that is missing.
#[test]
fn checks_write_down_the_time() {
    let mut cluster = cluster(1);
    assert_eq!(ask(&mut cluster, 1, "SET k v EX 100"), "+OK");
    cluster.advance_wall(30_000);
    (1..=3).for_each(|node| cluster.core_mut(addr(node, 0)).check_soon());
    cluster.run(1_000);
    restart_all(&mut cluster, [0, -9_000_000, 9_000_000]);
    assert_eq!(ask(&mut cluster, 2, "TTL k"), ":70");
}
