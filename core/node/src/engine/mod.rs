//! Interface between the node and its three engines.
//!
//! An engine owns all groups of one kind of replication: [`crate::raft`], [`crate::paxos`], [`crate::leaderless`]. The
//! node calls:
//!
//! - `take` with a client's request, under the number that the router gave it;
//! - `step` with a message from another node's engine;
//! - `written` once entries of a group are durable in the write-ahead log;
//! - `poll` after any number of those.
//!
//! After each call the node carries out the [`Effect`]s, in order. Answers come with [`ReceiptFacts`], since only the
//! router knows the waiting clients and writes receipts.
//!
//! Engines share only the parts that [`EngineContext`] lends them for one call, and never call each other.

mod space;

use storage::Store;
use types::{Acks, Degraded, GroupId, Guarantee, NodeId, Now, Phase, Problem, ReadLease, Role, SessionToken};
use wire::{PeerBody, PeerMessage};

use crate::{
    api::{NodeConfig, NodeEvent, Output, ReplyBody, Request, space_level::SpaceLevel},
    directory::Directory,
    disk::{log_writes::LogWrites, pacing::MemtableAllowance, space::Space},
    goal::Goal,
    members::Peers,
    request::{Origin, RequestIds},
};

/// Most items for which a reused buffer keeps its memory after a burst.
pub(crate) const SPARE_ITEMS_MAX: usize = 4_096;

/// Parts of a node that an engine may use during one call.
pub(crate) struct EngineContext<'a> {
    pub now: Now,
    /// Random number of this start of the node.
    pub boot: u64,
    pub config: &'a NodeConfig,
    /// Formats up to this version may be written.
    pub cluster_version: u32,
    pub directory: &'a Directory,
    pub peers: &'a Peers,
    /// Requests that wait on the node.
    pub pending_requests: usize,
    pub allowance: MemtableAllowance,
    pub space: &'a mut Space,
    /// Rows of the engine's groups.
    pub store: &'a mut Store,
    /// Entries on their way to the write-ahead log.
    pub log: &'a mut LogWrites,
    pub ids: &'a mut RequestIds,
    pub effects: &'a mut Vec<Effect>,
}

/// Something that an engine wants done.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Give this to the driver.
    Output(Output),
    /// Answer a request, if it still waits.
    Answer { id: u64, body: ReplyBody, facts: Box<ReceiptFacts> },
    /// Refuse a request, if it still waits.
    Refuse { id: u64, problem: Problem },
    /// Start a phase of a request, if it still waits.
    Enter { id: u64, phase: Phase },
    /// Route a request again: it had no effect.
    Retry { id: u64 },
    /// Route a request again that may have taken effect, but is safe to repeat.
    Repeat { id: u64 },
    /// A group's leader is known: route the repeatable requests again that were forwarded to another node.
    LeaderKnown { group: GroupId, leader: NodeId },
    /// This replica has applied a program that this node forwarded. The entry has the answer unless that is too long.
    ProgramApplied { id: u64, answer: Option<(ReplyBody, Box<ReceiptFacts>)> },
    /// This replica has applied the first entry of a term.
    TermApplied { group: GroupId, term: u64 },
    /// The entries that this replica applies no longer show the outcomes of the programs forwarded so far.
    LogSkipped { group: GroupId },
    /// Submit a request of the engine's own.
    Ask { origin: Origin, request: Request, group: Option<GroupId>, deadline_ms: u64 },
    /// Send an empty read to a group's leader, so that the answer shows the leader's position. It goes to node
    /// `leader`, or else to the leader that is known when the request is routed.
    ProbeLeader { origin: Origin, keyspace: String, group: GroupId, deadline_ms: u64, leader: Option<NodeId> },
    /// Start the task of a request whose home this node leads. Its keys in the home may be contended.
    AtHome { id: u64, group: GroupId, term: u64, is_contended: bool },
    /// Start the [review](crate::guests::review) of the guests of a group that this node leads.
    ReviewGuests { group: GroupId, term: u64 },
    /// End the watches of a group.
    EndWatches { group: GroupId, problem: Problem },
    /// The list of keyspaces in the meta group changed.
    KeyspacesChanged,
}

