//! Strong reads that a leader answers by its lease, in keyspaces whose contract says `lease_reads = true`.
//!
//! Guarantee G-READ-LEASE of `raft_group::read_lease`, and here: a read is answered by a lease only if it came before
//! the moment at which the lease was checked, and from a state that has reached the index of that moment. Its receipt
//! says so. A keep-alive is acknowledged in the same way. Other queries about leases and locks always need a majority's
//! confirmation.
//!
//! An ordinary round renews the lease. A read requests that round if less than `RENEW_LEFT_MS` is left. A client
//! that reads often enough therefore never waits for a round, and a keyspace without reads has no lease and costs
//! nothing.

use keyspace::{LeaseQuery, Query};
use storage::ReadRows;
use types::{ReadLease, limits::READ_LEASE_DRIFT};

use super::StrongReads;
use crate::{
    api::Op,
    engine::EngineContext,
    raft::{
        replica::LocalReplica,
        requests::{ConfirmedReads, ReadEvidence, Requests},
    },
};

/// Remaining time of a lease, in milliseconds, below which a read renews the lease.
const RENEW_LEFT_MS: u64 = 200;

impl StrongReads {
    /// Removes the reads that the lease covers from those that wait for a round.
    pub(super) fn read_by_lease(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        requests: &Requests,
    ) {
        let has_lease_reads =
            || context.directory.get(replica.name()).is_some_and(|keyspace| keyspace.contract.lease_reads);
        if self.waiting.is_empty() || !has_lease_reads() {
            return;
        }
        // All waiting reads arrived before this poll began, and `now` was read after the poll began.
        let Some(leased) = replica.raft.read_by_lease(context.now.mono_ms) else { return };
        let is_allowed = |id: &mut u64| {
            requests.get(*id).is_some_and(|taken| match &taken.request.op {
                Op::Query(Query::Lease(query)) => matches!(query, LeaseQuery::KeepAlive { .. }),
                op => op.is_query(),
            })
        };
        let ids: Vec<u64> = self.waiting.extract_if(.., is_allowed).collect();
        if ids.is_empty() {
            return;
        }
        let applied = context.store.state(replica.id()).applied_index;
        replica.staleness.prove(leased.index, context.now.mono_ms, applied);
        let lease =
            ReadLease { left_ms: leased.left_ms, clock_drift_percent_max: (100 / READ_LEASE_DRIFT) as u32 };
        let (index, term, asked_ms) = (leased.index, replica.raft.term(), context.now.mono_ms);
        let backing = ReadEvidence::Lease(lease);
        self.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids, backing });
        if leased.left_ms < RENEW_LEFT_MS
            && self.rounds.is_empty()
            && let Ok(round) = replica.raft.read_index(context.now.mono_ms)
        {
            self.rounds.insert(round, (context.now.mono_ms, Vec::new()));
        }
    }
}
