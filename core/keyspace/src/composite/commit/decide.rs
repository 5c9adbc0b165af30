//! Applies a Decide: the entry at which a request across shards takes effect, or is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use storage::StoreError;
use stream::Change;
use types::limits::{OUTCOME_BYTES_MAX, TXN_READ_BYTES_MAX};

use super::layout::{Draft, Layout, Source, read_bytes};
use super::state::{DecisionRecord, DraftRecords};
use super::{run::Shard, step::Decide, vote::try_command};
use crate::dispatch::{command::Command, run::run};
use crate::features::idempotency::{IdempotencyTerms, is_success, uses_key};
use crate::features::streams;
use crate::features::txn::{self, Member, Txn};
use crate::outcome::step::{Decision, StepOutcome, StepRefusal, is_refusal};
use crate::outcome::txn::{TxnOutcome, TxnRefusal};
use crate::outcome::{Effect, Outcome, codec::encode_outcome, lease::LeaseOutcome};
use crate::{keys::bounds::Bounds, rows::restore};

impl Shard<'_> {
    pub(super) fn decide(&mut self, decide: &Decide) -> Result<Effect, StoreError> {
        if let Some((once, command)) = self.once.zip(decide.part.command.as_ref())
            && let Some(members) = command.members()
        {
            return self.decide_merged(decide, once, command, members);
        }
        // The votes of a retry show the state after the first run, so the record comes first.
        let mut once = self.once.filter(|_| !(has_bug!(VotesBeforeRecord) && decide.has_objection()));
        let mut unused = None;
        if let Some((once, command)) = once.zip(decide.part.command.as_ref()) {
            let streams = Vec::from_iter(decide.streams.clone());
            let fingerprint = decide.fingerprint;
            // The home's part may lack streams of the request. This command stands for all of them in the lookup.
            let whole = Command::Stream(Change::Recall { streams, id: 0, partitions: 0, fingerprint }.into());
            let command = if decide.streams.is_empty() { command } else { &whole };
            match self.idempotency().look_up(once, command.request(fingerprint))? {
                ControlFlow::Break(effect) => return Ok(effect),
                ControlFlow::Continue(key) => unused = Some(key),
            }
        }
        let own = self.run_own(decide)?;
        let needs_success =
            decide.part.command.as_ref().and_then(Command::txn).is_some_and(Txn::remembers_success);
        if let Some(key) = unused.take_if(|_| needs_success && !is_success(&own)) {
            self.idempotency().complete(key, None)?;
            once = None;
        }
        if is_refusal(&own) {
            let outcome = decide.layout.refusal(own);
            // A shard may only lack the lease's guest, and the request then runs again.
            let is_final =
                uses_key(&outcome) && !matches!(outcome, Outcome::Lease(LeaseOutcome::NotFound { .. }));
            if let Some(key) = unused {
                self.idempotency().complete(key, is_final.then_some(&outcome))?;
            }
            return Ok(Effect::Done { outcome, deduplicated: false });
        }
        // The other shards assign their numbers at their Finish. The record has provisional numbers until the Forget
        // replaces them, and the decision holds the key meanwhile.
        let once = once.map(|once| (once.key.record_key().into_owned(), decide.draft(own.clone())));
        if let Some((key, (_, draft))) = unused.zip(once.as_ref()) {
            self.idempotency().complete(key, Some(&draft.clone().complete(&BTreeMap::new())))?;
        }
        self.conclude(
            decide,
            own,
            once.map_or(DraftRecords::Nothing, |(key, draft)| DraftRecords::One(key, draft)),
        )
    }

    /// Decides a merged transaction, whose home has this command.
    fn decide_merged(
        &mut self,
        decide: &Decide,
        once: &IdempotencyTerms,
        command: &Command,
        members: &[Member],
    ) -> Result<Effect, StoreError> {
        let requests = command.member_requests(&once.key);
        if !self.idempotency().admits_members(once, &requests)? {
            return Ok(Effect::KeyReused);
        }
        let own = self.run_own(decide)?;
        if is_refusal(&own) {
            return Ok(Effect::Done { outcome: decide.layout.refusal(own), deduplicated: false });
        }
        let draft = decide.draft(own.clone());
        let whole = draft.clone().complete(&BTreeMap::new());
        self.idempotency().complete_members(
            once,
            &requests,
            members.iter().map(|member| member.outcome(&whole)),
        )?;
        let keys = requests.iter().map(|(key, _)| key.record_key().into_owned()).collect();
        self.conclude(decide, own, DraftRecords::Merged(keys, members.to_vec(), draft))
    }

    /// Stores the decision of a request whose home has applied its part.
    fn conclude(&mut self, decide: &Decide, own: Outcome, once: DraftRecords) -> Result<Effect, StoreError> {
        let succeeded = has_succeeded(&own);
        let decision = decide.decision(self.bounds.position.index, succeeded);
        if let Some(decision) = decision.clone() {
            self.commits.add_decision(&mut self.records, DecisionRecord { decision, once })?;
        }
        Ok(Effect::Done {
            outcome: self.outcome(StepOutcome::Decided { succeeded, own, decision }),
            deduplicated: false,
        })
    }

    /// Runs the home's part in the branch that all compares select. A refusal by any shard changes nothing.
    fn run_own(&mut self, decide: &Decide) -> Result<Outcome, StoreError> {
        let rows = &*self.records.rows;
        let group = self.records.group;
        let state = &*self.records.state;
        let Decide { attempt, part, votes, layout, .. } = decide;
        let outdated = || Ok(self.outcome(StepOutcome::Refused(StepRefusal::Outdated)));
        // A later leader may have told the other shards to drop their parts.
        let is_in_term = attempt.term == self.bounds.position.term || has_bug!(DecideInLaterTerm);
        if !is_in_term || !decide.is_complete || attempt.group != group {
            return outdated();
        }
        if restore::is_running(rows, group)? {
            return Ok(self.outcome(StepOutcome::Refused(StepRefusal::Restoring)));
        }
        if !decide.premises_hold(self.commits) && !has_bug!(DecideIgnoresPremise) {
            types::mark!("convoy_guess_wrong");
            return Ok(out_of_order(state.revision));
        }
        // The records of a merged transaction need the results, but each has only the few of its member.
        let is_merged = part.command.as_ref().and_then(Command::members).is_some();
        let must_fit = self.once.is_some() && !(is_merged && decide.has_results.then);
        let outcome_bytes_max = must_fit.then_some(OUTCOME_BYTES_MAX);
        let bounds = Bounds { reserved: self.commits.reserved(), outcome_bytes_max, ..self.bounds };
        if let Some(Command::StreamTxn { streams, .. }) = &part.command
            && let Some(refused) = streams::refuse_routes(rows, group, state, streams, bounds)?
        {
            return Ok(refused);
        }
        if let Some(fence) = &part.fence
            && let Some(refused) = fence.refuse(rows, group, state)?
        {
            return Ok(refused);
        }
        if let Some(&Outcome::Fenced { current, .. }) = votes.values().find_map(|vote| vote.fenced.as_deref())
        {
            return Ok(Outcome::Fenced { revision: state.revision, current });
        }
        let compares = txn::compare_each(rows, group, part.compares(), bounds.sees_paged_values)?;
        let voted = votes.iter().map(|(shard, vote)| (*shard, vote.compares.as_slice()));
        let command = match layout.keys_hold(voted.chain([(decide.home(), compares.as_slice())])) {
            Ok(keys_hold) => part.branch(keys_hold),
            Err(refused) => return Ok(refused.clone()),
        };
        let Some(command) = command else { return outdated() };
        // Only the home's outcome tells the branch and the size of the response.
        let reads = decide.read_bytes.then > 0 || decide.read_bytes.otherwise > 0;
        let may_take_both = decide.may_take(true) && decide.may_take(false);
        if must_fit || reads || decide.has_objection() || !may_take_both {
            let (tried, _) = try_command(rows, group, state, command.clone(), bounds)?;
            if let Some(refused) = decide.refusal(tried, must_fit, state.revision) {
                return Ok(refused);
            }
        }
        run(&mut self.records, command, bounds)
    }
}

