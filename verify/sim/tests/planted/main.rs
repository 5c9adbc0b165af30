//! The simulator catches deliberate bugs: nodes built with such a bug break a safety property within few seeds, and
//! the same seeds pass without the bug.
//!
//! `cargo test --profile sim -p sim --features planted --test planted`

mod across;
mod by_one_invariant;
mod families;
mod fencing;
mod idempotency;
mod list;
mod probes;
mod redis;
mod shrink;
mod swarm;
mod topology;

use std::{path::Path, sync::Arc};

use sim::{
    Constraints, Options, Promise, Verdict,
    catalogue::{self, SEEDS_MAX, Search, find},
    invariants::OmittedInvariants,
    lab, run_seed, run_seeds,
    runner::RunnerOptions,
};
use types::Planted;

/// Searches for a bug as the catalogue says. Returns the seed and the broken invariant.
fn catch(bug: Planted) -> (u64, &'static str) {
    let found = find(bug, 0..SEEDS_MAX, OmittedInvariants::NOTHING).expect("there is such a scenario");
    let found = found.unwrap_or_else(|| panic!("{bug:?} was not caught"));
    println!("{bug:?} caught by {} in seed {}: {}", found.invariant, found.seed, found.message);
    (found.seed, found.invariant)
}

/// Checks that the same world passes without the bug.
fn passes_without(bug: Planted, seed: u64) {
    let options =
        catalogue::options(bug, None, OmittedInvariants::NOTHING).expect("there is such a scenario");
    assert_eq!(run_seed(seed, &options).verdict, Verdict::Passed, "seed {seed} without {bug:?}");
}

/// Checks that the bug breaks this invariant, and that the same world without the bug passes.
fn is_caught(bug: Planted, by: &str) {
    let (seed, invariant) = catch(bug);
    assert_eq!(invariant, by);
    passes_without(bug, seed);
}

/// Checks that a bug has results that clients can see, although the catalogue finds it by broken promises between
/// nodes.
fn has_consequences(bug: Planted) {
    assert!(matches!(catalogue::search(bug), Search::Worlds(_)));
    let options =
        catalogue::options(bug, Some(bug), OmittedInvariants::NOTHING).expect("there is such a scenario");
    comes_to_harm(bug, &Options { outcomes_only: true, ..options });
}

/// Searches for the first failure that a bug causes in worlds with these options. Returns the seed and the broken
/// invariant.
fn comes_to_harm(bug: Planted, options: &Options) -> (u64, &'static str) {
    let extras = RunnerOptions { stop_at_violation: true, ..RunnerOptions::default() };
    let summary = run_seeds(0..SEEDS_MAX, options, extras, &|_| {});
    let mut violations = summary.failed.iter().filter(|(_, failure)| failure.promise == Promise::Safety);
    let (seed, failure) = violations.next().unwrap_or_else(|| panic!("{bug:?} was not caught"));
    println!("{bug:?} comes to {} in seed {seed}: {}", failure.invariant, failure.message);
    (*seed, failure.invariant)
}

/// A node acknowledges an entry or a vote before its disk has it.
#[test]
fn acknowledging_before_the_sync_is_caught() {
    let (seed, _) = catch(Planted::AckBeforeFsync);
    passes_without(Planted::AckBeforeFsync, seed);
}

/// A node forgets its vote in a crash and votes again.
#[test]
fn forgetting_votes_is_caught() {
    let (seed, _) = catch(Planted::VoteNotPersisted);
    passes_without(Planted::VoteNotPersisted, seed);
}

/// The bug is also found without the checks between nodes: an acknowledged write is lost.
#[test]
fn acknowledging_before_the_sync_has_consequences() {
    has_consequences(Planted::AckBeforeFsync);
}

