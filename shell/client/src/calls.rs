//! Calls as values: a read or a write is built first, and sent when it is awaited.

use std::{fmt, future::IntoFuture, pin::Pin, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};

use crate::{
    Applied, Client, Deleted, Error, Page, Response, Written,
    api::limits::RANGE_ITEMS_MAX,
    client::Answer,
    many::list_in_pages,
    outgoing::Outgoing,
    provisional::{Accepted, Reconcile, undecided_write},
    wire::{AttemptError, Endpoint, Reply},
};

/// Function that parses a response. The error is for people.
pub(crate) type Parser<T> = fn(&Answer) -> Result<T, String>;
pub(crate) type CallFuture<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;
/// Function that reads up to a number of items in several requests.
type PageJoiner<T> = fn(Client, Outgoing, u32) -> CallFuture<T>;
/// A future that is compiled once, in this crate. The body of an `async fn` is compiled in each crate that awaits it.
pub(crate) type Erased<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// Consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// Linearizable: the read includes every write that was acknowledged before it began.
    Strong,
    /// At least everything that this client has seen.
    Causal,
    /// At most this stale, or rejected.
    Bounded(Duration),
    /// The data of the node that serves the read, of any staleness.
    Eventual,
}

impl fmt::Display for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Read::Strong => f.write_str("strong"),
            Read::Causal => f.write_str("causal"),
            Read::Bounded(age) => write!(f, "bounded({}ms)", age.as_millis()),
            Read::Eventual => f.write_str("eventual"),
        }
    }
}

/// Condition for the acknowledgement of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// None: the acknowledgement is immediate. The write may be lost, and is not sent again.
    None,
    /// The write is on the leader's disk. A failover may lose it, and the cluster then lists it as lost.
    Leader,
    /// The write is on the disks of a majority.
    Quorum,
    /// The write is on every replica's disk.
    All,
}

impl Ack {
    fn name(self) -> &'static str {
        match self {
            Ack::None => "none",
            Ack::Leader => "leader",
            Ack::Quorum => "quorum",
            Ack::All => "all",
        }
    }
}

/// Condition of a change, on a key's last change or on a contract's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The key or keyspace does not exist.
    Absent,
    /// The key or keyspace exists.
    Exists,
    /// The key's last change has this revision, or the contract has this version.
    Matches(u64),
}

/// A read, which is sent when it is awaited. Its consistency level is that of the keyspace's contract, or the one
/// set with [`read`](ReadCall::read).
#[must_use = "nothing is sent before it is awaited"]
pub struct ReadCall<T> {
    pub(crate) client: Client,
    pub(crate) outgoing: Outgoing,
    parse: Parser<T>,
    coalesce: bool,
    /// Set if the limit exceeds that of one request.
    long_limit: Option<(u32, PageJoiner<T>)>,
}

impl<T> ReadCall<T> {
    pub(crate) fn new(client: Client, outgoing: Outgoing, parse: Parser<T>) -> ReadCall<T> {
        ReadCall { client, outgoing, parse, coalesce: false, long_limit: None }
    }

    /// Sets the consistency level.
    pub fn read(mut self, read: Read) -> ReadCall<T> {
        self.outgoing.ask("read", read.to_string());
        self
    }

    /// Reads the data at this revision of the keyspace.
    pub fn at_revision(mut self, revision: u64) -> ReadCall<T> {
        self.outgoing.ask("revision", revision.to_string());
        self
    }

    /// Sets the time limit of the call with all its attempts.
    pub fn deadline(mut self, deadline: Duration) -> ReadCall<T> {
        self.outgoing.deadline = Some(deadline);
        self
    }

    /// Shares one request with identical concurrent reads of this client. A strong read only shares a request that
    /// was sent after it was made, so it may first wait for another one to end. This is useful for keys that many
    /// callers read at once.
    pub fn coalesced(self) -> ReadCall<T> {
        // Reads with a body can differ although their addresses are equal.
        ReadCall { coalesce: self.outgoing.method == Method::GET, ..self }
    }

    /// Sets a query parameter of the HTTP API that has no method, or whose value the node should validate.
    pub fn parameter(mut self, name: &'static str, value: impl AsRef<[u8]>) -> ReadCall<T> {
        self.outgoing.ask(name, value);
        self
    }