impl Decide {
    fn home(&self) -> u32 {
        self.attempt.group.shard_number().unwrap_or(0)
    }

    /// Whether a member of this merged transaction has all its keys in the home. Its response then has only revisions
    /// of the home.
    pub(crate) fn is_at_home(&self, member: &Member) -> bool {
        let Layout::Txn(layout) = &self.layout else { return true };
        let ops = layout.ops.then.iter().filter(|source| **source != Source::Boundary);
        member.is_in_one_shard
            && ops.skip(member.first).take(member.ops).all(|source| *source == Source::One(self.home()))
    }

    /// Whether a vote rules out a branch.
    fn has_objection(&self) -> bool {
        self.votes.values().any(|vote| {
            vote.fenced.is_some()
                || vote.compares.last().is_some_and(|result| result.has_failed())
                || vote.branches.then.refusal().or(vote.branches.otherwise.refusal()).is_some()
        })
    }

    /// The refusal of the request, if the home's part would have this outcome.
    fn refusal(&self, own: Outcome, must_fit: bool, revision: u64) -> Option<Outcome> {
        if is_refusal(&own) {
            return Some(own);
        }
        let succeeded = has_succeeded(&own);
        if !self.may_take(succeeded) {
            return Some(out_of_order(revision));
        }
        if let Some(refused) = self.votes.values().find_map(|vote| vote.branches.get(succeeded).refusal()) {
            return Some(refused.clone());
        }
        let refusal = if self.read_bytes.get(succeeded).saturating_add(read_bytes(&own)) > TXN_READ_BYTES_MAX
        {
            TxnRefusal::TooManyBytes
        } else if must_fit && !(*self.has_results.get(succeeded) && fits_record(self.draft(own))) {
            TxnRefusal::OutcomeTooLarge
        } else {
            return None;
        };
        Some(refusal.at(revision))
    }

