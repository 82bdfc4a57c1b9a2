//! Scripts that wait for their keys, and the time that they are told.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::Reply;
use coracle_engine::testing::{
    StepLimits, TreeLimits, addr, set_step_limits, set_tree_limits, show,
};

use crate::cross_shard::{A, A2, B, C, assert_nothing_is_left, call, cluster_of, shard_of, total};
use crate::passes::{begin, script};

const WALK: &str = "GET k0;GET $;UNTIL end";

/// Node 4 has no replica.
fn cluster_with(limits: fn()) -> Cluster {
    limits();
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    cluster
}

fn usual() {}

fn small_steps() {
    let (changed, searched, piece_bytes) = (10_000, 100_000, 4096);
    set_step_limits(Some(StepLimits { changed, searched, keys: 50, piece_items: 64, piece_bytes }));
}

fn remote_collections() {
    set_tree_limits(Some(TreeLimits { leaf_bytes: 256, children: 8, fetch_bytes: 0 }));
}

fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

fn make_chain(cluster: &mut Cluster, links: usize) {
    let chain = words(links, |link| format!("k{link} k{}", link + 1));
    assert_eq!(call(cluster, 1, &format!("MSET {chain} k{links} end")), "+OK");
    cluster.run(50);
}

#[test]
fn a_script_follows_a_long_chain_in_few_runs_through_any_node() {
    for limits in [usual, small_steps] {
        let mut cluster = cluster_with(limits);
        make_chain(&mut cluster, 400);
        for node in 1..=4 {
            cluster.take_job_counts();
            let reply = script(&mut cluster, node, &format!("{WALK};INCR {A}"), &[]);
            assert!(reply.ends_with(&format!(" $k400 $end :{node}]")), "{reply}");
            let (begun, _) = cluster.take_job_counts();
            assert!(begun < 15, "{begun} runs through node {node}");
        }
        assert_nothing_is_left(&mut cluster);
    }
}

#[test]
fn a_wait_for_an_own_replica_takes_no_round() {
    for limits in [usual, small_steps] {
        let mut cluster = cluster_with(limits);
        make_chain(&mut cluster, 400);
        let before = total(&cluster, |it| it.reads_served);
        script(&mut cluster, 2, WALK, &[]);
        let reads = total(&cluster, |it| it.reads_served) - before;
        assert!(reads < 40, "{reads} reads");
    }
}

#[test]
fn listed_keys_are_read_ahead() {
    for limits in [usual, small_steps] {
        let mut cluster = cluster_with(limits);
        call(&mut cluster, 1, &format!("RPUSH ids {}", words(1500, |id| format!("{id}"))));
        call(&mut cluster, 1, &format!("MSET {}", words(1500, |id| format!("item:{id} {id}"))));
        cluster.take_job_counts();
        let reply = script(&mut cluster, 4, "LRANGE ids 0 -1;EACH item:", &[]);
        assert!(reply.ends_with(&format!("] {}]", words(1500, |id| format!("${id}")))), "{reply}");
        let (begun, continued) = cluster.take_job_counts();
        assert!(begun + continued < 15, "{begun} runs and {continued} waits");
    }
}

#[test]
fn loops_on_remote_collections_end_after_few_rounds() {
    let mut cluster = cluster_with(remote_collections);
    call(&mut cluster, 1, &format!("RPUSH queue {}", words(3000, |id| format!("{id}"))));
    for (body, end, jobs_max) in [
        ("LPOP queue;UNTIL 999", "$998 $999]", 20),
        ("RPOPLPUSH queue queue;UNTIL 2000", "$2000]", 80),
    ] {
        cluster.take_job_counts();
        let reply = script(&mut cluster, 4, body, &["queue"]);
        assert!(reply.ends_with(end), "{reply}");
        let (begun, continued) = cluster.take_job_counts();
        assert!(begun + continued < jobs_max, "{body}: {begun} runs and {continued} waits");
    }
    assert_eq!(script(&mut cluster, 1, "LLEN queue;LINDEX queue 0", &[]), "[:2000 $2000]");
    assert_nothing_is_left(&mut cluster);
}

