//! A command has many keys, and one of them expires at every moment.

use coracle_driver::testing::Cluster;
use coracle_engine::command::Command;
use coracle_engine::testing::show;

use crate::cross_shard::{assert_nothing_is_left, cluster_of, command, eval, multi, run, submit};

const COUNT: u64 = 2000;

/// Checks that a command which begins with `EXISTS` of all keys ends while most are still there.
fn assert_gets_through(tag: &str, make: impl Fn(&Cluster, String) -> Command) {
    let mut cluster = cluster_of(3, 1);
    let keys = Vec::from_iter((0..COUNT).map(|number| format!("{tag}k{number}")));
    let first = cluster.wall().0 + 20_000;
    let sets = keys.iter().zip(first..).map(|(key, end)| format!("SET {key} v PXAT {end}"));
    let sets = multi(&cluster, &[], &Vec::from_iter(sets));
    run(&mut cluster, 1, sets);
    cluster.advance_wall(first - cluster.wall().0);
    let exists = make(&cluster, format!("EXISTS {}", keys.join(" ")));
    let token = submit(&mut cluster, 2, exists);
    while cluster.answer(token).is_none() {
        cluster.advance_wall(1);
        cluster.step();
    }
    let reply = show(&cluster.wait(token));
    let count = reply.trim_start_matches(['[', ':']).split([' ', ']']).next().unwrap();
    assert!(count.parse().is_ok_and(|it: u64| it > COUNT / 4), "{tag} starves: {reply}");
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn a_read_gets_through_while_its_keys_expire() {
    assert_gets_through("{b}", |cluster, exists| command(cluster, &exists));
}

/// Keys also expire between its locks and its commit.
#[test]
pub(super) fn a_script_gets_through_while_its_keys_expire() {
    for (tag, write) in [("", "PING"), ("", "INCR {b}n"), ("{b}", "INCR {b}n")] {
        let script = |cluster: &_, exists| eval(cluster, &format!("{exists};{write}"), &[], false);
        assert_gets_through(tag, script);
    }
}
