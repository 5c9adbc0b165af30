//! Watches: every change of the watched keys, once and in order, across failures of nodes. A background task
//! receives the events, so that a lost node is noticed even while the caller does not wait for the next change.

use std::{
    future::{IntoFuture, poll_fn},
    pin::{Pin, pin},
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::Stream;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::{
    sync::{Notify, mpsc},
    task::AbortHandle,
    time::timeout,
};

use crate::{
    Applied, Change, Client, Degraded, Error, Keyspace, Receipt,
    client::lock,
    outgoing::{Class, Outgoing},
    policy::Follow,
    wire::{AttemptError, Endpoint, Event, EventParser},
};

/// Silence after which a node counts as lost. Nodes send something at least every 5 s.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(12);
/// Longest wait for a node to begin a watch. It begins immediately unless it is behind.
pub(crate) const BEGIN_MAX: Duration = Duration::from_secs(3);
/// Time for which a node that lost a watch is avoided, unless there is no other.
pub(crate) const REST: Duration = Duration::from_secs(5);
/// Default time for which a watch looks for a node.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// Maximum number of changes that wait for the caller. Beyond it the node is not read, and keeps the watch's
/// position.
const WAITING_MAX: usize = 16;

/// A request for a watch, which begins when this is awaited.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct WatchRequest {
    client: Client,
    outgoing: Outgoing,
    from: Option<u64>,
    after: Option<String>,
    patience: Duration,
    /// Notified when the node that serves the watch is found to be behind.
    pub(crate) leave: Arc<Notify>,
}

impl WatchRequest {
    pub(crate) fn new(keyspace: &Keyspace, keys: &'static str, bytes: &[u8]) -> WatchRequest {
        let mut outgoing = keyspace.outgoing(Class::Read, Method::GET, "watch");
        outgoing.ask(keys, bytes);
        outgoing.patience = Some(BEGIN_MAX);
        let leave = Arc::new(Notify::new());
        WatchRequest {
            client: keyspace.client.clone(),
            outgoing,
            from: None,
            after: None,
            patience: PATIENCE,
            leave,
        }
    }

    /// Begins at this revision, which can be in the past as long as the history is available. By default a watch
    /// begins after everything that this client has seen.
    pub fn from_revision(self, revision: u64) -> WatchRequest {
        WatchRequest { from: Some(revision), after: None, ..self }
    }

    /// Begins after the position of a [page](crate::Page) or of another [watch](Watch::position), or with `"now"` at the
    /// present. The changes of different shards have no order among each other.
    pub fn after(self, position: &str) -> WatchRequest {
        WatchRequest { from: None, after: Some(position.to_owned()), ..self }
    }

    /// Adds the previous version to each event.
    pub fn with_previous(mut self) -> WatchRequest {
        self.outgoing.ask("prev", "true");
        self
    }

    /// Selects one shard. With several shards, a prefix needs this for a [revision](WatchRequest::from_revision).
    pub fn shard(mut self, shard: u32) -> WatchRequest {
        self.outgoing.ask("shard", shard.to_string());
        self
    }

    /// Sets how long a new node is looked for, initially and after each failure, before the watch ends with an
    /// error. The default is 60 s.
    pub fn patience(self, patience: Duration) -> WatchRequest {
        WatchRequest { patience, ..self }
    }

    /// Begins the watch at one node, once, and returns its events for an [`EventParser`]. `wait` limits the time until
    /// the watch begins, and the node ends the watch after `duration`.
    ///
    /// # Errors
    /// The failure of the attempt.
    pub async fn open_at(
        &self,
        endpoint: &Endpoint,
        wait: Duration,
        duration: Duration,
    ) -> Result<Incoming, AttemptError> {
        let mut outgoing = self.outgoing.clone();
        outgoing.ask("for_ms", duration.as_millis().to_string());
        set_start(&mut outgoing, self.after.as_deref(), self.from);
        let mut headers = self.client.headers(self.client.trace());
        headers.push(crate::wire::changes_header());
        self.client.transport().open(endpoint, &outgoing.address(), &headers, wait).await
    }

    async fn begin(self) -> Result<Watch, Error> {
        let WatchRequest { client, outgoing, from, after, patience, leave } = self;
        // Only a position merges the shards of a prefix.
        let has_one_shard =
            from.is_some() || outgoing.query.iter().any(|(name, _)| matches!(*name, "key" | "shard"));
        let after = after.or_else(|| (!has_one_shard).then(|| "now".to_owned()));
        let (notifications, mut heard) = mpsc::channel(WAITING_MAX);
        let from = from.or_else(|| after.as_ref()?.parse::<u64>().ok()?.checked_add(1));
        let follow = Follow::new(client.now(), from, patience, client.settings().backoff);
        let degraded = Arc::default();
        let listener = Listener {
            client,
            outgoing,
            follow,
            after,
            leave,
            notifications,
            degraded: Arc::clone(&degraded),
        };
        let task = AbortOnDrop(tokio::spawn(listener.run()).abort_handle());
        match heard.recv().await {
            Some(Ok((Notification::Started { next, receipt }, position))) => {
                Ok(Watch { heard, next, position, receipt, degraded, _task: task, over: false })
            }
            Some(Err(error)) => Err(error),
            _ => Err(Error::misread(Applied::NotApplied, "a watch that does not say where it begins")),
        }
    }
}

