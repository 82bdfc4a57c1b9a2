//! Steps of a transaction that come late, when others have acted on its keys.

use coracle_engine::testing::{addr, show};
use coracle_raft::{GroupId, NodeId};

use crate::cross_shard::{A, B, C, call, command, multi, shard_of, submit, total};
use crate::locked_reads::{cluster, stall};
use crate::two_phase::leader_of;

/// The leader dies with a prepare that its followers have not applied, and a write waits for the
/// next one.
#[test]
pub(super) fn a_prepare_of_the_last_term_locks() {
    for steps in 10..26 {
        let mut cluster = cluster();
        let (leader, both) = (leader_of(&cluster, B), [A, B].map(|key| format!("INCR {key}")));
        let both = multi(&cluster, &[], &both);
        let mut tokens = vec![submit(&mut cluster, 4, both)];
        cluster.run(steps);
        cluster.kill(leader);
        for node in (1..=3).filter(|&node| node != leader) {
            let incr = command(&cluster, &format!("INCR {B}"));
            tokens.push(submit(&mut cluster, node, incr));
        }
        let replies: Vec<_> = tokens.into_iter().map(|token| show(&cluster.wait(token))).collect();
        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{steps}: {replies:?}");
        assert_eq!(call(&mut cluster, 5, &format!("GET {B}")), "$3", "lost at step {steps}");
    }
}

/// An attempt has prepared one shard, and stands still until that has given up on it. The deciding
/// bucket has not heard of it by then, because its leader was handing over.
#[test]
pub(super) fn an_abort_blocks_a_late_prepare() {
    let mut cluster = cluster();
    let (leader, shard) = (leader_of(&cluster, A), GroupId::new(shard_of(&cluster, A)));
    let next = NodeId::new(leader % 3 + 1);
    assert!(cluster.core_mut(addr(leader, 0)).transfer_leadership(shard, next));
    let mset = command(&cluster, &format!("MSET {C} 7 {A} 7"));
    let token = submit(&mut cluster, 4, mset);
    cluster.pause(4, true);
    cluster.run(800);
    assert!(total(&cluster, |it| it.transactions_recovered) > 0);
    cluster.pause(4, false);
    assert_eq!(show(&cluster.wait(token)), "+OK");
    assert_eq!(call(&mut cluster, 1, &format!("MGET {A} {C}")), "[$7 $7]", "half of it");
}

/// The coordinator reaches the deciding bucket to the end, and the other shard no more.
#[test]
pub(super) fn a_decision_waits_for_its_participants() {
    let mut cluster = cluster();
    assert_ne!(leader_of(&cluster, A), leader_of(&cluster, B));
    stall(&mut cluster, 4, &[format!("INCR {A}"), format!("INCR {B}")], 3);
    cluster.mute(4, leader_of(&cluster, B));
    cluster.pause(4, false);
    assert_eq!(call(&mut cluster, 1, &format!("MGET {A} {B}")), "[$1 $1]", "half of it");
}

#[test]
pub(super) fn a_key_that_came_and_went_is_noticed() {
    let mut cluster = cluster();
    call(&mut cluster, 1, &format!("DEL {A}"));
    let read = command(&cluster, &format!("EXISTS {A} {B}"));
    let token = submit(&mut cluster, 4, read);
    cluster.pause(4, true);
    cluster.run(30);
    call(&mut cluster, 1, &format!("SET {A} 1"));
    call(&mut cluster, 1, &format!("DEL {A}"));
    cluster.pause(4, false);
    assert_eq!(show(&cluster.wait(token)), ":1");
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 1, "unnoticed");
}
