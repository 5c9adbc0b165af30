//! Times to live at a replica: from a client's request to the deletion of the key ([`crate::expiry`]).
//!
//! Times count on the wall clock, not on the hybrid clock. The hybrid clock stays ahead for up to a minute after any
//! node's wall clock was ahead, and a stored value keeps its timestamp forever.

use types::{Hlc, Now};
use values::{Body, Kind, Operation};

use super::Replica;
use crate::{
    conditions::DiskAllowance,
    expiry::ExpiredKeys,
    record::{Change, Record},
    rows::{ReplicaFailure, Rows},
};

impl Replica {
    /// The record of a client's change.
    pub(super) fn own_record<R: Rows>(
        &mut self,
        now: Now,
        key: Vec<u8>,
        mut change: Change,
        rows: &R,
    ) -> Result<Record, ReplicaFailure<R::Error>> {
        let mut at = self.clock.tick(now.wall_ms);
        // Parts and absolute times both begin with cluster version 2.
        if let (true, Change::Operate(operations)) = (self.state.keeps_parts(), &mut change) {
            for operation in operations.iter_mut() {
                if let Operation::Expire { ttl_ms } = *operation {
                    *operation = Operation::ExpireAt { at_ms: now.wall_ms.saturating_add(ttl_ms) };
                }
            }
            if let Some(written) = self.write_before_expiry(&key, operations, rows)? {
                at = at.max(Hlc(written.0.saturating_add(1)));
            }
        }
        Ok(Record::Own { at, key, change })
    }

    /// The timestamp of the last write that stays in a value whose expiry these operations set. An expiry with a lower
    /// timestamp would have no effect.
    fn write_before_expiry<R: Rows>(
        &self,
        key: &[u8],
        operations: &[Operation],
        rows: &R,
    ) -> Result<Option<Hlc>, ReplicaFailure<R::Error>> {
        let expires = operations.iter().any(|operation| matches!(operation, Operation::ExpireAt { .. }));
        let assigns = || operations.iter().any(|operation| matches!(operation, Operation::Assign { .. }));
        if !expires || !(self.kind == Kind::Siblings || self.kind == Kind::Register && !assigns()) {
            return Ok(None);
        }
        Ok(self.state.value(rows, key)?.and_then(|value| match value.body() {
            Body::Register(register) => register.assigned_at(),
            Body::Siblings(siblings) => siblings.values().last().map(|(write, _)| write.at),
            _ => None,
        }))
    }

    /// Deletes a batch of expired keys.
    pub(super) fn end_keys<R: Rows>(&mut self, now: Now, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        let ends = |(record, _): &(Record, _)| matches!(record, Record::Own { change: Change::End, .. });
        let may_end = self.conditions.trusts_clock && self.conditions.room >= DiskAllowance::Removals;
        if may_end && self.serves() && !self.unwritten.iter().any(ends) {
            let ExpiredKeys { keys, next } = self.state.over(rows, now.wall_ms, self.ended_to.as_deref())?;
            self.ended_to = next;
            for key in keys {
                // The record spares a key that gets a later time before the record is applied.
                self.log(Record::Own { at: Hlc::at_ms(now.wall_ms), key, change: Change::End }, None);
            }
        }
        Ok(())
    }
}
