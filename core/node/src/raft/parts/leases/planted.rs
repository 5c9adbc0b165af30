//! Bugs of leases, to prove that a checker catches them.

use keyspace::{Command, LeaseCommand, LeaseRecord};
use types::{LeaseId, Now, Planted};

use super::Leases;
use crate::{
    api::{Op, Request},
    engine::{Effect, EngineContext},
    raft::replica::LocalReplica,
    request::Origin,
};

/// The time from which a new leader with a bug counts, and the leases whose timers it restarts.
pub(super) fn leases(
    context: &EngineContext<'_>,
    now: Now,
    known: &Leases,
    mut found: Vec<(LeaseId, LeaseRecord)>,
) -> (Now, Vec<(LeaseId, LeaseRecord)>) {
    match context.config.planted {
        Some(Planted::LeasesNotExtended) => {
            let longest = found.iter().map(|(_, record)| record.ttl_ms).max().unwrap_or(0);
            (Now { mono_ms: now.mono_ms.saturating_sub(longest), ..now }, found)
        }
        Some(Planted::LeasesRestarted) => {
            found.iter_mut().for_each(|(_, record)| record.ends_ms = record.ends_ms.map(|_| u64::MAX));
            (now, found)
        }
        Some(Planted::LeasesOfOldTerm) => {
            found.retain(|(id, _)| !known.knows(*id));
            (now, found)
        }
        _ => (now, found),
    }
}

/// Whether a deposed leader with a bug has kept its lease times, and used them to end leases that the next leader may
/// have extended.
pub(super) fn revoke(leases: &mut Leases, context: &mut EngineContext<'_>, replica: &LocalReplica) -> bool {
    if !context.has_bug(Planted::RevokedByOldLeader) {
        return false;
    }
    let now = crate::raft::planted::clock(context, context.now);
    for (id, _) in leases.due(now.mono_ms) {
        leases.expiring(id);
        let revoke = Op::Command(Command::Lease(LeaseCommand::Revoke { id }));
        let (request, deadline_ms) = (Request::new(replica.name(), revoke), now.mono_ms + 1_000);
        context.effects.push(Effect::Ask {
            origin: Origin::Nobody,
            request,
            group: Some(replica.id()),
            deadline_ms,
        });
    }
    true
}
