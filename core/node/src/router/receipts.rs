//! Receipts, built from the engine's facts about an answer and the router's facts about its request.

use keyspace::provisional::Records;
use storage::Store;
use types::{GroupId, Hlc, Receipt, SessionToken};

use crate::{api::NodeConfig, directory::Directory, engine::ReceiptFacts, raft::RaftGroups};

/// Read access to this node's keyspaces and Raft replicas, which is all that a receipt needs of the node.
#[derive(Clone, Copy)]
pub(crate) struct Replicas<'a> {
    pub config: &'a NodeConfig,
    pub directory: &'a Directory,
    pub store: &'a Store,
    pub raft: &'a RaftGroups,
}

impl Replicas<'_> {
    /// The receipt of an answer with the timestamp `hlc`. `session` is the state that the client had seen before.
    pub fn receipt(
        &self,
        hlc: Hlc,
        keyspace: &str,
        session: &SessionToken,
        attempts: u32,
        facts: ReceiptFacts,
    ) -> Receipt {
        // A degraded replica shows the session's provisional writes.
        let pending = self.pending_of(keyspace, session, &facts.seen).filter(|_| facts.degraded.is_none());
        let mut session = session.clone();
        session.join(&facts.seen);
        session.see_hlc(hlc);
        self.directory.shorten(&mut session);
        Receipt {
            keyspace: keyspace.to_owned(),
            requested: facts.requested,
            delivered: facts.delivered,
            session,
            hlc,
            degraded: facts.degraded,
            pending,
            revision: facts.revision,
            staleness_ms: facts.staleness_ms,
            acks: facts.acks,
            served_by: facts.served_by.unwrap_or(self.config.node),
            role: facts.role,
            term: facts.term,
            attempts: facts.attempts.unwrap_or(attempts),
            deduplicated: facts.deduplicated,
            shards: None,
            siblings: facts.siblings,
            read_lease: facts.read_lease,
            hint: None,
        }
    }

    /// Number of a session's provisional writes that have no outcome in the state behind a response, if there are any.
    /// `seen` names that state. A record that cannot be read counts as pending.
    fn pending_of(&self, keyspace: &str, session: &SessionToken, seen: &SessionToken) -> Option<u64> {
        let mut pending = 0_u64;
        for (log, writes) in session.vectors() {
            let is_read = |group: &GroupId| {
                seen.seen(*group) > 0 && self.raft.get(*group).is_some_and(|own| own.name() == keyspace)
            };
            let Some(group) = log.provisional_log_of().filter(is_read) else { continue };
            for last in writes.dots() {
                let reconciled = Records::of(self.store, group).reconciled(last.actor).unwrap_or(0);
                pending = pending.saturating_add(last.counter.saturating_sub(reconciled));
            }
        }
        (pending > 0).then_some(pending)
    }
}
