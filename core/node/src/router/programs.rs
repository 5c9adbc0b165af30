//! Requests of the Redis API in the router, and the outcome of a forwarded program whose leader is lost.
//!
//! Guarantee G-QUEUE: a forwarded program takes effect at most once, and a failover does not lose its reply. The leader
//! runs the program only in the term that the forward names, and the entry has the forward's number and the reply. This
//! node either applies that entry, and answers from it, or applies an entry of a later term first, and sends the program
//! again. The outcome stays unknown after a snapshot, at the deadline, and without a majority.
//!
//! A node without a replica asks the leader of a later term instead, which searches the entries that it has applied.

use types::{
    Contract, ErrorCode, GroupId, Problem,
    contract::{Ack, Replication},
};

use super::{Router, waiting::PendingRequest};
use crate::{
    api::{
        NodeConfig, Op, Reply, ReplyBody, Request,
        redis::{RedisOp, Ticket},
        replica::{ProgramSearch, ReplicaAnswer, ReplicaOp},
    },
    directory::Directory,
    raft::{early_acks::ack_of, program_refusal},
    request::{Origin, Place, Submission},
};

/// What the log of this node can prove about a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogEvidence {
    /// Nothing.
    None,
    /// The request's entry has this term if there is one, and this replica has not passed it.
    AwaitedIn(u64),
    /// This node has no log. The request's entry, if there is one, has this term and an index above `after`.
    Elsewhere { term: u64, after: u64 },
    /// The leader of a later term is asked for that entry.
    Searched,
    /// The request is applied, but only the leader can answer it.
    Applied,
}

impl PendingRequest {
    pub(super) fn may_take_long(&self) -> bool {
        matches!(&self.request.op, Op::Redis(RedisOp::Run { program, .. }) if program.may_take_long())
    }

    /// The ticket, if the request is the wait of a blocked client.
    pub(super) fn ticket_of_wait(&self) -> Option<Ticket> {
        let Op::Redis(RedisOp::Wait { ticket, .. }) = self.request.op else { return None };
        Some(ticket)
    }
}

impl Router {
    /// Whether the log will decide the outcome of a forwarded request, even if its leader is lost.
    pub fn awaits_log(&self, id: u64) -> bool {
        self.get(id)
            .is_some_and(|waiting| !matches!(waiting.evidence, LogEvidence::None | LogEvidence::Applied))
    }

    /// Notes that this replica has applied a forwarded program. Returns whether that is enough to acknowledge it.
    pub fn on_program_applied(&mut self, directory: &Directory, id: u64) -> bool {
        let Some(waiting) = self.waiting.get_mut(id) else { return false };
        waiting.evidence = LogEvidence::Applied;
        ack_of(directory, &waiting.request) != Ack::All
    }

    /// Routes the programs of earlier terms again, since this replica has applied an entry of `term` without them.
    pub fn on_term_applied(&mut self, group: GroupId, term: u64) {
        for id in self.awaited_before(group, term) {
            types::mark!("program_resent");
            self.retry(id, 0);
        }
    }

    /// Stops relying on the log of a replica that skips entries, or may apply them wrongly.
    pub fn on_log_skipped(&mut self, group: GroupId) {
        for id in self.awaited_before(group, u64::MAX) {
            if let Some(waiting) = self.waiting.get_mut(id) {
                waiting.evidence = LogEvidence::None;
            }
        }
    }

    /// Stops relying on a replica that ceases to serve, and has applied its log up to `after`.
    pub fn stop_awaiting_log(&mut self, group: GroupId, after: u64) {
        for id in self.awaited_before(group, u64::MAX) {
            if let Some(waiting) = self.waiting.get_mut(id)
                && let LogEvidence::AwaitedIn(term) = waiting.evidence
            {
                waiting.evidence = LogEvidence::Elsewhere { term, after };
            }
        }
    }

    /// Asks the leader of `new_term` for the outcomes of the programs that were sent in earlier terms.
    pub fn search_programs(&mut self, config: &NodeConfig, group: GroupId, new_term: u64) {
        for id in self.which(|waiting| waiting.awaited_leader() == Some(group)) {
            let Some(waiting) = self.waiting.get_mut(id) else { continue };
            let LogEvidence::Elsewhere { term, after } = waiting.evidence else { continue };
            if term >= new_term {
                continue;
            }
            waiting.evidence = LogEvidence::Searched;
            let search = ProgramSearch { forward: (config.node, self.boot, id), term, after };
            let mut request =
                Request::new(waiting.request.keyspace.clone(), Op::Replica(ReplicaOp::Search(search)));
            request.options.session = waiting.request.options.session.clone().without(group);
            let search = Submission::new(Origin::Search { id }, request, waiting.deadline_ms);
            types::planted!(if config.has_bug(types::Planted::ProgramResentUnsearched) {
                self.retry(id, 0);
                continue;
            });
            self.insert(Submission { group: Some(group), ..search });
        }
    }

    /// Takes the result of the search for a program. Returns the program's result, if the search has found it.
    pub fn on_search_answer(
        &mut self,
        directory: &Directory,
        id: u64,
        result: Result<Reply, Problem>,
    ) -> Option<Result<Reply, Problem>> {
        let waiting = self.waiting.get_mut(id).filter(|waiting| waiting.evidence == LogEvidence::Searched)?;
        waiting.evidence = LogEvidence::None;
        let mut reply = result.ok()?;
        reply.receipt.attempts = waiting.attempts;
        match &reply.body {
            ReplyBody::Redis(_) => {
                types::mark!("program_found_by_search");
                return self.on_program_applied(directory, id).then_some(Ok(reply));
            }
            ReplyBody::Outcome(outcome) => return program_refusal(outcome).map(Err),
            ReplyBody::Replica(ReplicaAnswer::ResultLost) => waiting.evidence = LogEvidence::Applied,
            ReplyBody::Replica(ReplicaAnswer::NotRun) => {
                types::mark!("program_resent_after_search");
                self.retry(id, 0);
            }
            _ => {}
        }
        None
    }

    fn awaited_before(&self, group: GroupId, term: u64) -> Vec<u64> {
        self.which(|waiting| {
            matches!(waiting.evidence, LogEvidence::AwaitedIn(sent) if sent < term)
                && matches!(waiting.place, Place::Forwarded(of, _) if of == group)
        })
    }

    /// The wait of this node's client that a request gives up. A repetition of that wait would take its place again.
    pub fn wait_ended_by(&self, request: &Request) -> Option<u64> {
        let Op::Redis(RedisOp::Leave { wait: left, ticket }) = &request.op else { return None };
        let is_ended = |waiting: &PendingRequest| {
            matches!(waiting.origin, Origin::Client { .. })
                && waiting.request.keyspace == request.keyspace
                && matches!(&waiting.request.op, Op::Redis(RedisOp::Wait { wait, .. }) if wait.arguments == left.arguments)
        };
        self.waiting.waits_with(*ticket).find(|id| self.get(*id).is_some_and(is_ended))
    }
}

/// The refusal of a request of the Redis API that its keyspace or this release does not support.
pub(super) fn refuse_by_contract(contract: &Contract, request: &Request) -> Option<Problem> {
    let (Op::Redis(op), replication) = (&request.op, contract.replication) else { return None };
    if replication == Replication::Raft {
        let RedisOp::Run { program, .. } = op else { return None };
        return program.check_commands().err();
    }
    Some(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("the command needs replication = raft, and this keyspace has replication = {replication}"),
        "select a database whose keyspace has replication = raft",
    ))
}
