//! The promotion: a recovery that no voter survives, in which the standby side becomes the primary side.
//!
//! A keyspace with several shards ends at its newest [cut](crate::cuts::standby). That needs a survivor for each shard
//! whose checkpoint is not beyond the cut, and whose log has the cut's entry. Otherwise the keyspace is *partial*, and
//! keeps its whole logs. The meta group and single shards always keep their whole logs.
//!
//! Guarantee G-PROMOTION-WHOLE: a promotion keeps each transaction wholly or not at all, or its plan names the keyspace
//! as partial.

use std::{cmp::Reverse, collections::BTreeMap};

use types::{GroupId, Topology, contract::Replication, shard::split_successor};

use super::{GroupInspection, GroupPlan, Inspection, KeyspaceSummary, plan::PlanRules};
use crate::api::cuts::ShardPosition;

/// Whether these survivors of a topology have standby nodes, and no voter.
pub(super) fn is_promotion(topology: &Topology, survivors: &[Inspection]) -> bool {
    let nodes = || survivors.iter().map(|found| found.replica.node);
    nodes().all(|node| topology.is_data(node)) && nodes().any(|node| topology.is_standby(node))
}

impl GroupInspection {
    /// Whether the replica can still end at this entry.
    fn reaches(&self, cut: ShardPosition) -> bool {
        types::planted!(if types::Planted::CheckpointBeyondCutAccepted.is_planted()
            && self.terms.first().is_some_and(|(checkpoint, _)| cut.index < *checkpoint)
        {
            return true;
        });
        let term =
            self.terms.iter().rfind(|(first_index, _)| *first_index <= cut.index).map(|(_, term)| *term);
        cut.index <= self.last_index && term == Some(cut.term) && !self.differs
    }
}

/// The plans of a keyspace's shards that end at its cut; `None` if the survivors cannot all reach the cut. `whole` are the
/// plans with the whole logs.
pub(super) fn at_cut(
    survivors: &[Inspection],
    known: &Inspection,
    keyspace: &KeyspaceSummary,
    whole: &[GroupPlan],
) -> Option<Vec<GroupPlan>> {
    let end_at_cut = |(group, whole): (GroupId, &GroupPlan)| {
        let cut = known.cuts.as_ref()?.position(group)?;
        let replicas = survivors.iter().filter_map(|found| Some((found, found.raft_groups.get(&group)?)));
        let (source, own) = replicas.filter(|(_, own)| own.reaches(cut)).min_by_key(|(found, own)| {
            (own.missing_bytes, Reverse(known.topology.is_standby(found.replica.node)))
        })?;
        Some(GroupPlan {
            source: source.replica,
            last_index: cut.index,
            last_term: cut.term,
            last_revision: cut.revision,
            unconfirmed_entries: 0,
            has_quorum: false,
            is_cut: true,
            differs: false,
            missing_bytes: own.missing_bytes,
            ..*whole
        })
    };
    keyspace.groups().zip(whole).map(end_at_cut).collect()
}

/// The time before which these plans keep every committed write; `None` if the survivors lack a part of the cuts, or
/// if a source is damaged.
pub(super) fn kept_time_ms(
    known: &Inspection,
    planned: &BTreeMap<GroupId, GroupPlan>,
    rules: PlanRules,
) -> Option<u64> {
    let is_damaged = planned.values().any(|group| group.differs || group.missing_bytes > 0);
    let cuts = known.cuts.as_ref().filter(|_| !is_damaged || rules == PlanRules::UpToRelease6)?;
    let has_cut = |keyspace: &KeyspaceSummary| {
        keyspace.groups().all(|group| match cuts.position(group) {
            Some(cut) => (planned[&group].last_term, planned[&group].last_index) >= (cut.term, cut.index),
            // A keyspace without a cut is younger than the time, unless it has the data of other shards.
            None => keyspace.first_term.is_none(),
        })
    };
    let is_served = |keyspace: &&KeyspaceSummary| {
        keyspace.contract.replication == Replication::Raft && split_successor(&keyspace.name).is_none()
    };
    cuts.time_ms.filter(|_| known.keyspaces.iter().filter(is_served).all(has_cut))
}
