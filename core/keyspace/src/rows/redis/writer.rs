//! Writes records and pages, and keeps the expiry index, the dropped collections and the totals in step with them.

use storage::{GroupState, RowMeta, StoreError, WriteRows};
use types::GroupId;

use super::deadline_leases::{IndexValue, deadline_lease_key, ttl_ms};
use super::layout::{DueKey, Totals, dropped_key, expiry_key, key_of_record, record, totals, totals_key};
use super::{Deadline, KeyRecord, PageId};
use crate::rows::{clock, records::Records};

/// The rows of a group while an entry changes records and pages. [`Writer::finish`] stores the totals.
pub(crate) struct Writer<'a> {
    pub rows: &'a mut dyn WriteRows,
    pub group: GroupId,
    pub state: &'a mut GroupState,
    pub totals: Totals,
    /// The shard's clock, if new deadlines record their time to live.
    pub now_ms: Option<u64>,
    stored: Totals,
}

impl<'a> Writer<'a> {
    pub fn new(records: &'a mut Records<'_>) -> Result<Writer<'a>, StoreError> {
        let Records { rows, group, state } = records.reborrow();
        let totals = totals(rows, group)?;
        Ok(Writer { rows, group, state, totals, now_ms: None, stored: totals })
    }

    pub fn records(&mut self) -> Records<'_> {
        Records { rows: self.rows, group: self.group, state: self.state }
    }

    pub fn finish(mut self) -> Result<(), StoreError> {
        if self.totals == self.stored { Ok(()) } else { self.put(&totals_key(), self.totals.encode()) }
    }

    pub fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<(), StoreError> {
        self.records().put(key, value)
    }

    pub fn delete(&mut self, key: &[u8]) -> Result<bool, StoreError> {
        self.records().delete(key)
    }

    /// Replaces the record of a key. The caller drops a collection that no key has any more.
    pub fn set_record(&mut self, key: &[u8], old: KeyRecord, new: KeyRecord) -> Result<(), StoreError> {
        let [old_ms, new_ms] = [old, new].map(|record| record.deadline.map(|deadline| deadline.clock_ms));
        if old_ms != new_ms {
            if let Some(clock_ms) = old_ms {
                let index_key = expiry_key(clock_ms, key);
                let row = self.rows.get(self.group, &index_key)?;
                self.records().replace(&index_key, row.as_ref().map(RowMeta::of), None);
                if let Some(id) = row.and_then(|row| IndexValue::decode(&row.value).id) {
                    self.delete(&deadline_lease_key(id, key))?;
                }
                self.totals.deadlines -= 1;
            }
            if let Some(clock_ms) = new_ms {
                let now_ms = self.now_ms.map(|now_ms| clock::of_deadlines(self.rows, self.group, now_ms));
                let ttl_ms = now_ms.transpose()?.map(|now_ms| ttl_ms(clock_ms, now_ms));
                self.records().replace(
                    &expiry_key(clock_ms, key),
                    None,
                    Some(IndexValue { ttl_ms, id: None }.encode()),
                );
                self.totals.deadlines += 1;
            }
        }
        if old.fields != new.fields {
            let index_key = |check| {
                let DueKey { clock_ms, key } = DueKey::of_fields(key, check);
                expiry_key(clock_ms, &key)
            };
            if let Some(check) = old.fields {
                self.delete(&index_key(check))?;
                self.totals.expiring_hashes -= 1;
            }
            if let Some(check) = new.fields {
                self.put(&index_key(check), Vec::new())?;
                self.totals.expiring_hashes += 1;
            }
        }
        self.totals.collections += u64::from(new.collection.is_some());
        self.totals.collections -= u64::from(old.collection.is_some());
        let key = key_of_record(key);
        let stored = if old == KeyRecord::default() { None } else { self.rows.meta(self.group, &key)? };
        let value = (new != KeyRecord::default()).then(|| new.encode());
        self.records().replace(&key, stored, value);
        Ok(())
    }

    /// Replaces or removes a page, whose row is `old`.
    pub fn set_page(&mut self, key: &[u8], old: Option<RowMeta>, new: Option<Vec<u8>>) {
        self.totals.page_bytes += new.as_ref().map_or(0, |bytes| bytes.len() as u64);
        self.totals.page_bytes -= old.map_or(0, |old| old.value_bytes);
        self.records().replace(key, old, new);
    }

    /// Queues a collection for the removal of its pages.
    pub fn drop_collection(&mut self, collection: u64) -> Result<(), StoreError> {
        self.retire_journal(collection)?;
        let position = self.totals.first_dropped + self.totals.dropped;
        self.totals.dropped += 1;
        self.put_dropped(position, PageId { collection, number: 0 })
    }

    pub fn put_dropped(&mut self, position: u64, next: PageId) -> Result<(), StoreError> {
        self.put(&dropped_key(position), [next.collection, next.number].map(u64::to_le_bytes).concat())
    }

    /// Reduces the record of a key to some of its parts.
    fn keep(&mut self, key: &[u8], old: KeyRecord, kept: KeptParts) -> Result<(), StoreError> {
        let collection = old.collection.filter(|_| kept.collection);
        let deadline = old.deadline.filter(|_| kept.deadline);
        let fields = old.fields.filter(|_| kept.collection);
        self.set_record(key, old, KeyRecord { collection, deadline, fields })?;
        if kept.collection || types::has_bug!(types::Planted::PutKeepsPages.is_planted()) {
            return Ok(());
        }
        old.collection.map_or(Ok(()), |collection| self.drop_collection(collection))
    }
}

/// The parts of a key's record that outlive a write of another command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeptParts {
    /// The write keeps the value, and so the pages.
    pub collection: bool,
    /// The write keeps the lease, and so the deadline.
    pub deadline: bool,
}

/// Writes the kept parts of a key's record again, after the entry has written the key.
pub(crate) fn keep_record(records: &mut Records<'_>, key: &[u8], kept: KeptParts) -> Result<(), StoreError> {
    let old = record(records.rows, records.group, key)?;
    if old == KeyRecord::default() {
        return Ok(());
    }
    let mut writer = Writer::new(records)?;
    writer.keep(key, old, kept)?;
    writer.finish()
}

/// Gives a key a deadline, after the entry has replaced the key's value.
pub(crate) fn set_deadline(
    records: &mut Records<'_>,
    key: &[u8],
    deadline: Deadline,
) -> Result<(), StoreError> {
    let old = record(records.rows, records.group, key)?;
    let mut writer = Writer::new(records)?;
    writer.keep(key, old, KeptParts::default())?;
    writer.set_record(
        key,
        KeyRecord::default(),
        KeyRecord { deadline: Some(deadline), ..KeyRecord::default() },
    )?;
    writer.finish()
}

/// Drops the records that changed keys had before the entry, except for those that [`keep_record`] has handled.
/// `revision` is the entry's first revision.
pub(crate) fn drop_records(
    records: &mut Records<'_>,
    keys: &[(Vec<u8>, KeyRecord)],
    revision: u64,
) -> Result<(), StoreError> {
    if keys.is_empty() {
        return Ok(());
    }
    let mut writer = Writer::new(records)?;
    for (key, old) in keys {
        let row = writer.rows.meta(writer.group, &key_of_record(key))?;
        // A record with a revision of this entry was written again on purpose.
        if row.is_some_and(|row| row.mod_revision < revision) {
            writer.keep(key, *old, KeptParts::default())?;
        }
    }
    writer.finish()
}
