//! The keys of a Paxos shard, which are read and written one by one, and their idempotency keys.

use std::sync::atomic::{AtomicU64, Ordering};

use backup::{IdempotencyRecord, Kind, Row, Section, ShardEnd};
use futures_util::{StreamExt, TryStreamExt, stream};
use keyspace::{Command, Expect, IdempotencyKey, Restore};
use node::{KeyspaceInfo, Op, Options};
use types::{ErrorCode, Problem, Reason, limits::AUTOMATIC_KEY_TTL_MS};

use super::keys::row_of;
use crate::{
    export::{Authority, Emit, ExportError, Records, ShardExport},
    majority::AT_ONCE,
    restore::{KEYS_AT_ONCE, Target, all, damaged, inconsistent},
};

/// Visits the keys of a Paxos shard that exist, until `visit` returns false.
pub(crate) async fn visit(
    export: &ShardExport<'_>,
    visit: &mut dyn FnMut(Row) -> bool,
) -> Result<(), ExportError> {
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let mut keys = Vec::new();
        next = export.view.held_keys(&from, &mut |key| {
            keys.push(key.to_vec());
            keys.len() < AT_ONCE
        })?;
        let rows = match &export.authority {
            Authority::Majority(majority) => majority.decided(&keys).await?,
            _ => keys.iter().map(|key| export.view.accepted(key)).collect::<Result<Vec<_>, _>>()?,
        };
        if !keys.into_iter().zip(rows).all(|(key, row)| row.is_none_or(|row| visit(row_of(key, row)))) {
            break;
        }
    }
    Ok(())
}

/// Restores keys that are each decided separately. Their revisions continue above those of the backup.
pub(crate) async fn restore(target: &Target<'_>, rows: Vec<Row>) -> Result<(), Problem> {
    let time = target.restore_time();
    let decide = |row: Row| {
        let mod_revision = time.continued(row.mod_revision);
        let row = Row { create_revision: mod_revision, mod_revision, lease: 0, ..row }.into();
        target.restore(Restore::Rows(vec![row]))
    };
    stream::iter(rows).map(decide).buffer_unordered(KEYS_AT_ONCE).try_collect().await
}

/// Exports the idempotency keys that this node has accepted, also those of deleted keys.
pub(crate) fn export_idempotency(view: &node::backup::ShardView, emit: Emit<'_>) -> Result<(), ExportError> {
    let (mut records, mut result) = (Records::new(Kind::Once, emit), Ok(true));
    view.held_keys(&[], &mut |held| {
        result = view.register(held).map(|register| {
            register.idempotency_keys().all(|(key, fingerprint, used_wall_ms)| {
                records.push(&IdempotencyRecord {
                    key,
                    fingerprint: fingerprint.to_le_bytes().to_vec(),
                    register: held.to_vec(),
                    register_revision: register.revision,
                    used_wall_ms,
                    ..IdempotencyRecord::default()
                })
            })
        });
        result == Ok(true)
    })?;
    result?;
    records.finish()
}

/// Uses up the idempotency keys that have not expired, so that a retry is refused. The first response cannot be
/// repeated: its revisions are gone, and one node's register may have a change that no majority has accepted.
pub(crate) async fn restore_idempotency(
    target: &Target<'_>,
    info: &KeyspaceInfo,
    section: &Section,
    skipped: &mut Vec<String>,
) -> Result<u64, Problem> {
    let records: Vec<IdempotencyRecord> = all(section)?;
    let count = records.len() as u64;
    if records.iter().any(|record| record.register.is_empty()) {
        return Err(inconsistent("an idempotency key of a Paxos keyspace names no key".to_owned()));
    }
    let (without_room, time) = (&AtomicU64::new(0), target.restore_time());
    let use_up = |record: IdempotencyRecord| async move {
        let key = IdempotencyKey::new(record.key)?;
        let ttl_ms = info.contract.idempotency_ttl_s.saturating_mul(1_000);
        let ttl_ms = if key.is_automatic() { AUTOMATIC_KEY_TTL_MS } else { ttl_ms };
        if target.node.wall_ms().saturating_sub(record.used_wall_ms) > ttl_ms {
            return Ok(());
        }
        let mod_revision = time.continued(record.register_revision);
        let row =
            Row { key: record.register, create_revision: 1, mod_revision, version: 1, ..Row::default() };
        row.check_numbers().map_err(inconsistent)?;
        let command = Command::Restore { shard: target.shard, restore: Restore::Rows(vec![row.into()]) };
        match target.request(&target.keyspace, Op::Once(key, command), Options::default()).await {
            // The register also has the keys from after the backup.
            Err(problem) if problem.reason == Reason::IdempotencyKey => {
                without_room.fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
            Err(problem) if problem.code != ErrorCode::IdempotencyKeyReused => Err(problem),
            _ => Ok(()),
        }
    };
    // The records of one register would compete for its ballots.
    let of_register =
        |records: &[IdempotencyRecord]| stream::iter(records.to_vec()).then(use_up).try_collect::<()>();
    let registers =
        Vec::from_iter(records.chunk_by(|one, next| one.register == next.register).map(of_register));
    stream::iter(registers).buffer_unordered(KEYS_AT_ONCE).try_collect::<()>().await?;
    let without_room = without_room.load(Ordering::Relaxed);
    if without_room > 0 {
        skipped.push(format!(
            "{without_room} idempotency keys, so their retries run again; their Paxos keys have no room for more"
        ));
    }
    Ok(count - without_room)
}

/// The revisions of keys that were deleted before or after the backup are no longer known. Deleting a key with
/// a higher revision makes every node continue above that revision for all keys without a register.
pub(crate) async fn raise_floor(
    target: &Target<'_>,
    info: &KeyspaceInfo,
    section: &Section,
) -> Result<(), Problem> {
    let end: ShardEnd = section.record().map_err(damaged)?;
    end.check_revision().map_err(inconsistent)?;
    let names = (0_u32..).map(|number| format!("restore/{}/{number}", target.backup).into_bytes());
    let mut here = names.filter(|key| info.contract.sharding().shard_of(key) == target.shard);
    let key = here.next().expect("some name is in every shard");
    let mod_revision = target.restore_time().continued(end.revision);
    let (create_revision, version) = (mod_revision, 1);
    let row = Row { key: key.clone(), create_revision, mod_revision, version, ..Row::default() };
    target.restore(Restore::Rows(vec![row.into()])).await?;
    target.command(Command::Delete { key, expect: Expect::Anything }).await.map(drop)
}