    /// Adds a header of the HTTP API. It replaces the client's own session token or trace.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> ReadCall<T> {
        self.outgoing.headers.push((name, value));
        self
    }

    /// Sends the read in a request of its own, and returns the result with its response.
    ///
    /// # Errors
    /// As for an awaited read. A key that does not exist is the error [`Code::KeyNotFound`](crate::Code::KeyNotFound).
    pub async fn response(self) -> Result<Response<T>, Error> {
        self.client.response(&self.outgoing, self.parse).await
    }

    /// Sends the read to one node, once, and waits for at most `wait`.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn response_of(self, endpoint: &Endpoint, wait: Duration) -> Result<Response<T>, AttemptError> {
        self.client.response_of(endpoint, &self.outgoing, self.parse, wait).await
    }
}

impl ReadCall<Page> {
    /// Sets the maximum number of keys in the page, from 1. More than 1,000 take several requests, so the call must be
    /// awaited, and has no single [response](ReadCall::response).
    pub fn limit(mut self, limit: u32) -> ReadCall<Page> {
        self.outgoing.ask("limit", limit.to_string());
        self.long_limit = if limit > RANGE_ITEMS_MAX { Some((limit, list_in_pages)) } else { None };
        self
    }

    /// Omits the keys below this key.
    pub fn start(self, key: impl AsRef<[u8]>) -> ReadCall<Page> {
        self.parameter("start", key)
    }

    /// Omits this key and all higher keys.
    pub fn end(self, key: impl AsRef<[u8]>) -> ReadCall<Page> {
        self.parameter("end", key)
    }

    /// Begins with the highest key. Later pages need this too.
    pub fn descending(self) -> ReadCall<Page> {
        self.parameter("descending", "true")
    }

    /// Groups the keys that contain `delimiter` after the prefix into the page's `folders`.
    pub fn delimiter(self, delimiter: impl AsRef<[u8]>) -> ReadCall<Page> {
        self.parameter("delimiter", delimiter)
    }

    /// Omits the values.
    pub fn without_values(mut self) -> ReadCall<Page> {
        self.outgoing.ask("values", "false");
        self
    }

    /// Continues the listing at a previous page's `next`. In a Raft keyspace, the page shows the moment of the first
    /// page, or the call fails with [`Code::Compacted`](crate::Code::Compacted).
    pub fn after(mut self, next: &str) -> ReadCall<Page> {
        self.outgoing.ask("cursor", next);
        self.outgoing.omit("snapshot");
        self
    }

    /// Reads the keys at the `position` of an earlier page, so that all pages show the same state.
    pub fn at(mut self, position: &str) -> ReadCall<Page> {
        self.outgoing.omit("snapshot");
        self.parameter("at", position)
    }

    /// Makes a strong list's `position` one instant for the whole prefix, and not only for this page. That is the
    /// default for a first page, unless the client is [explicit](Client::explicit).
    pub fn snapshot(self) -> ReadCall<Page> {
        self.parameter("snapshot", "true")
    }

    /// Requests a `position` without the [snapshot](ReadCall::snapshot), which can briefly pause writes to the prefix
    /// in several shards.
    pub fn without_snapshot(self) -> ReadCall<Page> {
        self.parameter("snapshot", "false")
    }
}

pub(crate) fn check_idempotency_key(key: &str) -> Result<(), Error> {
    if key.is_empty() || key.len() > 255 || !key.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        let next_step = "make it 1 to 255 printable ASCII characters, such as a UUID";
        return Err(Error::invalid("this cannot be an idempotency key", next_step));
    }
    Ok(())
}

fn known_response<T>(reply: &Reply, parse: Parser<T>) -> Result<Response<T>, Error> {
    Response::parse(reply, parse, 0).map_err(|error| Error::misread(Applied::NotApplied, error))
}

impl<T: Send + 'static> IntoFuture for ReadCall<T> {
    type Output = Result<T, Error>;
    type IntoFuture = CallFuture<T>;

    fn into_future(self) -> CallFuture<T> {
        let ReadCall { client, outgoing, parse, coalesce, long_limit } = self;
        if let Some((limit, join_pages)) = long_limit {
            return join_pages(client, outgoing, limit);
        }
        Box::pin(async move {
            let answer = if coalesce {
                client.call_coalesced(&outgoing).await?
            } else {
                client.call(&outgoing).await?
            };
            parse(&answer).map_err(|error| Error::misread(Applied::NotApplied, error))
        })
    }
}

