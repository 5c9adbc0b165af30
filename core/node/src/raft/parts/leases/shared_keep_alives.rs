//! Keep-alives of several leases that share one request, and so one forward and one confirmation of the leader.
//!
//! The driver names the other leases in [`Options::also_renew`](crate::Options::also_renew) of one keep-alive. The
//! leader reports the leases that it renewed. Any other lease needs a keep-alive of its own, which gets the exact
//! answer: the lease may be unknown or ending.
//!
//! Guarantee G-LEASE depends on the driver here: a keep-alive may share only a request that is passed to
//! [`Node::handle`](crate::Node::handle) after the keep-alive arrived. Otherwise the lease would be renewed from a
//! moment before its client sent the keep-alive.

use keyspace::{LeaseAnswer, LeaseQuery, Query, QueryAnswer};
use storage::StoreError;
use types::LeaseId;

use super::{KeepAliveOutcome, Leases, renewals::LeaseWait};
use crate::{
    api::{Op, Reply, ReplyBody, Request},
    engine::EngineContext,
    raft::replica::LocalReplica,
};

/// Most other leases that one keep-alive renews. The leader ignores further leases.
pub const LEASES_MAX: usize = 256;

/// The lease that a request keeps alive. `None` if the request is not a keep-alive.
pub fn lease_of(request: &Request) -> Option<LeaseId> {
    match request.op {
        Op::Query(Query::Lease(LeaseQuery::KeepAlive { id })) => Some(id),
        _ => None,
    }
}

/// The response to a keep-alive of `id`, from the response to the keep-alive that it shared. `None` if the leader did
/// not renew that lease.
pub fn reply_for(id: LeaseId, shared: &Reply) -> Option<Reply> {
    let ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { revision, also_renewed, .. })) =
        &shared.body
    else {
        return None;
    };
    let (_, lease) = also_renewed.iter().find(|(renewed, _)| *renewed == id)?;
    let answer = LeaseAnswer::Lease {
        revision: *revision,
        id,
        lease: Some(*lease),
        remaining_ms: Some(lease.ttl_ms),
        keys: Vec::new(),
        guests: 0,
        also_renewed: Vec::new(),
    };
    Some(Reply { body: ReplyBody::Answer(QueryAnswer::Lease(answer)), receipt: shared.receipt.clone() })
}

/// Renews the other leases of a keep-alive whose confirmation began at `asked_ms`, and adds them to its answer.
/// Returns the event that the answer has to wait for, if there is one.
pub(crate) fn renew(
    leases: &mut Leases,
    context: &EngineContext<'_>,
    replica: &LocalReplica,
    asked_ms: u64,
    request: &Request,
    answer: &mut QueryAnswer,
) -> Result<Option<LeaseWait>, StoreError> {
    let (Some(_), QueryAnswer::Lease(LeaseAnswer::Lease { also_renewed, .. })) = (lease_of(request), answer)
    else {
        return Ok(None);
    };
    types::planted!(let asked_ms = if context.has_bug(types::Planted::SharedLeasesNotRenewed) { 0 } else { asked_ms });
    let mut awaits_log = false;
    for &id in request.options.also_renew.iter().take(LEASES_MAX) {
        let found =
            keyspace::answer(context.store, replica.id(), &Query::Lease(LeaseQuery::KeepAlive { id }))?;
        if let QueryAnswer::Lease(LeaseAnswer::Lease { lease: Some(lease), .. }) = found
            && leases.renew(context, id, asked_ms) == KeepAliveOutcome::Alive(lease.ttl_ms)
        {
            awaits_log |= leases.log_renewal(context, replica, id, &lease, asked_ms);
            also_renewed.push((id, lease));
        }
    }
    Ok(awaits_log.then_some(LeaseWait::Log))
}
