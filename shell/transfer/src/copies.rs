//! The list of the keys that migrations have copied into a keyspace. A migration deletes no other key.
//!
//! The cluster stores the list (`gateway::NodeHandle::copy_list`). Each record has 16 bytes: a key's hash, whose lowest
//! bit marks the key's removal. A key is listed before it is written.
//!
//! Release 0.4.0 kept no list, so a resumed run may have to [adopt](Copies::adopt) its keys. Every later run therefore
//! marks its prefix in the list, even a refused run.

use std::collections::HashSet;

use bytes::Bytes;
use cli_support::{failure::Failure, output::tell};
use xxhash_rust::xxh3::xxh3_128_with_seed;

const RECORD_BYTES: usize = 16;
const REMOVED: u128 = 1;
/// Most bytes of records in one request.
const REQUEST_BYTES: usize = 4_096 * RECORD_BYTES;
/// The scopes of the marks for a run's prefix, and for each beginning of that prefix.
const RUN_AT: u64 = u64::MAX;
const RUN_WITHIN: u64 = u64::MAX - 1;
/// Most kept keys that are named.
pub const NAMED_KEPT_MAX: u64 = 20;

/// An API of the cluster that stores the list.
pub trait ListStore {
    /// Sends a request. The inner error is a lasting refusal: by an older node, for a permission, or of a full list.
    async fn ask_list(&mut self, verb: &str, argument: &[u8]) -> Result<Result<Bytes, String>, Failure>;
}

/// The copied keys of one keyspace.
#[derive(Default)]
pub struct Copies {
    /// The source: the ID of etcd's cluster, or the number of Redis' database. Addresses differ between machines.
    scope: u64,
    hashes: HashSet<u128>,
    /// The records that mark this run.
    marks: Vec<u128>,
    /// Records that the cluster lacks.
    unsaved: Vec<u8>,
    /// Whether the cluster has refused a request, so that the list is only in memory.
    is_refused: bool,
    /// Whether an earlier run has marked a prefix that overlaps this run's prefix.
    has_earlier_run: bool,
    /// Whether the user lets every key count as a copy.
    covers_all: bool,
}

/// The keys of a target without a list.
pub struct UnlistedKeys {
    scope: u64,
    hashes: Vec<u128>,
    /// Number of the keys that the source lacks.
    surplus: u64,
    first_surplus: Vec<String>,
}

impl UnlistedKeys {
    pub fn add(&mut self, key: &[u8]) {
        self.hashes.push(hash(self.scope, key));
    }

    /// Notes that the source lacks an added key.
    pub fn note_surplus(&mut self, key: &[u8]) {
        self.surplus += 1;
        if self.surplus <= NAMED_KEPT_MAX {
            self.first_surplus.push(format!("\"{}\"", key[..key.len().min(200)].escape_ascii()));
        }
    }
}

impl Copies {
    /// Reads the list.
    pub async fn open(
        store: &mut impl ListStore,
        scope: u64,
        prefix: &[u8],
        covers_all: bool,
    ) -> Result<Copies, Failure> {
        let mut copies = Copies { scope, covers_all, ..Copies::default() };
        let (mut end, mut pages) = (u64::MAX, Vec::new());
        while end > 0 {
            let page = copies.ask(store, "READ", &end.to_be_bytes()).await?;
            let Some((start, records)) = page.split_first_chunk() else { break };
            end = u64::from_be_bytes(*start);
            pages.push(page.slice_ref(records));
        }
        for page in pages.into_iter().rev() {
            for record in page.as_chunks::<RECORD_BYTES>().0.iter().copied().map(u128::from_le_bytes) {
                match record & REMOVED {
                    0 => copies.hashes.insert(record),
                    _ => copies.hashes.remove(&(record ^ REMOVED)),
                };
            }
        }
        copies.has_earlier_run = marks(prefix, RUN_WITHIN, RUN_AT).any(|mark| copies.hashes.contains(&mark));
        copies.marks = marks(prefix, RUN_AT, RUN_WITHIN).collect();
        Ok(copies)
    }

