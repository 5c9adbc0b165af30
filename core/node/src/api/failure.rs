//! The results that count as errors in spans and in the list of slow requests.

use keyspace::{LeaseQuery, LockWait, Outcome, Query, QueryAnswer, TxnOutcome, TxnRefusal};
use types::{ErrorCode, Problem};

use super::{Op, RedisAnswer, RedisOp, Reply, ReplyBody};

/// Codes of Redis errors that are reported as they are. A script can put a user's data into other codes.
const REDIS_CODES: [&str; 4] = ["WRONGTYPE", "NOSCRIPT", "NOPERM", "OOM"];

impl Op {
    /// Whether the operation is one round of a longer wait, so that its deadline is its usual end.
    pub fn is_long_poll(&self) -> bool {
        match self {
            Op::Redis(RedisOp::Wait { .. }) => true,
            Op::Query(Query::Lease(LeaseQuery::Lock { wait, .. })) => *wait != LockWait::No,
            _ => false,
        }
    }
}

/// The code of a request's error, which a reply can also contain. A false condition, a read that finds nothing, and the
/// end of a long poll are no errors.
pub fn failure_code(result: Result<&Reply, &Problem>, is_long_poll: bool) -> Option<&'static str> {
    match result {
        Ok(reply) => in_body(&reply.body),
        Err(problem) if is_long_poll && problem.code == ErrorCode::DeadlineExceeded => None,
        Err(problem) => Some(problem.code.name()),
    }
}

fn in_body(body: &ReplyBody) -> Option<&'static str> {
    match body {
        ReplyBody::Outcome(outcome) => in_outcome(outcome).map(ErrorCode::name),
        ReplyBody::Answer(answer) => in_answer(answer).map(ErrorCode::name),
        ReplyBody::Each(results) => results
            .iter()
            .find_map(|result| result.as_ref().map_or_else(|problem| Some(problem.code.name()), in_body)),
        ReplyBody::Redis(RedisAnswer::Ran(result)) => {
            let error = result.replies.iter().find_map(|reply| reply.strip_prefix(b"-"))?;
            Some(REDIS_CODES.into_iter().find(|code| error.starts_with(code.as_bytes())).unwrap_or("ERR"))
        }
        _ => None,
    }
}

fn in_outcome(outcome: &Outcome) -> Option<ErrorCode> {
    match outcome {
        Outcome::OverQuota { .. } => Some(ErrorCode::QuotaExceeded),
        Outcome::OperateRefused { .. } | Outcome::Compacted { ahead: true, .. } => {
            Some(ErrorCode::InvalidArgument)
        }
        Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. } => in_txn(txn),
        // The APIs create streams and claim records by trying.
        Outcome::Stream { result: Err(stream::Refusal::Exists(_) | stream::Refusal::Taken), .. } => None,
        Outcome::Stream { result: Err(refusal), .. } => Some(Problem::from(refusal.clone()).code),
        _ => keyspace::lease::refusal(outcome).map(|problem| problem.code),
    }
}

fn in_answer(answer: &QueryAnswer) -> Option<ErrorCode> {
    match answer {
        QueryAnswer::Txn(txn) => in_txn(txn),
        QueryAnswer::NotReadable(read) => Some(unreadable(read)),
        QueryAnswer::Stream {
            result: Err(stream::Refusal::NoStream(_) | stream::Refusal::NoGroup(_)),
            ..
        } => None,
        QueryAnswer::Stream { result: Err(refusal), .. } => Some(Problem::from(refusal.clone()).code),
        _ => None,
    }
}

fn in_txn(txn: &TxnOutcome) -> Option<ErrorCode> {
    match txn {
        TxnOutcome::Done { .. } => None,
        TxnOutcome::Refused { refusal: TxnRefusal::NotReadable(read), .. } => Some(unreadable(read)),
        TxnOutcome::Refused { .. } => Some(ErrorCode::InvalidArgument),
    }
}

fn unreadable(read: &keyspace::history::NotReadable) -> ErrorCode {
    if read.asked > read.revision { ErrorCode::InvalidArgument } else { ErrorCode::Compacted }
}
