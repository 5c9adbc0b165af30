//! Calls that require a leader: those with the metadata `hasleader: true`, which etcd's clients send for watches,
//! keep-alives and observed elections. Such a call is rejected while this node has no leader, and a stream ends
//! when the leader is lost, with etcd's own error. So a client that is connected to a partitioned node switches to
//! another one, instead of mistaking silence for an idle keyspace.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, HeaderName, Request, Response},
};
use bytes::Bytes;
use doors::etcd::error::NO_LEADER;
use futures_util::future::{Either, Ready, ready};
use hyper::body::Frame;
use tower::Service;

use super::door::{Door, refused};

const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

type Answering<E> = Pin<Box<dyn Future<Output = Result<Response<Body>, E>> + Send>>;

/// Layer that applies the metadata `hasleader`.
#[derive(Clone, Debug)]
pub(super) struct Led<S> {
    pub inner: S,
    pub door: Door,
}

impl<S> Service<Request<Body>> for Led<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Either<Ready<Result<Response<Body>, S::Error>>, Answering<S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let needs_leader = request.headers().get(HAS_LEADER).is_some_and(|value| value == "true");
        // While the node starts, the services themselves reject calls.
        let Some(node) = self.door.node().ok().filter(|_| needs_leader) else {
            return Either::Left(self.inner.call(request));
        };
        let keyspace = self.door.keyspace();
        if node.is_leaderless(keyspace) {
            return Either::Right(Either::Left(ready(Ok(refused(NO_LEADER).into_http()))));
        }
        let lost = Box::pin(node.leader_lost(keyspace));
        let response = self.inner.call(request);
        Either::Right(Either::Right(Box::pin(async move {
            Ok(response.await?.map(|body| Body::new(UntilLost { body: Some(body), lost })))
        })))
    }
}

/// A body that ends with an error when the leader is lost.
struct UntilLost {
    body: Option<Body>,
    lost: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl HttpBody for UntilLost {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(context) {
            return Poll::Ready(frame);
        }
        if this.lost.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        // Dropping the body ends its watches.
        this.body = None;
        let mut trailers = HeaderMap::new();
        let written = refused(NO_LEADER).add_header(&mut trailers);
        debug_assert!(written.is_ok(), "the status has no details");
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}
