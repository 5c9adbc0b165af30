//! Responses from the keyspace that degrades: which requests may get a degraded response, and the responses to writes.

use keyspace::{
    Command, Outcome,
    provisional::{ProvisionalCommand, Write},
};
use node::{Op, Reply, ReplyBody, degrade::ProvisionalAck};
use types::{Guarantee, Receipt};

use super::{Shard, replay::same_outcome, require};
use crate::{
    clients::degrade::SentRequest,
    machine::host::Host,
    world::{World, failure::Violation},
};

/// A response with its request, as one shard has answered it.
pub(super) struct Response<'a> {
    pub world: &'a World,
    pub shard: &'a Shard,
    /// Number of the shard.
    pub number: usize,
    /// The machine that was asked, or that answered for a data node.
    pub host: &'a Host,
    pub sent: &'a SentRequest,
    pub body: &'a ReplyBody,
    pub receipt: &'a Receipt,
    /// Index of the state behind the response, or of the entry of a committed write.
    pub index: u64,
}

impl World {
    /// Checks a response to one of the keyspace's clients.
    pub(crate) fn check_degraders_reply(&self, sent: &SentRequest, reply: &Reply) -> Result<(), Violation> {
        let Reply { body, receipt } = reply;
        let is_weak = receipt.degraded.is_some() || receipt.delivered == Guarantee::Provisional;
        let message = || format!("{sent:?} got {reply:?}");
        require(!is_weak || !sent.needs_majority(), || Violation::safety("nothing_granted", message()))?;
        require(!is_weak || !sent.names_level(), || Violation::safety("named_levels_hold", message()))?;
        if self.degradable.iter().any(|shard| shard.is_deleted) {
            return Ok(());
        }
        let was_degraded = |shard: &Shard| {
            shard.contacts.get(&sent.node).is_some_and(|contact| contact.degraded_us >= sent.sent_us)
        };
        require(receipt.degraded.is_none() || self.degradable.iter().any(was_degraded), || {
            Violation::safety("degraded_only_without_a_leader", message())
        })?;
        let is_explained = receipt.delivered <= receipt.requested || receipt.degraded.is_some();
        require(is_explained, || Violation::safety("receipt_is_enough", message()))?;
        let mut has_provisional = false;
        for number in sent.shards(self.degradable.len()) {
            let shard = &self.degradable[number];
            let is_remote = self.oracle.may_pass_on(shard.group, sent.node, receipt.served_by);
            let host = &self.hosts[if is_remote { receipt.served_by } else { sent.node }.0 as usize];
            let index = receipt.session.seen(shard.group);
            require(index < shard.replay.next_index(), || Violation::safety("receipt_is_true", message()))?;
            let response = Response { world: self, shard, number, host, sent, body, receipt, index };
            match (&sent.request.op, body) {
                (Op::Query(query), ReplyBody::Answer(answer)) => {
                    has_provisional |= response.check_read(query, answer)?
                }
                (Op::Provisional(lookup), ReplyBody::Lookup(answer)) => {
                    response.check_lookup(lookup, answer)?
                }
                (_, ReplyBody::Provisional(accepted)) => response.check_accepted(accepted)?,
                (_, ReplyBody::Outcome(outcome)) if is_weak => response.check_degraded_outcome(outcome)?,
                (_, ReplyBody::Outcome(outcome)) => response.check_committed(outcome)?,
                _ => require(false, || Violation::safety("answers_fit", message()))?,
            }
        }
        let is_marked = receipt.delivered == Guarantee::Provisional && matches!(body, ReplyBody::Answer(_));
        require(has_provisional == is_marked, || Violation::safety("receipt_is_true", message()))
    }
}

