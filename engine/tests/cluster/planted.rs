//! Planted bugs must be found: a check of what the other tests check.

use std::panic::{RefUnwindSafe, catch_unwind};

use coracle_engine::command::decode;
use coracle_engine::planted::Bug;
use coracle_engine::testing::{Nowhere, addr, map_of, show};
use coracle_engine::{
    ClientId, Core, CoreConfig, Drain, Effects, Input, PeerMessage, ReadMode, Recovery, Reply,
    Request, Token, Via, WallMillis,
};
use coracle_raft::{Body, Bug as RaftBug, GroupId, LogIndex, Message, NodeId, Term, plant_named};

use crate::checkpoint::{base, cluster, full_checkpoint, write_some};
use crate::{
    backups, batches, checkpoint, collections, divergence, faults, follower_reads, keyspace,
    large_collections, late_steps, leases, memory, moves, nemesis, outcomes, overdraft, passes,
    pipeline, read_rounds, refetch, repair, sessions, soak_seed, two_phase, unreadable, values,
    views,
};

/// What fails when this is run with the bug planted; `None` if nothing does.
fn failure(bug: &'static str, run: impl Fn() + RefUnwindSafe) -> Option<String> {
    let result = catch_unwind(|| {
        plant_named(Some(bug));
        run();
    });
    plant_named(None);
    let cause = result.err()?;
    let text = cause.downcast_ref::<&str>().map(|text| (*text).to_owned());
    Some(text.or_else(|| cause.downcast_ref::<String>().cloned()).unwrap_or_default())
}

/// Each bug fails one of its tests, by what that test looks at.
fn check<B: Copy + Into<&'static str>>(cases: &[(B, fn(), &str)]) {
    let cases = cases.iter().map(|&(bug, test, wanted)| (bug.into(), test, wanted));
    let missed = cases.filter_map(|(bug, test, wanted)| match failure(bug, test) {
        None => Some(format!("{bug} is not found")),
        Some(found) if !found.contains(wanted) => Some(format!("{bug}: {found}")),
        Some(_) => None,
    });
    assert_eq!(missed.collect::<Vec<_>>(), [] as [String; 0]);
}

#[test]
fn feeds_find_planted_bugs() {
    use crate::key_events::*;
    check(&[
        (
            Bug::FloorIgnoresSnapshots,
            a_leader_that_began_with_a_checkpoint_reports_a_gap,
            "missing",
        ),
        (Bug::NarrowAnswerMovesCursor, a_wider_filter_holds_for_the_next_write, "missing"),
    ]);
}

#[test]
fn held_expiry_finds_planted_bugs() {
    use crate::held_expiry::*;
    check(&[
        (Bug::NewLeaderReleasesExpiry, the_hold_outlasts_leaders_and_restarts, "new leader"),
        (Bug::DeliveryTimesBecomeZero, a_claim_keeps_the_time_of_its_delivery, "abandoned"),
    ]);
}

#[test]
fn holds_find_planted_bugs() {
    use crate::holds::*;
    check(&[
        (Bug::UncertainPopForgotten, a_pop_that_fails_in_a_stall_takes_nothing, "destroyed"),
        (
            Bug::TroubleIgnored,
            a_job_of_a_known_library_returns_only_if_its_node_has_failed,
            "lost or repeated",
        ),
    ]);
}

#[test]
fn steady_expiry_finds_planted_bugs() {
    use crate::steady_expiry::*;
    check(&[
        (Bug::ReadChasesClock, a_read_gets_through_while_its_keys_expire, "starves"),
        (Bug::ExpiryFailsLockHolder, a_script_gets_through_while_its_keys_expire, "starves"),
    ]);
}

#[test]
fn expiring_fields_find_planted_bugs() {
    use crate::field_expiry::*;
    use crate::unapplied_expiry::*;
    let (script, time) = (
        a_script_conflicts_with_a_sweep_that_is_still_in_the_log,
        a_new_value_ends_a_time_and_an_increment_keeps_it,
    );
    check(&[
        (Bug::ConditionIgnoresSweep, script, "misplaced"),
        (Bug::SweepIgnoresLock, a_locked_hash_keeps_its_fields_until_the_outcome, "misplaced"),
        (Bug::SweepKeepsVersion, a_field_that_expires_breaks_a_watch, "the watch holds"),
        (Bug::ExecSeesDueFields, no_way_of_a_command_sees_a_field_whose_time_has_passed, "way 2"),
        (
            Bug::AnsweringReplicaSweeps,
            replicas_agree_after_a_transaction_has_read_a_field_with_a_time,
            "differ",
        ),
        (
            Bug::ReadTakesNewTime,
            commands_get_through_while_a_field_expires_at_every_moment,
            "starves",
        ),
        (Bug::ListingShowsDueHash, no_listing_has_a_hash_whose_last_field_has_expired, "lists"),
        (
            Bug::ConditionIgnoresEndedHash,
            a_hash_that_a_listing_has_missed_does_not_come_back,
            "comes back",
        ),
        (
            Bug::UnappliedExpiryIgnored,
            a_write_sees_no_field_that_expired_before_its_time_was_applied,
            "way 0",
        ),
        (
            Bug::UnappliedExpiryIgnored,
            a_write_sees_no_field_that_expired_before_its_payload_was_applied,
            "way 0",
        ),
        (
            Bug::UnappliedExpiryIgnored,
            a_write_sees_no_key_that_expired_before_its_unix_time_was_applied,
            "way 0",
        ),
        (Bug::HsetKeepsTime, time, "after HSET"),
        (Bug::IncrementDropsTime, time, "after HINCRBYFLOAT"),
    ]);
}

