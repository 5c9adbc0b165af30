//! Writes that their clients do not wait for: `ack = none`.

use types::{Acks, Role, contract::Ack};

use super::waiting::Origin;
use crate::{
    api::{Op, Reply, ReplyBody, Request},
    degrade::may_degrade,
    node::Node,
    raft::early_acks::{ack_of, receipt_facts},
};

impl Node {
    /// Answers a valid write of `ack = none` before it is carried out. Answers whether the request was one.
    pub(crate) fn answer_ack_none(&mut self, origin: Origin, request: &Request, attempts: u32) -> bool {
        let Some(keyspace) = self.router.directory.get(&request.keyspace) else { return false };
        if matches!(origin, Origin::Nobody) || ack_of(&self.router.directory, request) != Ack::None {
            return false;
        }
        let Op::Command(command) = &request.op else { return false };
        if self.refuse_other_kind(request).is_some() {
            return false;
        }
        // One of several shards at most; which, was checked as the request was validated.
        let Ok(shard) = command.shard(keyspace.contract.shards) else { return false };
        if may_degrade(request) && self.degraded(keyspace.group.shard(shard)).is_some() {
            return false;
        }
        let group = self.raft.get(keyspace.group.shard(shard));
        let (role, term) =
            group.map_or((Role::Follower, 0), |group| (group.raft().role(), group.raft().term()));
        let acks = Acks { required: 0, got: 0, of: self.config.nodes(), durable: 0 };
        let facts = receipt_facts(acks, role, term);
        let receipt = self.receipt(&request.keyspace, &request.options.session, attempts, facts);
        self.reply(origin, Ok(Reply { body: ReplyBody::Accepted, receipt }));
        true
    }
}
