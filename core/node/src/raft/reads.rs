//! Choice of the replica that answers a read. This node's replica answers if it meets the requested level, or will meet
//! it once the leader has returned the index to reach ([`crate::raft::follower_reads`]). Otherwise the leader answers.
//!
//! Guarantee G-LINEARIZABLE: a strong read, and every write that is answered once it is applied, takes effect at one
//! instant between its call and its answer (Herlihy and Wing 1990), whichever node was asked.
//!
//! A read that a peer forwarded is always answered as a strong read, at the leader. Strong reads depend on clocks only
//! where the contract says so: see [`crate::raft::read_leases`].

use storage::{ReadRows, Store};
use types::{
    Acks, GroupId, Guarantee, Role, SessionToken,
    contract::{OnPartition, Read},
};

#[cfg(feature = "planted")]
use super::planted;
use super::{Asked, RaftGroups, group::Group, staleness::PROOF_EVERY_MS};
use crate::{
    api::{Fatal, Op, ReplyBody, Request},
    engine::{Effect, Host, ReceiptFacts},
    request::Origin,
};

/// Where a read is answered.
pub(crate) enum Reading {
    /// This replica answers.
    Here(Guarantee),
    /// The leader must.
    Leader,
}

impl RaftGroups {
    /// Whether this replica, as it is now, meets a read's requested level.
    pub(super) fn where_to_read(&self, host: &Host<'_>, asked: &Asked, group: &Group) -> Reading {
        if !asked.may_read_here {
            return Reading::Leader;
        }
        let applied = host.store.state(group.id).applied_index;
        let staleness_ms = group.staleness.staleness_ms(applied, host.now.mono_ms);
        types::planted!(let (applied, staleness_ms) = planted::read(host, applied, staleness_ms));
        match host.directory.read_level(&asked.request) {
            Read::Strong => Reading::Leader,
            Read::Eventual if types::has_bug!(host.has_bug(raft_group::Planted::EventualNeedsLeader)) => {
                Reading::Leader
            }
            Read::Eventual => Reading::Here(Guarantee::Eventual),
            Read::Causal if asked.request.options.session.seen(group.id) <= applied => {
                Reading::Here(Guarantee::Causal)
            }
            Read::Bounded(bound_ms) if staleness_ms.is_some_and(|staleness_ms| staleness_ms <= bound_ms) => {
                Reading::Here(Guarantee::Bounded)
            }
            Read::Causal => {
                types::mark!("causal_read_at_leader");
                Reading::Leader
            }
            Read::Bounded(_) => {
                types::mark!("bounded_read_at_leader");
                Reading::Leader
            }
        }
    }

    /// Answers a read from this replica.
    pub(super) fn read_here(
        &mut self,
        host: &mut Host<'_>,
        id: u64,
        group_id: GroupId,
        request: &Request,
        delivered: Guarantee,
    ) -> Result<(), Fatal> {
        let Op::Query(query) = &request.op else { unreachable!("only queries are read") };
        types::planted!(let query = &planted::query(host, query));
        let answer = keyspace::answer(host.store, group_id, query)?;
        let applied = host.store.state(group_id).applied_index;
        let group = &self.groups[&group_id];
        let staleness_ms = group.staleness.staleness_ms(applied, host.now.mono_ms);
        types::planted!(let staleness_ms = planted::staleness(host.config, staleness_ms));
        let acks = Acks { required: 0, got: 0, of: host.config.nodes(), durable: 0 };
        let facts = ReceiptFacts {
            revision: Some(answer.revision()),
            staleness_ms,
            role: group.raft.role(),
            term: group.raft.term(),
            seen: group.seen_at(applied),
            ..ReceiptFacts::new(host.directory.requested(request), delivered, acks)
        };
        host.answer(id, ReplyBody::Answer(answer), facts);
        self.ask_for_proof(host, group_id, PROOF_EVERY_MS);
        Ok(())
    }

    /// Keeps a recent proof for each replica that may degrade, so that it can state its age once it is cut off.
    pub fn keep_ages_known(&mut self, host: &mut Host<'_>) {
        let degrading =
            host.directory.values().filter(|keyspace| keyspace.contract.on_partition == OnPartition::Degrade);
        for group in degrading.flat_map(|keyspace| keyspace.groups()) {
            self.ask_for_proof(host, group, STANDBY_PROOF_EVERY_MS);
        }
    }

    /// Asks the leader for nothing but the proof of this replica's age, if none is recent.
    fn ask_for_proof(&mut self, host: &mut Host<'_>, id: GroupId, every_ms: u64) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let led = group.raft.leader().is_some() && group.raft.role() != Role::Candidate;
        // The read that was just answered still counts as pending.
        if !led || host.pending_requests > host.config.limits.pending_requests_max {
            return;
        }
        if !group.staleness.should_ask(host.now.mono_ms, every_ms) {
            return;
        }
        host.effects.push(Effect::ProbeLeader {
            origin: Origin::Probe { group: id },
            keyspace: group.name.clone(),
            group: id,
            deadline_ms: host.now.mono_ms + PROOF_TIMEOUT_MS,
            leader: None,
        });
    }

    /// Learns from a leader's answer to a forwarded request, which was served from this state. If the request was a
    /// strong read sent at `read_sent_ms`, the answer proves this replica's age.
    pub fn learn(&mut self, rows: &Store, group: GroupId, read_sent_ms: Option<u64>, state: &SessionToken) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        let index = state.seen(group.id);
        if let Some(sent_ms) = read_sent_ms.filter(|_| index > 0) {
            let applied = rows.state(group.id).applied_index;
            group.staleness.prove(index, sent_ms, applied);
        }
        group.passed_on = group.passed_on.max(index);
    }
}

/// Timeout of a request for a proof, in milliseconds.
const PROOF_TIMEOUT_MS: u64 = 1_000;
/// Interval of proofs for a replica that may degrade, in milliseconds.
const STANDBY_PROOF_EVERY_MS: u64 = 1_000;
