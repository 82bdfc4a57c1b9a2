//! A replica that comes back with an empty disk: what it may do when. Random runs are in
//! `random.rs`.

use crate::common::{Cluster, HEARTBEAT, TIMEOUT, node, position};
use coracle_raft::{Raft, Role};

fn remembers(cluster: &Cluster, id: u32) -> bool {
    cluster.raft(id).remembers()
}

/// It asks all others, follows, gets the log, and has its vote again: here the only one that can
/// replace the leader.
#[test]
fn a_lost_disk_is_filled_and_votes_again() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    let at = cluster.propose(1, "a");
    cluster.run(HEARTBEAT);
    cluster.wipe(3);
    assert!(!remembers(&cluster, 3));
    let ticks = cluster.run_until(TIMEOUT, |cluster| remembers(cluster, 3));
    assert!(ticks <= 4 * HEARTBEAT, "{ticks} ticks");
    assert_eq!(cluster.raft(3).applied_index(), at.index);
    assert_eq!(cluster.raft(1).role(), Role::Leader, "nobody was disturbed");
    // Also after a restart.
    cluster.restart(3);
    assert!(remembers(&cluster, 3));
    cluster.crash(1);
    cluster.run_until(10 * TIMEOUT, |cluster| {
        cluster.leader().is_some_and(|leader| cluster.raft(leader).can_read())
    });
}

/// Without all others it cannot know what it has promised; meanwhile it helps nobody.
#[test]
fn nothing_is_promised_before_all_others_have_answered() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.crash(2);
    cluster.wipe(3);
    cluster.run(5 * TIMEOUT);
    assert!(!remembers(&cluster, 3));
    assert_eq!(cluster.leader(), None, "one of three leads");
    cluster.start(2);
    cluster.run_until(10 * TIMEOUT, |cluster| remembers(cluster, 3));
}

/// Two of three have lost their disks: what they had acknowledged may be gone, so nobody leads.
#[test]
fn a_majority_that_has_forgotten_stays_out() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.wipe(2);
    cluster.wipe(3);
    cluster.run(20 * TIMEOUT);
    assert!(!remembers(&cluster, 2) && !remembers(&cluster, 3));
    assert_eq!(cluster.leader(), None);
    // Of five it is a minority.
    let mut cluster = Cluster::new(5);
    cluster.elect(1);
    cluster.wipe(2);
    cluster.wipe(3);
    cluster.run_until(5 * TIMEOUT, |cluster| remembers(cluster, 2) && remembers(cluster, 3));
}

/// It had helped to elect a newer leader than the one it hears first: that one must not commit
/// anything with its help.
#[test]
fn an_older_leader_is_not_listened_to() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.run(HEARTBEAT);
    cluster.partition(&[1], &[2, 3]);
    cluster.tick(2, TIMEOUT);
    cluster.tick(3, TIMEOUT);
    cluster.elect(2);
    cluster.heal();
    cluster.wipe(3);
    cluster.tick(3, HEARTBEAT);
    cluster.settle_alone(3);
    for other in [1, 2] {
        cluster.take_messages(3, other, "Recovery").into_iter().for_each(|m| cluster.hand_over(m));
        cluster.settle_alone(other);
        let answers = cluster.take_messages(other, 3, "RecoveryResponse");
        answers.into_iter().for_each(|message| cluster.hand_over(message));
    }
    cluster.partition(&[2], &[1, 3]);
    let before = cluster.raft(1).commit();
    let at = cluster.propose(1, "late");
    cluster.run(HEARTBEAT);
    assert_eq!(cluster.raft(1).commit(), before, "{}", cluster.describe());
    assert!(cluster.raft(3).last_index() < at.index, "{}", cluster.describe());
}

/// An answer from before the disk was lost stands for an entry that it no longer has.
#[test]
fn old_acknowledgements_do_not_count() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.run(HEARTBEAT);
    cluster.partition(&[2], &[1, 3]);
    let at = cluster.propose(1, "a");
    cluster.settle_alone(1);
    cluster.take_messages(1, 3, "Append").into_iter().for_each(|m| cluster.hand_over(m));
    cluster.settle_alone(3);
    let old = cluster.take_messages(3, 1, "AppendResponse");
    assert!(!old.is_empty());
    cluster.heal();
    cluster.wipe(3);
    // The question reaches the leader, and what it sends then is lost.
    cluster.tick(3, HEARTBEAT);
    cluster.settle_alone(3);
    cluster.take_messages(3, 1, "Recovery").into_iter().for_each(|m| cluster.hand_over(m));
    old.into_iter().for_each(|message| cluster.hand_over(message));
    assert_eq!(cluster.raft(1).commit(), at.index.prev(), "{}", cluster.describe());
    cluster.run_until(10 * TIMEOUT, |cluster| cluster.raft(3).commit() >= at.index);
}

/// That it does not hold an entry says nothing while it may have forgotten it.
#[test]
fn who_has_forgotten_denies_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.run(HEARTBEAT);
    let (held, unheld) = (position(1, 1), position(1, 9));
    assert_eq!(cluster.raft(3).denies(held), None);
    assert!(cluster.raft(3).denies(unheld).is_some());
    cluster.wipe(3);
    assert_eq!((cluster.raft(3).denies(held), cluster.raft(3).denies(unheld)), (None, None));
    cluster.run_until(10 * TIMEOUT, |cluster| cluster.raft(3).denies(unheld).is_some());
}

/// A follower that hears heartbeats but gets no entries knows of no commit that it lacks. And what
/// it reaches only after an election timeout says nothing about where the group is by then.
#[test]
fn a_replica_has_caught_up_when_it_reaches_a_recent_commit_index() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.crash(3);
    cluster.propose(1, "a");
    cluster.run(HEARTBEAT);
    cluster.start(3);
    let poll = |cluster: &mut Cluster| cluster.with_raft(3, Raft::poll_caught_up);
    for _ in 0..2 * TIMEOUT {
        assert!(!poll(&mut cluster));
        cluster.ids().into_iter().for_each(|id| cluster.tick(id, 1));
        cluster.ids().into_iter().for_each(|id| cluster.settle_alone(id));
        cluster.take_messages(1, 3, "Append");
        for message in std::mem::take(&mut cluster.network) {
            cluster.hand_over(message);
        }
    }
    assert_eq!(cluster.raft(3).leader(), Some(node(1)));
    let at = cluster.propose(1, "b");
    cluster.run_until(4 * TIMEOUT, |cluster| cluster.raft(3).applied_index() == at.index);
    assert!(!poll(&mut cluster), "that took too long");
    cluster.run(1);
    assert!(poll(&mut cluster));
}
