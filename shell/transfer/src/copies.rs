//! The list of the keys that migrations have copied into a keyspace. A comparison deletes a key only if the list has it
//! with its current value, and for the same source. An outdated or incomplete list therefore only keeps keys.
//!
//! The cluster stores the list (`gateway::NodeHandle::copy_list`). Each record has two numbers of 8 bytes: the hash of a
//! name, and a number that belongs to the name. For a key, that is a value's hash, which is listed before it is written.
//! A key from etcd has a second name for its revisions.

use std::{collections::BTreeSet, ops::RangeInclusive};

use bytes::Bytes;
use cli_support::{failure::Failure, output::tell};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const RECORD_BYTES: usize = 16;
/// The number that removes a name's earlier numbers.
const REMOVED: u64 = 0;
/// Most bytes of records in one request.
const REQUEST_BYTES: usize = 4_096 * RECORD_BYTES;
/// The seed for the names of notes. The seed for keys is their source.
const NOTES: u64 = u64::MAX;
/// Most kept keys that are named.
pub const NAMED_KEPT_MAX: u64 = 20;

/// An API of the cluster that stores the list.
pub trait ListStore {
    /// Sends a request. The inner error is a lasting refusal: for a permission, or of a full list.
    async fn ask_list(&mut self, verb: &str, argument: &[u8]) -> Result<Result<Bytes, String>, Failure>;

    /// Reads a whole list with this verb, and returns its pages in order.
    async fn read_list(&mut self, verb: &str) -> Result<Result<Vec<Bytes>, String>, Failure> {
        let (mut end, mut pages) = (u64::MAX, Vec::new());
        while end > 0 {
            let page = match self.ask_list(verb, &end.to_be_bytes()).await? {
                Ok(page) => page,
                Err(reason) => return Ok(Err(reason)),
            };
            let Some((start, records)) = page.split_first_chunk() else { break };
            end = u64::from_be_bytes(*start);
            pages.push(page.slice_ref(records));
        }
        pages.reverse();
        Ok(Ok(pages))
    }
}

/// The copied keys of one keyspace.
#[derive(Default)]
pub struct Copies {
    /// The ID of this run's source.
    pub source: u64,
    records: BTreeSet<(u64, u64)>,
    /// Records that the cluster lacks.
    unsaved: Vec<u8>,
    /// Whether the cluster has refused a request, so that the list is only in memory.
    is_refused: bool,
    /// Whether the user lets every key count as a copy.
    covers_all: bool,
}

impl Copies {
    /// Reads the list.
    pub async fn open(store: &mut impl ListStore, covers_all: bool) -> Result<Copies, Failure> {
        let mut copies = Copies { covers_all, ..Copies::default() };
        for page in copies.unless_refused(store.read_list("READ").await?) {
            for record in page.as_chunks::<RECORD_BYTES>().0.iter().copied().map(u128::from_be_bytes) {
                copies.apply((record >> 64) as u64, record as u64);
            }
        }
        Ok(copies)
    }

    /// Forgets all keys and notes, since the keyspace is empty.
    pub async fn clear(&mut self, store: &mut impl ListStore) -> Result<(), Failure> {
        self.records.clear();
        self.unsaved.clear();
        self.ask(store, "CLEAR", &[]).await
    }

