//! The footprint of each command and query. A part holds its footprint, and other requests wait while theirs conflicts.

use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{command::Command, query::Query};
use crate::composite::{commit::part::Part, provisional::command::ProvisionalCommand};
use crate::features::{idempotency::IdempotencyKey, lease, restore::Restore, txn};
use crate::keys::holds::{Access, Footprint};
use crate::keys::{fence::Fence, footprint::FootprintBuilder};
use crate::rows::range::KeyRange;

impl Footprint {
    /// The footprint of a log entry. It depends on the rows, which have the keys of leases and the holders of locks.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn of_command(
        rows: &dyn ReadRows,
        group: GroupId,
        command: &Command,
        fence: Option<&Fence>,
        key: Option<&IdempotencyKey>,
    ) -> Result<Footprint, StoreError> {
        let found = key
            .map(|key| Footprint::of_idempotency_keys(command.record_keys(key), Access::Read))
            .unwrap_or_default();
        let mut builder = FootprintBuilder { rows, group, found };
        add_command(&mut builder, command)?;
        builder.fence(fence)?;
        Ok(builder.found)
    }

    /// The footprint of a query. Earlier revisions never change, so a read at a revision has none.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn of_query(rows: &dyn ReadRows, group: GroupId, query: &Query) -> Result<Footprint, StoreError> {
        let mut builder = FootprintBuilder { rows, group, found: Footprint::default() };
        match query {
            Query::Get { key } | Query::Value { key, .. } => builder.found.key(key, Access::Read),
            Query::Range { range, .. } | Query::Count { range, .. } => {
                builder.found.range(range, Access::Read)
            }
            Query::Txn(txn) => txn::add_footprint(&mut builder, txn)?,
            Query::Lease(query) => lease::add_query_footprint(&mut builder, query)?,
            Query::Stream(query) => builder.streams(query.holds()),

            Query::At { .. } | Query::Rewind(_) => {}
        }
        Ok(builder.found)
    }

    pub(crate) fn of_part(rows: &dyn ReadRows, group: GroupId, part: &Part) -> Result<Footprint, StoreError> {
        let mut builder = FootprintBuilder { rows, group, found: Footprint::default() };
        add_part(&mut builder, part).map(|()| builder.found)
    }
}

fn add_part(builder: &mut FootprintBuilder<'_>, part: &Part) -> Result<(), StoreError> {
    part.command.iter().try_for_each(|command| add_command(builder, command))?;
    builder.fence(part.fence.as_ref())
}

fn add_command(builder: &mut FootprintBuilder<'_>, command: &Command) -> Result<(), StoreError> {
    match command {
        Command::Put { key, lease, .. } => builder.put(key, *lease),
        Command::Delete { key, .. } | Command::Operate { key, .. } => builder.found.key(key, Access::Write),
        Command::Txn(txn) => txn::add_footprint(builder, txn)?,
        Command::StreamTxn { txn, streams } => {
            txn::add_footprint(builder, txn)?;
            builder.streams(streams.holds());
        }
        Command::Stream(command) => builder.streams(command.change.holds()),
        Command::Lease(command) => lease::add_command_footprint(builder, command)?,
        Command::Program(entry) => entry.add_footprint(builder),
        // The history names the leases that the keys get again, so any lease may be concerned.
        Command::Rewind(rewind) => {
            rewind.keys.iter().for_each(|key| builder.found.key(key, Access::Write));
            builder.all_leases();
        }
        Command::Provisional(ProvisionalCommand::Reconcile { write, .. }) => {
            add_command(builder, &write.command)?
        }
        Command::Provisional(own) if let Some(counter) = own.counter() => {
            builder.found.key(counter, Access::Write)
        }
        Command::Provisional(ProvisionalCommand::Open { .. } | ProvisionalCommand::Acknowledge { .. }) => {}
        // A frozen shard still finishes its parts.
        Command::Restore { restore: Restore::Freeze { .. }, .. } => {}
        // These are rare, and an undo or a decision does not name its key. So they wait for all parts.
        Command::Provisional(_) | Command::Restore { .. } => {
            builder.found.range(&KeyRange::default(), Access::Write);
            builder.all_leases();
        }
        Command::Step { step, .. } => step.parts().try_for_each(|part| add_part(builder, part))?,
        Command::Compact { .. }
        | Command::CompactBefore { .. }
        | Command::Reclaim { .. }
        | Command::ReclaimPages { .. } => {}
    }
    Ok(())
}
