//! Processing common to all gRPC calls: counts them, decompresses their messages, and rejects unknown methods with
//! etcd's error.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, Request, Response},
};
use bytes::Bytes;
use hyper::body::Frame;
use tonic::{Code, Status};
use tower::Service;

use super::{door::Door, messages};
use crate::metrics::{GrpcCall, GrpcMetrics};

/// The outermost layer around all services.
#[derive(Clone, Debug)]
pub(super) struct Calls<S> {
    pub inner: S,
    pub door: Door,
}

impl<S> Service<Request<Body>> for Calls<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let metrics = &self.door.metrics().grpc;
        let Some(mut call) = metrics.begin(request.uri().path()) else {
            let refused = unknown(metrics, request.uri().path());
            return Box::pin(std::future::ready(Ok(refused.into_http())));
        };
        match messages::plain(request, metrics.received_bytes.clone()) {
            Ok(request) => {
                let response = self.inner.call(request);
                Box::pin(async move {
                    let response = response.await?;
                    // A call that fails immediately has its status in the headers.
                    call.ended(status(response.headers()));
                    Ok(response.map(|body| Body::new(Counted { body, call })))
                })
            }
            Err(refused) => {
                call.ended(Some(refused.code()));
                Box::pin(std::future::ready(Ok(refused.into_http())))
            }
        }
    }
}

/// Error for an unknown method.
fn unknown(metrics: &GrpcMetrics, path: &str) -> Status {
    let (service, method) = path.trim_start_matches('/').rsplit_once('/').unwrap_or_default();
    Status::unimplemented(match metrics.has_service(service) {
        true => format!("unknown method {method} for service {service}"),
        false => format!("unknown service {service}"),
    })
}

fn status(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// A response that is being sent. The call ends when it has been sent, or when the client disconnects.
struct Counted {
    body: Body,
    call: GrpcCall,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            if let Some(data) = frame.data_ref() {
                this.call.sent(data.len());
            }
            if let Some(trailers) = frame.trailers_ref() {
                this.call.ended(status(trailers));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
