//! Reads the previous versions that the node's events lack.
//!
//! The node sends at most [`types::limits::WATCH_PREV_BYTES_MAX`] of them with a revision, but etcd's clients rely on
//! all. A revision changes a key once, so the previous version is the key at the revision before. As in etcd, the
//! version is absent if that revision is compacted.

use std::sync::Arc;

use etcd::watch::EventOptions;
use futures_util::future::try_join_all;
use keyspace::{
    KeyRange, Query, QueryAnswer,
    history::{KeyEvent, Revision, Version},
};
use storage::Row;
use tonic::Status;
use types::contract::Read;

use crate::{
    api::{EtcdApi, mismatch},
    call::Call,
    memory::{ANSWERS_BYTES_MAX, MemoryReservation, ReadError},
};

/// Versions that one stream reads concurrently.
const CONCURRENT_READS: usize = 8;
/// Most versions that one read of a range fetches.
const PAGE_KEYS: usize = 1_000;

/// The result of reading the missing versions.
pub(super) enum Completion {
    /// Revisions with all their previous versions, and the memory of those versions.
    Complete(Vec<Arc<Revision>>, MemoryReservation),
    /// The versions can never fit into memory. A new watch can start at the revision `next`.
    TooLarge { next: u64 },
}

/// Whether a watch needs previous versions that these changes lack.
pub(super) fn are_missing(changes: &Revision, options: EventOptions) -> bool {
    options.prev && changes.events.iter().any(|event| is_missing(event, options))
}

fn is_missing(event: &KeyEvent, options: EventOptions) -> bool {
    event.prev.is_none() && event.prev_revision > 0 && options.includes(event)
}

/// Adds the missing versions. An error ends the stream with `UNAVAILABLE`, after which clients resume their watches.
pub(super) async fn complete(
    api: EtcdApi,
    call: Call,
    revisions: Vec<Arc<Revision>>,
    options: EventOptions,
) -> Result<Completion, Status> {
    let mut room = api.buffer_memory().open(call.time_limit);
    loop {
        match try_complete(&api, &call, &revisions, options, &mut room).await {
            Ok(complete) => return Ok(Completion::Complete(complete, room)),
            Err(ReadError::NoMemory(bytes)) if bytes > ANSWERS_BYTES_MAX => {
                let last = revisions.last().expect("only revisions need memory");
                return Ok(Completion::TooLarge { next: last.revision + 1 });
            }
            Err(error) => {
                room.prepare_retry(error).await.map_err(|status| Status::unavailable(status.message()))?
            }
        }
    }
}

async fn try_complete(
    api: &EtcdApi,
    call: &Call,
    revisions: &[Arc<Revision>],
    options: EventOptions,
    room: &mut MemoryReservation,
) -> Result<Vec<Arc<Revision>>, ReadError> {
    let (mut complete, mut keys, mut bytes) = (Vec::new(), 0, 0);
    for changes in revisions {
        let mut events = changes.events.clone();
        let mut missing: Vec<_> = events.iter_mut().filter(|event| is_missing(event, options)).collect();
        missing.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let (mut rest, mut are_neighbours) = (&mut missing[..], true);
        while !rest.is_empty() {
            let mut versions = Vec::new();
            if are_neighbours && rest.len() > CONCURRENT_READS {
                let page: Vec<&[u8]> = rest.iter().take(PAGE_KEYS).map(|event| &event.key[..]).collect();
                versions = read_neighbours(api, call, &page, changes.revision - 1).await;
                are_neighbours = versions.len() > CONCURRENT_READS;
            }
            if versions.is_empty() {
                let batch = rest.iter().take(CONCURRENT_READS);
                let reads: Vec<_> =
                    batch.map(|event| read(api, call, &event.key, changes.revision - 1)).collect();
                versions = try_join_all(reads).await?;
            }
            let batch;
            (batch, rest) = rest.split_at_mut(versions.len());
            for (event, version) in batch.iter_mut().zip(versions) {
                bytes += version.as_ref().map_or(0, |version| event.key.len() + version.value.len());
                event.prev = version;
            }
            keys += batch.len();
            room.fit(keys, bytes)?;
        }
        complete.push(Arc::new(Revision::of(changes.revision, events)));
    }
    Ok(complete)
}

/// The versions of the leading keys that were neighbours at this revision, as those of a deleted range were. After a
/// failure there are none, and [`read`] finds its cause.
async fn read_neighbours(api: &EtcdApi, call: &Call, keys: &[&[u8]], revision: u64) -> Vec<Option<Version>> {
    let [first, .., last] = keys else { return Vec::new() };
    let range = KeyRange { start: first.to_vec(), end: Some([last, &[0][..]].concat()) };
    let query =
        Box::new(Query::Range { range, limit: keys.len() as u32, keys_only: false, descending: false });
    let mut call = call.clone();
    call.options.read = Some(Read::Eventual);
    let Ok((QueryAnswer::Range { items, .. }, _)) = api.query(&call, Query::At { revision, query }).await
    else {
        return Vec::new();
    };
    let wanted = items.into_iter().zip(keys).take_while(|(item, key)| item.key == **key);
    wanted.map(|(item, _)| Some(version_of(item.row))).collect()
}

fn version_of(Row { create_revision, mod_revision, version, lease, value }: Row) -> Version {
    Version { create_revision, mod_revision, version, lease, value: value.into() }
}

/// The version of a key that existed at this revision; `None` if the revision is compacted.
async fn read(api: &EtcdApi, call: &Call, key: &[u8], revision: u64) -> Result<Option<Version>, Status> {
    let mut call = call.clone();
    // At a node without a replica, the first read may reach a replica that is behind the watch.
    for level in [Read::Eventual, Read::Strong] {
        call.options.read = Some(level);
        let query = Query::At { revision, query: Box::new(Query::Get { key: key.to_vec() }) };
        match api.query(&call, query).await?.0 {
            QueryAnswer::Get { row: Some(row), .. } => return Ok(Some(version_of(row))),
            QueryAnswer::NotReadable(history) if revision < history.floor => return Ok(None),
            _ => {}
        }
    }
    Err(mismatch())
}
