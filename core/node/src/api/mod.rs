//! Inputs and outputs of a node.

pub(crate) mod background;
pub(crate) mod blocks;
pub(crate) mod catalog;
mod config;
pub(crate) mod cuts;
mod failure;
mod fatal;
pub(crate) mod locks;
pub(crate) mod long_jobs;
pub(crate) mod lost_writes;
mod merged;
mod options;
pub(crate) mod participation;
pub mod placer;
pub(crate) mod provisional;
pub mod redis;
pub mod replica;
pub(crate) mod reshard;
mod response_kinds;
pub mod scrub;
pub(crate) mod space_level;
mod spans;
pub(crate) mod superseded;
pub(crate) mod watch;

use std::{collections::BTreeMap, sync::Arc};

use keyspace::{
    Command, IdempotencyKey, Outcome, Query, QueryAnswer, Txn,
    provisional::{Decision, ProvisionalId},
};
use storage::{
    CheckpointDone, CheckpointJob, InstallDone, InstallJob, ReclaimDone, ReclaimJob, ShrinkDone, ShrinkJob,
    ShrinkResult,
};
use types::{
    Degraded, DiskId, GroupId, Members, NodeId, Problem, Receipt, ReplicaId, Role, Topology, WriteBatch,
    WriteSeq,
};
use wire::PeerMessage;

pub use self::{
    blocks::BlockResponse,
    config::NodeConfig,
    failure::failure_code,
    fatal::Fatal,
    options::{CLIENT_BYTES_MAX, Options, Pause},
    spans::{Destination, ForwardedSpan, Journey},
};
use self::{
    catalog::{CatalogAnswer, CatalogOp},
    cuts::{BackupOp, CutReply},
    locks::{Acquire, HeldLock},
    long_jobs::{LongJob, LongJobDone},
    lost_writes::{LostAnswer, LostOp},
    participation::Participation,
    provisional::{Lookup, LookupAnswer, ProvisionalAck},
    redis::{RedisAnswer, RedisOp, ScriptOp},
    replica::{ReplicaAnswer, ReplicaOp},
    space_level::SpaceLevel,
    superseded::SupersededPage,
    watch::{WatchEvent, WatchRequest},
};

/// An event that the driver passes to the node.
#[derive(Debug)]
pub enum Input {
    /// A tick passed.
    Tick,
    /// A message from a peer that is authenticated as `from`.
    Peer {
        /// The sender.
        from: NodeId,
        /// The message.
        message: PeerMessage,
    },
    /// A connection with a peer was lost: sent messages may not have arrived, and the peer's process may have ended.
    PeerDown(NodeId),
    /// A member was refused because its disk is empty. Its release still counts for the finalization of an upgrade.
    EmptyPeer {
        /// The member.
        peer: NodeId,
        /// The newest cluster version that its release knows.
        newest_version: u32,
        /// The name of that release.
        release: String,
    },
    /// The cluster has bound this node's disk. The node has no data yet, and has not taken part.
    Admitted {
        /// The ID of this node's replicas.
        replica: ReplicaId,
        /// The nodes that founded the cluster, sorted.
        founders: Vec<NodeId>,
    },
    /// A node on an empty disk asks to join. Its disk is bound if it has an invitation. Repeat the input until then.
    Applicant {
        /// The node.
        node: NodeId,
        /// Its disk.
        disk: DiskId,
        /// The invitation in its token; 0 without a token.
        invitation: u64,
    },
    /// Sets whether this node takes part in elections and replication. It does by default.
    Standing(Participation),
    /// A client's request. Exactly one [`Output::Reply`] with this token follows, at the latest at the deadline.
    Client {
        /// Chosen by the driver, unique among the pending requests.
        token: u64,
        /// The request.
        request: Request,
        /// Time until which the client waits, on the monotonic clock.
        deadline_ms: u64,
    },
    /// A client starts a watch. Any number of [`Output::Watch`] with this token follow, until one of them is
    /// [`WatchEvent::Ended`] or the driver sends [`Input::Unwatch`].
    Watch {
        /// Chosen by the driver, unique among the watches.
        token: u64,
        /// The keys to watch, and from where.
        request: WatchRequest,
    },
    /// Returns flow-control credit: the driver has delivered this many bytes of a watch's events. A watch starts with a
    /// credit of [`WatchRequest::buffer_bytes`], which is also the maximum.
    WatchCredit {
        /// Token of the watch; ignored if the watch has ended.
        token: u64,
        /// The bytes, as [`WatchEvent::bytes`] counts them.
        bytes: u64,
    },
    /// A watch requests its progress. One [`WatchEvent::Reached`] follows for each request, once the watch was sent all
    /// changes that this replica has applied by then, and not before there is credit.
    WatchAsk {
        /// Token of the watch; ignored if the watch has ended.
        token: u64,
    },
    /// A client stopped listening to a watch.
    Unwatch {
        /// Token of the watch; ignored if the watch has ended.
        token: u64,
    },
    /// All batches up to and including this one are durable.
    Written {
        /// Number of the batch.
        seq: WriteSeq,
        /// Time that the log worked on the append and sync that ended with this batch, in microseconds, as the driver
        /// measured it.
        took_us: u64,
    },
    /// Free space of the disk: reported a few times a second, and whenever the log begins or ceases to have room.
    Space {
        /// Free space of the data directory's file system.
        free_bytes: u64,
        /// Size of that file system; 0 if it is unknown.
        capacity_bytes: u64,
        /// Whether the log has no room for entries.
        log_is_full: bool,
    },
    /// A checkpoint job ended. `None`: there was no space; nothing changed.
    CheckpointDone(Option<CheckpointDone>),
    /// An install job succeeded.
    InstallDone(InstallDone),
    /// A reclaim job ended. `None`: there was no space; nothing changed.
    ReclaimDone(Option<ReclaimDone>),
    /// A shrink job ended.
    ShrinkDone(ShrinkDone),
    /// A long job ended.
    LongJobDone(LongJobDone),
}

