//! Transactions: `POST` of a JSON document, with a JSON response.

mod answer;
mod request;
mod starts;

pub(super) use request::{bytes, invalid_field, parse_object};
pub(super) use starts::of_step;

use axum::{
    body::Body,
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use futures_util::FutureExt;
use gateway::{
    NodeHandle,
    runs::{RunCaller, Runs},
};
use keyspace::{Command, IdempotencyKey, Outcome, QueryAnswer, TxnOutcome};
use node::{Op, Options, Reply, ReplyBody, Request};
use quorate_api::txn::{Txn, TxnAnswer};
use serde_json::json;
use tokio::time::Instant;
use types::{Problem, Receipt, unexpected};

use super::{HttpProblem, RequestState, body, idempotency, keys, options, params, path, receipt, streams};
use crate::route::{
    Content, Parameter, Route, WRITE_ERRORS,
    parameters::{KEYSPACE, OF_WRITE, READ},
};

/// Largest document, in bytes: the largest transaction in base64, with space for the JSON around it.
const DOCUMENT_BYTES_MAX: usize = 4 * 1024 * 1024;

const REMEMBER: Parameter = Parameter::query(
    "remember",
    || json!({"enum": ["success"]}),
    "Use up the `Idempotency-Key` only if the compares hold. Of all transactions with this parameter and the same key, \
     at most one is applied, whichever shards they use. `else` must be empty.",
);

pub(super) fn routes() -> Vec<Route> {
    let summary = "Run an atomic transaction. The transaction checks conditions on keys, and then applies one of two \
        lists of operations, depending on the result";
    let applied = "The transaction applied all operations of one branch, either `then` or `else`.";
    vec![
        Route::new(Method::POST, "/v1/keyspaces/{keyspace}/txn", post, "runTransaction", summary)
            .parameters(&[KEYSPACE, READ])
            .parameters(OF_WRITE)
            .parameters(&[REMEMBER])
            .body(Content::json::<Txn>(""))
            .response(200, Content::json::<TxnAnswer>(applied))
            .errors(WRITE_ERRORS)
            .errors(&[409, 410]),
    ]
}

/// `POST`.
async fn post(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let mut options = options::of_read(&mut query, &headers)?;
    let Options { ack, fence, .. } = options::of_write(&mut query, &headers)?;
    (options.ack, options.fence) = (ack, fence);
    let remembers_success = match query.bytes("remember").as_deref() {
        None => false,
        Some(b"success") => true,
        Some(_) => return Err(params::malformed("remember", "success")),
    };
    query.end("read, ack, remember")?;
    let deadline = Instant::now() + params::time_limit(&headers)?;
    let idempotency_key = idempotency::key(&headers)?;
    let node = state.node()?;
    let document = body::read(&state, &headers, body, deadline, DOCUMENT_BYTES_MAX).await?;
    let (txn, on_streams) = request::parse(&document.bytes)?;
    let transaction = Transaction { txn, on_streams, idempotency_key, remembers_success };
    let (request, form, starter) =
        transaction.prepare((&node, state.runs()), keyspace, options, deadline).await?;
    let time_limit = deadline.saturating_duration_since(Instant::now());
    let running =
        starter.as_ref().unwrap_or(&node).request_with_room(request, document.bytes.len(), time_limit);
    let (answer, receipt) = form.answer(running.await)?;
    Ok(receipt::json(StatusCode::OK, answer, &receipt))
}

/// A transaction whose document has the right form.
pub(crate) struct Transaction {
    txn: keyspace::Txn,
    on_streams: request::StreamPart,
    idempotency_key: Option<IdempotencyKey>,
    remembers_success: bool,
}

impl Transaction {
    /// The transaction at a path of a worker's request. With an `ack` it is a command, whose idempotency key bounds the
    /// size of its response.
    pub(crate) fn of_job(document: Txn, key: IdempotencyKey, path: &str) -> Result<Transaction, HttpProblem> {
        let (txn, on_streams) = request::txn(document, &format!("{path}."))?;
        if !on_streams.finishes_job() {
            return Err(invalid_field(&format!("{path}.then"), "it needs the ack of a job"));
        }
        Ok(Transaction { txn, on_streams, idempotency_key: Some(key), remembers_success: false })
    }

    /// Checks the limits, and returns the request for the node. If it starts runs, only the returned handle may send it.
    pub(crate) async fn prepare(
        self,
        (node, runs): (&NodeHandle, &Runs),
        keyspace: String,
        options: Options,
        deadline: Instant,
    ) -> Result<(Request, AnswerForm, Option<NodeHandle>), HttpProblem> {
        let Transaction { mut txn, mut on_streams, idempotency_key, remembers_success } = self;
        txn.validate()?;
        on_streams.check_commits()?;
        if remembers_success
            && (idempotency_key.is_none() || !txn.otherwise.is_empty() || !on_streams.otherwise.is_empty())
        {
            let message = "remember=success needs an Idempotency-Key, and an empty `else`";
            let problem = HttpProblem::invalid(message, "correct the request, or omit the parameter");
            return Err(problem.with_status(StatusCode::UNPROCESSABLE_ENTITY));
        }
        let mut starter = None;
        if let Some(first) = on_streams.starts.first() {
            let caller =
                RunCaller { runs, node: node.clone(), keyspace: &keyspace, options: &options, deadline };
            // Boxed, so that the future of other transactions stays small.
            starts::merge(&caller, &mut txn, &on_streams).boxed().await?;
            starter = Some(caller.starter(&first.function));
        }
        let (node, starts) = (starter.as_ref().unwrap_or(node), std::mem::take(&mut on_streams.starts));
        if remembers_success {
            txn.remember_success();
        }
        let op = match on_streams.command() {
            Some(part) => {
                let mut command = Command::StreamTxn { txn: txn.clone(), streams: part };
                streams::fit_delays(&mut command, node.cluster_version());
                Op::Command(command)
            }
            None if remembers_success => Op::Command(Command::Txn(txn.clone())),
            None => Op::from(txn.clone()),
        };
        let op = match (idempotency_key, op) {
            (Some(key), Op::Command(command)) => Op::Once(key, command),
            // A fenced transaction is rejected while another client has the lock, even if it only reads. So it runs as
            // a command.
            (None, Op::Query(_)) if options.fence.is_some() => Op::Command(Command::Txn(txn.clone())),
            // A transaction that only reads is safe to repeat.
            (_, op) => op,
        };
        let under_key = matches!(op, Op::Once(..));
        Ok((Request { keyspace, op, options }, AnswerForm { txn, on_streams, starts, under_key }, starter))
    }
}

/// The operations of a transaction, which give its response its form.
pub(crate) struct AnswerForm {
    txn: keyspace::Txn,
    on_streams: request::StreamPart,
    starts: Vec<starts::Start>,
    under_key: bool,
}

impl AnswerForm {
    /// The response, given the result of the transaction's request.
    pub(crate) fn answer(
        self,
        answered: Result<Reply, Problem>,
    ) -> Result<(TxnAnswer, Receipt), HttpProblem> {
        let AnswerForm { txn, on_streams, starts, under_key } = self;
        let Reply { body, receipt } = answered.map_err(|problem| match under_key {
            true => HttpProblem::from(problem).under_key(),
            false => problem.into(),
        })?;
        let (outcome, appended, mod_revisions) = match body {
            ReplyBody::Outcome(Outcome::Txn(outcome)) | ReplyBody::Answer(QueryAnswer::Txn(outcome)) => {
                (outcome, Vec::new(), Vec::new())
            }
            ReplyBody::Outcome(Outcome::StreamTxn { txn, appended }) => (txn, appended, Vec::new()),
            ReplyBody::Outcome(Outcome::Across { txn, appended, mod_revisions }) => {
                (txn, appended, mod_revisions)
            }
            ReplyBody::Outcome(Outcome::Stream { result: Err(refusal), .. }) => {
                return Err(streams::refused(refusal, receipt));
            }
            body => return Err(keys::refused(body, receipt)),
        };
        match outcome {
            TxnOutcome::Done { revision, succeeded, results } => {
                let answer = answer::of(&txn, (revision, &mod_revisions), succeeded, results, &receipt)
                    .and_then(|answer| answer::with_streams(answer, on_streams.branch(succeeded), appended))
                    .and_then(|answer| starts::in_answer(answer, &starts));
                Ok((answer.ok_or_else(unexpected)?, receipt))
            }
            TxnOutcome::Refused { refusal, .. } => {
                Err(HttpProblem::from(refusal.problem()).with_receipt(receipt))
            }
        }
    }
}
