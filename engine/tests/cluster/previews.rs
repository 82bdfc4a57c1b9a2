//! A transaction reads past the locks of the one before it (`docs/internals/shared-syncs.md`).

use coracle_driver::testing::Cluster;
use coracle_engine::Token;
use coracle_engine::testing::{addr, show};

use crate::cross_shard::{A, B, call, eval, submit, total};
use crate::syncs::cluster;

/// Steps of a write of the log.
const SYNC: u64 = 12;

fn begin(cluster: &mut Cluster, node: u32, body: &str) -> Token {
    submit(cluster, node, eval(cluster, body, &[A, B], false))
}

fn run(cluster: &mut Cluster, body: &str) -> String {
    let token = begin(cluster, 1, body);
    show(&cluster.wait(token))
}

#[test]
fn a_preview_shows_each_kind_of_change() {
    let mut cluster = cluster(3, SYNC, 1);
    let steps = [
        ("SET c 1 EX 900", "+OK"),
        ("INCR c", ":2"),
        ("PERSIST c", ":1"),
        ("TTL c", ":-1"),
        ("GETDEL c", "$2"),
        ("RPUSH c x y", ":2"),
        ("EXPIRE c 900", ":1"),
        ("LPOP c", "$x"),
        ("EXPIRE c 100 NX", ":0"),
        ("LPOP c", "$y"),
        ("EXISTS c", ":0"),
    ];
    for ((line, reply), count) in steps.into_iter().zip(1..) {
        assert_eq!(run(&mut cluster, &format!("INCR b;{line}")), format!("[:{count} {reply}]"));
    }
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 0);
    cluster.assert_replicas_agree();
}

/// The outcome is applied at each step between the fetch and the prepare.
#[test]
fn the_version_of_a_preview_holds_after_its_outcome_is_applied() {
    let mut cluster = cluster(3, SYNC, 2);
    for pause in 0..3 * SYNC {
        run(&mut cluster, "INCR b;INCR c");
        cluster.run(pause);
    }
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 0);
}

/// The write comes at each step of two transactions, and makes some of their attempts abort.
#[test]
pub(super) fn no_write_between_transactions_is_lost_or_repeated() {
    let mut cluster = cluster(3, SYNC, 1);
    let mut counts = [0, 0];
    for (step, rival) in (0..3 * SYNC).step_by(2).flat_map(|step| [(step, 0), (step, 1)]) {
        // Until the queue has forgotten its conflicts.
        cluster.run(210 * SYNC);
        let first = begin(&mut cluster, 3, "INCR b;INCR c");
        cluster.run(step);
        let write = cluster.submit(addr(rival as u32 + 1, 0), &[b"INCR", [A, B][rival].as_bytes()]);
        cluster.wait(first);
        run(&mut cluster, "INCR b;INCR c");
        cluster.wait(write);
        counts = [counts[0] + 3 - rival, counts[1] + 2 + rival];
        let want = format!("[${} ${}]", counts[0], counts[1]);
        assert_eq!(call(&mut cluster, 1, "MGET b c"), want, "a wrong count");
    }
}