/// A client's request to a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The keyspace's name.
    pub keyspace: String,
    /// The operation.
    pub op: Op,
    /// Options of the request.
    pub options: Options,
}

impl Request {
    /// A request to a keyspace, with the defaults of its contract.
    pub fn new(keyspace: impl Into<String>, op: Op) -> Request {
        Request { keyspace: keyspace.into(), op, options: Options::default() }
    }
}

/// The operation of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Replicated, durable on a majority, then applied.
    Command(Command),
    /// Like [`Op::Command`], but carried out at most once while the key is remembered, however often and to whichever
    /// node it is sent. The node retries it when a leader is lost.
    Once(IdempotencyKey, Command),
    /// Linearizable read.
    Query(Query),
    /// Operation on the list of keyspaces, not on a keyspace's keys.
    Catalog(CatalogOp),
    /// Operation on the list of lost writes; the request's keyspace is ignored.
    Lost(LostOp),
    /// Waits until a lock is held. The request's fence applies to each of its steps.
    Acquire(Acquire),
    /// Read of the list of superseded writes that this node has of a leaderless keyspace.
    Superseded {
        /// List only the writes after this position: [`SupersededPage::next`] of the previous page.
        after: Vec<u8>,
    },
    /// Batch of single-key commands or queries in a leaderless keyspace. They are carried out independently, in this
    /// order, and answered together.
    Each(Vec<Op>),
    /// In a leaderless keyspace, waits until everything that the session has seen is on the disks of this many nodes,
    /// or until the deadline.
    Copies(u32),
    /// Read about the provisional writes of a Raft keyspace, from one replica.
    Provisional(Lookup),
    /// Causal read of batches of streams, from one replica.
    Fetch(stream::Fetch),
    /// A program or a wait of the Redis API.
    Redis(RedisOp),
    /// Operation on the stored scripts of the Redis API.
    Script(ScriptOp),
    /// A read that this node makes for its watches and programs, if it has no replica.
    Replica(ReplicaOp),
    /// Operation on the cut of a keyspace for a backup.
    Backup(BackupOp),
}

impl Op {
    /// The key of a read of one key, or the first of a pipeline of `GET`s. [`Node::read`](crate::Node::read) may answer both.
    pub fn key_of_get(&self) -> Option<&[u8]> {
        match self {
            Op::Query(Query::Get { key }) => Some(key),
            Op::Redis(op) => op.key_of_get(),
            _ => None,
        }
    }

    /// Whether the operation asks a group for no change.
    pub(crate) fn is_query(&self) -> bool {
        match self {
            Op::Redis(op) => !op.may_write(),
            op => matches!(op, Op::Query(_)) || op.is_for_replica(),
        }
    }

    /// Whether the operation is a read that only a node without a replica forwards.
    pub(crate) fn is_for_replica(&self) -> bool {
        matches!(self, Op::Fetch(_) | Op::Replica(_) | Op::Provisional(_) | Op::Superseded { .. })
    }

    /// Whether the operation needs this node's provisional log also while there is a majority.
    pub(crate) fn is_for_fallback(&self) -> bool {
        match self {
            Op::Command(Command::Provisional(command)) | Op::Once(_, Command::Provisional(command)) => {
                command.counter().is_some()
            }
            op => matches!(op, Op::Provisional(_)),
        }
    }
}

