//! The events in memory: one ring of slots for each topic, in the order of the file.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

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
    /// The slots that differ from the file.
    unsaved: BTreeSet<usize>,
}

fn slot_of(topic: usize, number: u64) -> usize {
    topic * RING_SLOTS + (number % RING_SLOTS as u64) as usize
}

impl Rings {
    pub(super) fn new() -> Rings {
        Rings { slots: vec![None; SLOTS], next: [0; TOPICS.len()], unsaved: BTreeSet::new() }
    }

    /// Puts a numbered event into its slot, and returns that slot.
    pub(super) fn place(&mut self, event: Event) -> usize {
        let topic = event.kind.topic();
        let slot = slot_of(topic, event.number);
        self.next[topic] = self.next[topic].max(event.number.saturating_add(1));
        self.slots[slot] = Some(event);
        slot
    }

    pub(super) fn add(&mut self, event: Event) {
        let topic = event.kind.topic();
        let number = self.next[topic];
        let mut open = (number.saturating_sub(OPEN_SERIES_MAX)..number).rev().map(|at| slot_of(topic, at));
        let series = open.find(|slot| self.slots[*slot].as_mut().is_some_and(|series| series.absorb(&event)));
        let slot = series.unwrap_or_else(|| self.place(Event { number, ..event }));
        self.mark_unsaved(slot);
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
