//! First revisions of keyspaces. They are above every revision of a deleted keyspace of the same name, so that an
//! `If-Match` for the old keyspace never holds.
//!
//! A keyspace's record says when it was created, in microseconds. No keyspace changes a million times a second, so that
//! number is above every revision of the keyspaces deleted before. The number applies only after the cluster's first
//! deletion, which a fact of the meta group records. Until then revisions begin at 1.
//!
//! A reshard, a restore or a recovery can put a keyspace's revisions ahead of the time. The deletion of such a keyspace
//! records a bound of its revisions in a second fact, and later keyspaces begin no lower.
//!
//! Replicas agree since they read the same rows: the fact keeps the revision of its creation, and the record's number
//! stays when its contract is altered.

use keyspace::{Query, Txn};
use storage::{ReadRows, Row, Store, StoreError};
use types::{
    ClusterVersion, ErrorCode, Feature, GroupId, Problem,
    contract::{Read, Replication},
};

use super::{facts, meta_link::MetaLink, records};
use crate::{
    api::{
        Fatal, Op, Options, Request,
        catalog::{Fact, FactOp, KeyspaceInfo},
    },
    clock::NodeClock,
    directory::revisions_skipped,
    tasks::LocalState,
};

/// The fact that a keyspace was deleted.
pub(super) const DELETED: &str = "keyspaces/deleted";

/// The fact with a bound of the revisions of all deleted keyspaces that were ahead of the time: 8 bytes, big-endian.
const DELETED_REVISION: &str = "keyspaces/deleted-revision";
/// Time for which a deletion waits for the shards' revisions. A keyspace with a stopped shard can be deleted too.
const PROBE_MS: u64 = 1_000;
/// Changes that a keyspace may accept beyond the revision that its deletion has read.
const UNSEEN_CHANGES_MAX: u64 = 10_000_000;

/// The row of the meta group with the last recovery's [floor](crate::recovery::Plan::floor): 8 bytes, big-endian.
const RECOVERY_FLOOR: &[u8] = b"recovery-floor";

/// The key and the value that record a recovery's floor.
pub(crate) fn recovery_floor_row(floor: u64) -> (Vec<u8>, Vec<u8>) {
    (RECOVERY_FLOOR.to_vec(), floor.to_be_bytes().to_vec())
}

/// The floor of the last recovery, for keyspaces without a log; 0 if it had none.
pub(crate) fn recovery_floor(store: &Store) -> Result<u64, StoreError> {
    let row = store.get(GroupId::META, RECOVERY_FLOOR)?;
    Ok(row.and_then(|row| row.value.first_chunk().copied()).map_or(0, u64::from_be_bytes))
}

/// The row of the fact [`DELETED`]. A recovery from a lost majority writes it too.
pub(crate) fn deleted_key() -> Vec<u8> {
    facts::key(DELETED)
}

/// The number above which revisions begin in a keyspace that is created now.
pub(crate) fn revisions_from_now(clock: &mut NodeClock) -> u64 {
    clock.rising_ms() * 1_000
}

/// The request that records this cluster's first deletion. `None` if it is already recorded.
pub(super) fn note_deletion(local: &LocalState<'_>) -> Option<Op> {
    // A read error is harmless here: the fact is recorded only once, however often that is requested.
    let noted = local.store.meta(GroupId::META, &deleted_key()).is_ok_and(|noted| noted.is_some());
    let put = FactOp::Put { value: Vec::new(), revision: 0 };
    (!noted).then(|| facts::asked(DELETED, &put))
}

fn bound_in(fact: &Fact) -> u64 {
    fact.value.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// The number above which revisions begin in a keyspace that is created at the time `now_us`.
pub(super) async fn above_deleted(meta: &mut MetaLink, now_us: u64) -> Result<u64, Problem> {
    Ok(bound_in(&facts::run(meta, DELETED_REVISION, &FactOp::Get).await?).max(now_us))
}

/// Records a bound of a keyspace's revisions before its deletion, if they are ahead of the time `now_us`.
pub(super) async fn note_revisions(
    meta: &mut MetaLink,
    keyspace: &KeyspaceInfo,
    record: &Row,
    now_us: u64,
) -> Result<(), Problem> {
    if !meta.task.read(|local| local.cluster_version.has(Feature::SkippedRevisions)).await {
        return Ok(());
    }
    let highest = highest_revision(meta, keyspace, record).await;
    if highest <= now_us {
        return Ok(());
    }
    let bound = highest.saturating_add(UNSEEN_CHANGES_MAX);
    loop {
        let fact = facts::run(meta, DELETED_REVISION, &FactOp::Get).await?;
        if bound_in(&fact) >= bound {
            return Ok(());
        }
        let put = FactOp::Put { value: bound.to_be_bytes().to_vec(), revision: fact.revision };
        match facts::run(meta, DELETED_REVISION, &put).await {
            Err(problem) if problem.code == ErrorCode::Conflict => {}
            result => return result.map(drop),
        }
    }
}

/// The highest revision that a keyspace's record, its local replicas and its responding shards know.
async fn highest_revision(meta: &mut MetaLink, keyspace: &KeyspaceInfo, record: &Row) -> u64 {
    let query = match keyspace.contract.replication {
        Replication::Raft => Query::Txn(Txn::default()),
        // The receipt for a key that was never written has the floor, which a restore raises above its keys.
        Replication::Paxos => Query::Get { key: DELETED_REVISION.into() },
        Replication::Leaderless => return 0,
    };
    let (task, creation) = (&mut meta.task, records::creation(&record.value));
    let skipped = creation.lineage.map_or(0, |lineage| revisions_skipped(lineage.first_term));
    let groups = Vec::from_iter((0..keyspace.contract.shards).map(|shard| keyspace.group.shard(shard)));
    let options = Options { read: Some(Read::Strong), ..Options::default() };
    let probe = Request { options, ..Request::new(&keyspace.name, Op::Query(query)) };
    let deadline_ms = task.deadline_ms();
    task.set_deadline(task.now_ms() + PROBE_MS.min(task.left_ms() / 2));
    let mut steps = match keyspace.contract.replication {
        Replication::Raft => groups.iter().map(|group| task.send_to(Some(*group), probe.clone())).collect(),
        _ => vec![task.send(probe)],
    };
    task.set_deadline(deadline_ms);
    let mut highest = creation.revisions_from.saturating_add(skipped);
    while !steps.is_empty() {
        let (step, result) = task.receive().await;
        if steps.extract_if(.., |own| *own == step).count() > 0 {
            highest = highest.max(result.ok().and_then(|reply| reply.receipt.revision).unwrap_or(0));
        }
    }
    task.read(move |local| {
        groups.iter().map(|group| local.store.state(*group).revision).fold(highest, u64::max)
    })
    .await
}

/// The number above which a keyspace's revisions begin.
pub(crate) fn revisions_from(store: &Store, name: &str) -> Result<u64, Fatal> {
    let Some(record) = store.get(GroupId::META, &records::keyspace_key(name))? else {
        return Ok(0);
    };
    let deleted = store.meta(GroupId::META, &deleted_key())?;
    let again = deleted.is_some_and(|deleted| deleted.create_revision < record.create_revision);
    let creation = records::creation(&record.value);
    Ok(if again || creation.lineage.is_some() { creation.revisions_from } else { 0 })
}