#[test]
fn hidden_fields_find_planted_bugs() {
    use crate::hidden_fields::*;
    let all = every_command_passes_over_hidden_fields_in_every_way;
    check(&[
        (Bug::WriteSeesHiddenField, all, "it shows"),
        (Bug::EntrySeesHiddenField, all, "it shows"),
        (Bug::SweepLeavesRestVisible, fields_stay_hidden_when_clocks_are_set_back, "it shows"),
        (Bug::HidingOutlivesRestart, fields_stay_hidden_after_a_restart, "it shows"),
    ]);
}

#[test]
fn safety_finds_planted_bugs() {
    use crate::held_upgrade::*;
    use crate::safety::*;
    let full = a_full_follower_forwards_reads_and_is_no_part_of_a_majority;
    let finished = an_operator_finishes_a_held_upgrade_once_all_nodes_run_it;
    check(&[
        (
            Bug::LaggingVoterCounts,
            a_voter_that_answers_and_stores_nothing_does_not_count as fn(),
            "untrue",
        ),
        (Bug::DownNodeHasSpace, full, "not refused"),
        (
            Bug::FullDisksBecomeMajority,
            crate::space::a_second_full_node_of_five_is_not_filled_further,
            "it is filled",
        ),
        (
            Bug::RebuildIgnoresVotes,
            crate::left_behind::it_stays_while_another_replica_cannot_vote,
            "two cannot vote",
        ),
        (Bug::StepIgnoresZones, every_step_of_a_move_survives_any_zone, "a zone is fatal"),
        (
            Bug::RepairFillsSurvivors,
            a_repair_waits_for_room_also_after_the_policy_has_ended,
            "it is filled",
        ),
        (Bug::PolicyTrustsOneLink, a_node_that_others_hear_has_not_failed, "it is drained"),
        (Bug::OnlyOwnConsentCounts, the_level_waits_until_the_last_node_has_caught_up, "has risen"),
        (Bug::LevelRisesWithoutNode, finished, "has risen"),
    ]);
}

#[test]
fn guards_find_planted_bugs() {
    use crate::guards::*;
    use crate::vanished_keys::*;
    let vanished = Bug::VanishedKeyListed;
    check(&[
        (vanished, a_script_that_begins_again_finds_each_key_that_it_lists, "listed and missing"),
        (vanished, a_script_on_a_core_finds_each_key_that_it_lists, "listed and missing"),
        (Bug::GuardIgnoresPrepares, scripts_that_count_keys_are_serial, "not serial"),
        (Bug::GuardMissesRemoval, keys_shows_one_moment, "torn"),
        (Bug::ReadIndexPassesFlush, no_follower_shows_half_a_flush, "torn"),
        (Bug::CutSplitsFlush, no_backup_has_half_a_flush, "torn"),
        (Bug::SizeUnguarded, dbsize_counts_the_keys_of_one_moment, "torn"),
        (Bug::RandomKeyUnguarded, randomkey_finds_a_key_that_moves_between_shards, "torn"),
    ]);
}

#[test]
fn circles_of_waits_are_found() {
    use crate::wait_order::*;
    check(&[
        (Bug::OldQueueKeepsLargeTurn, queues_take_turns_at_large_commands, "hangs"),
        (Bug::GuardsQueueApart, guards_of_overlapping_shards_take_turns, "hangs"),
        (Bug::HoldStopsSweep, a_hold_lets_the_sweeps_pass_that_its_command_waits_for, "hangs"),
        (
            Bug::FetchWaitsForLockedSweep,
            scripts_that_lock_expiring_hashes_crosswise_do_not_wait_for_each_other,
            "hangs",
        ),
    ]);
}

#[test]
fn mixed_cores_find_planted_bugs() {
    use crate::core_counts::*;
    check(&[
        (Bug::RoundCoversNode, only_the_core_with_the_replica_confirms_a_read, "without a quorum"),
        (
            Bug::PromiseCoversNode,
            the_shards_of_a_stalled_core_elect_while_its_sibling_renews_leases,
            "no election",
        ),
        (Bug::TimeToEqualCores, times_to_live_run_on_across_a_failover, "wrong time to live"),
    ]);
}

#[test]
fn limits_find_planted_bugs() {
    use crate::all_or_nothing::*;
    check(&[
        (Bug::LimitCaughtByPcall, a_limit_undoes_a_script, "half of it"),
        (
            Bug::JudgedByStoreAlone,
            crate::growing_keys::a_transaction_follows_a_string_that_becomes_long,
            "meets a limit",
        ),
        (Bug::UnboundedExecLogged, a_limit_undoes_a_transaction, "half of it"),
        (Bug::ReplayUsesNewLimit, an_old_entry_that_was_refused_is_refused_again, "executed"),
    ]);
}

#[test]
fn large_commands_find_planted_bugs() {
    use crate::large_commands::large_commands_keep_their_place_in_a_pipeline as in_a_pipeline;
    use crate::staged::*;
    check(&[
        (Bug::LargeOvertaken, in_a_pipeline, "out of order"),
        (Bug::HeartbeatOutlivesAttempt, the_locks_of_a_restarted_coordinator_end, "are left"),
        (Bug::PieceStagedTwice, a_crash_at_any_step_leaves_all_or_nothing, "half of it"),
        (Bug::PieceReopensAbort, a_coordinator_that_was_given_up_commits_no_rest, "half of it"),
        (
            Bug::ForgetBeforeLastPiece,
            crate::large_commands::commands_behind_a_long_transaction_outlast_their_deadlines,
            "half of it",
        ),
        (Bug::CutDuringFinish, a_backup_at_any_step_has_all_or_nothing, "half of it"),
    ]);
}

#[test]
fn an_old_read_finds_its_planted_bug() {
    let test = crate::staged::an_old_read_passes_no_half_applied_transaction;
    check(&[(Bug::OldReadPassesHalfKey, test, "half of it")]);
}

