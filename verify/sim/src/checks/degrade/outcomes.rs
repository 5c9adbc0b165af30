//! The decisions of the nodes against those of the replay, and the outcomes that are due after the faults.

use keyspace::{
    Command, Outcome,
    provisional::{Decision, ProvisionalCommand, Verdict, Write},
};
use types::NodeId;

use super::{
    Shard,
    replay::{DecisionRecord, KeyUse, same_decision},
    require,
};
use crate::{
    machine::host::Host,
    world::{World, failure::Violation, plan::SECOND},
};

/// Time after the last fault within which every surviving write has an outcome.
const OUTCOME_US: u64 = 10 * SECOND;

impl Shard {
    /// Checks a decision that a node has applied.
    pub(super) fn check_decision(&self, node: NodeId, decision: Decision) -> Result<(), Violation> {
        let replayed = self.replay.decided.get(decision.number as usize - 1);
        let message = || format!("node {node} decides {decision:?}, and the replay {replayed:?}");
        if let Some(DecisionRecord { write, index, .. }) =
            replayed.filter(|decided| decided.write.id == decision.id)
        {
            let is_unseen_effect = |used: &KeyUse| {
                Some(&used.key) == write.idempotency_key.as_ref()
                    && (write.base.index + 1..*index).contains(&used.index)
                    && used.command == write.command
                    && matches!(used.outcome, Outcome::Put { .. } | Outcome::Deleted { existed: true, .. })
            };
            if write.draw.is_some() {
                let is_final = matches!(decision.verdict, Verdict::Applied | Verdict::Repeated);
                require(is_final, || Violation::safety("reservations_are_kept", message()))?;
            } else if decision.verdict.has_effect() {
                let is_first = !self.replay.used.iter().any(is_unseen_effect);
                require(is_first, || Violation::safety("one_effect_per_request", message()))?;
            }
        }
        let agrees = replayed.is_some_and(|replayed| same_decision(decision, replayed.decision));
        require(agrees, || Violation::safety("outcomes_follow_the_rule", message()))
    }

    /// Checks that a node's entries had the effects of the replay, also those that decide nothing.
    pub(super) fn check_revision(&self, host: &Host) -> Result<(), Violation> {
        let state = host.process.as_ref().map(|process| process.node.group_state(self.group));
        let Some(state) = state.filter(|state| state.applied_index > 0) else { return Ok(()) };
        let step = self.replay.steps.get(state.applied_index as usize);
        let agrees = step.is_some_and(|step| {
            (step.state.revision, step.state.rows.len() as u64) == (state.revision, state.keys)
        });
        require(agrees, || {
            let message = format!("node {} has {state:?}, and the replay {step:?}", host.id);
            self.mismatch(state.applied_index, message)
        })
    }

    /// Describes a provisional write or a reservation that a machine's removal would lose.
    pub fn left_behind(&self, host: &Host) -> Option<String> {
        let (index, last) =
            (self.replay.next_index() - 1, self.replay.steps.last().filter(|_| !self.is_deleted)?);
        let pending = self.pending(host, host.durable.last_index(self.group.provisional_log()), index);
        if let Some(write) = pending.iter().find(|write| write.id.node == host.id) {
            return Some(format!("{write:?} has no outcome"));
        }
        // The reservations of a lost disk stay subtracted.
        let has_lost_disk = host.former.iter().any(|disk| !disk.is_drained);
        let mut reserved = last.state.reserved.iter().filter(|_| !has_lost_disk);
        let kept = reserved.find(|((_, node, _), amount)| *node == host.id && **amount > 0);
        kept.map(|reservation| format!("the reservation {reservation:?} is not released"))
    }

    /// Returns the invariant that is broken if a node and the replay disagree about the effect of an entry.
    pub(super) fn mismatch(&self, index: u64, message: String) -> Violation {
        let done = self.replay.steps.get(index as usize).and_then(|step| step.done.as_ref());
        let command = done
            .and_then(|(command, _)| if let Command::Provisional(own) = command { Some(own) } else { None });
        match command {
            Some(ProvisionalCommand::Undo { .. }) => Violation::safety("undone_is_as_before", message),
            Some(ProvisionalCommand::Acknowledge { .. }) => {
                Violation::safety("differences_are_complete", message)
            }
            Some(ProvisionalCommand::Reserve { .. }) => Violation::safety("reservations_are_kept", message),
            _ => Violation::safety("outcomes_follow_the_rule", message),
        }
    }
}

impl World {
    /// Returns a write on a remaining disk that had no outcome by now, or by the end of the time for outcomes.
    fn undecided(&self) -> Option<(NodeId, &Write)> {
        let due_us = self.plan.healed_us() + OUTCOME_US;
        self.degradable.iter().filter(|shard| !shard.is_deleted).find_map(|shard| {
            let index = shard.replay.steps.iter().rposition(|step| step.committed_us <= due_us)? as u64;
            self.hosts.iter().filter(|host| !host.gone).find_map(|host| {
                let length = host.durable.last_index(shard.group.provisional_log());
                shard.pending(host, length, index).first().map(|write| (host.id, *write))
            })
        })
    }

    /// Whether a healed cluster has provisional writes to reconcile, and time left for that.
    pub(crate) fn awaits_outcomes(&self) -> bool {
        self.now_us <= self.plan.healed_us() + OUTCOME_US && self.undecided().is_some()
    }

    /// Checks a settled cluster: each write on a remaining disk got its outcome in time, and no rejected request became
    /// a write.
    pub(crate) fn check_outcomes(&mut self) -> Result<(), Violation> {
        let undecided = self.undecided();
        require(undecided.is_none(), || {
            Violation::safety("one_outcome", format!("no outcome in time: {undecided:?}"))
        })?;
        for shard in &self.degradable {
            for write in shard.writes.values() {
                let sent =
                    write.request_id.parse().ok().and_then(|token: u64| self.degraders.sent.get(&token));
                require(sent.is_none_or(|sent| !sent.is_refused), || {
                    Violation::safety("refused_writes_never_happen", format!("{write:?}"))
                })?;
                self.counts.add(
                    "provisional_writes_undecided",
                    shard.replay.decisions_of(write.id.dot).next().is_none().into(),
                );
            }
            for DecisionRecord { decision, .. } in &shard.replay.decided {
                let name = match decision.verdict {
                    Verdict::Refused(reason) => reason.name(),
                    Verdict::AppliedOver => "applied_over",
                    verdict => verdict.name(),
                };
                self.counts.add(name, 1);
            }
        }
        Ok(())
    }
}
