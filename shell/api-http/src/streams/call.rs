//! The parts that all requests about streams have: keyspace, name, options and deadline.

use std::time::Duration;

use access::{Action, Kind, Need};
use axum::{
    body::Body,
    extract::FromRequestParts,
    http::{HeaderMap, Method, StatusCode, request::Parts},
};
use gateway::{NodeHandle, connections::Stopped, streams::NodeStreams};
use keyspace::{Command, Outcome, Txn, TxnOutcome};
use node::{Options, Reply, ReplyBody};
use serde::de::DeserializeOwned;
use stream::{Change, ChangeResult, RecordPosition, Refusal, Stream, TxnStep, consume::Streams};
use tokio::time::Instant;
use types::{ErrorCode, Problem, Receipt, SYSTEM_KEYSPACE, contract::Read};

use crate::{
    HttpProblem, RequestState, batch, body,
    events::EventStream,
    idempotency, keys, options,
    params::{self, Query},
    path,
    route::Parameter,
    txn,
};

/// Largest document without records, in bytes.
pub(super) const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

/// Each route describes the header's effect on its own request.
pub(super) const REPEATED: Parameter =
    Parameter::header("Quorate-Repeated", || serde_json::json!({"type": "string", "example": "true"}), "");

/// Context of one HTTP request. As an extractor, it accepts only the parameter `read` or `ack`.
pub(super) struct Call {
    state: RequestState,
    keyspace: String,
    name: String,
    /// The path's next name after `name`, still encoded.
    item: String,
    headers: HeaderMap,
    options: Options,
    deadline: Instant,
    stopped: Stopped,
    is_in_batch: bool,
}

/// A call with further parameters.
pub(super) struct WithQuery(pub(super) Call, pub(super) Query);

impl FromRequestParts<()> for WithQuery {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<WithQuery, HttpProblem> {
        let Ok(state) = RequestState::from_request_parts(parts, &()).await;
        let (mut query, headers) = (Query::of(&parts.uri)?, std::mem::take(&mut parts.headers));
        let options = match parts.method {
            Method::GET | Method::HEAD => options::of_read(&mut query, &headers)?,
            _ => options::of_write(&mut query, &headers)?,
        };
        let mut names = path::rest(&parts.uri, "").unwrap_or_default().split('/').skip(1).step_by(2);
        let (name, item) = (names.next().unwrap_or_default(), names.next().unwrap_or_default().to_owned());
        let call = Call {
            state,
            keyspace: path::keyspace(&parts.uri)?,
            name: text(path::decode(name)?)?,
            item,
            deadline: Instant::now() + params::time_limit(&headers)?,
            stopped: Stopped::of(&parts.extensions),
            is_in_batch: parts.extensions.get::<batch::Deadline>().is_some(),
            headers,
            options,
        };
        Ok(WithQuery(call, query))
    }
}

impl FromRequestParts<()> for Call {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Call, HttpProblem> {
        let WithQuery(call, query) = WithQuery::from_request_parts(parts, &()).await?;
        query.end(if parts.method.is_safe() { "read" } else { "ack" })?;
        Ok(call)
    }
}

impl Call {
    /// The stream or group in the path.
    pub(super) fn name(&self) -> String {
        self.name.clone()
    }

    /// The delayed record or the schedule in the path.
    pub(super) fn item(&self) -> Result<String, HttpProblem> {
        text(path::decode(&self.item)?)
    }

    pub(super) fn keyspace(&self) -> &str {
        &self.keyspace
    }

    pub(super) fn turnstiles(&self) -> &gateway::streams::Turnstiles {
        &self.state.api.turnstiles
    }

    pub(super) fn runs(&self) -> &gateway::runs::Runs {
        self.state.runs()
    }