/// The bug is also found without the checks between nodes: two nodes lead in the same term. And it is found without
/// the checks of leaders and acknowledgements: the responses to clients match no history, or replicas differ.
#[test]
fn forgetting_votes_has_consequences() {
    let bug = Planted::VoteNotPersisted;
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/fast/voter_crashes.toml");
    let scenarios = vec![Arc::new(Constraints::load(&file).expect("there is such a scenario"))];
    let options = Options { planted: Some(bug), outcomes_only: true, scenarios, ..Options::default() };
    let (seed, invariant) = comes_to_harm(bug, &options);
    assert_eq!(invariant, "one_leader_per_term");
    let without = Options { planted: None, ..options.clone() };
    assert_eq!(run_seed(seed, &without).verdict, Verdict::Passed, "seed {seed} without {bug:?}");
    let mut left_out = OmittedInvariants::NOTHING;
    for family in ["family:consensus", "family:receipts"] {
        left_out.leave_out(family).expect("there is one");
    }
    let (seed, invariant) = comes_to_harm(bug, &Options { left_out, ..options });
    let seen_by_clients =
        ["acknowledged_is_committed", "revisions_follow_the_log", "states_agree", "linearizable"];
    assert!(seen_by_clients.contains(&invariant), "{invariant} in seed {seed}");
}

/// Each node numbers the groups of keyspaces by its own count. The nodes disagree once they start groups in
/// different orders.
#[test]
fn groups_numbered_by_local_count_are_caught() {
    let (seed, invariant) = catch(Planted::GroupByCount);
    // The invariant that breaks first depends on which node starts its groups in another order.
    let caught_by = ["a_keyspace_is_one_group", "nodes_serve_the_keyspaces_they_know"];
    assert!(caught_by.contains(&invariant), "{invariant}");
    passes_without(Planted::GroupByCount, seed);
}

/// Every replica executes a transaction's first branch, whatever its compares say. The replicas agree, but clients
/// notice.
#[test]
fn ignoring_the_compares_of_transactions_is_caught() {
    let (seed, invariant) = catch(Planted::TxnIgnoresCompares);
    // The invariant that breaks first depends on what clients read first: accounts, or the keys that are always
    // written together.
    let seen_by_clients = [
        "transfers_keep_the_sum",
        "linearizable",
        "answers_fit",
        "watches_miss_nothing",
        "the_past_is_as_it_was",
    ];
    assert!(seen_by_clients.contains(&invariant), "{invariant}");
    passes_without(Planted::TxnIgnoresCompares, seed);
}

/// Every replica executes only half of a transaction. The replicas agree, but money is lost.
#[test]
fn carrying_out_a_part_of_a_transaction_is_caught() {
    is_caught(Planted::TxnAppliedInPart, "transfers_keep_the_sum");
}

/// Leaderless replicas have bugs of their own. Their clients notice each bug.
#[test]
fn bugs_of_replicas_without_a_leader_are_caught() {
    for bug in [
        Planted::DeletionForgotten,
        Planted::ClaimedTooMuch,
        Planted::LastWriteWins,
        Planted::CausesIgnored,
        Planted::SupersededInSilence,
        Planted::CopiesNotMerged,
        Planted::ContextIgnored,
        Planted::ExpiredInSilence,
    ] {
        let (seed, _) = catch(bug);
        passes_without(bug, seed);
    }
}

/// The checkers of session histories find these bugs without any other knowledge.
#[test]
fn histories_of_sessions_are_enough() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/fast/sessions.toml");
    let scenarios = vec![Arc::new(Constraints::load(&file).expect("there is such a scenario"))];
    let cases = [
        (Planted::SessionIgnored, "sessions_history"),
        (Planted::StalenessHidden, "ages_history"),
        (Planted::HlcIsWallClock, "receipts_history"),
    ];
    for (bug, checker) in cases {
        let left_out = OmittedInvariants::all_but(&[checker.into()]).expect("there is one");
        let scenarios = scenarios.clone();
        let options = Options { planted: Some(bug), scenarios, left_out, ..Options::default() };
        let (seed, invariant) = comes_to_harm(bug, &options);
        assert_eq!(invariant, checker);
        let without = Options { planted: None, ..options };
        assert_eq!(run_seed(seed, &without).verdict, Verdict::Passed, "seed {seed} without {bug:?}");
    }
}

