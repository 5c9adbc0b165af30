//! Bugs of the fallback and of reconciliation, to prove that a checker catches them.

use keyspace::{
    Command, Expect,
    entry::{decode_entry, encode_entry},
    provisional::{Base, Difference, ProvisionalCommand, Records, Verdict, Write},
};
use storage::{ReadRows, StoreError};
use types::{
    Entry, GroupId, Guarantee, Planted,
    contract::{Read, Reconcile},
};
use wire::message::ProvisionalSync;

use super::{Fallback, Replica};
use crate::{
    api::{Op, ReplyBody, Request},
    engine::{EngineContext, ReceiptFacts},
};

/// Most pending writes with which a node with a bug can rejoin.
const RETURNING_WRITES_MAX: u64 = 8;

impl Fallback {
    /// Whether a node with a bug ignores the shard's Raft messages, because it has too many pending writes.
    pub(crate) fn planted_cannot_return(&self, context: &EngineContext<'_>) -> bool {
        context.has_bug(Planted::TooMuchToReturn) && self.log.len() > RETURNING_WRITES_MAX
    }

    /// A node with a bug answers a strong read from its pending writes. Returns whether it did.
    pub(super) fn planted_dirty_read(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &Replica,
        id: u64,
        request: &Request,
    ) -> Result<bool, StoreError> {
        let (Some(Planted::StrongShowsProvisional), Some(Read::Strong), Op::Query(query)) =
            (context.config.planted, request.options.read, &request.op)
        else {
            return Ok(false);
        };
        let (group, delivered) = (self.group, Guarantee::Linearizable);
        let view = self.view(context);
        let (answer, is_dirty) = (keyspace::answer(&view, group, query)?, view.is_provisional());
        if is_dirty {
            context.answer(
                id,
                ReplyBody::Answer(answer),
                ReceiptFacts { delivered, ..replica.facts.clone() },
            );
        }
        Ok(is_dirty)
    }

    /// A degraded node with a bug decides the condition of a put alone.
    pub(super) fn planted_request(
        &self,
        context: &EngineContext<'_>,
        request: &Request,
    ) -> Result<Request, StoreError> {
        let mut request = request.clone();
        if context.has_bug(Planted::LockOnBothSides)
            && self.degraded().is_some()
            && let Op::Command(Command::Put { key, expect: expect @ Expect::Absent, .. }) = &mut request.op
            && context.store.meta(self.group, key)?.is_none()
        {
            *expect = Expect::Anything;
        }
        Ok(request)
    }
}

/// The number of a writer's writes that a node with a bug takes for reconciled, once it applies entries again.
pub(super) fn reconciled(context: &EngineContext<'_>, reconciled: u64) -> u64 {
    if context.has_bug(Planted::ProvisionalLogDropped) { u64::MAX } else { reconciled }
}

/// The pending draws that a node with a bug subtracts from its reservation.
pub(super) fn drawn(context: &EngineContext<'_>, drawn: u64) -> u64 {
    if context.has_bug(Planted::ReservationSpentTwice) { 0 } else { drawn }
}

/// A peer's message as a node with a bug reads it.
pub(super) fn sync(context: &EngineContext<'_>, sync: &ProvisionalSync) -> ProvisionalSync {
    let has_leader = sync.has_leader && !context.has_bug(Planted::DegradesBesideAMajority);
    ProvisionalSync { has_leader, ..sync.clone() }
}

/// The differences that a node with a bug lists.
pub(super) fn listed(context: &EngineContext<'_>, mut differences: Vec<Difference>) -> Vec<Difference> {
    if context.has_bug(Planted::OverwrittenInSilence) {
        differences.retain(|difference| !difference.decision.verdict.has_effect());
    }
    differences
}

/// The order in which a leader with a bug proposes writes: one writer's after another's.
pub(super) fn order<'a>(
    context: &EngineContext<'_>,
    mut writes: Vec<(&'a Write, u64)>,
) -> Vec<(&'a Write, u64)> {
    if context.has_bug(Planted::OrderLost) {
        writes.sort_by_key(|(write, _)| write.id.dot);
    }
    writes
}

/// The entry that a node with a bug of reconciliation applies instead.
pub(crate) fn entry(context: &EngineContext<'_>, group: GroupId, entry: &Entry) -> Result<Entry, StoreError> {
    let decoded = context.config.planted.and_then(|bug| Some((bug, decode_entry(&entry.data).ok()?)));
    let Some((bug, mut log)) = decoded else { return Ok(entry.clone()) };
    let Command::Provisional(ProvisionalCommand::Reconcile { write, rule }) = &mut log.command else {
        return Ok(entry.clone());
    };
    let (records, dot) = (Records::of(context.store, group), write.id.dot);
    let key_revision = context.store.meta(group, write.key())?.map_or(0, |row| row.mod_revision);
    let unchanged = Base { key_revision, follows: None, ..write.base.clone() };
    let previous = write.base.follows.map(|dot| records.decision(dot)).transpose()?.flatten();
    let follows_refused = previous.is_some_and(|previous| matches!(previous.verdict, Verdict::Refused(_)));
    match bug {
        Planted::ReconciledTwice if records.reconciled(dot.actor)? >= dot.counter => {
            log.command = write.command.clone();
        }
        // Rows have no time, so each side's count of writes serves as its clock.
        Planted::LaterClockWins if write.base.revision + dot.counter > key_revision => write.base = unchanged,
        Planted::SuccessorOfRefusedApplied if follows_refused => write.base = unchanged,
        Planted::OrderLost if previous.is_none() && write.base.follows.is_some() => {
            write.base = Base { pending: Default::default(), ..unchanged };
        }
        Planted::DeletionAlwaysWins if matches!(write.command, Command::Delete { .. }) => {
            *rule = Reconcile::Apply;
        }
        Planted::ForgottenKeyApplied => write.base.index = entry.index,
        _ => {}
    }
    Ok(Entry { data: encode_entry(&log.terms, &log.command).into(), ..entry.clone() })
}
