//! Reads of pending writes, outcomes, differences and reservations, from this node's replica and provisional log.

use keyspace::provisional::ProvisionalId;
use storage::StoreError;
use types::limits::{RANGE_BYTES_MAX, RANGE_ITEMS_MAX};

use super::{Fallback, Lookup, LookupAnswer, UnreachableNode, WriteState};
use crate::engine::EngineContext;

/// Most items of a page.
const PAGE_MAX: usize = RANGE_ITEMS_MAX as usize;

impl Fallback {
    pub(super) fn look_up(
        &self,
        context: &EngineContext<'_>,
        lookup: &Lookup,
    ) -> Result<LookupAnswer, StoreError> {
        let records = self.records(context);
        Ok(match lookup {
            Lookup::Write(id) => LookupAnswer::Write(self.state_of(context, *id)?),
            Lookup::Pending { after, .. } => {
                let mut pending = self.log.after(after.map(|id| id.dot)).peekable();
                let (mut writes, mut bytes) = (Vec::new(), 0);
                while let Some(write) =
                    pending.next_if(|_| writes.len() < PAGE_MAX && bytes < RANGE_BYTES_MAX)
                {
                    bytes += write.encode().len();
                    writes.push(write.clone());
                }
                let disk = self.log.holder(context).map(|holder| holder.disk);
                LookupAnswer::Pending { writes, more: pending.peek().is_some(), disk }
            }
            Lookup::Decisions { after, .. } => LookupAnswer::Decisions {
                decisions: records.decisions(*after, PAGE_MAX)?,
                last: self.totals.decisions,
            },
            Lookup::Differences { after, .. } => {
                let (differences, more) = records.differences(*after, PAGE_MAX)?;
                types::planted!(let differences = super::planted::listed(context, differences));
                LookupAnswer::Differences {
                    differences,
                    more,
                    status: self.status(context.now),
                    absent: absent(context),
                }
            }
            Lookup::ReservationsOf { node, from, .. } => {
                LookupAnswer::ReservationsOf(records.reservations_of(*node, from, PAGE_MAX)?)
            }
            Lookup::Reservations { key } => LookupAnswer::Reservations {
                reservations: records.reservations(key)?,
                available: self.log.available(context, key)?,
            },
        })
    }

    fn state_of(&self, context: &EngineContext<'_>, id: ProvisionalId) -> Result<WriteState, StoreError> {
        let records = self.records(context);
        Ok(match records.decision(id.dot)? {
            Some(decision) if decision.id == id => {
                WriteState::Decided(decision, records.difference(id)?.map(Box::new))
            }
            None if self.log.get(id.dot).is_some_and(|write| write.id == id) => WriteState::Pending,
            None if id.dot.counter <= records.reconciled(id.dot.actor)? => WriteState::Expired,
            _ => WriteState::Unknown(absent(context)),
        })
    }
}

/// The nodes that this node cannot reach.
fn absent(context: &EngineContext<'_>) -> Vec<UnreachableNode> {
    let peers =
        context.peers.status(context.now, context.directory.full_peers(context.config.node)).into_iter();
    let limit_ms = context.config.timing.no_quorum_after_ms;
    let absent = peers.filter(|peer| {
        peer.silent_ms.is_none_or(|ms| ms >= limit_ms) || !context.peers.seems_there(context.now, peer.node)
    });
    let since_ms = |silent_ms| context.now.wall_ms.saturating_sub(silent_ms);
    absent.map(|peer| UnreachableNode { node: peer.node, since_ms: peer.silent_ms.map(since_ms) }).collect()
}
