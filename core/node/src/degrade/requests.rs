//! The choice between the fallback and the Raft group for a client's request, and degraded reads.

use keyspace::{
    Command, Query,
    provisional::{ProvisionalCommand, key_of},
};
use types::Guarantee;

use super::{Fallback, Replica, refusals};
use crate::{
    api::{Fatal, Op, ReplyBody, Request, space_level::SpaceLevel},
    engine::{EngineContext, ReceiptFacts},
    problems,
};

/// Longest time that a request waits for this replica to catch up, in milliseconds.
pub(super) const WAIT_MS: u64 = 1_000;

/// The router's next step with a request.
#[derive(Debug)]
pub(crate) enum Step {
    /// Give the request to the Raft group.
    Raft,
    /// Give this request to the Raft group instead.
    RaftWith(Box<Request>),
    /// Nothing: the request is answered, or is routed again in the next poll.
    Done,
    /// The write is in the provisional log, and its response waits for disks.
    Accepted,
}

/// Whether a request names no guarantee, and needs none.
pub(crate) fn may_degrade(request: &Request) -> bool {
    let options = &request.options;
    options.may_degrade
        && match &request.op {
            Op::Query(
                Query::Get { .. } | Query::Value { .. } | Query::Range { .. } | Query::Count { .. },
            ) => options.read.is_none(),
            Op::Command(command) | Op::Once(_, command) => {
                options.ack.is_none() && options.fence.is_none() && key_of(command).is_some()
            }
            _ => false,
        }
}

impl Fallback {
    /// Takes a request of one of this node's clients.
    pub fn take(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        (id, deadline_ms): (u64, u64),
        request: &Request,
    ) -> Result<Step, Fatal> {
        types::planted!(let request = &self.planted_request(context, request)?);
        match &request.op {
            Op::Command(Command::Provisional(ProvisionalCommand::Reserve { .. }))
            | Op::Once(_, Command::Provisional(ProvisionalCommand::Reserve { .. })) => {
                self.name_holder(context, replica, id, request)
            }
            // Writes that were reconciled since the checkpoint are in neither the log nor the replica now.
            op if self.applied_index < self.highest_index
                && (op.is_for_fallback() || self.degraded().is_some() && may_degrade(request)) =>
            {
                Ok(Step::Done)
            }
            op if op.is_for_fallback() => self.take_local(context, replica, (id, deadline_ms), request),
            _ if types::has_bug!(self.planted_dirty_read(context, replica, id, request)?) => Ok(Step::Done),
            _ if !may_degrade(request) => Ok(Step::Raft),
            _ if self.degraded().is_some() => {
                self.take_degraded(context, replica, (id, deadline_ms), request)
            }
            // The partition has just ended. A short wait spares the client an error, and keeps the request from
            // overtaking the client's earlier write.
            op if self.isolation.is_returning(context)
                && (replica.leader.is_none()
                    || self.has_pending(op) && self.may_wait(context, id, deadline_ms)) =>
            {
                Ok(Step::Done)
            }
            _ => Ok(Step::Raft),
        }
    }

    /// Completes a request for a reservation with this node as its holder.
    fn name_holder(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        id: u64,
        request: &Request,
    ) -> Result<Step, Fatal> {
        if self.is_leaving() {
            context.refuse(id, refusals::leaving(context.config.node));
            return Ok(Step::Done);
        }
        if !replica.has_vote {
            context.refuse(id, refusals::not_a_voter(context.config.node));
            return Ok(Step::Done);
        }
        if context.room() < SpaceLevel::Everything {
            context.refuse(id, problems::no_space(&[context.config.node]));
            return Ok(Step::Done);
        }
        self.log.number_disk(context)?;
        // A holder that forgot its promotion in a crash could take itself for demoted, and drain too early.
        let Some(own) = self.log.holder(context).filter(|_| replica.are_members_durable) else {
            return Ok(Step::Done);
        };
        let mut request = Box::new(request.clone());
        if let Op::Command(command) | Op::Once(_, command) = &mut request.op
            && let Command::Provisional(ProvisionalCommand::Reserve { holder, .. }) = command
        {
            *holder = Some(own);
        }
        Ok(Step::RaftWith(request))
    }

