//! The third step: the change of one survivor's disk.
//!
//! One checkpoint changes all Raft groups together with the topology, so a crash leaves the disk with the whole plan or
//! with none of it. The write-ahead log is not written: a starting node drops a log that ends before its checkpoint,
//! and snapshots replace the logs of the other survivors. Groups without a log follow the topology once the nodes run.

use std::collections::BTreeMap;

use keyspace::{Command, recovery::Jump};
use storage::{ReadRows, RecoveredWal, Store, StoreError};
use types::{
    GroupId, LogPosition, Members, Replica,
    contract::{OnPartition, Replication},
    versions,
};

use super::{
    FORMAT, GroupPlan, Inspection, KeyspaceSummary, Plan, Progress, RecoveryError, StoppedNode, disks,
    inspect,
    placed::{self, OwnReplicas},
    replay::{self, LogTail},
};
use crate::{
    api::{Fatal, lost_writes::RecoveryRisks},
    catalog::{first_revisions, lost_positions, placements, records, topology},
    goal::Goal,
};

/// The result of [`apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// The disk has the plan now.
    Applied,
    /// The disk had the plan before, and was not changed.
    AppliedBefore,
}

/// Applies a plan to a survivor. All survivors must have the plan before any of them starts.
///
/// # Errors
/// If the plan is not for this disk as it is now, or if the disk fails. The call can be repeated after any error.
pub fn apply(
    node: StoppedNode,
    plan: &Plan,
    progress: &mut dyn FnMut(Progress),
) -> Result<ApplyOutcome, RecoveryError> {
    let inspection = own_inspection(&node, plan)?;
    let found = topology::read(&node.store, &node.founders)?;
    if found.stages.starts_with(&plan.topology.stages) {
        // A crash may have followed the checkpoint.
        if found.revision == plan.revision() {
            disks::reconcile(&node.store, node.own(), &plan.inspections)?;
        }
        return Ok(ApplyOutcome::AppliedBefore);
    }
    let replicas = placed::own_replicas(&node)?;
    check_unchanged(&node, &replicas, inspection, plan)?;
    let own = node.own();
    let StoppedNode { mut store, mut log, .. } = node;
    log.groups.retain(|group, _| !placed::is_erasing(&replicas, *group));
    let survivor = Survivor { own, plan, log: &log };
    survivor.recover_group(&mut store, GroupId::META, None)?;
    // Until its snapshot arrives, a survivor also runs keyspaces that the meta group's source has deleted.
    let listed = inspect::keyspaces(&store, &plan.topology)?;
    let mut shards: BTreeMap<GroupId, &KeyspaceSummary> = BTreeMap::new();
    for keyspace in listed.iter().chain(plan.summaries()) {
        if keyspace.contract.replication == Replication::Raft {
            shards.extend(keyspace.groups().map(|group| (group, keyspace)));
        }
    }
    for (done, (&group, &keyspace)) in (0..).zip(&shards) {
        progress(Progress { done, groups: shards.len() as u64 });
        if placed::is_erasing(&replicas, group) {
            if plan.raft_groups.get(&group).is_none_or(|planned| planned.source != own) {
                continue;
            }
            placed::finish_erasure(&mut store, &log, group)?;
        }
        // A keyspace that the plan drops may have a replica on any node.
        if !plan.raft_groups.contains_key(&group) || survivor.goal(group).has_node(own.node) {
            survivor.recover_group(&mut store, group, Some(keyspace))?;
        }
    }
    super::holders::erase(&mut store, &log, plan, own.node)?;
    survivor.record(&mut store)?;
    // A source defines its group's state. The marks go first, because a repeated call ends early after the checkpoint.
    for (group, _) in plan.raft_groups.iter().filter(|(_, planned)| planned.source == own) {
        storage::differing::clear(&*store.files(), *group).map_err(StoreError::from)?;
    }
    let job = store.begin_checkpoint().expect("the meta group has changed");
    store.finish_checkpoint(job.run()?);
    disks::reconcile(&store, own, &plan.inspections)?;
    Ok(ApplyOutcome::Applied)
}