impl From<Txn> for Op {
    /// A transaction that writes nothing in either branch needs no log entry.
    fn from(txn: Txn) -> Op {
        if txn.is_read_only() { Op::Query(Query::Txn(txn)) } else { Op::Command(Command::Txn(txn)) }
    }
}

/// An answer with its receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The answer.
    pub body: ReplyBody,
    /// Guarantees of the answer.
    pub receipt: Receipt,
}

/// The answer to an [`Op`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyBody {
    /// To a command.
    Outcome(Outcome),
    /// To a query.
    Answer(QueryAnswer),
    /// To an operation on the list of keyspaces.
    Catalog(CatalogAnswer),
    /// To an operation on the list of lost writes.
    Lost(LostAnswer),
    /// To a command that was acknowledged before it was applied: its outcome is not known yet.
    Accepted,
    /// To [`Op::Acquire`].
    Acquired(HeldLock),
    /// To [`Op::Superseded`].
    Superseded(SupersededPage),
    /// To [`Op::Each`]: one result per operation, in their order.
    Each(Vec<Result<ReplyBody, Problem>>),
    /// To [`Op::Copies`].
    Copies(u32),
    /// To a command that became a provisional write.
    Provisional(Box<ProvisionalAck>),
    /// To [`Op::Provisional`].
    Lookup(Box<LookupAnswer>),
    /// To [`Op::Fetch`].
    Records(stream::LocatedBlocks),
    /// To [`Op::Redis`].
    Redis(RedisAnswer),
    /// To [`Op::Script`]: the text that a read found.
    Script(Option<bytes::Bytes>),
    /// To [`Op::Replica`].
    Replica(ReplicaAnswer),
    /// To [`Op::Backup`], and to a query with [`Options::cut`].
    Cut(CutReply),
}

/// Something the driver must do. Carry them out in the order given.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "replies are frequent, and a box would cost each an allocation")]
pub enum Output {
    /// Send, best effort: may be lost, repeated or reordered.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: PeerMessage,
    },
    /// Call [`BlockResponse::load`] off the loop, in the order given, and send its message. The job may be dropped.
    SendBlock(Box<BlockResponse>),
    /// Append to the write-ahead log and sync, in order; then [`Input::Written`]. Several batches may
    /// share one write. If there is no space, keep it and try again; if the disk fails, stop the process.
    Write(WriteBatch),
    /// Run off the loop, strictly after every store job given before; then [`Input::CheckpointDone`].
    Checkpoint(CheckpointJob),
    /// Run off the loop, strictly after every store job given before; then [`Input::InstallDone`]. A
    /// failure stops the process.
    Install(Box<InstallJob>),
    /// Run off the loop, strictly after every store job given before; then [`Input::ReclaimDone`].
    Reclaim(ReclaimJob),
    /// Run off the loop, strictly after every store job given before; then [`Input::ShrinkDone`]. Drop the job off the
    /// loop too, and not before [`ShrinkJob::is_read`] returns false.
    Shrink(ShrinkJob),
    /// Run off the loop, in any order and beside the store jobs; then [`Input::LongJobDone`].
    LongJob(LongJob),
    /// The log may free segments without entries from these indexes on. The highest number marks a deleted group.
    Retain(BTreeMap<GroupId, u64>),
    /// Answer a client.
    Reply {
        /// Token that the driver gave the request.
        token: u64,
        /// The answer.
        result: Result<Reply, Problem>,
        /// The request's phases and destination.
        journey: Journey,
    },
    /// Export a span, or drop it.
    Span(Box<ForwardedSpan>),
    /// Send an event to a watching client.
    Watch {
        /// Token that the driver gave the request.
        token: u64,
        /// The event.
        event: WatchEvent,
    },
    /// A peer broke the protocol: close its connections.
    Disconnect {
        /// The peer.
        peer: NodeId,
        /// Why, for the log.
        reason: String,
    },
    /// An event for logs and metrics; no action is needed.
    Event(NodeEvent),
}

impl Output {
    /// The message for a peer, if the output has one.
    pub(crate) fn message_mut(&mut self) -> Option<&mut PeerMessage> {
        match self {
            Output::Send { message, .. } => Some(message),
            Output::SendBlock(response) => Some(&mut response.message),
            _ => None,
        }
    }
}

