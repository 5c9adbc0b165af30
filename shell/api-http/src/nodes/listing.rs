//! The list of nodes: the topology, joined with what this node knows from its configuration and its peers' hellos.

use std::{collections::BTreeSet, time::Duration};

use access::{Action, Need};
use gateway::{
    Members, Participation,
    member::{Member, reachable},
};
use node::{
    TopologyAnswer,
    steering::waits::{self, ChangeWait},
};
use quorate_api::nodes::{self as api, Membership, Node, Nodes};
use types::{
    ErrorCode, NodeId, Problem, Topology,
    topology::{ChangeFacts, NodeReport, NodeState, Promotion, ShardReplicas, StandbyRole},
};

use super::progress::Progress;
use crate::RequestState;

/// The topology in this node's replica. A node that takes no requests answers too, but without reports.
pub(super) async fn own_view(state: &RequestState, time_limit: Duration) -> Result<TopologyAnswer, Problem> {
    members(state)?;
    let node = state.node()?;
    // A node that has never reached a majority knows no users, and serves only `monitor`.
    node.check(&[if state.has_stored_users() { Need::Known } else { Need::Cluster(Action::Monitor) }])
        .await?;
    unchecked_view(state, time_limit).await
}

/// The nodes in this node's replica, for a caller whose permission `monitor` is checked already.
pub(crate) async fn known(state: &RequestState, time_limit: Duration) -> Result<Nodes, Problem> {
    nodes(state, &unchecked_view(state, time_limit).await?)
}

/// Like [`own_view`], for a caller whose permission is checked already.
pub(crate) async fn unchecked_view(
    state: &RequestState,
    time_limit: Duration,
) -> Result<TopologyAnswer, Problem> {
    let active = members(state)?.list().into_iter().filter(|member| member.state == Participation::Active);
    let reachable: BTreeSet<NodeId> = active.map(|member| member.node).collect();
    let node = state.node()?;
    if reachable.contains(&state.node_id())
        && node.may(&Need::Known)
        && let Ok((answer, _)) = node.show_nodes(true, time_limit).await
    {
        return Ok(answer);
    }
    let view = state.view()?;
    let topology = Topology::clone(&view.topology().borrow());
    let facts = ChangeFacts { wall_ms: view.wall_ms(), reachable, ..ChangeFacts::default() };
    Ok(TopologyAnswer { topology, is_changed: false, facts, warnings: Vec::new() })
}

/// The nodes of an answer. Its addresses come first, since the gateway may not have them yet.
pub(super) fn nodes(state: &RequestState, answer: &TopologyAnswer) -> Result<Nodes, Problem> {
    let TopologyAnswer { topology, facts, .. } = answer;
    let (members, announced) = (members(state)?, state.members());
    let progress = Progress::new(topology, facts);
    let listed = |node: NodeId| {
        let (record, invitation) = (topology.nodes.get(&node), topology.invitations.get(&node));
        let met = members.state_of(node);
        let recorded = invitation.map(|open| &open.addresses).or(record.map(|record| &record.addresses));
        let recorded = recorded.cloned().unwrap_or_default();
        let peer = recorded.peer.clone().or(met.peer);
        let known = announced.iter().find(|member| member.node == node.0).map(Member::addresses);
        let addresses = recorded.or(known.unwrap_or_default());
        let peer = peer.or(addresses.peer);
        let listener = (node == state.node_id()).then(|| state.http().to_string());
        let http = addresses.http.or_else(|| reachable(listener.as_deref()?, peer.as_deref())).or(listener);
        let promotion = invitation.map(|open| open.promotion).or(record.map(|record| record.promotion));
        let promotion = promotion.unwrap_or_default();
        let fraction = progress.of_node(node);
        Node {
            node: node.0,
            state: participation(met.state),
            reason: met.reason,
            disk: met.disk.or_else(|| record?.disk).map(|disk| disk.to_string()),
            starts: met.starts,
            release: met.release,
            cluster_version: met.cluster_version,
            peer,
            http,
            zone: addresses.zone,
            etcd: addresses.etcd,
            kafka: addresses.kafka,
            membership: match record.map(|record| record.state) {
                None => Membership::Invited,
                // `data_nodes` tells a data node from a learner.
                Some(NodeState::Learner | NodeState::Data) => Membership::Learner,
                Some(NodeState::Active) => Membership::Voter,
                Some(NodeState::Leaving) => Membership::Leaving,
                Some(NodeState::Lost) => Membership::Lost,
            },
            replica: record.map(|record| record.replica.0),
            reachable: facts.reachable.contains(&node),
            manual_promotion: promotion.is_manual,
            replaces: promotion.replaces.map(|replica| replica.node.0),
            invitation_left_ms: invitation.map(|open| open.ends_ms.saturating_sub(facts.wall_ms)),
            changing: fraction.is_some(),
            progress: fraction.unwrap_or(1.0),
            report: facts.reports.get(&node).map(report),
        }
    };
    // A node that waits to be admitted is not in its own topology yet.
    let waiting = topology.nodes.is_empty().then(|| state.node_id());
    let numbers: BTreeSet<NodeId> =
        topology.node_ids().chain(topology.invitations.keys().copied()).chain(waiting).collect();
    let fraction = progress.of_cluster();
    Ok(Nodes {
        nodes: numbers.into_iter().map(listed).collect(),
        revision: topology.revision,
        changing: fraction.is_some(),
        progress: fraction.unwrap_or(1.0),
        waits: Vec::new(),
        shards: Vec::new(),
        data_nodes: data_nodes(topology),
        standby_nodes: standby_nodes(topology),
        standby_data_nodes: nodes_with(topology, |it| it.is_data && it.standby == Some(StandbyRole::Data)),
        demoted_nodes: demoted_nodes(topology),
    })
}

