//! Questions to the other nodes: whether they have a change of the users, and which APIs and clients they have. The
//! messages are JSON, and are sent only from cluster version 7 on. A question is repeated until it is answered.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use host::peer::PeerHandle;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout_at},
};
use types::{NodeId, versions};
use wire::{PeerBody, PeerMessage};

use super::{ApiSetup, Keeper, UnknownClient, entropy};

/// Most messages that wait. Further messages are dropped.
const WAITING_MAX: usize = 256;
/// First and longest pause before a question is repeated.
const REPEAT_AFTER: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(200)];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Ask { number: u64, question: Question },
    Answer { number: u64, report: Option<Report> },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// A node answers once its policies have this revision of the fact.
    Has { fact: String, revision: u64 },
    /// A node answers with its report.
    Report,
}

/// The APIs of a node, and its recent clients without a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) setup: ApiSetup,
    pub(crate) clients: Vec<UnknownClient>,
}

type Answers = BTreeMap<NodeId, Option<Report>>;

/// Takes the messages of other nodes about users.
#[derive(Clone, Debug)]
pub struct PeerInbox(mpsc::Sender<(NodeId, Bytes)>);

impl PeerInbox {
    /// Queues a message, or drops it if too many wait. It never blocks.
    pub fn push(&self, from: NodeId, message: Bytes) {
        let _ = self.0.try_send((from, message));
    }
}

/// The links to the other nodes, and the open questions.
pub(super) struct Peers {
    pub(super) handle: OnceLock<PeerHandle>,
    pub(super) inbox: PeerInbox,
    arrivals: tokio::sync::Mutex<mpsc::Receiver<(NodeId, Bytes)>>,
    open: Mutex<HashMap<u64, watch::Sender<Answers>>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").finish_non_exhaustive()
    }
}

impl Peers {
    pub(super) fn new() -> Peers {
        let (sender, arrivals) = mpsc::channel(WAITING_MAX);
        Peers {
            handle: OnceLock::new(),
            inbox: PeerInbox(sender),
            arrivals: arrivals.into(),
            open: Mutex::default(),
        }
    }

    fn send(&self, to: NodeId, message: &Message) {
        let bytes = serde_json::to_vec(message).expect("a message is plain data");
        if let Some(handle) = self.handle.get() {
            handle.send(
                to,
                vec![PeerMessage { body: Some(PeerBody::Access(bytes.into())), ..Default::default() }],
            );
        }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, watch::Sender<Answers>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answers of these nodes that arrive by the deadline.
    async fn ask(&self, nodes: &[NodeId], question: Question, deadline: Instant) -> Answers {
        // A random number, since an answer may be meant for an earlier start of this node.
        let Ok(random) = entropy() else {
            sleep_until(deadline).await;
            return Answers::new();
        };
        let number = u64::from_le_bytes(std::array::from_fn(|index| random[index]));
        let (sender, mut answers) = watch::channel(Answers::new());
        {
            let mut open = self.open();
            open.retain(|_, asker| !asker.is_closed());
            open.insert(number, sender);
        }
        let (message, [mut pause, pause_max]) = (Message::Ask { number, question }, REPEAT_AFTER);
        let is_complete = |answers: &Answers| nodes.iter().all(|node| answers.contains_key(node));
        loop {
            let known = answers.borrow().clone();
            if is_complete(&known) || Instant::now() >= deadline {
                return known;
            }
            nodes.iter().filter(|node| !known.contains_key(node)).for_each(|node| self.send(*node, &message));
            let _ = timeout_at(deadline.min(Instant::now() + pause), answers.wait_for(is_complete)).await;
            pause = pause_max.min(pause * 2);
        }
    }
}

impl Keeper {
    /// Answers questions and takes answers, until the future is dropped.
    pub(super) async fn serve_peers(&self) {
        let mut arrivals = self.peers.arrivals.lock().await;
        while let Some((from, bytes)) = arrivals.recv().await {
            match serde_json::from_slice(&bytes) {
                Ok(Message::Ask { number, question: Question::Has { fact, revision } }) => {
                    if self.has_applied(&fact, revision) {
                        self.peers.send(from, &Message::Answer { number, report: None });
                    }
                }
                Ok(Message::Ask { number, question: Question::Report }) => {
                    self.peers.send(from, &Message::Answer { number, report: Some(self.report()) });
                }
                Ok(Message::Answer { number, report }) => {
                    if let Some(asker) = self.peers.open().get(&number) {
                        asker.send_modify(|answers| drop(answers.insert(from, report)));
                    }
                }
                Err(error) => tracing::debug!(%from, %error, "a peer's message about users cannot be read"),
            }
        }
    }

    fn report(&self) -> Report {
        let policies = self.policies();
        Report {
            setup: policies.setup().clone(),
            clients: policies.unknown().recent(self.node, self.now_ms()),
        }
    }

    /// The answers of the other nodes, and the nodes that have not answered by the deadline. Below cluster version 7,
    /// no node is asked.
    pub(super) async fn ask_peers(&self, question: Question, deadline: Instant) -> (Answers, Vec<NodeId>) {
        let Some(link) = self.link.get().filter(|_| self.cluster_version() >= versions::SEVENTH) else {
            return Default::default();
        };
        let mut nodes: Vec<NodeId> = link.view().topology().borrow().peers_of(self.node).collect();
        let answers = self.peers.ask(&nodes, question, deadline).await;
        nodes.retain(|node| !answers.contains_key(node));
        (answers, nodes)
    }

    /// The reports of this node and of the other nodes, and the nodes that have sent none in time.
    pub(crate) async fn survey(&self, time_limit: Duration) -> (Vec<Report>, Vec<NodeId>) {
        let (answers, silent) = self.ask_peers(Question::Report, Instant::now() + time_limit).await;
        ([self.report()].into_iter().chain(answers.into_values().flatten()).collect(), silent)
    }
}
