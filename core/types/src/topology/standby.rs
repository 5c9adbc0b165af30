//! The standby side: nodes that copy the Raft keyspaces without a vote, and the switch that swaps the two sides.
//!
//! The switch is an ordinary change of the nodes. The standby nodes are promoted, and the voters leave. A voter that has
//! handed over its data is not removed, but stays as a standby node.
//!
//! Guarantee G-SWITCH: a switch loses no write, and keeps every guarantee.

use serde::{Deserialize, Serialize};

use super::{
    ChangeFacts, NodeRecord, NodeState, Promotion, Topology,
    change::{refused, unknown_node},
};
use crate::{
    ErrorCode, NodeId, Problem, Replica,
    limits::{DISKS_MAX, SWITCH_LAG_MS_MAX, VOTERS_MAX},
};

/// The role that a standby node gets from a switch or a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandbyRole {
    /// A voter. The node copies all keyspaces that are not balanced, and shards of the others.
    Voter,
    /// A data node. The node copies only shards of balanced keyspaces.
    Data,
}

impl Promotion {
    /// The conditions of a standby node, which never takes a voter's place by itself.
    pub fn of_standby(role: StandbyRole) -> Promotion {
        Promotion { is_manual: true, replaces: None, is_data: true, standby: Some(role) }
    }
}

impl NodeRecord {
    /// Whether the node is a voter that a switch demotes.
    pub fn is_demoted(&self) -> bool {
        self.state == NodeState::Leaving && self.promotion.standby.is_some() && !self.promotion.is_data
    }
}

impl Topology {
    /// Whether a node is on the standby side, in any state. A voter is there only once its demotion has ended.
    pub fn is_standby(&self, node: NodeId) -> bool {
        self.standby_role(node).is_some()
    }

    /// The role of a node on the standby side.
    pub fn standby_role(&self, node: NodeId) -> Option<StandbyRole> {
        let promotion = self.nodes.get(&node)?.promotion;
        promotion.standby.filter(|_| promotion.is_data)
    }

    /// The standby nodes that have joined and stay, sorted. They include the voters that a switch demotes.
    pub fn standby_side(&self) -> impl Iterator<Item = Replica> + Clone {
        let stays = |record: &NodeRecord| {
            record.is_demoted() || (record.state == NodeState::Data && record.promotion.standby.is_some())
        };
        let nodes = self.nodes.iter().filter(move |(_, record)| stays(record));
        nodes.map(|(node, record)| Replica { node: *node, id: record.replica })
    }

    /// The standby nodes that still make their first copy, sorted.
    pub fn joining_standby(&self) -> impl Iterator<Item = NodeId> {
        self.in_state(NodeState::Learner).map(|disk| disk.node).filter(|node| self.is_standby(*node))
    }

    /// Whether a switch has begun, and has not ended.
    pub fn is_switching(&self) -> bool {
        self.nodes.values().any(NodeRecord::is_demoted)
    }

    /// The role of a further standby node. It is that of a data node once all places of voters are taken.
    pub(super) fn next_standby_role(&self, node: NodeId, is_data: bool) -> StandbyRole {
        let staying =
            self.nodes.values().filter(|record| record.state.may_become_voter() || record.is_demoted());
        let invited =
            self.invitations.iter().filter(|(other, _)| **other != node).map(|(_, open)| open.promotion);
        let roles = staying.map(|record| record.promotion).chain(invited).map(|promotion| promotion.standby);
        let voters = roles.filter(|role| *role == Some(StandbyRole::Voter)).count();
        if is_data || voters >= VOTERS_MAX { StandbyRole::Data } else { StandbyRole::Voter }
    }

    /// Refuses to make a single voter of a node that is on the standby side, or is invited to it.
    pub(super) fn refuse_standby(&self, node: NodeId) -> Result<(), Problem> {
        let is_invited = self.invitations.get(&node).is_some_and(|open| open.promotion.standby.is_some());
        if !is_invited && !self.is_standby(node) {
            return Ok(());
        }
        let message = format!("node {node} is a standby node, and writes would wait for its region");
        Err(refused(message, "move all votes there with `quorate standby switch`, or use another node"))
    }

