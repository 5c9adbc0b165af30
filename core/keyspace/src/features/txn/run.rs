//! Runs a transaction: evaluates its compares, runs its operations, then writes the changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use storage::{ReadRows, Row, RowMeta, StoreError};
use types::{GroupId, LeaseId};

use super::staged::{Change, StagedRows, TxnAbort};
use super::{Compare, Keys, PutLease, PutValue, Relation, Target, Txn, TxnOp};
use crate::keys::{bounds::Bounds, leased::refuse_leased};
use crate::outcome::txn::{TxnOutcome, TxnRefusal, TxnResult};
use crate::outcome::{Outcome, codec::encode_outcome, lease::LeaseOutcome, step::CompareResult};
use crate::rows::records::{Records, next_row};
use crate::rows::redis::{self, KeptParts};
use crate::rows::{clock, digest::RangeDigest, item::Item, quota, range::KeyRange};

/// Applies a transaction of the log. `state` gets a new revision if anything changed. A transaction that would
/// exceed `bounds` has no effect.
pub(super) fn apply(records: &mut Records<'_>, txn: &Txn, bounds: Bounds<'_>) -> Result<Outcome, StoreError> {
    let revision = records.state.revision + 1;
    let mut staged =
        StagedRows::new(records.rows, records.group, bounds.sees_paged_values).with_limits(bounds.limits);
    let (succeeded, results) = match run(&mut staged, revision, txn) {
        Ok(done) => done,
        Err(TxnAbort::Refused(refusal)) => return Ok(refusal.at(records.state.revision)),
        Err(TxnAbort::NoLease(id)) => {
            return Ok(Outcome::Lease(LeaseOutcome::NotFound { revision: records.state.revision, id }));
        }
        Err(TxnAbort::Store(error)) => return Err(error),
    };
    let (mut changes, mut deadlines) = staged.into_changes();
    // The staged rows show deadlines as leases. A stored row has no such lease, and its key gets the deadline below.
    let mut deadline_leases = BTreeMap::new();
    for (key, row) in changes.iter_mut().filter_map(|(key, change)| Some((key, change.new.as_mut()?))) {
        if let Some(id) = row.lease
            && deadlines.add(records.rows, records.group, key, id)?
        {
            row.lease = None;
            deadline_leases.insert(key.clone(), id);
        }
    }
    let changed = changes.values().any(|change| change.old.is_some() || change.new.is_some());
    let after = if changed { revision } else { records.state.revision };
    let done = Outcome::Txn(TxnOutcome::Done { revision: after, succeeded, results });
    // All refusals come before the first write, since no write can be undone. Their order decides the outcome of stored
    // entries.
    if bounds.outcome_bytes_max.is_some_and(|max| encode_outcome(&done).len() > max) {
        return Ok(TxnRefusal::OutcomeTooLarge.at(records.state.revision));
    }
    let superseded = changes.values().filter_map(|change| Some(change.old?.value_bytes));
    if superseded.sum::<u64>() > bounds.limits.superseded_bytes() {
        return Ok(TxnRefusal::SupersedesTooMuch.at(records.state.revision));
    }
    let leased = changes.iter().filter_map(|(key, change)| {
        let bound = change.old.and_then(|old| old.lease);
        let lease = change.new.as_ref()?.lease.filter(|lease| bound != Some(*lease))?;
        Some((key.as_slice(), lease))
    });
    if let Some(refused) =
        refuse_leased(records, bounds, leased)?.or(deadlines.refuse(records.state.revision))
    {
        return Ok(Outcome::Lease(refused));
    }
    if let Some(refused) = bounds.refuse(records.state, bytes_after(records.state.bytes, &changes)) {
        return Ok(refused);
    }
    let mut bound = BTreeSet::new();
    for (key, change) in changes {
        if change.old.is_none() && change.new.is_none() {
            continue;
        }
        records.state.revision = revision;
        let new = records.write(&key, change.old, change.new);
        if let Some(&id) = deadline_leases.get(&key) {
            deadlines.write(records, (&key, id), change.kept.collection)?;
        } else if let Some(ttl_ms) = change.ttl_ms {
            // The leader stamps every entry that sets a deadline, so unlike a rewind's default, this one decides
            // nothing.
            let now_ms = clock::of_deadlines(records.rows, records.group, bounds.clock_ms.unwrap_or(0))?;
            // The stamp is rounded down, so one more millisecond keeps the key for its whole time.
            let clock_ms = now_ms.saturating_add(ttl_ms).saturating_add(1);
            let wall_ms = bounds.now.wall_ms.saturating_add(ttl_ms);
            redis::set_deadline(records, &key, redis::Deadline { clock_ms, wall_ms })?;
        } else if change.kept != KeptParts::default() {
            redis::keep_record(records, &key, change.kept)?;
        }
        records.rebind(&key, change.old, new)?;
        bound.extend(change.old.and_then(|old| old.lease));
    }
    // This comes last, since a later key of the transaction may be bound to a lease that an earlier key has left.
    records.end_unused_leases(bound)?;
    Ok(done)
}

