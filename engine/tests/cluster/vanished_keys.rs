//! A key expires after a command has listed it, and before the command reads it.

use std::collections::BTreeSet;

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{StepLimits, addr, set_step_limits, show};

use crate::cross_shard::{A, B, assert_nothing_is_left, call, cluster_of};
use crate::passes::begin;

const LIFE_MS: u64 = 20_000;

fn usual() {}

/// A script with three keys is large.
fn small_steps() {
    let (changed, searched, piece_bytes) = (10_000, 100_000, 4096);
    set_step_limits(Some(StepLimits { changed, searched, keys: 2, piece_items: 64, piece_bytes }));
}

/// The replies to a script, if the time of the key [`A`] passes at each moment of it in turn.
fn replies(cluster: &mut Cluster, node: u32, is_hash: bool, body: &str) -> BTreeSet<String> {
    let mut replies = BTreeSet::new();
    for delay in (0..).step_by(2) {
        let end = cluster.wall().0 + LIFE_MS;
        let write = match is_hash {
            true => format!("HSETEX {A} PXAT {end} FIELDS 1 only v"),
            false => format!("SET {A} v PXAT {end}"),
        };
        call(cluster, 1, &write);
        let token = begin(cluster, node, body, &[]);
        cluster.run(delay);
        let has_ended = cluster.answer(token).is_some();
        cluster.advance_wall(LIFE_MS + 1);
        replies.insert(show(&cluster.wait(token)));
        if has_ended {
            break;
        }
    }
    replies
}

/// Node 4 has no replica.
fn assert_listed_keys_exist(cluster: &mut Cluster) {
    let scripts = [
        (format!("KEYS {A};EXISTS {A}"), [format!("[[${A}] :1]"), "[[] :0]".into()]),
        ("RANDOMKEY;EXISTS $".into(), [format!("[${A} :1]"), "[_ :0]".into()]),
        (
            format!("SCAN 0 MATCH {A} COUNT 9999;EXISTS {A} x y;SET {B} v"),
            [format!("[[$0 [${A}]] :1 +OK]"), "[[$0 []] :0 +OK]".into()],
        ),
    ];
    for (body, want) in scripts {
        for (node, is_hash) in [(1, false), (1, true), (4, false), (4, true)] {
            let replies = replies(cluster, node, is_hash, &body);
            assert_eq!(replies, want.clone().into(), "listed and missing: {body} at {node}");
        }
    }
    assert_nothing_is_left(cluster);
}

fn cluster() -> Cluster {
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    cluster
}

#[test]
pub(super) fn a_script_that_begins_again_finds_each_key_that_it_lists() {
    let mut cluster = cluster();
    cluster.decline_scripts();
    cluster.evict_waiting_scripts();
    assert_listed_keys_exist(&mut cluster);
}

#[test]
pub(super) fn a_script_on_a_core_finds_each_key_that_it_lists() {
    assert_listed_keys_exist(&mut cluster());
}

#[test]
fn a_script_that_waits_finds_each_key_that_it_lists() {
    for (limits, is_large) in [(usual as fn(), false), (small_steps, true)] {
        limits();
        let mut cluster = cluster();
        cluster.decline_scripts();
        assert_listed_keys_exist(&mut cluster);
        assert_eq!(cluster.core(addr(4, 0)).stats().large_commands > 0, is_large);
    }
}

/// The names are too long to be read ahead, and the script ends at the first key that it misses.
#[test]
fn a_script_runs_a_few_times_however_many_keys_vanish() {
    let mut cluster = cluster();
    let end = cluster.wall().0 + LIFE_MS;
    for number in 0..300 {
        let expiry = if number % 10 == 0 { String::new() } else { format!(" PXAT {end}") };
        call(&mut cluster, 1, &format!("SET {number:0200} v{expiry}"));
    }
    let token = begin(&mut cluster, 4, "KEYS *;EACH ", &[]);
    let mut runs = 0;
    cluster.take_job_counts();
    // The first run asks for the listing.
    while runs < 2 {
        cluster.step();
        runs += cluster.take_job_counts().0;
    }
    cluster.advance_wall(LIFE_MS + 1);
    let reply = show(&cluster.wait(token));
    assert_eq!(reply.matches("$v").count(), 30, "{reply}");
    let (runs, _) = cluster.take_job_counts();
    assert!((2..20).contains(&runs), "{runs} runs");
}
