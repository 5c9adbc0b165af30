//! The effect of a [`PassStep`] in a new shard.
//!
//! From its first batch until it opens, the shard has the mark of a running restore, a row for all old shards, and a
//! row for each old shard that has sent a batch.

use std::collections::BTreeSet;

use backup::REVISIONS_SKIPPED;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::{ReadRows, StoreError};
use stream::{Machine, passes::StreamChange};
use types::limits::{LEASE_KEYS_MAX, LEASES_MAX, SHARDS_MAX};
use types::{GroupId, LeaseId, Now, rows::RaftRow};
use xxhash_rust::xxh3::xxh3_64;

use super::step::{
    Batch, Expiry, KeyImage, LeaseImage, PassChange, PassStep, key_digest, lease_digest, piece_digest,
};
use crate::features::idempotency::{IdempotencyTable, RestoredOnce};
use crate::features::{reshard::freeze::FreezeRow, streams};
use crate::keys::{bounds::Bounds, history};
use crate::outcome::{Outcome, lease::LeaseOutcome};
use crate::rows::leases::{self, LeaseRecord};
use crate::rows::redis::{self, Deadline, FieldCheck, KeyRecord};
use crate::rows::{clock, records::Records, restore};

/// The meaning of a step's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepVerdict {
    /// The shard has applied the step, now or earlier.
    Applied,
    /// The step does not follow the shard's earlier steps, and has no effect.
    Refused,
    /// The shard's rows differ from those of the sender. The shard never opens.
    Differs,
    /// The shard has more leases than a shard may have.
    TooManyLeases,
    /// This lease has more keys in the shard than a lease may have, since several old shards had them.
    TooManyLeaseKeys(LeaseId),
}

impl StepVerdict {
    /// Reads the outcome of a [`PassStep`].
    pub fn of(outcome: &Outcome) -> StepVerdict {
        match outcome {
            Outcome::Restored { .. } => StepVerdict::Applied,
            Outcome::Conflict { current: 1.., .. } => StepVerdict::Differs,
            Outcome::Lease(LeaseOutcome::Full { id, .. }) => {
                id.map_or(StepVerdict::TooManyLeases, StepVerdict::TooManyLeaseKeys)
            }
            _ => StepVerdict::Refused,
        }
    }

    fn outcome(self, revision: u64) -> Outcome {
        match self {
            StepVerdict::Applied => Outcome::Restored { revision },
            StepVerdict::Refused => Outcome::Conflict { revision, current: 0 },
            StepVerdict::Differs => Outcome::Conflict { revision, current: 1 },
            StepVerdict::TooManyLeases => Outcome::Lease(LeaseOutcome::Full { revision, id: None }),
            StepVerdict::TooManyLeaseKeys(id) => {
                Outcome::Lease(LeaseOutcome::Full { revision, id: Some(id) })
            }
        }
    }
}

/// The row for all old shards.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct PassesRow {
    sources: u32,
    /// The number of guests whose home is this shard. After the last passes, only a lost lease leaves one.
    orphaned_guests: u64,
    /// The earliest time on this shard's clock at which a closed old shard may have frozen.
    frozen_ms: Option<u64>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum SourceStage {
    #[default]
    Sending,
    /// The comparison after the last pass has matched.
    Compared,
    Closed,
    Differs,
}

/// The row for one old shard.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct SourceRow {
    sender: u64,
    batches: u64,
    /// The sum of the digests of the stored rows from this old shard.
    digest: [u8; 16],
    stage: SourceStage,
    revision: u64,
    /// The collection that the last batch may have left incomplete.
    unfinished: Option<u64>,
}

fn row_key(source: Option<u32>) -> Vec<u8> {
    RaftRow::Passes.key(&[source.map(|source| source as u8).as_slice()])
}

