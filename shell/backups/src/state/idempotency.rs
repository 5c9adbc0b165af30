//! The idempotency keys of a Raft shard, with their outcomes.

use backup::{IdempotencyRecord, Kind, Section};
use keyspace::{Restore, restore};
use types::Problem;

use crate::{
    export::{Emit, ExportError, Records, ShardExport},
    restore::{Target, all},
};

pub(crate) fn export(export: &ShardExport<'_>, emit: Emit<'_>) -> Result<(), ExportError> {
    let mut records = Records::new(Kind::Once, emit);
    restore::once(&export.view.rows, export.view.group, None, &mut |once| {
        records.push(&IdempotencyRecord::from(once))
    })?;
    records.finish()
}

pub(crate) async fn restore(target: &Target<'_>, section: &Section) -> Result<u64, Problem> {
    let records: Vec<IdempotencyRecord> = all(section)?;
    let count = records.len();
    let records = records.into_iter().map(TryInto::try_into).collect::<Result<_, Problem>>()?;
    target.restore_counted(count, Restore::MergedOnce(records)).await
}