#[test]
fn commits_in_one_round_find_planted_bugs() {
    use crate::one_round::*;
    use crate::{eager_commits, logged_once, script_waits};
    let crossed = of_two_crossed_transactions_the_younger_waits;
    let withdrawn = a_backup_lacks_a_transaction_that_is_withdrawn_after_its_cut;
    let outlives = logged_once::a_prepare_that_outlives_its_segment_keeps_its_values;
    let tentative = eager_commits::no_reply_shows_an_unsynced_key_of_a_sibling;
    let similar = script_waits::a_script_asks_for_all_keys_with_similar_names_at_once;
    check(&[
        (Bug::InquiryAbortsFinal, a_commit_outlives_its_coordinator as fn(), "lost"),
        (Bug::WitnessForgetsCommit, a_commit_outlives_its_coordinator, "lost"),
        (Bug::DecisionForgottenEarly, a_commit_outlives_its_coordinator, "lost"),
        (Bug::FirstWitnessCommits, a_missing_prepare_aborts_all, "half"),
        (Bug::WitnessTakesLatePrepare, a_prepare_behind_an_inquiry_does_not_count, "lost"),
        (Bug::LateVoteSaysYes, a_prepare_behind_an_inquiry_does_not_count, "lost"),
        (Bug::MissingVoteAborts, a_coordinator_without_a_vote_learns_of_the_commit, "twice"),
        (Bug::BackupSkipsUndecided, a_backup_has_a_commit_that_no_shard_knows, "lost"),
        (Bug::BackupTrustsPrepares, withdrawn, "withdrawn"),
        (Bug::OlderPrepareWaits, crossed, "slow"),
        (Bug::YoungerPrepareRefused, crossed, "slow"),
        (Bug::PrepareOutlivesLog, outlives, "unreadable"),
        (Bug::TentativeFetchTrusted, tentative, "unsynced"),
        (Bug::LookalikeCounts, similar, "made up"),
    ]);
}

#[test]
fn refusals_find_planted_bugs() {
    check(&[(Bug::WritePassesRefusal, crate::refusals::no_write_passes_a_limit, "a write passes")]);
    let of_sessions = crate::refusals::no_write_passes_the_refusal_of_a_session;
    check(&[
        (Bug::WritePassesSessionRefusal, of_sessions, "a write passes"),
        (Bug::WriteFollowsSession, of_sessions, "a write passes"),
    ]);
}

/// One for each step of the proofs in `docs/internals/reads.md`.
#[test]
fn follower_reads_find_planted_bugs() {
    use follower_reads::*;
    let later_term = a_follower_of_a_later_term_trusts_no_earlier_leader;
    let uncommitted = a_new_leader_confirms_no_read_before_it_has_committed;
    let no_quorum = a_leader_answers_only_those_that_are_a_quorum_with_it;
    let old_answer = an_answer_serves_no_read_that_arrived_after_its_question;
    let unapplied = a_spanning_read_sees_a_write_that_its_replica_had_not_applied;
    let locked = a_spanning_read_waits_for_a_transaction_that_is_decided;
    check(&[
        (Bug::FollowerAsksOldLeader, later_term as fn(), "stale"),
        (Bug::DeposedLeaderAnswers, a_replica_that_does_not_lead_confirms_no_read, "stale"),
        (Bug::AnswerBeforeOwnCommit, uncommitted, "stale"),
        (Bug::AnyPairIsQuorum, no_quorum, "no quorum"),
        (Bug::SharedRoundReused, old_answer, "old answer"),
        (Bug::FollowerKeepsOwnTime, a_follower_goes_by_the_log_time_in_the_answer, "expired"),
        (Bug::SpanningReadUnconfirmed, a_deposed_leader_serves_no_spanning_read, "stale"),
        (Bug::SpanningReadUnchecked, unapplied, "stale"),
        (Bug::SpanningReadIgnoresLock, locked, "half"),
    ]);
}

#[test]
fn leases_find_planted_bugs() {
    let outlives = leases::a_promise_outlives_its_term_and_its_process;
    check(&[
        (Bug::LeaseByTicks, leases::a_leader_that_stood_still_serves_no_read as fn(), "stale"),
        (Bug::LeaseFromAnswer, leases::promises_that_take_too_long_give_no_lease, "too long"),
        (Bug::LeaseIgnoresDrift, leases::a_lease_leaves_room_for_drift, "too long"),
        (Bug::LeaseOutlivesTransfer, leases::a_transfer_ends_the_leases_of_its_term, "is left"),
        (Bug::LeaseOutlivesDisk, leases::a_lost_disk_takes_its_promise_with_it, "is left"),
        (Bug::PromiseBroken, leases::short_election_timeouts_wait_for_the_lease, "early"),
        (Bug::PromiseForgotten, outlives, "early"),
        (Bug::PromiseEndsWithTerm, outlives, "early"),
        (
            Bug::PromisedAfterVote,
            leases::no_promise_follows_a_vote_in_the_same_turn,
            "false promise",
        ),
        (Bug::PromisedForever, leases::a_group_whose_leader_steps_down_elects_another, "election"),
    ]);
}

#[test]
fn outcomes_find_planted_bugs() {
    let link = outcomes::writes_get_their_replies_when_the_link_to_the_leader_breaks;
    let late = outcomes::a_write_that_arrives_in_a_later_term_is_not_executed;
    let resolved = outcomes::a_write_that_was_resolved_as_not_executed_never_is;
    let expired = outcomes::a_write_whose_receipt_has_expired_stays_unknown;
    let deposed = outcomes::a_deposed_leader_answers_before_a_snapshot_replaces_its_log;
    check(&[
        (Bug::LostForwardRetried, link as fn(), "untrue"),
        (Bug::ReceiptsAcknowledgedEarly, link, "untrue"),
        (Bug::ForwardOutlivesTerm, late, "twice"),
        (Bug::ResolvedWriteAppended, resolved, "twice"),
        (Bug::DroppedReceiptForgotten, expired, "twice"),
        (Bug::TermEndLosesAll, deposed, "untrue"),
    ]);
}