    pub(super) fn options(&self) -> &Options {
        &self.options
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether the client says that an earlier attempt of this request has an unknown outcome.
    pub(super) fn is_repeated(&self) -> bool {
        self.headers.get(REPEATED.name).is_some_and(|value| value == "true")
    }

    pub(super) fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// Makes the reads of a request strong, because it decides a change from them.
    pub(super) fn strong(mut self) -> Call {
        self.options.read = Some(Read::Strong);
        self
    }

    /// Drops the idempotency key of a request whose repetition is harmless, and which may need several changes.
    pub(super) fn without_key(mut self) -> Call {
        self.headers.remove(idempotency::IDEMPOTENCY_KEY);
        self
    }

    /// Adds a wait that the client requested to the deadline.
    pub(super) fn waiting(self, wait_ms: u64) -> Call {
        Call { deadline: self.deadline + Duration::from_millis(wait_ms), ..self }
    }

    pub(super) async fn body(
        &self,
        body: Body,
        bytes_max: usize,
    ) -> Result<body::BufferedBody<'_>, HttpProblem> {
        body::read(&self.state, &self.headers, body, self.deadline, bytes_max).await
    }

    pub(super) async fn document<T: DeserializeOwned>(&self, body: Body) -> Result<T, HttpProblem> {
        txn::parse_object(&self.body(body, DOCUMENT_BYTES_MAX).await?.bytes)
    }

    pub(super) fn streams(&self) -> Result<NodeStreams, Problem> {
        Ok(self.streams_of(self.state.node()?))
    }

    /// Like [`Call::streams`], with the request's fence on each command.
    pub(super) fn fenced_streams(&self) -> Result<NodeStreams, Problem> {
        Ok(self.streams()?.fenced(self.options.fence.clone()))
    }

    /// Like [`Call::streams`], for a list of names. A backup names what it omits, so its list is complete.
    pub(super) fn listing(&self) -> Result<NodeStreams, Problem> {
        let (node, need) = (self.state.node()?, Need::Copy(self.keyspace.clone().into()));
        Ok(self.streams_of(if node.may(&need) { node.under(vec![need]) } else { node }))
    }

    /// Like [`Call::streams`], for requests that need this permission instead of their own.
    pub(super) fn streams_under(&self, need: Need<'static>) -> Result<NodeStreams, Problem> {
        Ok(self.streams_of(self.state.node()?.under(vec![need])))
    }

    fn streams_of(&self, node: NodeHandle) -> NodeStreams {
        let budget = self.state.fetch_budget().clone();
        NodeStreams::new(node, budget, self.keyspace.clone(), self.options.clone()).until(self.deadline)
    }

    /// Applies a change with `bytes` bytes of records, under the request's idempotency key and fence.
    pub(super) async fn try_change(
        &self,
        change: Change,
        bytes: usize,
    ) -> Result<(Result<ChangeResult, Refusal>, Receipt), HttpProblem> {
        match self.write(Command::Stream(change.into()), bytes).await? {
            Reply { body: ReplyBody::Outcome(Outcome::Stream { result, .. }), receipt } => {
                Ok((result, receipt))
            }
            Reply { body, receipt } => Err(keys::refused(body, receipt)),
        }
    }

    /// Like [`Call::try_change`], for a transaction without keys.
    pub(super) async fn transact(
        &self,
        steps: Vec<TxnStep>,
        bytes: usize,
    ) -> Result<(Result<Vec<RecordPosition>, Refusal>, Receipt), HttpProblem> {
        let Reply { body, receipt } =
            self.write(Command::StreamTxn { txn: Txn::default(), streams: steps.into() }, bytes).await?;
        match body {
            ReplyBody::Outcome(Outcome::Stream { result: Err(refusal), .. }) => Ok((Err(refusal), receipt)),
            ReplyBody::Outcome(
                Outcome::StreamTxn { txn: TxnOutcome::Done { .. }, appended, .. }
                | Outcome::Across { txn: TxnOutcome::Done { .. }, appended, .. },
            ) => Ok((Ok(appended), receipt)),
            body => Err(keys::refused(body, receipt)),
        }
    }

    async fn write(&self, mut command: Command, bytes: usize) -> Result<Reply, HttpProblem> {
        let node = self.state.node()?;
        super::fit_delays(&mut command, node.cluster_version());
        let (key, keyspace, options) =
            (idempotency::key(&self.headers)?, self.keyspace.clone(), self.options.clone());
        let time_limit = self.deadline.saturating_duration_since(Instant::now());
        keys::write(&node, keyspace, key, command, bytes, options, time_limit).await
    }

