//! Planted bugs must be found: a check of what the other tests check.
#![cfg(feature = "planted")]

use std::panic::{RefUnwindSafe, catch_unwind};

use crate::common::run::Run;
use crate::common::{Cluster, TIMEOUT, change, voters};
use coracle_raft::{Bug, Drain, Role, plant};

/// What fails when this is run with the bug planted; `None` if nothing does.
fn failure(bug: Bug, run: impl Fn() + RefUnwindSafe) -> Option<String> {
    let result = catch_unwind(|| {
        plant(Some(bug));
        run();
    });
    plant(None);
    let cause = result.err()?;
    let text = cause.downcast_ref::<&str>().map(|text| (*text).to_owned());
    Some(text.or_else(|| cause.downcast_ref::<String>().cloned()).unwrap_or_default())
}

/// The failure of the random run (`random.rs`) with the stored seed.
///
/// A change to the crate may change what a seed does. Other seeds are then tried, and a soak run
/// fails with the one to store.
fn found_at_random(bug: Bug, stored: u64, new: fn(u64) -> Run) -> String {
    let found = [stored].into_iter().chain(0..3000).find_map(|seed| {
        let found = failure(bug, || {
            let mut run = new(seed);
            (0..4000).for_each(|_| run.step());
            run.recover();
        });
        Some((seed, found?))
    });
    let (seed, found) = found.unwrap_or_else(|| panic!("{} is not found", bug.name()));
    let is_soak = std::env::var_os("SOAK_SEED").is_some();
    assert!(seed == stored || !is_soak, "store the seed {seed} for {}", bug.name());
    found
}

/// Random runs find each of these, and by the rule that it breaks.
#[test]
fn random_runs_find_planted_bugs() {
    let cases: &[(Bug, u64, &[&str])] = &[
        (Bug::VoteBeforePersist, 718, &["both lead", "voted for"]),
        (Bug::VoteTwiceInTerm, 0, &["both lead", "voted for"]),
        (Bug::HardStateForgotten, 15, &["both lead", "voted for"]),
        (Bug::PreVoteCountedAsVote, 30, &["both lead"]),
        (Bug::UpToDateByLength, 295, &["leads", "committed in"]),
        (Bug::UpToDateByTerm, 10, &["leads", "committed in"]),
        (Bug::AckBeforePersist, 0, &["disks"]),
        (Bug::UnwrittenCounted, 5, &["disks"]),
        (Bug::OldTermCounted, 9, &["committed by counting"]),
        (Bug::PrevTermIgnored, 68, &["before", "committed in", "disks"]),
        (Bug::ConflictKept, 0, &["before", "committed in", "disks"]),
        (Bug::MatchTruncates, 96, &["disks", "leads"]),
        (Bug::HeartbeatCommitUncapped, 4, &["committed in", "commits"]),
        (Bug::ReadBeforeOwnCommit, 26, &["was committed"]),
        (Bug::FollowerReadsOwnCommit, 0, &["was committed"]),
        (Bug::LostEndUnproven, 2218, &["leads", "committed in"]),
    ];
    for &(bug, seed, wanted) in cases {
        let found = found_at_random(bug, seed, Run::new);
        assert!(wanted.iter().any(|text| found.contains(text)), "{}: {found}", bug.name());
    }
    let found = found_at_random(Bug::ForgottenAsNew, 4, Run::with_wipes);
    assert!(["both lead", "leads", "committed in"].iter().any(|t| found.contains(t)), "{found}");
}

/// A leader that others have replaced without its knowledge; their echo of its last round is
/// still under way.
fn replaced_leader() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.run(1);
    cluster.tick(1, TIMEOUT / 2);
    cluster.drain(1, Drain::All);
    while !cluster.network.is_empty() {
        cluster.deliver(0);
    }
    cluster.settle_alone(2);
    cluster.settle_alone(3);
    let echoes = std::mem::take(&mut cluster.network);
    cluster.partition(&[1], &[2, 3]);
    cluster.tick(3, TIMEOUT);
    cluster.tick(2, TIMEOUT);
    cluster.elect(2);
    cluster.propose(2, "news");
    cluster.settle();
    assert!(cluster.raft(1).role() == Role::Leader, "nobody has told it");
    cluster.heal();
    cluster.network = echoes;
    cluster
}

