//! Writes that are applied, and answered only once every replica has them on disk (`ack = all`).
//!
//! Guarantee G-ALL: with `ack = all` a write is answered once every replica has its entry on disk.

use types::{Acks, Applied, ErrorCode, Problem, Role, contract};

use crate::{
    api::{NodeConfig, ReplyBody},
    engine::Host,
    raft::{
        RaftGroups,
        apply::AckSummary,
        group::Group,
        requests::{ActiveRequest, Stage},
    },
};

/// An applied write that waits until every replica has it on disk.
#[derive(Debug)]
pub(crate) struct PendingAck {
    pub id: u64,
    /// Index of its entry.
    pub index: u64,
    /// Term of its entry, in which this node led.
    pub term: u64,
    pub body: ReplyBody,
    pub deduplicated: bool,
    /// Whether a stream's contract has `ack = all`.
    pub needs_all: bool,
}

impl RaftGroups {
    /// Replicas that must have a write on disk before it is answered.
    fn required_acks(host: &Host<'_>, taken: &ActiveRequest) -> u32 {
        let keyspace = host.directory.get(&taken.request.keyspace);
        let of_contract = keyspace.map_or(contract::Ack::Quorum, |keyspace| keyspace.contract.ack);
        match taken.request.options.ack.unwrap_or(of_contract) {
            contract::Ack::All => host.config.nodes(),
            _ => host.config.quorum(),
        }
    }

    /// An applied write is answered now, or once enough replicas have it.
    pub(crate) fn answer_applied(
        &mut self,
        host: &mut Host<'_>,
        group: &mut Group,
        role: Role,
        pending: PendingAck,
    ) {
        let Some(taken) = self.requests.get(pending.id) else { return };
        let required =
            if pending.needs_all { host.config.nodes() } else { RaftGroups::required_acks(host, taken) };
        let got = group.raft.matched_count(pending.index);
        types::planted!(let got = super::planted::acks(host, got, required));
        // An applied entry is committed, and so on a majority, even when this node no longer leads and cannot count.
        let got = got.max(host.config.quorum());
        if got < required {
            self.requests.place(pending.id, Stage::PendingAck(pending.index));
            group.pending_acks.push_back(pending);
            return;
        }
        let acks = Acks { required, got, of: host.config.nodes(), durable: got };
        let PendingAck { id, index, term, body, deduplicated, .. } = pending;
        let backing = AckSummary { acks, deduplicated, read_lease: None };
        self.answer_from(host, id, group, body, (role, term, index), backing);
    }

    /// Answers the writes that every replica has by now, and those whose replicas this node can no longer count.
    pub(crate) fn answer_pending(&mut self, host: &mut Host<'_>, group: &mut Group) {
        if group.pending_acks.is_empty() {
            return;
        }
        let (role, term) = (group.raft.role(), group.raft.term());
        for pending in std::mem::take(&mut group.pending_acks) {
            if role == Role::Leader && pending.term == term {
                self.answer_applied(host, group, role, pending);
            } else {
                self.refuse(host, pending.id, not_on_all(host.config.quorum(), host.config.nodes()));
            }
        }
    }
}

/// The answer to a write that is not on all replicas by its deadline.
pub(super) fn why_pending(config: &NodeConfig, group: &Group, index: u64) -> Problem {
    not_on_all(group.raft.matched_count(index).max(config.quorum()), config.nodes())
}

fn not_on_all(got: u32, of: u32) -> Problem {
    let message = format!(
        "the write is applied, but confirmed on the disks of only {got} of {of} replicas; ack = all requires all of them"
    );
    let next_step =
        "do not send it again: missing nodes catch up when they return; quorate status shows them";
    let problem = Problem::not_applied(ErrorCode::DeadlineExceeded, message, next_step);
    Problem { applied: Applied::Applied, ..problem }
}
