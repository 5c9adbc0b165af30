//! Draining: a node that leaves hands over its pending writes, and returns its reservations.
//!
//! The node accepts no writes and no copies once the topology says that it leaves. It reports that it has drained only
//! with that topology in its checkpoint, so a restart cannot make it accept writes again. A replica that has applied
//! its own demotion has also applied all its reservations ([`refuse_reservation`](super::refuse_reservation)), so one
//! pass over the reservations finds them all.

use keyspace::provisional::ReservationPage;

use super::{Fallback, Replica};
use crate::{api::Fatal, engine::EngineContext};

/// Most reservations of the shard that one call examines.
const EXAMINED_MAX: usize = 1_024;

/// Progress of the pass over the shard's reservations.
#[derive(Debug, Default)]
pub(super) struct Releases {
    /// Position of the reservations that were not examined yet.
    from: Vec<u8>,
    is_complete: bool,
}

impl Fallback {
    /// Releases some reservations of a leaving node. Returns whether all are released, and no write is pending.
    pub fn drain(&mut self, context: &mut EngineContext<'_>, replica: &Replica) -> Result<bool, Fatal> {
        // The replica is back at an earlier state after a restart, and while it installs a snapshot.
        let is_current =
            replica.leader.is_some() && replica.is_sound && self.applied_index == self.highest_index;
        // A disk without a number has never requested a reservation.
        let knows_all = (is_current && !replica.has_vote) || self.log.holder(context).is_none();
        if !self.releases.is_complete && self.is_leaving() && knows_all {
            self.release_page(context)?;
        }
        Ok(self.releases.is_complete && self.log.len() == 0)
    }

    fn release_page(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let Some(holder) = self.log.holder(context) else {
            self.releases.is_complete = true;
            return Ok(());
        };
        let ReservationPage { reservations, next } =
            self.records(context).reservations_of(holder.node, &self.releases.from, EXAMINED_MAX)?;
        for (key, _) in reservations {
            // The reservation may be released already, or belong to an earlier disk.
            if self.log.available(context, &key)? == 0 {
                continue;
            }
            // A limit refuses the release until pending writes are reconciled. The next call repeats this page.
            if !self.release(context, key)? {
                return Ok(());
            }
            types::mark!("reservation_released_by_drain");
        }
        self.releases = Releases { is_complete: next.is_none(), from: next.unwrap_or_default() };
        Ok(())
    }
}
