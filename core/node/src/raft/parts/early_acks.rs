//! Writes that are acknowledged before they are committed: `ack = leader`, and `ack = none`.
//!
//! Guarantee G-EARLY: with `ack = leader` a write is answered only once the answering leader has it on its own disk, in
//! the term in which it leads. The receipt claims only that. A write is answered early only if the answer is truthful
//! before the write is applied: puts and deletes without a condition, lease or fence, in keyspaces without a quota.
//! Everything else is answered when it is applied, as with `ack = quorum`.
//!
//! Not promised: that such a write survives a failover. Lost writes are listed: see [`super::lost_writes`].

use std::collections::{BTreeSet, VecDeque};

use keyspace::{Command, EarlyAck, Expect};
use storage::{Store, StoreError};
use types::{
    Acks, Entry, ErrorCode, GroupId, Problem, Reason, Role, contract::Ack, phrases::IDEMPOTENCY_KEY,
};

use crate::{
    api::{Op, ReplyBody, Request},
    directory::Directory,
    engine::EngineContext,
    raft::{
        replica::LocalReplica,
        requests::{Requests, receipt_facts},
    },
};

/// A group's writes of `ack = leader` that are not applied yet.
#[derive(Debug, Default)]
pub(crate) struct EarlyWrites {
    /// Whether the group's mark of early acknowledgements is applied. Until then nothing is answered early.
    open: bool,
    /// Index, term and request of the writes that wait for this node's disk, by rising index.
    waiting: VecDeque<(u64, u64, u64)>,
    /// Index and term of the writes that were answered, until they are applied.
    answered: BTreeSet<(u64, u64)>,
}

impl EarlyWrites {
    /// Notes a write that entered the log.
    pub fn proposed(&mut self, index: u64, term: u64, id: u64) {
        self.waiting.push_back((index, term, id));
    }

    /// Continues from the mark in the replica's state, after a start or a snapshot.
    pub fn load(&mut self, store: &Store, group: GroupId) -> Result<(), StoreError> {
        self.open = keyspace::acknowledges_early(store, group)?;
        Ok(())
    }

    /// Follows applied entries. The first early write among them sets the mark.
    pub fn follow(&mut self, entries: &[Entry]) {
        self.open = self.open || entries.iter().any(|entry| keyspace::entry::is_early(&entry.data));
    }

    /// Whether a leader of the group may have answered a write early.
    pub fn is_open(&self) -> bool {
        self.open
    }

    /// Whether this node has answered the write in an unapplied entry.
    pub fn has_answered(&self, index: u64, term: u64) -> bool {
        self.answered.contains(&(index, term))
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.answered.is_empty()
    }

    /// Forgets the writes up to this applied index.
    pub fn applied(&mut self, index: u64) {
        while self.waiting.front().is_some_and(|(waiting, ..)| *waiting <= index) {
            self.waiting.pop_front();
        }
        if self.answered.first().is_some_and(|(first, _)| *first <= index) {
            self.answered = self.answered.split_off(&(index + 1, 0));
        }
    }
}

/// Whether a command's outcome is known before it is applied. Only such a write can be acknowledged early.
pub fn is_unconditional(request: &Request) -> bool {
    let unconditional = matches!(
        request.op,
        Op::Command(
            Command::Put { expect: Expect::Anything, lease: None, .. }
                | Command::Delete { expect: Expect::Anything, .. }
        )
    );
    unconditional && request.options.fence.is_none()
}

/// Checks that a request that names `ack = leader` or `none` can have it.
///
/// # Errors
/// `INVALID_ARGUMENT` for a write whose outcome depends on the existing state.
pub(crate) fn validate(request: &Request) -> Result<(), Problem> {
    match request.options.ack {
        Some(ack @ (Ack::None | Ack::Leader))
            if matches!(request.op, Op::Command(_) | Op::Once(..)) && !is_unconditional(request) =>
        {
            Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!(
                    "ack = {ack} supports only puts and deletes without a condition, {IDEMPOTENCY_KEY}, lease or \
                     fence: the result of any other write is known only when it is committed"
                ),
                "use ack = quorum, or omit ack",
            ).because(if matches!(request.op, Op::Once(..)) { Reason::IdempotencyKey } else { Reason::Other }))
        }
        _ => Ok(()),
    }
}

/// Level of acknowledgement of a write: the requested level, or else its contract's. A write that cannot be
/// acknowledged early gets `ack = quorum`.
pub(crate) fn ack_of(directory: &Directory, request: &Request) -> Ack {
    let contract = directory.contract_of(request);
    let ack = request.options.ack.unwrap_or(contract.ack);
    let early = matches!(ack, Ack::None | Ack::Leader);
    if early && (!is_unconditional(request) || contract.quota_bytes.is_some()) {
        return Ack::Quorum;
    }
    ack
}

/// Metadata for the log entry of a write with `ack = leader`; `None` for any other write.
pub(crate) fn early(context: &EngineContext<'_>, request: &Request) -> Option<EarlyAck> {
    let options = &request.options;
    (ack_of(context.directory, request) == Ack::Leader).then(|| EarlyAck {
        leader: context.config.node,
        wall_ms: context.now.wall_ms,
        client: options.client.clone(),
        request_id: options.request_id.clone(),
    })
}

impl EarlyWrites {
    /// Answers the writes of `ack = leader` that are on this leader's disk by now.
    pub fn answer(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &LocalReplica,
        requests: &mut Requests,
    ) {
        let (role, term) = (replica.raft.role(), replica.raft.term());
        let durable = replica.raft.persisted_index();
        types::planted!(let durable = crate::raft::planted::durable(context, durable));
        while let Some(&(index, of_term, id)) = self.waiting.front() {
            let leads = role == Role::Leader && of_term == term;
            if leads && index > durable {
                return;
            }
            self.waiting.pop_front();
            if !leads {
                types::mark!("early_write_unanswered");
            }
            // A leaving replica may already have reported that it has no such writes.
            if !leads || !self.open || replica.is_moving_away(context) || requests.remove(id).is_none() {
                continue;
            }
            let got = replica.raft.matched_count(index).max(1);
            let acks = Acks { required: 1, got, durable: got, ..replica.local_acks() };
            types::planted!(let acks = crate::raft::planted::early_acks(context, acks));
            self.answered.insert((index, term));
            context.answer(id, ReplyBody::Accepted, receipt_facts(acks, role, term));
        }
    }
}