fn read<T: DeserializeOwned>(
    rows: &dyn ReadRows,
    group: GroupId,
    source: Option<u32>,
) -> Result<Option<T>, StoreError> {
    let corrupt = |reason| StoreError::Corrupt { file: format!("the passes of group {group}"), reason };
    rows.get(group, &row_key(source))?.map(|row| stream::decode(&row.value).map_err(corrupt)).transpose()
}

/// Whether a shard has received passes, and has not opened.
///
/// # Errors
/// If the store cannot be read.
pub fn is_receiving(rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
    Ok(rows.meta(group, &row_key(None))?.is_some())
}

/// Applies a step.
pub(crate) fn run(
    records: &mut Records<'_>,
    step: PassStep,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let stored = read(records.rows, records.group, None)?;
    let is_unused = stored.is_none() && FreezeRow::of(records.rows, records.group)?.reshard == 0;
    let may_begin = is_unused
        && !restore::is_running(records.rows, records.group)?
        && history::is_empty(records.rows, records.group)?;
    let mut shard = Receiver { records: records.reborrow(), bounds, passes: stored.unwrap_or_default() };
    let verdict = match step {
        // This makes the limits of a step a part of its effect, so they are pinned.
        _ if step.validate().is_err() => StepVerdict::Refused,
        PassStep::Batch(batch) if stored.is_some() || may_begin => shard.receive(batch)?,
        PassStep::Open { revisions } if stored.is_some() => shard.open(&revisions)?,
        PassStep::Open { .. } if !is_unused => StepVerdict::Applied,
        PassStep::Abandon { revision } if stored.is_some() => shard.abandon(revision)?,
        PassStep::Batch(_) | PassStep::Open { .. } | PassStep::Abandon { .. } => StepVerdict::Refused,
    };
    Ok(verdict.outcome(records.state.revision))
}

/// Readings of an old shard's clock, and of this shard's clock a little later. No time therefore comes early.
#[derive(Clone, Copy, Default)]
struct ClockPair {
    source_ms: u64,
    own_ms: u64,
}

impl ClockPair {
    fn own(self, source_ms: u64) -> u64 {
        source_ms.saturating_add(self.own_ms).saturating_sub(self.source_ms)
    }
}

/// A new shard while it applies a step.
struct Receiver<'a> {
    records: Records<'a>,
    bounds: Bounds<'a>,
    passes: PassesRow,
}

