//! The [verdicts](ShardReplicas::judge) on all shards, as refusals of a change and as its losses.
//!
//! Guarantee G-LOSS-ACCEPTED: a disk is declared lost only if each shard keeps the writes that a quorum acknowledged, or
//! if the operator accepts their loss. The list of lost writes then names the keyspace.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChangeFacts, Conditions, Impairment, ShardHealth, ShardReplicas, WriteLoss};
use crate::{ErrorCode, GroupId, NodeId, Problem, Reason, contract::Ack};

/// The writes of one keyspace that may have been only on lost disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceLoss {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Group of the keyspace's first shard.
    pub group: GroupId,
    /// The worst loss of any shard.
    pub loss: WriteLoss,
    /// The affected shards by their numbers.
    shards: BTreeMap<u64, WriteLoss>,
}

impl KeyspaceLoss {
    /// The losses of these shards with the disks of the nodes `lost`, sorted by keyspace.
    pub fn of(shards: &[ShardReplicas], lost: &[NodeId]) -> Vec<KeyspaceLoss> {
        let mut losses: BTreeMap<&str, KeyspaceLoss> = BTreeMap::new();
        for shard in shards {
            let Some(loss) = shard.judge(lost, &BTreeSet::new()).loss else { continue };
            let group = GroupId::of_keyspace(shard.group.create_revision()).max(GroupId::META);
            let new =
                || KeyspaceLoss { keyspace: shard.keyspace.clone(), group, loss, shards: BTreeMap::new() };
            let known = losses.entry(&shard.keyspace).or_insert_with(new);
            known.loss = known.loss.max(loss);
            known.shards.insert(shard.number().into(), loss);
        }
        losses.into_values().collect()
    }

    /// Sentences for the operator.
    pub fn risks(&self) -> Vec<String> {
        let kinds = [
            (WriteLoss::Quorum, "writes that a quorum acknowledged may be lost, and deleted keys may return"),
            (WriteLoss::SingleCopy, "the contract allows writes on a single disk, and these may be lost"),
        ];
        let sentence = |(kind, risk): (WriteLoss, &str)| {
            let affected = self.shards.iter().filter(|(_, loss)| **loss == kind);
            let numbers: Vec<String> = affected.map(|(number, _)| number.to_string()).collect();
            let noun = if numbers.len() == 1 { "shard" } else { "shards" };
            (!numbers.is_empty()).then(|| format!("{noun} {}: {risk}", numbers.join(", ")))
        };
        kinds.into_iter().filter_map(sentence).collect()
    }
}

