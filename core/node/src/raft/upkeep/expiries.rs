//! The expiry of [leases](crate::raft::parts::leases), which waits for long work and for held keys.

use storage::StoreError;

use crate::{
    engine::EngineContext,
    raft::{group::Group, requests::Requests},
};

impl Group {
    /// Runs a leader's timers of leases, and ends the leases whose time is up.
    pub(in crate::raft) fn count_leases(
        &mut self,
        context: &mut EngineContext<'_>,
        requests: &mut Requests,
    ) -> Result<(), StoreError> {
        let Group { replica, leases, freeze, holds, programs, backlog, .. } = self;
        let runs_timers =
            leases.follow_leadership(context, replica, requests, freeze.is_closed(), freeze.row())?;
        // An expiry would change the keys under a long program, or overtake keep-alives behind a large entry.
        if !runs_timers || programs.holds_writes() || !backlog.is_empty() {
            return Ok(());
        }
        let mut due = leases.expired(context, replica.id())?;
        if holds.is_busy() {
            for lease in std::mem::take(&mut due) {
                match holds.delay_of_end(context.store, replica.id(), lease.0)? {
                    Some(delay) => leases.end_by_request(lease, delay.home),
                    None => due.push(lease),
                }
            }
        }
        leases.propose_expiry(context, replica, &due);
        leases.serve_guests(context, replica)
    }
}
