//! The layer before all services: determines the permission that a call requires, and rejects the call if its user
//! lacks it.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::Body,
    http::{Request, Response},
};
use doors::etcd::auth::Needs;
use http_body_util::{BodyExt, Limited};
use tonic::Status;
use tower::Service;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use super::{
    super::messages::{self, PREFIX_BYTES},
    Keeper, refusals,
};

const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// Calls whose body lasts as long as the call, and which need no permission.
const OPEN_STREAMS: [&str; 1] = ["/etcdserverpb.Lease/LeaseKeepAlive"];

type Answering = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

/// Layer that checks permissions before a service is called.
#[derive(Clone, Debug)]
pub(in crate::etcd) struct Guarded<S> {
    pub inner: S,
    pub keeper: Keeper,
}

impl<S> Service<Request<Body>> for Guarded<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = Answering>
        + Clone
        + Send
        + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let watches = request.uri().path() == WATCH;
        match self.keeper.known() {
            Ok(store) if !store.is_enabled() && !watches => return self.inner.call(request),
            Ok(_) => {}
            Err(status) => return Box::pin(std::future::ready(Ok(status.into_http()))),
        }
        let keeper = self.keeper.clone();
        // The instance that is ready handles the request, and its clone replaces it.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        Box::pin(async move {
            if watches {
                let (request, refusals) = refusals::checked(keeper, request);
                let response = inner.call(request).await?;
                return Ok(response.map(|body| refusals.beside(body)));
            }
            match checked(&keeper, request).await {
                Ok(request) => inner.call(request).await,
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

/// The request, if its caller has the permission.
async fn checked(keeper: &Keeper, request: Request<Body>) -> Result<Request<Body>, Status> {
    if OPEN_STREAMS.contains(&request.uri().path()) {
        return Ok(request);
    }
    let (parts, body) = request.into_parts();
    let limited = Limited::new(body, ETCD_REQUEST_BYTES_MAX + PREFIX_BYTES).collect().await;
    let bytes = limited.map_err(Status::from_error)?.to_bytes();
    let message = messages::single(&bytes).ok_or_else(not_understood)?;
    let needs = Needs::of(parts.uri.path(), message).map_err(|_| not_understood())?;
    if needs != Needs::Nothing {
        keeper.admit(&needs, &parts.headers, &parts.extensions).await?;
    }
    Ok(Request::from_parts(parts, Body::from(bytes)))
}

fn not_understood() -> Status {
    Status::invalid_argument(
        "quorate: the call's message is not one of its method, uncompressed; send it as such",
    )
}
