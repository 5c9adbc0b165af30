//! Streams of server-sent events (WHATWG HTML, section 9.2) about one keyspace.
//!
//! A node without a leader learns of no changes, which must not look like a quiet keyspace. A stream therefore
//! announces that its keyspace is degraded, or ends with an error.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures_util::{Stream, StreamExt, stream};
use gateway::{NodeHandle, connections::Stopped};
use quorate_api::watch::MajorityRestored;
use serde::Serialize;
use tokio::time::{sleep, timeout};
use types::{ErrorCode, Problem, Receipt};

use super::{HttpProblem, RequestState, params, receipt, wait};

/// Header with the id of the last event that the client received.
pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Longest silence on a connection. A comment is sent then, so that a dead connection is noticed.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Largest value of `for_ms`: a year.
const FOR_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1_000;

/// The text of one or more events, or the error that ends the stream.
pub(super) type Frames = Result<String, Problem>;

/// The duration of a stream, if the parameter `for_ms` limits it.
pub(super) fn duration(query: &mut params::Query) -> Result<Option<Duration>, HttpProblem> {
    Ok(query.revision("for_ms")?.map(|for_ms| Duration::from_millis(for_ms.min(FOR_MS_MAX))))
}

/// The text of one event.
pub(super) fn frame(event: &str, id: Option<String>, data: &impl Serialize) -> String {
    // The JSON contains no line breaks.
    let json = serde_json::to_string(data).expect("an event is plain data");
    let id = id.map_or_else(String::new, |id| format!("id: {id}\n"));
    format!("event: {event}\n{id}data: {json}\n\n")
}

/// The parts that all streams have: heartbeats, notices about the leader, and the end.
pub(super) struct EventStream {
    notices: stream::BoxStream<'static, Frames>,
    duration: Option<Duration>,
}

impl EventStream {
    /// Prepares a stream about one shard, or about all. It fails if such a shard has no leader and cannot degrade. That
    /// error and the notices reveal the keyspace's state, so the caller's permission must have been checked. It
    /// also fails while no request may wait.
    pub(super) fn open(
        state: &RequestState,
        node: &NodeHandle,
        keyspace: &str,
        shard: Option<u32>,
        stopped: Stopped,
        duration: Option<Duration>,
    ) -> Result<EventStream, Problem> {
        if !wait::is_allowed(state) {
            return Err(wait::refusal());
        }
        let notices =
            Notices { node: node.clone(), keyspace: keyspace.to_owned(), shard, stopped, is_degraded: false };
        if node.lacks_leader(keyspace, shard) && notices.degrade_after().is_none() {
            return Err(no_leader(keyspace));
        }
        let notices = stream::unfold(notices, async |mut notices| Some((notices.next().await, notices)));
        Ok(EventStream { notices: notices.boxed(), duration })
    }

    /// Ends the stream with this problem, for events whose source does not notice the end of a permission.
    pub(super) fn until(self, lost: impl Future<Output = Problem> + Send + 'static) -> EventStream {
        let notices = stream::select(stream::once(lost).map(Err), self.notices).boxed();
        EventStream { notices, ..self }
    }

    /// The response with the event `first`, and then `events`. They are polled only when the connection has taken
    /// the previous bytes.
    pub(super) fn respond(
        self,
        first: Option<String>,
        events: impl Stream<Item = Frames> + Send + 'static,
        receipt: Option<&Receipt>,
    ) -> Response {
        let end = sleep(self.duration.unwrap_or(Duration::MAX));
        let events = stream::select(self.notices, events).take_until(end).boxed();
        let texts = stream::unfold(Some(events), |events| async {
            let mut events = events?;
            Some(
                match timeout(HEARTBEAT, events.next())
                    .await
                    .unwrap_or_else(|_| Some(Ok(":\n\n".to_owned())))?
                {
                    Ok(text) => (text, Some(events)),
                    Err(problem) => (error_frame(problem), None),
                },
            )
        });
        let texts = stream::iter(first).chain(texts).map(Ok::<_, Infallible>);
        let mut response = Body::from_stream(texts).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        // By default, nginx holds a response back until a buffer is full.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        if let Some(receipt) = receipt {
            receipt::insert(headers, receipt);
        }
        response
    }
}

fn error_frame(problem: Problem) -> String {
    format!("event: error\ndata: {}\n\n", String::from_utf8_lossy(&HttpProblem::from(problem).json()))
}

/// Source of the events about the node itself.
struct Notices {
    node: NodeHandle,
    keyspace: String,
    shard: Option<u32>,
    stopped: Stopped,
    /// Whether the last notice was `degraded`.
    is_degraded: bool,
}

impl Notices {
    async fn next(&mut self) -> Frames {
        let mut stopped = self.stopped.clone();
        let degraded = tokio::select! {
            biased;
            () = stopped.wait() => return Err(stopping()),
            degraded = self.node.degradation().change(&self.keyspace, self.is_degraded) => degraded,
            () = self.leader_lost(), if !self.is_degraded => return Err(no_leader(&self.keyspace)),
        };
        self.is_degraded = degraded.is_some();
        Ok(match degraded {
            Some(degraded) => frame("degraded", None, &receipt::degraded(degraded)),
            None => frame("restored", None, &MajorityRestored {}),
        })
    }

    /// Completes once the keyspace has no leader and the wait for degradation has passed. A node that still reaches a
    /// follower of the leader never degrades.
    async fn leader_lost(&self) {
        loop {
            self.node.leader_lost(&self.keyspace, self.shard).await;
            let Some(wait) = self.degrade_after() else { return };
            sleep(wait).await;
            if self.node.lacks_leader(&self.keyspace, self.shard) {
                return;
            }
        }
    }

    fn degrade_after(&self) -> Option<Duration> {
        self.node.contract(&self.keyspace)?.degrade_after_ms.map(Duration::from_millis)
    }
}

/// Error for a stream at a node without a leader. Clients then continue at another node.
fn no_leader(keyspace: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::NoQuorum,
        format!("this node receives no changes: it has no leader for keyspace {keyspace:?}"),
        "watch on another node, and resume after the last event; to read this node's data, use read=eventual",
    )
}

/// Error for a stream at a node that stops.
pub(super) fn stopping() -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        "the node is stopping",
        "watch on another node, and resume after the last event",
    )
}
