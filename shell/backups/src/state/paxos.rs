//! The keys of a Paxos shard, which are read and written one by one.

use backup::{REVISIONS_SKIPPED, Row, Section, ShardEnd};
use futures_util::{StreamExt, TryStreamExt, stream};
use keyspace::{Command, Expect, Restore};
use node::KeyspaceInfo;
use types::Problem;

use super::keys::row_of;
use crate::{
    export::{Authority, ExportError, ShardExport},
    majority::AT_ONCE,
    restore::{KEYS_AT_ONCE, Target, damaged, inconsistent},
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
    let decide = |row: Row| {
        let mod_revision = row.mod_revision.saturating_add(REVISIONS_SKIPPED);
        let row = Row { create_revision: mod_revision, mod_revision, lease: 0, ..row }.into();
        target.restore(Restore::Rows(vec![row]))
    };
    stream::iter(rows).map(decide).buffer_unordered(KEYS_AT_ONCE).try_collect().await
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
    let mod_revision = end.revision.saturating_add(REVISIONS_SKIPPED);
    let (create_revision, version) = (mod_revision, 1);
    let row = Row { key: key.clone(), create_revision, mod_revision, version, ..Row::default() };
    target.restore(Restore::Rows(vec![row.into()])).await?;
    target.command(Command::Delete { key, expect: Expect::Anything }).await.map(drop)
}
