//! Handlers of one type, so that axum's routing is compiled once, and its extractors once for each list of arguments.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    extract::{FromRequest, Request},
    response::{IntoResponse, Response},
};
use futures_util::future::BoxFuture;
use tower::Service;

/// An async function of extractors, which `Arguments` has as a tuple.
pub(crate) trait Handler<Arguments>: Clone + Send + Sync + 'static {
    type Future: Future<Output: IntoResponse> + Send;

    fn handle(self, arguments: Arguments) -> Self::Future;
}

macro_rules! handler {
    ($($argument:ident $type:ident),*) => {
        impl<H, R, $($type),*> Handler<($($type,)*)> for H
        where
            H: FnOnce($($type),*) -> R + Clone + Send + Sync + 'static,
            R: Future<Output: IntoResponse> + Send,
        {
            type Future = R;

            fn handle(self, ($($argument,)*): ($($type,)*)) -> R {
                self($($argument),*)
            }
        }
    };
}

handler!();
handler!(a A);
handler!(a A, b B);
handler!(a A, b B, c C);
handler!(a A, b B, c C, d D);
handler!(a A, b B, c C, d D, e E);

pub(crate) type ResponseFuture = BoxFuture<'static, Result<Response, Infallible>>;

/// Any handler, as a service.
#[derive(Clone)]
pub(crate) struct AnyHandler(Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>);

impl AnyHandler {
    pub(crate) fn new<A: FromRequest<(), M> + Send + 'static, M: 'static>(
        handler: impl Handler<A>,
    ) -> AnyHandler {
        AnyHandler::of(move |request| {
            let handler = handler.clone();
            Box::pin(async move {
                let handling = match A::from_request(request, &()).await {
                    Ok(arguments) => handler.handle(arguments),
                    Err(rejection) => return Ok(rejection.into_response()),
                };
                Ok(handling.await.into_response())
            })
        })
    }

    /// A handler of the whole request.
    pub(crate) fn of(handle: impl Fn(Request) -> ResponseFuture + Send + Sync + 'static) -> AnyHandler {
        AnyHandler(Arc::new(handle))
    }

    pub(crate) fn handle(&self, request: Request) -> ResponseFuture {
        self.0(request)
    }
}

impl Service<Request> for AnyHandler {
    type Response = Response;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> ResponseFuture {
        self.handle(request)
    }
}
