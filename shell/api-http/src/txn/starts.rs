//! The starts of runs in a user's transaction.
//!
//! A start is an append to the function's queue, and an operation on the keys of runs. The user's part of the transaction
//! has only the append. The other operation joins the end of its branch after that part has been checked.

use gateway::runs::RunCaller;
use keyspace::{Txn, TxnOp};
use quorate_api::txn::{self as api, TxnAnswer, TxnResponse};
use stream::TxnPart;

use super::request::{self, StreamPart, invalid_field};
use crate::{HttpProblem, streams::of_problem};

/// The part of a start that is not yet in its transaction.
#[derive(Debug)]
pub(super) struct Start {
    /// Whether the start is in the branch `then`.
    pub(super) is_in_then: bool,
    /// The start's position in its branch of the document.
    pub(super) position: usize,
    pub(super) function: String,
    pub(super) op: TxnOp,
}

/// Checks the user's part of a transaction, creates the queues of its starts, and adds the starts to it.
pub(super) async fn merge(
    caller: &RunCaller<'_>,
    txn: &mut Txn,
    part: &StreamPart,
) -> Result<TxnPart, HttpProblem> {
    let streams = part.command().unwrap_or_default();
    caller.permit(txn, &streams).await?;
    for start in &part.starts {
        let branch = if start.is_in_then { &mut txn.then } else { &mut txn.otherwise };
        branch.push(start.op.clone());
    }
    txn.validate()?;
    for start in &part.starts {
        caller.prepare_start(&start.function).await.map_err(of_problem)?;
    }
    Ok(streams)
}

/// The checked transaction of a run's step, which is at this path of a worker's request.
pub(crate) async fn of_step(
    caller: &RunCaller<'_>,
    document: api::Txn,
    path: &str,
) -> Result<(Txn, TxnPart), HttpProblem> {
    if !document.otherwise.is_empty() {
        return Err(invalid_field(&format!("{path}.else"), "a step's transaction cannot have it"));
    }
    let (mut txn, part) = request::txn(document, &format!("{path}."))?;
    txn.validate()?;
    part.check_commits()?;
    let streams = merge(caller, &mut txn, &part).await?;
    Ok((txn, streams))
}

/// Moves the results of the starts from the end of a response to the places of their appends; `None` if one is missing.
pub(super) fn in_answer(mut answer: TxnAnswer, starts: &[Start]) -> Option<TxnAnswer> {
    for start in starts.iter().rev().filter(|start| start.is_in_then == answer.succeeded) {
        let TxnResponse::Txn { succeeded: created, .. } = answer.responses.pop()? else { return None };
        *answer.responses.get_mut(start.position)? = TxnResponse::Start { created };
    }
    Some(answer)
}