/// Size of all keys and values after the changes, in bytes.
fn bytes_after(bytes: u64, changes: &BTreeMap<Vec<u8>, Change>) -> u64 {
    let added = changes
        .iter()
        .filter_map(|(key, change)| Some(quota::of_key(key, change.new.as_ref()?.value.len() as u64)));
    let removed =
        changes.iter().filter_map(|(key, change)| Some(quota::of_key(key, change.old?.value_bytes)));
    (bytes + added.sum::<u64>()).saturating_sub(removed.sum())
}

/// Answers a transaction that only reads. A query always [sees paged values](crate::Terms::sees_paged_values).
pub(crate) fn read(
    rows: &dyn ReadRows,
    group: GroupId,
    txn: &Txn,
    sees_paged_values: bool,
) -> Result<TxnOutcome, StoreError> {
    let revision = rows.state(group).revision;
    match run(&mut StagedRows::new(rows, group, sees_paged_values), revision + 1, txn) {
        Ok((succeeded, results)) => Ok(TxnOutcome::Done { revision, succeeded, results }),
        Err(TxnAbort::Refused(refusal)) => Ok(TxnOutcome::Refused { revision, refusal }),
        Err(TxnAbort::NoLease(id)) => unreachable!("a transaction that only reads names lease {id}"),
        Err(TxnAbort::Store(error)) => Err(error),
    }
}

/// Evaluates a shard's share of the compares of a transaction, up to the first that fails in any case.
pub(crate) fn compare_each(
    rows: &dyn ReadRows,
    group: GroupId,
    compares: &[Compare],
    sees_paged_values: bool,
) -> Result<Vec<CompareResult>, StoreError> {
    let mut staged = StagedRows::new(rows, group, sees_paged_values);
    let mut results = Vec::new();
    for compare in compares {
        let result = match (&compare.target, &compare.keys) {
            (&Target::Digest(given), Keys::Range(range)) => {
                digest_of(&mut staged, range).map(|found| CompareResult::Share { found, given })
            }
            _ => compare_holds(&mut staged, compare).map(|holds| {
                holds.map_or_else(|| CompareResult::Empty(meta_holds(compare, None)), CompareResult::Holds)
            }),
        };
        results.push(match result {
            Ok(result) => result,
            Err(TxnAbort::Refused(refusal)) => CompareResult::Refused(refusal.at(rows.state(group).revision)),
            Err(TxnAbort::NoLease(id)) => unreachable!("a compare needs lease {id}"),
            Err(TxnAbort::Store(error)) => return Err(error),
        });
        if results.last().is_some_and(CompareResult::has_failed) {
            break;
        }
    }
    Ok(results)
}

fn run(staged: &mut StagedRows<'_>, revision: u64, txn: &Txn) -> Result<(bool, Vec<TxnResult>), TxnAbort> {
    let mut decisions = VecDeque::new();
    decide(staged, txn, &mut decisions)?;
    check_puts(staged, txn, &mut decisions.iter().copied())?;
    let taken = Run { staged, revision, decisions }.txn(txn)?;
    Ok(taken)
}

/// Evaluates the compares of a transaction, and of the nested ones in the branch that will run, in the order in
/// which they will run.
fn decide(staged: &mut StagedRows<'_>, txn: &Txn, decisions: &mut VecDeque<bool>) -> Result<(), TxnAbort> {
    let mut holds = true;
    for compare in &txn.compares {
        holds = holds && compare_holds(staged, compare)?.unwrap_or_else(|| meta_holds(compare, None));
    }
    decisions.push_back(holds);
    for op in if holds { &txn.then } else { &txn.otherwise } {
        if let TxnOp::Txn(nested) = op {
            decide(staged, nested, decisions)?;
        }
    }
    Ok(())
}

