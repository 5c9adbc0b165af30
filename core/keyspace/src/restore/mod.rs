//! Restores a group from a backup, and reads the rows for one.
//!
//! Rows are restored as they were, revisions included, so that entity tags and fencing tokens of clients stay
//! valid. The group's own revision begins far above that of the backup: clients may have seen later revisions, of
//! changes that are lost now, and no revision is ever reused. The history is not restored: the floor is raised with
//! the revision.
//!
//! A group accepts restore commands between the command that begins the restore and the one that ends it. Meanwhile
//! it has a record (after the letter `r`, the revision of the beginning, 8 bytes, little-endian). The restore
//! begins with an empty history, so no version of a row exists from before. Until the end, every command may be
//! applied twice. A key that exists, or was deleted since it was restored, stays as it is, and so do all concurrent
//! writes of clients.
//!
//! Quotas are not checked: a keyspace that exceeded its quota, since the quota was lowered, is restored whole.

pub(crate) mod codec;
mod freeze;
mod sections;

use std::{fmt::Display, ops::RangeInclusive};

use backup::redis_records::ExpiringFields;
use storage::{GroupState, ReadRows, Row, RowMeta, StoreError, WriteRows};
use types::{
    GroupId, LeaseId, Problem,
    lease::LEASE_ID_MAX,
    limits::{
        IDEMPOTENCY_KEY_BYTES_MAX, LEASE_TTL_MS_MIN, LEASED_KEY_BYTES_MAX, OUTCOME_BYTES_MAX, PAGE_BYTES_MAX,
        RESERVED_KEY_PREFIX, VALUE_BYTES_MAX,
    },
    rows::RaftRow,
};

use crate::{
    apply::{Bounds, add},
    codec::decode_outcome,
    command::Outcome,
    history,
    lease::{self, LeaseOutcome, LeaseRecord, Records},
    program::{self, PageId},
    provisional, records,
    remembered::{self, IdempotencyTable},
    reshard::passes::{self, PassStep},
    validate::{invalid, validate_key},
};

pub use backup::{REVISIONS_SKIPPED, number_of_time};
pub use freeze::{FreezeRow, FreezeStep};

/// Most records of one command. It bounds the time to apply the command.
pub const RECORDS_MAX: usize = 4_096;

/// Longest stored outcome. A transaction across shards gets its revisions and offsets after the check of its length.
const STORED_OUTCOME_BYTES_MAX: usize = 8 * OUTCOME_BYTES_MAX;

/// A step of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restore {
    /// Begins a restore: the group's revisions continue above this one. It is rejected as a conflict while the
    /// group has history or pages, or another restore is running.
    Begin {
        /// A revision far above that of the backup.
        revision: u64,
        /// Whether the group was emptied for this restore, which undid the commands of its idempotency keys. Such a
        /// restore supersedes a running restore with another revision.
        replaces: bool,
    },
    /// Leases. Their time does not run yet.
    Leases(Vec<RestoredLease>),
    /// Keys. Those of leases that have ended are omitted.
    Rows(Vec<RestoredRow>),
    /// Outcomes of commands with idempotency keys, in the order in which they are forgotten.
    Once(Vec<RestoredOnce>),
    /// Starts the time of leases, which the leader measures. It changes no row.
    Times(Vec<LeaseTime>),
    /// Ends the restore. A conflict with a `current` above 0 means that the step has to be sent again: it drops a
    /// limited number of the collections that an interrupted restore has left without keys.
    End,
    /// Encoded items of a leaderless shard's list of superseded writes. A Raft shard ignores them.
    Superseded(Vec<Vec<u8>>),
    /// Pages of Redis collections. They are ignored after the first [`Restore::Keys`].
    Pages(Vec<RestoredPage>),
    /// Keys that have pages or a deadline. The entry needs a stamp of the shard's clock.
    Keys(Vec<RestoredKey>),
    /// Like [`Restore::Once`], but records with the same key and different commands all stay.
    MergedOnce(Vec<RestoredOnce>),
    /// Raises the [`lease_floor`].
    LeaseFloor(u64),
    /// Raises the shard's revision to this one, and compacts the history. It needs no running restore. Written from
    /// cluster version 13 on.
    SkipTo(u64),
    /// A step of a reshard. It needs no running restore.
    Freeze {
        /// The step.
        step: FreezeStep,
        /// The revision of the meta group that began the reshard.
        reshard: u64,
    },
    /// A step of the passes of a reshard. The entry needs both clocks.
    Pass(PassStep),
}

