//! Questions to the other nodes, and their answers. The messages are JSON.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use host::peer::PeerHandle;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout_at},
};
use types::NodeId;
use wire::{PeerBody, PeerMessage};

use crate::{
    bound_clients::BoundClients,
    key_records::{LoanQuestion, Loans},
    slow::SlowList,
};

/// Most messages that wait, and most questions that are being answered. Further messages are dropped.
const WAITING_MAX: usize = 256;
/// First and longest pause before a question is repeated.
const REPEAT_AFTER: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(200)];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Ask { number: u64, question: Question },
    Answer { number: u64, answer: Value },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    /// A node answers once its policies have this revision of the fact.
    Has { fact: String, revision: u64 },
    /// A node answers with a part of its timeline. The question is never repeated.
    Events { since_ms: u64, until_ms: u64 },
    /// A node answers with its APIs, and its recent clients without a user.
    Report,
    /// A node answers with the result of its [`TopSource`]. The question is never repeated.
    Top(TopQuestion),
    /// A node answers with the status of its replicas of a keyspace, by shard. The question is never repeated.
    Replicas { keyspace: String },
    /// A node answers with its facts for planning a reshard of a keyspace. The question is never repeated.
    Reshard { keyspace: String },
    /// A node answers from a checkpoint that it keeps for the peer. The question is never repeated.
    Loan(LoanQuestion),
    /// A node answers once it follows this revision of `notify-keyspace-events`.
    RedisEvents { revision: u64 },
    /// A node answers with its slow requests. The question is never repeated.
    Slow,
    /// A node answers with its [`ClusterPort`], or with null.
    ClusterPort,
    /// The same for the plain port of a node that answers as a sentinel.
    SentinelPort,
    /// A node answers with the result of its [`StatusSource`]. The answer is large, so the question is never repeated.
    Status,
    /// A node answers with the result of its [`SubscribersSink`] for this update. The question is never repeated.
    Subscribers(Value),
}

/// The part of `quorate top` that a node requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TopQuestion {
    Busiest { keyspace: Option<String> },
    Largest { keyspaces: Vec<String> },
}

/// A function that answers a [`TopQuestion`].
pub(crate) type TopSource = Box<dyn Fn(TopQuestion) -> BoxFuture<'static, Option<Value>> + Send + Sync>;

pub(crate) type Answers = BTreeMap<NodeId, Value>;

/// A function that describes this node for other nodes. Its result is `None` if the node has no status now.
pub type StatusSource = Box<dyn Fn() -> BoxFuture<'static, Option<Value>> + Send + Sync>;

/// A function that takes a peer's update of its Redis subscribers, and returns whether it has accepted the update. Its
/// result is `None` if it cannot read the update.
pub type SubscribersSink = Box<dyn Fn(Value) -> Option<bool> + Send + Sync>;

/// The protocols by which Redis' clients learn the nodes' ports.
#[derive(Clone, Copy, Debug)]
pub enum RedisDiscovery {
    /// Redis Cluster, which names the cluster ports.
    Cluster,
    /// Sentinel, which names the plain ports.
    Sentinel,
}

/// A node's port for the clients of Redis Cluster or Sentinel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPort {
    /// The host at which clients reach the port; empty if the node does not know it.
    pub host: String,
    /// The port's number.
    pub port: u16,
    /// The keyspace that the port serves.
    pub keyspace: String,
}

/// Takes the questions and answers of other nodes.
#[derive(Clone, Debug)]
pub struct PeerInbox(mpsc::Sender<(NodeId, Bytes)>);

impl PeerInbox {
    /// Queues a message, or drops it if too many wait. It never blocks.
    pub fn push(&self, from: NodeId, message: Bytes) {
        let _ = self.0.try_send((from, message));
    }
}

