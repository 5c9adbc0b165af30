//! The keys of the history's rows, and the removal of its oldest rows. `keyspace::history` gives the rows their meaning.

use types::{GroupId, limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use crate::{RowMeta, StoreError, WriteRows, rows::row_hash};

/// A position among a group's events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventId {
    /// The revision.
    pub revision: u64,
    /// The number within the revision.
    pub number: u32,
}

impl EventId {
    /// The position after all events of a revision.
    pub fn after(revision: u64) -> EventId {
        EventId { revision: revision.saturating_add(1), number: 0 }
    }

    /// The position of the event with this key.
    pub fn of_key(key: &[u8]) -> Option<EventId> {
        let (revision, number) = RaftRow::Event.suffix(key)?.split_first_chunk()?;
        let number = u32::from_be_bytes(number.try_into().ok()?);
        Some(EventId { revision: u64::from_be_bytes(*revision), number })
    }

    pub(crate) fn key(self) -> Vec<u8> {
        event_key(self.revision, self.number)
    }
}

/// Key of the event with this number in a revision.
pub fn event_key(revision: u64, number: u32) -> Vec<u8> {
    RaftRow::Event.key(&[&revision.to_be_bytes(), &number.to_be_bytes()])
}

/// Key of one version of a key.
pub fn version_key(key: &[u8], mod_revision: u64) -> Vec<u8> {
    let mut bytes = versions_from(key);
    bytes.extend_from_slice(&[0, 0]);
    bytes.extend_from_slice(&mod_revision.to_be_bytes());
    bytes
}

/// First possible key of a version of this key or a later one.
pub fn versions_from(key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(RESERVED_KEY_PREFIX.len() + 1 + key.len() + 10);
    bytes.extend_from_slice(&RESERVED_KEY_PREFIX);
    bytes.push(RaftRow::Version as u8);
    for part in key.split_inclusive(|byte| *byte == 0) {
        bytes.extend_from_slice(part);
        if part.ends_with(&[0]) {
            bytes.push(0xff);
        }
    }
    bytes
}

/// The previous revision and the key in an event's value; `None` if it has another format.
pub fn split_event(value: &[u8]) -> Option<(u64, &[u8])> {
    let (before, key) = value.split_first_chunk::<8>()?;
    Some((u64::from_le_bytes(*before), key))
}

/// The key of the version that an event has replaced, if there was one.
pub(crate) fn replaced_by(event: &[u8]) -> Option<Vec<u8>> {
    split_event(event).filter(|(before, _)| *before > 0).map(|(before, key)| version_key(key, before))
}

/// The error for records that contradict each other: the state is damaged.
pub fn corrupt(group: GroupId, reason: impl Into<String>) -> StoreError {
    StoreError::Corrupt { file: format!("history of group {group}"), reason: reason.into() }
}

pub(crate) fn missing_version(group: GroupId) -> StoreError {
    corrupt(group, "a version that was replaced is missing")
}

/// [`WriteRows::remove_events`] by single deletions.
pub(crate) fn delete_events(
    rows: &mut (impl WriteRows + ?Sized),
    group: GroupId,
    (start, end): (EventId, EventId),
) -> Result<u128, StoreError> {
    let (mut events, mut hash) = (Vec::new(), 0_u128);
    rows.scan(group, &start.key(), Some(&end.key()), &mut |key, event| {
        events.push((key.to_vec(), event));
        true
    })?;
    for (key, event) in events {
        if let Some(key) = replaced_by(&event.value) {
            let version = rows.meta_written(group, &key, event.mod_revision)?;
            hash = hash.wrapping_add(row_hash(&key, &version.ok_or_else(|| missing_version(group))?));
            rows.delete(group, &key);
        }
        hash = hash.wrapping_add(row_hash(&key, &RowMeta::of(&event)));
        rows.delete(group, &key);
    }
    Ok(hash)
}