/// A page of a Redis collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredPage {
    /// The page's name. Its collection is below the revision at which the restore began.
    pub page: PageId,
    /// The page's bytes.
    pub bytes: Vec<u8>,
}

/// A key with its row and its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredKey {
    /// The key and its row.
    pub row: RestoredRow,
    /// The key's collection, whose pages were restored before.
    pub collection: Option<u64>,
    /// The key's expiry.
    pub expiry: Option<RestoredExpiry>,
    /// The expiry of fields in the collection.
    pub fields: Option<ExpiringFields>,
}

/// The expiry of a key, independent of a shard's clock.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RestoredExpiry {
    /// Remaining time in milliseconds.
    #[prost(uint64, tag = "1")]
    pub remaining_ms: u64,
    /// See [`program::Deadline::wall_ms`].
    #[prost(uint64, tag = "2")]
    pub wall_ms: u64,
}

/// A lease in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredLease {
    /// Id of the lease.
    pub id: LeaseId,
    /// Time to live without keep-alives, in milliseconds.
    pub ttl_ms: u64,
    /// Expiry of a lease that ends with its last key, as in [`LeaseRecord::until_ms`].
    pub until_ms: Option<u64>,
    /// The user whose lease it is. Written from cluster version 13 on.
    pub owner: Option<lease::LeaseOwner>,
}

/// A key with its row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredRow {
    /// The key.
    pub key: Vec<u8>,
    /// The original row.
    pub row: Row,
    /// Whether the key has a place in the queue of a lock.
    pub queued: bool,
}

/// The outcome of a command with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredOnce {
    /// The key.
    pub key: Vec<u8>,
    /// Fingerprint of the command.
    pub fingerprint: u128,
    /// The encoded outcome.
    pub outcome: Vec<u8>,
    /// Time between the command and the backup on the group's clock, in milliseconds.
    pub age_ms: u64,
}

/// Remaining time to live of a lease, without keep-alives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    /// The lease.
    pub id: LeaseId,
    /// Remaining time in milliseconds.
    pub remaining_ms: u64,
}

impl Restore {
    fn records(&self) -> usize {
        match self {
            Restore::Begin { .. } | Restore::End | Restore::LeaseFloor(_) | Restore::SkipTo(_) => 0,
            Restore::Freeze { .. } | Restore::Pass(_) => 0,
            Restore::Leases(leases) => leases.len(),
            Restore::Rows(rows) => rows.len(),
            Restore::Once(records) | Restore::MergedOnce(records) => records.len(),
            Restore::Times(times) => times.len(),
            Restore::Superseded(writes) => writes.len(),
            Restore::Pages(pages) => pages.len(),
            Restore::Keys(keys) => keys.len(),
        }
    }

    /// Checks the limits of a step.
    pub(crate) fn validate(&self) -> Result<(), Problem> {
        check("the number of records in a step of a restore", self.records(), 0..=RECORDS_MAX)?;
        match self {
            Restore::Begin { revision, .. } | Restore::SkipTo(revision) => {
                check("a restored shard's revision", *revision, 1..=u64::MAX / 2)
            }
            Restore::Times(_) | Restore::End | Restore::Freeze { .. } => Ok(()),
            Restore::Pass(step) => step.validate(),
            Restore::LeaseFloor(floor) => check("the floor of lease IDs", *floor, 0..=LEASE_ID_MAX),
            Restore::Superseded(writes) => {
                let bytes: usize = writes.iter().map(Vec::len).sum();
                check("the size of superseded writes in bytes", bytes, 0..=VALUE_BYTES_MAX)
            }
            Restore::Leases(leases) => leases.iter().try_for_each(RestoredLease::validate),
            Restore::Rows(rows) => rows.iter().try_for_each(RestoredRow::validate),
            Restore::Keys(keys) => keys.iter().try_for_each(RestoredKey::validate),
            Restore::Pages(pages) => pages
                .iter()
                .try_for_each(|page| check("the length of a page", page.bytes.len(), 0..=PAGE_BYTES_MAX)),
            Restore::Once(records) | Restore::MergedOnce(records) => {
                records.iter().try_for_each(RestoredOnce::validate)
            }
        }
    }
}

