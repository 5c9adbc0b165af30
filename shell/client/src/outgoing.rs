//! A request before it is sent: the parts that all its attempts share.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::Serialize;

use crate::{Applied, attempts::SendTime, policy::Repeat, wire::Request};

const IDEMPOTENCY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");
/// Marks the idempotency keys that the client makes itself. A busy cluster forgets them after ten minutes.
pub(crate) const AUTOMATIC_KEY_PREFIX: &str = "~auto:";

/// Characters that are encoded: all but the unreserved ones of RFC 3986, so that a key is always one path segment.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Longest wait for records that a node accepts.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time for a node's response besides its wait for records. A node without a majority reports that after 2.5 s.
const RESPONSE_MAX: Duration = Duration::from_secs(3);

/// Encodes bytes as one segment of a path, or as one value of a query.
pub fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, SEGMENT).to_string()
}

/// Class of a call, which selects its bulkhead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Read,
    Write,
    /// Waits while another client has the requested lock.
    Wait,
    /// Keeps leases alive, independently of other calls.
    Keep,
    /// Waits for records of a stream.
    Consume,
}

impl Class {
    pub const ALL: [Class; 5] = [Class::Read, Class::Write, Class::Wait, Class::Keep, Class::Consume];
}

#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    pub keyspace: String,
    pub class: Class,
    pub method: Method,
    pub path: String,
    /// Query parameters, with percent-encoded values.
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub body: Bytes,
    /// Time after which no first attempt is sent, since its response could miss the deadline.
    pub queued_max: Option<Duration>,
    pub deadline: Option<Duration>,
    pub patience: Option<Duration>,
    pub idempotency_key: Option<String>,
    /// Whether the client made the idempotency key, so that the caller does not rely on it.
    pub is_key_automatic: bool,
    /// Whether a change without an idempotency key has the same effect if it is repeated.
    pub repeatable: bool,
    /// Whether the change must not be a part of a batch.
    pub alone: bool,
    /// Whether the absence of the key is a valid result.
    pub absent_is_answer: bool,
    /// Whether the change was applied as a part of an earlier batch.
    pub earlier: Applied,
    /// Set if a request before this call may have been applied under the same idempotency key.
    pub in_doubt_since: Option<SendTime>,
    /// For a batch: the endpoint that leads the shards of its parts.
    pub leader: Option<usize>,
}

impl Outgoing {
    pub fn new(keyspace: &str, class: Class, method: Method, path: String) -> Outgoing {
        Outgoing {
            keyspace: keyspace.to_owned(),
            class,
            method,
            path,
            query: Vec::new(),
            headers: Vec::new(),
            body: Bytes::new(),
            queued_max: None,
            deadline: None,
            patience: None,
            idempotency_key: None,
            is_key_automatic: false,
            repeatable: false,
            alone: false,
            absent_is_answer: false,
            earlier: Applied::NotApplied,
            in_doubt_since: None,
            leader: None,
        }
    }

    /// Sets a JSON document as the body.
    pub fn json(self, document: &impl Serialize) -> Outgoing {
        self.json_bytes(serde_json::to_vec(document).expect("a request is plain data").into())
    }

    /// Sets the text of a JSON document as the body.
    pub fn json_bytes(self, body: Bytes) -> Outgoing {
        let mut outgoing = Outgoing { body, ..self };
        outgoing.headers.push((header::CONTENT_TYPE, HeaderValue::from_static("application/json")));
        outgoing
    }

    /// Sets a query parameter, and replaces an earlier value.
    pub fn ask(&mut self, name: &'static str, value: impl AsRef<[u8]>) {
        self.omit(name);
        self.query.push((name, encode(value.as_ref())));
    }

    /// Removes a query parameter.
    pub fn omit(&mut self, name: &str) {
        self.query.retain(|(other, _)| *other != name);
    }

    /// Extends each attempt, and the default deadline, by the time for which the node waits for records.
    pub fn allow_wait(&mut self, wait: Duration, default_deadline: Duration) {
        let wait = wait.min(WAIT_MAX);
        self.patience = Some(wait + RESPONSE_MAX);
        self.deadline.get_or_insert(default_deadline.saturating_add(wait));
    }

    /// Whether and when the request may be sent again.
    pub fn repeat(&self) -> Repeat {
        match self.class {
            Class::Read => Repeat::Read,
            Class::Consume if self.method == Method::GET => Repeat::Read,
            _ if self.repeatable || self.idempotency_key.is_some() => Repeat::Keyed,
            _ => Repeat::Once,
        }
    }

    /// Whether the request has an idempotency key, which the caller may have put among the headers.
    pub fn is_keyed(&self) -> bool {
        self.idempotency_key.is_some() || self.headers.iter().any(|(name, _)| name == IDEMPOTENCY_HEADER)
    }

    /// Path and query.
    pub fn address(&self) -> String {
        let query: Vec<String> = self.query.iter().map(|(name, value)| format!("{name}={value}")).collect();
        if query.is_empty() { self.path.clone() } else { format!("{}?{}", self.path, query.join("&")) }
    }

    /// The request, with each of the client's headers that the call does not set itself.
    pub fn request_with(&self, of_client: Vec<(HeaderName, HeaderValue)>) -> Request {
        let mut request = self.request();
        let is_free = |name: &HeaderName| self.headers.iter().all(|(own, _)| own != name);
        request.headers.extend(of_client.into_iter().filter(|(name, _)| is_free(name)));
        request
    }

    pub fn request(&self) -> Request {
        let mut headers = self.headers.clone();
        if let Some(key) = &self.idempotency_key {
            let quoted = format!("\"{}\"", key.replace('\\', "\\\\").replace('"', "\\\""));
            // An invalid idempotency key was rejected earlier: see `WriteCall::idempotency_key`.
            headers.extend(HeaderValue::try_from(quoted).ok().map(|value| (IDEMPOTENCY_HEADER, value)));
        }
        Request { method: self.method.clone(), path: self.address(), headers, body: self.body.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::encode;

    #[test]
    fn a_key_is_one_segment() {
        assert_eq!(encode(b"a/b c%\0\xff"), "a%2Fb%20c%25%00%FF");
        assert_eq!(encode(b".."), "..");
    }
}