/// Facts about an answer that its receipt states. Fields are as in [`types::Receipt`].
#[derive(Clone, Debug)]
pub(crate) struct ReceiptFacts {
    pub requested: Guarantee,
    pub delivered: Guarantee,
    pub revision: Option<u64>,
    pub staleness_ms: Option<u64>,
    pub acks: Acks,
    /// Node whose replica answered; `None`: this one.
    pub served_by: Option<NodeId>,
    pub role: Role,
    pub term: u64,
    /// Number of attempts that the engine made; `None`: use the router's count.
    pub attempts: Option<u32>,
    pub deduplicated: bool,
    pub siblings: Option<u32>,
    pub read_lease: Option<ReadLease>,
    pub degraded: Option<Degraded>,
    /// Raft shard whose state is behind the answer. `seen` does not name a shard that has applied nothing yet.
    pub shard: Option<GroupId>,
    /// State that the client has seen with this answer.
    pub seen: SessionToken,
    /// Whether the answer lacks changes that its session names, because no replica has them.
    pub drops_causes: bool,
}

impl ReceiptFacts {
    /// Facts for an answer without a leader, with all optional fields unset.
    pub fn new(requested: Guarantee, delivered: Guarantee, acks: Acks) -> ReceiptFacts {
        ReceiptFacts {
            requested,
            delivered,
            revision: None,
            staleness_ms: None,
            acks,
            served_by: None,
            role: Role::Follower,
            term: 0,
            attempts: None,
            deduplicated: false,
            siblings: None,
            read_lease: None,
            degraded: None,
            shard: None,
            seen: SessionToken::default(),
            drops_causes: false,
        }
    }
}

impl<'a> EngineContext<'a> {
    /// The members that a Raft group moves towards.
    pub fn goal(&self, group: GroupId) -> Goal<'a> {
        self.directory.goal(group)
    }

    pub fn send(&mut self, group: GroupId, to: NodeId, body: PeerBody) {
        let message = PeerMessage { group: group.0, body: Some(body), ..Default::default() };
        self.effects.push(Effect::Output(Output::Send { to, message }));
    }

    pub fn disconnect(&mut self, peer: NodeId, reason: impl Into<String>) {
        self.effects.push(Effect::Output(Output::Disconnect { peer, reason: reason.into() }));
    }

    pub fn answer(&mut self, id: u64, body: ReplyBody, facts: ReceiptFacts) {
        self.effects.push(Effect::Answer { id, body, facts: Box::new(facts) });
    }

    pub fn refuse(&mut self, id: u64, problem: Problem) {
        self.effects.push(Effect::Refuse { id, problem });
    }

    pub fn enter(&mut self, id: u64, phase: Phase) {
        self.effects.push(Effect::Enter { id, phase });
    }

    pub fn event(&mut self, event: NodeEvent) {
        self.effects.push(Effect::Output(Output::Event(event)));
    }

    /// The list of keyspaces in the meta group changed.
    pub fn keyspaces_changed(&mut self) {
        self.effects.push(Effect::KeyspacesChanged);
    }

    /// Cutoff for deadlines: a request whose deadline is at or before this time must be answered now.
    pub fn late_ms(&self) -> u64 {
        self.config.late_ms(self.now)
    }

    /// Whether a group belongs to a deleted keyspace.
    pub fn is_deleted(&self, group: GroupId) -> bool {
        self.directory.is_deleted(self.store, group)
    }

    /// Whether memory has no room for more changes before a checkpoint ends.
    pub fn is_memory_full(&self) -> bool {
        self.allowance.is_used_up(self.store)
    }

    /// Whether the pace of checkpoints lets a group write now, after commands of `command_bytes`.
    pub fn may_write(&self, group: GroupId, command_bytes: u64) -> bool {
        self.allowance.has_room(self.store, group, command_bytes)
    }

    /// Whether the pace of checkpoints lets a group take entries from its leader now.
    pub fn may_follow(&self, group: GroupId) -> bool {
        // No checkpoint ends on a full disk, and only the meta group's entries let replicas leave it. The log's space
        // limits these entries.
        group == GroupId::META && self.room() == SpaceLevel::Nothing
            || self.allowance.of_follower().has_room(self.store, group, 0)
    }

    /// Whether the node runs with this bug.
    #[cfg(feature = "planted")]
    pub fn has_bug(&self, bug: types::Planted) -> bool {
        self.config.has_bug(bug)
    }
}