impl Response<'_> {
    /// Describes the response beside the fact that contradicts it.
    pub fn against(&self, fact: impl std::fmt::Debug) -> String {
        format!("{:?} got {:?} with {:?}, against {fact:?}", self.sent, self.body, self.receipt)
    }

    /// Returns every list of pending writes that the node had between the request and the response.
    pub fn pendings(&self) -> impl Iterator<Item = Vec<&Write>> {
        let first = self.sent.lengths.get(self.number).copied().unwrap_or(0);
        let lengths = first..=self.shard.length(self.host).max(first);
        lengths.rev().map(|length| self.shard.pending(self.host, length, self.index))
    }

    /// Checks that a degraded node has the provisional writes that the client's session made.
    pub fn check_session(&self) -> Result<(), Violation> {
        let pending = self.pendings().next().unwrap_or_default();
        let mut own = self.sent.own_writes.iter().filter(|id| id.shard as usize == self.number);
        let missing = own.find(|id| {
            self.shard.replay.decided_by(id.dot, self.index).is_none()
                && pending.iter().all(|write| write.id != **id)
        });
        require(missing.is_none(), || {
            Violation::safety("provisional_reads_see_their_side", self.against(missing))
        })
    }

    fn check_accepted(&self, accepted: &ProvisionalAck) -> Result<(), Violation> {
        let (receipt, dot, hosts) = (self.receipt, accepted.id.dot, &self.world.hosts);
        require(receipt.revision.is_none(), || {
            Violation::safety("nothing_granted", self.against("no majority"))
        })?;
        let write = self.shard.writes.get(&dot);
        let is_own = write.is_some_and(|write| {
            Some(&write.command) == self.sent.command()
                && write.idempotency_key.as_ref() == self.sent.idempotency_key()
                && write.draw.map(|draw| draw.amount) == accepted.drawn.map(|(amount, _)| amount)
                && receipt.deduplicated == (write.request_id != self.sent.request.options.request_id)
        });
        require(is_own, || Violation::safety("answers_fit", self.against(write)))?;
        if let Some(key) = self.sent.idempotency_key().filter(|_| !receipt.deduplicated) {
            let before = self.pendings().last().unwrap_or_default();
            let first = before.iter().find(|earlier| earlier.idempotency_key.as_ref() == Some(key));
            require(first.is_none(), || Violation::safety("one_answer_per_key", self.against(first)))?;
        }
        let stored: Vec<_> =
            hosts.iter().filter(|host| self.shard.was_stored(host, dot)).map(|host| host.id).collect();
        let is_true = receipt.delivered == Guarantee::Provisional
            && (receipt.degraded.is_some() || accepted.drawn.is_some())
            && accepted.disks.iter().all(|node| stored.contains(node))
            && (accepted.disks.len().max(1)..=stored.len()).contains(&(receipt.acks.durable as usize));
        require(is_true, || Violation::safety("receipt_is_true", self.against(stored)))
    }

    /// A degraded node has two outcomes to give: that of a committed request, and the rejection of an operation.
    fn check_degraded_outcome(&self, outcome: &Outcome) -> Result<(), Violation> {
        let mut used =
            self.shard.replay.used.iter().filter(|used| Some(&used.key) == self.sent.idempotency_key());
        let grants_nothing = match self.receipt.deduplicated {
            true => used.any(|used| {
                Some(&used.command) == self.sent.command() && same_outcome(outcome, &used.outcome)
            }),
            false => matches!(outcome, Outcome::OperateRefused { .. }),
        };
        require(grants_nothing, || Violation::safety("nothing_granted", self.against("no majority")))
    }

    /// Checks that a write is linearizable: its entry was committed during the request, and has this outcome.
    fn check_committed(&self, outcome: &Outcome) -> Result<(), Violation> {
        let step = &self.shard.replay.steps[self.index as usize];
        let mut done = step.done.clone();
        if let Some((Command::Provisional(ProvisionalCommand::Reserve { holder, .. }), _)) = &mut done {
            holder.take_if(|holder| holder.node == self.sent.node);
        }
        let disks =
            self.world.hosts.iter().filter(|host| host.held(self.shard.group, self.index, step.term)).count();
        let committing = self.world.oracle.membership.committing(self.shard.group, self.index);
        let quorum = committing.iter().map(|(_, members)| members.quorum_size()).min().unwrap_or(1);
        let is_linearizable = self.receipt.delivered == Guarantee::Linearizable
            && step.committed_us >= self.sent.sent_us
            && (quorum as usize..=disks).contains(&(self.receipt.acks.durable as usize));
        require(is_linearizable, || Violation::safety("named_levels_hold", self.against((disks, step))))?;
        let agrees = match &done {
            Some((command, replayed)) => {
                Some(command) == self.sent.command() && same_outcome(outcome, replayed)
            }
            None => matches!(outcome, Outcome::Lease(_)),
        };
        require(agrees, || self.shard.mismatch(self.index, self.against(done)))
    }
}
