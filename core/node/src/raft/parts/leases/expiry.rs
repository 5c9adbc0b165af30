//! A leader's work on its timers of leases in each turn: it starts them, and proposes the expiries.

use keyspace::{
    Command, LeaseCommand,
    lease::{leases, record},
    restore::{FreezeRow, LeaseTime},
};
use storage::{ReadRows, Store, StoreError};
use types::{GroupId, LeaseId, Role, limits::SMALL_LEASE_KEYS_MAX};

use super::{Leases, Read, ends::ExpiredLease, renewals::inherited_ms};
use crate::{
    api::space_level::SpaceLevel,
    engine::EngineContext,
    raft::{replica::LocalReplica, requests::Requests},
};

impl Leases {
    /// Starts the timers if this node has become the leader, and drops them if it has ceased to be, or `is_closed` by a
    /// reshard. Returns whether the timers run. `pause` has the times of the shard's last pause.
    pub fn follow_leadership(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
        is_closed: bool,
        pause: FreezeRow,
    ) -> Result<bool, StoreError> {
        self.pause = pause;
        let term = replica.raft.term();
        if replica.raft.role() != Role::Leader || is_closed {
            types::planted!(if super::planted::revoke(self, context, replica) {
                return Ok(false);
            });
            self.forget(context, requests);
            return Ok(false);
        }
        if self.term != Some(term) {
            self.forget(context, requests);
            // An applied entry of this term means that everything that earlier leaders committed is applied too.
            if context.store.state(replica.id()).applied_term == term {
                self.begin(term);
            }
        }
        if self.term == Some(term)
            && let Some(Read { to }) = self.reading
        {
            self.read_batch(context, replica, to)?;
        }
        self.keep(|id| requests.get(id).is_some());
        if self.counts_in(term) {
            self.sweep(context.store, replica.id())?;
        }
        Ok(self.counts_in(term))
    }

    fn forget(&mut self, context: &mut EngineContext<'_>, requests: &mut Requests) {
        types::planted!(if context.config.planted == Some(types::Planted::LeasesOfOldTerm) {
            return;
        });
        if !self.is_empty() {
            self.clear().into_iter().for_each(|id| requests.retry(context, id));
        }
    }

    /// Starts the timers of leases restored from a backup, if this node runs the timers.
    pub(super) fn time_restored(
        &mut self,
        context: &EngineContext<'_>,
        group: GroupId,
        times: Vec<LeaseTime>,
    ) -> Result<(), StoreError> {
        for LeaseTime { id, remaining_ms } in times {
            if self.term.is_some()
                && let Some(record) = record(context.store, group, id)?
            {
                let ends_ms = context.now.mono_ms.saturating_add(remaining_ms.min(record.ttl_ms));
                self.start(id, &record, ends_ms);
            }
        }
        Ok(())
    }

    /// Starts the timers of the next leases that this leader has inherited.
    fn read_batch(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        after: Option<LeaseId>,
    ) -> Result<(), StoreError> {
        let (mut found, most) = (Vec::new(), context.config.limits.leases_per_poll);
        leases(context.store, replica.id(), after, &mut |id, record| {
            found.push((id, record));
            found.len() < most
        })?;
        let to = found.last().filter(|_| found.len() >= most).map(|(id, _)| *id);
        let now = context.now;
        types::planted!(let now = crate::raft::planted::clock(context, now));
        types::planted!(let (now, found) = super::planted::leases(context, now, self, found));
        let clock_ms = replica.clock.at(context.now.mono_ms);
        let outages = replica.clock.outages(context.store, replica.id())?;
        let pause = self.pause;
        self.inherit(now.mono_ms, found, to, |record| {
            inherited_ms(record, clock_ms, &outages)
                .max(pause.least_end_ms(record, clock_ms).saturating_sub(clock_ms))
        });
        Ok(())
    }

    /// Forgets the time of leases that ended with the last of their keys, since no outcome reports that. A few leases are
    /// checked for each grant, so that ended leases never greatly outnumber live leases.
    fn sweep(&mut self, store: &Store, group: GroupId) -> Result<(), StoreError> {
        for id in self.next_to_sweep() {
            if record(store, group, id)?.is_none() {
                self.remove(id);
            }
        }
        Ok(())
    }

    /// The expired leases that the next proposal may end.
    pub fn expired(
        &self,
        context: &EngineContext<'_>,
        group: GroupId,
    ) -> Result<Vec<ExpiredLease>, StoreError> {
        let now = context.now;
        types::planted!(let now = crate::raft::planted::clock(context, now));
        let mut due = self.due(now.mono_ms);
        if due.is_empty() || context.is_memory_full() || context.room() < SpaceLevel::Freeing {
            return Ok(Vec::new());
        }
        let (mut keys, mut ended) = (0, 0);
        for (id, _) in &due {
            keys += record(context.store, group, *id)?.map_or(0, |record| record.keys);
            if ended > 0 && keys > SMALL_LEASE_KEYS_MAX {
                break;
            }
            ended += 1;
        }
        due.truncate(ended);
        Ok(due)
    }

    /// Proposes the expiry of these leases.
    pub fn propose_expiry(
        &mut self,
        context: &EngineContext<'_>,
        replica: &mut LocalReplica,
        due: &[ExpiredLease],
    ) {
        let term = replica.raft.term();
        let expire =
            |&(id, granted): &ExpiredLease| Command::Lease(LeaseCommand::Expire { id, granted, term });
        // If the proposal is rejected, the next poll tries again, and the leases live a little longer.
        if !due.is_empty() && replica.propose_marked(context, due.iter().map(expire)) {
            due.iter().for_each(|(id, _)| self.expiring(*id));
        }
    }
}
