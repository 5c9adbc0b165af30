//! Convoys: attempts of one home that prepare together, and so may hold the same keys (`core/node/ACROSS-SHARDS.md`).
//!
//! A shard votes on their parts in the order of their seats. It guesses that each part takes the branch that the shard's
//! own compares select, and shows the guessed writes to the later parts. Three rules keep the votes true:
//!
//! 1. A Decide counts a vote only if the home's decisions match the vote's [`Premise`].
//! 2. A part is finished only after the parts whose writes it has seen.
//! 3. No vote that counts depends on the revision of a guessed write, which only that write's Finish assigns.

use std::{cell::RefCell, collections::BTreeMap, ops::RangeInclusive};

use storage::{GroupState, ReadRows, StoreError};
use types::{GroupId, limits::CONVOY_SEATS};

use super::state::{CommitState, Stage};
use super::step::{Age, Decide};
use super::{layout::read_bytes, part::Part, run::Shard, vote};
use crate::dispatch::{command::Command, run::run};
use crate::features::txn::{Target, Txn, TxnOp};
use crate::keys::{bounds::Bounds, history::Recorder, holds::Footprint};
use crate::outcome::Outcome;
use crate::outcome::step::{
    AttemptId, Branches, CompareResult, Premise, Seats, StepOutcome, StepRefusal, Trial, Vote,
};
use crate::outcome::txn::{TxnOutcome, visit_revisions};
use crate::rows::{overlay::Overlay, records::Records, redis, restore};

/// Most bytes that the votes of a convoy read, unless its first vote alone has more. They must fit into a peer frame.
pub(crate) const CONVOY_READ_BYTES_MAX: u64 = 1 << 20;

const _: () = assert!(CONVOY_SEATS == Seats::BITS as u64);

impl AttemptId {
    /// The attempt's place in its convoy.
    pub fn seat(self) -> u64 {
        self.number % CONVOY_SEATS
    }

    /// The names that the attempt's convoy has reserved.
    pub fn convoy(self) -> RangeInclusive<AttemptId> {
        let first = self.number - self.seat();
        AttemptId { number: first, ..self }..=AttemptId { number: first + (CONVOY_SEATS - 1), ..self }
    }

    /// Whether the attempt's seat is in a set.
    pub fn is_among(self, seats: Seats) -> bool {
        seats & self.bit() != 0
    }

    fn bit(self) -> Seats {
        1 << self.seat()
    }
}

impl Branches<Seats> {
    pub(super) fn all(self) -> Seats {
        self.then | self.otherwise
    }

    fn join(&mut self, other: Branches<Seats>) {
        self.then |= other.then;
        self.otherwise |= other.otherwise;
    }
}

/// The guessed writes of the parts that a shard has voted on so far.
struct Guesses {
    overlay: Overlay,
    state: GroupState,
    /// For each part with guessed writes: its own seat in the guessed branch, and the seats that it follows.
    writers: BTreeMap<usize, Branches<Seats>>,
}

