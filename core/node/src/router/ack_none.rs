//! Writes that their clients do not wait for: `ack = none`.

use types::{Acks, GroupId, Role, contract::Ack};

use crate::{
    api::{NodeConfig, Op},
    degrade::may_degrade,
    directory::Directory,
    engine::ReceiptFacts,
    raft::{
        RaftGroups,
        early_acks::{ack_of, receipt_facts},
    },
    request::{Origin, Submission, value_kinds},
};

/// Facts for the receipt of a valid write that is answered before it is carried out; `None` for any other request.
pub(crate) fn early_facts(
    config: &NodeConfig,
    directory: &Directory,
    raft: &RaftGroups,
    is_degraded: impl FnOnce(GroupId) -> bool,
    submission: &Submission,
) -> Option<ReceiptFacts> {
    let Submission { origin, request, .. } = submission;
    let keyspace = directory.get(&request.keyspace)?;
    if matches!(origin, Origin::Nobody) || ack_of(directory, request) != Ack::None {
        return None;
    }
    let Op::Command(command) = &request.op else { return None };
    if value_kinds::refuse_other_kind(directory, request).is_some() {
        return None;
    }
    let group = keyspace.group.shard(command.shard(keyspace.contract.shards).ok()?);
    if may_degrade(request) && is_degraded(group) {
        return None;
    }
    let (role, term) =
        raft.get(group).map_or((Role::Follower, 0), |group| (group.raft().role(), group.raft().term()));
    let acks = Acks { required: 0, got: 0, of: config.nodes(), durable: 0 };
    Some(receipt_facts(acks, role, term))
}
