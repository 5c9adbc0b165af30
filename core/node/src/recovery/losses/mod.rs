//! The writes that a recovery has lost, as a disk from before that recovery still has them.
//!
//! Guarantee G-OLD-DISKS: the list has each write on that disk which the recovery did not keep. A write that may have
//! been kept, or may never have been committed, has a [`Doubt`]. A note names everything that the disk cannot know.

mod boundary;
mod decided;
mod keys;
mod kinds;
mod loss;
mod meta;
mod records;
mod settings;
mod unlogged;

use std::collections::BTreeMap;

use keyspace::restore::REVISIONS_SKIPPED;
use storage::{ReadRows, Store, StoreError};
use types::{GroupId, NodeId, contract::Replication, shard::split_successor};

pub use self::loss::{Doubt, Loss, LossPlace, LossVisitor, LostKey, RedisPages, Subject, content_hash};
use self::{boundary::Boundary, kinds::Source};
use super::{Plan, RecoveryError, StoppedNode, StoppedState, plan::recoveries};
use crate::catalog::KeyspaceInfo;

/// Most events and bytes that are read at once.
const PAGE: (usize, usize) = (4_096, 4 * 1024 * 1024);

/// A disk from before a recovery, compared with the recovery's plan.
#[derive(Debug)]
pub struct OldDisk<'a> {
    state: StoppedState,
    plan: &'a Plan,
    /// The boundary of each Raft group that the disk has.
    boundaries: BTreeMap<GroupId, Boundary>,
}

impl<'a> OldDisk<'a> {
    /// Applies all logs of a removed node, or of a survivor's earlier copy. With [`storage::OverlayFiles`], the disk
    /// stays unchanged.
    ///
    /// # Errors
    /// If the disk is not from just before the plan's recovery, or cannot be read.
    pub fn of(node: StoppedNode, plan: &'a Plan) -> Result<OldDisk<'a>, RecoveryError> {
        super::apply::check_plan(plan, &node.identity.cluster.to_string())?;
        let mut boundaries = BTreeMap::new();
        let state = StoppedState::replayed_by(node, &mut |store, tail, group| {
            boundaries.insert(group, Boundary::replay(store, tail, group, plan)?);
            Ok(())
        })?;
        let mut disk = OldDisk { state, plan, boundaries };
        let earlier = plan.inspections.iter().map(|found| recoveries(&found.topology)).max();
        if disk.is_survivor() && disk.state.recoveries == recoveries(&plan.topology) {
            return Err(RecoveryError::NotLost(disk.node()));
        }
        if Some(disk.state.recoveries) != earlier {
            return Err(RecoveryError::OtherRecovery(disk.node()));
        }
        disk.finish_decided()?;
        Ok(disk)
    }

    /// The disk's node.
    pub fn node(&self) -> NodeId {
        self.state.node()
    }

    /// The disk's data.
    pub fn state(&self) -> &StoppedState {
        &self.state
    }

    /// The revision of the meta group at which the recovery took effect.
    pub fn recovered_revision(&self) -> u64 {
        self.plan.revision()
    }

    /// The [term](LossPlace::term) of each shard of each keyspace, also of those without losses.
    pub fn terms(&self) -> BTreeMap<&str, Vec<u64>> {
        let of_shards = |keyspace: &KeyspaceInfo| {
            (0..keyspace.contract.shards).map(|shard| self.term(keyspace, shard)).collect()
        };
        self.served().map(|keyspace| (keyspace.name.as_str(), of_shards(keyspace))).collect()
    }

    fn term(&self, keyspace: &KeyspaceInfo, shard: u32) -> u64 {
        let group = keyspace.group.shard(shard);
        if self.boundaries.contains_key(&group) { self.state.store.state(group).applied_term } else { 0 }
    }

    fn is_survivor(&self) -> bool {
        self.plan.topology.nodes.contains_key(&self.node())
    }

    /// Visits the writes that the plan has not kept, by keyspace and shard.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn visit_losses(&self, visit: &mut LossVisitor<'_>) -> Result<(), RecoveryError> {
        types::planted!(if self.is_survivor() && types::Planted::SurvivorDeniesLosses.is_planted() {
            return Ok(());
        });
        let mut continues = true;
        let visit = &mut |place: LossPlace<'_>, loss| {
            continues = continues && visit(place, loss);
            continues
        };
        self.visit_meta(visit)?;
        for keyspace in self.served() {
            match keyspace.contract.replication {
                Replication::Raft => self.visit_keyspace(keyspace, visit)?,
                Replication::Paxos | Replication::Leaderless => self.visit_unlogged(keyspace, visit)?,
            }
        }
        Ok(())
    }

    /// The keyspaces without the new shards of reshards.
    fn served(&self) -> impl Iterator<Item = &KeyspaceInfo> {
        self.state.keyspaces().iter().filter(|keyspace| split_successor(&keyspace.name).is_none())
    }

    fn visit_keyspace(&self, keyspace: &KeyspaceInfo, visit: &mut LossVisitor<'_>) -> Result<(), StoreError> {
        let planned = self.plan.summaries().iter().find(|planned| planned.name == keyspace.name);
        let is_replaced = planned.is_some_and(|planned| planned.group != keyspace.group);
        let groups = || (0..keyspace.contract.shards).map(|shard| keyspace.group.shard(shard));
        let recovered_revision = |key: &[u8]| {
            let group = planned.map(|it| it.group.shard(it.contract.sharding().shard_of(key)));
            group.and_then(|group| self.plan.raft_groups.get(&group)).map_or(0, |group| group.revision)
        };
        let decisions = boundary::kept_decisions(self.plan, groups(), &self.boundaries);
        for (shard, group) in (0..).zip(groups()) {
            let place = LossPlace { shard, term: self.term(keyspace, shard), ..LossPlace::of(keyspace) };
            let boundary = self.state.shard(&keyspace.name, shard).and(self.boundaries.get(&group));
            let Some(boundary) = boundary else {
                visit(place, Loss::note(loss::NO_COPY));
                continue;
            };
            let mut shard = LostShard {
                store: &self.state.store,
                group,
                keyspace,
                boundary,
                decisions: &decisions,
                is_replaced,
                revisions_from: self.state.revisions_from[&keyspace.group],
                recovered_revision: &recovered_revision,
                visit: &mut |loss| visit(place, loss),
            };
            shard.note_limits();
            for source in Source::of_raft_rows() {
                match source {
                    Source::Keys => shard.visit_keys()?,
                    Source::Records => shard.visit_records()?,
                    Source::Delayed => shard.visit_delayed()?,
                    Source::Settings => shard.visit_settings()?,
                    Source::Leases => shard.visit_leases()?,
                    Source::Transactions => shard.note_undecided()?,
                    // A survivor reconciles its own pending writes.
                    Source::Provisional if self.is_survivor() => {}
                    Source::Provisional => shard.visit_provisional()?,
                }
            }
        }
        Ok(())
    }
}