    /// Swaps the sides, unless the node `to` is on the primary side already.
    pub(super) fn switch(&mut self, to: NodeId, facts: &ChangeFacts) -> Result<(), Problem> {
        let record = self.nodes.get(&to).ok_or_else(|| unknown_node(to))?;
        if record.promotion.standby.is_none() {
            return Ok(());
        }
        self.refuse_switch(facts)?;
        for record in self.nodes.values_mut() {
            (record.state, record.promotion) = match (record.promotion.standby, record.state) {
                (Some(StandbyRole::Voter), _) => (NodeState::Active, Promotion::default()),
                (Some(StandbyRole::Data), state) => (state, Promotion { standby: None, ..record.promotion }),
                (None, NodeState::Active) => (
                    NodeState::Leaving,
                    Promotion { standby: Some(StandbyRole::Voter), ..Promotion::default() },
                ),
                (None, state) => (state, Promotion::of_standby(StandbyRole::Data)),
            };
        }
        let add_standby = |problem: Problem| Problem { next_step: ADD_STANDBY.to_owned(), ..problem };
        facts.refuse_too_few_nodes(false, self.goal_voters().len()).map_err(add_standby)?;
        facts.refuse_too_few_nodes(true, self.hosts().count()).map_err(add_standby)?;
        self.refuse_lost_quorum(false, facts)
    }

    fn refuse_switch(&self, facts: &ChangeFacts) -> Result<(), Problem> {
        let not_now = |message: String, next_step: &str| {
            Err(Problem::not_applied(ErrorCode::Unavailable, message, next_step))
        };
        let changes = |record: &NodeRecord| {
            !matches!(record.state, NodeState::Active | NodeState::Data)
                || record.promotion.replaces.is_some()
        };
        let changing = self.nodes.iter().find(|(_, record)| changes(record)).map(|(node, _)| node);
        if let Some(node) = changing.or(self.invitations.keys().next()) {
            let message = format!("node {node} is joining or leaving, or is part of an earlier switch");
            return not_now(message, "end that change first; `quorate node list` shows its progress");
        }
        let roles = self.node_ids().filter(|node| self.standby_role(*node) == Some(StandbyRole::Voter));
        let (before, after) = (self.goal_voters().len(), roles.count());
        if after < before.min(3) {
            let message =
                format!("the primary side has {before} voters, and the standby side would have only {after}");
            return Err(refused(message, ADD_STANDBY));
        }
        if before > VOTERS_MAX {
            let message =
                format!("the cluster has {before} voters, and at most {VOTERS_MAX} can change sides");
            return Err(refused(message, "remove voters first: quorate node remove N"));
        }
        // All other changes need a new disk for each pair of stages, which bounds the row.
        if self.stages.len() >= DISKS_MAX {
            let message = format!("the voters have changed {DISKS_MAX} times");
            return Err(refused(message, "restore a backup into a new cluster"));
        }
        for (node, record) in &self.nodes {
            facts.refuse_unknown_disk(*node, record.replica)?;
            if !facts.reachable.contains(node) {
                let next_step = "start it, or remove it with --lost; if the whole primary side is lost, promote the \
                                 standby side with `quorate recover run`";
                return not_now(
                    format!("node {node} cannot be reached, so the sides cannot swap"),
                    next_step,
                );
            }
        }
        if self.is_moving {
            return not_now("the data of an earlier change still moves".into(), "repeat this command later");
        }
        let message = match facts.standby_lag_ms {
            Some(lag_ms) if lag_ms <= SWITCH_LAG_MS_MAX => return Ok(()),
            Some(lag_ms) => format!(
                "the standby side lags by {} s, and a switch allows {} s",
                lag_ms.div_ceil(1_000),
                SWITCH_LAG_MS_MAX / 1_000
            ),
            None => "the standby side has no complete copy yet".to_owned(),
        };
        not_now(message, "repeat this command once `quorate status` shows a lower lag")
    }
}

const ADD_STANDBY: &str = "add another standby node first: quorate node add N --standby";