/// They share a batch, which guesses first. With a missing list, the loop has no end.
#[test]
fn a_guess_that_runs_in_circles_is_interrupted() {
    let mut cluster = cluster_with(usual);
    call(&mut cluster, 1, "RPUSH ring a b c");
    let tokens = [0; 2].map(|_| begin(&mut cluster, 4, "RPOPLPUSH ring ring;UNTIL b", &[A]));
    let mut replies = tokens.map(|token| show(&cluster.wait(token)));
    replies.sort();
    assert_eq!(replies, ["[$a $c $b]", "[$c $b]"]);
}

/// Runs a script through node 4 that follows `A` to `B`. At some moment `A` comes to name `C`, and
/// `B` is deleted. Returns the replies.
fn beside_a_change(body: &str) -> Vec<String> {
    let mut cluster = cluster_with(usual);
    let reply = |delay| {
        call(&mut cluster, 1, &format!("MSET {A} {B} {B} end {C} end"));
        cluster.run(20);
        let token = begin(&mut cluster, 4, body, &[]);
        cluster.run(delay);
        cluster.pause(4, true);
        call(&mut cluster, 1, &format!("SET {A} {C}"));
        call(&mut cluster, 1, &format!("DEL {B}"));
        cluster.pause(4, false);
        show(&cluster.wait(token))
    };
    (0..16).step_by(2).map(reply).collect()
}

#[test]
pub(super) fn an_error_counts_only_if_the_keys_still_hold() {
    for reply in beside_a_change(&format!("GET {A};GET $;NEED")) {
        assert!(reply.ends_with(" $end]"), "stale: {reply}");
    }
}

#[test]
pub(super) fn a_key_that_was_waited_for_is_a_condition() {
    for reply in beside_a_change(&format!("GET {A};GET $;SET {A2} $")) {
        assert!(reply.ends_with(" $end +OK]"), "stale: {reply}");
    }
}

#[test]
fn a_loop_on_keys_of_different_moments_is_interrupted() {
    for reply in beside_a_change(&format!("GET {A};GET $;UNTIL end")) {
        assert!(reply.ends_with(" $end]"), "{reply}");
    }
}

#[test]
fn a_script_that_is_long_by_itself_is_interrupted_once() {
    let mut cluster = cluster_with(usual);
    let body = format!("GET {A};INCRBYFLOAT {B} 1;UNTIL 60000");
    assert!(script(&mut cluster, 4, &body, &[A, B]).ends_with("$59999 $60000]"));
    assert_eq!(cluster.take_job_counts(), (2, 0));
    assert_eq!(call(&mut cluster, 1, &format!("GET {B}")), "$60000");
}

#[test]
pub(super) fn others_pass_a_script_that_waits_for_a_lost_shard() {
    let mut cluster = cluster_with(usual);
    cluster.decline_scripts();
    let leader = |key| cluster.leader(shard_of(&cluster, key)).unwrap().node.get();
    let (healthy, doomed) = (leader(A), leader(B));
    assert_ne!(healthy, doomed);
    cluster.pause(doomed, true);
    let waiting = begin(&mut cluster, 4, &format!("INCR {A};INCR {B}"), &[A]);
    cluster.run(30);
    // Node 4 hears of no new leader while this one is only cut off from it.
    cluster.cut(4, doomed);
    cluster.pause(doomed, false);
    let other = begin(&mut cluster, 4, &format!("INCR {A}"), &[A]);
    assert!(cluster.run_until(150, |it| it.answer(other).is_some()), "held up");
    cluster.heal();
    assert_eq!([other, waiting].map(|token| show(&cluster.wait(token))), ["[:1]", "[:2 :1]"]);
    assert_nothing_is_left(&mut cluster);
}

