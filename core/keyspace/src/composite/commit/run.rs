//! Applies the steps of the commit to one shard. Decide has a file of its own.

use std::collections::BTreeMap;

use storage::StoreError;
use stream::{Change, Markers};

use super::state::{CommitState, DecisionRecord, DraftRecords, OpenPart, PartRecord, Stage};
use super::step::{Age, Step};
use super::{part::Part, vote};
use crate::dispatch::{command::Command, run::run};
use crate::features::idempotency::{IdempotencyTable, IdempotencyTerms};
use crate::keys::bounds::{Bounds, Reservations};
use crate::keys::holds::Footprint;
use crate::outcome::step::{
    self, Assigned, AttemptId, Branches, Decision, Seats, StepOutcome, StepRefusal, Trial, Vote,
};
use crate::outcome::{Effect, Outcome};
use crate::rows::{entry_limits::EntryLimits, records::Records, restore};

/// A shard while it applies a step that has met no hold.
pub(crate) struct Shard<'a> {
    pub records: Records<'a>,
    pub commits: &'a mut CommitState,
    pub bounds: Bounds<'a>,
    pub once: Option<&'a IdempotencyTerms>,
}

impl<'a> Shard<'a> {
    pub fn apply(mut self, step: Step) -> Result<Effect, StoreError> {
        let outcome = match step {
            Step::Prepare { attempt, age, part } => self.prepare(attempt, age, part)?,
            Step::PrepareAll { age, parts } => self.prepare_all(age, parts)?,
            Step::Decide(decide) => return self.decide(&decide),
            Step::Finish { attempt, .. } if self.is_early(attempt) => {
                types::mark!("convoy_finish_early");
                StepOutcome::Refused(StepRefusal::OutOfOrder)
            }
            Step::Finish { attempt, index, succeeded, .. } => {
                StepOutcome::Finished(self.finish(attempt, index, succeeded)?)
            }
            Step::Mark(markers) => {
                StepOutcome::Finished(self.run_decided(Command::Stream(Change::Mark(markers).into()))?)
            }
            Step::Ask { .. } => StepOutcome::Done,
            Step::Release { attempts } => {
                attempts.into_iter().try_for_each(|attempt| self.release(attempt))?;
                StepOutcome::Done
            }
            Step::Forget { decisions } => {
                for (attempt, assigned) in decisions {
                    let record = self.commits.take_decision(&mut self.records, attempt)?;
                    for (key, outcome) in
                        record.map(|record| record.once.complete(&assigned)).unwrap_or_default()
                    {
                        self.idempotency().replace_outcome(&key, &outcome)?;
                    }
                }
                StepOutcome::Done
            }
        };
        Ok(Effect::Done { outcome: self.outcome(outcome), deduplicated: false })
    }

    pub(super) fn outcome(&self, outcome: StepOutcome) -> Outcome {
        Outcome::Step { revision: self.records.state.revision, outcome: Box::new(outcome) }
    }

