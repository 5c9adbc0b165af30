//! The record of one idempotency key: its command's fingerprint, and the outcome in as many rows as it needs.

use storage::{GroupState, ReadRows, StoreError, WriteRows, rows::RECORD_BYTES_MAX};
use stream::Change;
use types::{GroupId, rows::RaftRow};
use xxhash_rust::xxh3::xxh3_128;

use super::{IdempotencyTable, damaged, summary::KeyKind};
use crate::{
    Command, Effect, IdempotencyKey, LeaseCommand, Outcome,
    codec::{decode_outcome, encode_command},
    records, restore,
};

const FINGERPRINT_BYTES: usize = 16;
/// Space for an outcome in the first row, besides the fingerprint. Only a full row is followed by chunks.
const FIRST_BYTES_MAX: usize = RECORD_BYTES_MAX - FINGERPRINT_BYTES;

/// The digest by which a repeated command is recognized.
pub(super) type Fingerprint = [u8; FINGERPRINT_BYTES];

pub(super) fn fingerprint(command: &Command) -> Fingerprint {
    // The ranges are not a part of the client's request, and its grants may change before a retry.
    if let Command::Lease(LeaseCommand::RevokeWithin { id, .. }) = *command {
        return fingerprint(&Command::Lease(LeaseCommand::Revoke { id }));
    }
    // Neither is the route, which changes when the stream gets more partitions.
    if let Command::Stream(stream::Command { change: Change::AppendRouted { stream, records, .. }, .. }) =
        command
    {
        let append = Change::Append { stream: stream.clone(), records: records.clone() };
        return fingerprint(&Command::Stream(append.into()));
    }
    xxh3_128(&encode_command(command)).to_le_bytes()
}

/// The stored record of a key.
pub(super) struct KeyRecord {
    pub fingerprint: Fingerprint,
    /// The encoded outcome.
    pub outcome: Vec<u8>,
    /// The group's revision when the record was written.
    pub revision: u64,
}

impl KeyRecord {
    /// The effect of another command under the record's key; `None` if the command runs.
    pub fn effect_of(
        &self,
        rows: &dyn ReadRows,
        group: GroupId,
        command: &Command,
        fingerprint: Fingerprint,
    ) -> Result<Option<Effect>, StoreError> {
        let is_same = self.fingerprint == fingerprint;
        if self.is_undone(rows, group, is_same.then_some(command))? && !restore::is_running(rows, group)? {
            return Ok(None);
        }
        if !is_same {
            return Ok(Some(Effect::KeyReused));
        }
        types::mark!("dedup_hit");
        Ok(Some(Effect::Done { outcome: self.decode(group)?, deduplicated: true }))
    }

    pub fn decode(&self, group: GroupId) -> Result<Outcome, StoreError> {
        decode_outcome(&self.outcome).map_err(|error| damaged(group, error))
    }
}

pub(super) fn find(rows: &dyn ReadRows, group: GroupId, key: &[u8]) -> Result<Option<KeyRecord>, StoreError> {
    let Some(row) = rows.get(group, &RaftRow::IdempotencyKey.key(&[key]))? else { return Ok(None) };
    let parts = row.value.split_first_chunk();
    let (fingerprint, outcome) = parts.ok_or_else(|| damaged(group, "it has no fingerprint"))?;
    let mut outcome = outcome.to_vec();
    if outcome.len() == FIRST_BYTES_MAX {
        rows.scan(group, &chunk_key(key, 0), Some(&chunk_key(key, u16::MAX)), &mut |_, chunk| {
            outcome.extend(chunk.value);
            true
        })?;
    }
    Ok(Some(KeyRecord { fingerprint: *fingerprint, outcome, revision: row.create_revision }))
}

/// The effect of a command whose idempotency key is remembered; `None` if the key is not.
pub(crate) fn repetition(
    rows: &dyn ReadRows,
    group: GroupId,
    key: &IdempotencyKey,
    command: &Command,
) -> Result<Option<Effect>, StoreError> {
    let Some(record) = find(rows, group, key.as_bytes())? else { return Ok(None) };
    record.effect_of(rows, group, command, fingerprint(command))
}

impl IdempotencyTable<'_> {
    /// Writes the record of a key that has none.
    pub(super) fn insert_outcome(&mut self, key: &[u8], fingerprint: Fingerprint, outcome: &[u8]) {
        let (first, rest) = outcome.split_at(outcome.len().min(FIRST_BYTES_MAX));
        self.insert(&RaftRow::IdempotencyKey.key(&[key]), [&fingerprint[..], first].concat());
        for (number, chunk) in (0_u16..).zip(rest.chunks(RECORD_BYTES_MAX)) {
            self.insert(&chunk_key(key, number), chunk.to_vec());
        }
    }

    /// Removes a key's record, unless it was written after this revision. Returns whether it did.
    pub(super) fn remove_outcome(&mut self, key: &[u8], revision: u64) -> Result<bool, StoreError> {
        let row_key = RaftRow::IdempotencyKey.key(&[key]);
        let first = self.rows.meta(self.group, &row_key)?;
        let Some(first) = first.filter(|first| first.create_revision <= revision) else { return Ok(false) };
        records::replace(self.rows, self.group, self.state, &row_key, Some(first), None);
        if first.value_bytes == RECORD_BYTES_MAX as u64 {
            let mut chunks = Vec::new();
            let (start, end) = (chunk_key(key, 0), chunk_key(key, u16::MAX));
            self.rows.scan_meta(self.group, &start, Some(&end), &mut |chunk, meta| {
                chunks.push((chunk.to_vec(), meta));
                true
            })?;
            for (chunk, meta) in chunks {
                records::replace(self.rows, self.group, self.state, &chunk, Some(meta), None);
            }
        }
        Ok(true)
    }
}

/// Makes the keys that were used after an index match no command. A retry then neither runs again nor gets the
/// remembered outcome.
pub(crate) fn withhold_after(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    index: u64,
) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    for queue in KeyKind::ALL.map(KeyKind::row) {
        let start = queue.key(&[&(index + 1).to_be_bytes()]);
        rows.scan_meta(group, &start, Some(&queue.end()), &mut |row_key, _| {
            keys.extend(row_key.get(start.len()..).map(|key| RaftRow::IdempotencyKey.key(&[key])));
            true
        })?;
    }
    for key in keys {
        if let Some(mut record) = rows.get(group, &key)? {
            record.value.iter_mut().take(FINGERPRINT_BYTES).for_each(|byte| *byte = 0);
            records::put(rows, group, state, &key, record.value)?;
        }
    }
    Ok(())
}

/// Key of a further piece of an outcome that exceeds the first row. The length before the idempotency key separates
/// the pieces of one key from those of all others.
fn chunk_key(key: &[u8], number: u16) -> Vec<u8> {
    RaftRow::OutcomeChunk.key(&[&[key.len() as u8], key, &number.to_be_bytes()])
}
