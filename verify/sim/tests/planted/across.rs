//! Bugs of requests across shards. Each is caught by the invariant that its test names.

use types::Planted;

use super::by_one_invariant::are_caught;

#[test]
fn bugs_between_the_steps_of_a_commit_are_caught() {
    are_caught(&[
        (Planted::DecideInLaterTerm, "parts_apply_as_decided"),
        (Planted::FinishIgnoresIndex, "parts_apply_as_decided"),
        (Planted::ReleaseAfterUnknown, "parts_apply_as_decided"),
        (Planted::RunningEndsAtDeadline, "parts_apply_as_decided"),
        (Planted::DeposedHomeAnswers, "parts_apply_as_decided"),
        (Planted::FinishChecksQuota, "parts_apply_as_decided"),
        (Planted::RunningReadLast, "retries_get_the_first_response"),
        (Planted::ForgottenBeforeFinished, "retries_get_the_first_response"),
    ]);
}

#[test]
fn bugs_of_convoys_are_caught() {
    are_caught(&[
        (Planted::DecideIgnoresPremise, "strictly_serializable"),
        (Planted::FinishPassesConvoy, "parts_apply_as_decided"),
        (Planted::VoteShowsGuessedRevision, "strictly_serializable"),
    ]);
}

#[test]
fn wrong_retries_across_shards_are_caught() {
    are_caught(&[
        (Planted::HomeVaries, "one_effect_per_request"),
        (Planted::VotesBeforeRecord, "one_effect_per_request"),
        (Planted::RefusalSkipsDecide, "retries_get_the_first_response"),
    ]);
}

#[test]
fn bugs_of_holds_are_caught() {
    are_caught(&[
        (Planted::CompareNotHeld, "parts_apply_as_decided"),
        (Planted::RangeAdmitsInsert, "parts_apply_as_decided"),
        (Planted::ReadPassesHold, "strictly_serializable"),
        (Planted::CausalPassesHold, "causal_reads_see_the_session"),
        (Planted::FinishOmitsPositions, "causal_reads_see_the_session"),
        (Planted::EarlyAckMeetsHold, "acknowledged_writes_stay"),
        (Planted::LeaseEndsUnderHold, "no_two_holders_write"),
        (Planted::GuestOutlivesLease, "parts_apply_as_decided"),
        (Planted::EveryoneWaits, "nothing_starves"),
        (Planted::RestartLosesPlace, "nothing_starves"),
    ]);
}

#[test]
fn bugs_of_cuts_are_caught() {
    are_caught(&[
        (Planted::CutUnconfirmed, "strictly_serializable"),
        (Planted::CutIgnoresHold, "strictly_serializable"),
        (Planted::BackupBeforeMarkers, "backups_are_whole"),
    ]);
}

#[test]
fn bugs_of_a_change_of_the_shards_are_caught() {
    are_caught(&[
        (Planted::RecordInOneShard, "reshards_lose_nothing"),
        (Planted::RestoredLeaseIdReused, "reshards_lose_nothing"),
        (Planted::LockNotCopied, "reshards_lose_nothing"),
        (Planted::SequencesStayBehind, "reshards_lose_nothing"),
        (Planted::TokenFalls, "reshards_lose_nothing"),
        (Planted::FrozenShardReads, "frozen_shards_are_closed"),
        (Planted::CancelAfterSwitch, "frozen_shards_are_closed"),
    ]);
}

#[test]
fn bugs_of_the_passes_of_a_reshard_are_caught() {
    are_caught(&[
        (Planted::PassMissesDeletion, "reshard_copies_match"),
        (Planted::NotesBeginAfterView, "reshard_copies_match"),
        (Planted::LatePassOverwrites, "reshard_copies_match"),
        (Planted::RestartKeepsOldRows, "reshard_copies_match"),
        (Planted::ChangedPageNotNoted, "reshard_copies_match"),
        (Planted::RowWithoutLeaseDropped, "reshard_copies_match"),
        (Planted::SwitchSkipsComparison, "reshard_copies_match"),
        (Planted::PauseCostsLeases, "pause_costs_leases_nothing"),
        (Planted::NewLeaderDropsReshard, "reshards_continue"),
    ]);
}
