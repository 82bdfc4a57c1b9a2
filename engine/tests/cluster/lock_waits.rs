//! Commands that wait for the locks of a long transaction, far beyond their deadlines.

use coracle_driver::testing::Cluster;
use coracle_engine::Token;
use coracle_engine::testing::{addr, show};

use crate::all_or_nothing::SPARE;
use crate::cross_shard::{A, B, C, assert_nothing_is_left, call, command, eval, submit, total};
use crate::large_commands::{self, push};
use crate::outcomes::Failure;
use crate::passes::begin;
use crate::pipeline::together;
use crate::two_phase::leader_of;

/// Steps of a second.
const SECOND: u64 = 400;

/// Keeps `B` locked for more than ten seconds. The leader of its shard is not the coordinator.
fn lock_for_long(cluster: &mut Cluster) -> Token {
    push(cluster, A, 12_000);
    assert_nothing_is_left(cluster);
    let (node, rename) = (leader_of(cluster, B) % 3 + 1, format!("RENAME {A} {B}"));
    let rename = command(cluster, &rename);
    let token = submit(cluster, node, rename);
    assert!(cluster.run_until(500, |it| total(it, |it| it.transactions_prepared) == 6));
    token
}

/// Scripts that read `B`, write it, find it late, and need a further shard. Each counts once.
fn begin_scripts(cluster: &mut Cluster, node: u32) -> [Token; 4] {
    let count = format!("{{{B}}}count");
    [
        begin(cluster, node, &format!("LLEN {B};INCR {count}"), &[B, &count]),
        begin(cluster, node, &format!("LPUSHX {B} x;INCR {count}"), &[B, &count]),
        begin(cluster, node, &format!("INCR {count};LLEN {B}"), &[&count]),
        begin(cluster, node, &format!("LLEN {B};INCR {count};INCR {C}"), &[B, C]),
    ]
}

fn assert_each_counts_once(cluster: &mut Cluster, node: u32, scripts: &[Token]) {
    for (position, &token) in scripts.iter().enumerate() {
        let reply = show(&cluster.wait(token));
        assert!(reply.starts_with('[') && !reply.contains('-'), "script {position}: {reply}");
    }
    assert_eq!(call(cluster, node, &format!("GET {{{B}}}count")), format!("${}", scripts.len()));
}

/// A leader used to keep a delegation whose attempt had begun. Its sender then asked for the
/// receipt through a log that was full of pieces, and said `UNCERTAIN` if that took half a second.
#[test]
fn delegations_come_back_before_their_senders_doubt_them() {
    for nodes in [SPARE..=SPARE, 1..=SPARE] {
        let (mut cluster, mut scripts) = (large_commands::cluster(1), Vec::new());
        let rename = lock_for_long(&mut cluster);
        for _ in 0..6 {
            nodes.clone().for_each(|node| scripts.extend(begin_scripts(&mut cluster, node)));
            cluster.run(SECOND * 7 / 10);
        }
        assert!(scripts.iter().all(|&it| cluster.answer(it).is_none()), "not all wait");
        assert_eq!(show(&cluster.wait(rename)), "+OK");
        assert_each_counts_once(&mut cluster, 1, &scripts);
        assert_eq!(total(&cluster, |it| it.forwards_resolved), 0);
    }
}

/// Those that the next batch had no room for used to keep the deadline of their delegation.
#[test]
fn more_delegated_commands_than_a_batch_come_back_and_wait() {
    let (mut cluster, mut scripts) = (large_commands::cluster(1), Vec::new());
    lock_for_long(&mut cluster);
    let script = eval(&cluster, &format!("LLEN {B};INCR {{{B}}}count"), &[B], false);
    for _ in 0..4 {
        scripts.extend(together(&mut cluster, addr(SPARE, 0), vec![script.clone(); 100]));
    }
    assert_each_counts_once(&mut cluster, 1, &scripts);
}

/// The wait used to be credited only with its answer. So the first moment without a leader ended
/// the scripts with `CLUSTERDOWN`.
#[test]
fn commands_that_have_waited_for_long_still_outlast_an_election() {
    for failure in [Failure::Killed, Failure::Paused, Failure::LinkBroken] {
        let (mut cluster, mut scripts, mut others) =
            (large_commands::cluster(1), Vec::new(), Vec::new());
        lock_for_long(&mut cluster);
        let old = leader_of(&cluster, B);
        for node in (1..=SPARE).filter(|&node| node != old) {
            scripts.extend(begin_scripts(&mut cluster, node));
            for line in [format!("LLEN {B}"), format!("LPUSHX {B} y"), format!("EXISTS {B} {C}")] {
                let command = command(&cluster, &line);
                others.push((submit(&mut cluster, node, command), node, line));
            }
        }
        cluster.run(4 * SECOND);
        assert!(scripts.iter().all(|&it| cluster.answer(it).is_none()), "not all wait");
        failure.begin(&mut cluster, old, SPARE);
        assert_each_counts_once(&mut cluster, SPARE, &scripts);
        for (token, node, line) in others {
            let reply = show(&cluster.wait(token));
            assert!(reply.starts_with(':'), "{failure:?}, {line} on node {node}: {reply}");
        }
    }
}
