//! The members of the cluster as this node knows them, and the requests between them.

mod marks;
mod messages;
mod readiness;
mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use node::{
    Mismatch,
    roster::{DiskKnowledge, PeerDisk, ReplacementError, Report},
};
use tokio::{
    sync::{OnceCell, Semaphore, oneshot},
    task::spawn_blocking,
    time::timeout,
};
use types::{DiskId, ErrorCode, KnownStart, NodeId, Problem, versions};
use wire::{PeerBody, PeerMessage};

use super::NodeLink;
use crate::peer::{Disks, PeerHandle};
use messages::{MemberRequest, Message, Outcome};

/// Time limit for another member's response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Requests of peers that are handled concurrently; others are ignored.
const ANSWERING_MAX: usize = 16;

/// The members of the cluster, and the means to send them requests.
#[derive(Debug)]
pub struct Members {
    node: NodeId,
    disks: Arc<Disks>,
    reach: OnceCell<Links>,
    asked: Mutex<BTreeMap<u64, oneshot::Sender<Result<Outcome, String>>>>,
    numbers: AtomicU64,
    answering: Arc<Semaphore>,
    catching_up: Mutex<readiness::AwaitedSteps>,
}

struct Links {
    node: NodeLink,
    /// `None` in a single-node cluster.
    peers: Option<PeerHandle>,
}

impl std::fmt::Debug for Links {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Links").finish_non_exhaustive()
    }
}

/// A member, as this node knows it.
#[derive(Clone, Debug)]
pub struct MemberState {
    /// The member's node number.
    pub node: NodeId,
    /// Whether the member takes part.
    pub state: Participation,
    /// Reason why the member does not take part.
    pub reason: Option<String>,
    /// ID of the member's data directory.
    pub disk: Option<DiskId>,
    /// Number of starts on the member's disk.
    pub starts: Option<u64>,
    /// Release that the member runs.
    pub release: Option<String>,
    /// The newest cluster version that the member's release knows.
    pub cluster_version: Option<u32>,
    /// The address at which the member said that peers reach it.
    pub peer: Option<String>,
}

/// Whether a member takes part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Participation {
    /// The node takes part.
    Active,
    /// A new node that waits for the others.
    Waiting,
    /// The node has a different disk than before, an old copy of it, or different members.
    Refused,
    /// The node is not connected.
    Down,
}

impl Members {
    pub(crate) fn new(node: NodeId, disks: Arc<Disks>) -> Members {
        Members {
            node,
            disks,
            reach: OnceCell::new(),
            asked: Mutex::default(),
            numbers: AtomicU64::new(1),
            answering: Arc::new(Semaphore::new(ANSWERING_MAX)),
            catching_up: Mutex::new(readiness::AwaitedSteps::both("it has just started".to_owned())),
        }
    }

    /// Sets the node, which runs from now on, and its peers.
    pub(crate) fn connect(&self, node: NodeLink, peers: Option<PeerHandle>) {
        assert!(self.reach.set(Links { node, peers }).is_ok(), "a server starts its node once");
    }

    /// Reason why this node does not take part.
    pub fn refusal(&self) -> Option<String> {
        self.disks.read(node::Roster::refusal)
    }

    /// Reasons why this node and others reject each other.
    pub fn refusals(&self) -> Vec<String> {
        let peers = self.disks.read(|roster| roster.peers().clone());
        let mismatches = peers.into_iter().filter_map(|(node, peer)| self.lasting_mismatch(node, &peer));
        mismatches.map(|mismatch| mismatch.to_string()).collect()
    }

    /// A peer's mismatch, unless it is a step of an admission, or of a second process beside the connected peer.
    fn lasting_mismatch(&self, node: NodeId, peer: &PeerDisk) -> Option<Mismatch> {
        let (mismatch, _) = peer.mismatch.as_ref()?;
        let passes = matches!(mismatch, Mismatch::Applicant { .. } | Mismatch::Invited { .. });
        (!passes && (mismatch.is_own() || !self.is_connected(node))).then(|| mismatch.clone())
    }

    /// The nodes whose disks are bound, and this node.
    pub fn list(&self) -> Vec<MemberState> {
        let nodes: BTreeSet<NodeId> = self.bound().into_iter().chain([self.node]).collect();
        nodes.into_iter().map(|node| self.state_of(node)).collect()
    }

    /// Any node, as this node knows it.
    pub fn state_of(&self, node: NodeId) -> MemberState {
        if node == self.node { self.own() } else { self.peer(node) }
    }

    fn bound(&self) -> Vec<NodeId> {
        self.disks.read(|roster| roster.topology().node_ids().collect())
    }

    /// The start of the empty disk on which a refused member runs.
    ///
    /// # Errors
    /// If this node has not refused such a disk.
    pub fn empty_disk_of(&self, node: NodeId) -> Result<KnownStart, Problem> {
        if node == self.node {
            let message =
                format!("node {node} cannot replace its own disk: the other members must record it");
            return Err(Problem::not_applied(
                ErrorCode::Unavailable,
                message,
                "send the command to another node",
            ));
        }
        let (seen, is_member) = self.disks.read(|roster| {
            let topology = roster.topology();
            let is_member = topology.nodes.contains_key(&node) || topology.invitations.contains_key(&node);
            (roster.seen(self.disks.now_ms(), node), is_member)
        });
        Err(unmet(match seen {
            _ if !is_member => ReplacementError::NoMember(node),
            _ if self.is_connected(node) => ReplacementError::NotRefused(node),
            DiskKnowledge::Refused { start, is_new: true, .. } => return Ok(start),
            DiskKnowledge::Refused { .. } => ReplacementError::HasData(node),
            DiskKnowledge::OtherMembers => ReplacementError::OtherMembers(node),
            DiskKnowledge::Unrecovered => ReplacementError::Unrecovered(node),
            DiskKnowledge::Nothing | DiskKnowledge::Accepted(_) => {
                ReplacementError::NotHeard { node, by: self.node }
            }
        }))
    }

