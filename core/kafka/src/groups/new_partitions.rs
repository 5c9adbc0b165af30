//! The partitions that appear while a group subscribes to their topic: added partitions, and those of a topic that was
//! deleted and created again. The group begins them at their start, whatever its `auto.offset.reset` says.
//!
//! The [known topics](KnownTopics) are stored with the members, so the next coordinator notices the same changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::Topics;

/// The state of the keyspace's restores. A restore replaces topics too, but their offsets stay valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restores {
    /// A number that changes when a restore begins or ends.
    pub version: u64,
    /// Whether a restore has begun, and not ended.
    pub is_running: bool,
}

/// A subscribed topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct KnownTopic {
    id: u64,
    /// Number of the partitions that are older than the subscription.
    old_partitions: u32,
}

/// The topics to which a group has subscribed. It is part of the stored format, with the types of its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct KnownTopics {
    pub(super) restores: Restores,
    by_name: BTreeMap<String, KnownTopic>,
}

/// The changes of a group's topics.
#[derive(Debug, Default)]
pub(super) struct NewPartitions {
    /// The topics at the last comparison.
    pub(super) topics: Arc<Topics>,
    pub(super) known: KnownTopics,
}

impl NewPartitions {
    /// Continues from the stored topics.
    pub(super) fn resume(known: KnownTopics) -> NewPartitions {
        NewPartitions { topics: Arc::default(), known }
    }

    /// Notes the subscribed topics that are not known yet, as they were at the last comparison.
    pub(super) fn subscribe(&mut self, subscribed: &BTreeSet<String>) {
        for stream in subscribed.iter().filter_map(|name| self.topics.get(name)) {
            let topic = KnownTopic { id: stream.id, old_partitions: stream.contract.partitions };
            self.known.by_name.entry(stream.name.clone()).or_insert(topic);
        }
    }

    /// The known topics that are worth storing, if any.
    pub(super) fn worth_storing(&self, is_needed: impl Fn(&str) -> bool) -> Option<KnownTopics> {
        let mut known = self.known.clone();
        known.by_name.retain(|name, _| is_needed(name));
        (!known.by_name.is_empty()).then_some(known)
    }

    /// Compares the present topics with the known ones. Returns the name of a topic that was created again.
    pub(super) fn compare(&mut self, topics: Arc<Topics>, restores: Restores) -> Option<String> {
        if restores.is_running || restores != self.known.restores {
            self.known
                .by_name
                .retain(|name, known| topics.get(name).is_some_and(|stream| stream.id == known.id));
        }
        let mut recreated = None;
        for (name, known) in &mut self.known.by_name {
            // IDs rise. A new coordinator may have read its topics before it applied the creation of a known one.
            if let Some(stream) = topics.get(name).filter(|stream| stream.id > known.id) {
                *known = KnownTopic { id: stream.id, old_partitions: 0 };
                recreated = Some(name.clone());
            }
        }
        (self.topics, self.known.restores) = (topics, restores);
        recreated
    }

    pub(super) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.topics.has(topic, partition)
            && self
                .known
                .by_name
                .get(topic)
                .is_some_and(|known| partition.cast_unsigned() >= known.old_partitions)
    }
}
