//! The swarm finds former faults between two mechanisms.

use types::Planted;

use super::by_one_invariant::are_caught;

#[test]
fn wrong_results_between_two_mechanisms_are_caught() {
    are_caught(&[
        (Planted::RestoreKeepsTransaction, "stream_committed"),
        (Planted::HalfSectionNotApplied, "refused_writes_never_happen"),
        (Planted::RefusedWaiterStays, "refused_writes_never_happen"),
        (Planted::RecoveryIgnoresLostReshard, "recovery_loses_only_what_it_says"),
        (Planted::ReshardHidesLostWrites, "lost_writes_stay_listed"),
    ]);
}

#[test]
fn missing_progress_between_two_mechanisms_is_caught() {
    are_caught(&[
        (Planted::BackupWaitsForOtherShard, "healthy_shards_serve"),
        (Planted::RecoveredCopyStaysPaused, "healed_cluster_comes_together"),
    ]);
}