/// Any replica answers a causal read, whatever the session has seen.
#[test]
fn ignoring_the_session_is_caught() {
    is_caught(Planted::SessionIgnored, "causal_reads_see_the_session");
}

/// A replica that has heard of no change assumes that there was none.
#[test]
fn freshness_by_hearsay_is_caught() {
    let (seed, invariant) = catch(Planted::FreshByHearsay);
    // The receipts may themselves show that a response is older than requested.
    let caught_by = ["answers_are_no_older_than_they_say", "receipts_history"];
    assert!(caught_by.contains(&invariant), "{invariant}");
    passes_without(Planted::FreshByHearsay, seed);
}

/// A receipt claims that an old response is new.
#[test]
fn a_receipt_that_hides_staleness_is_caught() {
    is_caught(Planted::StalenessHidden, "answers_are_no_older_than_they_say");
}

/// A write for every replica is acknowledged when a majority has it.
#[test]
fn taking_a_majority_for_all_is_caught() {
    is_caught(Planted::AllMeansQuorum, "receipt_is_true");
}

/// The timestamp of a receipt is the reading of the wall clock, which may jump back.
#[test]
fn taking_the_wall_clock_for_the_order_of_events_is_caught() {
    is_caught(Planted::HlcIsWallClock, "hlc_follows_causality");
}

/// Every other leader forgets the quota.
#[test]
fn forgetting_a_quota_is_caught() {
    is_caught(Planted::QuotaForgotten, "quotas_hold");
}

/// A watch that falls behind the changes in memory skips the changes between them and its position.
#[test]
fn skipping_the_history_is_caught() {
    is_caught(Planted::WatchSkipsHistory, "watches_miss_nothing");
}

/// A watch that is overtaken by a compaction continues above it without an error.
#[test]
fn skipping_what_was_compacted_is_caught() {
    is_caught(Planted::WatchSkipsCompacted, "watches_miss_nothing");
}

/// A watch that is resumed on a lagging replica begins at that replica's revision.
#[test]
fn beginning_a_watch_at_the_replicas_own_revision_is_caught() {
    is_caught(Planted::WatchFromOwnRevision, "watches_miss_nothing");
}

/// A node learns of a keyspace's deletion and new creation at the same time, and continues with the old keyspace.
#[test]
fn missing_a_deletion_is_caught() {
    let (seed, invariant) = catch(Planted::DeletionMissed);
    assert!(
        ["nodes_serve_the_keyspaces_they_know", "a_new_keyspace_is_empty"].contains(&invariant),
        "{invariant}"
    );
    passes_without(Planted::DeletionMissed, seed);
}

/// A leader acknowledges a write early, before its own disk has it. A loss of power then loses the write.
#[test]
fn acknowledging_early_before_the_sync_is_caught() {
    let (seed, invariant) = catch(Planted::EarlyBeforeFsync);
    assert!(["receipt_is_true", "lost_writes_are_listed"].contains(&invariant), "{invariant}");
    passes_without(Planted::EarlyBeforeFsync, seed);
}

/// An early acknowledgement claims a majority.
#[test]
fn a_receipt_that_claims_quorum_before_it_is_caught() {
    is_caught(Planted::EarlyClaimsQuorum, "receipt_is_true");
}

/// The old leader's log is overwritten, and its early acknowledged writes are not listed as lost.
#[test]
fn forgetting_what_an_append_overwrites_is_caught() {
    is_caught(Planted::LostForgottenAtAppend, "lost_writes_are_listed");
}

/// A new leader ends leases that were promised to live longer.
#[test]
fn not_extending_leases_is_caught() {
    is_caught(Planted::LeasesNotExtended, "leases_live_as_long_as_promised");
}

