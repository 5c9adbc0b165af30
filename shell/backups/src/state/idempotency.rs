//! The idempotency keys of a Raft shard, with their outcomes.

use backup::{IdempotencyRecord, Kind, Section};
use keyspace::{Restore, restore};
use types::Problem;

use crate::{
    export::{Emit, ExportError, Records, ShardExport},
    restore::{Target, all, invalid},
};

pub(crate) fn export(export: &ShardExport<'_>, emit: Emit<'_>) -> Result<(), ExportError> {
    let mut records = Records::new(Kind::Once, emit);
    restore::once(&export.view.rows, export.view.group, None, &mut |once| {
        // Format 1 has no streams, so a retried append must run again after a restore.
        if export.format == 1 && once.is_of_streams() {
            return true;
        }
        let restore::RestoredOnce { key, fingerprint, outcome, age_ms } = once;
        let fingerprint = fingerprint.to_le_bytes().to_vec();
        records.push(&IdempotencyRecord { key, fingerprint, outcome, age_ms })
    })?;
    records.finish()
}

pub(crate) async fn restore(target: &Target<'_>, section: &Section) -> Result<u64, Problem> {
    let records: Vec<IdempotencyRecord> = all(section)?;
    let count = records.len();
    let once = |IdempotencyRecord { key, fingerprint, outcome, age_ms }| {
        let fingerprint = fingerprint.try_into().map(u128::from_le_bytes);
        let fingerprint = fingerprint.map_err(|_| invalid("a fingerprint has another length".to_owned()))?;
        Ok(restore::RestoredOnce { key, fingerprint, outcome, age_ms })
    };
    target
        .restore_counted(count, Restore::Once(records.into_iter().map(once).collect::<Result<_, Problem>>()?))
        .await
}