/// Checks the requirements of all puts that will run before any operation runs, as etcd does. So a missing
/// requirement is reported before other errors.
fn check_puts(
    staged: &mut StagedRows<'_>,
    txn: &Txn,
    decisions: &mut impl Iterator<Item = bool>,
) -> Result<(), TxnAbort> {
    let holds = decisions.next().expect("every transaction that runs was decided");
    for op in if holds { &txn.then } else { &txn.otherwise } {
        match op {
            TxnOp::Put { key, value, lease, .. } => {
                let keeps = *value == PutValue::Keep || *lease == PutLease::Keep;
                if keeps && staged.meta(key)?.is_none() {
                    return Err(TxnAbort::Refused(TxnRefusal::KeyNotFound { key: key.clone() }));
                }
                if let PutLease::Given(Some(id)) = lease
                    && !staged.has_lease(key, *id)?
                {
                    return Err(TxnAbort::NoLease(*id));
                }
            }
            TxnOp::Txn(nested) => check_puts(staged, nested, decisions)?,
            _ => {}
        }
    }
    Ok(())
}

/// Whether a compare holds; `None` for a range without keys.
fn compare_holds(staged: &mut StagedRows<'_>, compare: &Compare) -> Result<Option<bool>, TxnAbort> {
    let range = match &compare.keys {
        Keys::One(key) => {
            let meta = staged.meta(key)?;
            return one_holds(staged, compare, key, meta).map(Some);
        }
        Keys::Range(range) => range,
    };
    if let Target::Digest(given) = compare.target {
        return Ok(Some(digest_of(staged, range)? == given));
    }
    let mut found = Vec::new();
    // The scan borrows the staged rows, so values are read after it.
    let by_value = matches!(compare.target, Target::Value(_) | Target::Number(_));
    let mut any = false;
    let mut holds = true;
    staged.scan(range, &mut |key, meta| {
        any = true;
        if by_value {
            found.push((key.to_vec(), meta));
        } else {
            holds = meta_holds(compare, Some(meta));
        }
        holds
    })?;

    for (key, meta) in found {
        if !one_holds(staged, compare, &key, Some(meta))? {
            return Ok(Some(false));
        }
    }
    Ok(any.then_some(holds))
}

fn digest_of(staged: &mut StagedRows<'_>, range: &KeyRange) -> Result<RangeDigest, TxnAbort> {
    let mut digest = RangeDigest::default();
    staged.scan(range, &mut |key, meta| {
        digest = digest + RangeDigest::of_key(key, meta.mod_revision);
        true
    })?;
    Ok(digest)
}

fn one_holds(
    staged: &mut StagedRows<'_>,
    compare: &Compare,
    key: &[u8],
    meta: Option<RowMeta>,
) -> Result<bool, TxnAbort> {
    match (&compare.target, meta) {
        (Target::Value(value), Some(_)) => {
            let found = staged.compared_value(key, value.len())?;
            Ok(found.is_some_and(|found| relates(compare.relation, &found, value)))
        }
        (Target::Number(given), Some(_)) => Ok(relates(compare.relation, &number_at(staged, key)?, given)),
        (_, meta) => Ok(meta_holds(compare, meta)),
    }
}

/// Whether a compare holds by a key's metadata. A compare of the value is evaluated as for a missing key.
fn meta_holds(compare: &Compare, meta: Option<RowMeta>) -> bool {
    let (found, given) = match compare.target {
        Target::Version(version) => (meta.map_or(0, |meta| meta.version), version),
        Target::CreateRevision(revision) => (meta.map_or(0, |meta| meta.create_revision), revision),
        Target::ModRevision(revision) => (meta.map_or(0, |meta| meta.mod_revision), revision),
        Target::Lease(lease) => (meta.and_then(|meta| meta.lease).map_or(0, |lease| lease.0), lease),
        Target::Value(_) | Target::Digest(_) => return false,
        Target::UnusedIdempotencyKey | Target::Members(_) | Target::Boundary => return true,
        Target::Number(given) => return relates(compare.relation, &0, &given),
    };
    relates(compare.relation, &found, &given)
}

