//! The first step: a description of one survivor's disk. Logs are applied only in memory.

use std::collections::BTreeMap;

use keyspace::{Effect, Outcome, entry::decode_entry};
use serde::{Deserialize, Serialize};
use storage::{ReadRows, RecoveredWal, Store};
use types::{
    ClusterVersion, Contract, Feature, GroupId, KnownStart, Members, Replica, Topology,
    contract::Replication,
    topology::{PlacedReplica, ShardPlacement},
    versions,
};

use super::{
    DiskRecords, FORMAT, LogMark, Progress, RecoveryError, StoppedNode, disks, placed,
    replay::{self, LogTail},
};
use crate::{
    api::Fatal,
    catalog::{self, deleted_terms::Deletion, first_revisions, records, standby::StandbyCuts, topology},
    directory::{Placements, creates_keyspace},
};

/// Number of blocks that are listed at once.
const BLOCKS_PER_PAGE: usize = 1_024;
/// Most items in the baselines of an inspection. The plan has all inspections, and must fit into one message.
const BASELINE_ITEMS_MAX: usize = 8_000;
/// Most marks of a group: at its earliest cut, at its commit index, and at its last entry.
const MARKS_MAX: usize = 3;

/// The marks that the inspection of a group takes.
#[derive(Clone, Copy, Default)]
struct MarkRules {
    /// The index from which a plan may end the log early.
    cut_index: Option<u64>,
    /// Most items in a mark's baseline; `None` for marks without baselines.
    items_max: Option<usize>,
}

/// The content of a survivor's disk. It has no keys, values or credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Inspection {
    /// Version of this layout.
    pub format: u32,
    /// The cluster's ID.
    pub cluster: String,
    /// The survivor.
    pub replica: Replica,
    /// Its last start.
    pub start: KnownStart,
    /// Its records of disks.
    #[serde(default)]
    pub disks: DiskRecords,
    /// The cluster's nodes at the end of the survivor's log, without their revision.
    pub topology: Topology,
    /// The keyspaces at the end of that log.
    pub keyspaces: Vec<KeyspaceSummary>,
    /// The meta group, and each Raft group of which the survivor has an entry.
    pub raft_groups: BTreeMap<GroupId, GroupInspection>,
    /// The placements at the end of the survivor's log, without their revisions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub placements: BTreeMap<GroupId, ShardPlacement>,
    /// The survivor's replicas of placed shards, as its checkpoint of the meta group has them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub own_replicas: BTreeMap<GroupId, PlacedReplica>,
    /// The cuts of the standby side at the end of the survivor's log, without their revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cuts: Option<StandbyCuts>,
    /// Whether the cluster's version lets restores and recoveries continue their numbers from the time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_to_time: bool,
}

/// A keyspace's record in the meta group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceSummary {
    /// The name.
    pub name: String,
    /// Group of the first shard.
    pub group: GroupId,
    /// The contract.
    pub contract: Contract,
    /// The number of replicas, if it is fixed.
    pub fixed_replicas: Option<u32>,
    /// The keyspace's revisions and IDs are above this number.
    pub revisions_from: u64,
    /// The term in which its groups began, if they are from a reshard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_term: Option<u64>,
    /// A term above those of a deleted keyspace with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_term: Option<u64>,
}

impl KeyspaceSummary {
    /// The term and the revision that each shard has reached by the jumps of reshards and deletions alone.
    pub(super) fn floors(&self) -> (u64, u64) {
        let term = self.first_term.unwrap_or(0);
        let revision = self.revisions_from.saturating_add(crate::directory::revisions_skipped(term));
        (term.max(self.deleted_term.unwrap_or(0)), revision)
    }

    /// The groups of its shards, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let first = self.group;
        (0..self.contract.shards).map(move |shard| first.shard(shard))
    }
}

/// A survivor's replica of one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupInspection {
    /// Index of the last entry.
    pub last_index: u64,
    /// Term of the last entry.
    pub last_term: u64,
    /// Highest term that the replica has seen.
    pub term: u64,
    /// Highest index that the replica knows to be committed.
    pub commit_index: u64,
    /// The revision after the last entry.
    pub revision: u64,
    /// Each set of voters that is in force from the commit index to the last entry.
    pub voter_sets: Vec<Vec<Replica>>,
    /// Whether the replica's state was found to differ from the other replicas.
    pub differs: bool,
    /// Bytes of the blocks of streams that are missing or damaged.
    pub missing_bytes: u64,
    /// Index and term of the checkpoint, and of each later term's first entry. The list is empty without a cut.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<(u64, u64)>,
    /// The shard's state at the entries where a plan may end it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<LogMark>,
}

