//! A small state machine over the store, and an equal model in memory.

use std::{collections::BTreeMap, sync::Arc};

use storage::{
    GroupState, MemFiles, ReadRows, Row, RowMeta, SnapshotPiece, Store, StoreError, StoreOptions, WriteRows,
    rows::row_hash,
};
use types::{
    GroupId, LeaseId,
    limits::{RESERVED_KEY_PREFIX, SNAPSHOT_CHUNK_BYTES},
};

/// A small cache, so that pages are evicted while they are written.
pub const OPTIONS: StoreOptions = StoreOptions { cache_bytes: 64 * 1024 };

pub fn open(files: &MemFiles) -> Result<Store, StoreError> {
    Store::open(Arc::new(files.clone()), OPTIONS)
}

/// SplitMix64.
pub fn random(seed: u64) -> impl FnMut() -> u64 {
    let mut state = seed;
    move || {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

/// Expected state of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupModel {
    pub state: GroupState,
    pub rows: BTreeMap<Vec<u8>, Row>,
}

/// Expected states of all groups; a group without writes is absent.
pub type Model = BTreeMap<GroupId, GroupModel>;

/// Incompressible bytes, which differ for each `salt`.
pub fn value(bytes: usize, salt: u64) -> Vec<u8> {
    let mut random = random(salt);
    let mut value = Vec::with_capacity(bytes + 8);
    while value.len() < bytes {
        value.extend_from_slice(&random().to_le_bytes());
    }
    value.truncate(bytes);
    value
}

/// Applies one entry that puts `value`, or deletes the key if there is none, to the store and to the model, as a
/// keyspace would.
pub fn apply(store: &mut Store, model: &mut GroupModel, group: GroupId, key: &[u8], value: Option<Vec<u8>>) {
    change(store, model, group, key, value, false);
}

/// Like [`apply`]. If `keep` is true, the previous version moves to the history, with an event.
pub fn change(
    store: &mut Store,
    model: &mut GroupModel,
    group: GroupId,
    key: &[u8],
    value: Option<Vec<u8>>,
    keep: bool,
) {
    let mut state = store.state(group);
    let old = store.meta(group, key).expect("the disk is good");
    if let Some(old) = &old {
        state.state_hash = state.state_hash.wrapping_sub(row_hash(key, old));
        state.keys -= 1;
        state.bytes -= key.len() as u64 + old.value_bytes;
    }
    state.applied_index += 1;
    state.applied_term = 1 + state.applied_index / 7;
    if keep && let Some(old) = model.rows.get(key) {
        let to = kept_key(key, old.mod_revision);
        let row = Row { mod_revision: state.revision + 1, ..old.clone() };
        state.state_hash = state.state_hash.wrapping_add(row_hash(&to, &RowMeta::of(&row)));
        store.move_row(group, key, &to, row.mod_revision).expect("the disk is good");
        assert_eq!(store.get(group, key).expect("the disk is good"), None, "the row was moved");
        let event = Row { value: key.repeat(1 + row.mod_revision as usize % 2 * 30), ..row.clone() };
        let event_key = [&RESERVED_KEY_PREFIX[..], b"h", &row.mod_revision.to_be_bytes()].concat();
        state.state_hash = state.state_hash.wrapping_add(row_hash(&event_key, &RowMeta::of(&event)));
        store.put(group, &event_key, event.clone());
        model.rows.extend([(to, row), (event_key, event)]);
    }
    match value {
        Some(value) => {
            state.revision += 1;
            let row = Row {
                create_revision: old.map_or(state.revision, |old| old.create_revision),
                mod_revision: state.revision,
                version: old.map_or(0, |old| old.version) + 1,
                // Half of the rows have a lease, so that both forms are stored.
                lease: (state.revision % 2 == 1).then_some(LeaseId(state.revision)),
                value,
            };
            state.state_hash = state.state_hash.wrapping_add(row_hash(key, &RowMeta::of(&row)));
            state.keys += 1;
            state.bytes += key.len() as u64 + row.value.len() as u64;
            model.rows.insert(key.to_vec(), row.clone());
            store.put(group, key, row);
        }
        None if old.is_some() => {
            state.revision += 1;
            model.rows.remove(key);
            store.delete(group, key);
        }
        None => {}
    }
    store.set_state(group, state);
    model.state = state;
}

/// Returns the key under which the history has a version.
fn kept_key(key: &[u8], revision: u64) -> Vec<u8> {
    [&RESERVED_KEY_PREFIX[..], b"v", key, &revision.to_be_bytes()].concat()
}

/// Writes a checkpoint.
pub fn checkpoint(store: &mut Store) -> Result<(), StoreError> {
    if let Some(job) = store.begin_checkpoint() {
        let done = job.run()?;
        store.finish_checkpoint(done);
    }
    Ok(())
}

/// Removes a group in one commit.
pub fn remove(store: &mut Store, group: GroupId) {
    store.forget(group);
    let done = store.begin_reclaim(group).expect("nothing else runs").run().expect("there is space");
    assert_eq!(store.finish_reclaim(done), Some(group));
}

/// All rows and the state of a group.
pub fn read(store: &Store, group: GroupId) -> Result<GroupModel, StoreError> {
    let mut rows = BTreeMap::new();
    store.scan(group, &[], None, &mut |key, row| {
        assert!(rows.last_key_value().is_none_or(|(last, _): (&Vec<u8>, _)| last[..] < *key));
        rows.insert(key.to_vec(), row);
        true
    })?;
    let metas = rows.iter().rev().map(|(key, row)| (key.clone(), RowMeta::of(row)));
    assert!(metas.eq(read_back(store, group, &[], &AFTER_ALL, usize::MAX)?));
    Ok(GroupModel { state: store.state(group), rows })
}

/// A bound above every key.
pub const AFTER_ALL: [u8; types::limits::ROW_KEY_BYTES_MAX + 1] = [0xff; _];

/// The highest rows of a range.
pub fn read_back(
    store: &Store,
    group: GroupId,
    start: &[u8],
    end: &[u8],
    limit: usize,
) -> Result<Vec<(Vec<u8>, RowMeta)>, StoreError> {
    let mut found = Vec::new();
    store.scan_back(group, start, end, &mut |key, meta| {
        found.push((key.to_vec(), meta));
        found.len() < limit
    })?;
    Ok(found)
}

/// A group's whole snapshot.
pub fn snapshot(store: &Store, group: GroupId) -> Result<Vec<SnapshotPiece>, StoreError> {
    let mut reader = store.open_snapshot(group, SNAPSHOT_CHUNK_BYTES)?;
    let mut pieces = Vec::new();
    while let Some(piece) = reader.next_chunk()? {
        pieces.push(piece);
    }
    Ok(pieces)
}

/// Fills a group with rows of every size class, some overwritten and some deleted, and with a history.
pub fn fill(store: &mut Store, group: GroupId, entries: u64, seed: u64) -> GroupModel {
    let mut model = GroupModel::default();
    let mut random = random(seed);
    for _ in 0..entries {
        let key = format!("key/{:04}", random() % (entries / 2 + 1));
        let bytes = [0, 3, 64, 65, 300, 5_000, 40_000][(random() % 7) as usize];
        let value = (!random().is_multiple_of(5)).then(|| value(bytes, random()));
        change(store, &mut model, group, key.as_bytes(), value, bytes % 2 == 1 || bytes == 300);
    }
    model
}