impl RestoredLease {
    fn validate(&self) -> Result<(), Problem> {
        check("a lease's ID", self.id.0, 1..=u64::MAX)?;
        let what = format_args!("the time to live of lease {} in milliseconds", self.id);
        check(what, self.ttl_ms, LEASE_TTL_MS_MIN..=lease::KEY_TTL_MS_MAX)
    }
}

impl RestoredKey {
    /// A backup has the whole value of a collection with a journal: instead of the head, or beside it with expiring fields.
    fn validate(&self) -> Result<(), Problem> {
        let (name, head) = (self.row.key.escape_ascii(), &self.row.row.value);
        let whole_value = self.fields.as_ref().map_or(&[][..], |fields| &fields.whole_value);
        if self.collection.is_some() && program::Journal::in_head(head).is_some() == whole_value.is_empty() {
            return Err(rejected(format!("the key {name} refers to a journal, or has a value without one")));
        }
        check(format_args!("the length of the hash {name}"), whole_value.len(), 0..=VALUE_BYTES_MAX)?;
        let is_whole =
            whole_value.is_empty() || program::assemble(whole_value).is_some_and(|it| it == whole_value);
        if self.fields.is_some() && !(is_whole && self.collection.is_some()) {
            return Err(rejected(format!("the key {name} has expiring fields, and is no valid hash")));
        }
        self.row.validate()
    }
}

impl RestoredRow {
    fn validate(&self) -> Result<(), Problem> {
        let RestoredRow { key, row, .. } = self;
        validate_key(key)?;
        let name = key.escape_ascii();
        check(format_args!("the revision of key {name}"), row.mod_revision, 1..=u64::MAX)?;
        check(format_args!("the create revision of key {name}"), row.create_revision, 1..=row.mod_revision)?;
        check(format_args!("the version of key {name}"), row.version, 1..=u64::MAX)?;
        if row.lease.is_some() {
            check(format_args!("the length of the leased key {name}"), key.len(), 0..=LEASED_KEY_BYTES_MAX)?;
        }
        check(format_args!("the length of the value of key {name}"), row.value.len(), 0..=VALUE_BYTES_MAX)
    }
}

impl RestoredOnce {
    fn validate(&self) -> Result<(), Problem> {
        check("the length of an idempotency key", self.key.len(), 1..=IDEMPOTENCY_KEY_BYTES_MAX)?;
        let what = format_args!("the outcome of idempotency key {}", self.key.escape_ascii());
        check(format_args!("the length of {what}"), self.outcome.len(), 0..=STORED_OUTCOME_BYTES_MAX)?;
        decode_outcome(&self.outcome)
            .map(drop)
            .map_err(|error| rejected(format!("{what} is invalid: {error}")))
    }
}

pub(crate) fn check<T>(what: impl Display, value: T, limits: RangeInclusive<T>) -> Result<(), Problem>
where
    T: Display + PartialOrd,
{
    if limits.contains(&value) {
        return Ok(());
    }
    Err(rejected(format!("{what} is {value}, but must be from {} to {}", limits.start(), limits.end())))
}

pub(crate) fn rejected(message: String) -> Problem {
    invalid(message, "the backup is inconsistent; restore another backup with --replace")
}

