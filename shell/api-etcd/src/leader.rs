//! Calls that require a leader: those with the metadata `hasleader: true`, which etcd's clients send for watches,
//! keep-alives and observed elections. Such a call is rejected while this node has no leader, and a stream ends
//! when the leader is lost, with etcd's own error. So a client that is connected to a partitioned node switches to
//! another one, instead of mistaking silence for an idle keyspace.

use std::task::{Context, Poll, ready};

use axum::http::{HeaderMap, HeaderName};
use etcd::error::NO_LEADER;
use futures_util::future::BoxFuture;
use tonic::Status;

use super::api::{EtcdApi, refused};

const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Completes when this node has lost its leader.
pub(super) struct LeaderLost(BoxFuture<'static, ()>);

/// Rejects a call that requires a leader if there is none. Otherwise such a call must end with the returned event.
pub(super) fn require(api: &EtcdApi, metadata: &HeaderMap) -> Result<Option<LeaderLost>, Status> {
    let needs_leader = metadata.get(HAS_LEADER).is_some_and(|value| value == "true");
    // While the node starts, the services themselves reject calls.
    let Some(node) = needs_leader.then(|| api.view()).flatten() else { return Ok(None) };
    if node.is_leaderless(api.keyspace()) {
        return Err(refused(NO_LEADER));
    }
    Ok(Some(LeaderLost(Box::pin(node.leader_lost(api.keyspace(), None)))))
}

impl LeaderLost {
    /// Returns the trailers that end the call.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<HeaderMap> {
        ready!(self.0.as_mut().poll(context));
        let mut trailers = HeaderMap::new();
        let written = refused(NO_LEADER).add_header(&mut trailers);
        debug_assert!(written.is_ok(), "the status has no details");
        Poll::Ready(trailers)
    }
}