/// Describes a survivor. No data is changed.
///
/// # Errors
/// [`RecoveryError::Disk`].
pub fn inspect(node: StoppedNode, progress: &mut dyn FnMut(Progress)) -> Result<Inspection, RecoveryError> {
    cluster_version(&node.store)?;
    let (replica, own_replicas) = (node.own(), placed::own_replicas(&node)?);
    let StoppedNode { identity, founders, start, log, mut store, .. } = node;
    let founding = Topology::founding(&founders);
    // The source's log may lack a deletion that this log has, so each keyspace that was ever listed is inspected.
    let mut seen: BTreeMap<GroupId, KeyspaceSummary> = BTreeMap::new();
    let mut first = Placements::default();
    let mut note_keyspaces = |store: &Store| -> Result<(), Fatal> {
        cluster_version(store)?;
        seen.extend(keyspaces(store, &founding)?.into_iter().map(|keyspace| (keyspace.group, keyspace)));
        first.first.extend(placed::read(store, &founding)?.first);
        Ok(())
    };
    note_keyspaces(&store)?;
    let mut meta = inspect_group(
        &mut store,
        &log,
        GroupId::META,
        &founding.first_members(GroupId::META),
        MarkRules::default(),
        &mut note_keyspaces,
    )?;
    let mut topology = topology::read(&store, &founders)?;
    // After an earlier recovery, the row is ahead of a replica that still waits for its snapshot.
    meta.revision = meta.revision.max(std::mem::take(&mut topology.revision));
    let keyspaces = keyspaces(&store, &topology)?;
    let mut placements = placed::read(&store, &topology)?.shards;
    placements.values_mut().for_each(|placement| placement.revision = 0);

    let mut cuts = StandbyCuts::default();
    cuts.follow(&store)?;
    let cuts = (cuts.revision > 0).then_some(StandbyCuts { revision: 0, ..cuts });
    // Until version 13, a survivor of release 0.7.0 may have to read this inspection.
    let skips_to_time = cluster_version(&store)?.has(Feature::SkippedRevisions);
    let mut items_left = BASELINE_ITEMS_MAX;
    let mut raft_groups = BTreeMap::from([(GroupId::META, meta)]);
    let with_log = seen.values().filter(|keyspace| keyspace.contract.replication == Replication::Raft);
    let shards: Vec<(GroupId, u64)> = with_log
        .flat_map(|keyspace| keyspace.groups().map(move |group| (group, keyspace.revisions_from)))
        .filter(|(group, _)| !placed::is_erasing(&own_replicas, *group))
        .collect();
    for (done, &(group, revisions_from)) in (0..).zip(&shards) {
        progress(Progress { done, groups: shards.len() as u64 });
        replay::begin(&mut store, group, revisions_from)?;
        // Another survivor may know a cut that this survivor does not.
        let has_cuts = cuts.is_some() || topology.is_standby(replica.node);
        let cut_index =
            has_cuts.then(|| cuts.as_ref().and_then(|cuts| cuts.position(group)).map_or(0, |cut| cut.index));
        let members = first.first_members(&topology, group);
        // Half of the items stay for the later shards.
        let rules = MarkRules { cut_index, items_max: Some(items_left / 2 / MARKS_MAX) };
        let found = inspect_group(&mut store, &log, group, &members, rules, &mut |_| Ok(()))?;
        let items: usize = found.marks.iter().flat_map(|mark| &mark.baseline).map(|it| it.items()).sum();
        items_left -= items;
        store.forget(group);
        store.free_forgotten();
        if found.last_index > 0 {
            raft_groups.insert(group, found);
        }
    }
    for group in storage::differing::list(&*store.files()).map_err(storage::StoreError::from)?.keys() {
        raft_groups.entry(*group).and_modify(|found| found.differs = true);
    }
    let (cluster, disks) = (identity.cluster.to_string(), disks::inspect(&store)?);
    Ok(Inspection {
        format: FORMAT,
        cluster,
        replica,
        start,
        disks,
        topology,
        keyspaces,
        raft_groups,
        placements,
        own_replicas,
        cuts,
        skips_to_time,
    })
}

