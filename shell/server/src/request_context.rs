//! Request context: the client and its priority. All code on the request's task can read it, so that it need not be
//! passed as an argument.

use std::{future::Future, sync::Arc};

use crate::admission::{Asked, Priority};

tokio::task_local! {
    static REQUEST_CONTEXT: RequestContext;
}

/// Origin of a request.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext {
    /// The client's name for itself, or its address.
    pub(crate) principal: Arc<str>,
    /// Whether each read is a separate call of the client, not one of many that a single call makes.
    pub(crate) calls: bool,
    /// Priority over other requests.
    pub(crate) priority: Priority,
}

impl RequestContext {
    /// Runs `work` in this context.
    pub(crate) fn run<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        REQUEST_CONTEXT.scope(self, work)
    }

    /// The context of the current task, if there is one.
    pub(crate) fn now() -> Option<RequestContext> {
        REQUEST_CONTEXT.try_with(RequestContext::clone).ok()
    }

    /// The queue place of a request to this keyspace.
    pub(crate) fn asked(keyspace: &str) -> Asked {
        let known =
            REQUEST_CONTEXT.try_with(|context| Asked::new(&context.principal, keyspace, context.priority));
        known.unwrap_or_else(|_| Asked::new("", keyspace, Priority::Normal))
    }
}

/// Runs `work` as a single call, however many requests it sends to the node.
pub(crate) async fn as_one_call<T>(work: impl Future<Output = T>) -> T {
    match RequestContext::now() {
        Some(context) => RequestContext { calls: false, ..context }.run(work).await,
        None => work.await,
    }
}
