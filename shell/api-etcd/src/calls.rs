//! The path of every gRPC call, in this order: metrics, compression, the need for a leader, the login, the service.
//!
//! These steps are one function and not a stack of layers, since each layer would allocate a future and a body for
//! each call.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    body::Body,
    http::{Request, Response},
};
use futures_util::future::BoxFuture;
use gateway::connections::Stopped;
use http_body_util::Either;
use tonic::Status;
use tower::Service;

use super::{
    api::EtcdApi,
    auth::Connection,
    call::Call,
    direct,
    kv::Kv,
    leader, messages,
    methods::{self, Method},
    receipt::{ReceiptTrailers, ResponseExtras},
    sending::{Content, OutgoingResponse},
};
use crate::metrics::GrpcMetrics;

/// The body of the response to a call, which is not boxed, or any other body.
pub(super) type AnyBody = Either<OutgoingResponse, Body>;

/// All gRPC services. Clones share them.
#[derive(Clone)]
pub(super) struct Services(Arc<Inner>);

struct Inner {
    api: EtcdApi,
    kv: Arc<Kv>,
    /// The methods of all services, `KV` included.
    methods: HashMap<&'static str, Method>,
    stopped: Stopped,
}

impl Services {
    pub fn new(api: EtcdApi, stopped: Stopped) -> Services {
        let kv = Arc::new(Kv::new(api.clone()));
        Services(Arc::new(Inner { methods: methods::all(&api, kv.clone()), api, kv, stopped }))
    }

    /// Responds to a call.
    pub async fn answer(&self, connection: &Connection, request: Request<Body>) -> Response<AnyBody> {
        let metrics = &self.0.api.metrics().grpc;
        let Some(call) = metrics.begin(request.uri().path()) else {
            return unknown(metrics, request.uri().path()).into_http().map(Either::Right);
        };
        let mut sending = OutgoingResponse::new(call, ReceiptTrailers::of(request.headers()));
        let response = self.0.respond(connection, request, &mut sending).await;
        sending
            .begin(response.unwrap_or_else(|status| status.into_http().map(Content::Frames)))
            .map(Either::Left)
    }
}

impl Inner {
    async fn respond(
        &self,
        connection: &Connection,
        mut request: Request<Body>,
        sending: &mut OutgoingResponse,
    ) -> Result<Response<Content>, Status> {
        let is_compressed = messages::negotiate(request.headers_mut())?;
        sending.end_on(leader::require(&self.api, request.headers())?);
        let received = &self.api.metrics().grpc.received_bytes;
        let (parts, body) = request.into_parts();
        let caller = connection.caller(&self.api, parts.uri.path(), &parts.headers).await?;
        let mut request = Request::from_parts(parts, body);
        if !is_compressed && let Some((call, message_bytes)) = direct::take(&mut request).await {
            received.inc_by((messages::PREFIX_BYTES + message_bytes) as u64);
            let (parts, _) = request.into_parts();
            let (content, trailing) = call.answer(&self.kv, Call::new(caller, &parts.headers)?).await?;
            sending.end_with(Some(trailing));
            return Ok(messages::response(content, false));
        }
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(connection.clone());
        request.extensions_mut().insert(self.stopped.clone());
        // An unknown method has no metrics, and was rejected.
        let method = &self.methods[request.uri().path()];
        let mut response = method(messages::plain(request, is_compressed, received.clone())).await;
        let mut trailing = ResponseExtras::take(response.extensions_mut());
        let long = trailing.as_mut().and_then(ResponseExtras::take_long_body);
        sending.end_with(trailing);
        Ok(response.map(|body| Content::Frames(long.unwrap_or(body))))
    }
}

/// For the JSON gateway, which adds the connection to its requests.
impl Service<Request<tonic::body::Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let (services, request) = (self.clone(), request.map(Body::new));
        Box::pin(async move {
            Ok(services.answer(&Connection::of(request.extensions()), request).await.map(Body::new))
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
