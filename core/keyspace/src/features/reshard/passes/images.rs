//! The changes that stand for a row of an old shard: its *image* in the new shards.

use bytes::Bytes;
use storage::{LentRows, ReadRows, Row, Store, StoreError, segments::PinnedSegments};
use stream::passes::StreamSource;
use types::{GroupId, LeaseId, Now, Sharding, limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use super::step::{Expiry, KeyImage, LeaseImage, PassChange};
use crate::features::idempotency;
use crate::features::reshard::leases::{renamed_place, stands_for_expiry};
use crate::features::reshard::{DroppedData, freeze::FreezeRow};
use crate::rows::clock;
use crate::rows::leases::{self, LeaseRecord};
use crate::rows::redis::{self, KeyRecord, Piece, renumbered};

/// Changes, each with its new shard.
pub(super) type Image = Vec<(u32, PassChange)>;

/// An old shard's rows at one index, which do not change with the store.
#[derive(Debug)]
pub struct SourceView {
    rows: LentRows,
    pub(super) group: GroupId,
    pub(super) freeze: FreezeRow,
    /// The shard's clock and the wall clock when the view was taken.
    pub(super) clock_ms: u64,
    wall_ms: u64,
    /// The lead of the clock of deadlines. Images have all times on the shard's clock.
    lead_ms: u64,
    has_records: bool,
    _segments: PinnedSegments,
}

impl SourceView {
    /// Forks a group, whose clock shows `clock_ms`.
    pub fn take(
        store: &mut Store,
        group: GroupId,
        now: Now,
        clock_ms: u64,
    ) -> Result<SourceView, StoreError> {
        let freeze = FreezeRow::of(store, group)?;
        let has_records = redis::has_had_records(store, group)?;
        let lead_ms = clock::lead_ms(store, group)?;
        let rows = store.fork_for_reading(group, &[group]);
        let _segments = rows.store().pin_segments(&rows.store().checkpoint(), group);
        Ok(SourceView {
            rows,
            group,
            freeze,
            clock_ms,
            wall_ms: now.wall_ms,
            lead_ms,
            has_records,
            _segments,
        })
    }

    pub(super) fn rows(&self) -> &Store {
        self.rows.store()
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.rows().get(self.group, key)
    }

    pub(super) fn record(&self, key: &[u8]) -> Result<KeyRecord, StoreError> {
        if self.has_records { redis::record(self.rows(), self.group, key) } else { Ok(KeyRecord::default()) }
    }

    pub(super) fn lease(&self, id: LeaseId) -> Result<Option<LeaseRecord>, StoreError> {
        leases::record(self.rows(), self.group, id)
    }
}

/// The part that a kind of row has in the passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowRole {
    /// The row has an image.
    Key,
    Lease,
    IdempotencyRecord,
    Stream,
    /// The row belongs to the image of a key, or of an idempotency record.
    KeyRecord,
    Piece,
    Place,
    OutcomeChunk,
    /// A change of the row changes the meaning of other rows.
    Restore,
    /// The new shards derive the row, or it describes the old shard.
    Stays,
}

impl RowRole {
    /// A row's role, and its key after the prefix and the letter.
    pub fn of(key: &[u8]) -> (RowRole, &[u8]) {
        use RaftRow::*;
        let Some(reserved) = key.strip_prefix(&RESERVED_KEY_PREFIX) else { return (RowRole::Key, key) };
        let Some(kind) = RaftRow::of(reserved) else { return (RowRole::Stays, key) };
        // The match has no wildcard, so a new kind of row does not compile until it has its way.
        let role = match kind {
            Lease => RowRole::Lease,
            IdempotencyKey => RowRole::IdempotencyRecord,
            Stream => RowRole::Stream,
            KeyRecord => RowRole::KeyRecord,
            Page | Journal => RowRole::Piece,
            Queue => RowRole::Place,
            OutcomeChunk => RowRole::OutcomeChunk,
            Restore => RowRole::Restore,
            Guests | LeasedKey | Expiry | RedisTotals | LeaseFloor | Frontier => RowRole::Stays,
            AutomaticKeyOrder | IdempotencyOrder | IdempotencyClock => RowRole::Stays,
            Event | Version | HistoryFloor | RetiredJournal | Dropped | Incoming | DeadlineLease => {
                RowRole::Stays
            }
            Commit | Freeze | Passes | Clock | Members | Term | EarlyAck => RowRole::Stays,
            // The operator has to drop these rows by name.
            Provisional => RowRole::Stays,
        };
        (role, &reserved[1..])
    }
}

