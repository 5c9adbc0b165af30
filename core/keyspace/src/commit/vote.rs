//! Votes: the results that a part would have in each branch.

use std::{cell::RefCell, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use storage::{GroupState, ReadRows, StoreError};
use types::{GroupId, limits::FRAME_BYTES_MAX};

use super::{Branches, Part, Reservations, layout::read_bytes, part::branch_of};
use crate::{
    Command, LeaseOutcome, Outcome, Pending, RangeDigest, Txn, TxnOutcome, TxnRefusal,
    apply::{Bounds, run},
    lease,
    shown::ShownRows,
    txn,
};

/// Most bytes that both branches of a part may read together. The vote must fit into a peer frame.
const VOTE_BYTES_MAX: u64 = FRAME_BYTES_MAX as u64 / 8 * 7;

/// A shard's report on its part. It stays true while the part has its holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// Index of the entry that stored the part.
    pub index: u64,
    /// The refusal by the part's fence.
    pub fenced: Option<Box<Outcome>>,
    /// Results of the compares, up to the first that rules out the first branch.
    pub compares: Vec<CompareResult>,
    /// Results of the branches.
    pub branches: Branches<Trial>,
    /// See [`super::Step::needs_clocks`].
    pub needs_clocks: bool,
}

/// Result of a compare in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareResult {
    /// Whether the compare holds for the shard's keys.
    Holds(bool),
    /// The shard has no key of the range. The value counts only if no other shard has such a key either.
    Empty(bool),
    /// The compare cannot be evaluated.
    Refused(Outcome),
    /// The compare holds if the digests of all shards add up to the given digest.
    Share {
        /// The digest of the shard's keys.
        found: RangeDigest,
        /// The digest in the compare.
        given: RangeDigest,
    },
}

impl CompareResult {
    /// Whether the first branch cannot run, whatever other shards find.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self, CompareResult::Holds(false) | CompareResult::Refused(_))
    }
}

/// Result of a branch that was run without an effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The outcome, with provisional revisions and offsets; `None` if the branch cannot run or has no command.
    pub outcome: Option<Outcome>,
    /// Whether the branch changes anything.
    pub writes: bool,
}

impl Trial {
    /// The outcome, if it refuses the branch.
    pub fn refusal(&self) -> Option<&Outcome> {
        self.outcome.as_ref().filter(|outcome| is_refusal(outcome))
    }
}

/// Whether an outcome of one part refuses the whole request.
pub(super) fn is_refusal(outcome: &Outcome) -> bool {
    !matches!(
        outcome,
        Outcome::Put { .. }
            | Outcome::Deleted { .. }
            | Outcome::Operated { .. }
            | Outcome::Txn(TxnOutcome::Done { .. })
            | Outcome::StreamTxn { txn: TxnOutcome::Done { .. }, .. }
            | Outcome::Stream { result: Ok(_), .. }
            | Outcome::Lease(
                LeaseOutcome::Granted { .. }
                    | LeaseOutcome::Ended { .. }
                    | LeaseOutcome::Entered { .. }
                    | LeaseOutcome::Listed { .. }
            )
    )
}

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
            let refused = TxnOutcome::Refused { revision, refusal: TxnRefusal::TooManyBytes };
            *otherwise = Trial { outcome: Some(Outcome::Txn(refused)), writes: false };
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
    let fenced = part.fence.as_ref().map(|fence| lease::refuse_fenced(rows, group, state, fence));
    let mut vote = Vote {
        index: bounds.position.index,
        fenced: fenced.transpose()?.flatten().map(Box::new),
        compares: txn::compare_each(rows, group, part.compares(), bounds.sees_behind_heads)?,
        branches: Branches::default(),
        needs_clocks: part.needs_clocks(),
    };
    let mut reserved = Reservations::default();
    for succeeded in vote.possible() {
        let Some(command) = part.branch(succeeded) else { continue };
        let (mut added, mut of_expiry) = (BTreeMap::new(), None);
        for (key, id) in command.leased_keys() {
            if ShownRows(rows).meta(group, key)?.and_then(|row| row.lease) != Some(id) {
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
        reserved.bytes = reserved.bytes.max(after.bytes.saturating_sub(state.bytes));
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
    let (mut pending, mut after, markers) = (Pending::default(), *state, RefCell::default());
    let outcome =
        run(&mut pending.over(rows), group, &mut after, command, Bounds { markers: &markers, ..bounds })?;
    Ok((outcome, after))
}
