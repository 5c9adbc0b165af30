//! Applies a [`ProgramEntry`]. All changes are checked against the rows before the first is written.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use storage::{CarriedRow, ReadRows, Row, RowMeta, StoreError};
use types::GroupId;
use types::limits::{PAGE_BYTES_MAX, VALUE_BYTES_MAX};

use super::{Change, ProgramEntry, Splice};
use crate::keys::{bounds::Bounds, history, leased::refuse_leased};
use crate::outcome::{Outcome, conflict, txn::TxnOutcome};
use crate::rows::quota;
use crate::rows::records::{Records, next_row};
use crate::rows::redis::{
    self, JournalWrite, KeyRecord, PageId, STRING_PART_BYTES, ShardNumber, StringSplit, Writer, page_key,
    record, string_journal, string_part,
};
use crate::rows::validation::validate_key;

/// The rows that an entry replaces and writes.
#[derive(Default)]
struct Plan {
    /// Sorted once all changes are added.
    keys: Vec<(Bytes, KeyChange)>,
    pages: BTreeMap<PageId, PageChange>,
    /// The parts of split strings that no change has met yet.
    parts: BTreeMap<PageId, Vec<u8>>,
    journals: BTreeMap<u64, JournalWrite>,
    shown: Option<ShardNumber>,
    annotation: Option<Bytes>,
}

struct KeyChange {
    old: Option<RowMeta>,
    old_record: KeyRecord,
    new: Option<Row>,
    new_record: KeyRecord,
}

struct PageChange {
    old: Option<RowMeta>,
    new: Option<Vec<u8>>,
}

pub(crate) fn run(
    records: &mut Records<'_>,
    entry: ProgramEntry,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    // The leader has computed the changes from the rows before that index. At another index, the rows may differ.
    if entry.index != bounds.position.index {
        return Ok(conflict(records.state, None));
    }
    let mut plan = Plan { keys: Vec::with_capacity(entry.changes.len()), ..Plan::default() };
    let mut replaced = entry.replaced.iter().peekable();
    for (position, change) in entry.changes.into_iter().enumerate() {
        let carried = replaced.next_if(|(of, _)| *of == position).map(|(_, row)| row);
        if !plan.add(records.rows, records.group, records.state.revision + 1, change, carried)? {
            return Ok(conflict(records.state, None));
        }
    }
    for (page, part) in std::mem::take(&mut plan.parts) {
        if plan.pages.insert(page, PageChange { old: None, new: Some(part) }).is_some() {
            return Ok(conflict(records.state, None));
        }
    }
    plan.keys.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    if plan.keys.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Ok(conflict(records.state, None));
    }
    // The deletion of a missing key is no change, and must not take a revision.
    plan.keys.retain(|(_, change)| change.old.is_some() || change.new.is_some());
    let leased = plan.keys.iter().filter_map(|(key, change)| Some((&key[..], change.new.as_ref()?.lease?)));
    if let Some(refused) = refuse_leased(records, bounds, leased)? {
        return Ok(Outcome::Lease(refused));
    }
    if let Some(refused) = bounds.refuse(records.state, plan.bytes_after(records.state.bytes)) {
        return Ok(refused);
    }
    let mut writer = Writer::new(records)?;
    let Some(dropped) = plan.dropped(writer.totals.collections_end) else {
        return Ok(conflict(writer.state, None));
    };
    writer.totals.shown = writer.totals.shown.or(plan.shown);
    writer.now_ms = writer.totals.shown.and(bounds.clock_ms);
    plan.write(&mut writer)?;
    dropped.into_iter().try_for_each(|collection| writer.drop_collection(collection))?;
    writer.finish()?;
    Ok(Outcome::Txn(TxnOutcome::Done {
        revision: records.state.revision,
        succeeded: true,
        results: Vec::new(),
    }))
}

impl Plan {
    /// Adds a change, and returns whether it fits the rows and the other changes of pages.
    fn add(
        &mut self,
        rows: &dyn ReadRows,
        group: GroupId,
        revision: u64,
        change: Change,
        carried: Option<CarriedRow<'_>>,
    ) -> Result<bool, StoreError> {
        let (key, put, new_record) = match change {
            Change::Put { key, value, lease, record } => (key, Some((value, lease)), record),
            Change::Delete { key } => (key, None, KeyRecord::default()),
            Change::SplicePage { page, splices } => {
                let key = page_key(page);
                // The second lookup is cheaper than a hash of the page.
                let row = rows.get(group, &key)?;
                let old = rows.meta(group, &key)?;
                let before = self.parts.remove(&page).or(row.map(|row| row.value));
                let new = spliced(&before.unwrap_or_default(), &splices);
                return Ok(new.is_some() && self.pages.insert(page, PageChange { old, new }).is_none());
            }
            Change::Journal(append) => {
                let write = append.plan(rows, group)?;
                return Ok(
                    write.is_some_and(|write| self.journals.insert(append.collection, write).is_none())
                );
            }
            Change::SplitString(split) => return self.split(rows, group, split),
            Change::Annotate(annotation) => return Ok(self.annotation.replace(annotation).is_none()),
            Change::ShowRecords(number) => {
                self.shown = Some(number);
                return Ok(number.shard < number.shards && u16::try_from(number.shards).is_ok());
            }
            Change::DeletePage { page } => {
                let old = rows.meta(group, &page_key(page))?;
                return Ok(self.pages.insert(page, PageChange { old, new: None }).is_none());
            }
        };
        if validate_key(&key).is_err() || new_record.fields.is_some() && new_record.collection.is_none() {
            return Ok(false);
        }
        let old = match carried {
            Some(row) => rows.meta_carried(group, &key, row)?,
            None => rows.meta(group, &key)?,
        };
        let old_record = if old.is_some() { record(rows, group, &key)? } else { KeyRecord::default() };
        let mut new = None;
        if let Some((value, lease)) = put {
            let value = match value {
                Some(value) => Some(Vec::from(value)),
                None => rows.get(group, &key)?.map(|row| row.value),
            };
            let Some(value) = value.filter(|value| value.len() <= VALUE_BYTES_MAX) else { return Ok(false) };
            new = Some(next_row(old, revision, lease, value));
        }
        self.keys.push((key, KeyChange { old, old_record, new, new_record }));
        Ok(true)
    }

