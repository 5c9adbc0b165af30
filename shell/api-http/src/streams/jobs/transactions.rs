//! The transactions in a worker's request. Those that can be [merged](Merger) first try to commit as one. The others, and
//! the members of a merged transaction that has failed, pass the gate and reach the node as if they had come alone. A job's
//! `ack` never leaves its writes.

use std::time::Duration;

use futures_util::future::{join, join_all};
use gateway::NodeHandle;
use keyspace::{Merged, Merger};
use node::{Op, Reply, Request};
use quorate_api::{
    streams::{JobTransaction, JobTransactionOutcome},
    txn::TxnAnswer,
};
use tokio::time::Instant;
use tracing::{Instrument, Span};
use types::{Applied, ErrorCode, Receipt};

use crate::{
    HttpProblem,
    idempotency::key_in_document,
    streams::call::Call,
    txn::{AnswerForm, Transaction},
};

/// Longest time for a transaction of a worker's request, in milliseconds. The response waits for all of them, so a held
/// key would otherwise delay the worker's other jobs and its renewals.
const WORK_TRANSACTION_MS_MAX: u64 = 1_000;
/// A transaction gets at most this part of a lease. Workers renew after a third, which then still leaves them a third.
const PARTS_OF_LEASE: u64 = 3;

pub(super) type TransactionResult = Result<(TxnAnswer, Receipt), HttpProblem>;

/// The transactions of one request.
pub(super) struct Transactions {
    /// Each with its `traceparent`.
    parsed: Vec<(Transaction, Option<String>)>,
    /// The mean size of a transaction's document.
    bytes: usize,
}

impl Transactions {
    /// Parses the transactions of a request with this many bytes.
    pub(super) fn parse(
        documents: Vec<JobTransaction>,
        request_bytes: usize,
    ) -> Result<Transactions, HttpProblem> {
        let bytes = request_bytes / documents.len().max(1);
        let parse = |(number, document): (usize, JobTransaction)| {
            let JobTransaction { txn, idempotency_key, traceparent } = document;
            let key = key_in_document(idempotency_key, &format!("transactions[{number}].idempotency_key"))?;
            Ok((Transaction::of_job(txn, key, &format!("transactions[{number}].txn"))?, traceparent))
        };
        let parsed: Result<_, HttpProblem> = documents.into_iter().enumerate().map(parse).collect();
        Ok(Transactions { parsed: parsed?, bytes })
    }

