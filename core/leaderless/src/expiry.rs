//! Keys with a time to live.
//!
//! Guarantee G-EXPIRY: a key with a time to live is deleted once that time is over, and stays deleted. The exception is
//! a key that was set again, or given another time to live, by a writer that had not seen the deletion.
//!
//! The expiry time is part of the value ([`Value::expires`]), so that replicas agree on it. The replica that accepted
//! the time to live deletes the key when the time is up by its own clock. The deletion is a change like any client's,
//! and reaches all other replicas. If they have not received it [`PATIENCE_MS`] later by their clocks, they delete the
//! key themselves: the first replica may be down, and clocks differ. Reads return the key until the deletion is
//! durable. Otherwise a session could see the key again at another replica.
//!
//! A replica that has just started may have missed a later time to live. It deletes no key until it has caught up with
//! its peers, or until [`CATCH_UP_MS`] have passed.
//!
//! Not promised: that a key lives its whole time where the clock of another replica is ahead by more than
//! [`PATIENCE_MS`]. A node therefore corrects its clock by the majority's before it passes the time to a replica.

use types::{clock::Dot, rows::LeaderlessRow};
use values::{Body, Value};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    floors::FloorRows,
    parts::Head,
    rows::{ReplicaFailure, Rows},
    state::State,
};

/// Extra wait before a replica removes a key whose time to live another replica accepted, in milliseconds.
pub(crate) const PATIENCE_MS: u64 = 1_000;
/// Longest wait of a replica for its peers' changes before its first deletion of an expired key, in milliseconds.
pub(crate) const CATCH_UP_MS: u64 = 3_000;
/// Maximum number of expired keys that are deleted in one batch.
const KEYS_AT_ONCE: usize = 128;

/// Metadata of a value that a replica stores separately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ValueMetadata {
    /// Number of siblings beyond the first.
    pub siblings: u64,
    /// Whether the row holds only expiry metadata or floors, for a key that does not exist.
    pub is_bare: bool,
    /// Row in the expiry index: the row's key, and its content (the actor that set the time to live, then the key).
    pub expiry: Option<(Vec<u8>, Vec<u8>)>,
    /// Rows in the index of spent floors.
    pub floors: FloorRows,
}

impl ValueMetadata {
    /// Metadata of a key's value, or of a part of it. `head` is the value's head if it is kept in parts.
    pub fn of(key: &[u8], value: &Value, head: Option<&Head>) -> ValueMetadata {
        let siblings = match value.body() {
            Body::Siblings(siblings) => siblings.len().saturating_sub(1) as u64,
            _ => 0,
        };
        let expiry = value.next_end().map(|(at_ms, Dot { actor, .. })| {
            // Hash the key, because a key may already be as long as a row's key can be.
            let print = xxh3_128(key).to_be_bytes();
            let row = [&[LeaderlessRow::Expiry as u8][..], &at_ms.to_be_bytes(), &print].concat();
            (row, [&actor.to_be_bytes()[..], key].concat())
        });
        let is_bare = head.map_or(value.is_empty() && !value.is_gone(), |head| !head.has_content());
        ValueMetadata { siblings, is_bare, expiry, floors: FloorRows::of(key, value) }
    }
}

/// A batch of expired keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExpiredKeys {
    pub keys: Vec<Vec<u8>>,
    /// The row to continue from; `None` after the last.
    pub next: Option<Vec<u8>>,
}

impl State {
    /// Keys that this replica must delete now, starting at row `from`. Keys whose values are ahead of the changes that
    /// the replica has seen are skipped: they cannot be changed yet.
    pub fn over<R: Rows>(
        &self,
        rows: &R,
        now_ms: u64,
        from: Option<&[u8]>,
    ) -> Result<ExpiredKeys, ReplicaFailure<R::Error>> {
        let ExpiredKeys { mut keys, mut next } = ExpiredKeys::default();
        let row = |at_ms: u64| [&[LeaderlessRow::Expiry as u8][..], &at_ms.to_be_bytes()].concat();
        let end = row(now_ms.saturating_add(1));
        let patient = row(now_ms.saturating_sub(PATIENCE_MS));
        let mut visit = |row: &[u8], stored: &[u8]| {
            if let Some((actor, key)) = stored.split_first_chunk::<8>()
                && (self.actor == Some(u64::from_be_bytes(*actor)) || row < &patient[..])
            {
                keys.push(key.to_vec());
            }
            if keys.len() == KEYS_AT_ONCE {
                next = Some([row, &[0]].concat());
            }
            next.is_none()
        };
        rows.range(from.unwrap_or(&[LeaderlessRow::Expiry as u8]), Some(&end), &mut visit)
            .map_err(ReplicaFailure::Rows)?;
        if !self.after.is_empty() {
            let mut here = Vec::new();
            for key in keys {
                if !self.is_ahead(rows, &key)? {
                    here.push(key);
                }
            }
            keys = here;
        }
        Ok(ExpiredKeys { keys, next })
    }
}