fn relates<T: Ord>(relation: Relation, found: &T, given: &T) -> bool {
    match relation {
        Relation::Equal => found == given,
        Relation::NotEqual => found != given,
        Relation::Greater => found > given,
        Relation::Less => found < given,
    }
}

/// Operations being run.
struct Run<'a, 'b> {
    staged: &'a mut StagedRows<'b>,
    /// The revision of all changes.
    revision: u64,
    decisions: VecDeque<bool>,
}

impl Run<'_, '_> {
    fn txn(&mut self, txn: &Txn) -> Result<(bool, Vec<TxnResult>), TxnAbort> {
        let succeeded = self.decisions.pop_front().expect("every transaction that runs was decided");
        let ops = if succeeded { &txn.then } else { &txn.otherwise };
        let results: Result<Vec<TxnResult>, TxnAbort> = ops.iter().map(|op| self.op(op)).collect();
        Ok((succeeded, results?))
    }

    fn op(&mut self, op: &TxnOp) -> Result<TxnResult, TxnAbort> {
        match op {
            TxnOp::Put { key, value, lease, prev } => self.put(key, value, *lease, *prev),
            TxnOp::Increment { key, by } => {
                let value = self.sum(key, *by)?;
                let lease = self.staged.meta(key)?.and_then(|old| old.lease);
                let kept = KeptParts { collection: false, deadline: true };
                let (create_revision, version) =
                    self.set(key, value.to_string().into_bytes(), lease, kept)?;
                Ok(TxnResult::Increment { value, create_revision, version })
            }
            TxnOp::Get { key } => Ok(TxnResult::Get { row: self.staged.get(key)? }),
            TxnOp::Range { range, limit, keys_only, count, at } => {
                let page = RangeResult::new(*limit, *count);
                let page = match at {
                    None => self.range(range, page, *keys_only)?,
                    Some(revision) => self.range_at(*revision, range, page, *keys_only)?,
                };
                let RangeResult { items, next, seen, .. } = page;
                Ok(TxnResult::Range { items, next, count: count.then_some(seen) })
            }
            TxnOp::Delete { keys, prev } => self.delete(keys, *prev),
            TxnOp::Txn(txn) => {
                let (succeeded, results) = self.txn(txn)?;
                Ok(TxnResult::Txn { succeeded, results })
            }
        }
    }

    fn put(
        &mut self,
        key: &[u8],
        value: &PutValue,
        lease: PutLease,
        prev: bool,
    ) -> Result<TxnResult, TxnAbort> {
        let old = self.staged.meta(key)?;
        let deadline = lease == PutLease::Keep || (lease == PutLease::KeepIfAny && old.is_some());
        let kept = KeptParts { collection: *value == PutValue::Keep, deadline };
        // The key existed before the first operation, and validation makes sure that no operation removes it.
        if kept != KeptParts::default() && old.is_none() {
            return Err(TxnAbort::Refused(TxnRefusal::KeyNotFound { key: key.to_vec() }));
        }
        // A kept value with a journal is written whole, and loses its pages. A hash with expiring fields keeps its
        // head, since only its pages have their deadlines.
        let head = if kept.collection { self.staged.head_with_expiring_fields(key)? } else { None };
        let collection = kept.collection && (head.is_some() || !self.staged.has_journal(key)?);
        let kept = KeptParts { collection, ..kept };
        let reads = prev || *value == PutValue::Keep;
        let before = if reads { self.staged.get(key)? } else { None };
        let value = match value {
            PutValue::Given(value) => value.clone(),
            PutValue::Keep => {
                head.or_else(|| before.as_ref().map(|row| row.value.clone())).unwrap_or_default()
            }
        };
        let bound = match lease {
            PutLease::Given(lease) => lease,
            PutLease::Keep | PutLease::KeepIfAny => old.and_then(|old| old.lease),
            PutLease::Ttl(_) => None,
        };
        let (create_revision, version) = self.set(key, value, bound, kept)?;
        if let PutLease::Ttl(ttl_ms) = lease {
            self.staged.expire(key, ttl_ms);
        }
        Ok(TxnResult::Put { create_revision, version, prev: before.filter(|_| prev) })
    }

    fn set(
        &mut self,
        key: &[u8],
        value: Vec<u8>,
        lease: Option<LeaseId>,
        kept: KeptParts,
    ) -> Result<(u64, u64), TxnAbort> {
        let row = next_row(self.staged.meta(key)?, self.revision, lease, value);
        let Row { create_revision, version, .. } = row;
        self.staged.set(key, Some(row), kept)?;
        Ok((create_revision, version))
    }

