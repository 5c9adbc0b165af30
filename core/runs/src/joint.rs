//! Lets the steps with users' writes share a transaction. Each was planned alone, so they must have no key in common.

use std::collections::BTreeSet;

use keyspace::{Keys, PutLease, PutValue, TxnOp};
use stream::TxnPart;

use crate::draft::Changes;

/// The keys that a step's transaction compares or changes, with those of its run.
pub(crate) struct Footprint {
    pub keys: BTreeSet<Vec<u8>>,
    /// The size of the user's part, in bytes.
    pub user_bytes: usize,
}

impl Footprint {
    /// Returns `None` unless the user's part has only single keys that are all near: another shard, a lease or a stream
    /// could be unavailable, and would then stop the other runs.
    pub fn of(changes: &Changes, is_near: impl Fn(&[u8]) -> bool) -> Option<Footprint> {
        let (txn, _) = changes.user.as_ref().filter(|(_, streams)| *streams == TxnPart::default())?;
        let (mut named, mut user_bytes) = (Vec::new(), 0);
        for compare in &txn.compares {
            let Keys::One(key) = &compare.keys else { return None };
            named.push(key);
        }
        for op in &txn.then {
            named.push(match op {
                TxnOp::Put { lease: PutLease::Given(Some(_)), .. } => return None,
                TxnOp::Put { key, value: PutValue::Given(value), prev: false, .. } => {
                    user_bytes += value.len();
                    key
                }
                TxnOp::Increment { key, .. } | TxnOp::Delete { keys: Keys::One(key), prev: false } => key,
                _ => return None,
            });
        }
        if !named.iter().all(|key| is_near(key.as_slice())) {
            return None;
        }
        user_bytes += named.iter().map(|key| key.len()).sum::<usize>();
        let mut keys: BTreeSet<Vec<u8>> = named.into_iter().cloned().collect();
        keys.extend(changes.named_keys().cloned());
        Some(Footprint { keys, user_bytes })
    }
}
