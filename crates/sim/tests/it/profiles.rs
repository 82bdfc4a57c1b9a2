//! Each profile reaches what it is for.

use coracle_sim::plan::Profile;
use coracle_sim::report::Counters;
use coracle_sim::run::{Options, run};

const MOVES: Options = Options { profile: Profile::Moves, seconds: 3, fixed: false, bug: None };

#[test]
fn short_runs_move_shards_and_exchange_nodes() {
    let mut all = Counters::default();
    for outcome in (0..8).map(|seed| run(seed, &MOVES, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    let Counters { moves_completed, replicas_deleted, changes_outdated, .. } = all;
    assert!(moves_completed.min(replicas_deleted).min(changes_outdated) >= 8, "{all:?}");
    assert!(all.nodes_added > 0 && all.nodes_removed > 0, "{all:?}");
}

#[test]
fn restored_volumes_are_refused_or_cause_forks() {
    let options = Options { profile: Profile::Restores, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..24).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.volumes_restored >= 24 && all.rollbacks_found >= 8 && all.forks > 0, "{all:?}");
}

#[test]
fn groups_grow_to_five_voters_and_shrink_again() {
    let options = Options { profile: Profile::Replicas, seconds: 5, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..4).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.factors_raised.min(all.large_groups_shrunk) >= 2, "{all:?}");
}

#[test]
fn sessions_learn_outcomes_and_meet_their_limits() {
    let options = Options { profile: Profile::SessionMoves, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..16).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.outcomes_learned.min(all.replies_repeated) >= 16, "{all:?}");
    assert!(all.sessions_expired.min(all.sessions_full).min(all.watches_failed) > 0, "{all:?}");
}

#[test]
fn leases_serve_reads_and_a_short_promise_is_found() {
    let options = Options { profile: Profile::Leases, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..8).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.lease_reads >= 80, "{all:?}");
    let planted = Options { bug: Some("lease-ignores-drift"), ..options };
    let found = (0..50).find_map(|seed| run(seed, &planted, None).failure);
    assert_eq!(found.map(|failure| failure.kind), Some("a promise outlasts its lease"));
}

#[test]
fn transactions_commit_conflict_and_recover() {
    let options = Options { profile: Profile::TransactionMoves, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..12).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.cross_shard_writes.min(all.cross_shard_reads) >= 160, "{all:?}");
    assert!(all.transaction_conflicts >= 80 && all.transactions_recovered > 0, "{all:?}");
    assert!(all.totals_checked.min(all.scripts_run).min(all.watches_held) >= 16, "{all:?}");
    assert!(all.watches_failed.min(all.outcomes_learned).min(all.scripts_killed) > 0, "{all:?}");
}

#[test]
fn collections_are_moved_watched_and_refused_as_too_large() {
    let options = Options { profile: Profile::CollectionMoves, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..12).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.collection_commands >= 2000 && all.cross_shard_writes >= 80, "{all:?}");
    assert!(all.snapshots.min(all.checkpoints).min(all.watches_held) >= 16, "{all:?}");
    assert!(all.outcomes_learned > 0, "{all:?}");
}

#[test]
fn waiters_are_served_leave_and_sleep_through_faults() {
    let options = Options { profile: Profile::QueueMoves, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..6).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.blocking_commands >= 100 && all.sleepers_woken >= 18, "{all:?}");
    assert!(all.waiters_left > 0, "{all:?}");
}

#[test]
fn backups_apply_prepares_and_lose_cuts_and_views() {
    let options = Options { profile: Profile::BackupMoves, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..8).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.backups >= 40 && all.cuts_lost.min(all.backups_with_pieces) >= 4, "{all:?}");
    assert!(all.backups_with_prepares.min(all.views_lost) > 0, "{all:?}");
}

#[test]
fn pipelines_are_answered_stopped_and_cut() {
    let options = Options { profile: Profile::Pipelines, seconds: 2, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..8).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.pipelined_commands >= 800, "{all:?}");
    assert!(all.pipelines_stopped.min(all.pipelines_cut) >= 4, "{all:?}");
}

#[test]
fn leaders_execute_scripts_in_whole_and_split_databases() {
    let options = Options { profile: Profile::Colocated, seconds: 2, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..12).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.colocated_whole.min(all.colocated_split) >= 100, "{all:?}");
    assert!(all.scripts_on_core.min(all.commands_delegated) >= 50, "{all:?}");
    assert!(all.scripts_declined.min(all.delegations_returned) > 0, "{all:?}");
}

#[test]
fn listers_check_moments_and_expiries_while_scripts_wait() {
    let options = Options { profile: Profile::Waits, seconds: 2, ..MOVES };
    let mut all = Counters::default();
    for outcome in (0..6).map(|seed| run(seed, &options, None)) {
        assert!(outcome.failure.is_none(), "seed {}: {:?}", outcome.seed, outcome.failure);
        all.merge(&outcome.counters);
    }
    assert!(all.listings_checked.min(all.script_waits) >= 50, "{all:?}");
    assert!(all.expiries_seen >= 10 && all.backups > 0, "{all:?}");
}

#[test]
fn a_fixed_cluster_keeps_its_first_configuration() {
    let outcome = run(0, &Options { fixed: true, ..MOVES }, None);
    assert!(outcome.failure.is_none(), "{:?}", outcome.failure);
    let Counters { configurations, moves_completed, nodes_added, .. } = outcome.counters;
    assert_eq!((configurations, moves_completed, nodes_added), (1, 0, 0));
}
