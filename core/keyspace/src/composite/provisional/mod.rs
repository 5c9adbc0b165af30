//! Provisional writes in the replicated state: their reconciliation, outcomes and differences, and reservations.
//!
//! A node without a majority accepts a [`Write`] into a log of its own (`on_partition = degrade`). After the partition
//! the leader proposes each write as [`ProvisionalCommand::Reconcile`], and applying that entry gives the write its
//! [`Decision`]. `core/node/src/degrade/README.md` has the method and the formats.

pub(crate) mod codec;
pub(crate) mod command;
mod differences;
mod reconcile;
mod records;
mod reservations;
mod restore;
mod saved;
mod write;

use storage::StoreError;

use crate::features::idempotency::IdempotencyTerms;
use crate::keys::bounds::Bounds;
use crate::outcome::Outcome;
use crate::rows::records::Records as GroupRecords;
use records::Shard;

pub use crate::outcome::provisional::{Decision, ProvisionalId, ProvisionalOutcome, Reason, Verdict};
pub use crate::rows::provisional::{Holder, Reservation};
pub use command::ProvisionalCommand;
pub use differences::Difference;
pub use records::{OUTCOMES_MAX, Records, Totals, skip_decisions};
pub use reservations::{RESERVATIONS_MAX, ReservationPage};
pub use saved::{PriorVersion, RestoreStep, SavedDecision, SavedReservation};
pub use write::{Base, Preview, ReservationSpend, Write, key_of, preview};

pub(crate) use differences::{
    ACKNOWLEDGED_BYTES_MAX, ACKNOWLEDGED_MAX, FOUND_BYTES_MAX, LISTED_BYTES_MAX, PIECE_BYTES,
};
pub(crate) use restore::DROPPED_MAX;

/// Applies a command of the log.
pub(crate) fn run(
    records: &mut GroupRecords<'_>,
    command: ProvisionalCommand,
    bounds: Bounds<'_>,
    once: Option<&IdempotencyTerms>,
) -> Result<Outcome, StoreError> {
    if let Some(refused) = bounds.refuse_fenced(records)? {
        return Ok(refused);
    }
    let mut shard = Shard::open(records, bounds, once)?;
    let outcome = match command {
        ProvisionalCommand::Reconcile { write, rule } => shard.reconcile(&write, rule)?,
        ProvisionalCommand::Decide { id, apply, if_revision } => shard.decide(id, apply, if_revision)?,
        ProvisionalCommand::Undo { id } => shard.undo(id)?,
        ProvisionalCommand::Acknowledge { first, last, .. } => shard.acknowledge(first, last)?,
        ProvisionalCommand::Reserve { key, amount, holder: Some(holder) } => {
            shard.reserve(key, amount, holder)?
        }
        ProvisionalCommand::Restore { step, .. } => shard.restore(step)?,
        // Opening the shard is the whole effect of `Open`. Nodes set the holder, and turn the other two into
        // provisional writes.
        ProvisionalCommand::Open { .. }
        | ProvisionalCommand::Reserve { holder: None, .. }
        | ProvisionalCommand::Spend { .. }
        | ProvisionalCommand::Release { .. } => shard.outcome(ProvisionalOutcome::Unchanged),
    };
    shard.close()?;
    Ok(outcome)
}