impl Receiver<'_> {
    fn source(&self, source: u32) -> Result<Option<SourceRow>, StoreError> {
        read(self.records.rows, self.records.group, Some(source))
    }

    fn save(&mut self, source: Option<u32>, row: &impl Serialize) -> Result<(), StoreError> {
        self.records.put(&row_key(source), stream::encode(row, Vec::new()))
    }

    /// Raises the revision. The shard has no history before it.
    fn continue_at(&mut self, revision: u64) -> Result<(), StoreError> {
        let revision = revision.max(self.records.state.revision + 1);
        self.records.state.revision = revision;
        history::compact(&mut self.records, revision).map(drop)
    }

    fn machine(&self) -> Result<Machine<'_>, StoreError> {
        let Bounds { position, now, ids_from, stream_rules, sharding, .. } = self.bounds;
        let stopped = Now { mono_ms: 0, ..now };
        let machine = Machine::begin(self.records.rows, self.records.group, position.term, stopped)?;
        machine.with_ids_from(ids_from).with_rules(stream_rules).with_shards(sharding.shards)
    }

    fn write_streams(&mut self, writes: stream::Writes) -> Result<(), StoreError> {
        streams::write(&mut self.records, writes).map(drop)
    }

    fn receive(&mut self, batch: Batch) -> Result<StepVerdict, StoreError> {
        let Batch { source, sources, sender, number, revision, clock_ms, changes } = batch;
        let first = SourceRow { sender, ..SourceRow::default() };
        let is_kept = |row: &SourceRow| row.sender == sender || !has_bug!(RestartKeepsOldRows);
        let mut row = self.source(source)?.filter(is_kept).unwrap_or(first);
        let closes =
            changes.iter().any(|it| matches!(it, PassChange::Place { .. } | PassChange::Close { .. }));
        let bound = BTreeSet::from_iter(changes.iter().filter_map(PassChange::bound_lease));
        let is_next = number == row.batches && row.stage != SourceStage::Closed;
        // A repeated batch gets its verdict again, but must not overwrite the rows of later batches.
        if row.stage == SourceStage::Differs {
            return Ok(StepVerdict::Differs);
        } else if row.sender == sender && number < row.batches && !has_bug!(LatePassOverwrites) {
            return self.verdict_on_leases(bound);
        } else if row.sender != sender
            || !(is_next || number < row.batches)
            || ![0, sources].contains(&self.passes.sources)
            || closes
                && !self
                    .all_sources(|_, it| matches!(it.stage, SourceStage::Compared | SourceStage::Closed))?
        {
            return Ok(StepVerdict::Refused);
        }
        self.continue_at(if has_bug!(TokenFalls) { 0 } else { revision })?;
        if std::mem::replace(&mut self.passes.sources, sources) == 0 {
            self.records.put(&restore::begun_key(), 0_u64.to_le_bytes().to_vec())?;
        }
        row.batches = row.batches.max(number + 1);
        row.revision = revision;
        self.apply_changes(&mut row, changes, clock_ms)?;
        self.save(Some(source), &row)?;
        self.save(None, &{ self.passes })?;
        if row.stage == SourceStage::Differs {
            Ok(StepVerdict::Differs)
        } else {
            self.verdict_on_leases(bound)
        }
    }

    /// The verdict on an applied batch that has bound keys to these leases. It changes no row, but the sender stops.
    fn verdict_on_leases(&self, bound: BTreeSet<LeaseId>) -> Result<StepVerdict, StoreError> {
        for id in bound {
            let lease = leases::record(self.records.rows, self.records.group, id)?;
            if lease.is_some_and(|lease| lease.keys > LEASE_KEYS_MAX) {
                return Ok(StepVerdict::TooManyLeaseKeys(id));
            }
        }
        let is_full = leases::count(self.records.rows, self.records.group)? > LEASES_MAX;
        Ok(if is_full { StepVerdict::TooManyLeases } else { StepVerdict::Applied })
    }

    /// Whether every old shard has a row that passes a test.
    fn all_sources(&self, passes: impl Fn(u32, SourceRow) -> bool) -> Result<bool, StoreError> {
        for source in 0..self.passes.sources {
            if !self.source(source)?.is_some_and(|row| passes(source, row)) {
                return Ok(false);
            }
        }
        Ok(self.passes.sources > 0)
    }

    fn apply_changes(
        &mut self,
        row: &mut SourceRow,
        changes: Vec<PassChange>,
        sent_ms: u64,
    ) -> Result<(), StoreError> {
        let clocks = ClockPair { source_ms: sent_ms, own_ms: self.bounds.clock_ms.unwrap_or(0) };
        let mut digest = u128::from_le_bytes(row.digest);
        let mut expected = None;
        // These two kinds depend on no other change, and are cheaper together.
        let mut of_streams = Vec::new();
        let mut once = Vec::new();
        for change in changes {
            row.unfinished = None;
            let [old, new] = match change {
                PassChange::Key { key, image } => {
                    let old = self.stored_digest(&key)?;
                    row.unfinished = self.replace_key(&key, image, clocks)?;
                    [old, self.stored_digest(&key)?]
                }
                PassChange::Piece { key, piece, value } => {
                    let replaced =
                        redis::replace_piece(&mut self.records, (&key, piece), value.map(Vec::from))?;
                    row.unfinished = replaced.map(|(collection, _)| collection);
                    let metas = replaced.map_or([None; 2], |(_, metas)| metas);
                    metas.map(|meta| meta.map_or(0, |meta| piece_digest(&key, piece, meta.value_hash)))
                }
                PassChange::Lease { id, image } => self.replace_lease(id, image, None, clocks)?,
                PassChange::OwnedLease { id, image, owner } => {
                    self.replace_lease(id, Some(image), Some(owner), clocks)?
                }
                PassChange::Guest { id, shard, is_removal } => {
                    self.records.count_guest_key(id, shard, is_removal)?;
                    let own = PassChange::Guest { id, shard, is_removal: false }.digest();
                    if is_removal { [own, 0] } else { [0, own] }
                }
                PassChange::Record { ref key, fingerprint, ref outcome, replaces } => {
                    let key = key.to_vec();
                    let fingerprint = u128::from_le_bytes(fingerprint);
                    once.push((
                        RestoredOnce { key, fingerprint, outcome: outcome.to_vec(), age_ms: 0 },
                        replaces,
                    ));
                    [0, change.digest()]
                }
                PassChange::Stream(change) => {
                    of_streams.push(change);
                    [0; 2]
                }
                PassChange::Compare { digest, is_last } => {
                    expected = Some((u128::from_le_bytes(digest), is_last));
                    [0; 2]
                }
                PassChange::Place { key, image } => {
                    self.replace_key(&key, Some(image), clocks).map(|_| [0; 2])?
                }
                PassChange::Close { lease_floor, open_ms } => {
                    if !has_bug!(RestoredLeaseIdReused) {
                        restore::raise_lease_floor(&mut self.records, lease_floor)?;
                    }
                    self.passes.frozen_ms =
                        self.passes.frozen_ms.into_iter().chain([clocks.own(open_ms)]).min();
                    row.stage = SourceStage::Closed;
                    [0; 2]
                }
            };
            digest = digest.wrapping_sub(old).wrapping_add(new);
        }
        self.add_records(once)?;
        let of_streams = self.change_streams(of_streams)?;
        digest = digest.wrapping_add(of_streams.unwrap_or(0));
        row.digest = digest.to_le_bytes();
        if of_streams.is_none() || expected.is_some_and(|(expected, _)| expected != digest) {
            row.stage = SourceStage::Differs;
        } else if expected.is_some_and(|(_, is_last)| is_last) {
            row.stage = SourceStage::Compared;
        }
        Ok(())
    }

    /// Each record comes with whether it replaces an outcome.
    fn add_records(&mut self, once: Vec<(RestoredOnce, bool)>) -> Result<(), StoreError> {
        if once.is_empty() {
            return Ok(());
        }
        let mut table = IdempotencyTable::of(&mut self.records, self.bounds.position.index);
        once.iter()
            .filter(|(_, replaces)| *replaces)
            .try_for_each(|(record, _)| table.replace_restored(record))?;
        table.receive(once.into_iter().map(|(record, _)| record).collect())
    }

    /// Returns the amount by which the digest rises; `None` if a change is invalid.
    fn change_streams(&mut self, changes: Vec<StreamChange>) -> Result<Option<u128>, StoreError> {
        if changes.is_empty() {
            return Ok(Some(0));
        }
        let Ok((digest, writes)) = self.machine()?.receive(changes)? else { return Ok(None) };
        self.write_streams(writes).map(|()| Some(digest))
    }

    /// The digest of a key as it is stored; 0 without the key.
    fn stored_digest(&self, key: &[u8]) -> Result<u128, StoreError> {
        let rows = &*self.records.rows;
        let group = self.records.group;
        let Some(mut meta) = rows.meta(group, key)? else { return Ok(0) };
        let record = redis::record(rows, group, key)?;
        if record.collection.is_some()
            && let Some(head) = rows.get(group, key)?
        {
            meta.value_hash = xxh3_64(&redis::renumbered(head.value, 0));
        }
        let is_queued = leases::owns_place(rows, group, key, meta.create_revision)?;
        let marks =
            [is_queued, record.collection.is_some(), record.deadline.is_some(), record.fields.is_some()];
        Ok(key_digest(key, &meta, marks))
    }

    /// Runs a change that concerns these leases, and keeps the number of orphaned guests.
    fn counting_guests(
        &mut self,
        leases: [Option<LeaseId>; 2],
        change: impl FnOnce(&mut Records<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let group = self.records.group;
        let sharding = self.bounds.sharding;
        // A key that stays with its lease names it twice.
        let leases = [leases[0], leases[1].filter(|_| leases[0] != leases[1])];
        let count = |rows: &dyn ReadRows| {
            let mut own = leases.into_iter().flatten().filter(|id| !leases::is_foreign(*id, group, sharding));
            own.try_fold(0, |count, id| {
                Ok::<_, StoreError>(
                    count + u64::from(leases::record(rows, group, id)?.is_some_and(|it| it.is_guest())),
                )
            })
        };
        let before = count(self.records.rows)?;
        change(&mut self.records)?;
        self.passes.orphaned_guests = self.passes.orphaned_guests + count(self.records.rows)? - before;
        Ok(())
    }

    /// Returns the key's collection.
    fn replace_key(
        &mut self,
        key: &[u8],
        image: Option<KeyImage>,
        clocks: ClockPair,
    ) -> Result<Option<u64>, StoreError> {
        let records = &mut self.records;
        let lease = image.as_ref().and_then(|image| image.lease);
        let is_early = match lease.filter(|_| has_bug!(RowWithoutLeaseDropped)) {
            Some((id, _)) => leases::record(records.rows, records.group, id)?.is_none(),
            None => false,
        };
        let image = image.filter(|_| !is_early);
        let old = records.meta(key)?;
        let old_record = if old.is_some() {
            redis::record(records.rows, records.group, key)?
        } else {
            KeyRecord::default()
        };
        let expires = image.as_ref().is_some_and(|image| image.deadline.is_some() || image.fields.is_some());
        let clocks = match expires {
            true => ClockPair {
                own_ms: clock::of_deadlines(records.rows, records.group, clocks.own_ms)?,
                ..clocks
            },
            false => clocks,
        };
        let record = image.as_ref().map_or(KeyRecord::default(), |image| KeyRecord {
            collection: image.has_collection.then_some(0),
            deadline: image.deadline.map(|Expiry { clock_ms, shared_ms }| Deadline {
                clock_ms: clocks.own(clock_ms),
                wall_ms: shared_ms,
            }),
            fields: image.fields.map(|Expiry { clock_ms, shared_ms }| {
                // This shard's clock may not reach back to an overdue check.
                let check = FieldCheck { clock_ms, hash_ms: shared_ms }.not_before(clocks.source_ms);
                FieldCheck { clock_ms: clocks.own(check.clock_ms), ..check }
            }),
        });
        let collection = redis::replace_record(records, key, [old_record, record])?.collection;

        let mut new = None;
        match image {
            Some(image) => {
                let meta = image.meta();
                let value = Vec::from(image.value);
                let row = meta.with_value(collection.into_iter().fold(value, redis::renumbered));
                new = Some((records.restore(key, old, row), image.is_queued));
            }
            None if old.is_some() => _ = records.write(key, old, None),
            None => {}
        }
        self.counting_guests([old.and_then(|old| old.lease), lease.map(|(id, _)| id)], |records| {
            old.map_or(Ok(()), |old| records.unbind_copy(key, old))?;
            let ttl_ms = lease.map_or(0, |(_, ttl_ms)| ttl_ms);
            new.map_or(Ok(()), |(new, is_queued)| records.bind_copy(key, new, ttl_ms, is_queued))
        })?;
        Ok(collection)
    }

    /// Returns the lease's digests before and after.
    fn replace_lease(
        &mut self,
        id: LeaseId,
        image: Option<LeaseImage>,
        owner: Option<leases::LeaseOwner>,
        clocks: ClockPair,
    ) -> Result<[u128; 2], StoreError> {
        let digest = |records: &Records<'_>| {
            let lease = leases::record(records.rows, records.group, id)?.filter(|lease| !lease.is_guest());
            Ok::<_, StoreError>(lease.map_or(0, |lease| lease_digest(id, lease.ttl_ms)))
        };
        let old = digest(&self.records)?;
        let granted = self.bounds.position.index;
        let new = image.map(|LeaseImage { ttl_ms, ends_ms }| LeaseRecord {
            ttl_ms,
            keys: 0,
            granted,
            until_ms: None,
            ends_ms: ends_ms.map(|ends_ms| clocks.own(ends_ms)),
            owner,
        });
        self.counting_guests([Some(id), None], |records| records.replace_copy(id, new))?;
        Ok([old, digest(&self.records)?])
    }

    fn open(&mut self, revisions: &[u64]) -> Result<StepVerdict, StoreError> {
        let is_closed = |source: u32, row: SourceRow| {
            row.stage == SourceStage::Closed && revisions.get(source as usize) == Some(&row.revision)
        };
        let is_complete = revisions.len() == self.passes.sources as usize && self.all_sources(is_closed)?;
        if !is_complete && !has_bug!(SwitchSkipsComparison) {
            return Ok(StepVerdict::Refused);
        }
        let Ok(writes) = self.machine()?.open_copy()? else { return Ok(StepVerdict::Differs) };
        types::mark!("passes_opened");
        // The new shard continues far above every revision that a client has seen of an old shard.
        self.continue_at(self.records.state.revision.saturating_add(REVISIONS_SKIPPED))?;
        self.write_streams(writes)?;
        self.end_passes()?;
        self.records.delete(&restore::begun_key())?;
        let reshard = self.records.group.create_revision();
        let row = FreezeRow { reshard, frozen_ms: self.passes.frozen_ms, ..FreezeRow::default() };
        row.save(&mut self.records).map(|()| StepVerdict::Applied)
    }

    /// Removes the keys without a lease, and the rows of the passes.
    fn end_passes(&mut self) -> Result<(), StoreError> {
        let group = self.records.group;
        let sharding = self.bounds.sharding;
        if self.passes.orphaned_guests > 0 {
            for id in self.records.orphaned_guests(|id| !leases::is_foreign(id, group, sharding))? {
                for key in leases::keys(self.records.rows, group, id)? {
                    self.remove_key(&key)?;
                }
            }
        }
        for source in (0..SHARDS_MAX).map(Some).chain([None]) {
            if self.records.rows.meta(group, &row_key(source))?.is_some() {
                self.records.delete(&row_key(source))?;
            }
        }
        Ok(())
    }

    /// Removes a key that may have pieces.
    fn remove_key(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let collection = redis::record(self.records.rows, self.records.group, key)?.collection;
        self.replace_key(key, None, ClockPair::default())?;
        collection.map_or(Ok(()), |collection| redis::drop_pieces(&mut self.records, collection))
    }

    /// The mark of the restore stays, for the steps that open a shard after a recovery.
    fn abandon(&mut self, revision: u64) -> Result<StepVerdict, StoreError> {
        let writes = stream::passes::abandon(self.records.rows, self.records.group)?;
        if !writes.rows.is_empty() {
            return self.write_streams(writes).map(|()| StepVerdict::Refused);
        }
        self.continue_at(revision)?;
        let mut unfinished = Vec::new();
        let mut keys = Vec::new();
        for source in 0..self.passes.sources {
            unfinished.extend(self.source(source)?.and_then(|row| row.unfinished));
        }
        redis::visit_records(self.records.rows, self.records.group, &[], &mut |key, record| {
            keys.extend(record.collection.filter(|it| unfinished.contains(it)).map(|_| key.to_vec()));
            keys.len() < unfinished.len()
        })?;
        keys.iter().try_for_each(|key| self.remove_key(key))?;
        self.end_passes().map(|()| StepVerdict::Applied)
    }
}