/// Leases that nobody renews outlive one leader after another.
#[test]
fn restarting_leases_with_each_leader_is_caught() {
    is_caught(Planted::LeasesRestarted, "leases_end_soon");
}

/// A new leader ends a renewed lease at the end that its grant recorded.
#[test]
fn not_logging_renewals_is_caught() {
    is_caught(Planted::RenewalNotLogged, "leases_live_as_long_as_promised");
}

/// A leader of an earlier term ends leases that the leader between its terms kept alive.
#[test]
fn going_by_the_times_of_an_old_term_is_caught() {
    is_caught(Planted::LeasesOfOldTerm, "leases_live_as_long_as_promised");
}

/// A leader counts its lease from the late confirmation instead of from its request.
#[test]
fn counting_a_lease_from_its_confirmation_is_caught() {
    is_caught(Planted::LeaseFromConfirmation, "a_lease_is_the_last_leaders");
}

/// A leader that is cut off answers reads by a lease after the other nodes have stopped refusing votes.
#[test]
fn a_lease_that_outlasts_the_refusal_of_votes_is_caught() {
    is_caught(Planted::LeaseOutlastsRefusal, "a_lease_is_the_last_leaders");
}

/// Of two operations on a value, the second is applied to the value before the first. All replicas agree, and every
/// operation gets the right response, but the sum does not match the marks.
#[test]
fn overwriting_the_first_of_two_operations_is_caught() {
    is_caught(Planted::FirstOperationOverwritten, "sums_are_of_their_marks");
}

/// An addition that is repeated under its idempotency key is executed again.
#[test]
fn carrying_out_repeated_operations_is_caught() {
    let (seed, invariant) = catch(Planted::OperationsNotDeduplicated);
    let caught_by = ["revisions_follow_the_log", "sums_are_of_their_marks", "one_answer_per_key"];
    assert!(caught_by.contains(&invariant), "{invariant}");
    passes_without(Planted::OperationsNotDeduplicated, seed);
}

/// A node returns to an earlier term after a crash, and votes and acknowledges in it again.
#[test]
fn forgetting_the_term_is_caught() {
    is_caught(Planted::TermNotPersisted, "promises_are_durable");
}

/// A leader answers strong reads although it was deposed, or has not committed an entry in its term.
#[test]
fn reading_without_asking_a_majority_is_caught() {
    let (seed, invariant) = catch(Planted::ReadUnconfirmed);
    let seen_by_clients = [
        "linearizable",
        "answers_fit",
        "sums_are_of_their_marks",
        "causal_reads_see_the_session",
        "revisions_in_order",
    ];
    assert!(seen_by_clients.contains(&invariant), "{invariant}");
    passes_without(Planted::ReadUnconfirmed, seed);
}

/// A follower answers a strong read with the leader's response to an earlier ReadIndex request.
#[test]
fn joining_a_question_that_is_under_way_is_caught() {
    let (seed, invariant) = catch(Planted::QuestionJoined);
    let seen_by_clients = ["linearizable", "answers_fit", "sums_are_of_their_marks", "revisions_in_order"];
    assert!(seen_by_clients.contains(&invariant), "{invariant}");
    passes_without(Planted::QuestionJoined, seed);
}

/// After a crash, a replica counts an entry as applied although it was not. The replica's revisions differ from
/// then on.
#[test]
fn losing_an_entry_in_a_crash_is_caught() {
    let (seed, invariant) = catch(Planted::EntryLostInCrash);
    assert!(["states_agree", "revisions_follow_the_log"].contains(&invariant), "{invariant}");
    passes_without(Planted::EntryLostInCrash, seed);
}

/// A deposed leader ends leases whose keep-alives went to its successor.
#[test]
fn ending_leases_as_a_deposed_leader_is_caught() {
    is_caught(Planted::RevokedByOldLeader, "leases_live_as_long_as_promised");
}