/// One Raft shard of the old disk.
struct LostShard<'a> {
    store: &'a Store,
    group: GroupId,
    keyspace: &'a KeyspaceInfo,
    boundary: &'a Boundary,
    /// The transactions that the recovered cluster finishes.
    decisions: &'a boundary::KeptDecisions,
    /// Whether the plan has other shards under the keyspace's name, which may have much of the same data.
    is_replaced: bool,
    revisions_from: u64,
    /// The revision at which the shard of a key continues after the recovery.
    recovered_revision: &'a dyn Fn(&[u8]) -> u64,
    visit: &'a mut dyn FnMut(Loss) -> bool,
}

impl LostShard<'_> {
    fn note(&mut self, text: impl Into<String>) {
        (self.visit)(Loss::note(text));
    }

    /// The doubt about a write after the boundary.
    fn doubt(&self, may_be_kept: bool) -> Option<Doubt> {
        self.boundary.doubt(may_be_kept || self.is_replaced)
    }

    fn note_limits(&mut self) {
        let Some(planned) = self.boundary.planned else {
            if self.group == self.keyspace.group {
                self.note(
                    "the keyspace was created or resharded after the kept state, so all its content is listed",
                );
            }
            return;
        };
        let kept = planned.last_revision.max(self.revisions_from);
        if planned.last_index > 0 && self.store.state(self.group).revision >= kept + REVISIONS_SKIPPED {
            self.note("a restore followed the kept state, and its data is not listed; repeat the restore");
        }
        if planned.missing_bytes > 0 {
            self.note(format!(
                "the recovery lacks {} bytes of earlier records, which are not listed; `quorate backup --data-dir` saves \
                 them",
                planned.missing_bytes
            ));
        }
    }
}
