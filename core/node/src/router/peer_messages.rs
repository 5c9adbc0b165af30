//! Messages from peers, each to the part of the node that it is for.

use types::{GroupId, NodeId, Now};
use wire::{PeerBody, PeerMessage};

use super::waiting::Place;
use crate::{api::Fatal, leaderless, node::Node, paxos, problems, raft};

impl Node {
    /// Takes one message from a peer. What breaks the protocol closes the connection; nothing that a peer says can stop this
    /// node.
    pub(crate) fn on_peer(&mut self, now: Now, from: NodeId, message: PeerMessage) -> Result<(), Fatal> {
        self.hear(now, from);
        let group = GroupId(message.group);
        let Some(body) = message.body else { return Ok(()) };
        match body {
            PeerBody::Raft(_) if types::has_bug!(self.planted_cannot_return(group)) => {}
            PeerBody::Raft(message) => self.step_raft(now, from, group, raft::Message::Raft(message))?,
            PeerBody::SnapshotChunk(chunk) => {
                self.step_raft(now, from, group, raft::Message::Chunk(chunk))?;
            }
            PeerBody::SnapshotAck(ack) => self.step_raft(now, from, group, raft::Message::Ack(ack))?,
            PeerBody::Block(block) => self.step_raft(now, from, group, raft::Message::Block(block))?,
            PeerBody::Compare(compare) => {
                self.with_raft(now, |engine, host| engine.on_compare(host, from, group, &compare))?;
            }
            PeerBody::PaxosAsk(ask) => self.step_paxos(now, from, group, paxos::Message::Ask(ask))?,
            PeerBody::PaxosReply(reply) => self.step_paxos(now, from, group, paxos::Message::Reply(reply))?,
            PeerBody::Merge(bytes) => {
                self.step_leaderless(now, from, group, leaderless::Message::Merge(bytes))?;
            }
            PeerBody::MergeAsk(ask) => {
                self.step_leaderless(now, from, group, leaderless::Message::Ask(ask))?;
            }
            PeerBody::MergeTold(told) => {
                self.step_leaderless(now, from, group, leaderless::Message::Reply(told))?;
            }
            PeerBody::Provisional(sync) => self.step_fallback(now, from, group, &sync)?,
            PeerBody::Forward(forward) => self.on_forward(now, from, group, &forward),
            PeerBody::ForwardReply(reply) => self.on_forward_reply(now, from, &reply),
            PeerBody::Pulse(pulse) => {
                self.peers.suspicion.on_pulse(from, pulse.log_sync_us);
                self.catalog.upgrade.on_pulse(now, from, &pulse);
                self.with_leaderless(now, |engine, host| engine.on_boot(host, from, pulse.boot));
                self.on_peer_room(from, pulse.room, pulse.space_news);
            }
            // The driver takes these.
            PeerBody::Published(_) | PeerBody::Members(_) => {}
        }
        Ok(())
    }

    fn step_raft(
        &mut self,
        now: Now,
        from: NodeId,
        group: GroupId,
        message: raft::Message,
    ) -> Result<(), Fatal> {
        // A group that has not started here yet: the peer repeats what matters.
        if self.raft.get(group).is_none() {
            return Ok(());
        }
        self.with_raft(now, |engine, host| engine.step(host, from, group, message))
    }

    fn step_paxos(
        &mut self,
        now: Now,
        from: NodeId,
        group: GroupId,
        message: paxos::Message,
    ) -> Result<(), Fatal> {
        self.with_paxos(now, |engine, host| engine.step(host, from, group, message))
    }

    fn step_leaderless(
        &mut self,
        now: Now,
        from: NodeId,
        group: GroupId,
        message: leaderless::Message,
    ) -> Result<(), Fatal> {
        self.with_leaderless(now, |engine, host| engine.step(host, from, group, message))
    }

    /// The connection to a peer was lost: requests to it may not have arrived, and its answers may be lost.
    pub(crate) fn on_peer_down(&mut self, now: Now, peer: NodeId) {
        self.peers.unreachable.insert(peer);
        self.raft.on_peer_down(peer);
        self.with_leaderless(now, |engine, host| engine.on_peer_down(host, peer));
        for id in
            self.router.requests.at(|place| matches!(place, Place::Forwarded(_, leader) if leader == peer))
        {
            if !self.router.requests.retry_repeatable(id, 0) {
                self.answer(id, Err(problems::leader_lost(peer)));
            }
        }
    }
}
