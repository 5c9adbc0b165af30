//! The path of every gRPC call, in this order: metrics, compression, the need for a leader, permissions, the service.
//!
//! These steps are one function and not a stack of layers, since each layer would allocate a future and a body for
//! each call.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    Router,
    body::Body,
    http::{Request, Response},
};
use futures_util::future::BoxFuture;
use gateway::Caller;
use http_body_util::Either;
use tonic::Status;
use tower::Service;

use super::{
    auth::{self, Keeper},
    call::{Call, caller_of},
    direct,
    door::Door,
    kv::Kv,
    leader, messages,
    receipt::{ReceiptTrailers, ResponseExtras},
    sending::{Content, OutgoingResponse},
};
use crate::metrics::GrpcMetrics;

/// The body of the response to a call, which is not boxed, or any other body.
pub(super) type AnyBody = Either<OutgoingResponse, Body>;

/// All gRPC services. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Services(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    door: Door,
    keeper: Keeper,
    kv: Arc<Kv>,
    /// Routes of all services, `KV` included.
    router: Router,
}

impl Services {
    pub fn new(door: Door, keeper: Keeper, kv: Arc<Kv>, router: Router) -> Services {
        Services(Arc::new(Inner { door, keeper, kv, router }))
    }

    /// Responds to a call.
    pub async fn answer(&self, caller: &Caller, request: Request<Body>) -> Response<AnyBody> {
        let metrics = &self.0.door.metrics().grpc;
        let Some(call) = metrics.begin(request.uri().path()) else {
            return unknown(metrics, request.uri().path()).into_http().map(Either::Right);
        };
        let mut sending = OutgoingResponse::new(call, ReceiptTrailers::of(request.headers()));
        let response = self.0.respond(caller, request, &mut sending).await;
        sending
            .begin(response.unwrap_or_else(|status| status.into_http().map(Content::Frames)))
            .map(Either::Left)
    }
}

impl Inner {
    async fn respond(
        &self,
        caller: &Caller,
        mut request: Request<Body>,
        sending: &mut OutgoingResponse,
    ) -> Result<Response<Content>, Status> {
        let is_compressed = messages::negotiate(request.headers_mut())?;
        sending.end_on(leader::require(&self.door, request.headers())?);
        let received = &self.door.metrics().grpc.received_bytes;
        if !is_compressed && let Some((call, message)) = direct::take(&mut request).await {
            received.inc_by((messages::PREFIX_BYTES + message.len()) as u64);
            let (parts, _) = request.into_parts();
            if self.keeper.is_enabled()? {
                Box::pin(auth::check_message(&self.keeper, caller, &parts, message)).await?;
            }
            let (content, trailing) =
                call.answer(&self.kv, Call::new(caller.clone(), &parts.headers)?).await?;
            sending.end_with(Some(trailing));
            return Ok(messages::response(content, false));
        }
        request.extensions_mut().insert(caller.clone());
        // Boxed, so that the future of a direct call stays small.
        Box::pin(self.route(messages::plain(request, is_compressed, received.clone()), sending)).await
    }

    async fn route(
        &self,
        request: Request<Body>,
        sending: &mut OutgoingResponse,
    ) -> Result<Response<Content>, Status> {
        let (request, refusals) = auth::check(&self.keeper, request).await?;
        sending.merge(refusals);
        let Ok(mut response) = self.router.clone().call(request).await;
        let mut trailing = ResponseExtras::take(response.extensions_mut());
        let long = trailing.as_mut().and_then(ResponseExtras::take_long_body);
        sending.end_with(trailing);
        Ok(response.map(|body| Content::Frames(long.unwrap_or(body))))
    }
}

/// For the JSON gateway, which adds the caller to its requests.
impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let services = self.clone();
        Box::pin(async move {
            Ok(services.answer(&caller_of(request.extensions()), request).await.map(Body::new))
        })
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
