//! The events in memory: one ring of slots for each topic, in the order of the file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use types::GroupId;

use super::event::{Event, TOPICS};

/// Number of events that a node keeps of each topic.
pub(super) const RING_SLOTS: usize = 256;
/// Number of slots in all rings.
pub(super) const SLOTS: usize = TOPICS.len() * RING_SLOTS;
/// Number of a topic's newest events that a new event may continue. Each leader in a cluster has its own series.
const OPEN_SERIES_MAX: u64 = 2 * types::limits::NODES_MAX as u64;

/// The events of one topic that newer events have replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedEvents {
    /// Name of the topic.
    pub topic: String,
    /// Number of the events.
    pub count: u64,
    /// Time of the oldest remaining event, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

#[derive(Debug)]
pub(super) struct Rings {
    slots: Vec<Option<Event>>,
    /// The number of each topic's next event.
    next: [u64; TOPICS.len()],
    /// For each topic, the number of the last event of each group that has had one recently.
    latest: [BTreeMap<GroupId, u64>; TOPICS.len()],
    /// The slots that differ from the file.
    unsaved: BTreeSet<usize>,
}

fn slot_of(topic: usize, number: u64) -> usize {
    topic * RING_SLOTS + (number % RING_SLOTS as u64) as usize
}

impl Rings {
    pub(super) fn new() -> Rings {
        Rings {
            slots: vec![None; SLOTS],
            next: [0; TOPICS.len()],
            latest: Default::default(),
            unsaved: BTreeSet::new(),
        }
    }

    /// Puts a numbered event into its slot.
    pub(super) fn place(&mut self, event: Event) {
        let topic = event.kind.topic();
        let slot = slot_of(topic, event.number);
        self.next[topic] = self.next[topic].max(event.number.saturating_add(1));
        self.slots[slot] = Some(event);
    }

    /// Adds an event of these groups. It joins no series from before their last events, so each group's events stay in
    /// order.
    pub(super) fn add(&mut self, event: Event, groups: &[GroupId]) {
        let topic = event.kind.topic();
        let next = self.next[topic];
        let oldest_open = next.saturating_sub(OPEN_SERIES_MAX);
        let first = groups
            .iter()
            .filter_map(|group| self.latest[topic].get(group).copied())
            .fold(oldest_open, u64::max);
        let series = (first..next).rev().find(|number| {
            self.slots[slot_of(topic, *number)].as_mut().is_some_and(|series| series.absorb(&event))
        });
        let number = series.unwrap_or(next);
        if series.is_none() {
            self.place(Event { number, ..event });
            self.latest[topic].retain(|_, latest| *latest > oldest_open);
        }
        self.latest[topic].extend(groups.iter().map(|group| (*group, number)));
        self.mark_unsaved(slot_of(topic, number));
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &Event> {
        self.slots.iter().flatten()
    }

    pub(super) fn dropped(&self) -> impl Iterator<Item = DroppedEvents> {
        TOPICS.into_iter().zip(self.slots.chunks(RING_SLOTS)).filter_map(|(topic, ring)| {
            let oldest = ring.iter().flatten().min_by_key(|event| event.number)?;
            let (count, until_ms) = (oldest.number, oldest.last_ms);
            (count > 0).then(|| DroppedEvents { topic: topic.to_owned(), count, until_ms })
        })
    }

    pub(super) fn is_saved(&self) -> bool {
        self.unsaved.is_empty()
    }

    pub(super) fn mark_unsaved(&mut self, slot: usize) {
        self.unsaved.insert(slot);
    }

    pub(super) fn take_unsaved(&mut self) -> Vec<(usize, Option<Event>)> {
        std::mem::take(&mut self.unsaved).into_iter().map(|slot| (slot, self.slots[slot].clone())).collect()
    }
}
