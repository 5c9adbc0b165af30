//! The spans that a node exports. They have no keys, since a collector knows no permissions.

use std::fmt::Debug;

use access::Api;
use types::{Phases, SpanIds};

/// A request that has just ended.
#[derive(Debug)]
pub struct RequestSpan<'a> {
    /// The span's IDs.
    pub ids: SpanIds,
    /// The span of the client, or of the node that forwarded the request.
    pub parent: Option<u64>,
    /// The client's API and the operation; `None` for a request that a peer forwarded.
    pub call: Option<(Api, &'static str)>,
    /// The request's keyspace.
    pub keyspace: String,
    /// The user who has logged in.
    pub user: Option<&'a str>,
    /// The request's duration.
    pub took_us: u64,
    /// The request's phases.
    pub phases: Phases,
    /// The error's code, if the request failed.
    pub error: Option<&'static str>,
}

/// An exporter of spans. Requests and the node's rounds call it, so it must not block.
pub trait Tracer: Debug + Send + Sync {
    /// Whether to export a request of this trace. `parent` is the client's span, and whether the client has sampled it.
    fn samples(&self, trace: u128, parent: Option<(u64, bool)>) -> bool;

    /// Queues a span, or drops it.
    fn export(&self, span: RequestSpan<'_>);
}
