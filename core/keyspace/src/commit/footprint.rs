//! The footprint of each command and query. A part holds its footprint, and other requests wait while theirs conflicts.
//!
//! A lease is the range of the rows that bind keys to it. A put writes one of these rows, and the lease's end writes
//! all of them. So puts under one lease do not wait for each other.

use storage::{ReadRows, StoreError};
use types::{GroupId, LeaseId, rows::RaftRow};

use super::{
    Access::{self, Read, Write},
    Footprint, Part,
};
use crate::{
    Command, Fence, IdempotencyKey, KeyRange, Keys, LeaseCommand, LeaseQuery, PutLease, Query, Txn, TxnOp,
    lease::{self, GuestCommand, bound_key, lock_key},
    prefix_range,
    program::Change,
    provisional::ProvisionalCommand,
};

/// Most keys of a lease that a footprint lists. For more, it has the range from the first key to the last. The number
/// decides the effect of stored entries, and so never changes.
const LISTED_KEYS_MAX: usize = 128;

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
        let found = key.map(|key| Footprint::of_idempotency_key(&key.record_key(), Read)).unwrap_or_default();
        let mut builder = Builder { rows, group, found };
        builder.command(command)?;
        builder.fence(fence)?;
        Ok(builder.found)
    }

    /// The footprint of a query. Earlier revisions never change, so a read at a revision has none.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn of_query(rows: &dyn ReadRows, group: GroupId, query: &Query) -> Result<Footprint, StoreError> {
        let mut builder = Builder { rows, group, found: Footprint::default() };
        match query {
            Query::Get { key } | Query::Value { key, .. } => builder.found.key(key, Read),
            Query::Range { range, .. } | Query::Count { range, .. } => builder.found.range(range, Read),
            Query::Txn(txn) => builder.txn(txn)?,
            Query::Lease(LeaseQuery::Show { id } | LeaseQuery::ShowGuest { id, .. }) => {
                builder.lease_with_keys(*id, Read)?
            }
            Query::Lease(LeaseQuery::Find { ids, .. }) => ids.iter().for_each(|id| builder.lease(*id, Read)),
            Query::Lease(LeaseQuery::Lock { name, .. }) => builder.queue(name),
            Query::Stream(query) => builder.streams(query.holds()),
            // A lease begins and ends at an entry of its home, and never at a Finish.
            Query::Lease(LeaseQuery::KeepAlive { .. } | LeaseQuery::List { .. }) => {}
            Query::At { .. } | Query::Rewind(_) => {}
        }
        Ok(builder.found)
    }

    pub(super) fn of_part(rows: &dyn ReadRows, group: GroupId, part: &Part) -> Result<Footprint, StoreError> {
        let mut builder = Builder { rows, group, found: Footprint::default() };
        builder.part(part).map(|()| builder.found)
    }

    pub(super) fn of_idempotency_key(key: &[u8], access: Access) -> Footprint {
        let mut found = Footprint::default();
        found.key(&RaftRow::IdempotencyKey.key(&[key]), access);
        found
    }
}

struct Builder<'a> {
    rows: &'a dyn ReadRows,
    group: GroupId,
    found: Footprint,
}