    fn sum(&mut self, key: &[u8], by: i64) -> Result<i64, TxnAbort> {
        let sum = number_at(self.staged, key)?.checked_add(by);
        sum.ok_or_else(|| TxnAbort::Refused(TxnRefusal::Overflow { key: key.to_vec() }))
    }

    fn range(
        &mut self,
        range: &KeyRange,
        mut page: RangeResult,
        keys_only: bool,
    ) -> Result<RangeResult, TxnAbort> {
        let mut found = Vec::new();
        self.staged
            .scan(range, &mut |key, meta| page.see(key, found.len(), || found.push((key.to_vec(), meta))))?;
        for (key, meta) in found {
            page.items.push(if keys_only {
                self.staged.item_without_value(key, meta, None)?
            } else {
                let row = self.staged.get(&key)?.expect("the scan found it, and nothing ran since");
                Item { value_bytes: meta.value_bytes, ..Item::of(key, row) }
            });
        }
        Ok(page)
    }

    fn range_at(
        &mut self,
        revision: u64,
        range: &KeyRange,
        mut page: RangeResult,
        keys_only: bool,
    ) -> Result<RangeResult, TxnAbort> {
        let mut found = Vec::new();
        self.staged.scan_at(revision, range, page.keys_max(), &mut |key, meta, (record, written)| {
            page.see(key, found.len(), || found.push((key.to_vec(), meta, record.to_vec(), written)))
        })?;
        for (key, meta, record, written) in found {
            let meta = self.staged.show(meta, (&record, written))?;
            page.items.push(if keys_only {
                self.staged.item_without_value(key, meta, Some((&record, written)))?
            } else {
                let row = self.staged.load(&key, meta, (&record, written))?;
                Item { value_bytes: meta.value_bytes, ..Item::of(key, row) }
            });
        }
        Ok(page)
    }

    fn delete(&mut self, keys: &Keys, prev: bool) -> Result<TxnResult, TxnAbort> {
        let found = match keys {
            Keys::One(key) => Vec::from_iter(self.staged.meta(key)?.map(|meta| (key.clone(), meta))),
            Keys::Range(range) => self.staged.keys_to_delete(range)?,
        };
        let keys = found.len() as u64;
        let mut removed = Vec::new();
        for (key, meta) in found {
            if prev {
                let row = self.staged.get(&key)?.expect("it was just found");
                removed.push(Item { value_bytes: meta.value_bytes, ..Item::of(key.clone(), row) });
            }
            self.staged.remove(key, meta)?;
        }
        Ok(TxnResult::Deleted { keys, prev: removed })
    }
}

/// Result of a range that is being read.
struct RangeResult {
    items_max: usize,
    count: bool,
    items: Vec<Item>,
    next: Option<Vec<u8>>,
    /// Number of visited keys: all keys of the range, if they are counted.
    seen: u64,
}

impl RangeResult {
    fn new(limit: u32, count: bool) -> RangeResult {
        let items_max = if limit == 0 { usize::MAX } else { limit as usize };
        RangeResult { items_max, count, items: Vec::new(), next: None, seen: 0 }
    }

    /// Approximate number of keys to visit.
    fn keys_max(&self) -> usize {
        if self.count { usize::MAX } else { self.items_max }
    }

    /// Visits a key of the range, which is taken while the limits allow it. Returns whether to continue.
    fn see(&mut self, key: &[u8], taken: usize, take: impl FnOnce()) -> bool {
        self.seen += 1;
        if taken < self.items_max {
            take();
            return true;
        }
        self.next.get_or_insert_with(|| key.to_vec());
        self.count
    }
}

/// The number in a key; 0 if the key does not exist.
fn number_at(staged: &mut StagedRows<'_>, key: &[u8]) -> Result<i64, TxnAbort> {
    let Some(row) = staged.get(key)? else { return Ok(0) };
    number(&row.value).ok_or_else(|| TxnAbort::Refused(TxnRefusal::NotANumber { key: key.to_vec() }))
}

/// The number in a value: digits, with an optional `-` before them.
fn number(value: &[u8]) -> Option<i64> {
    let digits = value.strip_prefix(b"-").unwrap_or(value);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(value).ok()?.parse().ok()
}
