//! Keeps the order in which keys with leases were created. It decides the holders and waiters of locks and elections.
//!
//! A queue is a directory that has keys with leases, with its subdirectories. Keys of one transaction get one revision,
//! and would all hold the lock. Each transaction therefore takes only the next place of each queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cli_support::failure::Failure;
use etcd::pb::mvccpb::KeyValue;
use futures_util::future::try_join_all;

use super::{
    copy::{PassError, refused_by_source},
    pages::{Keys, Pages, READS_AT_ONCE, detached, read_key},
    report::{Report, some_names},
    target::{TARGET, Target},
};
use crate::etcd_client::{Etcd, failed};

/// Most keys of a queue that is none of etcd's own locks. Each place costs a transaction.
const QUEUE_KEYS_MAX: usize = 256;
/// Most bytes of missing keys that are held until their creation. Further keys are read again.
const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A key in a queue.
#[derive(Clone)]
struct Waiter {
    key: Bytes,
    lease: i64,
    /// The revisions of its creation, in etcd and in the keyspace.
    created: i64,
    copy_created: Option<i64>,
    original: Option<Box<KeyValue>>,
}

/// The queues that a pass has found.
#[derive(Default)]
pub struct Queues {
    by_directory: BTreeMap<Vec<u8>, Vec<Waiter>>,
    /// Directories with a key that is named after its lease, as etcd's own locks name their keys.
    locks: BTreeSet<Vec<u8>>,
    /// Directories with `read/` or `write/`.
    shared_locks: BTreeSet<Vec<u8>>,
    missing_bytes: usize,
}

impl Queues {
    pub fn add(&mut self, original: &KeyValue, copy: Option<&KeyValue>) {
        let end = original.key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        let (directory, name) = original.key.split_at(end);
        if end > 0 && original.lease != 0 && name == format!("{:x}", original.lease).as_bytes() {
            self.locks.insert(directory.to_vec());
        }
        // The readers and writers of etcd's `RWMutex` wait for each other.
        let parent = directory.strip_suffix(b"read/").or(directory.strip_suffix(b"write/"));
        self.shared_locks.extend(parent.map(<[u8]>::to_vec));
        if copy.is_none() {
            self.missing_bytes += size_of::<KeyValue>() + original.key.len() + original.value.len();
        }
        let is_held = copy.is_none() && self.missing_bytes <= HELD_BYTES_MAX;
        self.by_directory.entry(parent.unwrap_or(directory).to_vec()).or_default().push(Waiter {
            // A slice would keep its whole page in memory.
            key: Bytes::copy_from_slice(&original.key),
            lease: original.lease,
            created: original.create_revision,
            copy_created: copy.map(|copy| copy.create_revision),
            original: is_held.then(|| Box::new(detached(original))),
        });
    }

    /// Creates the keys that are missing or out of order, and returns their number.
    pub async fn write(
        mut self,
        source: &Etcd,
        to: &Etcd,
        target: &mut Target,
        keys: &Keys,
        revision: i64,
        report: &Report,
    ) -> Result<u64, PassError> {
        self.add_keys_without_leases(source, to, keys, revision).await?;
        let creations = self.creations(report);
        let leases = creations.iter().map(|(_, waiter)| waiter.lease).filter(|lease| *lease != 0);
        target.leases.grant(&leases.collect()).await?;
        // The last waiter goes first, so that no waiter is at the front meanwhile.
        for (_, waiter) in creations.iter().rev().filter(|(_, waiter)| waiter.copy_created.is_some()) {
            target.delete(waiter.key.clone()).await?;
        }
        let mut last_round = None;
        for some in creations.chunks(READS_AT_ONCE) {
            let reads = try_join_all(some.iter().map(|(_, waiter)| async move {
                match waiter.original.as_deref() {
                    Some(held) => Ok(Some(held.clone())),
                    None => read_key(source, &waiter.key, revision).await,
                }
            }));
            for ((round, _), found) in some.iter().zip(reads.await.map_err(refused_by_source)?) {
                if last_round.replace(round) != Some(round) {
                    target.flush().await?;
                }
                let missing = || {
                    Failure::error("etcd no longer has a key that it listed at the same revision").next(
                        "check that its members are consistent, and run the command again with --resume",
                    )
                };
                target.put(found.ok_or_else(missing)?).await?;
            }
        }
        target.flush().await?;
        Ok(creations.len() as u64)
    }

    /// A lock counts every key below its name as a waiter.
    async fn add_keys_without_leases(
        &mut self,
        source: &Etcd,
        to: &Etcd,
        keys: &Keys,
        revision: i64,
    ) -> Result<(), PassError> {
        let mut locks = Vec::from_iter(self.locks.iter().cloned());
        locks.dedup_by(|inner, outer| inner.starts_with(outer));
        for lock in locks {
            let range = if keys.start.starts_with(&lock) { keys.clone() } else { Keys::of_prefix(&lock) };
            let (mut originals, mut copies) = (Pages::of(source, &range, revision), Pages::of(to, &range, 0));
            while let Some(original) = originals.peek().await.map_err(refused_by_source)? {
                if original.lease == 0 {
                    let copy =
                        copies.seek(&original.key).await.map_err(|refused| failed(TARGET, &refused))?;
                    self.add(original, copy.as_ref());
                }
                originals.take();
            }
        }
        Ok(())
    }

    /// The keys to create, each with its round. A queue keeps its longest beginning that is in order.
    fn creations(mut self, report: &Report) -> Vec<(usize, Waiter)> {
        let (mut creations, mut unordered) = (Vec::new(), Vec::new());
        while let Some((directory, mut queue)) = self.by_directory.pop_first() {
            let nested = self.by_directory.iter().take_while(|(inner, _)| inner.starts_with(&directory));
            let sizes = Vec::from_iter(nested.map(|(_, waiters)| waiters.len()));
            let is_lock = self.locks.contains(&directory) || self.shared_locks.contains(&directory);
            if is_lock || queue.len() + sizes.iter().sum::<usize>() <= QUEUE_KEYS_MAX {
                let inner = std::iter::from_fn(|| self.by_directory.pop_first()).take(sizes.len());
                queue.extend(inner.flat_map(|(_, waiters)| waiters));
            } else {
                unordered.push(directory);
                if queue.len() > QUEUE_KEYS_MAX {
                    creations.extend(
                        queue.into_iter().filter(|key| key.copy_created.is_none()).map(|key| (0, key)),
                    );
                    continue;
                }
            }
            queue.sort_by_key(|waiter| waiter.created);
            // The newest creation of the earlier places, in the keyspace.
            let (mut floor, mut round) = (0, 0);
            for place in
                queue.chunk_by(|one, next| one.created == next.created || one.lease | next.lease == 0)
            {
                let kept = move |waiter: &Waiter| waiter.copy_created.filter(|created| *created > floor);
                for waiter in place.iter().filter(|waiter| kept(waiter).is_none()) {
                    creations.push((round, waiter.clone()));
                }
                floor = place.iter().map(|waiter| kept(waiter).unwrap_or(i64::MAX)).fold(floor, i64::max);
                round += usize::from(floor == i64::MAX);
            }
        }
        if !unordered.is_empty() {
            let names = some_names(unordered);
            report.omit(format!(
                "over {QUEUE_KEYS_MAX} keys with leases lose their order of creation in {names}"
            ));
        }
        creations.sort_by_key(|(round, _)| *round);
        creations
    }
}