    fn draft(&self, own: Outcome) -> Draft {
        let succeeded = has_succeeded(&own);
        let tried = self
            .votes
            .iter()
            .filter_map(|(shard, vote)| Some((*shard, vote.branches.get(succeeded).outcome.clone()?)));
        Draft { layout: self.layout.clone(), succeeded, home: self.home(), own, tried: tried.collect() }
    }

    fn decision(&self, index: u64, succeeded: bool) -> Option<Decision> {
        let writing = self.votes.iter().filter(|(_, vote)| vote.branches.get(succeeded).writes);
        let writers: BTreeSet<u32> = writing.map(|(shard, _)| *shard).collect();
        // Without writes in other shards, nothing is left to finish.
        (!writers.is_empty()).then(|| Decision {
            attempt: self.attempt,
            index,
            succeeded,
            prepared: self.votes.iter().map(|(shard, vote)| (*shard, vote.index)).collect(),
            writers,
            needs_clocks: self.votes.values().any(|vote| vote.needs_clocks),
            markers: None,
        })
    }
}

/// The outcome of a Decide whose votes do not count. It leaves the idempotency key unused.
fn out_of_order(revision: u64) -> Outcome {
    Outcome::Step { revision, outcome: Box::new(StepOutcome::Refused(StepRefusal::OutOfOrder)) }
}

fn has_succeeded(own: &Outcome) -> bool {
    !matches!(own.txn(), Some(TxnOutcome::Done { succeeded: false, .. }))
}

/// Whether a response is within the limit of idempotency records. The limit applies to the response that one shard
/// would store, which has no revision for each write.
fn fits_record(draft: Draft) -> bool {
    let mut response = draft.complete(&BTreeMap::new());
    if let Outcome::Across { mod_revisions, .. } = &mut response {
        mod_revisions.clear();
    }
    encode_outcome(&response).len() <= OUTCOME_BYTES_MAX
}
