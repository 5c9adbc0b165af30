//! Messages between nodes, encoded as Protocol Buffers so that fields can be added. Field numbers are never reused.
//! The Raft engine's own message types are never sent.

pub use crate::paxos::{PaxosAsk, PaxosKind, PaxosReply, WireBallot};

/// One message to a peer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PeerMessage {
    /// The Raft group of the message.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The content. It is missing if a newer peer sends an unknown kind; such a message is ignored and counted.
    #[prost(oneof = "PeerBody", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 20, 21")]
    pub body: Option<PeerBody>,
    /// The sender's hybrid logical clock ([`types::Hlc`]) when it sends; 0 if it sends none. Any value is valid.
    #[prost(fixed64, tag = "50")]
    pub hlc: u64,
    /// The sender's replica ID ([`types::ReplicaId::from_field`]).
    #[prost(uint64, tag = "51")]
    pub from_replica: u64,
}

/// The kinds of message.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum PeerBody {
    /// Consensus.
    #[prost(message, tag = "2")]
    Raft(RaftMessage),
    /// A client's request, forwarded to the leader.
    #[prost(message, tag = "3")]
    Forward(Forward),
    /// The leader's response to it.
    #[prost(message, tag = "4")]
    ForwardReply(ForwardReply),
    /// A piece of a snapshot.
    #[prost(message, tag = "5")]
    SnapshotChunk(SnapshotChunk),
    /// The receiver's acknowledgement of a snapshot's chunks.
    #[prost(message, tag = "6")]
    SnapshotAck(SnapshotAck),
    /// A proposer's request about one key of a Paxos keyspace.
    #[prost(message, tag = "7")]
    PaxosAsk(PaxosAsk),
    /// An acceptor's response to it.
    #[prost(message, tag = "8")]
    PaxosReply(PaxosReply),
    /// A message between leaderless replicas (`leaderless`).
    #[prost(bytes = "bytes", tag = "9")]
    Leaderless(bytes::Bytes),
    /// Heartbeat of a node. It is sent every second, and to a peer that got no other message for a heartbeat
    /// interval.
    #[prost(message, tag = "10")]
    NodeHeartbeat(NodeHeartbeat),
    /// A client's request, forwarded to a leaderless replica.
    #[prost(message, tag = "11")]
    LeaderlessRequest(LeaderlessRequest),
    /// The response to it.
    #[prost(message, tag = "12")]
    LeaderlessResponse(LeaderlessResponse),
    /// A message for the subscribers of a channel at the receiver.
    #[prost(message, tag = "13")]
    Published(ChannelMessage),
    /// A message about the replacement of a member's disk: JSON, which only the server uses.
    #[prost(bytes = "bytes", tag = "20")]
    Members(bytes::Bytes),
    /// A question about users or status, or its answer: JSON, which only the server uses.
    #[prost(bytes = "bytes", tag = "21")]
    Question(bytes::Bytes),
    /// Comparison of the states of a group's replicas.
    #[prost(message, tag = "14")]
    Compare(Compare),
    /// Provisional writes of a shard, and whether the sender knows a leader of it.
    #[prost(message, tag = "15")]
    Provisional(ProvisionalSync),
    /// A request for a block of a stream's segment, or the response.
    #[prost(message, tag = "16")]
    Block(SegmentBlock),
    /// A part of a `Leaderless` message that may not fit into a frame.
    #[prost(message, tag = "17")]
    LeaderlessPart(LeaderlessPart),
}

/// Longest message that is sent in parts.
pub const MERGE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// A part of a long message between leaderless replicas. The parts are sent in order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaderlessPart {
    /// Number of the message, which the sender does not use again.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// Position of this part in the message, in bytes.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Whether the message ends with this part.
    #[prost(bool, tag = "3")]
    pub is_last: bool,
    /// The bytes of the part.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: bytes::Bytes,
}