/// A write, which is sent when it is awaited. It has its own idempotency key, so it can be sent again, and is
/// applied once.
///
/// A write that a degraded node accepts fails with [`Code::Provisional`](crate::Code::Provisional), unless it is sent
/// with [`or_provisional`](WriteCall::or_provisional). A write that names its [`ack`](WriteCall::ack) or a condition is
/// never provisional.
#[must_use = "nothing is sent before it is awaited"]
pub struct WriteCall<T> {
    client: Client,
    pub(crate) outgoing: Outgoing,
    parse: Parser<T>,
    /// An error in the call's arguments, which is returned when the call is awaited.
    refused: Option<Error>,
    /// The response of a write that changes nothing, and is therefore not sent.
    known: Option<Box<Reply>>,
}

impl<T> WriteCall<T> {
    pub(crate) fn new(client: Client, outgoing: Outgoing, parse: Parser<T>) -> WriteCall<T> {
        WriteCall { client, outgoing, parse, refused: None, known: None }
    }

    /// Lets the call succeed with this JSON document, instead of being sent.
    pub(crate) fn skip(self, document: &serde_json::Value) -> WriteCall<T> {
        let reply =
            Reply { status: StatusCode::OK, headers: HeaderMap::new(), body: document.to_string().into() };
        WriteCall { known: Some(Box::new(reply)), ..self }
    }

    /// Lets the call fail with this error, instead of being sent.
    pub(crate) fn refuse(self, error: Error) -> WriteCall<T> {
        WriteCall { refused: Some(error), ..self }
    }

    /// Sets the idempotency key, 1 to 255 printable ASCII characters. Use it if the same call may be repeated after
    /// this process has ended.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> WriteCall<T> {
        let key = key.into();
        self.refused = self.refused.or(check_idempotency_key(&key).err());
        (self.outgoing.idempotency_key, self.outgoing.is_key_automatic) = (Some(key), false);
        self
    }

    /// Sets the condition for the acknowledgement. With [`Ack::None`] and [`Ack::Leader`] the write has no automatic
    /// idempotency key, and is not sent again once a node may have received it. A key that you have already set stays,
    /// and makes the write wait for a majority.
    pub fn ack(mut self, ack: Ack) -> WriteCall<T> {
        let is_early = matches!(ack, Ack::None | Ack::Leader);
        let has_own_key = self.outgoing.idempotency_key.is_some() && !self.outgoing.is_key_automatic;
        self.outgoing.ask("ack", if is_early && has_own_key { Ack::Quorum } else { ack }.name());
        if is_early && !has_own_key {
            (self.outgoing.idempotency_key, self.outgoing.is_key_automatic) = (None, false);
        }
        self
    }

    /// Sets the time limit of the call with all its attempts.
    pub fn deadline(mut self, deadline: Duration) -> WriteCall<T> {
        self.outgoing.deadline = Some(deadline);
        self
    }

    /// Sets the rule that applies if the write becomes provisional, and the majority changes its key meanwhile.
    pub fn reconcile(mut self, rule: Reconcile) -> WriteCall<T> {
        self.outgoing.ask("reconcile", rule.name());
        self
    }

    /// Sends the write, and returns a provisional acceptance as a result instead of an error.
    ///
    /// # Errors
    /// If the write is rejected, or no node responds.
    pub async fn or_provisional(self) -> Result<Accepted<T>, Error> {
        let WriteCall { client, mut outgoing, parse, refused, known } = self;
        if let Some(error) = refused {
            return Err(error);
        }
        if let Some(reply) = known {
            return known_response(&reply, parse)
                .map(|response| Accepted::Acknowledged(response.into_result()));
        }
        outgoing.trace_records();
        let began = client.now();
        let answer = match client.write(&outgoing).await {
            Ok(answer) => answer,
            Err(error) => client.call(&client.fallback(outgoing, began, error)?).await?,
        };
        match undecided_write(&answer).map_err(|error| Error::misread(Applied::Unknown, error))? {
            Some((write, receipt)) => {
                Ok(Accepted::Provisional { write, preview: parse(&answer).ok(), receipt: Box::new(receipt) })
            }
            // A success means that the write was applied, even if its response has an unknown format.
            None => parse(&answer)
                .map(Accepted::Acknowledged)
                .map_err(|error| Error::misread(Applied::Applied, error)),
        }
    }

    /// Applies the write only if this condition holds. Otherwise the call fails with
    /// [`Code::Conflict`](crate::Code::Conflict).
    pub fn only_if(self, condition: Condition) -> WriteCall<T> {
        let any = HeaderValue::from_static("*");
        match condition {
            Condition::Absent => self.header(header::IF_NONE_MATCH, any),
            Condition::Exists => self.header(header::IF_MATCH, any),
            Condition::Matches(number) => {
                let tag = HeaderValue::try_from(format!("\"{number}\"")).expect("digits and quotes");
                self.header(header::IF_MATCH, tag)
            }
        }
    }

    /// Declares that a repetition of the write is harmless. The write is then sent again after an unknown outcome,
    /// even without an idempotency key.
    pub fn repeatable(mut self) -> WriteCall<T> {
        self.outgoing.repeatable = true;
        self
    }

    /// Sets a query parameter of the HTTP API that has no method, or whose value the node should validate.
    pub fn parameter(mut self, name: &'static str, value: impl AsRef<[u8]>) -> WriteCall<T> {
        self.outgoing.ask(name, value);
        self
    }

    /// Adds a header of the HTTP API. It replaces the client's own session token or trace.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> WriteCall<T> {
        self.outgoing.headers.push((name, value));
        self
    }

    /// Sends the write in a request of its own, and returns the result with its response. A provisional write is no
    /// error here, so check [`Response::provisional`].
    ///
    /// # Errors
    /// If the write is rejected, or no node responds.
    pub async fn response(mut self) -> Result<Response<T>, Error> {
        if let Some(error) = self.refused {
            return Err(error);
        }
        if let Some(reply) = self.known {
            return known_response(&reply, self.parse);
        }
        self.outgoing.trace_records();
        let (client, began) = (&self.client, self.client.now());
        match client.response(&self.outgoing, self.parse).await {
            Ok(response) => Ok(response),
            Err(error) => client.response(&client.fallback(self.outgoing, began, error)?, self.parse).await,
        }
    }

    /// Sends the write to one node, once, and waits for at most `wait`.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn response_of(self, endpoint: &Endpoint, wait: Duration) -> Result<Response<T>, AttemptError> {
        if let Some(error) = self.refused {
            return Err(AttemptError::Unsendable { reason: error.detail().to_owned() });
        }
        self.client.response_of(endpoint, &self.outgoing, self.parse, wait).await
    }

    fn on_condition(self, revision: u64) -> WriteCall<T> {
        self.only_if(if revision > 0 { Condition::Matches(revision) } else { Condition::Absent })
    }
}