impl Shard<'_> {
    /// Stores the parts of a convoy. A part that gets no vote is not stored.
    pub(super) fn prepare_all(
        &mut self,
        age: Age,
        parts: Vec<(AttemptId, Part)>,
    ) -> Result<StepOutcome, StoreError> {
        let group = self.records.group;
        let is_convoy = parts.is_sorted_by(|(one, _), (next, _)| one < next && one.convoy().contains(next));
        // A repetition cannot vote again, since some of its parts may have ended.
        if !is_convoy || parts.iter().any(|(attempt, _)| self.commits.part(*attempt).is_some()) {
            return Ok(StepOutcome::Refused(StepRefusal::Outdated));
        }
        if restore::is_running(self.records.rows, group)? {
            return Ok(StepOutcome::Refused(StepRefusal::Restoring));
        }
        let footprints = parts.iter().map(|(_, part)| Footprint::of_part(self.records.rows, group, part));
        let footprints = footprints.collect::<Result<Vec<_>, _>>()?;
        let rivals = rivals_of(&parts, &footprints);
        let attempts = Vec::from_iter(parts.iter().map(|(attempt, _)| *attempt));
        let mut guesses =
            Guesses { overlay: Overlay::default(), state: *self.records.state, writers: BTreeMap::new() };
        let mut votes = Vec::with_capacity(parts.len());
        let mut bytes = 0;
        for (at, ((attempt, part), holds)) in parts.into_iter().zip(footprints).enumerate() {
            let mut follows = Branches::default();
            let seen = guesses.writers.iter().filter(|(other, _)| attempts[**other].is_among(rivals[at]));
            seen.for_each(|(_, writers)| follows.join(*writers));

            let (rows, state) = (&*self.records.rows, &*self.records.state);
            let bounds = Bounds { reserved: self.commits.reserved(), ..self.bounds };
            let (mut vote, reserved) = match follows.all() {
                0 => vote::cast(rows, group, state, &part, bounds)?,
                _ => {
                    // A guessed deletion frees no quota, since it may never happen.
                    let state = GroupState { bytes: guesses.state.bytes.max(state.bytes), ..guesses.state };
                    vote::cast(&guesses.overlay.over(rows), group, &state, &part, bounds)?
                }
            };
            let usable = match follows.all() {
                0 => Some(Branches { then: true, otherwise: true }),
                _ => usable_branches(&part, &mut vote, state.revision + 1..=guesses.state.revision),
            };
            let own_bytes: u64 = [true, false]
                .iter()
                .filter_map(|succeeded| vote.branches.get(*succeeded).outcome.as_ref().map(read_bytes))
                .sum();
            let Some(usable) = usable.filter(|_| at == 0 || bytes + own_bytes <= CONVOY_READ_BYTES_MAX)
            else {
                types::mark!("convoy_part_left_out");
                votes.push(None);
                continue;
            };

            // Only a later rival needs the part's writes.
            let guess = guessed_branch(&vote).filter(|_| rivals[at] > attempt.bit());
            let writes = guess.and_then(|succeeded| part.writes(succeeded));
            if !self.store_part((attempt, age), (part, holds), (&vote, reserved), follows)? {
                if at == 0 {
                    return Ok(StepOutcome::Refused(StepRefusal::Full));
                }
                votes.push(None);
                continue;
            }
            if let Some((succeeded, command)) = guess.zip(writes) {
                let bounds = Bounds { is_decided: true, ..self.without_limits() };
                guesses.apply(self.records.rows, group, command, bounds)?;
                let mut writers = follows;
                *writers.get_mut(succeeded) |= attempt.bit();
                guesses.writers.insert(at, writers);
            }
            if follows.all() != 0 {
                types::mark!("convoy_shared_key");
            }
            bytes += own_bytes;
            votes.push(Some((vote, Premise { rivals: rivals[at] | follows.all(), follows, usable })));
        }
        Ok(StepOutcome::VotedAll(votes))
    }

    /// Drops a part. The parts that have seen its writes go too, unless it is finished: either no Decide can count
    /// them, or a recovery has lost the part's Finish, and their writes would rest on a state that never exists.
    pub(super) fn release(&mut self, attempt: AttemptId) -> Result<(), StoreError> {
        let Some(record) = self.commits.take_part(&mut self.records, attempt)? else { return Ok(()) };
        if matches!(record.stage, Stage::Open(_)) {
            for follower in self.commits.followers(attempt, record.index) {
                self.commits.take_part(&mut self.records, follower)?;
            }
        }
        Ok(())
    }
}

impl Guesses {
    /// Runs a branch as its Finish would.
    fn apply(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
        command: Command,
        bounds: Bounds<'_>,
    ) -> Result<(), StoreError> {
        let markers = RefCell::default();
        let rows = &mut self.overlay.over(rows);
        // The recorder finds the deadlines and pages that the changed keys lose.
        let revision = self.state.revision + 1;
        let mut recorder = Recorder::new(rows, group, revision);
        let mut recorded = Records { rows: &mut recorder, group, state: &mut self.state };
        run(&mut recorded, command, Bounds { markers: &markers, ..bounds })?;
        let replaced = recorder.finish(&mut self.state)?;
        redis::drop_records(&mut Records { rows, group, state: &mut self.state }, &replaced, revision)
    }
}

