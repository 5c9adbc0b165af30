//! Votes: the results that a part would have in each branch.

use std::{cell::RefCell, collections::BTreeMap};

use storage::{GroupState, ReadRows, StoreError};
use types::{GroupId, limits::FRAME_BYTES_MAX};

use super::layout::read_bytes;
use super::part::{Part, branch_of};
use crate::dispatch::{command::Command, run::run};
use crate::features::lease;
use crate::features::txn::{self, Txn};
use crate::keys::bounds::{Bounds, Reservations};
use crate::keys::history::VisibleRows;
use crate::outcome::step::{Branches, CompareResult, Trial, Vote, is_refusal};
use crate::outcome::{Outcome, lease::LeaseOutcome, txn::TxnRefusal};
use crate::rows::{overlay::Overlay, records::Records};

/// Most bytes that both branches of a part may read together. The vote must fit into a peer frame.
/// It decides the refusals that a Prepare stores, so it must stay if frames get another size.
pub(crate) const VOTE_BYTES_MAX: u64 = FRAME_BYTES_MAX as u64 / 8 * 7;

impl Vote {
    /// The branches that the home may still choose.
    fn possible(&self) -> impl Iterator<Item = bool> + use<> {
        let has_failed = self.compares.last().is_some_and(CompareResult::has_failed);
        (!has_failed).then_some(true).into_iter().chain([false])
    }

    /// Refuses the second branch if the vote is too long.
    fn limited(mut self, revision: u64) -> Vote {
        let Branches { then, otherwise } = &mut self.branches;
        if then.outcome.iter().chain(&otherwise.outcome).map(read_bytes).sum::<u64>() > VOTE_BYTES_MAX {
            *otherwise = Trial { outcome: Some(TxnRefusal::TooManyBytes.at(revision)), writes: false };
        }
        self
    }
}

/// The vote on a part of a transaction that only reads. Nothing holds its keys.
///
/// # Errors
/// If the store cannot be read.
pub fn read_vote(rows: &dyn ReadRows, group: GroupId, txn: &Txn) -> Result<Vote, StoreError> {
    let mut vote = Vote { compares: txn::compare_each(rows, group, &txn.compares, true)?, ..Vote::default() };
    for succeeded in vote.possible() {
        let outcome = txn::read(rows, group, &branch_of(txn, succeeded), true)?;
        vote.branches.get_mut(succeeded).outcome = Some(Outcome::Txn(outcome));
    }
    Ok(vote.limited(rows.state(group).revision))
}

/// Tries a part. Returns its vote, and the reservations under which either branch can run later.
pub(super) fn cast(
    rows: &dyn ReadRows,
    group: GroupId,
    state: &GroupState,
    part: &Part,
    bounds: Bounds<'_>,
) -> Result<(Vote, Reservations), StoreError> {
    let fenced = part.fence.as_ref().map(|fence| fence.refuse(rows, group, state));
    let mut vote = Vote {
        index: bounds.position.index,
        fenced: fenced.transpose()?.flatten().map(Box::new),
        compares: txn::compare_each(rows, group, part.compares(), bounds.sees_paged_values)?,
        branches: Branches::default(),
        needs_clocks: part.needs_clocks(),
    };
    let mut reserved = Reservations::default();
    for succeeded in vote.possible() {
        let Some(command) = part.branch(succeeded) else { continue };
        let mut added = BTreeMap::new();
        let mut of_expiry = None;
        for (key, id) in command.leased_keys() {
            if VisibleRows(rows).meta(group, key)?.and_then(|row| row.lease) != Some(id) {
                *added.entry(id).or_insert(0) += 1;
            }
        }
        for (id, keys) in added {
            // Such a lease ends with its other keys, which the part does not hold.
            if lease::is_of_expiry(rows, group, id)? {
                of_expiry = Some(Outcome::Lease(LeaseOutcome::OfExpiry { revision: state.revision, id }));
            }
            let most = reserved.lease_keys.entry(id).or_default();
            *most = u64::max(*most, keys);
        }
        let has_steps = match &command {
            Command::StreamTxn { streams, .. } if succeeded => !streams.then.is_empty(),
            Command::StreamTxn { streams, .. } => !streams.otherwise.is_empty(),
            _ => false,
        };
        let is_txn = command.txn().is_some();
        let (outcome, after) = match of_expiry {
            Some(refused) => (refused, *state),
            None => try_command(rows, group, state, command, bounds)?,
        };
        // Only one branch will run, so the larger need suffices.
        reserved.bytes = reserved.bytes.max(after.bytes.saturating_sub(state.bytes));
        // A branch that changes nothing needs no Finish.
        let changes = if is_txn { has_steps || after.revision > state.revision } else { after != *state };
        *vote.branches.get_mut(succeeded) =
            Trial { writes: changes && !is_refusal(&outcome), outcome: Some(outcome) };
    }
    Ok((vote.limited(state.revision), reserved))
}

/// The outcome that a command would have, and the state after it.
pub(super) fn try_command(
    rows: &dyn ReadRows,
    group: GroupId,
    state: &GroupState,
    command: Command,
    bounds: Bounds<'_>,
) -> Result<(Outcome, GroupState), StoreError> {
    let mut overlay = Overlay::default();
    let mut after = *state;
    // A trial must not announce the end of a Kafka transaction.
    let markers = RefCell::default();
    let mut records = Records { rows: &mut overlay.over(rows), group, state: &mut after };
    let outcome = run(&mut records, command, Bounds { markers: &markers, is_trial: true, ..bounds })?;
    Ok((outcome, after))
}
