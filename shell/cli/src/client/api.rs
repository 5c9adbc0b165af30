//! The HTTP API as functions: keys, values, pages and status. See `docs/reference/http-api.md`.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
pub use quorate::wire::encode;
use serde::Deserialize;
use types::{
    LeaseId, SessionToken,
    contract::{Ack, Copies, Read},
};

use super::{
    Client, Endpoint, Repeat, Request,
    answer::{Answer, AttemptError, CallError},
    undegraded::Undegraded,
};

/// Condition of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// No condition.
    Always,
    /// The key does not exist.
    Absent,
    /// The key's last change has this revision.
    Revision(u64),
}

impl Condition {
    /// The condition of a command's flags.
    pub fn of(if_revision: Option<u64>, if_absent: bool) -> Condition {
        match if_revision {
            _ if if_absent => Condition::Absent,
            Some(revision) => Condition::Revision(revision),
            None => Condition::Always,
        }
    }

    fn headers(self) -> Vec<(HeaderName, HeaderValue)> {
        match self {
            Condition::Always => Vec::new(),
            Condition::Absent => vec![(header::IF_NONE_MATCH, HeaderValue::from_static("*"))],
            Condition::Revision(revision) => {
                let value = HeaderValue::try_from(format!("\"{revision}\"")).expect("digits and quotes");
                vec![(header::IF_MATCH, value)]
            }
        }
    }
}

/// One item of a page.
#[derive(Clone, Debug)]
pub struct ListedItem {
    /// The key's bytes.
    pub key: Bytes,
    /// The value's bytes, if values were requested.
    pub value: Option<Bytes>,
    /// The item as the node sent it.
    pub json: serde_json::Value,
}

/// One page of a listing.
#[derive(Clone, Debug)]
pub struct Page {
    /// Items in key order.
    pub items: Vec<ListedItem>,
    /// Position of the next page; `None` after the last.
    pub next: Option<String>,
    /// The receipt, as JSON.
    pub receipt: serde_json::Value,
}

/// Request for a page.
#[derive(Clone, Copy, Debug)]
pub struct PageRequest<'a> {
    /// Prefix of the keys.
    pub prefix: &'a [u8],
    /// Maximum number of items.
    pub limit: u32,
    /// The `next` of the previous page.
    pub cursor: Option<&'a str>,
    /// Whether values are requested.
    pub values: bool,
}

/// One keyspace of a cluster.
#[derive(Clone)]
pub struct Keyspace {
    client: Client,
    path: String,
    idempotency_key: Option<HeaderValue>,
    session: Option<HeaderValue>,
    fence: Option<HeaderValue>,
    /// Query parameters that deviate from the contract.
    asked: Vec<String>,
    undegraded: Option<Undegraded>,
}

impl Keyspace {
    /// The keyspace with this name.
    pub fn new(client: Client, name: &str) -> Keyspace {
        let path = format!("/v1/keyspaces/{}", encode(name.as_bytes()));
        Keyspace {
            client,
            path,
            idempotency_key: None,
            session: None,
            fence: None,
            asked: Vec::new(),
            undegraded: None,
        }
    }

    /// The keyspace, with this idempotency key for its changes. It must be used for a single change.
    pub fn under_key(self, key: &str) -> Keyspace {
        let quoted = format!("\"{}\"", key.replace('\\', "\\\\").replace('"', "\\\""));
        let idempotency_key = HeaderValue::try_from(quoted).ok();
        Keyspace { idempotency_key, ..self }
    }

    /// The keyspace, with this session token.
    pub fn in_session(self, session: Option<&SessionToken>) -> Keyspace {
        let session = session.and_then(|session| HeaderValue::try_from(session.to_string()).ok());
        Keyspace { session, ..self }
    }

    /// The keyspace, whose changes are applied only while a lock is held.
    pub fn fenced(self, fence: Option<&str>) -> Keyspace {
        let fence = fence.and_then(|fence| HeaderValue::from_str(fence).ok());
        Keyspace { fence, ..self }
    }

    /// The keyspace, whose puts bind their keys to this lease.
    pub fn leased(mut self, lease: Option<LeaseId>) -> Keyspace {
        self.asked.extend(lease.map(|lease| format!("lease={lease}")));
        self
    }

    /// The keyspace, with this consistency level for reads.
    pub fn reading(mut self, read: Option<Read>) -> Keyspace {
        self.asked.extend(read.map(|read| format!("read={}", encode(read.to_string().as_bytes()))));
        self
    }

    /// The keyspace, whose reads merge this many replicas.
    pub fn with_copies(mut self, copies: Option<Copies>) -> Keyspace {
        self.asked.extend(copies.map(|copies| format!("copies={copies}")));
        self
    }

    /// The keyspace, with its reads at this revision.
    pub fn at(mut self, revision: Option<u64>) -> Keyspace {
        self.asked.extend(revision.map(|revision| format!("revision={revision}")));
        self
    }