/// A block of a segment file of the message's group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SegmentBlock {
    /// Number of the file.
    #[prost(uint64, tag = "1")]
    pub file: u64,
    /// Position of the block's first byte.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Length of the block.
    #[prost(uint32, tag = "3")]
    pub bytes: u32,
    /// CRC-32 of the block.
    #[prost(fixed32, tag = "4")]
    pub checksum: u32,
    /// Absent in a request. Empty if the sender does not have the block intact.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub data: Option<bytes::Bytes>,
    /// In a request, the receiver only verifies its copy. In a response, that copy is intact and durable, or the group
    /// has removed the segment; `data` is then empty.
    #[prost(bool, tag = "6")]
    pub is_check: bool,
}

/// State of the sender's provisional log, with writes that the receiver lacks. Vectors are in the encoding of
/// [`types::clock::VersionVector::to_bytes`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProvisionalSync {
    /// Whether the receiver is to respond with its own state.
    #[prost(bool, tag = "1")]
    pub asks: bool,
    /// Whether the sender knows a leader of the shard.
    #[prost(bool, tag = "2")]
    pub has_leader: bool,
    /// Writes that are on the sender's disk, or reconciled in its replica.
    #[prost(bytes = "bytes", tag = "3")]
    pub durable: bytes::Bytes,
    /// Writes that the receiver must have before it accepts `writes`.
    #[prost(bytes = "bytes", tag = "4")]
    pub after: bytes::Bytes,
    /// Encoded writes (`keyspace::provisional`), causes first, each behind its length (4 bytes, little-endian).
    #[prost(bytes = "bytes", tag = "5")]
    pub writes: bytes::Bytes,
}

/// One step of a comparison. The leader sends an index without hashes, a replica responds with its own hash, and
/// the leader sends all collected hashes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Compare {
    /// The log index at which the states are compared.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// State hashes at that index, 24 bytes each: the number of the replica's node, and the hash, little-endian.
    #[prost(bytes = "bytes", tag = "2")]
    pub hashes: bytes::Bytes,
    /// Whether these are the leader's collected hashes.
    #[prost(bool, tag = "3")]
    pub collected: bool,
}

/// A message on a channel. The current subscribers receive it, and no node stores it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ChannelMessage {
    /// The channel's name.
    #[prost(bytes = "bytes", tag = "1")]
    pub channel: bytes::Bytes,
    /// The published message.
    #[prost(bytes = "bytes", tag = "2")]
    pub message: bytes::Bytes,
    /// Whether the channel is a sharded channel. Those have their own names.
    #[prost(bool, tag = "3")]
    pub is_sharded: bool,
    /// A number for the run of the sender that has counted.
    #[prost(fixed64, tag = "4")]
    pub run: u64,
    /// The sender's counts of its earlier messages, which reveal a loss.
    #[prost(bytes = "bytes", tag = "5")]
    pub counts: bytes::Bytes,
    /// Whether there are only counts, and no message.
    #[prost(bool, tag = "6")]
    pub has_only_counts: bool,
}

/// A request to a replica, from a node without one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaderlessRequest {
    /// The sender's number of the request. Each attempt has its own.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Boot number of the sender.
    #[prost(fixed64, tag = "2")]
    pub boot: u64,
    /// The receiver's boot number in its last heartbeat. A receiver that restarted since then does not know whether
    /// it had accepted the request, and ignores it.
    #[prost(fixed64, tag = "3")]
    pub to_boot: u64,
    /// Time that the sender waits, in milliseconds.
    #[prost(uint64, tag = "4")]
    pub timeout_ms: u64,
    /// The request (`leaderless`).
    #[prost(bytes = "bytes", tag = "5")]
    pub request: bytes::Bytes,
    /// The counts from which the sender chose the request's number of copies.
    #[prost(message, optional, tag = "6")]
    pub counts: Option<WireCopyCounts>,
}

