//! The destinations of requests, the spans of forwarded requests, and the time that only the driver can measure.

use types::{GroupId, NodeId, Phase, Phases, SpanIds};
use wire::{PeerBody, PeerMessage};

use super::Output;

/// The group to which a request was routed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The group.
    pub group: GroupId,
    /// The node to which the request was forwarded.
    pub peer: Option<NodeId>,
}

/// The way of a request that has ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Journey {
    /// The request's time in the routers of this node and of the leader.
    pub phases: Phases,
    /// The last destination of the request, or of its last step.
    pub destination: Option<Destination>,
}

/// A traced request that a peer has forwarded, and that has just ended here.
#[derive(Debug)]
pub struct ForwardedSpan {
    /// The request's span at the peer.
    pub parent: SpanIds,
    /// The request's keyspace.
    pub keyspace: String,
    /// The request's time at this node.
    pub phases: Phases,
    /// The error's code, if the request failed.
    pub error: Option<&'static str>,
}

impl Output {
    /// Adds the duration of the poll to the phases of a response. The node's clock stands still during a poll, in which
    /// the node applies entries and reads.
    pub fn add_poll_time(&mut self, took_us: impl FnOnce() -> u64) {
        match self {
            Output::Reply { journey, .. } => journey.phases.add_us(Phase::Apply, took_us()),
            Output::Span(span) => span.phases.add_us(Phase::Apply, took_us()),
            Output::Send {
                message: PeerMessage { body: Some(PeerBody::ForwardReply(reply)), .. }, ..
            } => {
                let mut phases = Phases::from(reply.phases.unwrap_or_default());
                phases.add_us(Phase::Apply, took_us());
                reply.phases = Some(phases.into());
            }
            _ => {}
        }
    }
}
