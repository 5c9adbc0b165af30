//! Provisional writes from a client's request to its response.
//!
//! A write is answered once it is on this node's disk, and either on the disks of all replicas within reach or
//! [`COPIES_WAIT_MS`] old. A node that knows a leader waits as long for the write's reconciliation instead.

use keyspace::{
    Command, Effect, IdempotencyKey, Outcome,
    program::{self, KeyRecord},
    provisional::{
        Base, ProvisionalCommand, ProvisionalId, ProvisionalOutcome, ReservationSpend, Write, key_of,
    },
};
use storage::{ReadRows, StoreError};
use types::{Acks, GroupId, Guarantee, NodeId, Problem, clock::Dot};

use super::{Fallback, ProvisionalAck, Replica, Step, exchange::takes_copies, refusals};
use crate::{
    api::{Fatal, Op, ReplyBody, Request},
    engine::{EngineContext, ReceiptFacts},
    problems,
};

/// Longest time that a durable write waits for copies on other disks, in milliseconds.
const COPIES_WAIT_MS: u64 = 200;

/// Whether the outcome with these answers fits the record of an idempotency key, at any revision.
fn can_remember(answers: &[values::Answer]) -> bool {
    let (most, answers) = (u64::MAX, answers.to_vec());
    let longest = Outcome::Operated { revision: most, create_revision: most, version: most, answers };
    keyspace::codec::encode_outcome(&longest).len() <= types::limits::OUTCOME_BYTES_MAX
}

/// An accepted write whose response waits for disks.
#[derive(Debug)]
pub(super) struct PendingResponse {
    response: ProvisionalAck,
    /// Facts at the time of acceptance, without the disks.
    facts: ReceiptFacts,
    /// End of the wait for other disks.
    until_ms: u64,
    /// Size of a quorum at the time of acceptance.
    quorum: u32,
}

/// Result of admitting a write.
enum Admission {
    /// The write is in the provisional log.
    Accepted(ProvisionalAck),
    /// No write was added: the request has this outcome in the replica.
    Answered(Outcome),
    Refused(Problem),
}

impl Fallback {
    /// Accepts a command for which [`key_of`] returns a key, or answers it at once.
    pub(super) fn accept(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        (id, deadline_ms): (u64, u64),
        request: &Request,
    ) -> Result<Step, Fatal> {
        let (command, idempotency_key) = match &request.op {
            Op::Command(command) => (command, None),
            Op::Once(key, command) => (command, Some(key)),
            _ => unreachable!("only commands are writes"),
        };
        let repeated =
            idempotency_key.map(|key| self.repetition(context, key, command)).transpose()?.flatten();
        let deduplicated = repeated.is_some();
        let admission = match repeated {
            Some(admission) => admission,
            None if self.is_leaving() => Admission::Refused(refusals::leaving(context.config.node)),
            None => self.admit(context, request, command, idempotency_key)?,
        };
        let requested =
            if request.op.is_for_fallback() { Guarantee::Provisional } else { Guarantee::Linearizable };
        let is_provisional = !deduplicated || matches!(admission, Admission::Accepted(_));
        let facts = ReceiptFacts { deduplicated, ..self.facts(replica, requested, is_provisional) };
        match admission {
            Admission::Accepted(response) => {
                let wait_ms = COPIES_WAIT_MS.min(deadline_ms.saturating_sub(context.late_ms()) / 2);
                let facts = ReceiptFacts { staleness_ms: None, ..facts };
                let (until_ms, quorum) = (context.now.mono_ms + wait_ms, self.members.quorum_size());
                self.unanswered.insert(id, PendingResponse { response, facts, until_ms, quorum });
                return Ok(Step::Accepted);
            }
            Admission::Answered(outcome) => context.answer(id, ReplyBody::Outcome(outcome), facts),
            Admission::Refused(problem) => context.refuse(id, problem),
        }
        Ok(Step::Done)
    }

    /// Releases this node's reservation of a counter without a client. Returns whether the write was accepted.
    pub(super) fn release(
        &mut self,
        context: &mut EngineContext<'_>,
        key: Vec<u8>,
    ) -> Result<bool, StoreError> {
        let command = Command::Provisional(ProvisionalCommand::Release { key });
        let request = Request::new(self.keyspace.clone(), Op::Command(command.clone()));
        Ok(matches!(self.admit(context, &request, &command, None)?, Admission::Accepted(_)))
    }

    /// The response to a request whose idempotency key this node knows; `None` if the key is new here.
    fn repetition(
        &self,
        context: &EngineContext<'_>,
        key: &IdempotencyKey,
        command: &Command,
    ) -> Result<Option<Admission>, StoreError> {
        let (id, amount) = match (self.records(context).repetition(key, command)?, self.log.first_with(key)) {
            (None, None) => return Ok(None),
            (None, Some(write)) if write.command == *command => {
                (write.id, write.draw.map(|draw| draw.amount))
            }
            (Some(Effect::Done { outcome, .. }), _) => match outcome {
                Outcome::Provisional { outcome: ProvisionalOutcome::Drawn { id, amount }, .. } => {
                    (id, Some(amount))
                }
                outcome => return Ok(Some(Admission::Answered(outcome))),
            },
            _ => return Ok(Some(Admission::Refused(problems::idempotency_key_reused()))),
        };
        types::mark!("provisional_repeated");
        let available = self.log.available(context, key_of(command).unwrap_or_default())?;
        let drawn = amount.map(|amount| (amount, available));
        let (existed, answers) =
            self.log.get(id.dot).map(|write| (write.existed, write.answers.clone())).unwrap_or_default();
        Ok(Some(Admission::Accepted(ProvisionalAck { id, disks: Vec::new(), existed, answers, drawn })))
    }

