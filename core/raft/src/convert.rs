//! Conversion between the wire's messages and the engine's.
//!
//! Entries from peers always have the engine's normal type. The wire format cannot express its configuration-change
//! types, the only ones whose data the engine parses.

use raft::eraftpb;
use raft::eraftpb::MessageType;
use types::{Entry, LogPosition, Members, NodeId, Replica, ReplicaId};
use wire::message::{RaftKind, RaftMessage, WireEntry};

/// The engine's form of the members. Its IDs are the replica IDs.
pub(crate) fn conf_state(members: &Members) -> eraftpb::ConfState {
    let ids = |replicas: &[Replica]| replicas.iter().map(|replica| replica.id.0).collect();
    eraftpb::ConfState {
        voters: ids(&members.voters),
        voters_outgoing: ids(&members.outgoing),
        learners: ids(&members.learners),
        ..Default::default()
    }
}

/// The engine's announcement of a snapshot. Its data are the encoded members. The data are empty if founders are the
/// group's first members and still its members, because all releases read such an announcement.
pub(crate) fn engine_snapshot(position: LogPosition, members: &Members) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot::default();
    let nodes: Vec<NodeId> = members.voters.iter().map(|voter| voter.node).collect();
    if *members != Members::of_founders(&nodes) {
        snapshot.data = members.to_entry().into();
    }
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (position.index, position.term);
    metadata.set_conf_state(conf_state(members));
    snapshot
}

/// The members that a peer's announcement of a snapshot names, if they are valid.
pub(crate) fn announced_members(message: &RaftMessage) -> Result<Members, &'static str> {
    if !message.snapshot_members.is_empty() {
        return Members::from_entry(&message.snapshot_members).ok_or("the members have an unknown format")?;
    }
    let nodes: Vec<NodeId> = message.snapshot_voters.iter().copied().map(NodeId).collect();
    let members = Members::of_founders(&nodes);
    members.check().map(|()| members)
}

/// Converts an entry without copying its data.
pub(crate) fn engine_entry(entry: &Entry) -> eraftpb::Entry {
    eraftpb::Entry { term: entry.term, index: entry.index, data: entry.data.clone(), ..Default::default() }
}

pub(crate) fn own_entry(entry: &eraftpb::Entry) -> Entry {
    assert_eq!(
        entry.get_entry_type(),
        eraftpb::EntryType::EntryNormal,
        "the engine changes no members itself"
    );
    Entry { index: entry.index, term: entry.term, data: entry.data.clone() }
}

/// Converts a checked message for the engine. Fields that its kind does not use are dropped.
pub(crate) fn to_engine(from: ReplicaId, kind: RaftKind, message: RaftMessage) -> eraftpb::Message {
    let mut out =
        eraftpb::Message { from: from.0, term: message.term, commit: message.commit, ..Default::default() };
    out.set_msg_type(engine_kind(kind));
    match kind {
        RaftKind::Append => {
            (out.index, out.log_term) = (message.index, message.log_term);
            let entries = message.entries.into_iter().map(|entry| eraftpb::Entry {
                index: entry.index,
                term: entry.term,
                data: entry.data,
                ..Default::default()
            });
            out.set_entries(entries.collect::<Vec<_>>().into());
        }
        RaftKind::AppendResponse => {
            (out.index, out.log_term) = (message.index, message.log_term);
            (out.reject, out.reject_hint) = (message.reject, message.reject_hint);
            out.request_snapshot = message.request_snapshot;
        }
        RaftKind::RequestVote | RaftKind::RequestPreVote => {
            (out.index, out.log_term) = (message.index, message.log_term);
            out.commit_term = message.commit_term;
            out.context = message.context.into();
        }
        RaftKind::RequestVoteResponse | RaftKind::RequestPreVoteResponse => {
            out.reject = message.reject;
            out.commit_term = message.commit_term;
        }
        RaftKind::Snapshot => {
            let position = LogPosition { index: message.snapshot_index, term: message.snapshot_term };
            let members = announced_members(&message).expect("the message check has accepted the members");
            out.set_snapshot(engine_snapshot(position, &members));
        }
        RaftKind::Heartbeat | RaftKind::HeartbeatResponse => {
            out.context = message.context.into();
        }
        RaftKind::TimeoutNow | RaftKind::TransferLeader | RaftKind::Unspecified => {}
    }
    out
}

/// Converts a message of the engine for the wire.
pub(crate) fn to_wire(mut message: eraftpb::Message) -> RaftMessage {
    let entries = message.take_entries().into_iter().map(|mut entry| WireEntry {
        index: entry.index,
        term: entry.term,
        data: entry.take_data(),
    });
    let mut out = RaftMessage {
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: entries.collect(),
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context.to_vec(),
        request_snapshot: message.request_snapshot,
        ..RaftMessage::default()
    };
    out.set_kind(wire_kind(message.get_msg_type()));
    if message.has_snapshot() {
        let metadata = message.get_snapshot().get_metadata();
        (out.snapshot_index, out.snapshot_term) = (metadata.index, metadata.term);
        out.snapshot_members = message.get_snapshot().data.to_vec();
        if out.snapshot_members.is_empty() {
            // A founder's replica ID is its node number plus one.
            out.snapshot_voters = metadata.get_conf_state().voters.iter().map(|id| id - 1).collect();
        }
    }
    out
}

fn engine_kind(kind: RaftKind) -> MessageType {
    match kind {
        RaftKind::Append => MessageType::MsgAppend,
        RaftKind::AppendResponse => MessageType::MsgAppendResponse,
        RaftKind::RequestVote => MessageType::MsgRequestVote,
        RaftKind::RequestVoteResponse => MessageType::MsgRequestVoteResponse,
        RaftKind::Snapshot => MessageType::MsgSnapshot,
        RaftKind::Heartbeat => MessageType::MsgHeartbeat,
        RaftKind::HeartbeatResponse => MessageType::MsgHeartbeatResponse,
        RaftKind::RequestPreVote => MessageType::MsgRequestPreVote,
        RaftKind::RequestPreVoteResponse => MessageType::MsgRequestPreVoteResponse,
        RaftKind::TimeoutNow => MessageType::MsgTimeoutNow,
        RaftKind::TransferLeader => MessageType::MsgTransferLeader,
        RaftKind::Unspecified => unreachable!("refused by the message check"),
    }
}

fn wire_kind(kind: MessageType) -> RaftKind {
    match kind {
        MessageType::MsgAppend => RaftKind::Append,
        MessageType::MsgAppendResponse => RaftKind::AppendResponse,
        MessageType::MsgRequestVote => RaftKind::RequestVote,
        MessageType::MsgRequestVoteResponse => RaftKind::RequestVoteResponse,
        MessageType::MsgSnapshot => RaftKind::Snapshot,
        MessageType::MsgHeartbeat => RaftKind::Heartbeat,
        MessageType::MsgHeartbeatResponse => RaftKind::HeartbeatResponse,
        MessageType::MsgRequestPreVote => RaftKind::RequestPreVote,
        MessageType::MsgRequestPreVoteResponse => RaftKind::RequestPreVoteResponse,
        MessageType::MsgTimeoutNow => RaftKind::TimeoutNow,
        MessageType::MsgTransferLeader => RaftKind::TransferLeader,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp => panic!("the engine sends no {kind:?} to peers"),
    }
}