impl Builder<'_> {
    fn part(&mut self, part: &Part) -> Result<(), StoreError> {
        part.command.iter().try_for_each(|command| self.command(command))?;
        self.fence(part.fence.as_ref())
    }

    fn command(&mut self, command: &Command) -> Result<(), StoreError> {
        match command {
            Command::Put { key, lease, .. } => self.put(key, *lease),
            Command::Delete { key, .. } | Command::Operate { key, .. } => self.found.key(key, Write),
            Command::Txn(txn) => self.txn(txn)?,
            Command::StreamTxn { txn, streams } => {
                self.txn(txn)?;
                self.streams(streams.holds());
            }
            Command::Stream(command) => self.streams(command.change.holds()),
            Command::Lease(command) => self.lease_command(command)?,
            Command::Program(entry) => {
                for change in &entry.changes {
                    match change {
                        Change::Put { key, lease, .. } => self.put(key, *lease),
                        Change::Delete { key } => self.found.key(key, Write),
                        _ => {}
                    }
                }
            }
            Command::Rewind(rewind) => {
                rewind.keys.iter().for_each(|key| self.found.key(key, Write));
                self.all_leases();
            }
            Command::Provisional(ProvisionalCommand::Reconcile { write, .. }) => {
                self.command(&write.command)?
            }
            Command::Provisional(own) if let Some(counter) = own.counter() => self.found.key(counter, Write),
            Command::Provisional(
                ProvisionalCommand::Open { .. } | ProvisionalCommand::Acknowledge { .. },
            ) => {}
            // A frozen shard still finishes its parts.
            Command::Restore { restore: crate::Restore::Freeze { .. }, .. } => {}
            Command::Provisional(_) | Command::Restore { .. } => {
                self.found.range(&KeyRange::default(), Write);
                self.all_leases();
            }
            Command::Step { step, .. } => step.part().into_iter().try_for_each(|part| self.part(part))?,
            Command::Compact { .. }
            | Command::CompactBefore { .. }
            | Command::Reclaim { .. }
            | Command::ReclaimPages { .. } => {}
        }
        Ok(())
    }

    fn txn(&mut self, txn: &Txn) -> Result<(), StoreError> {
        if !has_bug!(CompareNotHeld) {
            txn.compares.iter().try_for_each(|compare| self.keys(&compare.keys, Read))?;
        }
        for op in txn.then.iter().chain(&txn.otherwise) {
            match op {
                TxnOp::Put { key, lease: PutLease::Given(lease), .. } => self.put(key, *lease),
                TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } => self.found.key(key, Write),
                TxnOp::Get { key } => self.found.key(key, Read),
                TxnOp::Range { range, at: None, .. } => self.range(range, Read)?,
                TxnOp::Range { .. } => {}
                TxnOp::Delete { keys, .. } => self.keys(keys, Write)?,
                TxnOp::Txn(nested) => self.txn(nested)?,
            }
        }
        Ok(())
    }

    fn keys(&mut self, keys: &Keys, access: Access) -> Result<(), StoreError> {
        match keys {
            Keys::One(key) => self.found.key(key, access),
            Keys::Range(range) => self.range(range, access)?,
        }
        Ok(())
    }

    fn range(&mut self, range: &KeyRange, access: Access) -> Result<(), StoreError> {
        types::planted!(if has_bug!(RangeAdmitsInsert) {
            return self.rows.scan_meta(self.group, &range.start, range.end.as_deref(), &mut |key, _| {
                self.found.key(key, access);
                true
            });
        });
        self.found.range(range, access);
        Ok(())
    }

    fn put(&mut self, key: &[u8], lease: Option<LeaseId>) {
        self.found.key(key, Write);
        if let Some(id) = lease {
            self.found.key(&bound_key(id, key), Write);
        }
    }

    fn streams(&mut self, holds: Vec<stream::Hold>) {
        for stream::Hold { key, end, is_exclusive } in holds {
            let access = if is_exclusive { Write } else { Read };
            match end {
                Some(end) => self.found.span(key, end, access),
                None => self.found.key(&key, access),
            }
        }
    }

    fn lease_command(&mut self, command: &LeaseCommand) -> Result<(), StoreError> {
        match command {
            LeaseCommand::Grant { id: Some(id), .. }
            | LeaseCommand::GrantToKeys { id, .. }
            | LeaseCommand::Guest(GuestCommand::Arrive { id, .. }) => self.lease(*id, Write),
            LeaseCommand::Revoke { id }
            | LeaseCommand::RevokeWithin { id, .. }
            | LeaseCommand::Expire { id, .. }
            | LeaseCommand::Guest(GuestCommand::End { id, .. } | GuestCommand::Leave { id, .. }) => {
                if !has_bug!(LeaseEndsUnderHold) {
                    self.lease_with_keys(*id, Write)?;
                }
            }
            LeaseCommand::Enter { name, lease, .. } | LeaseCommand::StopWaiting { name, lease, .. } => {
                self.put(&lock_key(name, *lease), Some(*lease));
                self.queue(name);
            }
            // No part depends on an ID that is not assigned yet, or on a list of guests.
            LeaseCommand::Grant { id: None, .. }
            | LeaseCommand::Guest(
                GuestCommand::Admit { .. } | GuestCommand::Evict { .. } | GuestCommand::Restore { .. },
            ) => {}
        }
        Ok(())
    }

    fn lease(&mut self, id: LeaseId, access: Access) {
        self.found.span(bound_key(id, &[]), bound_key(LeaseId(id.0.saturating_add(1)), &[]), access);
    }

    fn all_leases(&mut self) {
        self.found.span(RaftRow::LeasedKey.key(&[]), RaftRow::LeasedKey.end(), Write);
    }

    fn lease_with_keys(&mut self, id: LeaseId, access: Access) -> Result<(), StoreError> {
        self.lease(id, access);
        match lease::bound_keys(self.rows, self.group, id)?.as_slice() {
            keys @ [first, .., last] if keys.len() > LISTED_KEYS_MAX => {
                self.found.span(first.clone(), [last, &[0][..]].concat(), access)
            }
            keys => keys.iter().for_each(|key| self.found.key(key, access)),
        }
        Ok(())
    }

    /// A holder stays the holder while its key exists. Any other result of a fence depends on the whole queue.
    fn fence(&mut self, fence: Option<&Fence>) -> Result<(), StoreError> {
        let Some(Fence { name, token }) = fence else { return Ok(()) };
        match lease::first_in_queue(self.rows, self.group, name)? {
            Some((first, lease)) if first == *token => self.found.key(&lock_key(name, lease), Read),
            _ => self.queue(name),
        }
        Ok(())
    }

    fn queue(&mut self, name: &[u8]) {
        self.found.range(&prefix_range(&[name, b"/"].concat()), Read);
    }
}