    /// Runs all transactions at once.
    pub(super) async fn run(self, call: &Call, node: &NodeHandle, lease_ms: u64) -> Vec<TransactionResult> {
        let time_limit =
            Duration::from_millis(WORK_TRANSACTION_MS_MAX.min(lease_ms.div_ceil(PARTS_OF_LEASE)));
        let deadline = call.deadline().min(Instant::now() + time_limit);
        let sender =
            Sender { node, bytes: self.bytes, deadline, is_open: call.is_repeated(), may_follow: false };
        let (mut valid, mut results) = (Vec::new(), Vec::new());
        for (place, (transaction, traceparent)) in self.parsed.into_iter().enumerate() {
            let traced = traceparent.map(|parent| node.on_behalf_of(node.caller().in_trace(&parent)));
            let by = (traced.as_ref().unwrap_or(node), call.runs());
            match transaction.prepare(by, call.keyspace().to_owned(), call.options().clone(), deadline).await
            {
                Ok((request, form, starter)) => {
                    valid.push(Prepared { place, request, form, own: starter.or(traced) })
                }
                Err(problem) => results.push((place, Err(problem.after_effects(sender.is_open)))),
            }
        }
        let (merged, members, others) = merge(node, call.keyspace(), valid);
        let (of_members, of_others) = join(sender.together(merged, members), sender.each(others)).await;
        results.extend(of_members.into_iter().chain(of_others));
        results.sort_by_key(|(place, _)| *place);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

/// A valid transaction, with its position in the request.
struct Prepared {
    place: usize,
    request: Request,
    form: AnswerForm,
    /// The handle for the transaction's own `traceparent`, or for its starts of runs.
    own: Option<NodeHandle>,
}

/// Returns the merged transaction, its members, and the other transactions.
fn merge(
    node: &NodeHandle,
    keyspace: &str,
    all: Vec<Prepared>,
) -> (Option<Merged>, Vec<Prepared>, Vec<Prepared>) {
    let (mut members, mut others) = (Vec::new(), Vec::new());
    let Some(contract) = (all.len() > 1).then(|| node.contract(keyspace)).flatten() else {
        return (None, members, all);
    };
    let (mut merger, mut are_members) = (Merger::new(contract.sharding()), Vec::new());
    for Prepared { request, own, .. } in &all {
        let may_merge = own.as_ref().unwrap_or(node).may_merge(request);
        are_members
            .push(may_merge && matches!(&request.op, Op::Once(key, command) if merger.add(key, command)));
    }
    let merged = merger.finish();
    for (prepared, is_member) in all.into_iter().zip(are_members) {
        if is_member { members.push(prepared) } else { others.push(prepared) }
    }
    (merged, members, others)
}

/// The terms on which the transactions of a request reach the node.
#[derive(Clone, Copy)]
struct Sender<'a> {
    node: &'a NodeHandle,
    /// The mean size of a transaction's document.
    bytes: usize,
    deadline: Instant,
    /// Whether an earlier attempt may have applied the transactions.
    is_open: bool,
    /// Whether the merged transaction may still be on its way, and so may follow the members' own attempts.
    may_follow: bool,
}

impl Sender<'_> {
    /// Sends the merged transaction, and each member alone unless it succeeds.
    async fn together(
        mut self,
        merged: Option<Merged>,
        all: Vec<Prepared>,
    ) -> Vec<(usize, TransactionResult)> {
        if let Some(Merged { key, command, members }) = merged {
            let first = &all[0].request;
            let (keyspace, options) = (first.keyspace.clone(), first.options.clone());
            let request = Request { keyspace, op: Op::Once(key, command), options };
            // One member may need a held key or a stopped shard, so the others keep half of the time.
            let time_limit = self.deadline.saturating_duration_since(Instant::now()) / 2;
            let result = self.node.request_with_room(request, self.bytes * all.len(), time_limit).await;
            self.may_follow = result.as_ref().is_err_and(|problem| {
                problem.applied != Applied::NotApplied && problem.code != ErrorCode::IdempotencyKeyReused
            });
            match Reply::of_members(result, &members) {
                Ok(replies) => {
                    let pairs = all.into_iter().zip(replies);
                    return pairs.map(|(own, reply)| (own.place, own.form.answer(Ok(reply)))).collect();
                }
                Err(applied) => self.is_open |= applied != Applied::NotApplied,
            }
        }
        self.each(all).await
    }

    async fn each(self, all: Vec<Prepared>) -> Vec<(usize, TransactionResult)> {
        join_all(all.into_iter().map(|prepared| self.alone(prepared))).await
    }

    async fn alone(self, prepared: Prepared) -> (usize, TransactionResult) {
        let Prepared { place, request, form, own } = prepared;
        let trace = own.as_ref().and_then(|node| node.caller().trace());
        let span = trace.map_or_else(Span::none, |trace| trace.span());
        let time_limit = self.deadline.saturating_duration_since(Instant::now());
        let running = own.as_ref().unwrap_or(self.node).request_with_room(request, self.bytes, time_limit);
        // Only an error with a receipt was decided after the earlier attempts under the same key.
        let result = form.answer(running.instrument(span).await).map_err(|problem| {
            let is_open = self.is_open && problem.receipt().is_none();
            // A full quota leaves the key unused, and space may be free again when the merged transaction arrives.
            let may_pass_later = self.may_follow && problem.code() == ErrorCode::QuotaExceeded;
            problem.after_effects(is_open || may_pass_later)
        });
        (place, result)
    }
}

/// The receipt of a transaction that the keyspace has decided.
pub(super) fn receipt_of(result: &TransactionResult) -> Option<&Receipt> {
    result.as_ref().map_or_else(HttpProblem::receipt, |(_, receipt)| Some(receipt))
}

pub(super) fn may_have_effects(results: &[TransactionResult]) -> bool {
    results
        .iter()
        .any(|result| !result.as_ref().is_err_and(|problem| problem.applied() == Applied::NotApplied))
}

pub(super) fn in_body(result: TransactionResult) -> JobTransactionOutcome {
    match result {
        Ok((answer, _)) => JobTransactionOutcome { answer: Some(answer), problem: None },
        Err(problem) => JobTransactionOutcome { answer: None, problem: Some(problem.details()) },
    }
}