    /// The keyspace, with this condition for acknowledgements.
    pub fn acknowledging(mut self, ack: Option<Ack>) -> Keyspace {
        self.asked.extend(ack.map(|ack| format!("ack={ack}")));
        self
    }

    /// The keyspace, with this rule for its provisional writes.
    pub fn reconciling(mut self, rule: Option<&str>) -> Keyspace {
        self.asked.extend(rule.map(|rule| format!("reconcile={rule}")));
        self
    }

    /// The keyspace, whose requests get the levels of its contract or fail, even if the contract allows degrading.
    pub fn undegraded(self) -> Keyspace {
        Keyspace { undegraded: Some(Undegraded::default()), ..self }
    }

    /// The underlying client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Writes a value.
    ///
    /// # Errors
    /// See [`CallError`]; `maybe_applied` says whether the write may have been applied.
    pub async fn put(
        &self,
        key: &[u8],
        value: Bytes,
        condition: Condition,
        repeat: Repeat,
    ) -> Result<Answer, CallError> {
        self.change(Method::PUT, key, condition, value, repeat).await
    }

    /// Reads a value.
    ///
    /// # Errors
    /// See [`CallError`]; a missing key is the problem `KEY_NOT_FOUND`.
    pub async fn get(&self, key: &[u8]) -> Result<Answer, CallError> {
        self.read(self.key_path(key)).await
    }

    /// Deletes a key.
    ///
    /// # Errors
    /// See [`CallError`]; a missing key is the problem `KEY_NOT_FOUND`.
    pub async fn delete(
        &self,
        key: &[u8],
        condition: Condition,
        repeat: Repeat,
    ) -> Result<Answer, CallError> {
        self.change(Method::DELETE, key, condition, Bytes::new(), repeat).await
    }

