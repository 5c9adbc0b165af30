//! Names of all invariants and checkers, in families, and the selection of those that a world does not check.
//!
//! Guarantee: a violation of an omitted invariant is not reported and does not end a world. Its consequences may
//! still be reported. So an invariant is needed exactly if some bug goes unnoticed without it.
//!
//! A world runs on one thread, and its checks are spread over the code. So [`LeftOut::apply`] stores the selection in
//! the thread, and [`UnlessLeftOut::unless_left_out`] consults it after a violation.

use std::{cell::RefCell, collections::BTreeSet};

use crate::world::failure::Broken;

/// Name of a family of invariants, and the names of its members.
pub type Family = (&'static str, &'static [&'static str]);

/// All invariants by family. `docs/internals/simulation.md` explains each one.
pub const FAMILIES: &[Family] = &[
    ("linearizability", &["linearizable", "revisions_in_order", "answers_fit"]),
    ("transactions", &["transactions_are_atomic", "transfers_keep_the_sum"]),
    (
        "sessions",
        &[
            "causal_reads_see_the_session",
            "hlc_follows_causality",
            "no_effect_without_its_cause",
            "sessions_history",
        ],
    ),
    ("staleness", &["answers_are_no_older_than_they_say", "ages_history", "majorities_meet"]),
    (
        "convergence",
        &[
            "states_agree",
            "differing_replicas_do_not_answer",
            "checkpoints_hold_past_states",
            "revisions_follow_the_log",
            "quotas_hold",
            "acknowledged_marks_stay",
            "removed_marks_stay_away",
            "superseded_writes_are_listed",
            "keys_end",
            "ended_keys_stay_away",
            "siblings_stay_until_read",
            "replaced_siblings_stay_away",
        ],
    ),
    (
        "locks",
        &[
            "no_two_holders_write",
            "leases_live_as_long_as_promised",
            "kept_keys_stay_bound",
            "dead_leases_end",
            "holders_history",
        ],
    ),
    (
        "effects",
        &["one_effect_per_request", "one_answer_per_key", "sums_are_of_their_marks", "keyed_history"],
    ),
    ("receipts", &["receipt_is_true", "receipt_is_enough", "one_reply", "receipts_history"]),
    (
        "delivery",
        &["watches_miss_nothing", "the_past_is_as_it_was", "history_lives_its_time", "watched_history"],
    ),
    (
        "degradation",
        &[
            "named_levels_hold",
            "degraded_only_without_a_leader",
            "provisional_stays_apart",
            "provisional_reads_see_their_side",
            "pending_writes_are_counted",
            "nothing_granted",
        ],
    ),
    (
        "reconciliation",
        &[
            "provisional_writes_are_as_accepted",
            "one_outcome",
            "outcomes_follow_the_rule",
            "differences_are_complete",
            "undone_is_as_before",
            "reservations_are_kept",
        ],
    ),
    (
        "streams",
        &[
            "stream_kept",
            "stream_once",
            "stream_offsets",
            "stream_committed",
            "group_all",
            "group_forward",
            "effects_once",
            "segments_agree",
            "segments_are_durable",
            "stable_offset_holds",
            "delays_hold",
        ],
    ),
    (
        "consensus",
        &[
            "one_leader_per_term",
            "log_matching",
            "leader_completeness",
            "committed_never_changes",
            "a_lease_is_the_last_leaders",
            "monotonic",
            "applied_is_committed",
            "good_peers_are_not_accused",
        ],
    ),
    (
        "durability",
        &[
            "promises_are_durable",
            "commit_is_durable",
            "acknowledged_is_committed",
            "durable_log_survives",
            "lost_writes_are_listed",
            "listed_writes_are_lost",
        ],
    ),
    (
        "damage",
        &[
            "corruption_is_refused",
            "damage_is_not_taken_for_data",
            "corrupt_logs_stay_as_they_are",
            "good_logs_are_accepted",
            "damaged_frames_are_refused",
            "whole_frames_are_accepted",
        ],
    ),
    (
        "keyspaces",
        &[
            "nothing_above_cluster_version",
            "a_keyspace_is_one_group",
            "keyspaces_are_created_once",
            "contracts_stay",
            "contracts_are_understood",
            "acknowledged_keyspaces_exist",
            "nodes_know_the_same_keyspaces",
            "nodes_serve_the_keyspaces_they_know",
            "a_version_is_one_contract",
            "altering_compares_versions",
            "deleted_is_gone_where_it_was_asked",
            "deleted_keyspaces_do_not_answer",
            "a_new_keyspace_is_empty",
            "acknowledged_writes_stay",
            "refused_writes_never_happen",
            "existing_keyspaces_are_found",
        ],
    ),
    (
        "liveness",
        &[
            "answers_by_the_deadline",
            "healed_cluster_comes_together",
            "no_watch_waits_in_silence",
            "what_frees_space_gets_through",
            "cut_off_replicas_degrade",
            "transactions_end",
            "groups_catch_up",
            "every_replica_serves_records",
        ],
    ),
    (
        "crash",
        &[
            "no_panic",
            "no_stop_without_cause",
            "node_goes_on",
            "node_recovers",
            "identity_is_accepted",
            "log_opens",
            "store_opens",
            "store_works",
            "batches_fit_the_log",
        ],
    ),
    ("determinism", &["two_runs_are_equal"]),
];

/// Names of the invariants that are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut(BTreeSet<&'static str>);

thread_local! {
    static LEFT_OUT: RefCell<LeftOut> = const { RefCell::new(LeftOut(BTreeSet::new())) };
}

/// Returns the names of all invariants.
pub fn all() -> impl Iterator<Item = &'static str> {
    FAMILIES.iter().flat_map(|(_, names)| names.iter().copied())
}

/// Returns the invariants that a name means: one invariant, or those of a family for `family:sessions`.
///
/// # Errors
/// If there is no such name. The text lists the existing names.
pub fn named(name: &str) -> Result<Vec<&'static str>, String> {
    if let Some(family) = name.strip_prefix("family:") {
        let found = FAMILIES.iter().find(|(known, _)| *known == family);
        let known = || FAMILIES.iter().map(|(known, _)| *known).collect::<Vec<_>>().join(", ");
        return found
            .map(|(_, names)| names.to_vec())
            .ok_or_else(|| format!("there is no family {family:?}; there are {}", known()));
    }
    let found = all().find(|known| *known == name);
    found.map(|name| vec![name]).ok_or_else(|| {
        let all = all().collect::<Vec<_>>().join(", ");
        format!("there is no invariant {name:?}; there are {all}, and families of them as family:NAME")
    })
}

