//! Compares a node's response with the prediction.

use node::Reply;
use planner::{Operation, Outcome, Staleness};
use types::{Applied, Guarantee};

use super::Response;

/// Time that a response may take in addition to the prediction: the response time of a healthy cluster, and the
/// turns of a node's loop.
const SLACK_MS: u64 = 250;
/// Longest interval between two proofs of a replica's age before the faults.
const PROOF_MS: u64 = 1_500;

/// Circumstances of an operation.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    /// Time since the faults began.
    pub since_ms: u64,
    /// Time limit of the client.
    pub timeout_ms: u64,
    /// Whether elections and rejections caused by the faults are over.
    pub settled: bool,
    /// Whether a client has written something since the faults began.
    pub news: bool,
}

/// Compares a response with the prediction. `response` is `None` if no response came.
///
/// # Errors
/// A description of the difference.
pub fn compare(
    asked: Operation,
    outcome: &Outcome,
    response: Option<&Response>,
    when: Circumstances,
) -> Result<(), String> {
    let Some(response) = response else { return Err("no answer".into()) };
    let after_ms = response.after_us / 1_000;
    let within = |limit_ms: u64| {
        if after_ms <= limit_ms { Ok(()) } else { Err(format!("after {after_ms} ms, more than {limit_ms}")) }
    };
    match (outcome, &response.result) {
        (Outcome::Served { added_ms_min, added_ms_max, wait_ms, stale, .. }, Ok(reply)) => {
            let wait_ms = if when.settled { 0 } else { *wait_ms };
            within(wait_ms + added_ms_max + SLACK_MS)?;
            if after_ms < *added_ms_min {
                return Err(format!("after {after_ms} ms, before {added_ms_min}"));
            }
            check_answer(asked, *stale, response.found(), reply, when)
        }
        (Outcome::Served { or_refused_first: true, .. }, Err(problem))
            if !when.settled && problem.code == types::ErrorCode::NoQuorum =>
        {
            Ok(())
        }
        (Outcome::Until { ms }, Ok(reply)) => {
            if when.since_ms > *ms {
                return Err(format!("served {} ms after the faults", when.since_ms));
            }
            check_age(*ms, reply)
        }
        (Outcome::Until { ms }, Err(problem)) => {
            if when.since_ms + PROOF_MS < *ms {
                return Err(format!("{problem}, though its proof should do"));
            }
            if problem.code != types::ErrorCode::TooStale || problem.applied != Applied::NotApplied {
                return Err(format!("{problem} ({:?})", problem.applied));
            }
            if when.settled { within(SLACK_MS) } else { Ok(()) }
        }
        (Outcome::Refused { code, applied, within_ms }, Err(problem)) => {
            // A write with an idempotency key may have been tried before.
            let tried = !when.settled && problem.applied == Applied::Unknown;
            // A response in time may state the effect more precisely than predicted.
            let knows_more = *applied == Applied::Unknown && problem.applied == Applied::Applied;
            let fits = problem.applied == *applied || tried || knows_more;
            if problem.code != *code || !fits {
                return Err(format!("{problem} ({:?})", problem.applied));
            }
            match within_ms {
                Some(_) if when.settled => within(SLACK_MS),
                Some(within_ms) => within(within_ms + SLACK_MS),
                None if after_ms + 2 * SLACK_MS < when.timeout_ms => {
                    Err(format!("after {after_ms} ms already"))
                }
                None => within(when.timeout_ms + SLACK_MS),
            }
        }
        (_, Ok(reply)) => Err(format!("served after {after_ms} ms: {:?}", reply.body)),
        (_, Err(problem)) => Err(format!("{problem} ({:?}) after {after_ms} ms", problem.applied)),
    }
}

fn check_answer(
    asked: Operation,
    stale: Staleness,
    found: Option<bool>,
    reply: &Reply,
    when: Circumstances,
) -> Result<(), String> {
    let delivered = reply.receipt.delivered;
    match (asked, stale) {
        (Operation::Strong, _) if delivered != Guarantee::Linearizable => {
            Err(format!("a strong read delivered {delivered:?}"))
        }
        (Operation::Strong | Operation::Causal | Operation::CausalBeyond | Operation::Bounded(_), _)
            if found == Some(false) =>
        {
            Err("what was written is not in the answer".into())
        }
        (Operation::Bounded(ms), _) => check_age(ms, reply),
        (Operation::Eventual, Staleness::Cut) if when.news && found == Some(true) => {
            Err("news from beyond the cut".into())
        }
        (Operation::Eventual, Staleness::Lag) if when.news && when.settled && found == Some(false) => {
            Err("no news, though there is a leader".into())
        }
        _ => Ok(()),
    }
}

fn check_age(bound_ms: u64, reply: &Reply) -> Result<(), String> {
    match reply.receipt.staleness_ms {
        Some(staleness_ms) if staleness_ms <= bound_ms => Ok(()),
        staleness_ms => Err(format!("staleness {staleness_ms:?} where {bound_ms} ms are the bound")),
    }
}