fn micros(time: &Reply) -> u64 {
    let text = show(time).replace(['[', ']', '$'], "");
    text.split(' ').fold(0, |sum, part| sum * 1_000_000 + part.parse::<u64>().unwrap())
}

#[test]
pub(super) fn scripts_on_one_key_are_told_rising_times() {
    for limits in [usual, small_steps] {
        let mut cluster = cluster_with(limits);
        make_chain(&mut cluster, 60);
        let bodies = [format!("TIME;INCR {B}"), format!("TIME;{WALK};INCR {B}")];
        let mut tokens = Vec::new();
        for turn in 0..40 {
            let (node, body) = (1 + turn % 4, &bodies[usize::from(turn % 9 == 0)]);
            tokens.push(begin(&mut cluster, node, body, &[B][..turn as usize % 5 / 4]));
            cluster.run(7);
        }
        let told = |token| match cluster.wait(token) {
            Reply::Array(all) => (show(&all[all.len() - 1])[1..].parse().unwrap(), micros(&all[0])),
            other => panic!("{other:?}"),
        };
        let mut all: Vec<(u32, u64)> = tokens.into_iter().map(told).collect();
        all.sort_unstable();
        assert!(all.is_sorted_by(|a, b| a.1 < b.1), "time goes back: {all:?}");
    }
}

/// Each node begins at a random microsecond, so only the told times order these scripts. They were
/// lost when the leader stamped the entry.
#[test]
pub(super) fn time_rises_within_a_millisecond_too() {
    for body in [format!("TIME;INCR {B}"), format!("TIME;INCR {A};INCR {B}")] {
        let options = ClusterOptions { tick_steps: 200, ..ClusterOptions::default() };
        let mut cluster = Cluster::new(options);
        cluster.configuration();
        cluster.run(6000);
        let told = |turn: u32| {
            let token = begin(&mut cluster, 1 + turn % 3, &body, &[]);
            let Reply::Array(all) = cluster.wait(token) else { panic!("it has failed") };
            micros(&all[0])
        };
        let all: Vec<u64> = (0..40).map(told).collect();
        assert!(all.is_sorted_by(|a, b| a < b), "time goes back: {all:?}");
        assert!(all.windows(2).any(|pair| pair[0] / 1000 == pair[1] / 1000), "{all:?}");
    }
}

#[test]
fn a_script_sees_no_plain_write_from_its_future_nor_the_wrong_clock_of_its_node() {
    let mut cluster = cluster_with(usual);
    make_chain(&mut cluster, 60);
    cluster.set_clock(4, 3_600_000);
    cluster.run(300);
    let token = begin(&mut cluster, 4, &format!("TIME;{WALK};GET {B}"), &[]);
    cluster.run(100);
    let written_ms = cluster.wall().0;
    cluster.call(addr(1, 0), &format!("SET {B} late"));
    let Reply::Array(all) = cluster.wait(token) else { panic!("it has failed") };
    assert_eq!(show(&all[all.len() - 1]), "$late");
    assert!((written_ms..=cluster.wall().0).contains(&(micros(&all[0]) / 1000)));
}

/// It fails on the first key that it takes for missing. The last is missing indeed.
#[test]
pub(super) fn a_script_asks_for_all_keys_with_similar_names_at_once() {
    let mut cluster = cluster_with(usual);
    call(&mut cluster, 1, &format!("MSET {}", words(100, |n| format!("s:{n} {n}"))));
    assert_nothing_is_left(&mut cluster);
    let before = total(&cluster, |it| it.scripts_on_core);
    let reads = Vec::from_iter((0..100).map(|n| format!("GET s:{n};NEED"))).join(";");
    assert_eq!(
        script(&mut cluster, 4, &reads, &[]),
        format!("[{}]", words(100, |n| format!("${n}")))
    );
    assert_eq!(total(&cluster, |it| it.scripts_on_core), before + 3);
    assert_eq!(script(&mut cluster, 4, "GET s:7;NEED;GET s:none", &[]), "[$7 _]", "made up");
}
