//! Copies of a request that reach its home while the request still runs.
//!
//! A node repeats a forwarded request with an idempotency key after a short silence. If each copy made its own attempt,
//! a long queue for a key would multiply itself. A copy therefore waits for the first request, and shares its response.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use keyspace::{IdempotencyKey, Outcome, TxnOutcome};
use types::GroupId;

use crate::api::{Op, Reply, ReplyBody, Request};

/// The home, its term, and the idempotency key.
type Identity = (GroupId, u64, IdempotencyKey);

/// The running requests with an idempotency key. Invariant: both maps have the same identities.
#[derive(Debug, Default)]
pub(crate) struct RequestCopies {
    /// Each first request, with the numbers of its copies.
    running: BTreeMap<Identity, (Arc<Request>, Vec<u64>)>,
    identities: BTreeMap<u64, Identity>,
}

impl RequestCopies {
    /// Returns true if the request is a copy. Otherwise the caller runs it, and then calls [`RequestCopies::end`].
    pub fn join(&mut self, id: u64, home: GroupId, term: u64, request: &Arc<Request>) -> bool {
        let Op::Once(key, _) = &request.op else { return false };
        match self.running.entry((home, term, key.clone())) {
            Entry::Vacant(entry) => {
                self.identities.insert(id, entry.key().clone());
                entry.insert((request.clone(), Vec::new()));
                false
            }
            Entry::Occupied(entry) => {
                let (first, copies) = entry.into_mut();
                let is_copy = first == request;
                copies.extend(is_copy.then_some(id));
                is_copy
            }
        }
    }

    /// Ends a request, and returns its copies.
    pub fn end(&mut self, id: u64) -> Vec<u64> {
        let ended = self.identities.remove(&id).and_then(|identity| self.running.remove(&identity));
        ended.map(|(_, copies)| copies).unwrap_or_default()
    }
}

/// Whether the idempotency record certainly has this response. A refusal may leave the key unused.
pub(crate) fn is_remembered(reply: &Reply) -> bool {
    matches!(
        reply.body,
        ReplyBody::Outcome(
            Outcome::Put { .. }
                | Outcome::Deleted { .. }
                | Outcome::Operated { .. }
                | Outcome::Across { .. }
                | Outcome::Txn(TxnOutcome::Done { .. })
                | Outcome::StreamTxn { txn: TxnOutcome::Done { .. }, .. }
        )
    )
}