    /// Whether some value of a key counts as a copy.
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.covers_all || self.records.range(all_of(self.name(key))).next().is_some()
    }

    pub fn may_delete(&self, key: &[u8], value_hash: u64) -> bool {
        self.covers_all || self.has_value(key, value_hash)
    }

    pub fn has_value(&self, key: &[u8], value_hash: u64) -> bool {
        self.records.contains(&(self.name(key), value_hash))
    }

    /// Returns whether the value is new in the list.
    pub fn add(&mut self, key: &[u8], value_hash: u64) -> bool {
        self.append(self.name(key), value_hash)
    }

    /// Frees the memory of a key's other values, once this value is written.
    pub fn keep_only(&mut self, key: &[u8], value_hash: u64) {
        self.records.extract_if(all_of(self.name(key)), |record| record.1 != value_hash).for_each(drop);
    }

    /// Forgets a key after its deletion, since another client may now take its name.
    pub fn remove(&mut self, key: &[u8]) {
        self.append(self.name(key), REMOVED);
        self.append(self.revisions_name(key), REMOVED);
    }

    /// The source's revisions of a key's creation and of its newest copied change.
    pub fn revisions(&self, key: &[u8]) -> Option<[i64; 2]> {
        let mut all =
            self.records.range(all_of(self.revisions_name(key))).map(|record| record.1.cast_signed());
        let created = all.next()?;
        Some([created, all.next_back().unwrap_or(created)])
    }

    pub fn set_revisions(&mut self, key: &[u8], revisions: [i64; 2]) {
        let (name, [created, modified]) = (self.revisions_name(key), revisions.map(i64::cast_unsigned));
        if self.revisions(key).is_some_and(|noted| noted[0] != revisions[0] || noted[1] > revisions[1]) {
            self.append(name, REMOVED);
        }
        self.append(name, created);
        self.append(name, modified);
        self.records
            .extract_if(all_of(name), |record| ![created, modified].contains(&record.1))
            .for_each(drop);
    }

    fn revisions_name(&self, key: &[u8]) -> u64 {
        !self.name(key)
    }

    /// The number that a run has noted about its source.
    pub fn note(&self, name: &str) -> Option<u64> {
        self.records.range(all_of(xxh3_64_with_seed(name.as_bytes(), NOTES))).next().map(|record| record.1)
    }

    pub fn set_note(&mut self, name: &str, number: u64) {
        if self.note(name) != Some(number) {
            let name = xxh3_64_with_seed(name.as_bytes(), NOTES);
            self.append(name, REMOVED);
            self.append(name, number);
        }
    }

    fn name(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.source)
    }

    fn append(&mut self, name: u64, number: u64) -> bool {
        let is_change = self.apply(name, number);
        if is_change {
            self.unsaved.extend([name, number].into_iter().flat_map(u64::to_be_bytes));
        }
        is_change
    }

    /// Returns whether the record changes the list.
    fn apply(&mut self, name: u64, number: u64) -> bool {
        match number {
            REMOVED => self.records.extract_if(all_of(name), |_| true).count() > 0,
            _ => self.records.insert((name, number)),
        }
    }

    pub async fn save(&mut self, store: &mut impl ListStore) -> Result<(), Failure> {
        let unsaved = std::mem::take(&mut self.unsaved);
        for records in unsaved.chunks(REQUEST_BYTES) {
            self.ask(store, "ADD", records).await?;
        }
        Ok(())
    }

    async fn ask(&mut self, store: &mut impl ListStore, verb: &str, argument: &[u8]) -> Result<(), Failure> {
        if !self.is_refused {
            self.unless_refused(store.ask_list(verb, argument).await?);
        }
        Ok(())
    }

    /// The running migration does not need the stored list, so a refusal is only a warning, with an empty result.
    fn unless_refused<T: Default>(&mut self, answer: Result<T, String>) -> T {
        answer.unwrap_or_else(|reason| {
            tell!(
                "warning: the cluster does not list the copied keys, so --resume will delete them only with \
                 --delete-surplus ({reason})"
            );
            self.is_refused = true;
            T::default()
        })
    }
}

fn all_of(name: u64) -> RangeInclusive<(u64, u64)> {
    (name, 0)..=(name, u64::MAX)
}

/// Continues a value's hash with more of its parts. A hash begins at 0.
pub fn hash_of<'a>(before: u64, parts: impl IntoIterator<Item = &'a Bytes>) -> u64 {
    parts.into_iter().fold(before, |hash, part| xxh3_64_with_seed(part, hash)).max(REMOVED + 1)
}

/// The result of a migration that has left surplus keys alone.
pub fn kept_keys(count: u64) -> Failure {
    Failure::error(format!(
        "kept {count} keys that the source lacks and that are not listed as its copies; all other keys are equal"
    ))
    .next("if they belong to other clients, the migration is complete; otherwise add --resume --delete-surplus")
}

/// The refusal of a source that seems to have lost its data.
pub fn emptied_source() -> Failure {
    Failure::error(
        "the source has lost the copied keys, as after a restart without its files; nothing was done",
    )
    .next("check the source's address and data; if Quorate's keys are all outdated, add --trust-source")
}

/// The refusal of a source that lacks writes which were copied. `key` is a copy that differs from the source.
pub fn rolled_back_source(key: &[u8]) -> Failure {
    Failure::error(format!(
        "the source has lost writes, as after a restart without its files or a restore, so Quorate \
         may have the only copy of keys such as \"{:.200}\"; these keys were not changed",
        key.escape_ascii().to_string()
    ))
    .next("compare that key at both sides; if the source is right, run the command with --resume --trust-source")
}