/// Checks that a plan is unchanged, and is for this cluster.
pub(super) fn check_plan(plan: &Plan, cluster: &str) -> Result<(), RecoveryError> {
    if plan.format != FORMAT {
        return Err(RecoveryError::Format(plan.format));
    }
    if !plan.follows_from_inputs()? {
        return Err(RecoveryError::Edited("the plan does not follow from its inspections"));
    }
    let planned = &plan.inspections[0].cluster;
    if planned == cluster {
        Ok(())
    } else {
        Err(RecoveryError::OtherCluster(planned.clone(), cluster.to_owned()))
    }
}

/// Checks the plan, and finds this node's inspection in it.
fn own_inspection<'a>(node: &StoppedNode, plan: &'a Plan) -> Result<&'a Inspection, RecoveryError> {
    check_plan(plan, &node.identity.cluster.to_string())?;
    let own = plan.inspections.iter().find(|found| found.replica == node.own());
    own.ok_or(RecoveryError::NotPlanned(node.identity.node))
}

/// Checks that the logs are as they were inspected. A start by mistake changes no log unless it finds a quorum.
fn check_unchanged(
    node: &StoppedNode,
    replicas: &OwnReplicas,
    inspection: &Inspection,
    plan: &Plan,
) -> Result<(), RecoveryError> {
    let (start, inspected) = (node.start, inspection.start);
    let mut is_unchanged =
        start == inspected || (start.disk == inspected.disk && start.count > inspected.count);
    for (group, planned) in &plan.raft_groups {
        if placed::is_erasing(replicas, *group) {
            let kept = plan.placements.get(group).and_then(|shard| shard.on(node.identity.node));
            // A start by mistake can begin an erasure without a quorum.
            is_unchanged &=
                placed::is_erasing(&inspection.own_replicas, *group) || kept == replicas.get(group).copied();
            continue;
        }
        let tail = LogTail::of(&node.store, &node.log, *group)?;
        let last = inspection.raft_groups.get(group).map_or((0, 0), |own| (own.last_index, own.last_term));
        is_unchanged &= (tail.last.index, tail.last.term) == last && tail.term < planned.term;
        if planned.is_cut
            && planned.source == node.own()
            && !types::has_bug!(types::Planted::CheckpointBeyondCutAccepted.is_planted())
        {
            is_unchanged &= node.store.checkpointed(*group).applied_index <= planned.last_index;
        }
    }
    if is_unchanged { Ok(()) } else { Err(RecoveryError::Outdated(node.identity.node)) }
}

/// One survivor's part in the recovery of the Raft groups.
struct Survivor<'a> {
    own: Replica,
    plan: &'a Plan,
    log: &'a RecoveredWal,
}

