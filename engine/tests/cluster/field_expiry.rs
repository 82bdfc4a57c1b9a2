//! Fields of hashes expire by entries of the log, ahead of the commands that would see them.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::testing::{StepLimits, addr, set_step_limits, show};
use coracle_engine::{EventFilter, ReadMode, Via};

use crate::cross_shard::{
    A, B, assert_nothing_is_left, call, cluster_of, command, eval, multi, run, shard_of, submit,
    total, watch,
};
use crate::key_events::{events, follow};
use crate::locked_reads::{self, stall};

/// `A` has the field `old`, whose time has just passed and which no sweep has met, and `kept`.
fn with_due_field(nodes: u32) -> Cluster {
    let mut cluster = cluster_of(nodes, 1);
    give_due_field(&mut cluster);
    cluster
}

fn give_due_field(cluster: &mut Cluster) {
    give_field(cluster, 60_000);
    cluster.advance_wall(60_001);
}

fn give_field(cluster: &mut Cluster, ms: u64) {
    call(cluster, 1, &format!("HSET {A} kept 1"));
    assert_eq!(call(cluster, 1, &format!("HSETEX {A} PX {ms} FIELDS 1 old 5")), ":1");
}

fn leader(cluster: &Cluster) -> u32 {
    cluster.leader(shard_of(cluster, A)).expect("a leader").node.get()
}

fn fill(cluster: &mut Cluster, key: &str, count: u64, time_of: impl Fn(u64) -> u64) {
    for number in 0..count {
        let line = format!("HSETEX {key} PXAT {} FIELDS 1 f{number} v", time_of(number));
        assert_eq!(call(cluster, 1, &line), ":1");
    }
}

/// Commands wait for sweeps of two fields, and a tick removes four.
pub(super) fn with_small_sweeps(test: impl FnOnce()) {
    let (changed, searched, keys) = (1000, 10_000, 1000);
    let limits = StepLimits { changed, searched, keys, piece_items: 4, piece_bytes: 1 << 10 };
    set_step_limits(Some(limits));
    test();
    set_step_limits(None);
}

#[test]
pub(super) fn no_way_of_a_command_sees_a_field_whose_time_has_passed() {
    for nodes in [1, 3] {
        let mut cluster = cluster_of(nodes, 1);
        for (node, way) in (1..=nodes).flat_map(|node| (0..7).map(move |way| (node, way))) {
            give_due_field(&mut cluster);
            let [get, incr] = [format!("HGET {A} old"), format!("HINCRBY {A} old 1")];
            let other = format!("INCRBY {B} 0");
            let (command, want) = match way {
                0 => (command(&cluster, &get), "_"),
                1 => (command(&cluster, &incr), ":1"),
                2 => (multi(&cluster, &[], &[get, format!("HSET {A} kept 2")]), "[_ :0]"),
                3 => (multi(&cluster, &[], &[incr, other]), "[:1 :0]"),
                4 => (eval(&cluster, &get, &[A], true), "[_]"),
                5 => (eval(&cluster, &incr, &[A], false), "[:1]"),
                _ => (eval(&cluster, &format!("{other};{incr}"), &[B], false), "[:0 :1]"),
            };
            assert_eq!(
                run(&mut cluster, node, command),
                want,
                "way {way} on node {node} of {nodes}"
            );
        }
        assert_nothing_is_left(&mut cluster);
    }
}

#[test]
fn a_follower_shows_no_field_whose_time_has_passed() {
    let mut cluster = with_due_field(3);
    let (follower, read) = (addr(leader(&cluster) % 3 + 1, 0), format!("HLEN {A}"));
    let read = vec![command(&cluster, &read)];
    let token = cluster.submit_all(follower, Via::Plain, ReadMode::AnyReplica, None, read)[0];
    assert_eq!(show(&cluster.wait(token)), ":1");
}

#[test]
pub(super) fn replicas_agree_after_a_transaction_has_read_a_field_with_a_time() {
    let mut cluster = cluster_of(3, 1);
    give_field(&mut cluster, 30_000);
    let lines = [format!("HLEN {A}"), format!("SET {{{A}}}x 1")];
    let (node, read) = (leader(&cluster), multi(&cluster, &[], &lines));
    let reply = run(&mut cluster, node, read);
    cluster.run(200);
    cluster.assert_replicas_agree();
    assert_eq!(reply, "[:2 +OK]");
}

#[test]
pub(super) fn a_field_that_expires_breaks_a_watch() {
    let mut cluster = cluster_of(3, 1);
    give_field(&mut cluster, 60_000);
    let watched = watch(&mut cluster, &[A]);
    cluster.advance_wall(60_001);
    let exec = multi(&cluster, &watched, &[format!("HSET {A} kept 2")]);
    assert_eq!(run(&mut cluster, 1, exec), "_", "the watch holds");
}