/// Size of a leaderless group. While the cluster's nodes have never changed, messages leave it out.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct WireCopyCounts {
    /// Number of holders.
    #[prost(uint32, tag = "1")]
    pub all: u32,
    /// Number of copies that stands for a quorum.
    #[prost(uint32, tag = "2")]
    pub quorum: u32,
}

/// Response to a [`LeaderlessRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaderlessResponse {
    /// Number of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Boot number of the sender of the request.
    #[prost(fixed64, tag = "2")]
    pub boot: u64,
    /// The replica's response (`leaderless`). If it is missing, nothing was done, since the replica does
    /// not serve clients, or its disk is full.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub told: Option<bytes::Bytes>,
    /// Whether the change was rejected because the disk is full.
    #[prost(bool, tag = "4")]
    pub no_space: bool,
    /// The counts by which the replica answered.
    #[prost(message, optional, tag = "5")]
    pub counts: Option<WireCopyCounts>,
    /// Offset of `told` in a response that is too long for a frame. Sent from cluster version 13 on.
    #[prost(uint64, tag = "6")]
    pub position: u64,
    /// Whether further parts follow. Sent from cluster version 13 on.
    #[prost(bool, tag = "7")]
    pub has_more: bool,
}

/// Heartbeat with the state of the sender.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeHeartbeat {
    /// Typical duration of a sync of its log, in microseconds; 0 if it is unknown.
    #[prost(uint64, tag = "1")]
    pub log_sync_us: u64,
    /// Random number of the sender's start.
    #[prost(fixed64, tag = "2")]
    pub boot: u64,
    /// The newest cluster version that the sender supports; 0 means the first.
    #[prost(uint32, tag = "3")]
    pub newest_version: u32,
    /// The sender's release, for people.
    #[prost(string, tag = "4")]
    pub release: String,
    /// Entries that the sender's disk has space for: 1 = none, 2 = entries that free space, 3 = a leader's entries, 4 =
    /// all. 0 means that the sender's release does not report it.
    #[prost(uint32, tag = "5")]
    pub room: u32,
    /// A number that changes when there is space for a snapshot that the sender had rejected.
    #[prost(uint32, tag = "6")]
    pub space_news: u32,
    /// Whether the sender is about to stop.
    #[prost(bool, tag = "7")]
    pub is_stopping: bool,
    /// Whether the stopping receiver may stop: the sender no longer follows it, and waits for no write's outcome.
    #[prost(bool, tag = "8")]
    pub releases_receiver: bool,
    /// The sender's time, in microseconds on a scale of its own; 0 if it does not measure round trips.
    #[prost(fixed64, tag = "10")]
    pub sent_us: u64,
    /// The last `sent_us` that the sender received from the receiver; 0 if there is none.
    #[prost(fixed64, tag = "11")]
    pub echo_us: u64,
    /// Time since that arrival, in microseconds.
    #[prost(uint64, tag = "12")]
    pub echo_held_us: u64,
    /// The sender's wall clock, in milliseconds since the Unix epoch; 0 if the sender's release does not report it.
    #[prost(uint64, tag = "13")]
    pub wall_ms: u64,
    /// The sender's monotonic clock, in milliseconds.
    #[prost(uint64, tag = "14")]
    pub mono_ms: u64,
    /// The last `mono_ms` that the sender received from the receiver, plus the time since its arrival.
    #[prost(uint64, optional, tag = "15")]
    pub echo_mono_ms: Option<u64>,
    /// The Raft groups that the sender leads; absent below cluster version 9.
    #[prost(message, optional, boxed, tag = "30")]
    pub leaders: Option<Box<crate::leaders::LeaderList>>,
    /// How far the sender has followed the topology; absent while the cluster's nodes have never changed.
    #[prost(message, optional, tag = "16")]
    pub report: Option<crate::reports::WireReport>,
    /// Disk space that the sender can fill before it nears refusing any write, in bytes; absent if it is unknown.
    #[prost(uint64, optional, tag = "17")]
    pub spare_bytes: Option<u64>,
    /// Size of the history that the sender's disk has room for in each shard; absent while the disk has space.
    #[prost(uint64, optional, tag = "19")]
    pub history_bytes_max: Option<u64>,
    /// The sender's disk and its replicas of placed shards; absent below cluster version 9.
    #[prost(message, optional, tag = "18")]
    pub storage: Option<crate::reports::WireStorage>,
}

