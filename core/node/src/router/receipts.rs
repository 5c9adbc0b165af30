//! Receipts: from what an engine knows of an answer, and what the router knows of its request.

use types::{Acks, Guarantee, Receipt, SessionToken};

use crate::{
    api::{Fatal, Op, Reply, ReplyBody, Request},
    engine::ReceiptFacts,
    node::Node,
};

impl Node {
    /// Answers a request with its receipt, if it still waits.
    pub(crate) fn answer_with(&mut self, id: u64, body: ReplyBody, facts: ReceiptFacts) {
        let Some(waiting) = self.router.requests.get(id) else { return };
        let (request, attempts) = (waiting.request.clone(), waiting.attempts);
        let receipt = self.receipt(&request.keyspace, &request.options.session, attempts, facts);
        self.answer(id, Ok(Reply { body, receipt }));
    }

    /// Answers a request for the list of superseded writes.
    pub(crate) fn answer_superseded(&mut self, id: u64, request: &Request) -> Result<(), Fatal> {
        let Op::Superseded { after } = &request.op else { unreachable!("the caller saw it") };
        match self.known_superseded(&request.keyspace, after)? {
            Ok(page) => {
                let of = self.router.directory.contract_of(request).replicas.unwrap_or(self.config.nodes());
                let acks = Acks { required: 0, got: 0, of, durable: 0 };
                let facts = ReceiptFacts::new(Guarantee::Eventual, Guarantee::Eventual, acks);
                self.answer_with(id, ReplyBody::Superseded(page), facts);
            }
            Err(problem) => self.answer(id, Err(problem)),
        }
        Ok(())
    }

    /// The receipt of an answer that leaves now. `session` is what the client had seen before.
    pub(crate) fn receipt(
        &mut self,
        keyspace: &str,
        session: &SessionToken,
        attempts: u32,
        facts: ReceiptFacts,
    ) -> Receipt {
        let hlc = self.answer_hlc();
        // A degraded replica shows the session's provisional writes.
        let pending = self.pending_of(keyspace, session, &facts.seen).filter(|_| facts.degraded.is_none());
        let mut session = session.clone();
        session.join(&facts.seen);
        session.see_hlc(hlc);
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
}