#[test]
pub(super) fn a_new_value_ends_a_time_and_an_increment_keeps_it() {
    let mut cluster = cluster_of(1, 1);
    for (line, want) in [("HSET @ old 1", ":-1"), ("HINCRBYFLOAT @ old 1", ":60")] {
        give_field(&mut cluster, 60_000);
        call(&mut cluster, 1, &line.replace('@', A));
        let left = call(&mut cluster, 1, &format!("HTTL {A} FIELDS 1 old"));
        assert_eq!(left, format!("[{want}]"), "after {line}");
    }
}

#[test]
fn fields_expire_unasked_with_their_events_also_after_a_restart_and_a_failover() {
    let mut cluster = cluster_of(3, 1);
    call(&mut cluster, 1, &format!("HSETEX {A} EX 30 FIELDS 1 first 1"));
    cluster.checkpoint(1 << 20);
    call(&mut cluster, 1, &format!("HSETEX {A} EX 60 FIELDS 1 second 1"));
    (1..=3).for_each(|node| cluster.kill(node));
    (1..=3).for_each(|node| cluster.start(node));
    cluster.wait_for_leaders();
    let (failed, listener) = (leader(&cluster), leader(&cluster) % 3 + 1);
    follow(&mut cluster, listener, EventFilter::All);
    assert_eq!(events(&mut cluster, listener), ["gap"]);
    cluster.advance_wall(30_000);
    assert_eq!(events(&mut cluster, listener), ["HExpired"]);
    cluster.kill(failed);
    cluster.wait_for_leaders();
    cluster.advance_wall(30_000);
    assert_eq!(events(&mut cluster, listener), ["HExpired", "Del"]);
    assert_eq!(call(&mut cluster, listener, "DBSIZE"), ":0");
}

#[test]
fn a_leader_whose_clock_is_wrong_removes_no_field() {
    let mut cluster = cluster_of(3, 1);
    give_field(&mut cluster, 60_000);
    let node = leader(&cluster);
    cluster.set_clock(node, 3_600_000);
    cluster.run(2000);
    assert_eq!(call(&mut cluster, node, &format!("HGET {A} old")), "$5");
    assert_eq!(call(&mut cluster, node, &format!("HSETEX {A} EX 60 FIELDS 1 old 6")), ":1");
    cluster.advance_wall(60_100);
    assert_eq!(call(&mut cluster, node, &format!("HGET {A} old")), "_");
}

/// The edits of a script name ranks, which a sweep would shift.
#[test]
pub(super) fn a_script_conflicts_with_a_sweep_that_is_still_in_the_log() {
    for (seed, delay) in (1..=8).flat_map(|seed| (0..14).map(move |delay| (seed, delay))) {
        let mut cluster = cluster_of(3, seed);
        cluster.decline_scripts();
        give_field(&mut cluster, 60_000);
        call(&mut cluster, 1, &format!("HSET {A} last 1"));
        let (node, other) = (leader(&cluster), leader(&cluster) % 3 + 1);
        let script = eval(&cluster, &format!("HINCRBY {A} last 1"), &[A], false);
        let script = submit(&mut cluster, other, script);
        cluster.run(delay);
        cluster.advance_wall(60_001);
        let read = command(&cluster, &format!("HLEN {A}"));
        let tokens = [submit(&mut cluster, node, read), script];
        assert_eq!(tokens.map(|it| show(&cluster.wait(it))), [":2", "[:2]"], "after {delay}");
        let all = call(&mut cluster, 1, &format!("HVALS {A}"));
        assert_eq!(all, "[$1 $2]", "the edit is misplaced, after {delay}");
    }
}

#[test]
pub(super) fn a_locked_hash_keeps_its_fields_until_the_outcome() {
    let mut cluster = locked_reads::cluster();
    call(&mut cluster, 1, &format!("DEL {B}"));
    call(&mut cluster, 1, &format!("HSETEX {B} PX 60000 FIELDS 1 old 5"));
    call(&mut cluster, 1, &format!("HSET {B} kept 1 last 1"));
    stall(&mut cluster, 4, &[format!("INCR {A}"), format!("HINCRBY {B} last 1")], 3);
    cluster.advance_wall(60_001);
    cluster.run(50);
    let read = command(&cluster, &format!("HVALS {B}"));
    let token = submit(&mut cluster, 1, read);
    let all = show(&cluster.wait(token));
    assert_eq!(all, "[$1 $2]", "the edit is misplaced");
}

/// The store does not have the time yet when the write is appended behind the outcome.
#[test]
fn a_write_behind_a_late_outcome_does_not_see_a_field_that_it_brings() {
    let mut cluster = locked_reads::cluster();
    call(&mut cluster, 1, &format!("DEL {B}"));
    stall(&mut cluster, 4, &[format!("INCR {A}"), format!("HSETEX {B} PX 100 FIELDS 1 n 5")], 3);
    cluster.advance_wall(101);
    assert_eq!(call(&mut cluster, 1, &format!("HINCRBY {B} n 1")), ":1");
    assert_eq!(call(&mut cluster, 1, &format!("GET {A}")), "$1");
}

