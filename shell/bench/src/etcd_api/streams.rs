//! Clients that keep a stream open: watchers and lease keep-alives.

use std::{cell::Cell, rc::Rc, time::Instant};

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient};
use pb::watch_request::RequestUnion;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

use super::{drive::SharedTally, plan::Plan, tally::Window};

/// Time to live of the leases, which is longer than any measurement even without keep-alives.
const LEASE_TTL_SECONDS: i64 = 86_400;
/// Requests in progress of one client.
const REQUESTS_MAX: usize = 1;

/// A lease, with the stream that keeps it alive.
#[derive(Debug)]
pub struct RenewedLease {
    channel: Channel,
    id: i64,
    ask: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    answers: Streaming<pb::LeaseKeepAliveResponse>,
}

impl RenewedLease {
    /// Grants a lease, and opens the stream. etcd sends the stream's header with its first response, so a request
    /// is sent.
    pub async fn open(channel: Channel) -> Result<RenewedLease, Status> {
        let mut client = LeaseClient::new(channel.clone());
        let grant = pb::LeaseGrantRequest { ttl: LEASE_TTL_SECONDS, id: 0 };
        let id = client.lease_grant(grant).await?.into_inner().id;
        let (ask, asked) = mpsc::channel(REQUESTS_MAX);
        ask.try_send(pb::LeaseKeepAliveRequest { id }).expect("it is empty");
        let answers = client.lease_keep_alive(ReceiverStream::new(asked)).await?.into_inner();
        let mut kept = RenewedLease { channel, id, ask, answers };
        kept.answered().await?;
        Ok(kept)
    }

    /// Renews the lease until the window closes, then revokes it.
    pub async fn run(mut self, window: Window, tally: SharedTally) {
        while window.is_open() {
            let begun = Instant::now();
            let result = self.keep_alive().await;
            let ended = result.is_err();
            tally.borrow_mut().record(begun, result);
            if ended {
                return;
            }
        }
        // If revoking fails, the lease expires.
        let _ = LeaseClient::new(self.channel).lease_revoke(pb::LeaseRevokeRequest { id: self.id }).await;
    }

    async fn keep_alive(&mut self) -> Result<(), Status> {
        let sent = self.ask.send(pb::LeaseKeepAliveRequest { id: self.id }).await;
        sent.map_err(|_| Status::unavailable("the stream is closed"))?;
        self.answered().await
    }

    async fn answered(&mut self) -> Result<(), Status> {
        match self.answers.message().await? {
            Some(answer) if answer.ttl > 0 => Ok(()),
            Some(_) => Err(Status::not_found("the lease has ended")),
            None => Err(Status::unavailable("the stream has ended")),
        }
    }
}

/// A watch on its own stream.
#[derive(Debug)]
pub struct Watcher {
    /// Keeps the stream open, which ends with its last sender.
    _ask: mpsc::Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
}

/// State that the watchers and the writer of one thread share.
#[derive(Debug)]
pub struct Round {
    /// Start of the current put.
    begun: Cell<Instant>,
    /// Number of watchers that have not received the put's event.
    missing: Cell<usize>,
    all_notified: Notify,
}

impl Round {
    /// Creates the state before the first put.
    pub fn new() -> Rc<Round> {
        Rc::new(Round {
            begun: Cell::new(Instant::now()),
            missing: Cell::new(0),
            all_notified: Notify::new(),
        })
    }
}

impl Watcher {
    /// Watches a key from now on.
    pub async fn open(channel: Channel, plan: &Plan, key: u32) -> Result<Watcher, Status> {
        let (ask, asked) = mpsc::channel(REQUESTS_MAX);
        let create = pb::WatchCreateRequest { key: plan.key(key), ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        ask.try_send(create).expect("it is empty");
        let mut answers = WatchClient::new(channel).watch(ReceiverStream::new(asked)).await?.into_inner();
        match answers.message().await? {
            Some(answer) if answer.created && !answer.canceled => Ok(Watcher { _ask: ask, answers }),
            other => Err(Status::internal(format!("a watch was answered with {other:?}"))),
        }
    }

    /// Counts events until the stream ends or the task is dropped.
    pub async fn run(mut self, round: Rc<Round>, tally: SharedTally) {
        loop {
            let result = match self.answers.message().await {
                Ok(Some(answer)) if answer.events.is_empty() => continue,
                Ok(Some(_)) => Ok(()),
                Ok(None) => Err(Status::unavailable("the stream has ended")),
                Err(status) => Err(status),
            };
            let ended = result.is_err();
            tally.borrow_mut().record(round.begun.get(), result);
            round.missing.set(round.missing.get().saturating_sub(1));
            if round.missing.get() == 0 {
                round.all_notified.notify_one();
            }
            if ended {
                return;
            }
        }
    }
}

/// Puts the key again whenever all watchers have received the event.
pub async fn write_rounds(
    plan: &Plan,
    channel: Channel,
    key: u32,
    watchers: usize,
    (round, window, tally): (Rc<Round>, Window, SharedTally),
) {
    let mut kv = KvClient::new(channel);
    while window.is_open() {
        round.begun.set(Instant::now());
        round.missing.set(watchers);
        if let Err(status) = kv.put(plan.put(key)).await {
            tally.borrow_mut().record(round.begun.get(), Err(status));
            continue;
        }
        // A watcher without the event after the time limit of a request has failed.
        if tokio::time::timeout(plan.timeout, round.all_notified.notified()).await.is_err() {
            let late =
                Status::deadline_exceeded(format!("{} watchers received no event", round.missing.get()));
            tally.borrow_mut().record(round.begun.get(), Err(late));
        }
    }
}