/// A transaction sets the key of a place in a lock's queue and should keep its lease, but unbinds it.
#[test]
fn losing_a_lease_that_was_to_be_kept_is_caught() {
    let (seed, invariant) = catch(Planted::KeptLeaseLost);
    // The client notices at its next put, or the replayed log leads to another revision when the lease ends.
    let caught_by = ["kept_keys_stay_bound", "revisions_follow_the_log"];
    assert!(caught_by.contains(&invariant), "{invariant}");
    passes_without(Planted::KeptLeaseLost, seed);
}

/// The wall clock jumps, and leases end too early.
#[test]
fn counting_leases_by_the_wall_clock_is_caught() {
    let (bug, mut left_out) = (Planted::LeasesByWallClock, OmittedInvariants::NOTHING);
    // A jump backwards also makes leases end too late.
    left_out.leave_out("leases_end_soon").expect("there is one");
    let found = find(bug, 0..SEEDS_MAX, left_out).expect("there is such a scenario").expect("it is caught");
    assert_eq!(found.invariant, "leases_live_as_long_as_promised");
    passes_without(bug, found.seed);
}

/// A node cuts off the damaged end of its log, then votes and leads without the entries that it had acknowledged.
#[test]
fn cutting_a_damaged_log_off_is_caught() {
    let (seed, invariant) = catch(Planted::DamageTruncated);
    assert!(["corruption_is_refused", "durable_log_survives"].contains(&invariant), "{invariant}");
    passes_without(Planted::DamageTruncated, seed);
}

/// A replica continues to answer reads after a comparison has found that it differs.
#[test]
fn reading_a_replica_that_differs_is_caught() {
    is_caught(Planted::DifferenceIgnored, "differing_replicas_do_not_answer");
}

/// A node rejects a damaged log, but writes to it.
#[test]
fn writing_to_a_disk_that_is_refused_is_caught() {
    is_caught(Planted::RefusalLeavesNote, "corrupt_logs_stay_as_they_are");
}

/// The record of an idempotency key reaches the disk after its effect. A crash in between leads to a second
/// execution.
#[test]
fn writing_the_key_apart_from_its_effect_is_caught() {
    let (seed, invariant) = catch(Planted::KeyApartFromEffect);
    assert!(OF_LOST_RECORDS.contains(&invariant), "{invariant}");
    passes_without(Planted::KeyApartFromEffect, seed);
}

/// A follower that installed a snapshot lacks the idempotency keys used before the snapshot.
#[test]
fn installing_a_snapshot_without_its_keys_is_caught() {
    let (seed, invariant) = catch(Planted::SnapshotWithoutKeys);
    assert!(OF_LOST_RECORDS.contains(&invariant), "{invariant}");
    passes_without(Planted::SnapshotWithoutKeys, seed);
}

/// Proposers and acceptors in keyspaces where majorities decide each key have bugs of their own: a forgotten
/// promise, an accepted old ballot, a read that does not complete a write, a deletion forgotten too early. Clients
/// notice each bug.
#[test]
fn bugs_of_paxos_are_caught() {
    for bug in [
        Planted::PromiseNotPersisted,
        Planted::OldBallotAccepted,
        Planted::ReadLeavesRoundOpen,
        Planted::DeletionForgottenAtOnce,
    ] {
        let (seed, invariant) = catch(bug);
        assert!(["linearizable", "receipt_is_enough"].contains(&invariant), "{invariant}");
        passes_without(bug, seed);
    }
}

/// Invariants that a replica without idempotency records may break.
const OF_LOST_RECORDS: [&str; 5] = [
    "states_agree",
    "revisions_follow_the_log",
    "checkpoints_hold_past_states",
    "one_answer_per_key",
    "sums_are_of_their_marks",
];

/// A request is never answered. This bug and the next two break no safety invariant.
#[test]
fn forgetting_late_requests_is_caught() {
    is_caught(Planted::LateUnanswered, "answers_by_the_deadline");
}

