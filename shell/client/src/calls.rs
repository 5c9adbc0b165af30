//! Calls as values: a read or a write is built first, and sent when it is awaited.

use std::{fmt, future::IntoFuture, pin::Pin, time::Duration};

use http::{HeaderValue, header};

use crate::{
    Applied, Client, Deleted, Error, Page, Written,
    client::Answer,
    outgoing::Outgoing,
    provisional::{Accepted, Provisional, Reconcile},
};

/// Function that parses a response. The error is for people.
pub(crate) type Parser<T> = fn(&Answer) -> Result<T, String>;
pub(crate) type CallFuture<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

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

/// A read, which is sent when it is awaited. Its consistency level is that of the keyspace's contract, or the one
/// set with [`read`](ReadCall::read).
#[must_use = "nothing is sent before it is awaited"]
pub struct ReadCall<T> {
    pub(crate) client: Client,
    pub(crate) outgoing: Outgoing,
    parse: Parser<T>,
    coalesce: bool,
}

impl<T> ReadCall<T> {
    pub(crate) fn new(client: Client, outgoing: Outgoing, parse: Parser<T>) -> ReadCall<T> {
        ReadCall { client, outgoing, parse, coalesce: false }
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
        ReadCall { coalesce: true, ..self }
    }
}

impl ReadCall<Page> {
    /// Sets the maximum number of keys in the page, 1 to 1000.
    pub fn limit(mut self, limit: u32) -> ReadCall<Page> {
        self.outgoing.ask("limit", limit.to_string());
        self
    }

    /// Omits the values.
    pub fn without_values(mut self) -> ReadCall<Page> {
        self.outgoing.ask("values", "false");
        self
    }

    /// Continues the listing at the position in a previous page's `next`.
    pub fn after(mut self, next: &str) -> ReadCall<Page> {
        self.outgoing.ask("cursor", next);
        self
    }
}

impl<T: Send + 'static> IntoFuture for ReadCall<T> {
    type Output = Result<T, Error>;
    type IntoFuture = CallFuture<T>;

    fn into_future(self) -> CallFuture<T> {
        let ReadCall { client, outgoing, parse, coalesce } = self;
        Box::pin(async move {
            let answer =
                if coalesce { client.call_coalesced(&outgoing).await } else { client.call(&outgoing).await };
            parse(&answer?).map_err(|error| Error::misread(Applied::NotApplied, error))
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
    outgoing: Outgoing,
    parse: Parser<T>,
    /// An error in the call's arguments, which is returned when the call is awaited.
    refused: Option<Error>,
}

impl<T> WriteCall<T> {
    pub(crate) fn new(client: Client, outgoing: Outgoing, parse: Parser<T>) -> WriteCall<T> {
        WriteCall { client, outgoing, parse, refused: None }
    }

    /// Sets the idempotency key, 1 to 255 printable ASCII characters. Use it if the same call may be repeated after
    /// this process has ended.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> WriteCall<T> {
        let key = key.into();
        if key.is_empty() || key.len() > 255 || !key.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            let next_step = "make it 1 to 255 printable ASCII characters, such as a UUID";
            self.refused = Some(Error::invalid("this cannot be an idempotency key", next_step));
        }
        self.outgoing.idempotency_key = Some(key);
        self
    }

    /// Sets the condition for the acknowledgement. With [`Ack::None`] and [`Ack::Leader`] the write has no
    /// idempotency key, and is not sent again once a node may have received it.
    pub fn ack(mut self, ack: Ack) -> WriteCall<T> {
        self.outgoing.ask("ack", ack.name());
        if matches!(ack, Ack::None | Ack::Leader) {
            self.outgoing.idempotency_key = None;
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
        let WriteCall { client, outgoing, parse, refused } = self;
        if let Some(error) = refused {
            return Err(error);
        }
        let answer = client.write(outgoing).await?;
        match Provisional::of(&answer).map_err(|error| Error::misread(Applied::Unknown, error))? {
            Some((write, receipt)) => {
                Ok(Accepted::Provisional { write, preview: parse(&answer).ok(), receipt: Box::new(receipt) })
            }
            // A success means that the write was applied, even if its response has an unknown format.
            None => parse(&answer)
                .map(Accepted::Acknowledged)
                .map_err(|error| Error::misread(Applied::Applied, error)),
        }
    }

    fn on_condition(mut self, revision: u64) -> WriteCall<T> {
        if revision > 0 {
            return self.if_match(revision);
        }
        self.outgoing.headers.push((header::IF_NONE_MATCH, HeaderValue::from_static("*")));
        self
    }

    pub(crate) fn if_match(mut self, version: u64) -> WriteCall<T> {
        let tag = HeaderValue::try_from(format!("\"{version}\"")).expect("digits and quotes");
        self.outgoing.headers.push((header::IF_MATCH, tag));
        self
    }
}

impl WriteCall<Written> {
    /// Writes only if the key's last change has this revision; 0: only if the key does not exist. Otherwise the
    /// call fails with [`Code::Conflict`](crate::Code::Conflict).
    pub fn if_revision(self, revision: u64) -> WriteCall<Written> {
        self.on_condition(revision)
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