/// An event to report to an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// This node's role in a group, or the leader it knows, changed.
    Role {
        /// The group.
        group: GroupId,
        /// Role now.
        role: Role,
        /// Term now.
        term: u64,
        /// The leader it follows, if it knows one.
        leader: Option<NodeId>,
    },
    /// The leader of a shard that no replica serves here changed. The event overrides an earlier [`NodeEvent::Role`].
    RemoteLeader {
        /// The group.
        group: GroupId,
        /// The leader, if this node hears one.
        leader: Option<NodeId>,
        /// The leader's term.
        term: u64,
    },
    /// This node follows a new topology. If the topology has removed this node, stop the process.
    Topology(Arc<Topology>),
    /// This node's replica of a Raft group applied a change of the group's members.
    MembersChanged {
        /// The group.
        group: GroupId,
        /// The members from now on.
        members: Box<Members>,
    },
    /// A keyspace's group started here.
    GroupStarted {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
    },
    /// A keyspace was deleted: its group stopped here.
    GroupStopped {
        /// The group.
        group: GroupId,
        /// Name of the deleted keyspace.
        keyspace: String,
    },
    /// A placed shard has added an empty replica on this node.
    ReplicaAdded {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
        /// The replica's ID among the members.
        member: ReplicaId,
    },
    /// A replica of a placed shard has stopped, and its erasure begins. A restart may repeat the event.
    ReplicaStopped {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
        /// The replica's ID among the members.
        member: ReplicaId,
    },
    /// That erasure is complete and durable.
    ReplicaErased {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
        /// The replica's ID among the members.
        member: ReplicaId,
    },
    /// This node's replica of a shard began or ceased to serve without a majority.
    Degraded {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
        /// Time and reason; `None` if the degradation has ended.
        degraded: Option<Degraded>,
    },
    /// This node's replica applied the decision about a provisional write. A restart may repeat the event.
    Reconciled {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
        /// The decision.
        decision: Decision,
    },
    /// A keyspace was deleted while this node held provisional writes to it.
    ProvisionalDropped {
        /// The group.
        group: GroupId,
        /// Name of the deleted keyspace.
        keyspace: String,
        /// The writes, which are deleted with the keyspace.
        writes: Vec<ProvisionalId>,
    },
    /// Nothing of a deleted keyspace's group is in the state store any more.
    GroupReclaimed {
        /// The group.
        group: GroupId,
    },
    /// The replicas of a group were compared for the first time since they were equal, and have different states.
    ReplicasDiffer {
        /// The group.
        group: GroupId,
        /// Name of the keyspace.
        keyspace: String,
        /// Log index at which the replicas were compared.
        index: u64,
        /// Nodes whose replicas differ from the majority; all that were compared if there is none.
        nodes: Vec<NodeId>,
        /// Whether a majority has one state.
        majority: bool,
    },
    /// A snapshot begins to stream to a peer.
    SnapshotSending {
        /// The group.
        group: GroupId,
        /// Receiver.
        to: NodeId,
        /// Log index of the snapshot.
        index: u64,
    },
    /// A snapshot from the leader replaced this node's state of a group.
    SnapshotInstalled {
        /// The group.
        group: GroupId,
        /// Log index of the snapshot.
        index: u64,
    },
    /// This leader compacts a history up to a revision before its time, because a disk or the disk quota is filling.
    HistoryShortened {
        /// The group.
        group: GroupId,
        /// The newest revision that is compacted.
        revision: u64,
    },
    /// A leaderless value is too long for a message. A read of several copies of the value fails. Below cluster
    /// version 7, the group's replication stops too.
    ValueTooLong {
        /// The group.
        group: GroupId,
        /// Length of the dropped message.
        bytes: usize,
    },
    /// A block of a stream cannot be read, and is requested from peers.
    BlockDamaged {
        /// Name of the segment's file.
        file: String,
        /// Position of the block, in bytes.
        position: u64,
    },
    /// A file has entered the list of damaged files.
    FileDamaged {
        /// The file.
        file: scrub::DamagedFile,
        /// Position of the damaged block, page or frame, in bytes; 0 if it is unknown.
        position: u64,
    },
    /// A damaged block was replaced.
    BlockRepaired {
        /// Name of the segment's file.
        file: String,
        /// Position of the block, in bytes.
        position: u64,
        /// The peer that sent it.
        from: NodeId,
    },
    /// This node transfers the leadership of a group, since its log is slow.
    LogIsSlow {
        /// The group.
        group: GroupId,
        /// The next leader.
        to: NodeId,
        /// Typical time of a sync of this node's log, in microseconds.
        sync_us: u64,
        /// Time that a sync takes at the other node, in microseconds.
        to_sync_us: u64,
    },
    /// The set of writes that the disk has room for changed.
    Room {
        /// Writes that the disk has room for.
        room: SpaceLevel,
        /// Free space then, in bytes.
        free_bytes: u64,
    },
    /// The state file was examined, to return unused space.
    Shrunk {
        /// Whether the shrink was requested.
        asked: bool,
        /// The result.
        shrunk: ShrinkResult,
    },
    /// Applied writes up to these indexes are in the checkpoint.
    Checkpointed {
        /// Per group.
        applied: BTreeMap<GroupId, u64>,
    },
}