    /// Adds the parts and the journal of a key's value, and returns whether the key exists and the collection is new.
    fn split(&mut self, rows: &dyn ReadRows, group: GroupId, split: StringSplit) -> Result<bool, StoreError> {
        let StringSplit { key, collection, overwrites } = split;
        if validate_key(&key).is_err() || collection < redis::totals(rows, group)?.collections_end {
            return Ok(false);
        }
        let Some(Row { value, .. }) = rows.get(group, &key)? else { return Ok(false) };
        let parts = value.chunks(STRING_PART_BYTES).enumerate();
        self.parts.extend(parts.map(|(index, part)| (string_part(collection, index), part.to_vec())));
        let Some(overwrites) = overwrites else { return Ok(true) };
        // The planted overwrites keep their length and have no bytes.
        types::planted!(let overwrites = match types::Planted::SplitOmitsChange.is_planted() {
            true => vec![0; overwrites.len()].into(),
            false => overwrites,
        });
        let mut journal = string_journal(&value);
        journal.extend_from_slice(&overwrites);
        Ok(self.journals.insert(collection, JournalWrite::first(0, journal)).is_none())
    }

    /// The size of the group after the changes. Pages of dropped collections count until they are removed.
    fn bytes_after(&self, mut bytes: u64) -> u64 {
        for (key, KeyChange { old, new, .. }) in &self.keys {
            bytes += new.as_ref().map_or(0, |new| quota::of_key(key, new.value.len() as u64));
            bytes -= old.map_or(0, |old| quota::of_key(key, old.value_bytes));
        }
        for PageChange { old, new } in self.pages.values() {
            bytes += new.as_ref().map_or(0, |new| new.len() as u64);
            bytes -= old.map_or(0, |old| old.value_bytes);
        }
        bytes
    }

    /// The collections that are left without a key. `None` if a key would get a collection that another key has, or
    /// that was dropped. Collections from `first_new` on are new.
    fn dropped(&self, first_new: u64) -> Option<BTreeSet<u64>> {
        let released = self.keys.iter().filter_map(|(_, change)| change.old_record.collection);
        let new = self.collections().filter(|collection| *collection >= first_new);
        let mut free: BTreeSet<u64> = released.chain(new).collect();
        self.named().all(|collection| free.remove(&collection)).then_some(free)
    }

    /// The collections that changed keys have afterwards.
    fn named(&self) -> impl Iterator<Item = u64> {
        self.keys.iter().filter_map(|(_, change)| change.new_record.collection)
    }

    fn collections(&self) -> impl Iterator<Item = u64> {
        self.named().chain(self.pages.keys().map(|page| page.collection))
    }

    fn write(self, writer: &mut Writer<'_>) -> Result<(), StoreError> {
        let end = self.collections().max().map_or(0, |last| last.saturating_add(1));
        writer.totals.collections_end = writer.totals.collections_end.max(end);
        writer.state.revision += u64::from(!self.keys.is_empty() || self.annotation.is_some());
        if let Some(annotation) = &self.annotation {
            history::record_annotation(&mut writer.records(), annotation);
        }
        let mut leases = BTreeSet::new();
        for (key, KeyChange { old, old_record, new, new_record }) in self.keys {
            let meta = writer.records().write(&key, old, new);
            writer.records().rebind(&key, old, meta)?;
            leases.extend(old.and_then(|old| old.lease));
            // The history reads the old record when the key is written, so the record changes afterwards.
            if old_record != new_record {
                writer.set_record(&key, old_record, new_record)?;
            }
        }
        for (page, PageChange { old, new }) in self.pages {
            writer.set_page(&page_key(page), old, new);
        }
        for (collection, write) in self.journals {
            writer.write_journal(collection, write)?;
        }
        writer.records().end_unused_leases(leases)
    }
}

/// A page after these splices. `None` if they are out of order or beyond the page, or if the result is too long.
fn spliced(old: &[u8], splices: &[Splice]) -> Option<Vec<u8>> {
    let inserted: usize = splices.iter().map(|splice| splice.inserted.len()).sum();
    let removed: usize = splices.iter().map(|splice| splice.removed as usize).sum();
    let length = (old.len() + inserted).checked_sub(removed).filter(|length| *length <= PAGE_BYTES_MAX)?;
    let mut new = Vec::with_capacity(length);
    let mut from = 0;
    for Splice { at, removed, inserted } in splices {
        new.extend_from_slice(old.get(from..*at as usize)?);
        new.extend_from_slice(inserted);
        from = *at as usize + *removed as usize;
    }
    new.extend_from_slice(old.get(from..)?);
    Some(new)
}
