//! The positions of a connection's consumer, which must not carry over into a topic that was deleted and created again.
//!
//! Clients keep their position although the topic's ID changes, and the new topic has the same leader epoch. Only a
//! reset moves them back. A fetch of the new topic at the old position therefore gets `OFFSET_OUT_OF_RANGE`, and the
//! reset finds the partition's start, also with `auto.offset.reset=latest`.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use kafka::groups::Restores;
use stream::{FetchedBatches, Stream, batch::Header};
use xxhash_rust::xxh3::xxh3_64;

/// Most partitions that a connection remembers: as many as a share session has, in about 2 MiB.
const POSITIONS_MAX: usize = 16_384;

/// A partition. A hash stands for the topic's name.
type Place = (u64, i32);

/// The last successful fetch of a partition.
struct Position {
    stream: u64,
    restores: Restores,
    /// The requested offset, and the offset after the response. The consumer continues at one of them.
    offsets: [u64; 2],
    /// Whether the consumer was told to reset this position.
    is_refused: bool,
}

/// The positions of one connection.
#[derive(Default)]
pub(super) struct Positions(Mutex<BTreeMap<Place, Position>>);

impl Positions {
    /// Notes the response to a fetch at this offset.
    pub(super) fn note(
        &self,
        topic: &str,
        partition: i32,
        offset: u64,
        fetched: &FetchedBatches,
        restores: Restores,
    ) {
        let last = fetched.batches.last().and_then(|batch| Header::parse(batch).ok());
        let offsets = [offset, last.map_or(offset, |header| header.end())];
        let mut all = self.all();
        all.insert(
            place(topic, partition),
            Position { stream: fetched.id, restores, offsets, is_refused: false },
        );
        if all.len() > POSITIONS_MAX {
            all.pop_first();
        }
    }

    /// Whether a fetch must be refused, since its offset belongs to a deleted topic. It is refused only once: a consumer
    /// that insists has chosen the offset. A restore also replaces topics, but their offsets stay valid.
    pub(super) fn refuse(&self, stream: &Stream, partition: i32, offset: u64, restores: Restores) -> bool {
        let mut all = self.all();
        let Some(last) = all.get_mut(&place(&stream.name, partition)) else { return false };
        let is_recreated = last.stream < stream.id && last.restores == restores && !restores.is_running;
        let is_refused = is_recreated && !last.is_refused && offset > 0 && last.offsets.contains(&offset);
        last.is_refused |= is_refused;
        is_refused
    }

    /// Whether this request for a partition's offset is the reset after a [refusal](Positions::refuse).
    pub(super) fn take_reset(&self, topic: &str, partition: i32) -> bool {
        let (mut all, at) = (self.all(), place(topic, partition));
        all.get(&at).is_some_and(|last| last.is_refused) && all.remove(&at).is_some()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<Place, Position>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn place(topic: &str, partition: i32) -> Place {
    (xxh3_64(topic.as_bytes()), partition)
}
