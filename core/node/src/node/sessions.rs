//! The node's part of the [checks of sessions' positions](crate::router::positions): for requests, for watches, and for
//! the frontiers of its groups.

use std::collections::BTreeSet;

use types::{GroupId, Now, SessionToken, contract::Read};

use super::Node;
use crate::{
    api::{Op, Request, participation::Participation},
    problems,
    router::{
        positions::{KnownPositions, UncheckedRequest},
        routing::only_group_of,
    },
};

/// Interval between the steps of an audit of the frontiers, in milliseconds.
const AUDIT_EVERY_MS: u64 = 500;

impl Node {
    fn known_positions(&self, now: Now) -> KnownPositions<'_> {
        KnownPositions {
            now,
            config: &self.config,
            directory: &self.directory,
            raft: &self.engines.raft,
            lists: self.peers.leader_lists(),
            followed: self.catalog.followed_revision(self.disk.store()),
            keyspaces_proof: self.unknown.proof(),
        }
    }

    /// Drops the impossible positions of a request that arrives now. Returns false if the request must wait for that.
    pub(super) fn has_real_positions(&self, now: Now, request: &mut Request) -> bool {
        self.known_positions(now).correct_request(request, now.mono_ms, &mut BTreeSet::new())
    }

    /// Submits a client's request once its positions are checked.
    pub(super) fn submit_checked(&mut self, now: Now, token: u64, mut request: Request, deadline_ms: u64) {
        self.directory.shorten(&mut request.options.session);
        // An earlier request with the same positions must not be overtaken.
        self.submit_waiting(now);
        let limit = self.config.limits.pending_requests_max;
        if self.has_real_positions(now, &mut request) || self.is_cut_off(now, &request) {
            self.submit_client(now, token, request, deadline_ms);
        } else if self.checks.waiting.len() >= limit {
            self.outbox.reply(token, Err(problems::overloaded("requests waiting on this node", limit)));
        } else {
            self.checks.waiting.push(UncheckedRequest { token, request, came_ms: now.mono_ms, deadline_ms });
        }
    }

    /// Whether a request cannot reach a leader anyway. It is then refused, or accepted provisionally.
    fn is_cut_off(&self, now: Now, request: &Request) -> bool {
        let group =
            only_group_of(&self.directory, request).or_else(|| self.known_keyspace_group(&request.keyspace));
        let is_alone =
            |group| self.known_positions(now).lacks_leader(group) || self.engines.degraded(group).is_some();
        self.standing != Participation::Member || group.is_none_or(is_alone)
    }

    /// Submits the waiting requests whose positions are decided, and refuses those whose deadline has come.
    pub(super) fn submit_waiting(&mut self, now: Now) {
        let mut to_ask = BTreeSet::new();
        for mut waiting in std::mem::take(&mut self.checks.waiting) {
            let UncheckedRequest { token, came_ms, deadline_ms, .. } = waiting;
            if self.known_positions(now).correct_request(&mut waiting.request, came_ms, &mut to_ask)
                || self.is_cut_off(now, &waiting.request)
            {
                self.submit_client(now, token, waiting.request, deadline_ms);
            } else if deadline_ms <= self.config.late_ms(now) {
                let problem = match waiting.request.op {
                    Op::Fetch(_) | Op::Query(_) => {
                        problems::too_stale(&waiting.request.keyspace, Read::Causal)
                    }
                    _ => problems::session_unchecked(),
                };
                self.outbox.reply(token, Err(problem));
            } else {
                self.checks.waiting.push(waiting);
            }
        }
        self.ask_leaders(now, to_ask);
    }

    /// Requests the proofs that waiting watches need, and continues the audit of the frontiers.
    pub(super) fn tick_sessions(&mut self, now: Now) {
        let mut to_ask = self.watches.take_groups_behind();
        if now.mono_ms >= self.checks.audit_at_ms {
            self.checks.audit_at_ms = now.mono_ms + AUDIT_EVERY_MS;
            for group in self.engines.raft.awake().map(|group| group.id()).collect::<Vec<_>>() {
                self.audit_frontier(now, group, &mut to_ask);
            }
        }
        self.ask_leaders(now, to_ask);
    }

    /// Ends a group's audit if all its positions are decided, or begins the next one.
    fn audit_frontier(&mut self, now: Now, group: GroupId, to_ask: &mut BTreeSet<GroupId>) {
        let known = self.known_positions(now);
        let Some((frontier, audit)) = known.raft.get(group).map(|group| group.frontier()) else { return };
        if !audit.doubted.is_empty() {
            let mut real = audit.doubted.clone();
            if known.correct(&mut real, audit.since_ms, |_| true, to_ask) {
                self.engines.raft.end_audit(group, &real);
            }
        } else if audit.is_due {
            let is_doubted =
                |(other, index): &(GroupId, u64)| known.real(*other, *index, now.mono_ms) != Some(*index);
            let doubted: SessionToken = frontier.iter().filter(is_doubted).collect();
            self.engines.raft.begin_audit(group, doubted, now.mono_ms);
        }
    }

    /// Asks the leaders of these groups where their logs end. The meta group's leader says which groups exist.
    fn ask_leaders(&mut self, now: Now, groups: BTreeSet<GroupId>) {
        for group in groups {
            if group != GroupId::META {
                self.with_engines(now, |engines, context| engines.raft.ask_for_end(context, group));
            } else if let Some(submission) = self.unknown.request_proof(now, &self.config) {
                self.router.insert(submission);
            }
        }
    }
}
