//! The idempotency keys of a Raft shard, with their outcomes.

use backup::{IdempotencyRecord, Kind, Section};
use keyspace::{Restore, kind, restore};
use types::{Feature, Problem, versions};

use crate::{
    export::{Emit, ExportError, Records, ShardExport},
    restore::{Target, all},
};

pub(crate) fn export(export: &ShardExport<'_>, emit: Emit<'_>) -> Result<(), ExportError> {
    let mut records = Records::new(Kind::Once, emit);
    restore::once(&export.view.rows, export.view.group, None, &mut |once| {
        // Format 1 has no streams, so a retried append must run again after a restore.
        if export.format == 1 && once.is_of_streams() {
            return true;
        }
        records.push(&IdempotencyRecord::from(once))
    })?;
    records.finish()
}

pub(crate) async fn restore(target: &Target<'_>, section: &Section) -> Result<u64, Problem> {
    let records: Vec<IdempotencyRecord> = all(section)?;
    let count = records.len();
    // A node of release 0.4.0 would store these outcomes, but cannot decode them.
    let is_across = |record: &IdempotencyRecord| {
        matches!(record.outcome[..], [_, kind::OUTCOME_ACROSS | kind::OUTCOME_LEASE_OF_EXPIRY, ..])
    };
    if records.iter().any(is_across) {
        let what = "the idempotency key of a request across shards";
        versions::require(what, Feature::AcrossShards.since(), target.node.cluster_version())?;
    }
    let records = records.into_iter().map(TryInto::try_into).collect::<Result<_, Problem>>()?;
    let step = if target.has_reshards() { Restore::MergedOnce(records) } else { Restore::Once(records) };
    target.restore_counted(count, step).await
}