/// Whether a change of a row makes its key dirty: a later pass must visit it.
pub fn is_tracked(key: &[u8]) -> bool {
    RowRole::of(key).0 != RowRole::Stays
}

/// The lease in the key of its record.
pub(super) fn lease_in(suffix: &[u8]) -> Option<LeaseId> {
    Some(LeaseId(u64::from_be_bytes(suffix.try_into().ok()?)))
}

/// The rules for the rows of one old shard.
#[derive(Debug)]
pub(super) struct Images {
    pub from: Sharding,
    pub to: Sharding,
    pub dropped: DroppedData,
    pub streams: StreamSource,
    /// The shard's earlier pause, if the first view has shown the shard open. Otherwise the time of the freeze is
    /// unknown.
    pub earlier_pause: Option<FreezeRow>,
}

impl Images {
    /// The image of a row. `owner` is the key whose collection has the row, if it is a piece.
    pub fn of(
        &self,
        view: &SourceView,
        key: &[u8],
        row: Row,
        owner: Option<&Bytes>,
    ) -> Result<Image, StoreError> {
        let (role, suffix) = RowRole::of(key);
        Ok(match role {
            RowRole::Key => self.of_key(view, key, row)?,
            RowRole::Piece => Vec::from_iter(owner.zip(Piece::of_key(key)).map(|(owner, (_, piece))| {
                let change = PassChange::Piece { key: owner.clone(), piece, value: Some(row.value.into()) };
                (self.to.shard_of(owner), change)
            })),
            RowRole::Lease if !self.dropped.leases => match lease_in(suffix) {
                Some(id) => Vec::from_iter(self.of_lease(view, id)?),
                None => Vec::new(),
            },
            RowRole::IdempotencyRecord if !self.dropped.idempotency_keys => self.of_record(view, suffix)?,
            RowRole::Stream if !self.dropped.streams => {
                let changes = self.streams.changes_of(key, &row.value)?.into_iter();
                changes.map(|(shard, change)| (shard, PassChange::Stream(change))).collect()
            }
            _ => Vec::new(),
        })
    }

    /// The image of a key that keeps its place in a queue; `None` if the key is dropped with its lease.
    fn key_image(&self, view: &SourceView, key: &[u8], row: Row) -> Result<Option<KeyImage>, StoreError> {
        let record = view.record(key)?;
        let mut deadline = record.deadline.map(|due| Expiry {
            clock_ms: due.clock_ms.saturating_sub(view.lead_ms),
            shared_ms: due.wall_ms,
        });
        let mut lease = None;
        if let Some(id) = row.lease
            && let Some(own) = view.lease(id)?
        {
            if stands_for_expiry(id, own.until_ms) {
                let clock_ms = own.ends_ms.unwrap_or(view.clock_ms.saturating_add(own.ttl_ms));
                let wall_ms = view.wall_ms.saturating_add(clock_ms.saturating_sub(view.clock_ms));
                let expiry = Expiry { clock_ms, shared_ms: own.until_ms.unwrap_or(wall_ms) };
                deadline = deadline.filter(|due| due.clock_ms < clock_ms).or(Some(expiry));
            } else if self.dropped.leases {
                return Ok(None);
            } else {
                lease = Some((id, own.ttl_ms));
            }
        }
        let Row { create_revision, mod_revision, version, value, .. } = row;
        Ok(Some(KeyImage {
            value: if record.collection.is_some() { renumbered(value, 0) } else { value }.into(),
            create_revision,
            mod_revision,
            version,
            lease,
            is_queued: leases::owns_place(view.rows(), view.group, key, create_revision)?,
            has_collection: record.collection.is_some(),
            deadline,
            fields: record
                .fields
                .map(|check| check.not_before(view.lead_ms))
                .map(|check| Expiry { clock_ms: check.clock_ms - view.lead_ms, shared_ms: check.hash_ms }),
        }))
    }

