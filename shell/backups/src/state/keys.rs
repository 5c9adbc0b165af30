//! The keys of a shard, except those with pages or a deadline.

use backup::{Kind, REVISIONS_SKIPPED, Row, Section, ShardEnd};
use keyspace::{Restore, program, restore};
use node::KeyspaceInfo;
use types::{Problem, contract::Replication};

use super::{leaderless, paxos};
use crate::{
    export::{Emit, ExportError, Records, ShardExport},
    restore::{Target, all, inconsistent, invalid},
};

/// Emits the keys, and returns their totals.
pub(crate) async fn export(export: &ShardExport<'_>, emit: Emit<'_>) -> Result<ShardEnd, ExportError> {
    let (view, mut sum) = (export.view, ShardEnd::default());
    let mut records = Records::new(Kind::Rows, emit);
    let mut push = |row: Row| {
        sum.count(&row);
        records.push(&row)
    };
    match view.contract.replication {
        Replication::Raft => {
            let mut result = Ok(true);
            restore::rows(&view.rows, view.group, &[], &mut |restore::RestoredRow { key, row, queued }| {
                let record = program::record_beyond_value(&view.rows, view.group, &key);
                result = record.and_then(|record| {
                    if record != program::KeyRecord::default() {
                        return Ok(true);
                    }
                    let row = keyspace::with_whole_value(&view.rows, view.group, &key, row)?;
                    Ok(push(Row { queued, ..row_of(key, row) }))
                });
                result == Ok(true)
            })?;
            result?;
        }
        Replication::Leaderless => {
            view.values(None, &mut |key, value| {
                push(Row { key: key.to_vec(), value: value.to_vec(), ..Row::default() })
            })?;
        }
        Replication::Paxos => paxos::visit(export, &mut push).await?,
    }
    records.finish().map(|()| sum)
}

/// Restores a section of rows. `skipped` gets a sentence for each leaderless value that has merged beyond a limit.
pub(crate) async fn restore(
    target: &Target<'_>,
    info: &KeyspaceInfo,
    section: &Section,
    skipped: &mut Vec<String>,
) -> Result<u64, Problem> {
    let rows: Vec<Row> = all(section)?;
    rows.iter().try_for_each(|row| check_row(target, info, row))?;
    let count = rows.len() as u64;
    match info.contract.replication {
        Replication::Raft => {
            check_revisions(target, rows.iter().max_by_key(|row| row.mod_revision)).await?;
            let rows = rows.into_iter().map(Into::into).collect();
            target.restore(Restore::Rows(rows)).await?;
        }
        Replication::Paxos => paxos::restore(target, rows).await?,
        Replication::Leaderless => *skipped = leaderless::restore(target, rows).await?,
    }
    Ok(count - skipped.len() as u64)
}

pub(crate) fn check_row(target: &Target<'_>, info: &KeyspaceInfo, row: &Row) -> Result<(), Problem> {
    if info.contract.sharding().shard_of(&row.key) != target.shard {
        return Err(invalid(format!("the key {} is in another shard", row.key.escape_ascii())));
    }
    row.check_numbers().map_err(inconsistent)
}

/// Rejects a section whose newest row has a revision that the shard has not reached.
pub(crate) async fn check_revisions(target: &Target<'_>, newest: Option<&Row>) -> Result<(), Problem> {
    // Every restore begins at `REVISIONS_SKIPPED` or above.
    let Some(newest) = newest.filter(|row| row.mod_revision > REVISIONS_SKIPPED) else { return Ok(()) };
    let reached = target.restore_step(Restore::Times(Vec::new())).await?;
    newest.check_reached(reached).map_err(inconsistent)
}

pub(crate) fn row_of(key: Vec<u8>, row: storage::Row) -> Row {
    restore::RestoredRow { key, row, queued: false }.into()
}
