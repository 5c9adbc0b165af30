//! The recorded ends of leases: their part in guarantee G-LEASE ([`super`]).
//!
//! The state has an end on the [shard's clock](crate::raft::replica::shard_clock) for each lease, and no response
//! promises more than that end. A new leader can therefore end the lease at that time. A keep-alive that promises more
//! waits until an entry has recorded a later end. That end includes [`RENEWAL_SLACK_MS`], so that the next keep-alives
//! need no entry.

use keyspace::{LeaseAnswer, LeaseQuery, LeaseRecord, Query, QueryAnswer, clock::Outage};
use storage::StoreError;
use types::LeaseId;

use super::{KeepAliveOutcome, Leases, shared_keep_alives};
use crate::{api::Request, engine::EngineContext, raft::replica::LocalReplica};

/// Time that a logged renewal records beyond its promise. After a failover, a renewed lease may end this much later.
pub(crate) const RENEWAL_SLACK_MS: u64 = 5_000;
/// Part of the slack that no keep-alive may use. The next leader's clock may gain on this leader's clock between the
/// last stamp and the keep-alive, which is at most the slack.
const DRIFT_MARGIN_MS: u64 = RENEWAL_SLACK_MS / 8;

/// The event that a confirmed query of a lease waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseWait {
    /// The proposed expiry of this lease.
    Expiry(LeaseId),
    /// The next entry that records the clock.
    Log,
}

/// Milliseconds that a new leader gives a lease, at this time on the shard's clock. No promise is longer than the time
/// to live, so that is the limit, and the time of a lease without a recorded end.
pub(crate) fn inherited_ms(lease: &LeaseRecord, now_ms: u64, outages: &[Outage]) -> u64 {
    let Some(mut ends_ms) = lease.ends_ms else { return lease.ttl_ms };
    // The expiry of a key has no holder.
    if lease.until_ms.is_none() {
        for outage in outages {
            if ends_ms > outage.from_ms {
                ends_ms = ends_ms.max(outage.to_ms + (ends_ms - outage.from_ms).min(Outage::GRACE_MS));
            }
        }
    }
    ends_ms.saturating_sub(now_ms).min(lease.ttl_ms)
}

impl Leases {
    /// Carries out a keep-alive whose confirmation began at `asked_ms`, or adds a lease's remaining time to an answer.
    /// Returns the event that the answer has to wait for, if there is one.
    pub fn tell_time(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        asked_ms: u64,
        query: &Query,
        answer: &mut QueryAnswer,
    ) -> Option<LeaseWait> {
        let Query::Lease(query) = query else { return None };
        let QueryAnswer::Lease(LeaseAnswer::Lease { lease: Some(lease), remaining_ms, .. }) = answer else {
            return None;
        };
        match *query {
            LeaseQuery::KeepAlive { id } if lease.is_of_deadline() => {
                *remaining_ms = Some(lease.ttl_ms);
                // A deadline includes a millisecond for the clock's rounding.
                let left_ms = lease.ttl_ms.saturating_add(1);
                (lease.ends_ms < Some(replica.clock.at(asked_ms).saturating_add(left_ms))).then(|| {
                    self.request_deadline(id, left_ms);
                    LeaseWait::Log
                })
            }
            LeaseQuery::Show { .. } if lease.is_of_deadline() => {
                let now_ms = replica.clock.at(context.now.mono_ms) + 1;
                *remaining_ms = lease.ends_ms.map(|ends_ms| ends_ms.saturating_sub(now_ms).min(lease.ttl_ms));
                None
            }
            LeaseQuery::KeepAlive { id } => match self.renew(context, id, asked_ms) {
                KeepAliveOutcome::Alive(ttl_ms) => {
                    *remaining_ms = Some(ttl_ms);
                    self.log_renewal(context, replica, id, lease, asked_ms).then_some(LeaseWait::Log)
                }
                KeepAliveOutcome::Ending => Some(LeaseWait::Expiry(id)),
                KeepAliveOutcome::Unknown => None,
            },
            LeaseQuery::Show { id } => {
                let now = context.now;
                types::planted!(let now = crate::raft::planted::clock(context, now));
                let clock_ms = replica.clock.at(context.now.mono_ms);
                let ends_ms = lease.ends_ms.unwrap_or(u64::MAX).max(self.pause.least_end_ms(lease, clock_ms));
                let recorded_ms = ends_ms.saturating_sub(clock_ms);
                *remaining_ms = self.remaining_ms(id, now.mono_ms).map(|left_ms| left_ms.min(recorded_ms));
                (lease.ends_ms.is_some() && !replica.clock.is_stamped_in(replica.raft.term()))
                    .then_some(LeaseWait::Log)
            }
            _ => None,
        }
    }

    /// Restarts the timer of a lease from `asked_ms`.
    pub(super) fn renew(
        &mut self,
        _context: &EngineContext<'_>,
        id: LeaseId,
        asked_ms: u64,
    ) -> KeepAliveOutcome {
        types::planted!(let asked_ms = crate::raft::planted::asked_ms(_context, asked_ms));
        self.keep_alive(id, asked_ms)
    }

    /// Requests an entry for a renewal from `asked_ms`, unless the lease's recorded end covers it. Returns whether the
    /// response has to wait for that entry.
    pub(super) fn log_renewal(
        &mut self,
        _context: &EngineContext<'_>,
        replica: &LocalReplica,
        id: LeaseId,
        lease: &LeaseRecord,
        asked_ms: u64,
    ) -> bool {
        let needed_ms =
            replica.clock.at(asked_ms).saturating_add(lease.ttl_ms).saturating_add(DRIFT_MARGIN_MS);
        let is_covered = lease.ends_ms >= Some(needed_ms) && replica.clock.is_stamped_in(replica.raft.term());
        if is_covered || types::has_bug!(_context.has_bug(types::Planted::RenewalNotLogged)) {
            return false;
        }
        types::mark!("renewal_logged");
        self.request_renewal(id);
        true
    }

    /// As [`Leases::tell_time`], and renews the other leases that share the request.
    pub fn complete_answer(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        asked_ms: u64,
        (request, query): (&Request, &Query),
        answer: &mut QueryAnswer,
    ) -> Result<Option<LeaseWait>, StoreError> {
        Ok(match self.tell_time(context, replica, asked_ms, query, answer) {
            Some(expiry @ LeaseWait::Expiry(_)) => Some(expiry),
            own => own.or(shared_keep_alives::renew(self, context, replica, asked_ms, request, answer)?),
        })
    }
}