    /// Takes the place from a key whose lock gets another stored name. Returns the key that has the place instead.
    fn rename(&self, key: &[u8], image: &mut KeyImage) -> Option<Vec<u8>> {
        if !image.is_queued || image.has_collection {
            return None;
        }
        let mut row = backup::Row { key: key.to_vec(), queued: true, ..backup::Row::default() };
        let copy = renamed_place(&mut row, self.from, self.to);
        image.is_queued = row.queued;
        copy.map(|copy| copy.key)
    }

    /// The change for the home of a key's lease, if the key is in another shard.
    fn guest(&self, shard: u32, image: &KeyImage) -> Option<(u32, PassChange)> {
        let (id, _) = image.lease?;
        let home = Some(id.shard(self.to.shards)).filter(|home| *home != shard)?;
        Some((home, PassChange::Guest { id, shard, is_removal: false }))
    }

    fn of_key(&self, view: &SourceView, key: &[u8], row: Row) -> Result<Image, StoreError> {
        let Some(mut image) = self.key_image(view, key, row)? else { return Ok(Vec::new()) };
        self.rename(key, &mut image);
        let shard = self.to.shard_of(key);
        let guest = self.guest(shard, &image);
        let change = PassChange::Key { key: Bytes::copy_from_slice(key), image: Some(image) };
        Ok([(shard, change)].into_iter().chain(guest).collect())
    }

    /// The copy of a queued key, if its lock gets another stored name.
    pub fn of_place(&self, view: &SourceView, key: &[u8]) -> Result<Image, StoreError> {
        let image = view.get(key)?.map(|row| self.key_image(view, key, row)).transpose()?.flatten();
        let Some((key, image)) = image.and_then(|image| Some((self.rename(key, &mut image.clone())?, image)))
        else {
            return Ok(Vec::new());
        };
        let shard = self.to.shard_of(&key);
        let guest = self.guest(shard, &image);
        Ok([(shard, PassChange::Place { key: key.into(), image })].into_iter().chain(guest).collect())
    }

    fn of_lease(&self, view: &SourceView, id: LeaseId) -> Result<Option<(u32, PassChange)>, StoreError> {
        let lease =
            view.lease(id)?.filter(|lease| !lease.is_guest() && !stands_for_expiry(id, lease.until_ms));
        Ok(lease.map(|lease| {
            let least_ms = self.earlier_pause.map(|pause| pause.least_end_ms(&lease, view.clock_ms));
            let ends_ms = lease.ends_ms.zip(least_ms).map(|(ends_ms, least_ms)| ends_ms.max(least_ms));
            let image = LeaseImage { ttl_ms: lease.ttl_ms, ends_ms };
            let change = match lease.owner {
                Some(owner) => PassChange::OwnedLease { id, image, owner },
                None => PassChange::Lease { id, image: Some(image) },
            };
            (id.shard(self.to.shards), change)
        }))
    }

    /// A record names no keys, so any shard may get its retry.
    fn of_record(&self, view: &SourceView, key: &[u8]) -> Result<Image, StoreError> {
        let Some((fingerprint, outcome)) = idempotency::moved_record(view.rows(), view.group, key)? else {
            return Ok(Vec::new());
        };
        let key = Bytes::copy_from_slice(key);
        let change = PassChange::Record { key, fingerprint, outcome: outcome.into(), replaces: false };
        let shards = if has_bug!(RecordInOneShard) { 1 } else { self.to.shards };
        Ok((0..shards).map(|shard| (shard, change.clone())).collect())
    }
}
