//! Random clusters under random networks, disks and crashes. Safety is checked after every step
//! (see `common`); then all faults end, and the cluster must come back to work in bounded time.
//!
//! `RAFT_SEEDS=first..end` runs other seeds than the default ones.

use crate::common::run::Run;

fn seeds(default: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("RAFT_SEEDS") else { return default };
    let (first, end) = text.split_once("..").expect("RAFT_SEEDS is first..end");
    first.parse().expect("a number")..end.parse().expect("a number")
}

/// Prints the seed of a run that fails.
struct Blame(u64);

impl Drop for Blame {
    #[expect(clippy::print_stderr, reason = "the seed is what one needs")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with RAFT_SEEDS={}..{}", self.0, self.0 + 1);
        }
    }
}

/// Raft paper, figure 3: all five properties, whatever network, disks and crashes do; and the
/// cluster works again soon after they stop.
#[test]
fn safety_always_and_progress_after_faults() {
    let (mut committed, mut terms) = (0, 0);
    for seed in seeds(0..150) {
        let _blame = Blame(seed);
        let mut run = Run::new(seed);
        for _ in 0..4000 {
            run.step();
        }
        run.recover();
        committed += run.cluster.truth.last_committed().get();
        terms += run.cluster.leader().map_or(0, |id| run.cluster.raft(id).term().get());
    }
    assert!(committed > 0 && terms > 0, "runs in which nothing happens show nothing");
}

/// The same where leaders cannot read the ends of their logs, and drop those that nobody else has.
#[test]
fn dropped_ends_were_never_committed() {
    let (mut dropped, seeds) = (0, seeds(0..150));
    let are_many = seeds.end - seeds.start >= 150;
    for seed in seeds {
        let _blame = Blame(seed);
        let mut run = Run::with_losses(seed);
        for _ in 0..4000 {
            run.step();
        }
        run.recover();
        dropped += run.cluster.dropped_ends;
    }
    assert!(dropped > 0 || !are_many, "runs in which nothing is dropped show nothing");
}

/// The same where disks are lost, one after the other: who comes back with an empty one breaks no
/// promise that it has forgotten, and takes part in full again.
#[test]
fn lost_disks_break_no_promise() {
    let mut wipes = 0;
    for seed in seeds(0..150) {
        let _blame = Blame(seed);
        let mut run = Run::with_wipes(seed);
        for _ in 0..4000 {
            run.step();
        }
        run.recover();
        for id in run.cluster.ids() {
            assert!(run.cluster.raft(id).remembers(), "{id}: {}", run.cluster.describe());
        }
        wipes += run.wipes;
    }
    assert!(wipes > 0, "runs without lost disks show nothing");
}

/// The same while members change, and removed replicas delete their logs and are added again.
#[test]
fn lost_disks_break_no_promise_while_members_change() {
    let (mut wipes, mut deleted) = (0, 0);
    for seed in seeds(0..300) {
        let _blame = Blame(seed);
        let mut run = Run::with_wipes_and_moves(seed);
        for _ in 0..4000 {
            run.step();
        }
        run.recover();
        let leader = run.cluster.leader().expect("it has recovered");
        let members = run.cluster.raft(leader).membership().members();
        run.cluster.run_until(30, |it| members.iter().all(|id| it.raft(id.get()).remembers()));
        (wipes, deleted) = (wipes + run.wipes, deleted + run.cluster.deleted);
    }
    assert!(wipes > 0 && deleted > 0, "runs without lost and deleted logs show nothing");
}

/// A follower that gives up its replica takes nothing with it: every later leader has all that was
/// committed, and no leader finds that a follower has forgotten what it acknowledged.
#[test]
fn replicas_that_are_given_up_break_no_promise() {
    let mut deleted = 0;
    for seed in seeds(0..150) {
        let _blame = Blame(seed);
        let mut run = Run::with_rebuilds(seed);
        (0..4000).for_each(|_| run.step());
        run.recover();
        for id in run.cluster.ids() {
            assert_eq!(run.cluster.raft(id).conflicts(), [], "{id}");
        }
        deleted += run.cluster.deleted;
    }
    assert!(deleted > 0, "runs without deleted logs show nothing");
}
