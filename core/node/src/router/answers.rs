//! Answers on their way back: to the client, the peer or the part of this node that asked.

use types::{Applied, GroupId, Problem};
use wire::{PeerBody, message::ForwardReply};

use super::{
    codec,
    waiting::{Origin, Place},
};
use crate::{
    api::{Output, Reply},
    node::Node,
    problems,
};

impl Node {
    /// Ends a request, wherever it waits.
    pub(crate) fn answer(&mut self, id: u64, result: Result<Reply, Problem>) {
        if let Some(waiting) = self.router.requests.remove(id) {
            match waiting.place {
                Place::Raft(_) => self.raft.forget(id),
                Place::Proposing(group) => self.paxos.forget(group, id),
                Place::Leaderless(_) => self.leaderless.forget(id),
                Place::Provisional(group) => {
                    if let Some(fallback) = self.fallbacks.get_mut(&group) {
                        fallback.forget(id);
                    }
                }
                _ => {}
            }
            let under_key = waiting.is_once();
            let result = result.map_err(|problem| match waiting.maybe_applied {
                true => problems::after_a_try(problem),
                false if under_key && problem.applied == Applied::Unknown => problems::under_key(problem),
                false => problem,
            });
            self.reply(waiting.origin, result);
        }
    }

    /// Gives an answer to the client, the peer or the part of this node that asked.
    pub(crate) fn reply(&mut self, origin: Origin, result: Result<Reply, Problem>) {
        match origin {
            Origin::Client { token } => self.outbox.push(Output::Reply { token, result }),
            Origin::Catalog { id } => self.on_catalog_answer(id, result),
            Origin::KeyspaceList { asked_ms } => self.on_keyspace_list(asked_ms, &result),
            // It has taught what it could.
            Origin::Probe { .. } | Origin::Nobody => {}
            Origin::ReadIndex { group, number } => self.raft.on_read_index_answer(group, number, result),
            Origin::Reconcile { group } => {
                if let Some(fallback) = self.fallbacks.get_mut(&group) {
                    fallback.on_proposal_ended();
                }
            }
            Origin::Upgrade => self.on_upgrade_changed(),
            Origin::LostTask { token } => self.on_lost_task(token, result),
            Origin::LostReport { group } => self.raft.on_lost_report(group, result.is_ok()),
            Origin::LostBound { group } => self.raft.on_lost_bound(group, result.is_ok()),
            Origin::Acquire { id } => self.on_acquire_answer(id, result),
            Origin::Gather { id, shard } => self.on_gather_answer(id, shard, result),
            Origin::Peer { from, boot, id } => {
                let reply = ForwardReply { id, boot, reply: codec::encode_reply(&result).into() };
                self.send(GroupId::META, from, PeerBody::ForwardReply(reply));
            }
        }
    }
}