/// Applies a group's whole log in memory. `created` is called after each entry that puts a new key or keyspace.
fn inspect_group(
    store: &mut Store,
    log: &RecoveredWal,
    group: GroupId,
    first_members: &Members,
    MarkRules { cut_index, items_max }: MarkRules,
    created: &mut dyn FnMut(&Store) -> Result<(), Fatal>,
) -> Result<GroupInspection, Fatal> {
    let tail = LogTail::of(store, log, group)?;
    let commit_index = tail.last.index - tail.unconfirmed.len() as u64;
    let mut voter_sets: Vec<Vec<Replica>> = Vec::new();
    let mut note_voters = |store: &Store| -> Result<(), Fatal> {
        let members = keyspace::members::read(store, group)?.unwrap_or_else(|| first_members.clone());
        for set in [members.voters, members.outgoing] {
            if !set.is_empty() && !voter_sets.contains(&set) {
                voter_sets.push(set);
            }
        }
        Ok(())
    };
    let (state, mut marks) = (store.checkpointed(group), Vec::new());
    let mut terms = Vec::from_iter(cut_index.map(|_| (state.applied_index, state.applied_term)));
    // A later cut is not before the checkpoint, or not before the known cut.
    let earliest = cut_index.map(|index| index.max(state.applied_index));
    let mut note_mark = |store: &Store| -> Result<(), Fatal> {
        let index = store.state(group).applied_index;
        if group != GroupId::META
            && index > 0
            && [Some(commit_index), Some(tail.last.index), earliest].contains(&Some(index))
        {
            marks.push(LogMark::of(store, group, items_max)?);
        }
        Ok(())
    };
    for entry in tail.entries {
        note_mark(store)?;
        if terms.last().is_some_and(|(_, term)| *term != entry.term) {
            terms.push((entry.index, entry.term));
        }
        if entry.index > commit_index {
            note_voters(store)?;
        }
        let effect = replay::apply_entry(store, group, entry)?;
        if matches!(effect, Some(Effect::Done { outcome: Outcome::Put { version: 1, .. }, .. }))
            || (group == GroupId::META
                && decode_entry(&entry.data).is_ok_and(|decoded| creates_keyspace(&decoded.command)))
        {
            created(store)?;
        }
    }
    note_voters(store)?;
    note_mark(store)?;
    Ok(GroupInspection {
        last_index: tail.last.index,
        last_term: tail.last.term,
        term: tail.term,
        commit_index,
        revision: store.state(group).revision,
        voter_sets,
        differs: false,
        missing_bytes: missing_bytes(store, group)?,
        terms,
        marks,
    })
}

/// Reads all blocks of a group's streams, and adds up those that are not intact.
fn missing_bytes(store: &Store, group: GroupId) -> Result<u64, Fatal> {
    let (mut cursor, mut bytes) = (store.block_cursor(group)?, 0);
    while !cursor.is_at_end() {
        for block in store.next_blocks(&mut cursor, BLOCKS_PER_PAGE)? {
            if store.block(group, block).try_load().is_none() {
                bytes += u64::from(block.bytes);
            }
        }
    }
    Ok(bytes)
}

/// The keyspaces in the meta group's state.
pub(super) fn keyspaces(store: &Store, topology: &Topology) -> Result<Vec<KeyspaceSummary>, Fatal> {
    let mut found = Vec::new();
    for info in catalog::keyspaces(topology, store)? {
        found.push(KeyspaceSummary {
            revisions_from: first_revisions::revisions_from(store, &info.name)?,
            first_term: records::creation_of(store, &info.name)?.lineage.map(|lineage| lineage.first_term),
            deleted_term: Deletion::of(store, &info.name)?.map(|deleted| deleted.term),
            name: info.name,
            group: info.group,
            contract: info.contract,
            fixed_replicas: info.fixed_replicas,
        });
    }
    Ok(found)
}

/// The version in the meta group's state, which may be below the floor. A version that this release does not know is
/// an error.
pub(super) fn cluster_version(store: &Store) -> Result<u32, Fatal> {
    let row = store.get(GroupId::META, &records::version_key())?;
    let recorded = records::recorded_version(row.as_ref());
    match recorded.map_err(|reason| Fatal::Recover { group: GroupId::META, reason })? {
        found if found > versions::NEWEST => Err(Fatal::ClusterVersion { found, newest: versions::NEWEST }),
        found => Ok(found),
    }
}