impl WriteCall<Written> {
    /// Writes only if the key's last change has this revision; 0: only if the key does not exist. Otherwise the
    /// call fails with [`Code::Conflict`](crate::Code::Conflict).
    pub fn if_revision(self, revision: u64) -> WriteCall<Written> {
        self.on_condition(revision)
    }

    /// Removes the key after this time, unless a later put replaces it.
    pub fn ttl(self, ttl: Duration) -> WriteCall<Written> {
        self.parameter("ttl_ms", ttl.as_millis().to_string())
    }

    /// Keeps the key's expiry or lease.
    pub fn keep_ttl(self) -> WriteCall<Written> {
        self.parameter("keep_ttl", "true")
    }

    /// Binds the key to this [lease](crate::Lease). The key is removed when the lease ends.
    pub fn lease(mut self, id: &str) -> WriteCall<Written> {
        self.outgoing.ask("lease", id);
        self
    }
}

impl WriteCall<Deleted> {
    /// Deletes only if the key's last change has this revision. Otherwise the call fails with
    /// [`Code::Conflict`](crate::Code::Conflict).
    pub fn if_revision(self, revision: u64) -> WriteCall<Deleted> {
        self.on_condition(revision)
    }
}

impl<T: Send + 'static> IntoFuture for WriteCall<T> {
    type Output = Result<T, Error>;
    type IntoFuture = CallFuture<T>;

    fn into_future(self) -> CallFuture<T> {
        Box::pin(async move {
            let key = self.outgoing.idempotency_key.clone();
            match self.or_provisional().await? {
                Accepted::Acknowledged(result) => Ok(result),
                Accepted::Provisional { write, receipt, .. } => {
                    Err(Error::of_provisional(write, *receipt, key))
                }
            }
        })
    }
}