    /// Takes a lookup, a spend or a release. This replica serves them whether or not it is degraded.
    fn take_local(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        (id, deadline_ms): (u64, u64),
        request: &Request,
    ) -> Result<Step, Fatal> {
        let is_behind = replica.is_behind || request.options.session.seen(self.group) > self.applied_index;
        if !replica.is_sound {
            context.refuse(id, refusals::unsound(&self.keyspace));
        } else if is_behind && replica.leader.is_some() && self.may_wait(context, id, deadline_ms) {
            // The entries are on their way.
        } else if let Op::Provisional(lookup) = &request.op {
            let answer = self.look_up(context, lookup)?;
            context.answer(
                id,
                ReplyBody::Lookup(Box::new(answer)),
                self.facts(replica, Guarantee::Eventual, false),
            );
        } else if replica.leader.is_none()
            && context.now.mono_ms < self.unconfirmed_until_ms
            && self.may_wait(context, id, deadline_ms)
        {
            // The first connections may still refuse this disk.
        } else {
            return self.accept(context, replica, (id, deadline_ms), request);
        }
        Ok(Step::Done)
    }

    fn take_degraded(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        (id, deadline_ms): (u64, u64),
        request: &Request,
    ) -> Result<Step, Fatal> {
        if !self.log.knows_all(context, &request.options.session.vector(self.group.provisional_log()))? {
            types::mark!("provisional_waits_for_session");
            if !self.may_wait(context, id, deadline_ms) {
                context.refuse(id, refusals::other_side(&self.keyspace));
            }
            return Ok(Step::Done);
        }
        let Op::Query(query) = &request.op else {
            return self.accept(context, replica, (id, deadline_ms), request);
        };
        let group = self.group;
        let view = self.view(context);
        let (answer, is_provisional) = (keyspace::answer(&view, group, query)?, view.is_provisional());
        let facts = self.facts(replica, context.directory.requested(request), is_provisional);
        context.answer(id, ReplyBody::Answer(answer), facts);
        Ok(Step::Done)
    }

    /// Facts for a response from this replica, which may be or include a provisional write.
    pub(super) fn facts(
        &self,
        replica: &Replica,
        requested: Guarantee,
        is_provisional: bool,
    ) -> ReceiptFacts {
        let mut facts =
            ReceiptFacts { requested, degraded: self.degraded().cloned(), ..replica.facts.clone() };
        if is_provisional {
            (facts.delivered, facts.revision) = (Guarantee::Provisional, None);
            // A write that is not durable may vanish, and the session would wait for it forever.
            facts.seen.see_vector(self.group.provisional_log(), &self.log.durable());
        }
        facts
    }

    /// Whether a pending write may change the keys of an operation.
    fn has_pending(&self, op: &Op) -> bool {
        let key = match op {
            Op::Query(Query::Get { key } | Query::Value { key, .. }) => Some(key.as_slice()),
            Op::Command(command) | Op::Once(_, command) => key_of(command),
            _ => None,
        };
        key.map_or(!self.log.by_key().is_empty(), |key| self.log.by_key().contains_key(key))
    }

    /// Whether a request may wait longer: for [`WAIT_MS`] in all, and for half of its time at most.
    fn may_wait(&mut self, context: &EngineContext<'_>, id: u64, deadline_ms: u64) -> bool {
        let now_ms = context.now.mono_ms;
        let wait_ms = WAIT_MS.min(deadline_ms.saturating_sub(context.late_ms()) / 2);
        now_ms < *self.waits.entry(id).or_insert(now_ms + wait_ms)
    }
}
