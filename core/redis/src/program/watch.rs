//! The check of a transaction's watched keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyspace::history::has_no_version_after;
use storage::StoreError;

use super::{Context, Program};
use crate::{View, view::Fault};

/// Estimated time to search the history for a key's versions, in microseconds.
const HISTORY_US: u64 = 15;

/// The keys that one `WATCH` did not find. A missing key has no revision, so the shard's position takes its place.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AbsentKeys {
    /// The keys.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub keys: Vec<Bytes>,
    /// The shard's revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The log indexes in the client's session, by group.
    #[prost(btree_map = "uint64, uint64", tag = "3")]
    pub indexes: BTreeMap<u64, u64>,
}

/// Whether a watched key has changed. A missing key counts as changed if the history since its `WATCH` is compacted.
pub(super) fn has_failed(
    view: &mut View<'_>,
    context: Context<'_>,
    program: &Program,
) -> Result<bool, Fault> {
    let differs = program.watched.iter().any(|(key, revision)| view.revision(key) != *revision);
    view.take_fault()?;
    if differs {
        return Ok(true);
    }
    for AbsentKeys { keys, revision, .. } in &program.absent {
        for key in keys {
            view.spend(HISTORY_US * 1_000);
            view.take_fault()?;
            if has_existed(context, key, *revision).map_err(Fault::Store)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// A due key is missing for commands, but still has its row.
fn has_existed(Context { rows, group, .. }: Context<'_>, key: &[u8], since: u64) -> Result<bool, StoreError> {
    Ok(rows.meta(group, key)?.is_some() || !has_no_version_after(rows, group, key, since)?)
}