    /// Checks a new write against this side's data and the limits, and adds it to the log.
    fn admit(
        &mut self,
        context: &mut EngineContext<'_>,
        request: &Request,
        command: &Command,
        idempotency_key: Option<&IdempotencyKey>,
    ) -> Result<Admission, StoreError> {
        let (group, key) = (self.group, key_of(command).unwrap_or_default());
        let (committed, revision) = (context.store.meta(group, key)?, context.store.state(group).revision);
        let key_revision = committed.map_or(0, |row| row.mod_revision);
        let (time, dot) = self.log.next_own(context.now);
        let id = ProvisionalId { node: context.config.node, shard: self.shard, dot };
        let mut response =
            ProvisionalAck { id, disks: Vec::new(), existed: false, answers: Vec::new(), drawn: None };
        let (mut draw, mut follows) = (None, None);
        if let Command::Provisional(own) = command {
            let available = self.log.available(context, key)?;
            let amount = if let ProvisionalCommand::Spend { amount, .. } = own { *amount } else { available };
            let Some(holder) = self.log.holder(context).filter(|_| (1..=available).contains(&amount)) else {
                return Ok(Admission::Refused(refusals::not_reserved(id.node, available, amount)));
            };
            (draw, response.drawn) =
                (Some(ReservationSpend { disk: holder.disk, amount }), Some((amount, available - amount)));
        } else if committed.is_some_and(|row| row.lease.is_some()) {
            return Ok(Admission::Refused(refusals::leased()));
        } else if program::record_beyond_value(context.store, group, key)? != KeyRecord::default() {
            return Ok(Admission::Refused(refusals::has_record()));
        } else {
            let view = self.view(context);
            let old = view.get(group, key)?.map(|row| row.value);
            match view.preview(old.as_deref(), command) {
                Ok(preview) => (response.existed, response.answers) = (old.is_some(), preview.answers),
                Err(refusal) => {
                    return Ok(Admission::Answered(Outcome::OperateRefused { revision, refusal }));
                }
            }
            if idempotency_key.is_some() && !can_remember(&response.answers) {
                let refusal = values::Refusal::AnswerTooLong;
                return Ok(Admission::Answered(Outcome::OperateRefused { revision, refusal }));
            }
            follows = self.predecessor(key, key_revision);
        }
        let options = &request.options;
        let write = Write {
            id,
            time,
            command: command.clone(),
            base: Base {
                index: self.applied_index,
                revision,
                key_revision,
                pending: self.log.all(),
                follows,
            },
            idempotency_key: idempotency_key.cloned(),
            rule: options.reconcile,
            draw,
            existed: response.existed,
            answers: response.answers.clone(),
            seen: options.session.iter().filter(|(seen, _)| ![group, GroupId::META].contains(seen)).collect(),
            client: options.client.clone(),
            request_id: options.request_id.clone(),
        };
        let encoded = write.encode();
        if let Some(problem) = self.refuse_for_limits(context, &write, encoded.len() as u64) {
            return Ok(Admission::Refused(problem));
        }
        self.log.append(context, write, encoded)?;
        Ok(Admission::Accepted(response))
    }

    /// The last pending write to a key, if this replica shows the same result for it as its writer saw. A replica that
    /// lacks a committed change of the key shows another result. Its new write then has no predecessor, so that it
    /// conflicts with that change.
    fn predecessor(&self, key: &[u8], key_revision: u64) -> Option<Dot> {
        let (_, dot) = self.log.by_key().get(key)?.last()?;
        let Write { command, base, .. } = self.log.get(*dot)?;
        let is_ahead = base.index > self.applied_index && base.key_revision != key_revision;
        (!is_ahead || !matches!(command, Command::Operate { .. })).then_some(*dot)
    }

    /// Answers the writes that are on enough disks by now.
    pub(super) fn answer_accepted(&mut self, context: &mut EngineContext<'_>, replica: &Replica) {
        if self.unanswered.is_empty() {
            return;
        }
        let (durable, own, now, directory) =
            (self.log.durable(), context.config.node, context.now, context.directory);
        let in_reach = |peer: &NodeId| {
            self.isolation.reaches(now, *peer)
                && context.peers.seems_there(now, *peer)
                && takes_copies(context, replica, *peer)
        };
        let in_reach: Vec<NodeId> = directory.topology().peers_of(own).filter(in_reach).collect();
        let is_ready = |_: &u64, write: &mut PendingResponse| {
            let dot = write.response.id.dot;
            let is_shared =
                replica.leader.is_none() && in_reach.iter().all(|peer| self.exchange.has(*peer, dot));
            self.log.get(dot).is_none()
                || durable.contains(dot) && (is_shared || now.mono_ms >= write.until_ms)
        };
        for (id, PendingResponse { mut response, mut facts, quorum, .. }) in
            self.unanswered.extract_if(.., is_ready)
        {
            let dot = response.id.dot;
            let has_copy = |node: NodeId| self.members.is_voter(node) && self.exchange.has(node, dot);
            response.disks =
                directory.topology().node_ids().filter(|node| *node == own || has_copy(*node)).collect();
            // A reconciled write is in the Raft log of a majority, of the earlier voters or of the current ones.
            let committed =
                if self.log.get(dot).is_none() { quorum.min(self.members.quorum_size()) } else { 0 };
            let got = committed.max(response.disks.len() as u32);
            facts.acks = Acks { required: 1, got, of: self.members.voter_count().max(got), durable: got };
            if response.drawn.is_none() {
                facts.seen.see_vector(self.group.provisional_log(), &durable);
            } else {
                // Reads do not show spends, so a session has no reason to wait for them.
                facts.seen = replica.facts.seen.clone();
            }
            context.answer(id, ReplyBody::Provisional(Box::new(response)), facts);
        }
    }
}