impl LeftOut {
    /// The empty set: all invariants are checked.
    pub const NOTHING: LeftOut = LeftOut(BTreeSet::new());

    /// Leaves out all invariants except these. Without names, nothing is left out.
    ///
    /// # Errors
    /// As for [`named`].
    pub fn all_but(names: &[String]) -> Result<LeftOut, String> {
        if names.is_empty() {
            return Ok(LeftOut::NOTHING);
        }
        let mut left_out: BTreeSet<_> = all().collect();
        for name in names {
            for invariant in named(name)? {
                left_out.remove(invariant);
            }
        }
        Ok(LeftOut(left_out))
    }

    /// Leaves out another invariant, or a family as `family:NAME`.
    ///
    /// # Errors
    /// As for [`named`].
    pub fn leave_out(&mut self, name: &str) -> Result<(), String> {
        self.0.extend(named(name)?);
        Ok(())
    }

    /// Returns the union of both sets.
    pub fn and(&self, other: &LeftOut) -> LeftOut {
        LeftOut(self.0.union(&other.0).copied().collect())
    }

    /// Whether an invariant is left out.
    pub fn holds(&self, invariant: &str) -> bool {
        self.0.contains(invariant)
    }

    /// Returns the names of the invariants.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().copied()
    }

    /// Leaves out these invariants in all worlds that this thread runs from now on.
    pub fn apply(self) {
        LEFT_OUT.set(self);
    }
}

/// Whether this thread's world leaves out an invariant.
pub fn is_left_out(invariant: &str) -> bool {
    LEFT_OUT.with_borrow(|left_out| left_out.holds(invariant))
}

/// Result of a check.
pub trait UnlessLeftOut {
    /// Returns success if the result only breaks an invariant that is left out, otherwise the unchanged result.
    fn unless_left_out(self) -> Self;
}

impl UnlessLeftOut for Result<(), Broken> {
    fn unless_left_out(self) -> Self {
        self.or_else(|broken| if is_left_out(broken.invariant) { Ok(()) } else { Err(broken) })
    }
}