/// Applies a step.
pub(crate) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    restore: Restore,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let index = bounds.position.index;
    let mut begun = rows.get(group, &begun_key())?.map(|row| row.value);
    if let Restore::Begin { revision, replaces: true } = &restore
        && begun.as_ref().is_some_and(|begun| *begun != revision.to_le_bytes())
    {
        // The record stays, so retries keep waiting while the history and the pages are removed.
        records::put(rows, group, state, &begun_key(), 0_u64.to_le_bytes().to_vec())?;
        provisional::end_restore(rows, group, state)?;
        if program::restore::end(rows, group, state)? {
            begun = None;
        }
    }
    let proceed = match &restore {
        Restore::Begin { revision, .. } => match &begun {
            Some(begun) => *begun == revision.to_le_bytes(),
            None => history::is_empty(rows, group)? && !program::totals(rows, group)?.has_pages(),
        },
        // Collections of clients get numbers above the shard's revision.
        Restore::Pages(pages) => begun.as_ref().and_then(|begun| begun.first_chunk()).is_some_and(|begun| {
            pages.iter().all(|restored| restored.page.collection < u64::from_le_bytes(*begun))
        }),
        Restore::Keys(_) => begun.is_some() && bounds.clock_ms.is_some(),
        Restore::Freeze { .. } | Restore::Pass(_) | Restore::SkipTo(_) => true,
        _ => begun.is_some(),
    };
    if !proceed {
        return Ok(Outcome::Conflict { revision: state.revision, current: 0 });
    }
    match restore {
        Restore::Begin { revision, replaces } if begun.is_none() => {
            // A new revision separates the replaced idempotency records from later records.
            let first = revision.max(state.revision + u64::from(replaces));
            if first > state.revision {
                state.revision = first;
                history::compact(rows, group, state, first)?;
            }
            if replaces {
                IdempotencyTable::of(rows, group, index, state).note_replacement()?;
            }
            records::put(rows, group, state, &begun_key(), revision.to_le_bytes().to_vec())?;
        }
        Restore::SkipTo(revision) if revision > state.revision => {
            state.revision = revision;
            history::compact(rows, group, state, revision)?;
        }
        Restore::Begin { .. } | Restore::Times(_) | Restore::Superseded(_) | Restore::SkipTo(_) => {}
        Restore::End => {
            if !end(rows, group, state)? {
                return Ok(Outcome::Conflict { revision: state.revision, current: state.revision });
            }
        }
        Restore::Leases(leases) => {
            for RestoredLease { id, ttl_ms, until_ms, owner } in leases {
                let record = match lease::is_foreign(id, group, bounds.sharding) {
                    true => LeaseRecord::guest(ttl_ms),
                    false => LeaseRecord { ttl_ms, keys: 0, granted: index, until_ms, ends_ms: None, owner },
                };
                if lease::record(rows, group, id)?.is_none()
                    && !(Records { rows, group, state }).grant(id, record, bounds.limits.leases())?
                {
                    return Ok(Outcome::Lease(LeaseOutcome::Full { revision: state.revision, id: None }));
                }
            }
        }
        Restore::Rows(restored) => {
            state.revision += 1;
            for row in restored {
                put(rows, group, state, row)?;
            }
            let revision = state.revision;
            history::compact(rows, group, state, revision)?;
        }
        Restore::Pages(pages) => program::restore::pages(rows, group, state, pages)?,
        Restore::Keys(keys) => {
            state.revision += 1;
            program::restore::keys(rows, group, state, keys, bounds.clock_ms.unwrap_or_default())?;
            let revision = state.revision;
            history::compact(rows, group, state, revision)?;
        }
        Restore::Once(records) => IdempotencyTable::of(rows, group, index, state).restore(records, false)?,
        Restore::MergedOnce(records) => {
            IdempotencyTable::of(rows, group, index, state).restore(records, true)?
        }
        Restore::LeaseFloor(floor) => raise_lease_floor(rows, group, state, floor)?,
        Restore::Pass(step) => return passes::run(rows, group, state, step, bounds),
        Restore::Freeze { step, reshard } => {
            return freeze::run(rows, group, state, (step, reshard), bounds.clock_ms);
        }
    }
    Ok(Outcome::Restored { revision: state.revision })
}

