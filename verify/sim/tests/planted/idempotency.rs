//! Bugs that forget idempotency keys.

use super::{Planted, catch, passes_without};

/// A new leader does not know the idempotency keys used before its term, so it executes a repeated request again.
#[test]
fn forgetting_idempotency_keys_is_caught() {
    let (seed, invariant) = catch(Planted::KeysForgottenByNextLeader);
    assert!(
        ["one_effect_per_request", "one_answer_per_key", "linearizable"].contains(&invariant),
        "{invariant}"
    );
    passes_without(Planted::KeysForgottenByNextLeader, seed);
}

/// A retry takes a revision, although the replay of the log knows its key.
#[test]
fn evicting_idempotency_keys_early_is_caught() {
    let (seed, invariant) = catch(Planted::KeysEvictedByCount);
    assert!(["revisions_follow_the_log", "one_answer_per_key"].contains(&invariant), "{invariant}");
    passes_without(Planted::KeysEvictedByCount, seed);
}