/// Thesis §6.4: such a leader must not answer; `Cluster::drain` looks at every answer.
#[test]
fn stale_reads_of_planted_bugs_are_found() {
    let stale = |bug: Bug, after: fn(&mut Cluster)| {
        let run = move || {
            let mut cluster = replaced_leader();
            cluster.read(1);
            after(&mut cluster);
        };
        run();
        let found = failure(bug, run).unwrap_or_else(|| panic!("{} is not found", bug.name()));
        assert!(found.contains("was committed"), "{}: {found}", bug.name());
    };
    stale(Bug::ReadWithoutQuorum, |cluster| cluster.drain(1, Drain::All));
    stale(Bug::ReadConfirmedByOldRound, |cluster| {
        while !cluster.network.is_empty() {
            cluster.deliver(0);
        }
        cluster.drain(1, Drain::All);
    });
}

/// The first members may have been left behind, and know nothing of the newest term.
#[test]
fn a_lost_disk_does_not_go_by_its_first_members() {
    let run = || {
        let mut cluster = Cluster::with(1..=5, &voters(1..=3), |_| {});
        cluster.elect(1);
        let moved =
            cluster.with_raft(1, |raft| raft.propose_membership_for(change(&[3, 4, 5], &[]), 1));
        moved.expect("it leads");
        cluster.run(5 * TIMEOUT);
        let term = cluster.raft(3).term();
        cluster.partition(&[1, 2, 3], &[4, 5]);
        cluster.wipe(3);
        cluster.run(TIMEOUT);
        assert!(cluster.raft(3).term().get() == 0, "it is back in an old term");
        cluster.heal();
        cluster.run(5 * TIMEOUT);
        cluster.ask_membership(3);
        cluster.run_until(5 * TIMEOUT, |it| it.raft(3).remembers() && it.raft(3).term() >= term);
    };
    run();
    assert_eq!(failure(Bug::LostAsksFounders, run).as_deref(), Some("it is back in an old term"));
}

/// Thesis §6.2: who hears nobody stops leading.
#[test]
fn a_planted_leader_for_ever_is_found() {
    let run = || {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        cluster.partition(&[1], &[2, 3]);
        cluster.run(3 * TIMEOUT);
        assert!(cluster.raft(1).role() != Role::Leader, "it leads nobody");
    };
    run();
    assert_eq!(failure(Bug::CheckQuorumOff, run).as_deref(), Some("it leads nobody"));
}

/// The only copy of an entry beside the leader's stays until the third replica has it.
#[test]
fn a_replica_is_given_up_only_when_a_quorum_has_its_entries() {
    let run = || {
        let mut cluster = Cluster::new(3);
        cluster.elect(1);
        cluster.partition(&[1, 2], &[3]);
        let at = cluster.propose(1, "on two disks");
        let give_up = |cluster: &mut Cluster, ticks| {
            for _ in 0..ticks {
                let asks = cluster.deleted == 0;
                cluster.with_raft(2, |raft| raft.give_up_replica(asks));
                cluster.run(1);
            }
        };
        cluster.settle();
        give_up(&mut cluster, TIMEOUT);
        assert!(cluster.deleted == 0, "it is deleted too early");
        cluster.heal();
        give_up(&mut cluster, 10 * TIMEOUT);
        assert!(cluster.deleted == 1 && cluster.raft(2).remembers(), "{}", cluster.describe());
        assert!(cluster.raft(2).applied_index() >= at.index);
    };
    run();
    assert_eq!(failure(Bug::GivenUpUnasked, run).as_deref(), Some("it is deleted too early"));
}