/// The links to the other nodes, and the open questions.
pub(crate) struct Peers {
    pub(crate) handle: OnceLock<PeerHandle>,
    pub(crate) top_source: OnceLock<TopSource>,
    pub(crate) slow: OnceLock<Arc<SlowList>>,
    pub(crate) status_source: OnceLock<StatusSource>,
    pub(crate) subscribers_sink: OnceLock<SubscribersSink>,
    /// The revision of `notify-keyspace-events` that the Redis API follows; the highest number without that API.
    pub(crate) events_followed: AtomicU64,
    pub(crate) loans: Loans,
    pub(crate) bound_clients: BoundClients,
    pub(crate) inbox: PeerInbox,
    pub(crate) cluster_port: watch::Sender<Option<ClusterPort>>,
    pub(crate) sentinel_port: watch::Sender<Option<ClusterPort>>,
    arrivals: tokio::sync::Mutex<mpsc::Receiver<(NodeId, Bytes)>>,
    open: Mutex<HashMap<u64, watch::Sender<Answers>>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").finish_non_exhaustive()
    }
}

impl Peers {
    pub(crate) fn new() -> Peers {
        let (sender, arrivals) = mpsc::channel(WAITING_MAX);
        Peers {
            handle: OnceLock::new(),
            top_source: OnceLock::new(),
            slow: OnceLock::new(),
            status_source: OnceLock::new(),
            subscribers_sink: OnceLock::new(),
            events_followed: AtomicU64::new(u64::MAX),
            loans: Loans::default(),
            bound_clients: BoundClients::default(),
            inbox: PeerInbox(sender),
            cluster_port: watch::Sender::default(),
            sentinel_port: watch::Sender::default(),
            arrivals: arrivals.into(),
            open: Mutex::default(),
        }
    }

    fn send(&self, to: NodeId, message: &Message) {
        let bytes = serde_json::to_vec(message).expect("a message is plain data");
        if let Some(handle) = self.handle.get() {
            handle.send(
                to,
                vec![PeerMessage { body: Some(PeerBody::Question(bytes.into())), ..Default::default() }],
            );
        }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, watch::Sender<Answers>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answers of these nodes that arrive by the deadline.
    pub(crate) async fn ask(&self, nodes: &[NodeId], question: Question, deadline: Instant) -> Answers {
        // A random number, since an answer may be meant for an earlier start of this node.
        let Ok(number) = getrandom::u64() else {
            sleep_until(deadline).await;
            return Answers::new();
        };
        let (sender, mut answers) = watch::channel(Answers::new());
        {
            let mut open = self.open();
            open.retain(|_, asker| !asker.is_closed());
            open.insert(number, sender);
        }
        let is_repeated =
            matches!(question, Question::Has { .. } | Question::RedisEvents { .. } | Question::Report);
        let (message, [mut pause, pause_max]) = (Message::Ask { number, question }, REPEAT_AFTER);
        let is_complete = |answers: &Answers| nodes.iter().all(|node| answers.contains_key(node));
        loop {
            let known = answers.borrow().clone();
            if is_complete(&known) || Instant::now() >= deadline {
                return known;
            }
            nodes.iter().filter(|node| !known.contains_key(node)).for_each(|node| self.send(*node, &message));
            let until = if is_repeated { deadline.min(Instant::now() + pause) } else { deadline };
            let _ = timeout_at(until, answers.wait_for(is_complete)).await;
            pause = pause_max.min(pause * 2);
        }
    }

    /// Answers questions and takes answers, until the future is dropped. A question whose answer is `None` stays
    /// unanswered. A slow answer delays no other message.
    pub(crate) async fn serve<F: Future<Output = Option<Value>>>(&self, answer_to: impl Fn(Question) -> F) {
        let mut arrivals = self.arrivals.lock().await;
        let mut answering = FuturesUnordered::new();
        loop {
            let (from, bytes) = tokio::select! {
                Some(arrival) = arrivals.recv() => arrival,
                Some(()) = answering.next() => continue,
                else => return,
            };
            match serde_json::from_slice(&bytes) {
                Ok(Message::Ask { number, question }) if answering.len() < WAITING_MAX => {
                    answering.push(self.send_answer(from, number, answer_to(question)));
                }
                Ok(Message::Ask { .. }) => {}
                Ok(Message::Answer { number, answer }) => {
                    if let Some(asker) = self.open().get(&number) {
                        asker.send_modify(|answers| drop(answers.insert(from, answer)));
                    }
                }
                Err(error) => tracing::debug!(%from, %error, "a peer's question or answer cannot be read"),
            }
        }
    }

    async fn send_answer(&self, to: NodeId, number: u64, answer: impl Future<Output = Option<Value>>) {
        if let Some(answer) = answer.await {
            self.send(to, &Message::Answer { number, answer });
        }
    }
}
