//! Compares a node's messages with the content of its disk at that moment: votes and acknowledgements are sent only
//! after they are durable (Raft paper, figure 2: "updated on stable storage before responding").

use types::{GroupId, HardState, NodeId, ReplicaId};
use wire::{
    PeerBody, PeerMessage,
    message::{RaftKind, RaftMessage},
};

use crate::{machine::host::Host, world::failure::Violation};

/// Checks a message before it leaves its node: every promise in it must be durable.
pub fn check(host: &Host, to: NodeId, message: &PeerMessage) -> Result<(), Violation> {
    let Some(PeerBody::Raft(raft)) = &message.body else { return Ok(()) };
    let group = GroupId(message.group);
    let (durable, last_index) = (host.durable.hard_state(group), host.durable.last_index(group));
    let kept = match RaftKind::try_from(raft.kind) {
        Ok(RaftKind::RequestVoteResponse) if !raft.reject => voted(durable, to, raft),
        // An acknowledgement from an earlier term counts as a late message. One sync may have made the acknowledged
        // entries durable together with the entries of a later leader that replaced them.
        Ok(RaftKind::AppendResponse) if !raft.reject => {
            durable.term > raft.term || (durable.term == raft.term && last_index >= raft.index)
        }
        Ok(RaftKind::RequestVote) => durable.term >= raft.term,
        _ => true,
    };
    if kept {
        return Ok(());
    }
    Err(Violation::safety(
        "promises_are_durable",
        format!(
            "node {} tells node {to} in group {}: {:?} term {} index {}; on its disk are {durable:?} and entries up to {last_index}",
            host.id,
            message.group,
            raft.kind(),
            raft.term,
            raft.index
        ),
    ))
}

fn voted(state: HardState, to: NodeId, vote: &RaftMessage) -> bool {
    state.term > vote.term
        || (state.term == vote.term && state.vote == ReplicaId::from_field(vote.to_replica, to).0)
}
