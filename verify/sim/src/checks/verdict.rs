//! Final checks of a world: the clients' history is linearizable and its revisions are in order, and locks,
//! idempotency keys, watches and sessions kept their guarantees.

use check::{
    Action, Answer, BUDGET_DEFAULT, CheckResult, Checker, Claim, Completion, Counterexample, EffectForm,
    History, Kind, check_delivery, check_effects, check_fencing, check_linearizable, check_locks,
    check_on_terms, check_revisions,
};

use crate::{
    checks::{
        histories::{HistoryRecorder, short},
        invariants::{CheckOutcome, is_left_out},
    },
    clients::Clients,
    world::{
        counts::Counts,
        failure::{Verdict, Violation},
        plan::{KEYSPACES, SHARDED},
    },
};

/// Runs the checkers on the histories of all keyspaces.
pub fn check(clients: &Clients, counts: &mut Counts) -> Result<Verdict, Violation> {
    let mut verdict = Verdict::Passed;
    for (number, (name, history)) in KEYSPACES.iter().zip(&clients.histories).enumerate() {
        counts.add("operations_judged", history.ops().len() as u64);
        let is_enabled = !is_left_out("linearizable");
        match is_enabled.then(|| check_linearizable(history, BUDGET_DEFAULT / 4)) {
            None | Some(check::Verdict::Valid) => {}
            Some(check::Verdict::Invalid(violation)) => {
                let message = format!("keyspace {name}, key {}:\n{}", violation.key, violation.explanation);
                return Err(Violation::safety("linearizable", message));
            }
            Some(check::Verdict::Unknown { reason }) => {
                verdict = Verdict::Unknown(format!("keyspace {name}: {reason}"))
            }
        }
        // Each shard has its own revisions.
        if number == SHARDED {
            continue;
        }
        let in_order = check_revisions(history).map_err(|violation| {
            Violation::safety("revisions_in_order", format!("keyspace {name}: {violation}"))
        });
        in_order.unless_left_out()?;
    }
    for (number, name) in KEYSPACES.iter().enumerate() {
        for (result, broken) in other_results(clients, number, counts) {
            match result {
                CheckResult::Valid => {}
                CheckResult::Unknown { reason } => {
                    verdict = Verdict::Unknown(format!("keyspace {name}: {reason}"));
                }
                CheckResult::Invalid(found) => {
                    Err(broken(format!("keyspace {name}: {}", found.explanation))).unless_left_out()?;
                }
            }
        }
    }
    Ok(verdict)
}

/// Result of a checker, with the function that makes a failure of it.
type CheckerResult = (CheckResult, fn(String) -> Violation);

/// Checks the histories of one keyspace other than the history of single operations.
fn other_results(clients: &Clients, number: usize, counts: &mut Counts) -> Vec<CheckerResult> {
    let HistoryRecorder { locks, effects, logs, keyed, sessions, .. } = &clients.saw;
    let mut found: Vec<CheckerResult> = Vec::new();
    if let Some(history) = locks.get(number).filter(|_| !is_left_out("holders_history")) {
        counts.add("lock_operations_judged", history.entries().len() as u64);
        let broken = |what| Violation::safety("holders_history", what);
        found.push((check_locks(history), broken as fn(String) -> Violation));
        found.push((check_fencing(history), broken));
    }
    if !is_left_out("keyed_history") {
        // A value that a client read or watched proves that its write took effect, at the revision seen.
        let reads =
            clients.histories[number].ops().iter().filter_map(|op| match (&op.action, &op.completed) {
                (
                    Action::Read { .. },
                    Some((_, Completion::Ok(Answer::Read { value: Some(value), revision: Some(revision) }))),
                ) => Some((short(value), *revision)),
                _ => None,
            });
        let watched = logs.values().filter(|(keyspace, ..)| *keyspace == number);
        let watched = watched.map(|(_, revision, value)| (value.to_owned(), revision));
        let seen: std::collections::BTreeSet<(String, u64)> = reads.chain(watched).collect();
        let mut history = effects[number].clone();
        let end_us = clients.histories[number].last_time_us().max(history.last_time_us());
        for (value, _) in seen {
            if let Some((key, body)) = keyed.get(&(number, value)).cloned() {
                let form = EffectForm::Effect { key, body, result: None };
                history.add(u64::MAX, Kind::Note, end_us, form).expect("a note at the end");
            }
        }
        counts.add("attempts_judged", history.entries().len() as u64);
        found.push((check_effects(&history), |what| Violation::safety("keyed_history", what)));
    }
    if !is_left_out("watched_history") {
        let history = logs.history(number, &clients.histories[number]);
        counts.add("watched_judged", history.entries().len() as u64);
        found.push((check_delivery(&history), |what| Violation::safety("watched_history", what)));
    }
    if let Some(history) = sessions.histories.get(number) {
        counts.add("session_operations_judged", history.ops().len() as u64);
        found.extend(of_sessions(history));
    }
    found
}

/// Checks the sessions of a keyspace. Each read must include everything that its session knows and everything before
/// that, and must be as fresh as requested and reported. No receipt may contradict another.
fn of_sessions(history: &History) -> impl Iterator<Item = CheckerResult> {
    let of_receipts: fn(String) -> Violation = |what| Violation::safety("receipts_history", what);
    let of_ages: fn(String) -> Violation = |what| Violation::safety("ages_history", what);
    let of_sessions: fn(String) -> Violation = |what| Violation::safety("sessions_history", what);
    let checkers = [
        (Checker::Sessions, "sessions_history", of_sessions),
        (Checker::Causal, "sessions_history", of_sessions),
        (Checker::Bounded, "ages_history", of_ages),
        (Checker::Receipts, "receipts_history", of_receipts),
    ];
    let checkers = checkers.into_iter().filter(|(_, name, _)| !is_left_out(name));
    checkers.map(move |(checker, _, broken)| {
        let result = check_on_terms(history, checker, BUDGET_DEFAULT / 4, 0);
        // A wrong age breaks the invariant about ages, whichever checker notices it.
        let is_age = |found: &Counterexample| found.anomaly == Claim::Staleness.to_string();
        let of_age = matches!(&result, CheckResult::Invalid(found) if is_age(found));
        (result, if of_age { of_ages } else { broken })
    })
}
