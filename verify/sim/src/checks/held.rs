//! `held_state_is_right_or_refused`: the deliveries, idempotency keys and sequence numbers that a client has from before
//! a promotion, a recovery or a restore give right results, or are refused.

use std::collections::BTreeMap;

use keyspace::Outcome;
use storage::Row;
use types::{Applied, ErrorCode, Problem};

use crate::world::failure::Violation;

fn require(holds: bool, message: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::safety("held_state_is_right_or_refused", message())) }
}

/// An unchanged retry is never told that its idempotency key belongs to another request.
pub(crate) fn check_refusal(problem: &Problem) -> Result<(), Violation> {
    let is_denied = (problem.code, problem.applied) == (ErrorCode::IdempotencyKeyReused, Applied::NotApplied);
    require(!is_denied, || format!("an unchanged retry got: {problem}"))
}

/// The only put of a key has run once, and its retry has the revisions of the row.
pub(crate) fn check_put(retried: &Outcome, row: Option<&Row>) -> Result<(), Violation> {
    let due = row.map(|row| Outcome::Put {
        revision: row.mod_revision,
        create_revision: row.mod_revision,
        version: 1,
    });
    require(due.as_ref() == Some(retried), || {
        format!("the retry of a put got {retried:?}, and its key is {row:?}")
    })
}

/// Each record is stored once and has taken effect once, and nothing else has taken effect. Records are unique numbers.
pub(crate) fn check_effects(records: &[i64], effects: &BTreeMap<i64, i64>) -> Result<(), Violation> {
    for number in records.iter().chain(effects.keys()) {
        let stored = records.iter().filter(|record| *record == number).count();
        let counted = effects.get(number).copied().unwrap_or(0);
        require((stored, counted) == (1, 1), || {
            format!("record {number} is stored {stored} times, and has taken effect {counted} times")
        })?;
    }
    Ok(())
}