/// A Raft message (Ongaro's thesis, chapters 3, 4, 6 and 9; etcd's message set).
#[derive(Clone, PartialEq, prost::Message)]
pub struct RaftMessage {
    /// A [`RaftKind`].
    #[prost(enumeration = "RaftKind", tag = "1")]
    pub kind: i32,
    /// Sender's term, or the term in which it would campaign for pre-votes.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Term of the entry at `index`.
    #[prost(uint64, tag = "3")]
    pub log_term: u64,
    /// Log index; its meaning depends on the kind.
    #[prost(uint64, tag = "4")]
    pub index: u64,
    /// Entries to append.
    #[prost(message, repeated, tag = "5")]
    pub entries: Vec<WireEntry>,
    /// Sender's commit index.
    #[prost(uint64, tag = "6")]
    pub commit: u64,
    /// Term of the entry at `commit`.
    #[prost(uint64, tag = "7")]
    pub commit_term: u64,
    /// Whether the request was rejected.
    #[prost(bool, tag = "8")]
    pub reject: bool,
    /// End of the rejecting follower's log, so that the leader can skip back.
    #[prost(uint64, tag = "9")]
    pub reject_hint: u64,
    /// Opaque context of ReadIndex rounds and of campaigns.
    #[prost(bytes = "vec", tag = "10")]
    pub context: Vec<u8>,
    /// Index from which a follower requests a snapshot.
    #[prost(uint64, tag = "11")]
    pub request_snapshot: u64,
    /// Position of a snapshot, for [`RaftKind::Snapshot`]; its data is sent in chunks.
    #[prost(uint64, tag = "12")]
    pub snapshot_index: u64,
    /// Term at `snapshot_index`.
    #[prost(uint64, tag = "13")]
    pub snapshot_term: u64,
    /// Voters at `snapshot_index`, by node number.
    #[prost(uint64, repeated, tag = "14")]
    pub snapshot_voters: Vec<u64>,
    /// Sender's election priority.
    #[prost(int64, tag = "15")]
    pub priority: i64,
    /// The sender's replica ID ([`types::ReplicaId::from_field`]).
    #[prost(uint64, tag = "16")]
    pub from_replica: u64,
    /// The replica ID that the message is meant for, in the same form. Any other replica drops the message.
    #[prost(uint64, tag = "17")]
    pub to_replica: u64,
    /// Members at `snapshot_index`, encoded as in a log entry; empty while the founders are the first members.
    #[prost(bytes = "vec", tag = "18")]
    pub snapshot_members: Vec<u8>,
    /// In a heartbeat: the leader offers to replace heartbeats by its leader list. In the response: the follower agrees.
    #[prost(bool, tag = "19")]
    pub is_idle: bool,
    /// In a [`RaftKind::TimeoutNow`]: an operator has requested the transfer.
    #[prost(bool, tag = "20")]
    pub is_manual: bool,
}

/// Kinds of Raft messages that may be sent between nodes. Any other kind from a peer is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum RaftKind {
    /// Never sent; an unknown number decodes to it.
    Unspecified = 0,
    /// Appends entries.
    Append = 1,
    /// Response to an append.
    AppendResponse = 2,
    /// Requests a vote.
    RequestVote = 3,
    /// Response to a vote request.
    RequestVoteResponse = 4,
    /// Announces a snapshot.
    Snapshot = 5,
    /// Leader's heartbeat.
    Heartbeat = 6,
    /// Response to a heartbeat.
    HeartbeatResponse = 7,
    /// Asks whether a vote request would succeed (thesis 9.6).
    RequestPreVote = 8,
    /// Response to such a question.
    RequestPreVoteResponse = 9,
    /// Transfer of leadership: the receiver must campaign now (thesis 3.10).
    TimeoutNow = 10,
    /// A follower requests the transfer of leadership to itself.
    TransferLeader = 11,
}