#[test]
fn leader_execution_finds_planted_bugs() {
    use crate::leader_execution::*;
    let same_keys = crate::colocated::commands_and_scripts_see_the_same_keys;
    let killed = delegations_are_answered_when_the_leader_is_killed;
    let no_job = a_deposed_leader_does_not_answer_that_there_is_no_job;
    let old_time = what_a_deposed_leader_has_computed_by_its_time_is_not_committed;
    let resolved = a_delegation_that_was_resolved_as_not_executed_never_is;
    let too_long = a_script_that_is_too_long_for_a_core_leaves_nothing_there;
    check(&[
        (Bug::HeaderKeepsNameSlot, same_keys as fn(), "disagree"),
        (Bug::ResolveAsksOneBucket, killed, "untrue"),
        (Bug::ReceiptSaysOk, killed, "untrue"),
        (Bug::UnwrittenBatchUnconfirmed, no_job, "stale"),
        (Bug::ConfirmationOutlivesTerm, a_successor_confirms_no_read_of_a_deposed_leader, "stale"),
        (Bug::CommitOutlivesTerm, old_time, "goes back"),
        (Bug::FenceCheckedOnArrival, resolved, "twice"),
        (Bug::OverrunKeepsCopies, too_long, "half of it"),
    ]);
}

#[test]
fn the_split_finds_planted_bugs() {
    use crate::split::*;
    let early = a_core_takes_no_message_for_a_group_before_its_split;
    let repeated = a_start_repeats_the_split_until_checkpoints_hold_the_new_groups;
    let refilled = a_replica_that_was_filled_after_the_split_founds_no_groups;
    let read = a_read_that_has_waited_for_the_split_goes_to_its_new_group;
    let leaves = the_whole_group_leaves_a_node_only_when_checkpoints_hold_the_others;
    let once = crate::whole::a_pipeline_over_many_buckets_is_executed_once_when_its_leader_dies;
    check(&[
        (Bug::WholeCoreCreatesChild, early as fn(), "begun before its split"),
        (Bug::RepeatedSplitForgets, repeated, "lost"),
        (Bug::RefilledReplicaSplits, refilled, "votes twice"),
        (Bug::SplitKeepsReads, read, "without its bucket"),
        (Bug::WriteFollowsSplit, a_write_that_comes_behind_the_split_goes_to_its_new_group, "lost"),
        (Bug::WholeReplicaTakesShard, a_whole_replica_installs_no_snapshot_of_one_shard, "stale"),
        (Bug::WholeGroupMovesOn, a_cluster_that_grows_splits_before_anything_moves, "are copied"),
        (Bug::GroupingUnchecked, a_core_that_has_not_split_gets_no_answer_for_one_shard, "partial"),
        (Bug::SplitLogReleased, leaves, "has no snapshot"),
        (Bug::BatchResolvedInOneBucket, once, "untrue"),
    ]);
}

/// Those that the simulator finds rarely or never.
#[test]
fn transactions_find_planted_bugs() {
    check(&[
        (Bug::NewLeaderWritesAtOnce, late_steps::a_prepare_of_the_last_term_locks as fn(), "lost"),
        (Bug::LatePrepareAccepted, late_steps::an_abort_blocks_a_late_prepare, "half"),
        (Bug::DecisionForgottenEarly, late_steps::a_decision_waits_for_its_participants, "half"),
        (Bug::MissingKeyUnversioned, late_steps::a_key_that_came_and_went_is_noticed, "unnoticed"),
        (
            Bug::LockedKeyExpires,
            two_phase::locked_keys_do_not_expire_and_new_times_to_live_begin_with_the_outcome,
            "[$1 $0 _]",
        ),
    ]);
}

#[test]
fn waiting_scripts_find_planted_bugs() {
    use crate::script_waits as waits;
    let lost_shard = waits::others_pass_a_script_that_waits_for_a_lost_shard;
    check(&[
        (Bug::WaitOutlivesAttempt, lost_shard as fn(), "held up"),
        (Bug::ScriptWaitsForDeadShard, lost_shard, "held up"),
        (Bug::UndeclaredKeyUnchecked, waits::a_key_that_was_waited_for_is_a_condition, "stale"),
        (Bug::StaleErrorReported, waits::an_error_counts_only_if_the_keys_still_hold, "stale"),
        (Bug::TimeNotRevised, waits::scripts_on_one_key_are_told_rising_times, "goes back"),
        (Bug::ToldTimeRestamped, waits::time_rises_within_a_millisecond_too, "goes back"),
    ]);
}

#[test]
fn batches_and_passes_find_planted_bugs() {
    let extends = batches::a_batch_writes_other_buckets_of_a_shard_that_it_has_locked;
    let between = passes::a_write_between_two_passes_is_seen_whole_or_not_at_all;
    check(&[
        (Bug::ExtensionDropped, extends as fn(), "lost"),
        (Bug::FetchWaitsWithLocks, batches::crossed_lock_sets_and_a_flush_do_not_deadlock, "slow"),
        (Bug::LocksStarveReads, batches::busy_queues_do_not_starve_a_read, "starved"),
        (Bug::WatchFailsUncommitted, batches::a_watch_fails_only_by_a_commit, "uncommitted"),
        (Bug::FetchesMixed, between, "half"),
        (Bug::UndeclaredKeyUnchecked, between, "stale"),
        (Bug::GuessNotChecked, passes::scripts_use_keys_that_they_do_not_declare, "wrong"),
        (Bug::ProbeIgnoresVersion, passes::a_probe_reads_the_version_that_was_fetched, "half"),
    ]);
}