/// The names of these shards' keyspaces for a message, each once; `None` without a shard.
pub fn name_keyspaces<'a>(shards: impl IntoIterator<Item = &'a ShardReplicas>) -> Option<String> {
    let names: BTreeSet<&str> =
        shards.into_iter().map(|shard| crate::shard::client_name(&shard.keyspace)).collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

impl ChangeFacts {
    /// The state of the nodes, for the health of the shards.
    pub fn conditions(&self) -> Conditions {
        Conditions { reachable: self.reachable.clone(), full: self.full.clone(), ..Conditions::default() }
    }

    /// The losses with one node's disk, also if that disk was declared lost before.
    pub fn losses_with(&self, node: NodeId) -> Vec<KeyspaceLoss> {
        let mut shards = self.shards.clone();
        shards.iter_mut().for_each(|shard| shard.lost.retain(|lost| *lost != node));
        KeyspaceLoss::of(&shards, &[node])
    }

    /// Refuses to declare a node's disk lost if a shard could not continue, or could lose more than `accepted`.
    /// `lost` has that node, and all nodes that were declared lost before.
    pub(super) fn refuse_loss(
        &self,
        node: NodeId,
        lost: &[NodeId],
        accepted: Option<WriteLoss>,
    ) -> Result<(), Problem> {
        let held = self.shards.iter().filter(|shard| shard.all().any(|holder| holder == node));
        if let Some(names) =
            name_keyspaces(held.filter(|shard| shard.judge(lost, &self.reachable).needs_recovery))
        {
            let message =
                format!("without the disk of node {node}, too few replicas of {names} remain for a quorum");
            let next_step = "start the node if its disk still exists; otherwise stop all nodes and use \
                             `quorate recover`, or delete these keyspaces";
            return Err(Problem::not_applied(ErrorCode::NoQuorum, message, next_step));
        }
        let mut losses = KeyspaceLoss::of(&self.shards, lost);
        losses.retain(|found| Some(found.loss) > accepted);
        let Some(worst) = losses.iter().map(|found| found.loss).max() else { return Ok(()) };
        let names = Vec::from_iter(losses.into_iter().map(|found| found.keyspace)).join(", ");
        let also =
            if worst == WriteLoss::Quorum { ", also of writes that a quorum acknowledged" } else { "" };
        let message = format!("node {node} may have had the only copy of writes to {names}{also}");
        let next_step = "start the node if its disk still exists; otherwise add --accept-data-loss";
        Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step))
    }

    /// Refuses fewer nodes than the fixed replicas of a keyspace, among the balanced keyspaces or among the others.
    pub(super) fn refuse_too_few_nodes(&self, is_placed: bool, nodes: usize) -> Result<(), Problem> {
        let shards = self.shards.iter().filter(|shard| shard.contract.is_placed() == is_placed);
        let fixed = shards.filter_map(|shard| Some((shard.fixed_replicas?, &shard.keyspace)));
        let Some((replicas, keyspace)) = fixed.max().filter(|(count, _)| *count as usize > nodes) else {
            return Ok(());
        };
        let message =
            format!("keyspace {keyspace:?} has {replicas} replicas, and only {nodes} nodes would remain");
        Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            message,
            "add another node first: quorate node add",
        )
        .because(Reason::TooFewNodes))
    }

    /// Refuses to empty a node while one of its balanced shards has no quorum.
    pub(super) fn refuse_stopped_shards(&self, node: NodeId) -> Result<(), Problem> {
        let conditions = self.conditions();
        let is_stopped = |shard: &&ShardReplicas| {
            shard.contract.is_placed()
                && shard.all().any(|holder| holder == node)
                && conditions.health(shard).spare_for_quorum.is_none()
        };
        let Some(names) = name_keyspaces(self.shards.iter().filter(is_stopped)) else { return Ok(()) };
        let message = format!("shards of {names} have no quorum, so node {node} cannot hand them over");
        Err(Problem::not_applied(ErrorCode::NoQuorum, message, "start the silent nodes first"))
    }

    /// Refuses new voters on which a shard would lose the quorum or the disk space that it has now.
    pub(super) fn refuse_move(&self, voters: &[NodeId]) -> Result<(), Problem> {
        let conditions = self.conditions();
        let health = |shard: &ShardReplicas| conditions.health(&shard.with_ack(Ack::Quorum));
        let harmed_by = |impairment| {
            name_keyspaces(self.shards.iter().filter(|shard| {
                let (before, after) = (health(shard), health(&shard.moved_to(voters)));
                let loses = |spare: fn(&ShardHealth) -> Option<usize>| {
                    spare(&before).is_some() && spare(&after).is_none()
                };
                shard.needs_quorum()
                    && after.impairment == Some(impairment)
                    && (loses(|it| it.spare_for_quorum) || loses(|it| it.spare_nodes))
            }))
        };
        if let Some(names) = harmed_by(Impairment::NoQuorum) {
            let message =
                format!("shards of {names} would move to nodes of which no majority can be reached");
            let next_step = "start the silent nodes, or remove them first with --lost";
            return Err(Problem::not_applied(ErrorCode::NoQuorum, message, next_step));
        }
        let Some(names) = harmed_by(Impairment::NoSpace) else { return Ok(()) };
        let message = format!("shards of {names} would move to nodes of which no majority has disk space");
        Err(Problem::not_applied(
            ErrorCode::NoSpace,
            message,
            "free space on the full nodes, or remove them first",
        ))
    }
}
