//! The spans of forwarded requests, and the time that only the driver can measure.

use types::{ErrorCode, Phase, Phases, SpanIds};
use wire::{PeerBody, PeerMessage};

use super::Output;

/// A traced request that a peer has forwarded, and that has just ended here.
#[derive(Debug)]
pub struct ForwardedSpan {
    /// The request's span at the peer.
    pub parent: SpanIds,
    /// The request's keyspace.
    pub keyspace: String,
    /// The request's time at this node.
    pub phases: Phases,
    /// The error, if the request failed.
    pub error: Option<ErrorCode>,
}

impl Output {
    /// Adds the duration of the poll to the phases of a response. The node's clock stands still during a poll, in which
    /// the node applies entries and reads.
    pub fn add_poll_time(&mut self, took_us: impl FnOnce() -> u64) {
        match self {
            Output::Reply { phases, .. } => phases.add_us(Phase::Apply, took_us()),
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
