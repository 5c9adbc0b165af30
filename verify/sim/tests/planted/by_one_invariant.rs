//! Bugs that are each caught by one named invariant, with all others left out.

use sim::{
    catalogue::{SEEDS_MAX, find},
    invariants::OmittedInvariants,
};
use types::Planted;

use super::passes_without;

pub(super) fn are_caught(bugs: &[(Planted, &str)]) {
    for &(bug, by) in bugs {
        let left_out = OmittedInvariants::all_but(&[by.into()]).expect("there is one");
        let found = find(bug, 0..SEEDS_MAX, left_out).expect("there is such a scenario");
        let found = found.unwrap_or_else(|| panic!("{bug:?} was not caught"));
        println!("{bug:?} caught by {} in seed {}", found.invariant, found.seed);
        assert_eq!(found.invariant, by, "{bug:?}");
        passes_without(bug, found.seed);
    }
}

#[test]
fn bugs_of_degradation_and_reconciliation_are_caught() {
    are_caught(&[
        (Planted::ProvisionalLogDropped, "one_outcome"),
        (Planted::ProvisionalLogInMemory, "one_outcome"),
        (Planted::TooMuchToReturn, "healed_cluster_comes_together"),
        (Planted::StrongShowsProvisional, "provisional_stays_apart"),
        (Planted::LastPendingUncounted, "pending_writes_are_counted"),
        (Planted::LockOnBothSides, "nothing_granted"),
        (Planted::DegradesBesideAMajority, "degraded_only_without_a_leader"),
        (Planted::ReconciledTwice, "outcomes_follow_the_rule"),
        (Planted::LaterClockWins, "outcomes_follow_the_rule"),
        (Planted::OrderLost, "outcomes_follow_the_rule"),
        (Planted::DeletionAlwaysWins, "outcomes_follow_the_rule"),
        (Planted::SuccessorOfRefusedApplied, "outcomes_follow_the_rule"),
        (Planted::OverwrittenInSilence, "differences_are_complete"),
        (Planted::ForgottenKeyApplied, "one_effect_per_request"),
        (Planted::ReservationSpentTwice, "reservations_are_kept"),
    ]);
}

#[test]
fn bugs_of_leaderless_increments_are_caught() {
    are_caught(&[
        (Planted::FloorDroppedEarly, "removed_increments_stay_away"),
        (Planted::ExpiryNotInherited, "increments_end_with_their_expiry"),
        (Planted::ScoreIncrementAssigns, "increments_add_up"),
    ]);
}

#[test]
fn bugs_of_streams_are_caught() {
    are_caught(&[
        (Planted::SegmentsUnsynced, "segments_are_durable"),
        (Planted::LateCopyRevivesStream, "shards_know_their_streams"),
        (Planted::JournalOmitsDeletion, "shards_know_their_streams"),
        (Planted::NewProducerStartsAnywhere, "stream_offsets"),
        (Planted::DuplicateIsAGap, "stream_once"),
        (Planted::LastStableOffsetIncluded, "stream_committed"),
        (Planted::LateEndEndsNext, "stream_committed"),
        (Planted::LateBatchBegins, "stream_committed"),
        (Planted::MarkersFirst, "stream_committed"),
        (Planted::OffsetsFromIndexes, "stream_offsets"),
        (Planted::StagedOffsetWins, "effects_once"),
        (Planted::OffsetOutlivesData, "group_forward"),
        (Planted::OffsetUnloaded, "group_forward"),
        (Planted::AgeByProducer, "stream_kept"),
        (Planted::DamageEndsSegment, "stream_kept"),
        (Planted::CommittedAtDelivery, "group_all"),
    ]);
}

#[test]
fn bugs_of_streams_across_shards_are_caught() {
    are_caught(&[
        (Planted::OutboxOvertakes, "stream_committed"),
        (Planted::TrimOvertakesReset, "stream_kept"),
        (Planted::BatchWithoutJoin, "stream_committed"),
        (Planted::EndOvertakesGuest, "transactions_end"),
    ]);
}

#[test]
fn bugs_of_jobs_are_caught() {
    are_caught(&[
        (Planted::MergeSwallowsWaiting, "jobs_stay_until_finished"),
        (Planted::OffsetPassesLease, "jobs_stay_until_finished"),
        (Planted::AgeIgnoresJobs, "jobs_stay_until_finished"),
        (Planted::RewriteDropsDead, "jobs_stay_until_finished"),
        (Planted::ExpiredTokenAcks, "jobs_have_one_token"),
        (Planted::TakeOverlaps, "jobs_have_one_token"),
        (Planted::AckOutsideDecision, "job_effects_once"),
        (Planted::RoundDeliversTwice, "jobs_have_one_token"),
        (Planted::MergeForgetsMembers, "job_effects_once"),
        (Planted::RestoreDropsDone, "jobs_finish_once"),
        (Planted::AttemptsInMemory, "jobs_keep_their_attempts"),
        (Planted::ReturnRevivesFinished, "jobs_finish_once"),
        (Planted::RetriesFirst, "jobs_get_their_turns"),
        (Planted::UndoUsesAttempt, "jobs_keep_their_attempts"),
        (Planted::ExpiryIsFree, "jobs_keep_their_attempts"),
    ]);
}

#[test]
fn bugs_of_flow_control_are_caught() {
    are_caught(&[
        (Planted::RenewExceedsLimit, "running_jobs_keep_limits"),
        (Planted::RestoreDropsLabels, "running_jobs_keep_limits"),
        (Planted::RetryFreesKey, "keys_keep_their_order"),
        (Planted::IndexAppliedTwice, "jobs_finish_once"),
        (Planted::IdleKeyForgetsRate, "job_starts_keep_rates"),
        (Planted::BreakerProbesTwice, "stopped_keys_start_nothing"),
        (Planted::CancelLeaksSlot, "keys_free_their_slots"),
        (Planted::TiesFavourLowOffsets, "keys_get_their_turns"),
    ]);
}

#[test]
fn bugs_of_schedules_are_caught() {
    are_caught(&[
        (Planted::NewLeaderFiresAgain, "schedules_fire_once"),
        (Planted::CancelAfterDue, "cancelled_records_never_appear"),
        (Planted::AppendFreesName, "unique_jobs_wait_once"),
    ]);
}

#[test]
fn bugs_of_durable_functions_are_caught() {
    are_caught(&[
        (Planted::StepIgnoresOwner, "steps_write_once"),
        (Planted::WritesOutsideStep, "steps_write_once"),
        (Planted::OwnerNotCounted, "steps_write_once"),
        (Planted::SecondStartResets, "ids_start_one_run"),
        (Planted::WaitIgnoresInbox, "runs_are_woken"),
        (Planted::TimerNotRenewed, "runs_are_woken"),
        (Planted::LostOwnerBlocks, "runs_are_woken"),
        (Planted::TimeoutNotStored, "replays_see_one_outcome"),
    ]);
}

#[test]
fn a_gap_in_the_scrub_is_caught() {
    are_caught(&[(Planted::ScrubSkipsLastBlock, "cold_damage_is_repaired")]);
}

#[test]
fn bugs_of_nodes_without_a_replica_are_caught() {
    are_caught(&[
        (Planted::ProgramResentUnsearched, "queue_conserves"),
        (Planted::RemoteWatchSkips, "watches_miss_nothing"),
    ]);
}
