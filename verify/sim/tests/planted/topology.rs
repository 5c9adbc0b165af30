//! Bugs in changes of the cluster's nodes. Each is caught by the invariant that its test names.

use std::{path::Path, sync::Arc};

use sim::{Constraints, Options, Verdict, run_seed};
use types::Planted;

use super::{by_one_invariant::are_caught, comes_to_harm, is_caught};

#[test]
fn bugs_in_changes_of_raft_groups_are_caught() {
    are_caught(&[
        (Planted::JointSkipped, "members_follow_the_log"),
        (Planted::LearnerCommits, "commit_is_durable"),
        (Planted::AcksOfLaterMembers, "receipt_is_true"),
    ]);
}

#[test]
fn keys_that_are_not_handed_over_are_caught() {
    are_caught(&[(Planted::KeysNotDecidedAnew, "linearizable")]);
}

#[test]
fn bugs_that_lose_the_data_of_a_removed_node_are_caught() {
    are_caught(&[
        (Planted::RetiredBeforeDrained, "drained_loses_nothing"),
        (Planted::LastBlockDeleted, "every_replica_serves_records"),
    ]);
}

#[test]
fn bugs_in_the_erasure_of_replicas_are_caught() {
    are_caught(&[
        (Planted::MemberIdReused, "replica_ids_are_used_once"),
        (Planted::LogSurvivesErasure, "replica_ids_are_used_once"),
        (Planted::ErasedBeforeSettled, "erasure_loses_nothing"),
        (Planted::ErasedByAbsence, "erasure_loses_nothing"),
        (Planted::StartedBeforeCheckpoint, "erasure_loses_nothing"),
    ]);
}

#[test]
fn repeated_copies_are_caught() {
    is_caught(Planted::LogEndsDuringCopy, "move_copies_once");
}

#[test]
fn moves_that_never_end_are_caught() {
    for bug in [Planted::JointNeverLeft, Planted::LaggingPeerRefusesNewDisk] {
        is_caught(bug, "moves_end");
    }
}

#[test]
fn replicas_that_stay_on_a_full_disk_are_caught() {
    for bug in [
        Planted::FillingDiskKept,
        Planted::FillingDiskRefilled,
        Planted::RemovedBlockAwaited,
        Planted::DrainNeedsSpace,
    ] {
        is_caught(bug, "full_disks_are_left");
    }
}

/// A founder on an emptied disk takes part under the ID of its earlier disk.
#[test]
fn a_replica_id_on_a_second_disk_is_caught() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/topology/topology_new_disks.toml");
    let scenarios = vec![Arc::new(Constraints::load(&file).expect("there is such a scenario"))];
    let bug = Planted::OtherDiskAccepted;
    let options = Options { planted: Some(bug), outcomes_only: true, scenarios, ..Options::default() };
    let (seed, invariant) = comes_to_harm(bug, &options);
    assert_eq!(invariant, "replica_ids_are_used_once");
    assert_eq!(run_seed(seed, &Options { planted: None, ..options }).verdict, Verdict::Passed, "seed {seed}");
}

#[test]
fn founding_a_cluster_again_is_caught() {
    is_caught(Planted::FirstNodeFoundsAgain, "one_cluster_per_id");
}

#[test]
fn bugs_of_the_recovery_are_caught() {
    for bug in [Planted::RecoveryReusesNumbers, Planted::RecoveryPicksShorterLog] {
        is_caught(bug, "recovery_loses_only_what_it_says");
    }
}

#[test]
fn silent_losses_with_two_disks_are_caught() {
    for bug in [Planted::MoveNotJudged, Planted::AcceptedLossNotListed] {
        is_caught(bug, "no_loss_without_consent");
    }
}

#[test]
fn bugs_that_mislead_returning_clients_are_caught() {
    for bug in [Planted::CommitIntoGap, Planted::RecoveryForgetsSequences, Planted::RetryKeepsOldRevision] {
        is_caught(bug, "held_state_is_right_or_refused");
    }
}

#[test]
fn bugs_of_the_standby_side_are_caught() {
    for (bug, invariant) in [
        (Planted::StandbyPacesWrites, "standby_delays_no_write"),
        (Planted::CutBeforeStored, "stated_time_holds"),
        (Planted::TimeFromRoundTwo, "stated_time_holds"),
        (Planted::TimeNeedsNoMajority, "stated_time_holds"),
        (Planted::EarlierLifeReturns, "promotion_does_as_stated"),
        (Planted::ForgetPassesPause, "cuts_have_their_causes"),
        (Planted::MarkerPassesPause, "cuts_have_their_causes"),
        (Planted::CheckpointBeyondCutAccepted, "recovery_loses_only_what_it_says"),
        (Planted::DemotedBeforeDrained, "drained_loses_nothing"),
    ] {
        is_caught(bug, invariant);
    }
}

#[test]
fn lists_that_deny_losses_are_caught() {
    for bug in [Planted::LossesOmitRecords, Planted::SurvivorDeniesLosses] {
        is_caught(bug, "old_disks_list_losses");
    }
}