/// The nodes of an answer, with the waits and shards. These name all keyspaces, so only monitors and operators get them.
pub(super) fn in_detail(
    state: &RequestState,
    answer: &TopologyAnswer,
    with_shards: bool,
) -> Result<Nodes, Problem> {
    let mut listed = nodes(state, answer)?;
    let node = state.node()?;
    let is_permitted = node.may(&Need::Cluster(Action::Monitor)) || node.may(&Need::Cluster(Action::Operate));
    // A node that takes no requests knows neither shards nor reports.
    if is_permitted && !answer.facts.shards.is_empty() {
        listed.waits = waits::of(&answer.topology, &answer.facts).into_iter().map(wait).collect();
        listed.shards = answer.facts.shards.iter().filter(|_| with_shards).map(placement).collect();
    }
    Ok(listed)
}

/// The members and invited nodes that are data nodes, sorted.
pub(crate) fn data_nodes(topology: &Topology) -> Vec<u64> {
    nodes_with(topology, |promotion| promotion.is_data)
}

/// The members and invited nodes that are standby nodes, sorted.
pub(super) fn standby_nodes(topology: &Topology) -> Vec<u64> {
    nodes_with(topology, |promotion| promotion.is_data && promotion.standby.is_some())
}

fn demoted_nodes(topology: &Topology) -> Vec<u64> {
    topology.nodes.iter().filter(|(_, record)| record.is_demoted()).map(|(node, _)| node.0).collect()
}

fn nodes_with(topology: &Topology, has_role: impl Fn(&Promotion) -> bool) -> Vec<u64> {
    let bound = topology.nodes.iter().map(|(node, record)| (node, &record.promotion));
    let invited = topology.invitations.iter().map(|(node, open)| (node, &open.promotion));
    let nodes = bound.chain(invited).filter(|(_, promotion)| has_role(promotion));
    Vec::from_iter(BTreeSet::from_iter(nodes.map(|(node, _)| node.0)))
}

fn wait(ChangeWait { node, reason, is_stalled, message }: ChangeWait) -> api::ChangeWait {
    api::ChangeWait { node: node.0, reason: reason.name().to_owned(), stalled: is_stalled, message }
}

fn placement(shard: &ShardReplicas) -> api::ShardPlacement {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    api::ShardPlacement {
        keyspace: shard.keyspace.clone(),
        group: shard.group.0,
        fixed_replicas: shard.fixed_replicas,
        current: numbers(&shard.current),
        outgoing: numbers(&shard.outgoing),
        former: numbers(&shard.former),
        recovering: shard.is_recovering,
    }
}

fn participation(state: Participation) -> api::NodeState {
    match state {
        Participation::Active => api::NodeState::Active,
        Participation::Waiting => api::NodeState::Waiting,
        Participation::Refused => api::NodeState::Refused,
        Participation::Down => api::NodeState::Down,
    }
}

fn report(report: &NodeReport) -> api::NodeReport {
    let NodeReport { groups, groups_caught_up, groups_settled, missing_bytes, is_pacing, .. } = *report;
    api::NodeReport { groups, groups_caught_up, groups_settled, missing_bytes, pacing: is_pacing }
}

fn members(state: &RequestState) -> Result<&Members, Problem> {
    state.known_members().ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            "this node is still reading its data directory",
            "retry in a moment, or use another node",
        )
    })
}