/// For each part, the seats of the other parts that write a key which it uses, or use a key which it writes.
fn rivals_of(parts: &[(AttemptId, Part)], footprints: &[Footprint]) -> Vec<Seats> {
    let mut rivals = vec![0; parts.len()];
    for (at, own) in footprints.iter().enumerate() {
        for earlier in (0..at).filter(|earlier| footprints[*earlier].conflicts(own)) {
            rivals[at] |= parts[earlier].0.bit();
            rivals[earlier] |= parts[at].0.bit();
        }
    }
    rivals
}

/// The branch that the shard's own compares select, if it writes.
fn guessed_branch(vote: &Vote) -> Option<bool> {
    let succeeded = match vote.compares.last() {
        Some(CompareResult::Refused(_)) => return None,
        last => !last.is_some_and(CompareResult::has_failed),
    };
    (vote.fenced.is_none() && vote.branches.get(succeeded).writes).then_some(succeeded)
}

/// The branches in which a vote on guessed writes counts; `None` if the guessed branch is not among them. `guessed` has
/// the provisional revisions of these writes.
fn usable_branches(part: &Part, vote: &mut Vote, guessed: RangeInclusive<u64>) -> Option<Branches<bool>> {
    let revision = *guessed.start() - 1;
    if part.command.as_ref()?.txn().is_none_or(|txn| needs_real_revisions(txn, revision)) {
        return None;
    }
    let is_usable = |trial: &mut Trial| {
        let Some(Outcome::Txn(txn) | Outcome::StreamTxn { txn, .. }) = &mut trial.outcome else {
            return false;
        };
        let TxnOutcome::Done { revision: own, results, .. } = txn else { return false };
        let mut shows_guess = false;
        visit_revisions(results, &mut |shown| shows_guess |= guessed.contains(shown));
        // Without a Finish, the response keeps this revision, which cannot stand for a state with guessed writes.
        if !trial.writes {
            *own = revision;
        }
        results.is_empty() || trial.writes && !shows_guess || has_bug!(VoteShowsGuessedRevision)
    };
    let usable = Branches {
        then: is_usable(&mut vote.branches.then),
        otherwise: is_usable(&mut vote.branches.otherwise),
    };
    guessed_branch(vote).filter(|succeeded| *usable.get(*succeeded)).map(|_| usable)
}

/// Whether a transaction could tell provisional revisions from real ones, which are both above `revision`.
fn needs_real_revisions(txn: &Txn, revision: u64) -> bool {
    let compares = txn.compares.iter().any(|compare| match compare.target {
        Target::CreateRevision(given) | Target::ModRevision(given) => given > revision,
        // A deadline is shown as a lease, whose number depends on a revision.
        Target::Digest(_) | Target::Lease(_) => true,
        Target::Version(_) | Target::Value(_) | Target::Number(_) => false,
        Target::UnusedIdempotencyKey | Target::Members(_) | Target::Boundary => false,
    });
    compares
        || txn.ops().any(|op| match op {
            TxnOp::Range { at, .. } => at.is_some(),
            TxnOp::Txn(nested) => needs_real_revisions(nested, revision),
            _ => false,
        })
}

impl Decide {
    /// Whether each shard has guessed exactly the decisions of the attempt's rivals so far, later seats included. The
    /// home forgets none of them while this Decide can still enter the log.
    pub(super) fn premises_hold(&self, commits: &CommitState) -> bool {
        self.premises.iter().all(|(shard, premise)| {
            let mut decided = Branches::<Seats>::default();
            for decision in commits.decisions_in(self.attempt.convoy()) {
                if decision.attempt.is_among(premise.rivals) && decision.writers.contains(shard) {
                    *decided.get_mut(decision.succeeded) |= decision.attempt.bit();
                }
            }
            decided == premise.follows
        })
    }

    /// Whether all votes count in this branch.
    pub(super) fn may_take(&self, succeeded: bool) -> bool {
        self.premises.values().all(|premise| *premise.usable.get(succeeded))
    }
}