/// One log entry on the wire.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireEntry {
    /// Index.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Command.
    #[prost(bytes = "bytes", tag = "3")]
    pub data: bytes::Bytes,
}

/// A request that is forwarded to the leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forward {
    /// Number chosen by the sender, which the response repeats.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Time that the client still waits, in milliseconds from the arrival.
    #[prost(uint64, tag = "2")]
    pub timeout_ms: u64,
    /// The encoded request (`keyspace::codec`).
    #[prost(bytes = "bytes", tag = "3")]
    pub request: bytes::Bytes,
    /// Number of the attempt, from 1.
    #[prost(uint32, tag = "4")]
    pub attempt: u32,
    /// The term in which the sender knows the receiver as leader. The receiver rejects the request in any other
    /// term, so that a copy that survived a restart never runs a second time.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// Boot number of the sender; `id` counts from 1 within it.
    #[prost(uint64, tag = "6")]
    pub boot: u64,
    /// The request's span at the sender, if the sender exports it.
    #[prost(message, optional, tag = "7")]
    pub span: Option<crate::phases::ParentSpan>,
    /// Whether the sender has `term` from a leader's list, and not from a replica. It then confirms no read.
    #[prost(bool, tag = "8")]
    pub is_routed: bool,
    /// The ID of the sender's replica among the group's members; 0 stands for the ID of its disk.
    #[prost(uint64, tag = "9")]
    pub member: u64,
    /// Whether the request is a read that any replica may answer, in any term.
    #[prost(bool, tag = "10")]
    pub is_for_replica: bool,
}

/// Response to a [`Forward`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ForwardReply {
    /// The request's id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The encoded response (`node::codec`).
    #[prost(bytes = "bytes", tag = "2")]
    pub reply: bytes::Bytes,
    /// Boot number in the [`Forward`].
    #[prost(uint64, tag = "3")]
    pub boot: u64,
    /// The request's time at the leader.
    #[prost(message, optional, tag = "4")]
    pub phases: Option<crate::phases::PhaseTimes>,
    /// The encoded batches of a fetch.
    #[prost(bytes = "bytes", tag = "5")]
    pub records: bytes::Bytes,
}

/// A piece of a snapshot, in order from 0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotChunk {
    /// Number of the transfer, unique for each sender and boot.
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// Number of this chunk, from 0.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// Encoded and checksummed rows (`storage::snapshot`).
    #[prost(bytes = "bytes", tag = "3")]
    pub data: bytes::Bytes,
    /// Whether it is the last.
    #[prost(bool, tag = "4")]
    pub last: bool,
    /// The announcement, a [`RaftKind::Snapshot`]. Every chunk contains it.
    #[prost(message, optional, tag = "5")]
    pub announce: Option<RaftMessage>,
}

/// The receiver's acknowledgement of a transfer.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SnapshotAck {
    /// The transfer.
    #[prost(uint64, tag = "1")]
    pub transfer: u64,
    /// Number of received chunks, which is the number of the next one.
    #[prost(uint64, tag = "2")]
    pub next: u64,
    /// The receiver gave up because of a wrong chunk, a checksum or missing space. The transfer must start again.
    #[prost(bool, tag = "3")]
    pub failed: bool,
    /// The snapshot is installed, or was not needed.
    #[prost(bool, tag = "4")]
    pub done: bool,
    /// With `failed`: the disk is full. The receiver's heartbeats report when it has space.
    #[prost(bool, tag = "5")]
    pub no_space: bool,
    /// The receiver wants no further chunk until its next acknowledgement, to keep its rate of moves.
    #[prost(bool, tag = "6")]
    pub pauses: bool,
}