    pub(super) fn idempotency(&mut self) -> IdempotencyTable<'_> {
        IdempotencyTable::of(&mut self.records, self.bounds.position.index)
    }

    fn prepare(&mut self, attempt: AttemptId, age: Age, part: Part) -> Result<StepOutcome, StoreError> {
        let rows = &*self.records.rows;
        let group = self.records.group;
        let state = &*self.records.state;
        if let Some(record) = self.commits.part(attempt) {
            let Stage::Open(open) = &record.stage else {
                return Ok(StepOutcome::Refused(StepRefusal::Outdated));
            };
            // The holds have kept the results, so the record needs no copy of them.
            let bounds = Bounds { sees_paged_values: open.sees_paged_values, ..self.without_limits() };
            let (mut vote, _) = vote::cast(rows, group, state, &open.part, bounds)?;
            vote.index = record.index;
            for succeeded in [true, false] {
                if let outcome @ Some(_) = open.refusals.get(succeeded).clone() {
                    *vote.branches.get_mut(succeeded) = Trial { outcome, writes: false };
                }
            }
            return Ok(StepOutcome::Voted(vote));
        }
        if restore::is_running(rows, group)? {
            return Ok(StepOutcome::Refused(StepRefusal::Restoring));
        }
        let bounds = Bounds { reserved: self.commits.reserved(), ..self.bounds };
        let (vote, reserved) = vote::cast(rows, group, state, &part, bounds)?;
        let holds = Footprint::of_part(rows, group, &part)?;
        Ok(match self.store_part((attempt, age), (part, holds), (&vote, reserved), Branches::default())? {
            true => StepOutcome::Voted(vote),
            false => StepOutcome::Refused(StepRefusal::Full),
        })
    }

    /// Stores an open part with its vote's reservations. Returns false if the shard has too many parts.
    pub(super) fn store_part(
        &mut self,
        (attempt, age): (AttemptId, Age),
        (part, holds): (Part, Footprint),
        (vote, reserved): (&Vote, Reservations),
        follows: Branches<Seats>,
    ) -> Result<bool, StoreError> {
        let [then, otherwise] =
            [true, false].map(|succeeded| vote.branches.get(succeeded).refusal().cloned());
        let refusals = Branches { then, otherwise };
        let sees_paged_values = self.bounds.sees_paged_values;
        let open = OpenPart { age, part, holds, reserved, refusals, sees_paged_values, follows };
        let record = PartRecord { attempt, index: vote.index, stage: Stage::Open(Box::new(open)) };
        self.commits.add_part(&mut self.records, record)
    }

    /// Whether a Finish has overtaken that of a part whose writes its own part has seen.
    fn is_early(&self, attempt: AttemptId) -> bool {
        self.commits.finishes_before(attempt).next().is_some() && !has_bug!(FinishPassesConvoy)
    }

    fn finish(
        &mut self,
        attempt: AttemptId,
        index: u64,
        succeeded: bool,
    ) -> Result<Option<Assigned>, StoreError> {
        let record =
            // A delayed copy of the Prepare may have stored the part again, with a vote that nobody has counted.
            self.commits.part(attempt).filter(|part| part.index == index || has_bug!(FinishIgnoresIndex));
        let command = match record.map(|record| &record.stage) {
            None => return Ok(None),
            Some(Stage::Finished(assigned)) => return Ok(Some(assigned.clone())),
            Some(Stage::Open(open)) => {
                self.bounds.sees_paged_values = open.sees_paged_values;
                open.part.writes(succeeded)
            }
        };
        self.commits.take_part(&mut self.records, attempt)?;
        let Some(command) = command else { return Ok(None) };
        let Some(assigned) = self.run_decided(command)? else { return Ok(None) };
        let stage = Stage::Finished(assigned.clone());
        self.commits.add_part(&mut self.records, PartRecord { attempt, index, stage })?;
        Ok(Some(assigned))
    }

    /// Runs a command whose transaction has taken effect. A refusal would be a bug. It counts as a lost part then,
    /// because a failed assertion would stop every replica at this entry for good.
    fn run_decided(&mut self, command: Command) -> Result<Option<Assigned>, StoreError> {
        self.commits.mark_crossed(&mut self.records)?;
        let quota_bytes = self.bounds.quota_bytes.filter(|_| has_bug!(FinishChecksQuota));
        let bounds = Bounds { is_decided: true, quota_bytes, ..self.without_limits() };
        let outcome = run(&mut self.records, command, bounds)?;
        if step::is_refusal(&outcome) {
            let bugs = [
                has_bug!(FinishChecksQuota),
                has_bug!(LeaseEndsUnderHold),
                has_bug!(DecideIgnoresPremise),
                has_bug!(FinishPassesConvoy),
            ];
            debug_assert!(bugs.contains(&true), "a decided part got {outcome:?}");
            return Ok(None);
        }
        let appended = if let Outcome::StreamTxn { appended, .. } = outcome { appended } else { Vec::new() };
        Ok(Some(Assigned { revision: self.records.state.revision, appended }))
    }

    /// The bounds of a part that has its reservations. The quota may have been lowered since.
    pub(super) fn without_limits(&self) -> Bounds<'a> {
        Bounds {
            quota_bytes: None,
            limits: EntryLimits::HIGHEST,
            reserved: Reservations::none(),
            ..self.bounds
        }
    }
}

/// Stores a decision for each Kafka transaction with records in other shards that the entry at `index` has ended.
pub(crate) fn decide_markers(
    records: &mut Records<'_>,
    commits: &mut CommitState,
    index: u64,
    ended: Vec<Markers>,
) -> Result<(), StoreError> {
    for markers in ended {
        let decision = Decision {
            attempt: AttemptId::of_markers(records.group, &markers),
            index,
            succeeded: markers.commit,
            prepared: BTreeMap::new(),
            writers: markers.shards.iter().copied().collect(),
            needs_clocks: true,
            markers: Some(markers),
        };
        commits.add_decision(records, DecisionRecord { decision, once: DraftRecords::Nothing })?;
    }
    Ok(())
}
