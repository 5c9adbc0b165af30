//! The events of a simulation, and the queue that orders them by time.

use std::collections::BTreeMap;

use scenario::Fault;
use types::{GroupId, NodeId};

use crate::{
    clients::{streams::CallResult, watches::WatchInput},
    machine::network::{Frame, LostDirection},
};

/// An event that is due at a moment of virtual time.
#[derive(Clone, Debug)]
pub enum Event {
    /// An event inside a process. It is ignored if the node has restarted since.
    Process {
        /// The node.
        node: NodeId,
        /// The boot in which the event is valid.
        boot: u64,
        /// The event.
        what: ProcessEvent,
    },
    /// A frame arrives.
    Frame(Frame),
    /// A node notices that the connection to a peer is closed.
    PeerDown {
        /// The node that notices.
        node: NodeId,
        /// The peer.
        peer: NodeId,
    },
    /// A client's request arrives at a node.
    Request {
        /// The node asked.
        node: NodeId,
        /// The token of the request.
        token: u64,
    },
    /// The next operation of this client is due.
    Wake(usize),
    /// A message from a watching client arrives at a node.
    Watch {
        /// The node.
        node: NodeId,
        /// The number of the watching client.
        watcher: usize,
        /// The message.
        what: WatchInput,
    },
    /// The next turn of this watching client is due.
    WatchTurn(usize),
    /// The next turn of this client of a Paxos keyspace is due.
    PaxosTurn(usize),
    /// The next turn of this client of a leaderless keyspace is due.
    LeaderlessTurn(usize),
    /// The next turn of this client that increments is due.
    IncrementTurn(usize),
    /// The next turn of this client of a keyspace that degrades is due.
    DegraderTurn(usize),
    /// The pause of this client of streams is over, or its request has ended.
    StreamTurn(usize, Option<Box<CallResult>>),
    /// This procedure has a response, or a time has come for which it waited.
    ProcedureTurn(usize),
    /// The next turn of the probing client is due.
    ProbeTurn,
    /// The next turn of the operators who change the cluster's nodes is due.
    OperatorTurn,
    /// A world of a swarm observes its features.
    SwarmTurn {
        /// Whether the turn schedules the next.
        is_regular: bool,
    },
    /// The time limit of a request has passed.
    Overdue {
        /// The node asked.
        node: NodeId,
        /// The token of the request.
        token: u64,
    },
    /// The next fault is due.
    Fault,
    /// A fault ends.
    Recover(Recovery),
    /// The simulator checks again whether the healed world has converged.
    Converge,
}

/// An event inside a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessEvent {
    /// The node's timer ticks.
    Tick,
    /// The node's loop polls the node.
    Poll,
    /// The log's thread finishes a round of writes.
    LogDone,
    /// The log's thread checks for free space.
    LogRetry,
    /// The store's thread finishes a job.
    JobDone,
    /// One of the long jobs ends.
    LongJobDone,
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub enum Recovery {
    /// A node's process starts again.
    Start(NodeId),
    /// A paused process continues.
    Resume(NodeId),
    /// Blocked links work again.
    Unblock(Vec<(NodeId, NodeId)>),
    /// Flapping links are cut or work again. They continue to change until a given virtual time.
    Flap {
        /// The links.
        links: Vec<(NodeId, NodeId)>,
        /// Whether the links are cut now.
        cut: bool,
        /// Virtual time at which the links stop flapping, in microseconds.
        until_us: u64,
    },
    /// The first node notices that the second does not receive its messages, and connects again.
    Notice(NodeId, NodeId),
    /// An episode of bad network conditions ends. The number identifies the episode.
    Relent(u64),
    /// Clients and nodes reach each other again.
    Reconnect(Vec<(usize, NodeId, LostDirection)>),
    /// Messages to a node arrive without extra delay again.
    Prompt(NodeId),
    /// A process in a crash loop crashes again, until this virtual time.
    Crash(NodeId, u64),
    /// A paused process is killed.
    KillPaused(NodeId),
    /// A process that was asked to stop ends once it leads no group, or at this virtual time.
    Stop(NodeId, u64),
    /// The temporary offset of a wall clock ends.
    Unskew(NodeId, i64),
    /// A wall clock stops jumping.
    Steady(NodeId),
    /// The clocks of a node have their usual rates again.
    Undrift(NodeId),
    /// A load has its planned size again.
    Calm(Fault),
    /// Clients that reached no node reach them again, and all send their requests at once.
    Storm(Vec<(usize, NodeId, LostDirection)>),
    /// The leader of a shard fails between two steps of a transaction.
    HitLeader(GroupId),
    /// A machine loses power.
    LosePower(NodeId),
    /// The connection between two nodes is cut in the middle of a transfer.
    Sever {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// A disk stops lying about syncs, or its misplaced write is found. The process ends.
    Expose(NodeId),
    /// An older image of a disk replaces the disk's content.
    Restore(NodeId),
    /// A disk has free space again.
    Space(NodeId),
    /// A disk has its usual speed again.
    Fast(NodeId),
    /// All faults end.
    Heal,
}

/// The scheduled events, in order of their time, and at the same time in the order of their scheduling.
#[derive(Debug, Default)]
pub struct Queue {
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
}

impl Queue {
    /// Schedules an event at a virtual time in microseconds.
    pub fn push(&mut self, at_us: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((at_us, self.scheduled), event);
    }

    /// Drops the frames that are on their way.
    pub fn drop_frames(&mut self) {
        self.events.retain(|_, event| !matches!(event, Event::Frame(_)));
    }

    /// Returns the time of the next event.
    pub fn next_us(&self) -> Option<u64> {
        self.events.first_key_value().map(|((at_us, _), _)| *at_us)
    }

    /// Removes and returns the next event and its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        self.events.pop_first().map(|((at_us, _), event)| (at_us, event))
    }
}
