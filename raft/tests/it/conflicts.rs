//! What replicas do when another one has lost durable state without knowing it.

use coracle_raft::{
    AppendOutcome, BatchSeq, Body, ConflictKind, Drain, LogIndex, Message, Raft, Ready, Recovered,
    Term,
};

use crate::common::{
    Cluster, HEARTBEAT, TIMEOUT, append, config, entry, node, payload, position, voters,
};

fn message(from: u32, term: u64, body: Body) -> Message {
    Message { from: node(from), to: node(1), term: Term::new(term), body }
}

fn kinds(raft: &Raft) -> Vec<ConflictKind> {
    raft.conflicts().iter().map(|conflict| conflict.kind).collect()
}

fn drained(raft: &mut Raft, batch: u64) -> Ready {
    let mut ready = Ready::default();
    raft.drain(Drain::All, BatchSeq::new(batch), &mut ready);
    raft.persisted(BatchSeq::new(batch));
    raft.drain(Drain::Urgent, BatchSeq::new(batch), &mut ready);
    ready
}

/// It has committed three entries of the terms 1, 3 and 3, and holds a fourth.
fn follower() -> Raft {
    let recovered = Recovered { membership: voters(1..=3), ..Recovered::default() };
    let mut raft = Raft::new(config(1, 0), recovered);
    let entries = vec![entry(1, 1, "a"), entry(3, 2, "b"), entry(3, 3, "c"), entry(3, 4, "d")];
    raft.step(message(3, 3, append((0, 0), entries, 3)));
    drained(&mut raft, 1);
    raft
}

fn snapshot(term: u64, index: u64) -> Body {
    let (base, membership) = (position(term, index), voters(1..=3).encode());
    Body::Snapshot { base, membership, piece: 0, done: true, payload: payload(""), round: 1 }
}

#[test]
fn a_follower_keeps_what_a_leader_lacks() {
    let cases = [
        ("its own entries again", append((1, 1), vec![entry(3, 2, "b")], 0), false),
        ("another uncommitted entry", append((3, 3), vec![entry(4, 4, "x")], 0), false),
        ("a snapshot of its own entries", snapshot(3, 2), false),
        ("another term", append((1, 1), vec![entry(4, 2, "b")], 0), true),
        ("another content", append((1, 1), vec![entry(3, 2, "x")], 0), true),
        ("another entry before them", append((2, 2), vec![], 0), true),
        ("an older term behind them", append((2, 9), vec![], 0), true),
        ("a snapshot of other entries", snapshot(4, 3), true),
    ];
    for (name, body, conflicts) in cases {
        let mut raft = follower();
        raft.step(message(2, 4, body));
        assert_eq!(kinds(&raft) == [ConflictKind::LeaderLacksEntries], conflicts, "{name}");
        raft.step(message(2, 4, snapshot(4, 99)));
        (0..3 * TIMEOUT).for_each(|_| raft.tick());
        raft.step(message(3, 5, Body::Vote { last: position(4, 99), transfer: true }));
        let ready = drained(&mut raft, 2);
        assert_eq!(
            [ready.messages.is_empty(), ready.snapshot_pieces.is_empty()],
            [conflicts; 2],
            "{name}"
        );
    }
}

#[test]
fn a_follower_commits_nothing_that_it_should_have_and_lacks() {
    let mut raft = follower();
    assert!(!raft.take_heartbeat(node(3), Term::new(3), LogIndex::new(9), 7));
    raft.step(message(3, 3, Body::Heartbeat { commit: LogIndex::new(9), round: 7 }));
    let outcome = AppendOutcome::Rejected { prev: LogIndex::new(9), hint: position(3, 4) };
    assert_eq!(drained(&mut raft, 2).messages[0].body, Body::AppendResponse { outcome, round: 7 });
    assert_eq!(raft.commit().get(), 3);
}

fn led_cluster() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, "a");
    cluster.run(3 * HEARTBEAT);
    cluster
}

fn respond(cluster: &mut Cluster, outcome: AppendOutcome, round: u64) {
    let term = cluster.raft(1).term().get();
    cluster.step(2, 1, term, Body::AppendResponse { outcome, round });
}

#[test]
fn a_leader_tells_a_late_rejection_from_lost_entries() {
    let mut cluster = led_cluster();
    let progress = |cluster: &Cluster| cluster.raft(1).progress().next().expect("node 2").1.clone();
    let (matched, newest) = (progress(&cluster).matched, progress(&cluster).echoed);
    let outcome = AppendOutcome::Rejected { prev: matched, hint: position(0, 0) };
    respond(&mut cluster, outcome, 1);
    assert_eq!((kinds(cluster.raft(1)), progress(&cluster).matched), (vec![], matched));
    respond(&mut cluster, outcome, newest);
    assert_eq!(kinds(cluster.raft(1)), [ConflictKind::FollowerForgot]);
    assert_eq!(progress(&cluster).matched, LogIndex::ZERO);
    cluster.run(HEARTBEAT);
    assert_eq!(progress(&cluster).matched, matched);
}

#[test]
fn a_leader_leaves_a_follower_with_more_alone_until_it_is_empty() {
    let mut cluster = led_cluster();
    let before = cluster.raft(2).last_index();
    respond(&mut cluster, AppendOutcome::Accepted { matched: before.next() }, 1);
    assert_eq!(kinds(cluster.raft(1)), [ConflictKind::FollowerHasMore]);
    let index = cluster.propose(1, "b").index;
    cluster.run(3 * TIMEOUT);
    assert_eq!((cluster.raft(1).commit(), cluster.raft(2).last_index()), (index, before));
    cluster.wipe(2);
    if !cluster.up(2) {
        cluster.start(2);
    }
    cluster.run_until(5 * TIMEOUT, |cluster| cluster.raft(2).commit() == index);
}