/// A node stops without a fault.
#[test]
fn panicking_at_a_late_answer_is_caught() {
    is_caught(Planted::LateReplyPanics, "no_panic");
}

/// The same inputs with the same seed lead to different outputs.
#[test]
fn counting_in_the_process_is_caught() {
    is_caught(Planted::SeedOfTheProcess, "two_runs_are_equal");
}

/// A follower answers a strong read with a shared proof before it has applied the proof's index.
#[test]
fn a_read_that_skips_the_index_is_caught() {
    is_caught(Planted::ReadSkipsIndex, "linearizable");
}

/// Compares the planner's predictions with nodes that have a bug. Returns the first difference.
fn catch_by_plan(planted: Planted) -> String {
    let options = Options { planted: Some(planted), ..Options::default() };
    let found =
        (0..50).find_map(|seed| lab::confirm(&lab::any(seed), &options).err().map(|message| (seed, message)));
    let (seed, message) = found.unwrap_or_else(|| panic!("{planted:?} was not caught"));
    println!("{planted:?} caught in experiment {seed}: {message}");
    lab::confirm(&lab::any(seed), &Options::default()).expect("without the bug it is as predicted");
    message
}

/// All requests are answered and no promise between nodes is broken, but rejections come later than the planner
/// predicts.
#[test]
fn refusing_at_the_deadline_alone_is_caught() {
    let message = catch_by_plan(Planted::RefusesAtDeadline);
    assert!(message.contains("NO_QUORUM") || message.contains("after"), "{message}");
}

/// A side without a leader should answer these reads. No other check notices that it does not.
#[test]
fn refusing_eventual_reads_without_a_leader_is_caught() {
    let message = catch_by_plan(Planted::EventualNeedsLeader);
    assert!(message.contains("read eventual"), "{message}");
}

/// A replica with outdated data passes for fresh, and answers bounded reads for longer than the planner predicts.
#[test]
fn serving_bounded_reads_for_too_long_is_caught_by_the_planner() {
    let message = catch_by_plan(Planted::FreshByHearsay);
    assert!(message.contains("bounded"), "{message}");
}

/// Members with the older release could not continue.
#[test]
fn raising_the_version_unasked_is_caught() {
    is_caught(Planted::FinalizedUnasked, "nothing_above_cluster_version");
}

/// A read at a past revision returns the newest state.
#[test]
fn reading_the_newest_for_the_past_is_caught() {
    is_caught(Planted::PastIsNewest, "the_past_is_as_it_was");
}

/// A leader compacts the history at half the age that the contract states.
#[test]
fn compacting_young_history_is_caught() {
    is_caught(Planted::CompactsYoung, "history_lives_its_time");
}

/// A read in one keyspace does not include what its writer had seen in another keyspace.
#[test]
fn forgetting_what_writers_had_seen_elsewhere_is_caught() {
    is_caught(Planted::FrontierForgotten, "causal_reads_see_the_session");
}

/// A replica reads a row that was replaced or deleted.
#[test]
fn bugs_of_the_stores_runs_are_caught() {
    for bug in [Planted::RunUnsynced, Planted::MergeDropsDeletion] {
        passes_without(bug, catch(bug).0);
    }
}

/// A receiver accepts a frame with a flipped bit.
#[test]
fn ignoring_checksums_is_caught() {
    is_caught(Planted::ChecksumIgnored, "damaged_frames_are_refused");
}

#[test]
fn refusing_deletes_on_nearly_full_disks_is_caught() {
    is_caught(Planted::DeletesNeedRoom, "what_frees_space_gets_through");
}

/// A disk has free space again, but its node rejects entries forever. No response is wrong, but nothing proceeds.
#[test]
fn not_noticing_room_on_the_disk_is_caught() {
    is_caught(Planted::RoomNeverNoticed, "healed_cluster_comes_together");
}

#[test]
fn sleeping_after_the_leaders_restart_is_caught() {
    is_caught(Planted::SleepsAfterLeaderRestart, "sleep_delays_nothing");
}
