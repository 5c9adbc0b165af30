//! The steps of passes, in postcard. A variant is only ever appended.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::{RowMeta, rows::row_hash};
use stream::passes::StreamChange;
use types::limits::{
    IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX, LEASED_KEY_BYTES_MAX, PAGE_BYTES_MAX, SHARDS_MAX,
    VALUE_BYTES_MAX,
};
use types::{LeaseId, Problem, lease::LEASE_ID_MAX};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::rows::restore::{RECORDS_MAX, check};
use crate::rows::{leases::LeaseOwner, redis::Piece, validation::validate_key};

/// Highest revision of an old shard, so that the jumps of later reshards fit.
const REVISION_MAX: u64 = u64::MAX / 2;

/// An entry of a new shard. Written from cluster version 12 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PassStep {
    /// Changes from one old shard.
    Batch(Batch),
    /// Opens the shard, if all old shards have closed their passes at these revisions.
    Open {
        /// The last revision of each old shard.
        revisions: Vec<u64>,
    },
    /// Ends passes whose rest a recovery has lost. The keys stay, and the streams go. The step has to be repeated while
    /// its outcome is a conflict.
    Abandon {
        /// The least revision afterwards.
        revision: u64,
    },
}

/// Changes from one old shard, which a new shard applies once and in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The old shard.
    pub source: u32,
    /// The number of old shards.
    pub sources: u32,
    /// The ID of the sender. A new shard accepts only the first sender of each old shard.
    pub sender: u64,
    /// The number of this sender's earlier batches for the new shard.
    pub number: u64,
    /// The revision of the sender's view.
    pub revision: u64,
    /// The old shard's clock when the batch was sent. Times in the changes are on that clock.
    pub clock_ms: u64,
    /// The changes, in order.
    pub changes: Vec<PassChange>,
}

/// One change of a new shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum PassChange {
    /// Writes or removes a key. A collection loses its pieces before its key, and gets them after its key.
    Key { key: Bytes, image: Option<KeyImage> },
    /// Writes or removes a piece of a key's collection.
    Piece { key: Bytes, piece: Piece, value: Option<Bytes> },
    /// Grants or ends a lease at its home. Its keys have changes of their own.
    Lease { id: LeaseId, image: Option<LeaseImage> },
    /// Notifies a lease's home that another shard has gained or lost one of the lease's keys.
    Guest { id: LeaseId, shard: u32, is_removal: bool },
    /// Adds an idempotency record. With `replaces`, it also replaces the outcome of the same request.
    Record { key: Bytes, fingerprint: [u8; 16], outcome: Bytes, replaces: bool },
    /// A change of streams.
    Stream(StreamChange),
    /// Ends a pass with the digest that the changes so far must have left. The last pass has read a frozen view.
    Compare { digest: [u8; 16], is_last: bool },
    /// After all last passes: a place in a lock's queue under the lock's new stored name.
    Place { key: Bytes, image: KeyImage },
    /// The sender's last change. The old shard has assigned no lease ID above the floor, and has served until
    /// `open_ms`.
    Close { lease_floor: u64, open_ms: u64 },
    /// Grants a lease that belongs to a user. Such leases exist from cluster version 13 on.
    OwnedLease { id: LeaseId, image: LeaseImage, owner: LeaseOwner },
}

/// A key with everything but the pieces of its collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyImage {
    /// The head of a collection names its journal with the collection 0.
    pub(crate) value: Bytes,
    pub(crate) create_revision: u64,
    pub(crate) mod_revision: u64,
    pub(crate) version: u64,
    /// The lease, with its time to live.
    pub(crate) lease: Option<(LeaseId, u64)>,
    pub(crate) is_queued: bool,
    pub(crate) has_collection: bool,
    /// The deadline, and the check of fields.
    pub(crate) deadline: Option<Expiry>,
    pub(crate) fields: Option<Expiry>,
}

/// A time on the old shard's clock, and the same time on a clock that the new shard shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Expiry {
    pub clock_ms: u64,
    pub shared_ms: u64,
}

/// A lease without its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseImage {
    pub(crate) ttl_ms: u64,
    /// The recorded end.
    pub(crate) ends_ms: Option<u64>,
}

fn digest_of(fields: &impl Serialize) -> u128 {
    xxh3_128(&stream::encode(fields, Vec::new()))
}

/// The digest of a key. Times are left out, since they differ between shards. `marks` says whether the key is queued,
/// and whether it has a collection, a deadline and expiring fields.
pub(super) fn key_digest(key: &[u8], meta: &RowMeta, marks: [bool; 4]) -> u128 {
    let mut bytes = [0; 20];
    bytes[..16].copy_from_slice(&row_hash(key, meta).to_le_bytes());
    bytes[16..].copy_from_slice(&marks.map(u8::from));
    xxh3_128(&bytes)
}

pub(super) fn piece_digest(key: &[u8], piece: Piece, value_hash: u64) -> u128 {
    digest_of(&(xxh3_64(key), piece, value_hash))
}

pub(super) fn lease_digest(id: LeaseId, ttl_ms: u64) -> u128 {
    digest_of(&(id.0, ttl_ms))
}

impl KeyImage {
    pub(crate) fn meta(&self) -> RowMeta {
        RowMeta {
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease.map(|(id, _)| id),
            value_bytes: self.value.len() as u64,
            value_hash: xxh3_64(&self.value),
        }
    }