impl Survivor<'_> {
    fn goal(&self, group: GroupId) -> Goal<'_> {
        Goal::new(group, &self.plan.topology, self.plan.placements.get(&group))
    }

    /// Makes the group's source its only voter. `keyspace` is `None` for the meta group.
    fn recover_group(
        &self,
        store: &mut Store,
        group: GroupId,
        keyspace: Option<&KeyspaceSummary>,
    ) -> Result<(), RecoveryError> {
        let planned = self.plan.raft_groups.get(&group);
        let source = planned.unwrap_or(&self.plan.raft_groups[&GroupId::META]).source;
        let placed = self.plan.placements.get(&group).and_then(|shard| shard.on(source.node));
        let voter = placed.map_or(source, |replica| replica.member);
        let ids_from = keyspace.map_or(0, |keyspace| keyspace.revisions_from);
        let mut tail = LogTail::of(store, self.log, group)?;
        if let Some(planned) = planned.filter(|planned| planned.is_cut && source == self.own) {
            tail.end_at(planned.last_index);
        }
        replay::begin(store, group, ids_from)?;
        for entry in tail.committed {
            replay::apply_entry(store, group, entry)?;
        }
        let mut learners = Vec::new();
        if let Some(planned) = planned.filter(|_| source == self.own) {
            let GroupPlan { index, term, revision, .. } = *planned;
            // The meta group's rows keep their revisions, which identify the groups of keyspaces.
            let renumbered = if keyspace.is_some() { planned.renumbered_entries() } else { 0 };
            let kept = tail.unconfirmed.len().saturating_sub(renumbered as usize);
            let (proven, unproven) = tail.unconfirmed.split_at(kept);
            for entry in proven {
                replay::apply_entry(store, group, entry)?;
            }
            if index <= tail.last.index || term <= tail.term || revision <= store.state(group).revision {
                return Err(RecoveryError::Edited("the plan is not ahead of this node's data"));
            }
            let jump = Jump {
                position: LogPosition { index, term },
                revision,
                has_streams: keyspace.is_some(),
                by: self.plan.jump,
                floor: self.plan.floor.unwrap_or(0),
                ids_from,
                wall_ms: self.plan.request.wall_ms,
            };
            keyspace::recovery::jump(store, group, &jump, unproven)
                .map_err(|error| replay::fatal(group, store.state(group).applied_index + 1, error))?;
            if keyspace.is_some() && !self.plan.raft_groups[&GroupId::META].has_quorum {
                keyspace::recovery::skip_lease_ids(store, group, &jump)?;
            }
            if keyspace.is_some_and(|keyspace| keyspace.contract.on_partition == OnPartition::Degrade) {
                keyspace::provisional::skip_decisions(store, group, jump.by, jump.floor)?;
            }
            learners.extend(
                self.goal(group).replicas().map(|(member, _)| member).filter(|member| *member != voter),
            );
        }
        // Every other survivor is no member in its own state, so it neither campaigns nor serves that state.
        let members = Members {
            index: store.state(group).applied_index,
            topology_revision: self.plan.revision(),
            voters: vec![voter],
            outgoing: Vec::new(),
            learners,
        };
        Ok(keyspace::members::write(store, group, &members)?)
    }

    /// Writes the recovery's rows of the meta group. Each survivor gets the topology and the cluster version, so that
    /// it refuses the lost nodes from its start on. Only the meta group's source has reached their revision.
    fn record(&self, store: &mut Store) -> Result<(), Fatal> {
        let (plan, revision) = (self.plan, self.plan.revision());
        let mut rows = vec![(topology::KEY.to_vec(), topology::encode(&plan.topology))];
        // An outdated placement could erase a replica that the plan keeps.
        rows.extend(
            plan.placements.iter().map(|(group, shard)| (placements::key(*group), placements::encode(shard))),
        );
        rows.extend(plan.floor.map(first_revisions::recovery_floor_row));
        if inspect::cluster_version(store)? < versions::FLOOR
            && let Command::Put { key, value, .. } = records::raise_version(versions::FLOOR, 0)
        {
            rows.push((key, value));
        }
        let is_source = plan.raft_groups[&GroupId::META].source == self.own;
        for keyspace in plan.keyspaces.iter().filter(|keyspace| is_source && !keyspace.risks.is_empty()) {
            let item = RecoveryRisks {
                group: keyspace.group,
                keyspace: keyspace.name.clone(),
                number: revision,
                nodes: plan.lost.clone(),
                wall_ms: plan.request.wall_ms,
                risks: keyspace.risks.clone(),
            };
            rows.push((item.row_key(), item.row_value()));
        }
        // A keyspace that only the lost nodes knew is deleted in effect, and may be created again.
        if is_source && store.meta(GroupId::META, &first_revisions::deleted_key())?.is_none() {
            rows.push((first_revisions::deleted_key(), Vec::new()));
        }
        if is_source {
            let doubted =
                plan.raft_groups.iter().filter(|(group, it)| **group != GroupId::META && !it.has_quorum);
            let skipped = doubted.map(|(group, it)| (*group, it.last_index + 1..it.index));
            rows.push(lost_positions::row(store, skipped)?);
        }
        // The lost nodes may have given the next versions to other contracts.
        for keyspace in plan.summaries().iter().filter(|_| is_source) {
            let key = records::keyspace_key(&keyspace.name);
            keyspace::recovery::raise_version(store, GroupId::META, &key, plan.jump, revision)?;
        }
        for (key, value) in rows {
            keyspace::recovery::put(store, GroupId::META, &key, value, revision)?;
        }
        Ok(())
    }
}