/// Those that need more keys, bytes or luck than the simulator has.
#[test]
fn collections_find_planted_bugs() {
    let locked = collections::a_collection_outlives_its_time_while_it_is_locked;
    let cloned = collections::a_clone_counts_once_and_is_freed_in_steps;
    check(&[
        (Bug::EditsExpireWhileLocked, locked as fn(), "is lost"),
        (Bug::EditsOnExpiredRows, collections::edits_do_not_revive_an_expired_collection, "back"),
        (
            Bug::BookkeepingUnbounded,
            overdraft::times_to_live_overdraw_a_full_node_only_so_far,
            "no bound",
        ),
        (Bug::FullNodeRefusesPops, collections::a_full_node_pops, "OOM"),
        (Bug::PopOutgrowsReply, collections::an_old_pop_takes_no_more_than_its_reply_holds, "gone"),
        (Bug::CloneCountedTwice, cloned, "counted twice"),
        (Bug::CloneFreedAtOnce, cloned, "not kept"),
        (
            Bug::SnapshotLosesRows,
            large_collections::an_arriving_collection_counts_once,
            "bytes / 2",
        ),
    ]);
}

#[test]
fn memory_finds_planted_bugs() {
    check(&[
        (
            Bug::FreeMemorySpentTwice,
            memory::one_core_or_two_can_spend_the_budget_once as fn(),
            "that fit",
        ),
        (
            Bug::DeadFollowerStaysFull,
            memory::a_full_follower_that_dies_or_hangs_stops_nothing,
            "OOM",
        ),
        (
            Bug::FullNodeRefusesPops,
            memory::a_full_follower_refuses_what_a_full_leader_refuses,
            "OOM",
        ),
    ]);
}

#[test]
fn sessions_find_planted_bugs() {
    let survive = sessions::replies_survive_a_flush_a_new_leader_and_restarts;
    check(&[
        (Bug::CheckpointLacksSessions, survive, "twice"),
        (Bug::RepliesTrimmedEarly, survive, "twice"),
        (
            Bug::SnapshotLacksSessions,
            sessions::a_snapshot_brings_the_sessions_and_the_log_keeps_them,
            "differs",
        ),
        // The copies differ from the leader, so they never vote.
        (Bug::MoveLosesSessions, sessions::sessions_move_with_their_shard, "moves do not end"),
        (Bug::ReplySavedBeforeCommit, sessions::a_retry_waits_for_the_commit, "early"),
        (
            Bug::EvictionForgotten,
            sessions::an_idle_session_expires_and_is_never_taken_for_a_new_one,
            "twice",
        ),
    ]);
}

#[test]
fn moves_find_planted_bugs() {
    let comes_back = moves::a_removed_replica_keeps_its_term_and_comes_back_without_a_vote;
    check(&[
        (
            Bug::MembershipForgotten,
            moves::members_are_remembered_when_their_entries_are_long_gone,
            "members are forgotten",
        ),
        (Bug::RemovalTermForgotten, comes_back, "deposed leader"),
        (
            Bug::DeletedByConfiguration,
            moves::old_members_serve_while_the_new_ones_do_not_answer,
            "replica is gone",
        ),
        (
            Bug::ReplacementForever,
            moves::disks_that_were_replaced_long_ago_found_the_controller,
            "no configuration",
        ),
        (
            Bug::OldConfigurationFollowed,
            moves::a_leader_with_an_old_configuration_reverses_nothing,
            "reversed",
        ),
    ]);
    check(&[
        (RaftBug::NewReplicaVotes, comes_back, "empty log"),
        (
            RaftBug::LostWaitsForAll,
            moves::a_lost_disk_is_rebuilt_after_the_first_members_are_gone,
            "do not end",
        ),
    ]);
}

/// Random faults under counters find each of these.
#[test]
fn the_nemesis_finds_planted_bugs() {
    let run = |seed| _ = nemesis::run(seed);
    check_nemesis(
        run,
        &[
            (
                RaftBug::UpToDateByTerm,
                1,
                &[
                    "counted",
                    "twice",
                    "differs",
                    "stale",
                    "given",
                    "never answered",
                    "found no leader",
                    "do not catch up",
                ],
            ),
            (
                RaftBug::ConflictKept,
                3,
                &[
                    "counted",
                    "twice",
                    "differs",
                    "stale",
                    "given",
                    "never answered",
                    "do not catch up",
                ],
            ),
            (
                RaftBug::HeartbeatCommitUncapped,
                40,
                &["counted", "twice", "differs", "stale", "given", "truncation"],
            ),
            (RaftBug::ReadBeforeOwnCommit, 1, &["stale"]),
            (RaftBug::FollowerReadsOwnCommit, 1, &["stale"]),
        ],
    );
    check_nemesis(
        run,
        &[
            (Bug::ReadBeforeApplied, 1, &["stale"]),
            // A proposal that is taken for a new leader's empty entry gets no reply.
            (
                Bug::ProposalMatchedByIndex,
                18,
                &["counted", "twice", "stale", "given", "never answered"],
            ),
            (Bug::DeposedLeaderRetries, 3, &["at most", "-UNCERTAIN"]),
            (Bug::TimedOutWriteRetried, 10, &["at most"]),
            (Bug::LostForwardRetried, 1, &["at most"]),
            (Bug::UncertainCalledRetryable, 3, &["at most"]),
            (Bug::EntryAppliedTwice, 1, &["at most", "differs", "given already", "stale"]),
            (Bug::ExpiryByWallClock, 1, &["log clocks"]),
            (Bug::CheckpointIndexTooHigh, 1, &["counted", "differs", "stale", "given"]),
        ],
    );
    check_nemesis(nemesis::run_forgetful, &[(RaftBug::ForgottenAsNew, 3, &[""])]);
}

