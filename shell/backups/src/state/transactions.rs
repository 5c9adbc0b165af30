//! Kafka transactions in a restore. A producer that keeps running must not commit what is left of its transaction.

use backup::stream_records::ProducerRecord;
use keyspace::Command;
use stream::{Change, Query, TransactionInfo, TransactionState, Transactional};
use types::Problem;

use super::streams::query;
use crate::restore::Target;

/// Prepares saved producers for their restore.
pub(super) fn interrupt(records: &mut [ProducerRecord]) {
    if !types::has_bug!(types::Planted::RestoreKeepsTransaction.is_planted()) {
        records.iter_mut().for_each(forget);
    }
}

/// Drops the transactional ID. Since the backup, its producer may have begun a transaction in any later epoch.
fn forget(record: &mut ProducerRecord) {
    (record.transactional_id, record.previous, record.ended_by) = (None, None, None);
    (record.is_open, record.has_committed, record.has_timed_out) = (false, false, false);
}

/// Aborts the transactions that are open in the keyspace, since a restored stream may replace some of their records.
pub(super) async fn abort_open(first_shard: &Target<'_>) -> Result<(), Problem> {
    let (mut after, mut has_more) = (None, true);
    while has_more && !types::has_bug!(types::Planted::RestoreKeepsTransaction.is_planted()) {
        let answer = query(first_shard, 0, Query::Transactions { after }).await?;
        let (transactions, more) = answer.into_transactions()?;
        (after, has_more) = (transactions.last().map(|last| last.id.clone()), more);
        for TransactionInfo { id, producer, state, .. } in transactions {
            if matches!(state, TransactionState::Open { .. }) {
                let by = Transactional { id, producer, connection: 0 };
                // A refusal means that the transaction has ended meanwhile.
                first_shard
                    .command(Command::Stream(Change::End { by, commit: false, bumps: true }.into()))
                    .await?;
            }
        }
    }
    Ok(())
}
