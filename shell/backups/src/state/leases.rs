//! Leases. They precede the keys that are bound to them, and their remaining times end the shard.

use backup::{Kind, Lease, LeaseTime, Section};
use keyspace::{Restore, clock, lease, restore};
use types::{LeaseId, Problem};

use super::redis;
use crate::{
    export::{Authority, Emit, ExportError, Records, ShardExport},
    majority::AT_ONCE,
    restore::{Target, all, inconsistent},
};

pub(crate) fn export(export: &ShardExport<'_>, emit: Emit<'_>) -> Result<(), ExportError> {
    let mut records = Records::new(Kind::Leases, emit);
    lease::leases(&export.view.rows, export.view.group, None, &mut |id, record| {
        records.push(&Lease { id: id.0, ttl_ms: record.ttl_ms, until_ms: record.until_ms })
    })?;
    redis::visit_leased(export, &mut |_, lease| records.push(&lease))?;
    records.finish()
}

/// Only the leader knows the remaining times of leases. Without it, a lease gets the time until its recorded end,
/// as from a new leader.
pub(crate) fn export_times(export: &ShardExport<'_>, emit: Emit<'_>) -> Result<(), ExportError> {
    let mut records = Records::new(Kind::Times, emit);
    let (rows, group) = (&export.view.rows, export.view.group);
    redis::visit_leased(export, &mut |_, lease| {
        records.push(&LeaseTime { id: lease.id, remaining_ms: lease.ttl_ms })
    })?;
    let (stamp, mut after) = (clock::stamp(rows, group)?, None);
    loop {
        let (mut ids, mut times) = (Vec::<LeaseId>::new(), Vec::new());
        lease::leases(rows, group, after, &mut |id, record| {
            let left_ms =
                record.ends_ms.zip(stamp).map(|(ends_ms, stamp)| ends_ms.saturating_sub(stamp.now_ms));
            ids.push(id);
            times.push(left_ms.map_or(record.ttl_ms, |left_ms| left_ms.min(record.ttl_ms)));
            ids.len() < AT_ONCE
        })?;
        if let Authority::Majority(majority) = &export.authority {
            times = majority.remaining_ms(&ids)?;
        }
        let is_wanted = ids
            .iter()
            .zip(times)
            .all(|(id, remaining_ms)| records.push(&LeaseTime { id: id.0, remaining_ms }));
        if !is_wanted || ids.len() < AT_ONCE {
            return records.finish();
        }
        after = ids.last().copied();
    }
}

pub(crate) async fn restore(target: &Target<'_>, section: &Section) -> Result<u64, Problem> {
    let leases: Vec<Lease> = all(section)?;
    leases.iter().try_for_each(Lease::check_id).map_err(inconsistent)?;
    let lease = |lease: &Lease| restore::RestoredLease {
        id: LeaseId(lease.id),
        ttl_ms: lease.ttl_ms,
        until_ms: lease.until_ms,
    };
    target.restore_counted(leases.len(), Restore::Leases(leases.iter().map(lease).collect())).await
}

pub(crate) async fn restore_times(target: &Target<'_>, section: &Section) -> Result<u64, Problem> {
    let times: Vec<LeaseTime> = all(section)?;
    let time =
        |time: &LeaseTime| restore::LeaseTime { id: LeaseId(time.id), remaining_ms: time.remaining_ms };
    target.restore_counted(times.len(), Restore::Times(times.iter().map(time).collect())).await
}
