//! Inputs of a node, each as one line of a trace.

use node::Input;

/// Formats an input in a few words for the trace.
pub(super) struct InputSummary<'a>(pub &'a Input);

impl std::fmt::Display for InputSummary<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Input::Tick => f.write_str("tick"),
            Input::Peer { from, message } => {
                write!(f, "{from}: group {} ", message.group)?;
                match &message.body {
                    Some(wire::PeerBody::Raft(raft)) => write!(
                        f,
                        "{:?} term {} index {} entries {} commit {} reject {}",
                        raft.kind(),
                        raft.term,
                        raft.index,
                        raft.entries.len(),
                        raft.commit,
                        raft.reject
                    ),
                    Some(wire::PeerBody::Forward(forward)) => write!(f, "forward {}", forward.id),
                    Some(wire::PeerBody::ForwardReply(reply)) => write!(f, "forward reply {}", reply.id),
                    Some(wire::PeerBody::SnapshotChunk(chunk)) => {
                        write!(f, "snapshot {} chunk {}", chunk.transfer, chunk.number)
                    }
                    Some(wire::PeerBody::SnapshotAck(ack)) => write!(f, "{ack:?}"),
                    Some(wire::PeerBody::PaxosAsk(ask)) => {
                        write!(f, "{:?} round {} {:?} {:?}", ask.kind(), ask.round, ask.key, ask.ballot)
                    }
                    Some(wire::PeerBody::PaxosReply(reply)) => {
                        let accepted = reply.accepted;
                        write!(f, "round {} accepted {accepted:?} refused {:?}", reply.round, reply.refused)
                    }
                    Some(wire::PeerBody::Leaderless(bytes)) => {
                        write!(f, "{} bytes between replicas", bytes.len())
                    }
                    Some(wire::PeerBody::Provisional(sync)) => {
                        write!(f, "{} bytes of provisional writes", sync.writes.len())
                    }
                    Some(wire::PeerBody::NodeHeartbeat(_)) => f.write_str("heartbeat"),
                    Some(wire::PeerBody::Compare(compare)) => {
                        write!(f, "states at index {}: {} bytes", compare.index, compare.hashes.len())
                    }
                    Some(wire::PeerBody::Published(_)) => f.write_str("a message on a channel"),
                    Some(wire::PeerBody::Members(_)) => f.write_str("a message about members"),
                    Some(wire::PeerBody::Question(_)) => f.write_str("a message about users"),
                    Some(wire::PeerBody::LeaderlessPart(part)) => {
                        write!(f, "a part at byte {}", part.position)
                    }
                    Some(wire::PeerBody::Block(block)) => {
                        write!(f, "block at {} of segment {}", block.position, block.file)
                    }
                    Some(wire::PeerBody::LeaderlessRequest(ask)) => write!(f, "ask {} of a replica", ask.id),
                    Some(wire::PeerBody::LeaderlessResponse(response)) => {
                        write!(f, "told {} by a replica", response.id)
                    }
                    None => f.write_str("nothing known"),
                }
            }
            Input::Standing(standing) => write!(f, "standing: {standing:?}"),
            Input::EmptyPeer { peer, .. } => write!(f, "node {peer} runs on an empty disk"),
            Input::Admitted { replica, founders } => {
                write!(f, "admitted as replica {replica} of {founders:?}")
            }
            Input::Applicant { node, disk, .. } => write!(f, "node {node} applies with disk {disk}"),
            Input::PeerDown(peer) => write!(f, "peer {peer} down"),
            Input::Client { token, .. } => write!(f, "request {token}"),
            Input::Watch { token, .. } => write!(f, "watch {token}"),
            Input::WatchCredit { token, bytes } => write!(f, "watch {token} took {bytes} bytes"),
            Input::WatchAsk { token } => write!(f, "watch {token} asks how far it is"),
            Input::Unwatch { token } => write!(f, "watch {token} ends"),
            Input::Written { seq, .. } => write!(f, "written {}", seq.0),
            Input::Space { free_bytes, log_is_full, .. } => {
                write!(f, "{free_bytes} bytes free, log full: {log_is_full}")
            }
            Input::LongJobDone(_) => f.write_str("long job done"),
            Input::ShrinkDone(done) => write!(f, "state file: {:?}", done.shrunk()),
            Input::CheckpointDone(done) => write!(f, "checkpoint done: {}", done.is_some()),
            Input::ReclaimDone(done) => write!(f, "reclaimed: {}", done.is_some()),
            Input::InstallDone(done) => write!(f, "installed group {}", done.group()),
        }
    }
}
