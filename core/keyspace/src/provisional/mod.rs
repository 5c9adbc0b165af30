//! Provisional writes in the replicated state: their reconciliation, outcomes and differences, and reservations.
//!
//! A node without a majority accepts a [`Write`] into a log of its own (`on_partition = degrade`). After the partition
//! the leader proposes each write as [`ProvisionalCommand::Reconcile`], and applying that entry gives the write its
//! [`Decision`]. `docs/internals/provisional-writes.md` has the method and the formats.

mod codec;
mod command;
mod decision;
mod differences;
mod reconcile;
mod records;
mod reservations;
mod restore;
mod saved;
mod write;

use storage::{GroupState, StoreError, WriteRows};
use types::GroupId;

pub use command::{ProvisionalCommand, ProvisionalOutcome};
pub use decision::{Decision, Reason, Verdict};
pub use differences::{Difference, PriorVersion};
pub use records::{OUTCOMES_MAX, Records, Totals, skip_decisions};
pub use reservations::{Holder, RESERVATIONS_MAX, Reservation, ReservationPage, ReservationSpend};
pub use saved::{RestoreStep, SavedDecision, SavedReservation};
pub use write::{Base, Preview, ProvisionalId, Write, key_of, preview};

pub(crate) use codec::{decode_command, decode_outcome, encode_command, encode_outcome};
pub(crate) use records::note_forgotten;
pub(crate) use restore::end_restore;

use crate::{Outcome, apply::Bounds};
use records::Shard;

/// Applies a command of the log.
pub(crate) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    command: ProvisionalCommand,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let mut shard = Shard::open(rows, group, state, bounds)?;
    let outcome = match command {
        ProvisionalCommand::Reconcile { write, rule } => shard.reconcile(&write, rule)?,
        ProvisionalCommand::Decide { id, apply, if_revision } => shard.decide(id, apply, if_revision)?,
        ProvisionalCommand::Undo { id } => shard.undo(id)?,
        ProvisionalCommand::Acknowledge { first, last, .. } => shard.acknowledge(first, last)?,
        ProvisionalCommand::Reserve { key, amount, holder: Some(holder) } => {
            shard.reserve(key, amount, holder)?
        }
        ProvisionalCommand::Restore { step, .. } => shard.restore(step)?,
        ProvisionalCommand::Open { .. }
        | ProvisionalCommand::Reserve { holder: None, .. }
        | ProvisionalCommand::Spend { .. }
        | ProvisionalCommand::Release { .. } => shard.outcome(ProvisionalOutcome::Unchanged),
    };
    shard.close()?;
    Ok(outcome)
}
