//! Receipts in the trailing metadata of responses: `quorate-receipt`, as JSON, and `quorate-session`. The request
//! metadata `quorate-receipt` can leave them out.
//!
//! tonic sends a service's metadata before the response, so the trailers are added here. So is the body of a
//! response that is too long to be one message in memory.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{self, Context, Poll},
};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, HeaderName, HeaderValue, Request, Response},
};
use bytes::Bytes;
use hyper::body::Frame;
use tower::Service;
use types::Receipt;

use super::kv::LongBody;
use crate::receipt_json;

const RECEIPT: HeaderName = HeaderName::from_static("quorate-receipt");
const SESSION: HeaderName = HeaderName::from_static("quorate-session");

/// A response with its receipt.
pub(super) fn answer<T>(message: T, receipt: Receipt) -> tonic::Response<T> {
    let mut response = tonic::Response::new(message);
    response.extensions_mut().insert(Trailing(Box::new(receipt)));
    response
}

/// Like [`answer`], for a response that holds a resource until it is sent or dropped, such as reserved memory.
pub(super) fn answer_holding<T>(
    message: T,
    receipt: Receipt,
    held: impl fmt::Debug + Send + Sync + 'static,
) -> tonic::Response<T> {
    let mut response = answer(message, receipt);
    response.extensions_mut().insert(Holding(Arc::new(held)));
    response
}

/// A receipt for the trailers.
#[derive(Clone, Debug)]
struct Trailing(Box<Receipt>);

/// A resource that is released after the response.
#[derive(Clone, Debug)]
struct Holding(Arc<dyn fmt::Debug + Send + Sync>);

/// The trailers that a client requests, with the metadata `quorate-receipt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    /// The receipt and the session token.
    Full,
    /// The session token.
    Session,
    None,
}

impl Wanted {
    /// Other values are ignored: a proxy may pass on the receipt of an earlier response under the same name.
    fn of(metadata: &HeaderMap) -> Wanted {
        match metadata.get(RECEIPT).map(HeaderValue::as_bytes) {
            Some(b"session") => Wanted::Session,
            Some(b"none") => Wanted::None,
            _ => Wanted::Full,
        }
    }
}

/// Layer that adds receipts to trailers.
#[derive(Clone, Debug)]
pub(super) struct Receipts<S> {
    pub inner: S,
}

type Answering<E> = Pin<Box<dyn Future<Output = Result<Response<Body>, E>> + Send>>;

impl<S> Service<Request<Body>> for Receipts<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Answering<S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let wanted = Wanted::of(request.headers());
        let response = self.inner.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            let Some(Trailing(receipt)) = response.extensions_mut().remove::<Trailing>() else {
                return Ok(response);
            };
            let holding = response.extensions_mut().remove().map(|Holding(held)| held);
            let long = response.extensions_mut().remove::<LongBody>().and_then(|long| long.take());
            let response = response.map(|body| long.unwrap_or(body));
            Ok(response.map(|body| Body::new(WithReceipt { body, wanted, receipt, _holding: holding })))
        })
    }
}

struct WithReceipt {
    body: Body,
    wanted: Wanted,
    receipt: Box<Receipt>,
    _holding: Option<Arc<dyn fmt::Debug + Send + Sync>>,
}

impl HttpBody for WithReceipt {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let frame = task::ready!(Pin::new(&mut this.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| {
            frame.map(|frame| match frame.into_trailers() {
                Ok(mut trailers) => {
                    insert(&mut trailers, this.wanted, &this.receipt);
                    Frame::trailers(trailers)
                }
                Err(frame) => frame,
            })
        }))
    }
}

fn insert(trailers: &mut HeaderMap, wanted: Wanted, receipt: &Receipt) {
    let session = match wanted {
        Wanted::Full => {
            let (json, session) = receipt_json::of(receipt);
            let session = json.slice(session);
            add(trailers, RECEIPT, json);
            session
        }
        Wanted::Session => receipt.session.to_string().into(),
        Wanted::None => return,
    };
    add(trailers, SESSION, session);
}

fn add(trailers: &mut HeaderMap, name: HeaderName, value: Bytes) {
    if let Ok(mut value) = HeaderValue::from_maybe_shared(value) {
        // No two values are equal, so HTTP/2's table of repeated headers shall not keep them.
        value.set_sensitive(true);
        trailers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_chooses_the_trailers() {
        let receipt = receipt_json::tests::example();
        for (wanted, names) in [
            ("full", &[RECEIPT, SESSION][..]),
            ("session", &[SESSION]),
            ("none", &[]),
            ("unknown", &[RECEIPT, SESSION]),
        ] {
            let mut trailers = HeaderMap::new();
            let metadata = HeaderMap::from_iter([(RECEIPT, HeaderValue::from_static(wanted))]);
            insert(&mut trailers, Wanted::of(&metadata), &receipt);
            assert_eq!(trailers.keys().collect::<Vec<_>>(), names.iter().collect::<Vec<_>>(), "{wanted}");
            if let Some(session) = trailers.get(SESSION) {
                assert_eq!(session, &receipt.session.to_string());
            }
        }
    }
}
