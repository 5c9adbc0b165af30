//! The timeline's file. It has a fixed length, and slots are overwritten in place, so a full disk still takes events.
//!
//! A slot is one line of 512 bytes: a hash in 16 hexadecimal digits, then a space, the event in JSON or `null`, and
//! padding. The hash is XXH3 of the rest of the line, with the slot's index as the seed. A torn write thus harms only
//! its own slot.

use std::sync::Arc;

use storage::{DiskError, File, Files};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    event::Event,
    rings::{Rings, SLOTS},
};
use crate::disk::EVENTS_FILE;

pub(super) const SLOT_BYTES: usize = 512;
const HASH_BYTES: usize = 16;
/// Free space without which the file is not created, so that it takes no space that the node needs for its start.
const FREE_BYTES_MIN: u64 = 16 * 1024 * 1024;

pub(super) struct EventFile {
    files: Arc<dyn Files>,
    /// A missing file is created. A file that cannot be opened is left for the next start, since it may be intact.
    file: Result<Arc<dyn File>, DiskError>,
}

impl EventFile {
    /// Returns the file, its events, and the number of its unreadable slots. The next save repairs these slots.
    pub(super) fn load(files: Arc<dyn Files>) -> (EventFile, Rings, usize) {
        let (mut rings, mut damaged) = (Rings::new(), 0);
        let file = match files.open(EVENTS_FILE) {
            Ok(file) => file,
            Err(error) => return (EventFile { files, file: Err(error) }, rings, 0),
        };
        let mut line = [0; SLOT_BYTES];
        for slot in 0..SLOTS {
            match file.read_at((slot * SLOT_BYTES) as u64, &mut line).ok().and_then(|()| decode(slot, &line))
            {
                Some(Some(event)) => rings.place(event),
                Some(None) => {}
                None => {
                    damaged += 1;
                    rings.mark_unsaved(slot);
                }
            }
        }
        (EventFile { files, file: Ok(file) }, rings, damaged)
    }

    /// Writes these slots durably.
    pub(super) fn write(&mut self, slots: &[(usize, Option<Event>)]) -> Result<(), DiskError> {
        if matches!(self.file, Err(DiskError::NotFound(_))) {
            self.file = Ok(create(&*self.files)?);
        }
        let file = self.file.clone()?;
        for (slot, event) in slots {
            file.write_at((slot * SLOT_BYTES) as u64, &encode(*slot, event.clone()))?;
        }
        file.sync()
    }
}

/// Creates the file under another name first, so that a short file is always a damaged file.
fn create(files: &dyn Files) -> Result<Arc<dyn File>, DiskError> {
    if files.free_bytes()? < FREE_BYTES_MIN {
        return Err(DiskError::NoSpace);
    }
    let unfinished = format!("{EVENTS_FILE}.tmp");
    let file = files.create(&unfinished)?;
    file.write_at(0, &Vec::from_iter((0..SLOTS).map(|slot| encode(slot, None))).concat())?;
    file.sync()?;
    files.rename(&unfinished, EVENTS_FILE)?;
    files.open(EVENTS_FILE)
}

fn hash(slot: usize, body: &[u8]) -> String {
    format!("{:016x}", xxh3_64_with_seed(body, slot as u64))
}

/// Encodes a slot. An event with long names keeps those that fit.
fn encode(slot: usize, mut event: Option<Event>) -> Vec<u8> {
    let mut body = [b' '; SLOT_BYTES - HASH_BYTES];
    let [_, json @ .., end] = &mut body;
    *end = b'\n';
    while serde_json::to_writer(&mut json[..], &event).is_err() {
        json.fill(b' ');
        event = event.and_then(|mut event| {
            event.keyspaces.pop()?;
            event.shard_bits.truncate(event.keyspaces.len());
            Some(Event { has_more: true, ..event })
        });
    }
    [hash(slot, &body).as_bytes(), &body].concat()
}

/// `None` if the slot is damaged.
fn decode(slot: usize, line: &[u8; SLOT_BYTES]) -> Option<Option<Event>> {
    let (stored, body) = line.split_at(HASH_BYTES);
    (stored == hash(slot, body).as_bytes()).then(|| serde_json::from_slice(body.trim_ascii()).ok())?
}