/// Ends the running restore. Returns false if that needs a further call.
fn end(rows: &mut dyn WriteRows, group: GroupId, state: &mut GroupState) -> Result<bool, StoreError> {
    if !program::restore::end(rows, group, state)? {
        return Ok(false);
    }
    provisional::end_restore(rows, group, state)?;
    records::delete(rows, group, state, &begun_key()).map(|_| true)
}

pub(crate) fn raise_lease_floor(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    floor: u64,
) -> Result<(), StoreError> {
    let floor = floor.max(lease_floor(rows, group)?);
    records::put(rows, group, state, &RaftRow::LeaseFloor.key(&[]), floor.to_le_bytes().to_vec())
}

/// Whether a restore has begun and not ended.
pub fn is_running(rows: &dyn ReadRows, group: GroupId) -> Result<bool, StoreError> {
    Ok(rows.meta(group, &begun_key())?.is_some())
}

/// The ID above which a shard assigns the IDs of leases. The shards that had its data may have assigned any lower ID.
pub fn lease_floor(rows: &dyn ReadRows, group: GroupId) -> Result<u64, StoreError> {
    let row = rows.get(group, &RaftRow::LeaseFloor.key(&[]))?;
    Ok(row.and_then(|row| row.value.try_into().ok()).map_or(0, u64::from_le_bytes))
}

pub(crate) fn begun_key() -> Vec<u8> {
    RaftRow::Restore.key(&[])
}

/// Restores a row, unless a client has written the key or its lease has ended. Returns whether it did.
pub(crate) fn put(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    RestoredRow { key, row, queued }: RestoredRow,
) -> Result<bool, StoreError> {
    let was_there = history::version_key(&key, row.mod_revision);
    if rows.meta(group, &key)?.is_some() || rows.meta(group, &was_there)?.is_some() {
        return Ok(false);
    }
    if let Some(lease) = row.lease
        && lease::record(rows, group, lease)?.is_none()
    {
        return Ok(false);
    }
    let new = RowMeta::of(&row);
    add(state, &key, new);
    rows.restore(group, &key, row);
    lease::changed(rows, group, state, &key, None, Some(new))?;
    lease::place_again(&mut Records { rows, group, state }, &key, new.create_revision, queued).map(|()| true)
}

/// The remaining times of leases that an entry sets; none for any other entry.
pub fn times(data: &[u8]) -> Vec<LeaseTime> {
    match crate::entry::decode_entry(data).map(|entry| entry.command) {
        Ok(crate::Command::Restore { restore: Restore::Times(times), .. }) => times,
        _ => Vec::new(),
    }
}

/// Position at which reading a group for a backup continues.
pub type Place = Vec<u8>;

/// Visits the keys of a group from a position on, until `visit` returns false. Returns the position to continue at;
/// `None` after the last.
///
/// # Errors
/// If the store cannot be read.
pub fn rows(
    rows: &dyn ReadRows,
    group: GroupId,
    from: &[u8],
    visit: &mut dyn FnMut(RestoredRow) -> bool,
) -> Result<Option<Place>, StoreError> {
    let (mut next, mut failed) = (None, None);
    rows.scan(group, from, Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
        let queued = lease::has_place(rows, group, key, row.create_revision);
        let queued = queued.unwrap_or_else(|error| {
            failed = Some(error);
            false
        });
        let proceed = failed.is_none() && visit(RestoredRow { key: key.to_vec(), row, queued });
        next = (!proceed).then(|| [key, &[0]].concat());
        proceed
    })?;
    failed.map_or(Ok(next), Err)
}

/// Visits the outcomes of a group's idempotency keys from a position on (`None`: the first), until `visit` returns
/// false. Returns the position to continue at; `None` after the last.
///
/// # Errors
/// If the store cannot be read.
pub fn once(
    rows: &dyn ReadRows,
    group: GroupId,
    from: Option<&[u8]>,
    visit: &mut dyn FnMut(RestoredOnce) -> bool,
) -> Result<Option<Place>, StoreError> {
    remembered::read(rows, group, from.unwrap_or_default(), visit)
}