    fn own(&self) -> MemberState {
        self.disks.read(|roster| MemberState {
            node: self.node,
            state: match roster.standing() {
                node::Participation::Member => Participation::Active,
                node::Participation::Waiting => Participation::Waiting,
                node::Participation::Refused => Participation::Refused,
            },
            reason: roster.refusal(),
            disk: Some(roster.starts().disk()),
            starts: Some(roster.starts().count()),
            release: Some(env!("CARGO_PKG_VERSION").to_owned()),
            cluster_version: Some(versions::NEWEST),
            peer: roster.address().map(str::to_owned),
        })
    }

    fn peer(&self, node: NodeId) -> MemberState {
        let peer = self.disks.read(|roster| roster.peers().get(&node).cloned()).unwrap_or_default();
        // If this node is at fault, its mismatch says nothing about the peer.
        let mismatch = self.lasting_mismatch(node, &peer).filter(|mismatch| !mismatch.is_own());
        let PeerDisk { known, said, release, .. } = peer;
        let connected = self.is_connected(node);
        let start = known.filter(|_| connected).or(said.as_ref().map(|said| said.starts.last())).or(known);
        MemberState {
            node,
            state: match (&mismatch, connected) {
                (None, false) => Participation::Down,
                (Some(_), _) => Participation::Refused,
                (None, true) => Participation::Active,
            },
            reason: mismatch.as_ref().map(ToString::to_string),
            disk: start.map(|start| start.disk),
            starts: start.map(|start| start.count),
            release,
            cluster_version: said.as_ref().map(|said| said.cluster_version),
            peer: said.and_then(|said| said.address),
        }
    }

    /// Whether this node has a connection to the member.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        let peers = self.reach.get().and_then(|reach| reach.peers.as_ref());
        peers.is_some_and(|peers| peers.metrics().is_connected(peer))
    }

    fn others(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.bound().into_iter().filter(move |other| *other != node)
    }

    async fn ask(self: &Arc<Self>, to: NodeId, ask: MemberRequest) -> Result<Outcome, String> {
        if to == self.node {
            return self.carry_out(ask).await;
        }
        if !self.is_connected(to) {
            return Err("it is not connected".to_owned());
        }
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.asked().insert(number, sender);
        self.send(to, &Message::Ask { number, ask });
        let outcome = timeout(ANSWER_TIMEOUT, receiver).await;
        self.asked().remove(&number);
        outcome.ok().and_then(Result::ok).unwrap_or_else(|| Err("it did not answer in time".to_owned()))
    }

    fn asked(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<Result<Outcome, String>>>> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, to: NodeId, message: &Message) {
        let Some(peers) = self.reach.get().and_then(|reach| reach.peers.as_ref()) else { return };
        let bytes = serde_json::to_vec(message).expect("it has only names, numbers and texts");
        let message =
            PeerMessage { group: 0, body: Some(PeerBody::Members(bytes.into())), ..Default::default() };
        peers.send(to, vec![message]);
    }

    /// Handles a request or response of a peer.
    pub(crate) fn arrived(self: &Arc<Self>, from: NodeId, bytes: &[u8]) {
        match serde_json::from_slice(bytes) {
            Ok(Message::Response { number, outcome }) => {
                if let Some(asked) = self.asked().remove(&number) {
                    // The caller may have stopped waiting.
                    let _ = asked.send(outcome);
                }
            }
            Ok(Message::Ask { number, ask }) => {
                let Ok(permit) = self.answering.clone().try_acquire_owned() else { return };
                let members = self.clone();
                tokio::spawn(async move {
                    let outcome = members.carry_out(ask).await;
                    members.send(from, &Message::Response { number, outcome });
                    drop(permit);
                });
            }
            Err(error) => tracing::warn!(%from, %error, "a peer's message about members cannot be decoded"),
        }
    }

    async fn carry_out(&self, ask: MemberRequest) -> Result<Outcome, String> {
        let reach = self.reach.get().ok_or("it is starting")?;
        match ask {
            MemberRequest::Report { about } => {
                let status = reach.node.status().await.map_err(|problem| problem.message)?;
                let now_ms = self.disks.now_ms();
                Ok(Outcome::Report(self.disks.read(|roster| Report::of(&status, roster, now_ms, about))))
            }
            MemberRequest::Mark { node, mark } => {
                let disks = self.disks.clone();
                let recorded = spawn_blocking(move || disks.change(|roster, _| roster.on_mark(node, mark)));
                recorded.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
                Ok(Outcome::Done)
            }
        }
    }
}

fn unmet(unmet: ReplacementError) -> Problem {
    let next_step = "correct the condition (`quorate node list` shows the members), then repeat the command";
    Problem::not_applied(ErrorCode::Conflict, unmet.to_string(), next_step)
}
