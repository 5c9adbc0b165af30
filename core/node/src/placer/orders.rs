//! Placements that operators ask for: the first members of a keyspace, and the move of one replica.

use std::borrow::Cow;

use types::{
    Contract, ErrorCode, GroupId, NodeId, Problem, Replica,
    limits::PLACED_REPLICAS_MIN,
    topology::{MoveReason, ReplicaState, ShardPlacement},
};

use super::{
    PlacerInput,
    disks::{DISK_PERCENT_MAX, DiskSize},
    layout::{Layout, Scope},
};

/// The first members of each shard of a new keyspace, beginning with its preferred leader. The cluster has enough
/// nodes for the contract. A silent or full node is chosen only if no other node is left.
pub fn first_members(input: &PlacerInput<'_>, contract: &Contract) -> Vec<Vec<Replica>> {
    let (mut layout, keyspace) = (Layout::new(input), input.keyspaces.len());
    let hosts: Vec<NodeId> = input.topology.hosts().map(|host| host.node).collect();
    for _ in 0..contract.shards {
        // Each shard breaks ties in another order, so that the leaderships of a dead node go to many nodes.
        let group = GroupId(layout.shards.len() as u64);
        let mut free = types::placement::holders(group, hosts.len() as u32, &hosts);
        let mut chosen: Vec<NodeId> = Vec::new();
        for _ in 0..contract.replicas.unwrap_or(PLACED_REPLICAS_MIN) {
            let best = free.iter().copied().min_by_key(|node| {
                let load = &layout.loads[node];
                let crowd = chosen.iter().filter(|other| layout.loads[*other].zone == load.zone).count();
                let is_full = [DiskSize::Whole, DiskSize::Writable]
                    .map(|size| !layout.stays_within(*node, size, DISK_PERCENT_MAX, 0));
                (!layout.is_reachable(*node), is_full, crowd, load.replicas.of(keyspace), load.replicas.total)
            });
            free.retain(|node| Some(*node) != best);
            chosen.extend(best);
        }
        let voters: Vec<Replica> =
            input.topology.hosts().filter(|host| chosen.contains(&host.node)).collect();
        let leader = layout.least_leading(keyspace, chosen.into_iter()).expect("a cluster has a voter");
        layout.add(keyspace, GroupId::META, Cow::Owned(ShardPlacement::first(&voters, leader)));
    }
    while let Some(chain) = layout.leader_chain(Scope::Keyspace(keyspace)) {
        chain.into_iter().for_each(|(at, node)| layout.prefer(at, node));
    }
    let members = |at: usize| {
        let placement = &layout.shards[at].placement;
        let mut members: Vec<Replica> = placement.in_state(ReplicaState::Voter).collect();
        members.sort_by_key(|member| member.node != placement.preferred_leader);
        members
    };
    layout.shards_in(Scope::Keyspace(keyspace)).map(members).collect()
}

/// The placement of a shard after an operator's move, which pins the shard.
///
/// # Errors
/// The reason why the replica cannot move there now.
pub fn moved(
    input: &PlacerInput<'_>,
    group: GroupId,
    from: NodeId,
    to: NodeId,
) -> Result<ShardPlacement, Problem> {
    use ErrorCode::{InvalidArgument, NoQuorum, NoSpace, Unavailable};
    const LOOK: &str = "`quorate placer show` lists the nodes and replicas";
    const WAIT: &str = "repeat this command later; `quorate placer show` shows the progress";
    let refuse = |code, message: String, next_step: &str| Err(Problem::not_applied(code, message, next_step));
    let mut layout = Layout::new(input);
    let Some(at) = layout.shards.iter().position(|shard| shard.group == group) else {
        return refuse(
            InvalidArgument,
            "the keyspace is on all voters".into(),
            "run `quorate keyspace place` first",
        );
    };
    let shard = &layout.shards[at];
    let votes = |node| shard.state_on(node) == Some(ReplicaState::Voter);
    match (votes(from), votes(to)) {
        // The move was made before.
        (false, true) if input.topology.nodes.contains_key(&from) => {}
        (false, _) => {
            return refuse(InvalidArgument, format!("node {from} has no replica of the shard"), LOOK);
        }
        (true, true) => {
            return refuse(InvalidArgument, format!("node {to} has a replica of the shard already"), LOOK);
        }
        _ if !input.topology.hosts().any(|host| host.node == to) => {
            return refuse(InvalidArgument, format!("node {to} is neither a voter nor a data node"), LOOK);
        }
        _ if !layout.is_reachable(to) => {
            return refuse(
                Unavailable,
                format!("node {to} cannot be reached"),
                "start it, or use another node",
            );
        }
        _ if !shard.pending_targets().is_empty() && !shard.pending_targets().contains(&from) => {
            return refuse(Unavailable, "another replica of the shard is moving".into(), WAIT);
        }
        _ if shard.state_on(to).is_some() && layout.is_busy(at, to) => {
            return refuse(
                Unavailable,
                format!("node {to} still erases its earlier replica of the shard"),
                WAIT,
            );
        }
        _ if !layout.has_room(at, to, DiskSize::Whole) => {
            let message = format!(
                "node {to} would use over {DISK_PERCENT_MAX} % of its disk, or lacks space for the copy"
            );
            return refuse(NoSpace, message, "free space there, or use another node");
        }
        _ if !layout.keeps_quorum(at, Some(from), Some(to)) => {
            return refuse(NoQuorum, "the shard has no quorum".into(), "start its silent nodes");
        }
        _ => layout.exchange(at, Some(from), Some(to), MoveReason::Operator),
    }
    Ok(ShardPlacement { is_pinned: true, ..layout.edit(at).clone() })
}
