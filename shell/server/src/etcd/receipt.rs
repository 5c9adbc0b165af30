//! Receipts in the trailing metadata of responses: `quorate-receipt`, as JSON, and `quorate-session`. The request
//! metadata `quorate-receipt` can leave them out.
//!
//! tonic sends a service's metadata before the response, so the server adds the trailers ([`super::sending`]).

use std::sync::{Arc, Mutex};

use axum::{
    body::Body,
    http::{Extensions, HeaderMap, HeaderName, HeaderValue},
};
use bytes::Bytes;
use types::Receipt;

use super::kv::Room;
use crate::receipt_json;

const RECEIPT: HeaderName = HeaderName::from_static("quorate-receipt");
const SESSION: HeaderName = HeaderName::from_static("quorate-session");

/// A response with its receipt.
pub(super) fn answer<T>(message: T, receipt: Receipt) -> tonic::Response<T> {
    Trailing::new(receipt).attach(message)
}

/// Everything that belongs to a response besides its message.
pub(super) struct Trailing {
    receipt: Box<Receipt>,
    /// Memory that stays reserved until the response is sent or dropped.
    _room: Option<Room>,
    /// A body that replaces the message, since the response is too long to be one message in memory.
    long_body: Option<Body>,
}

/// A [`Trailing`] in the extensions of tonic's response, which must be `Clone` and `Sync`.
#[derive(Clone)]
struct Attached(Arc<Mutex<Option<Trailing>>>);

impl Trailing {
    pub fn new(receipt: Receipt) -> Trailing {
        Trailing { receipt: Box::new(receipt), _room: None, long_body: None }
    }

    pub fn with_room(self, room: Room) -> Trailing {
        Trailing { _room: Some(room), ..self }
    }

    pub fn with_long_body(self, body: Body) -> Trailing {
        Trailing { long_body: Some(body), ..self }
    }

    pub fn take_long_body(&mut self) -> Option<Body> {
        self.long_body.take()
    }

    /// Returns a tonic response with this value attached. [`Trailing::take`] retrieves the value.
    pub fn attach<T>(self, message: T) -> tonic::Response<T> {
        let mut response = tonic::Response::new(message);
        response.extensions_mut().insert(Attached(Arc::new(Mutex::new(Some(self)))));
        response
    }

    pub fn take(extensions: &mut Extensions) -> Option<Trailing> {
        extensions.remove::<Attached>()?.0.lock().ok()?.take()
    }

    /// Adds the requested parts of the receipt to the trailers.
    pub fn add_to(&self, trailers: &mut HeaderMap, wanted: Wanted) {
        insert(trailers, wanted, &self.receipt);
    }
}

/// The trailers that a client requests, with the metadata `quorate-receipt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The receipt and the session token.
    Full,
    /// The session token.
    Session,
    None,
}

impl Wanted {
    /// Other values are ignored: a proxy may pass on the receipt of an earlier response under the same name.
    pub fn of(metadata: &HeaderMap) -> Wanted {
        match metadata.get(RECEIPT).map(HeaderValue::as_bytes) {
            Some(b"session") => Wanted::Session,
            Some(b"none") => Wanted::None,
            _ => Wanted::Full,
        }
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
        // Every value is unique, so it is kept out of HTTP/2's table of repeated headers.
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