    /// Deletes a key that only the caller writes. It is a success if the key does not exist.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn remove(&self, key: &[u8]) -> Result<(), CallError> {
        match self.delete(key, Condition::Always, Repeat::Keyed).await {
            Err(error) if error.code() != Some("KEY_NOT_FOUND") => Err(error),
            _ => Ok(()),
        }
    }

    /// Runs a transaction from a JSON document.
    ///
    /// # Errors
    /// See [`CallError`]; `maybe_applied` says whether it may have been applied.
    pub async fn txn(&self, document: Bytes, repeat: Repeat) -> Result<Answer, CallError> {
        self.post("txn", document, repeat).await
    }

    /// Posts a JSON document to a path below the keyspace's own.
    ///
    /// # Errors
    /// See [`CallError`]; `maybe_applied` says whether it may have been applied.
    pub async fn post(&self, what: &str, document: Bytes, repeat: Repeat) -> Result<Answer, CallError> {
        let path = format!("{}/{what}{}", self.path, self.query());
        let mut headers = vec![(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        headers.extend(self.key_header());
        headers.extend(self.session_header());
        headers.extend(self.fence_header());
        self.call(Request { method: Method::POST, path, headers, body: document }, repeat).await
    }

    /// Changes a typed value with the operations in a JSON document.
    ///
    /// # Errors
    /// See [`CallError`]; `maybe_applied` says whether it may have been applied.
    pub async fn operate(
        &self,
        key: &[u8],
        document: Bytes,
        condition: Condition,
        repeat: Repeat,
    ) -> Result<Answer, CallError> {
        let mut headers = vec![(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        headers.extend(condition.headers());
        headers.extend(self.key_header());
        headers.extend(self.session_header());
        headers.extend(self.fence_header());
        let path = format!("{}{}", self.value_path(key), self.query());
        self.call(Request { method: Method::POST, path, headers, body: document }, repeat).await
    }

    /// Reads a typed value, or the part that the query selects.
    ///
    /// # Errors
    /// See [`CallError`]; a missing key is the problem `KEY_NOT_FOUND`.
    pub async fn value(&self, key: &[u8], part: &str) -> Result<Answer, CallError> {
        let mut path = format!("{}?{part}", self.value_path(key));
        self.asked.iter().for_each(|asked| path += &format!("&{asked}"));
        self.read(path).await
    }

    fn value_path(&self, key: &[u8]) -> String {
        format!("{}/values/{}", self.path, encode(key))
    }

    /// Reads one page of a listing.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn page(&self, request: PageRequest<'_>) -> Result<Page, CallError> {
        let mut path =
            format!("{}/keys?prefix={}&limit={}", self.path, encode(request.prefix), request.limit);
        if request.values {
            path += "&values=true";
        }
        if let Some(cursor) = request.cursor {
            path += &format!("&cursor={}", encode(cursor.as_bytes()));
        }
        self.asked.iter().for_each(|asked| path += &format!("&{asked}"));
        let answer = self.read(path).await?;
        parse_page(&answer.body).ok_or_else(|| self.foreign(answer.attempts))
    }

    async fn call(&self, request: Request, repeat: Repeat) -> Result<Answer, CallError> {
        match &self.undegraded {
            Some(undegraded) => undegraded.call(&self.client, &self.path, request, repeat).await,
            None => self.client.call(&request, repeat).await,
        }
    }

    async fn read(&self, path: String) -> Result<Answer, CallError> {
        let headers = self.session_header().into_iter().collect();
        self.call(Request { method: Method::GET, path, headers, body: Bytes::new() }, Repeat::Read).await
    }

    async fn change(
        &self,
        method: Method,
        key: &[u8],
        condition: Condition,
        body: Bytes,
        repeat: Repeat,
    ) -> Result<Answer, CallError> {
        let mut headers = condition.headers();
        headers.extend(self.key_header());
        headers.extend(self.session_header());
        headers.extend(self.fence_header());
        self.call(Request { method, path: self.key_path(key), headers, body }, repeat).await
    }

    fn key_path(&self, key: &[u8]) -> String {
        format!("{}/keys/{}{}", self.path, encode(key), self.query())
    }

    fn key_header(&self) -> Option<(HeaderName, HeaderValue)> {
        Some((HeaderName::from_static("idempotency-key"), self.idempotency_key.clone()?))
    }

    fn session_header(&self) -> Option<(HeaderName, HeaderValue)> {
        Some((super::answer::SESSION, self.session.clone()?))
    }

    fn fence_header(&self) -> Option<(HeaderName, HeaderValue)> {
        Some((HeaderName::from_static("quorate-fence"), self.fence.clone()?))
    }

    fn query(&self) -> String {
        if self.asked.is_empty() { String::new() } else { format!("?{}", self.asked.join("&")) }
    }

    fn foreign(&self, attempts: u32) -> CallError {
        CallError {
            error: AttemptError::Foreign { status: StatusCode::OK.as_u16() },
            endpoint: self.client.endpoints()[0].clone(),
            attempts,
            maybe_applied: false,
            repeat: Repeat::Read,
        }
    }
}

/// Time limit of a node's status.
const STATUS_WAIT: Duration = Duration::from_millis(1_500);

/// Requests a node's status, once.
///
/// # Errors
/// See [`CallError`].
pub async fn status_once(client: &Client, endpoint: &Endpoint) -> Result<serde_json::Value, CallError> {
    let (method, path) = (Method::GET, "/v1/status".to_owned());
    let request = Request { method, path, headers: Vec::new(), body: Bytes::new() };
    let answer = client.attempt(endpoint, &request, STATUS_WAIT).await;
    let status = answer.and_then(|answer| {
        serde_json::from_slice(&answer.body)
            .map_err(|_| AttemptError::Foreign { status: StatusCode::OK.as_u16() })
    });
    status.map_err(|error| CallError {
        error,
        endpoint: endpoint.clone(),
        attempts: 1,
        maybe_applied: false,
        repeat: Repeat::Read,
    })
}

fn parse_page(body: &[u8]) -> Option<Page> {
    #[derive(Deserialize)]
    struct Wire {
        items: Vec<serde_json::Value>,
        next: Option<String>,
        #[serde(default)]
        receipt: serde_json::Value,
    }
    let wire: Wire = serde_json::from_slice(body).ok()?;
    let items = wire.items.into_iter().map(|json| {
        let key = decode(json.get("key_base64")?)?;
        let value = match json.get("value_base64") {
            None | Some(serde_json::Value::Null) => None,
            Some(value) => Some(decode(value)?),
        };
        Some(ListedItem { key, value, json })
    });
    Some(Page { items: items.collect::<Option<_>>()?, next: wire.next, receipt: wire.receipt })
}

fn decode(value: &serde_json::Value) -> Option<Bytes> {
    BASE64_STANDARD.decode(value.as_str()?).ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_parsed_or_refused_as_a_whole() {
        let page = br#"{"items":[{"key":"a","key_base64":"YQ==","value_base64":"/w=="}],"next":"c"}"#;
        let page = parse_page(page).expect("well formed");
        assert_eq!((&page.items[0].key[..], page.items[0].value.as_deref()), (&b"a"[..], Some(&b"\xff"[..])));
        assert_eq!(page.next.as_deref(), Some("c"));
        assert!(parse_page(br#"{"items":[{"key_base64":"?"}],"next":null}"#).is_none());
        assert!(parse_page(b"<html>").is_none());
    }

    #[test]
    fn conditions_become_the_headers_of_rfc_9110() {
        assert!(Condition::Always.headers().is_empty());
        assert_eq!(Condition::Revision(7).headers()[0].1, "\"7\"");
        assert_eq!(Condition::Absent.headers(), [(header::IF_NONE_MATCH, HeaderValue::from_static("*"))]);
    }
}
