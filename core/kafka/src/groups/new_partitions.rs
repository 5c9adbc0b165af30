//! The partitions that appear while a group subscribes to their topic: added partitions, and those of a topic that was
//! deleted and created again. The group begins them at their start, whatever its `auto.offset.reset` says.
//!
//! Only the coordinator's memory has them. The stored offsets name the added partitions of a topic in which the group
//! has committed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::Topics;

/// The state of the keyspace's restores. A restore replaces topics too, but their offsets stay valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restores {
    /// A number that changes when a restore begins or ends.
    pub version: u64,
    /// Whether a restore has begun, and not ended.
    pub is_running: bool,
}

/// A subscribed topic.
#[derive(Clone, Copy, Debug)]
struct KnownTopic {
    id: u64,
    /// Number of the partitions that are older than the subscription.
    old_partitions: u32,
}

/// The changes of a group's topics.
#[derive(Debug, Default)]
pub(super) struct NewPartitions {
    /// The topics at the last comparison.
    pub(super) topics: Arc<Topics>,
    pub(super) restores: Restores,
    known: BTreeMap<String, KnownTopic>,
}

impl NewPartitions {
    /// Compares newer topics with the last ones, of which the group has `subscribed` to some. Returns the name of a
    /// topic that was created again.
    pub(super) fn compare(
        &mut self,
        subscribed: BTreeSet<String>,
        topics: Arc<Topics>,
        restores: Restores,
    ) -> Option<String> {
        for stream in subscribed.iter().filter_map(|name| self.topics.get(name)) {
            let topic = KnownTopic { id: stream.id, old_partitions: stream.contract.partitions };
            self.known.entry(stream.name.clone()).or_insert(topic);
        }
        if restores.is_running || restores != self.restores {
            self.known.retain(|name, known| topics.get(name).is_some_and(|stream| stream.id == known.id));
        }
        let mut recreated = None;
        for (name, known) in &mut self.known {
            if let Some(stream) = topics.get(name).filter(|stream| stream.id != known.id) {
                *known = KnownTopic { id: stream.id, old_partitions: 0 };
                recreated = Some(name.clone());
            }
        }
        (self.topics, self.restores) = (topics, restores);
        recreated
    }

    pub(super) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.topics.has(topic, partition)
            && self.known.get(topic).is_some_and(|known| partition.cast_unsigned() >= known.old_partitions)
    }
}