/// Each bug fails the run of the nemesis with its stored seed, with one of these texts.
///
/// A change to the engine may change what a seed does. Other seeds are then tried, which can take
/// minutes, and a soak run fails with the one to store.
fn check_nemesis<B: Copy + Into<&'static str>>(run: fn(u64), cases: &[(B, u64, &[&str])]) {
    let missed = cases.iter().filter_map(|&(bug, stored, wanted)| {
        let bug = bug.into();
        let mut seeds = [stored].into_iter().chain(1..=400);
        let is_wanted = |found: String| wanted.iter().any(|text| found.contains(text));
        let Some(seed) = seeds.find(|&seed| failure(bug, || run(seed)).is_some_and(is_wanted))
        else {
            return Some(format!("{bug} is not found"));
        };
        (seed != stored && soak_seed().is_some())
            .then(|| format!("store the seed {seed} for {bug}"))
    });
    assert_eq!(missed.collect::<Vec<_>>(), [] as [String; 0]);
}

/// Tests of checkpoints, restarts, snapshots and pipelines find these.
#[test]
fn other_tests_find_planted_bugs() {
    let killed = checkpoint::a_replica_killed_during_a_checkpoint_recovers_the_same_data;
    let fallback = checkpoint::records_that_do_not_add_up_are_noticed;
    let behind = checkpoint::a_replica_too_far_behind_gets_a_snapshot;
    check(&[
        (RaftBug::FetchedEntryUnproven, refetch::an_entry_of_another_term_is_not_taken, ""),
        (RaftBug::LostEndUnproven, refetch::a_lost_end_that_one_replica_may_have_is_kept, ""),
    ]);
    check(&[
        (Bug::EntryAppliedTwice, killed, "data differs"),
        (Bug::CheckpointLacksExpiries, killed, "data differs"),
        (Bug::CheckpointIndexTooHigh, killed, "data differs"),
        (Bug::ViewMissesChanges, views::a_large_bucket_is_checkpointed_in_parts_under_writes, ""),
        (
            Bug::ViewMissesChanges,
            views::a_large_bucket_is_sent_in_parts_under_writes,
            "no snapshot",
        ),
        (Bug::CompactedPastCheckpoint, fallback, "reaches back"),
        (Bug::StateReleasedTooEarly, values::a_snapshot_of_cold_values_arrives, "does not add up"),
        (Bug::ValuesReleasedEarly, values::a_damaged_checkpoint_falls_back_to_the_one_before, ""),
        (
            Bug::ArrivingValuesReleased,
            checkpoint::values_of_a_bucket_that_arrives_are_kept,
            "releases",
        ),
        (Bug::MovedOverNewer, values::values_move_out_of_old_segments, ""),
        (Bug::CheckpointFinishedEarly, values::a_checkpoint_waits_for_what_it_refers_to, ""),
        (Bug::SnapshotLacksExpiries, behind, "data differs"),
        (Bug::RepairTakesAnyVersion, repair::a_bucket_goes_on_with_what_is_far_ahead, ""),
        (
            Bug::ValueVersionUnchecked,
            unreadable::a_record_with_another_version_is_repaired,
            "stale",
        ),
        (Bug::LostWithoutProof, repair::a_bucket_waits_while_no_replica_has_the_value, ""),
        (Bug::LostEntrySkipped, refetch::a_follower_with_lost_entries_catches_up, "data differs"),
        (Bug::LostEntrySkipped, refetch::random_losses_cost_nothing, ""),
        (Bug::StalledBucketOvertaken, values::a_bucket_that_waits_keeps_its_order, ""),
        (
            Bug::FlushOvertakes,
            keyspace::a_flush_keeps_its_place_behind_commands_that_wait,
            "no answer",
        ),
        (Bug::FlushAppliedTwice, keyspace::a_flush_leaves_nothing, "after a restart"),
        (Bug::FlushForgetsExpiry, keyspace::a_flush_leaves_nothing, "keeps expiries"),
        (Bug::FlushSparesBucket, keyspace::a_flush_leaves_nothing, ""),
        (Bug::ScanInTableOrder, keyspace::scans_find_what_stays, "missed"),
        (Bug::ScanUnconfirmed, keyspace::a_deposed_leader_answers_no_scan, "stale"),
        (Bug::SnapshotIndexTooLow, behind, "data differs"),
        (
            Bug::UnaskedDeleteSkipped,
            divergence::equal_replicas_are_found_equal,
            "replica's data differ",
        ),
        (
            Bug::DivergedReplicaServes,
            divergence::a_follower_that_has_diverged_is_found_and_serves_nothing,
            "$28-",
        ),
        (
            Bug::DivergenceForgotten,
            divergence::a_replica_that_has_diverged_is_silent_after_a_restart,
            "round",
        ),
        (
            Bug::UncertainCalledRetryable,
            faults::an_unknown_outcome_is_said_to_be_unknown,
            "TRYAGAIN",
        ),
        (Bug::PipelinedReadUnordered, pipeline::what_follows_sees_what_is_before_it, ""),
        (
            Bug::PipelineScattered,
            pipeline::what_follows_a_write_that_lost_its_leader_is_refused,
            "",
        ),
        (Bug::RunScattered, pipeline::batches_keep_their_order_while_leaders_change, "round"),
    ]);
}

/// A write that a leader has answered is there after the next election (Raft paper §5.4.3).
fn answered_writes_outlive_a_cut_off_leader() {
    let mut cluster = cluster(1, 1);
    let old = cluster.leader(0).unwrap();
    assert_eq!(cluster.call(old, "SET first v"), Reply::OK);
    cluster.isolate(old.node.get());
    let token = cluster.submit(old, &[b"SET", b"k", b"v"]);
    cluster.run(1);
    let answered = cluster.answer(token) == Some(&Reply::OK);
    assert!(cluster.run_until(2000, |c| c.leader(0).is_some_and(|at| at != old)));
    let other = cluster.leader(0).unwrap();
    let got = show(&cluster.call(other, "GET k"));
    assert!(!answered || got == "$v", "acknowledged, but lost: {got}");
}

