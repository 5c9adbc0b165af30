//! The meta group's rows with the placements of shards, and the transactions that change them.
//!
//! Each such transaction increments one counter, which the placer compares. A transaction that names nodes also
//! compares the topology, so no replica is placed on a node after that node has begun to leave.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Compare, KeyRange, Keys, Relation, Target, Txn, TxnOp, prefix_range};
use storage::{ReadRows, Row};
use types::{GroupId, Topology, topology::ShardPlacement};

use super::{records, topology};
use crate::{
    api::{Fatal, catalog::KeyspaceInfo},
    directory::{PLACER_CHANGES, Placements, PlacerSettings},
};

const PLACEMENTS: &[u8] = b"placement/";
/// Key of the row with the [`PlacerSettings`].
pub(super) const SETTINGS: &[u8] = b"placer/settings";

/// Key of a shard's row.
pub(crate) fn key(group: GroupId) -> Vec<u8> {
    [PLACEMENTS, &group.0.to_be_bytes()].concat()
}

/// The rows of all shards.
pub(super) fn all() -> KeyRange {
    prefix_range(PLACEMENTS)
}

/// The rows of the shards of one keyspace, given its first group.
pub(super) fn of_keyspace(first: GroupId) -> KeyRange {
    KeyRange { start: key(first), end: Some(key(GroupId::of_keyspace(first.create_revision() + 1))) }
}

/// The inverse of [`key`].
pub(super) fn group_of(key: &[u8]) -> Option<GroupId> {
    Some(GroupId(u64::from_be_bytes(key.strip_prefix(PLACEMENTS)?.try_into().ok()?)))
}

/// The value of a shard's row.
pub(crate) fn encode(placement: &ShardPlacement) -> Vec<u8> {
    serde_json::to_vec(placement).expect("a placement is plain data")
}

pub(super) fn decode(row: &Row) -> Result<ShardPlacement, String> {
    let placement: ShardPlacement = serde_json::from_slice(&row.value)
        .map_err(|error| format!("the placement of a shard cannot be read: {error}"))?;
    Ok(ShardPlacement { revision: row.mod_revision, ..placement })
}

pub(super) fn decode_settings(row: Option<&Row>) -> Result<PlacerSettings, String> {
    let Some(row) = row else { return Ok(PlacerSettings::default()) };
    let settings: PlacerSettings = serde_json::from_slice(&row.value)
        .map_err(|error| format!("the placer's settings cannot be read: {error}"))?;
    Ok(PlacerSettings { revision: row.mod_revision, ..settings })
}

/// The placements in a replica of the meta group that has these keyspaces.
pub(crate) fn read(rows: &dyn ReadRows, keyspaces: &[KeyspaceInfo]) -> Result<Placements, Fatal> {
    let mut placements = Placements::default();
    follow(&mut placements, rows, keyspaces)?;
    Ok(placements)
}

/// Brings `known` to the state of such a replica. It parses only the rows that have changed.
pub(crate) fn follow(
    known: &mut Placements,
    rows: &dyn ReadRows,
    keyspaces: &[KeyspaceInfo],
) -> Result<(), Fatal> {
    let damaged = |reason| Fatal::Recover { group: GroupId::META, reason };
    known.revision = rows.meta(GroupId::META, PLACER_CHANGES)?.map_or(0, |row| row.mod_revision);
    known.settings = decode_settings(rows.get(GroupId::META, SETTINGS)?.as_ref()).map_err(damaged)?;
    let placed = keyspaces.iter().filter(|keyspace| keyspace.contract.is_placed());
    // After a recovery, a survivor that lags has the rows before the creation or conversion of their keyspace.
    let living: BTreeSet<u64> = keyspaces.iter().map(|keyspace| keyspace.group.create_revision()).collect();
    known.shards.retain(|group, _| living.contains(&group.create_revision()));
    known.first.retain(|group, _| living.contains(&group.create_revision()));
    for keyspace in placed {
        if !known.shards.contains_key(&keyspace.group)
            && let Some(record) = rows.get(GroupId::META, &records::keyspace_key(&keyspace.name))?
        {
            known.add_first(
                keyspace.group,
                records::first_members(&record.value),
                records::creation(&record.value).lineage,
            );
        }
    }
    let (range, mut changed) = (all(), Vec::new());
    rows.scan_meta(GroupId::META, &range.start, range.end.as_deref(), &mut |key, row| {
        let is_new =
            |group: &GroupId| known.shards.get(group).is_none_or(|shard| shard.revision != row.mod_revision);
        changed
            .extend(group_of(key).filter(is_new).filter(|group| living.contains(&group.create_revision())));
        true
    })?;
    for group in changed {
        if let Some(row) = rows.get(GroupId::META, &key(group))? {
            known.shards.insert(group, decode(&row).map_err(damaged)?);
        }
    }
    Ok(())
}

/// The transaction that runs these operations, if each of these rows still has its revision; 0 for an absent row.
pub(super) fn transaction(unchanged: Vec<(Vec<u8>, u64)>, mut then: Vec<TxnOp>) -> Command {
    let compare = |(key, revision)| Compare {
        keys: Keys::One(key),
        target: Target::ModRevision(revision),
        relation: Relation::Equal,
    };
    then.push(TxnOp::Increment { key: PLACER_CHANGES.to_vec(), by: 1 });
    Command::Txn(Txn { compares: unchanged.into_iter().map(compare).collect(), then, otherwise: Vec::new() })
}

/// Whether a change to the meta group is such a transaction.
pub(super) fn are_changed_by(command: &Command) -> bool {
    let Command::Txn(txn) = command else { return false };
    matches!(txn.then.last(), Some(TxnOp::Increment { key, .. }) if key == PLACER_CHANGES)
}

/// The placer's write. It has no effect if the nodes or any placement have changed.
pub(crate) fn write(
    nodes: &Topology,
    known: &Placements,
    steps: &BTreeMap<GroupId, ShardPlacement>,
) -> Command {
    let unchanged = vec![(topology::KEY.to_vec(), nodes.revision), (PLACER_CHANGES.to_vec(), known.revision)];
    transaction(unchanged, steps.iter().map(|(group, next)| TxnOp::put(key(*group), encode(next))).collect())
}

/// The change that deletes a balanced keyspace with its rows, if its record still has this revision.
pub(super) fn delete(keyspace: &KeyspaceInfo, revision: u64) -> Command {
    let record = records::keyspace_key(&keyspace.name);
    let rows = of_keyspace(keyspace.group);
    let then = vec![TxnOp::delete(Keys::One(record.clone())), TxnOp::delete(Keys::Range(rows))];
    transaction(vec![(record, revision)], then)
}