fn set_start(outgoing: &mut Outgoing, after: Option<&str>, from: Option<u64>) {
    match (after, from) {
        (Some(position), _) => outgoing.ask("after", position),
        (None, Some(from)) => outgoing.ask("from_revision", from.to_string()),
        (None, None) => {}
    }
}

/// A notification with the position after it, or the error that ends the watch.
type WatchMessage = Result<(Notification<Value>, String), Error>;

impl IntoFuture for WatchRequest {
    type Output = Result<Watch, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Watch, Error>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

/// A running watch: a stream of [`Change`]s. Each revision arrives completely, once and in order, even if the node
/// that serves the watch fails and another continues. The watch ends with an error:
/// [`Code::Compacted`](crate::Code::Compacted), with the oldest available revision, if the history that it needs
/// was compacted, or the last failure if no node served it within its patience.
///
/// A change is sent once a majority has it, but not at the same moment by every node. A read at another node may
/// not include it yet, unless it is strong.
#[derive(Debug)]
pub struct Watch {
    heard: mpsc::Receiver<WatchMessage>,
    position: String,
    next: u64,
    receipt: Option<Box<Receipt>>,
    degraded: Arc<Mutex<Option<Degraded>>>,
    _task: AbortOnDrop,
    over: bool,
}

impl Watch {
    /// The next change; `None` after the error that ended the watch. It is cancel-safe: dropping the future loses
    /// no change.
    pub async fn next(&mut self) -> Option<Result<Change, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// The next change as the node sent it, for tools that pass it on: the JSON object of one revision.
    pub async fn next_json(&mut self) -> Option<Result<Value, Error>> {
        loop {
            match poll_fn(|context| self.poll_notification(context)).await? {
                Ok(Notification::Change(_, change)) => return Some(Ok(change)),
                Ok(Notification::Started { .. } | Notification::Progress(_)) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }

    /// The position up to which everything was delivered. Store it to continue [after](WatchRequest::after) it in
    /// another process.
    pub fn position(&self) -> &str {
        &self.position
    }

    /// The next revision of a single shard: everything before it was delivered. Store it to continue [from
    /// there](WatchRequest::from_revision) in another process.
    pub fn next_revision(&self) -> u64 {
        self.next
    }

    /// Receipt of the node that serves the watch, from its beginning.
    pub fn receipt(&self) -> Option<&Receipt> {
        self.receipt.as_deref()
    }

    /// Set while the node that serves the watch is degraded, and so receives no changes. The watch stays open, and
    /// moves to another node as soon as one has a leader.
    pub fn degraded(&self) -> Option<Degraded> {
        lock(&self.degraded).clone()
    }

    /// The next change or progress notification.
    pub(crate) async fn next_notification(&mut self) -> Option<Result<Notification, Error>> {
        poll_fn(|context| self.poll_parsed(context)).await
    }

    fn poll_parsed(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Notification, Error>>> {
        let notification = ready!(self.poll_notification(context)).map(|notification| notification?.parse());
        self.over |= matches!(notification, Some(Err(_)));
        Poll::Ready(notification)
    }

    fn poll_notification(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Notification<Value>, Error>>> {
        if self.over {
            return Poll::Ready(None);
        }
        let notification = ready!(self.heard.poll_recv(context)).map(|message| {
            message.map(|(notification, position)| {
                self.position = position;
                notification
            })
        });
        match &notification {
            Some(Ok(Notification::Started { next, receipt })) => {
                (self.next, self.receipt) = (*next, receipt.clone())
            }
            Some(Ok(Notification::Change(revision, _) | Notification::Progress(revision))) => {
                self.next = revision + 1
            }
            Some(Err(_)) | None => self.over = true,
        }
        Poll::Ready(notification)
    }
}

impl Stream for Watch {
    type Item = Result<Change, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match ready!(self.poll_parsed(context)) {
                Some(Ok(Notification::Change(_, change))) => return Poll::Ready(Some(Ok(change))),
                Some(Ok(Notification::Started { .. } | Notification::Progress(_))) => {}
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

/// Aborts a task when its owner is dropped.
#[derive(Debug)]
pub(crate) struct AbortOnDrop(pub AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An event for the owner of a watch.
#[derive(Debug)]
pub(crate) enum Notification<C = Change> {
    /// A node begins at this revision.
    Started { next: u64, receipt: Option<Box<Receipt>> },
    /// The changes of this revision.
    Change(u64, C),
    /// Everything up to and including this revision was delivered.
    Progress(u64),
}

impl Notification<Value> {
    fn parse(self) -> Result<Notification, Error> {
        Ok(match self {
            Notification::Started { next, receipt } => Notification::Started { next, receipt },
            Notification::Progress(revision) => Notification::Progress(revision),
            Notification::Change(revision, change) => {
                let change = serde_json::from_value(change);
                Notification::Change(
                    revision,
                    change.map_err(|error| Error::misread(Applied::NotApplied, error))?,
                )
            }
        })
    }
}

/// The background task of a watch.
struct Listener {
    client: Client,
    outgoing: Outgoing,
    follow: Follow,
    /// The position, if the watch began at one.
    after: Option<String>,
    leave: Arc<Notify>,
    degraded: Arc<Mutex<Option<Degraded>>>,
    notifications: mpsc::Sender<WatchMessage>,
}

impl Listener {
    async fn run(mut self) {
        while !self.notifications.is_closed() {
            set_start(&mut self.outgoing, self.after.as_deref(), self.follow.next());
            let error = match self.client.open(&self.outgoing).await {
                Ok((node, body)) => {
                    let error = self.listen(node, body).await;
                    self.client.rest(node, REST);
                    error
                }
                Err(error) => error,
            };
            let again = self.follow.on_lost(self.client.now(), fastrand::f64());
            let Some(at) = again.filter(|_| error.is_temporary()) else {
                // The owner of the watch may have been dropped.
                drop(self.notifications.send(Err(error)).await);
                return;
            };
            tracing::debug!(target: "quorate", %error, "a watch continues on another node");
            tokio::time::sleep(at.saturating_sub(self.client.now())).await;
        }
    }

    /// Passes on a node's events until the node ends, and returns the reason.
    async fn listen(&mut self, node: usize, mut body: Incoming) -> Error {
        let leave = Arc::clone(&self.leave);
        let (mut parser, mut silence_max) = (EventParser::default(), BEGIN_MAX);
        let (client, keyspace) = (self.client.clone(), self.outgoing.keyspace.clone());
        let mut leader_elsewhere = pin!(client.leader_elsewhere(node, &keyspace));
        loop {
            let is_degraded = parser.degraded().is_some();
            let received = tokio::select! {
                received = receive(&client, node, &mut body, &mut parser, silence_max) => received,
                () = leave.notified() => Err(lost(&client, node, "it is behind")),
                () = &mut leader_elsewhere, if is_degraded => Err(lost(&client, node, "it is degraded")),
            };
            if let Err(error) = received {
                return error;
            }
            while let Some(event) = parser.next_event() {
                *lock(&self.degraded) = parser.degraded().cloned();
                // The revisions of several shards have no order. Their node continues exactly after the position.
                let is_merged = parser.position().is_some_and(|position| position.contains(','));
                let notification = match event {
                    Event::Problem(problem) => {
                        return self.client.error_in_stream(node, problem);
                    }
                    Event::Started { from, receipt } => {
                        silence_max = SILENCE_MAX;
                        if !self.follow.on_started(self.client.now(), from) {
                            return lost(&client, node, "it would leave something out");
                        }
                        let next = self.follow.next().unwrap_or(from);
                        Notification::Started { next, receipt: serde_json::from_value(receipt).ok() }
                    }
                    Event::Progress { revision } if is_merged || self.follow.on_told(revision) => {
                        Notification::Progress(revision)
                    }
                    Event::Changes { revision, data } if is_merged || self.follow.on_told(revision) => {
                        Notification::Change(revision, data)
                    }
                    // The event was already delivered, or is from a newer version.
                    Event::Progress { .. } | Event::Changes { .. } | Event::Unknown => continue,
                };
                let position = match self.follow.next() {
                    Some(next) if !is_merged => next.saturating_sub(1).to_string(),
                    _ => parser.position().unwrap_or_default().to_owned(),
                };
                if let Some(after) = &mut self.after {
                    after.clone_from(&position);
                }
                if self.notifications.send(Ok((notification, position))).await.is_err() {
                    return lost(&client, node, "nobody watches any more");
                }
            }
        }
    }
}

/// Gives the next bytes of a node's stream to the parser.
pub(crate) async fn receive(
    client: &Client,
    node: usize,
    body: &mut Incoming,
    parser: &mut EventParser,
    silence_max: Duration,
) -> Result<(), Error> {
    let data = match timeout(silence_max, body.frame()).await {
        Err(_) => return Err(lost(client, node, "the node stopped sending")),
        Ok(None) => return Err(lost(client, node, "the stream ended")),
        Ok(Some(Err(error))) => return Err(lost(client, node, &error.to_string())),
        Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
    };
    if !parser.push(&data) {
        return Err(Error::misread(Applied::NotApplied, "an event exceeds the maximum length"));
    }
    Ok(())
}

fn lost(client: &Client, node: usize, reason: &str) -> Error {
    client.error_of(node, AttemptError::Lost { reason: reason.to_owned() })
}