    fn validate(&self, key: &[u8], revision: u64) -> Result<(), Problem> {
        validate_key(key)?;
        check("the length of a value", self.value.len(), 0..=VALUE_BYTES_MAX)?;
        check("the revision of a key", self.mod_revision, 1..=revision)?;
        check("the create revision of a key", self.create_revision, 1..=self.mod_revision)?;
        check("the version of a key", self.version, 1..=REVISION_MAX)?;
        check("the expiries of fields", u8::from(self.fields.is_some()), 0..=u8::from(self.has_collection))?;
        let key_bytes_max =
            if self.lease.is_some() || self.is_queued { LEASED_KEY_BYTES_MAX } else { KEY_BYTES_MAX };
        check("the length of a key", key.len(), 0..=key_bytes_max)
    }
}

impl PassChange {
    /// The lease of the key that the change writes.
    pub(super) fn bound_lease(&self) -> Option<LeaseId> {
        match self {
            PassChange::Key { image: Some(image), .. } | PassChange::Place { image, .. } => {
                image.lease.map(|(id, _)| id)
            }
            _ => None,
        }
    }

    /// The share in a comparison of the state that the change writes.
    pub(super) fn digest(&self) -> u128 {
        match self {
            PassChange::Key { key, image: Some(it) } => {
                let marks = [it.is_queued, it.has_collection, it.deadline.is_some(), it.fields.is_some()];
                key_digest(key, &it.meta(), marks)
            }
            PassChange::Piece { key, piece, value: Some(value) } => piece_digest(key, *piece, xxh3_64(value)),
            PassChange::Lease { id, image: Some(image) } | PassChange::OwnedLease { id, image, .. } => {
                lease_digest(*id, image.ttl_ms)
            }
            PassChange::Guest { id, shard, is_removal: false } => {
                // Without the rotation, this would be the digest of a lease whose time to live equals the shard.
                digest_of(&(id.0, *shard, ())).rotate_left(1)
            }
            // Other rows decide whether a record's fingerprint is withheld.
            PassChange::Record { key, outcome, .. } => digest_of(&(key, outcome)),
            PassChange::Stream(change) => change.digest(),
            _ => 0,
        }
    }

    /// The change that removes the state again. Two changes of the same state have the same removal.
    ///
    /// An idempotency record has none, since several old shards may have it. It ages in the new shards.
    pub(super) fn removal(&self) -> Option<PassChange> {
        Some(match self {
            PassChange::Key { key, .. } => PassChange::Key { key: key.clone(), image: None },
            PassChange::Piece { key, piece, .. } => {
                PassChange::Piece { key: key.clone(), piece: *piece, value: None }
            }
            &PassChange::Lease { id, .. } | &PassChange::OwnedLease { id, .. } => {
                PassChange::Lease { id, image: None }
            }
            &PassChange::Guest { id, shard, .. } => PassChange::Guest { id, shard, is_removal: true },
            PassChange::Stream(change) => PassChange::Stream(change.removal()),
            _ => return None,
        })
    }

    fn validate(&self, revision: u64) -> Result<(), Problem> {
        match self {
            PassChange::Key { key, image: Some(image) } | PassChange::Place { key, image } => {
                image.validate(key, revision)
            }
            PassChange::Key { key, image: None } => validate_key(key),
            PassChange::Piece { key, piece, value } => {
                validate_key(key)?;
                let bytes_max = if *piece == Piece::Generation { size_of::<u64>() } else { PAGE_BYTES_MAX };
                check("the length of a piece", value.as_ref().map_or(0, Bytes::len), 0..=bytes_max)
            }
            PassChange::Guest { shard, .. } => check("the shard of a guest", *shard, 0..=SHARDS_MAX - 1),
            PassChange::Record { key, outcome, .. } => {
                check("the length of an idempotency key", key.len(), 1..=IDEMPOTENCY_KEY_BYTES_MAX)?;
                check("the length of an outcome", outcome.len(), 0..=VALUE_BYTES_MAX)
            }
            PassChange::Close { lease_floor, .. } => {
                check("the floor of lease IDs", *lease_floor, 0..=LEASE_ID_MAX)
            }
            PassChange::Lease { .. }
            | PassChange::OwnedLease { .. }
            | PassChange::Stream(_)
            | PassChange::Compare { .. } => Ok(()),
        }
    }
}

impl Batch {
    /// Whether the batch has a key with a deadline, or with fields that expire.
    pub fn has_expiries(&self) -> bool {
        self.changes.iter().any(|change| match change {
            PassChange::Key { image: Some(image), .. } => image.deadline.or(image.fields).is_some(),
            _ => false,
        })
    }
}

impl PassStep {
    /// Whether the step has bytes for the segments of streams.
    pub fn has_batches(&self) -> bool {
        let is_block = |change: &PassChange| matches!(change, PassChange::Stream(StreamChange::Block { .. }));
        matches!(self, PassStep::Batch(batch) if batch.changes.iter().any(is_block))
    }

    /// Checks the limits of a step.
    pub(crate) fn validate(&self) -> Result<(), Problem> {
        match self {
            PassStep::Batch(Batch { source, sources, revision, changes, .. }) => {
                check("the number of old shards", *sources, 1..=SHARDS_MAX)?;
                check("an old shard", *source, 0..=sources - 1)?;
                check("an old shard's revision", *revision, 0..=REVISION_MAX)?;
                check("the number of changes in a batch", changes.len(), 0..=RECORDS_MAX)?;
                changes.iter().try_for_each(|change| change.validate(*revision))
            }
            PassStep::Open { revisions } => {
                check("the number of old shards", revisions.len(), 1..=SHARDS_MAX as usize)
            }
            PassStep::Abandon { revision } => check("a shard's revision", *revision, 0..=REVISION_MAX),
        }
    }
}