#[test]
pub(super) fn commands_get_through_while_a_field_expires_at_every_moment() {
    // Clocks tick several times while a sweep is replicated.
    let tick_steps = 3;
    let (net_steps, disk_steps) = (3..=3, 3..=3);
    let options = ClusterOptions { tick_steps, net_steps, disk_steps, ..Default::default() };
    let mut cluster = Cluster::new(options);
    cluster.configuration();
    cluster.run(300);
    let start = cluster.wall().0 + 6_000_000;
    fill(&mut cluster, A, 400, |number| start + 50 * number);
    cluster.advance_wall(start - cluster.wall().0);
    let commands = [
        command(&cluster, &format!("HEXISTS {A} f0")),
        eval(&cluster, &format!("INCR {B};HSET {A} new 1"), &[A, B], false),
    ];
    for (command, want) in commands.into_iter().zip([":0", "[:1 :1]"]) {
        let token = submit(&mut cluster, 2, command);
        cluster.run_until(400, |it| it.answer(token).is_some());
        assert_eq!(cluster.answer(token).map(show).as_deref(), Some(want), "it starves");
    }
}

#[test]
fn a_hash_whose_fields_all_expire_takes_one_entry() {
    with_small_sweeps(|| {
        let mut cluster = cluster_of(1, 1);
        let at = cluster.wall().0 + 60_000;
        fill(&mut cluster, A, 300, |_| at);
        cluster.advance_wall(at - cluster.wall().0);
        let before = total(&cluster, |it| it.applied);
        assert_eq!(call(&mut cluster, 1, &format!("EXISTS {A}")), ":0");
        assert_eq!(total(&cluster, |it| it.applied) - before, 1);
    });
}

/// Gives the bucket of `A` hashes that expire in a minute, and take many sweeps in the background.
fn keep_sweeps_busy(cluster: &mut Cluster) {
    let lines = (0..5000).map(|n| format!("HSETEX {{{A}}}{n} EX 60 FIELDS 2 a 1 b 2"));
    let all = multi(cluster, &[], &Vec::from_iter(lines));
    run(cluster, 1, all);
}

#[test]
pub(super) fn no_listing_has_a_hash_whose_last_field_has_expired() {
    let mut cluster = cluster_of(3, 1);
    let listings = [
        ("KEYS *", "[$stays]"),
        ("SCAN 0 COUNT 9999", "[$0 [$stays]]"),
        ("SCAN 0 COUNT 9999 TYPE hash", "[$0 [$stays]]"),
        ("RANDOMKEY", "$stays"),
    ];
    for ((line, want), is_script) in listings.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        keep_sweeps_busy(&mut cluster);
        call(&mut cluster, 1, "HSETEX stays EX 60 FIELDS 1 a 1");
        call(&mut cluster, 1, "HSET stays b 2");
        cluster.advance_wall(60_001);
        let (listing, want) = match is_script {
            true => (eval(&cluster, line, &[], true), format!("[{want}]")),
            false => (command(&cluster, line), want.to_owned()),
        };
        assert_eq!(run(&mut cluster, 1, listing), want, "{line} lists an expired hash");
        call(&mut cluster, 1, "FLUSHALL");
    }
}

/// The script reads the field before its time, and commits after a listing has missed the hash.
#[test]
pub(super) fn a_hash_that_a_listing_has_missed_does_not_come_back() {
    let mut missed = 0;
    for delay in (0..12).step_by(2) {
        let mut cluster = locked_reads::cluster();
        call(&mut cluster, 1, &format!("DEL {A}"));
        keep_sweeps_busy(&mut cluster);
        call(&mut cluster, 1, &format!("HSETEX {A} EX 60 FIELDS 1 old 5"));
        let script = eval(&cluster, &format!("HPERSIST {A} FIELDS 1 old;INCR {B}"), &[A, B], false);
        let script = submit(&mut cluster, 4, script);
        cluster.run(delay);
        cluster.pause(4, true);
        cluster.advance_wall(60_001);
        let listing = command(&cluster, &format!("SCAN 0 COUNT 9999 MATCH {A}"));
        let listing = submit(&mut cluster, 1, listing);
        cluster.run_until(100, |it| it.answer(listing).is_some());
        let is_missed = cluster.answer(listing).is_some_and(|it| show(it) == "[$0 []]");
        cluster.pause(4, false);
        let reply = show(&cluster.wait(script));
        assert!(!is_missed || reply == "[[:-2] :1]", "it comes back after {delay}: {reply}");
        missed += u32::from(is_missed);
    }
    assert!(missed > 1, "{missed}");
}
