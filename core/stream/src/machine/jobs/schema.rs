//! The stored format of queues. Their keys are in the [schema](crate::machine::schema) of streams.

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    ByState,
    machine::schema::{Place, TimerId},
};

/// The jobs of a shared group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// A reset assigns a new ID, so later entries can remove the old spans.
    pub id: u64,
    pub group: u64,
    pub place: Place,
    /// The offsets from here on were never taken. A lower offset is finished unless a span has it.
    pub next: u64,
    /// Number of offsets in spans.
    pub counts: ByState,
    /// Lower bounds for the first turns, so that no scan passes the deleted rows before them.
    pub due_ms: ByState,
    /// Lower tokens are from before a reset, a restore or a recovery, and may have stood for other records.
    pub first_token: u64,
    /// Number of unfinished offsets that retention or a trim has removed.
    pub removed: u64,
    pub has_workers: bool,
    /// Offset and token of the last job that has run alone, because its last attempt followed an ended lease.
    pub suspect: Option<(u64, u64)>,
    pub timer: Option<TimerId>,
    #[serde(skip_serializing_if = "QueueTail::is_empty", deserialize_with = "QueueTail::or_empty")]
    pub tail: QueueTail,
}

/// The fields that only the sixth set of rules fills. A row ends before them while they are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTail {
    /// The oldest and the newest [arrival](super::arrivals), or the only one. Those between them are rows.
    pub arrivals: Vec<Turn>,
    /// All spans below this offset are dead. It is 0 in a queue without dead jobs.
    pub living_from: u64,
}

impl QueueTail {
    fn is_empty(&self) -> bool {
        *self == QueueTail::default()
    }

    fn or_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<QueueTail, D::Error> {
        Ok(QueueTail::deserialize(deserializer).unwrap_or_default())
    }
}

/// The time at which the jobs of a span or an arrival are due, with their end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    pub due_ms: u64,
    pub end: u64,
    pub take_id: Option<u64>,
}