/// What a snapshot replaces is gone (Raft paper fig. 13, InstallSnapshot 7).
fn deleted_keys_do_not_come_back_with_a_snapshot() {
    let mut cluster = cluster(1, 1);
    let leader = cluster.leader(0).unwrap();
    let victim = leader.node.get() % 3 + 1;
    write_some(&mut cluster, leader, 0, 100);
    cluster.assert_replicas_agree();
    cluster.isolate(victim);
    for k in 0..97 {
        cluster.call(leader, &format!("DEL s{k}"));
        cluster.call(leader, &format!("DEL n{k}"));
    }
    for _ in 0..3000 {
        cluster.checkpoint(1 << 20);
        cluster.run(1);
    }
    assert!(base(&cluster, leader, 0) > LogIndex::new(200), "the log was not cut");
    cluster.heal();
    cluster.assert_replicas_agree();
    assert_eq!(cluster.core(addr(victim, 0)).stats().snapshots_installed, 1);
    full_checkpoint(&mut cluster, 1 << 20, 1);
}

/// A follower's read waits for the answer to its own request: a late answer to an earlier one
/// knows nothing of what was written meanwhile (RB4, etcd#20418).
fn a_late_read_index_confirms_no_other_read() {
    let map = map_of(3, 1, 4, 1);
    let here = addr(2, 0);
    let mut core = Core::new(CoreConfig::new(here, map.clone()), Recovery::new(map, here));
    let (leader, group) = (addr(1, 0), GroupId::new(0));
    let message = |body| {
        let (from, to) = (NodeId::new(1), NodeId::new(2));
        let message = Message { from, to, term: Term::new(1), body };
        Input::Peer { from: leader, message: PeerMessage::Raft { group, message } }
    };
    let heartbeat = || message(Body::Heartbeat { commit: LogIndex::ZERO, round: 1 });
    let read = |token| {
        let (via, read_mode, at) = (Via::Plain, ReadMode::AnyReplica, WallMillis(1));
        let command = decode(&[b"GET", b"k"], at).unwrap();
        let token = Token(token);
        Input::Request(Request { client: ClientId(0), token, via, read_mode, at, command })
    };
    let mut effects = Effects::default();
    let mut give = |core: &mut Core, inputs: Vec<Input>| {
        for input in inputs {
            core.handle(input);
            core.drain(Drain::All, &mut Nowhere, &mut Nowhere, &mut effects);
            if let Some(batch) = effects.batch.take() {
                core.handle(Input::Persisted(batch));
            }
        }
        let context = effects.sends.drain(..).filter_map(|(_, sent)| match sent {
            PeerMessage::Raft {
                message: Message { body: Body::ReadIndex { context }, .. },
                ..
            } => Some(context),
            _ => None,
        });
        (context.collect::<Vec<_>>(), std::mem::take(&mut effects.replies))
    };
    let ticks = |count| (0..count).flat_map(|_| [Input::Tick { at: WallMillis(1) }, heartbeat()]);
    // Its first way, one exchange, gets no answer. Then it asks by the round of its group.
    let (asked, _) = give(&mut core, [heartbeat(), read(1)].into_iter().chain(ticks(6)).collect());
    give(&mut core, ticks(25).collect());
    give(&mut core, [read(2)].into_iter().chain(ticks(6)).collect());
    let response =
        |context| message(Body::ReadIndexResponse { context, index: Some(LogIndex::ZERO) });
    let late = vec![response(asked[0]), response(asked[0])];
    let (_, replies) = give(&mut core, late);
    assert!(replies.is_empty(), "a late answer confirms {replies:?}");
}

/// What none of the other tests shows.
#[test]
fn small_scenarios_find_planted_bugs() {
    let cases: &[(Bug, fn(), &str)] = &[
        (Bug::ReplyBeforeCommit, answered_writes_outlive_a_cut_off_leader, "but lost"),
        (Bug::SnapshotKeepsOldKeys, deleted_keys_do_not_come_back_with_a_snapshot, "differs"),
        (Bug::ReadContextReused, a_late_read_index_confirms_no_other_read, "confirms"),
        (Bug::EpochKept, read_rounds::a_deposed_leader_serves_no_read, "stale"),
        (Bug::SharedRoundReused, read_rounds::a_deposed_leader_serves_no_read, "stale"),
    ];
    for (_, test, _) in cases {
        test();
    }
    check(cases);
}

#[test]
fn sentinels_find_planted_bugs() {
    use crate::masters::*;
    check(&[
        (
            Bug::EachNodeSucceeds,
            a_killed_master_has_one_successor_before_the_elections_end,
            "disagrees",
        ),
        (Bug::OldMasterNamed, a_master_that_comes_back_names_only_its_successor, "an old master"),
        (Bug::AnyMissingLeaderUnfits, shards_that_are_down_for_all_make_nobody_unfit, "are unfit"),
        (Bug::MasterReturns, a_link_that_keeps_breaking_moves_the_master_once, "flaps"),
        (
            Bug::MasterLostWithOneLink,
            a_master_that_reaches_all_leaders_outlasts_a_broken_link,
            "disagrees",
        ),
    ]);
}

#[test]
fn cuts_find_planted_bugs() {
    use backups::*;
    let written = a_cut_fails_if_a_shard_has_written_before_its_seal;
    check(&[
        (Bug::BackupWithoutSeal, written as fn(), "a torn cut"),
        (Bug::SealIgnoresWrites, written, "a torn cut"),
        (Bug::BackupIgnoresPrepares, a_transaction_is_whole_or_absent, "a torn transaction"),
    ]);
}

