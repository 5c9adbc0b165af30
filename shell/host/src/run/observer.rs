//! The phases of requests, on their way from the node to the gateway.

use node::api::{ForwardedSpan, Journey};
use tokio::time::Instant;
use types::Phase;

/// The time of a request behind the [link](super::NodeLink).
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTimes {
    /// The phases that the node has measured, and the destination.
    pub journey: Journey,
    /// The phase of all other time.
    pub rest: Phase,
}

/// Receives the phases of requests for which no client of this node waits. It runs in the node's rounds, so it must not
/// block.
pub trait Observer: Send + Sync {
    /// A request has ended after its client had left. The deadline identifies the request.
    fn on_abandoned(&self, deadline: Instant, journey: Journey);

    /// A traced request of a peer has ended.
    fn on_forwarded(&self, span: ForwardedSpan);
}