    /// Like [`Call::try_change`], with a refusal as an error.
    pub(super) async fn change(
        &self,
        change: Change,
        bytes: usize,
    ) -> Result<(ChangeResult, Receipt), HttpProblem> {
        match self.try_change(change, bytes).await? {
            (Ok(changed), receipt) => Ok((changed, receipt)),
            (Err(refusal), receipt) => Err(refused(refusal, receipt)),
        }
    }

    /// Completes when the server stops, which ends all waits for records.
    pub(super) async fn stopped(&self) -> Problem {
        self.stopped.clone().wait().await;
        Problem::not_applied(
            ErrorCode::Unavailable,
            "the node is stopping",
            "ask another node of the cluster",
        )
    }

    pub(super) async fn events(
        &self,
        partition: u32,
        duration: Option<Duration>,
    ) -> Result<EventStream, HttpProblem> {
        if self.is_in_batch {
            return Err(HttpProblem::invalid(
                "a batch cannot contain server-sent events",
                "omit the header Accept",
            ));
        }
        let need = match self.keyspace.as_str() {
            SYSTEM_KEYSPACE => Need::Cluster(Action::Audit),
            keyspace => Need::name(Action::Read, keyspace, Kind::Streams, &self.name),
        };
        let node = self.state.node()?;
        node.check(&[need]).await?;
        let shard = match self.streams()?.known_shards().await? {
            1 => 0,
            shards => self.stream().await?.shard_of(partition, shards),
        };
        Ok(EventStream::open(
            &self.state,
            &node,
            &self.keyspace,
            Some(shard),
            self.stopped.clone(),
            duration,
        )?)
    }

    /// The stream in the path. Other shards are asked only if shard 0 has stopped, and no held partition delays it.
    pub(super) async fn stream(&self) -> Result<Stream, Problem> {
        let query = stream::Query::Stream { stream: self.name() };
        let answer = match self.streams()?.only_in(0).partial(true).query(query.clone()).await {
            Err(problem) if matches!(problem.code, ErrorCode::NoQuorum | ErrorCode::TooStale) => {
                self.streams()?.partial(true).query(query).await
            }
            answer => answer,
        };
        Ok(answer?.into_stream()?.0)
    }
}

/// The further parameters of a list: `after` and `limit`.
pub(super) fn paging(mut query: Query) -> Result<(Option<String>, usize), HttpProblem> {
    let after = query.bytes("after").map(text).transpose()?;
    let limit = query.optional_limit()?.unwrap_or(usize::MAX);
    query.end("after, limit, read")?;
    Ok((after, limit))
}

pub(super) fn text(name: Vec<u8>) -> Result<String, HttpProblem> {
    String::from_utf8(name)
        .map_err(|_| HttpProblem::invalid("a name is not UTF-8", "percent-encode its UTF-8 bytes"))
}

/// The error for a step of a request with several steps. It has no precondition, so a conflict gets 409.
pub(crate) fn of_problem(problem: Problem) -> HttpProblem {
    match problem.code {
        ErrorCode::Conflict => HttpProblem::from(problem).with_status(StatusCode::CONFLICT),
        _ => problem.into(),
    }
}

/// The error for a refused change.
pub(crate) fn refused(refusal: Refusal, receipt: Receipt) -> HttpProblem {
    let problem = HttpProblem::from(Problem::from(refusal.clone())).with_receipt(receipt);
    match (refusal, problem.code()) {
        (Refusal::TooLarge { .. }, _) => problem.with_status(StatusCode::PAYLOAD_TOO_LARGE),
        // Only a mismatch of a version or a tag is a failed precondition (412). Other conflicts get 409.
        (Refusal::OtherVersion(_) | Refusal::Replaced(_), _) => problem,
        (_, ErrorCode::Conflict) => problem.with_status(StatusCode::CONFLICT),
        _ => problem,
    }
}