    /// An empty collection for [`Copies::adopt`]; `None` if the list knows an earlier run.
    pub fn unlisted(&self) -> Option<UnlistedKeys> {
        (!self.has_earlier_run).then(|| UnlistedKeys {
            scope: self.scope,
            hashes: Vec::new(),
            surplus: 0,
            first_surplus: Vec::new(),
        })
    }

    /// Lists all keys if the source has at least half of them. That is the only trace of a run without a list, and such
    /// a run began with an empty target.
    pub fn adopt(&mut self, keys: UnlistedKeys) {
        let (surplus, all, names) = (keys.surplus, keys.hashes.len() as u64, keys.first_surplus.join(", "));
        if surplus > all / 2 {
            return;
        }
        if surplus > 0 {
            tell!(
                "warning: no earlier run has listed its copies, so all {all} keys count as copies, as in release \
                 0.4.0; this run deletes the {surplus} keys that the source lacks, beginning with {names}"
            );
        }
        keys.hashes.into_iter().for_each(|record| self.insert(record));
    }

    /// Forgets all keys, since the keyspace is empty.
    pub async fn clear(&mut self, store: &mut impl ListStore) -> Result<(), Failure> {
        self.hashes.clear();
        self.ask(store, "CLEAR", &[]).await.map(drop)
    }

    pub fn may_delete(&self, key: &[u8]) -> bool {
        self.covers_all || self.hashes.contains(&hash(self.scope, key))
    }

    /// Returns whether the key is new in the list.
    pub fn add(&mut self, key: &[u8]) -> bool {
        let before = self.hashes.len();
        self.insert(hash(self.scope, key));
        self.hashes.len() > before
    }

    fn insert(&mut self, record: u128) {
        if self.hashes.insert(record) {
            self.unsaved.extend(record.to_le_bytes());
        }
    }

    /// Forgets a key after its deletion, since another client may now take its name.
    pub fn remove(&mut self, key: &[u8]) {
        let record = hash(self.scope, key);
        if self.hashes.remove(&record) {
            self.unsaved.extend((record | REMOVED).to_le_bytes());
        }
    }

    /// Stores the changes. The marks follow the adopted keys, so that an interrupted adoption is repeated.
    pub async fn save(&mut self, store: &mut impl ListStore) -> Result<(), Failure> {
        std::mem::take(&mut self.marks).into_iter().for_each(|mark| self.insert(mark));
        let unsaved = std::mem::take(&mut self.unsaved);
        for records in unsaved.chunks(REQUEST_BYTES) {
            self.ask(store, "ADD", records).await?;
        }
        Ok(())
    }

    /// The running migration does not need the stored list, so a refusal is only a warning, with an empty result.
    async fn ask(
        &mut self,
        store: &mut impl ListStore,
        verb: &str,
        argument: &[u8],
    ) -> Result<Bytes, Failure> {
        if self.is_refused {
            return Ok(Bytes::new());
        }
        Ok(store.ask_list(verb, argument).await?.unwrap_or_else(|reason| {
            tell!(
                "warning: the cluster does not list the copied keys, so --resume may delete other clients' keys; \
                 the list needs release 0.5.0 ({reason})"
            );
            self.is_refused = true;
            Bytes::new()
        }))
    }
}

fn hash(scope: u64, key: &[u8]) -> u128 {
    xxh3_128_with_seed(key, scope) & !REMOVED
}

/// The hash of a prefix in the scope `whole`, and those of its beginnings in the scope `part`.
fn marks(prefix: &[u8], whole: u64, part: u64) -> impl Iterator<Item = u128> {
    (0..=prefix.len()).map(move |length| hash(part, &prefix[..length])).chain([hash(whole, prefix)])
}

/// The result of a migration that has left surplus keys alone.
pub fn kept_keys(count: u64) -> Failure {
    Failure::error(format!(
        "kept {count} keys that the source lacks and that this migration has not copied; all other keys are equal"
    ))
    .next("if they belong to other clients, the migration is complete; otherwise add --resume --delete-surplus")
}

/// The refusal of a source that seems to have lost its data.
pub fn emptied_source() -> Failure {
    Failure::error(
        "the source has none of Quorate's keys, as after a restart without its files; nothing was done",
    )
    .next("check the source's address and data; if Quorate's keys are all outdated, add --delete-surplus")
}