#[test]
fn workers_and_slow_nodes_find_planted_bugs() {
    use crate::failover::*;
    use crate::redelivery::*;
    check(&[
        (Bug::AnyCommandAcknowledges, only_an_acknowledged_element_stays_away, "lost or repeated"),
        (
            Bug::UnreadReplyAcknowledged,
            only_what_a_client_can_have_read_is_acknowledged,
            "lost or repeated",
        ),
        (Bug::AnyCloseAcknowledges, only_an_acknowledged_element_stays_away, "lost or repeated"),
        (
            Bug::CoordinatorHoldsNothing,
            coordinated_pops_hold_the_elements_of_matching_queues,
            "not held",
        ),
        (
            Bug::RequeueIgnoresCounter,
            a_hold_in_a_hash_returns_to_a_worker_unless_it_is_renewed,
            "is repeated",
        ),
        (Bug::ReserveIgnoresSplice, producers_leave_memory_for_workers, "a worker is refused"),
        (Bug::SlowNodeLeads, a_slow_node_leads_nothing_until_it_has_recovered, "slow node leads"),
    ]);
    check(&[(RaftBug::DiskJudgedAlone, slow_disks_everywhere_keep_and_elect_leaders, "are lost")]);
}

#[test]
fn stalled_disks_find_the_planted_bugs_of_eager_commits() {
    use crate::eager_commits::*;
    let reads = reads_wait_for_the_disk_only_if_they_show_an_unsynced_entry;
    let two_logs = two_logs_keep_whole_transactions_and_a_prefix_of_each_pipeline;
    check(&[
        (Bug::ReadShowsUnsynced, reads as fn(), "the unsynced INCR"),
        (Bug::MissShowsUnsyncedDelete, reads, "the unsynced DEL"),
        (Bug::VoteLeavesBeforeSync, two_logs, "torn"),
        (Bug::DecisionLeavesBeforeSync, two_logs, "torn"),
        (Bug::WritePassesUnsynced, two_logs, "no prefix"),
        (Bug::EventLeavesBeforeSync, a_feed_gets_no_event_of_an_unsynced_entry, "unsynced"),
        (Bug::CheckpointTrustsAppend, no_checkpoint_holds_an_unsynced_entry, "ahead"),
        (Bug::StretchPassesUnappended, a_pipeline_waits_for_a_write_that_is_held, "passed"),
        (Bug::AppliesSpanWrites, a_crash_keeps_all_or_nothing_of_a_one_phase_commit, "torn"),
        (Bug::SecondShardRefuses, a_refusal_of_one_shard_keeps_all_from_appending, "torn"),
        (Bug::CutBetweenApplies, no_read_comes_between_the_entries_of_a_one_phase_commit, "torn"),
    ]);
    check(&[(
        RaftBug::LearnerGetsUnsynced,
        a_busy_replica_syncs_before_it_gets_a_learner,
        "unsynced",
    )]);
}

#[test]
fn shortcuts_find_planted_bugs() {
    use crate::shortcuts::*;
    check(&[
        (Bug::PeekPassesAnsweredSet, no_read_passes_a_set_that_was_answered as fn(), "stale"),
        (Bug::CopyInstalledForOtherEntry, replicas_take_only_the_copies_of_their_entries, "differ"),
        (Bug::HsetKeepsDuplicate, many_fields_are_set_as_one_by_one, "a wrong count"),
        (Bug::LoneLeafStaleChecksum, an_edited_leaf_has_the_checksum_of_its_rows, "differ"),
        (Bug::AbortedPassCounts, a_pass_that_exceeds_its_step_leaves_nothing, "has counted"),
    ]);
}

#[test]
fn waiters_and_counters_find_the_planted_bugs_of_shared_syncs() {
    use crate::syncs::*;
    let counters = crate::previews::no_write_between_transactions_is_lost_or_repeated;
    check(&[
        (Bug::PreviewIgnoresLaterWrite, counters as fn(), "a wrong count"),
        (Bug::PreviewShowsAbort, counters, "a wrong count"),
        (Bug::EarlyTryNotRearmed, a_promise_that_is_not_kept_leaves_its_waiter_blocked, "sleeps"),
        (Bug::RefusedPushWakesForEver, a_push_that_is_refused_wakes_nobody, "empty pops"),
    ]);
}

#[test]
fn several_cores_find_the_planted_bugs_of_their_reads_queues_and_leaders() {
    use crate::hot_keys::*;
    use crate::sibling_reads::*;
    let leaders =
        crate::core_counts::the_controller_spreads_leaders_over_the_cores_of_each_node_once;
    let behind = a_share_of_a_follower_that_is_behind_is_not_confirmed;
    let slow = a_batch_is_executed_once_however_slow_its_sibling_is;
    let order = a_command_waits_for_the_delegation_of_its_own_connection;
    check(&[
        (Bug::BalanceUsesFoundersCores, leaders as fn(), "leads two"),
        (Bug::RebalanceNeverSettles, leaders, "does not settle"),
        (Bug::ConfirmedBeforeAllHaveRead, the_shares_of_a_read_hold_at_one_moment, "torn"),
        (Bug::SiblingReusesRound, behind, "stale"),
        (Bug::ConfirmedOnOtherReplica, behind, "stale"),
        (Bug::SiblingIgnoresLock, a_sibling_waits_for_a_transaction_that_is_decided, "half"),
        (Bug::SiblingTimeoutRepeatsBatch, slow, "twice"),
        (Bug::SecondDelegationOvertakes, order, "overtaken"),
        (Bug::ReturnedSuffixOvertaken, order, "overtaken"),
        (Bug::DelegationCircles, queues_that_choose_each_other_do_not_pass_commands_back, "failed"),
    ]);
}
