//! The conversion of the stores of earlier releases: on failing disks, and at a node's start.

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use offline::OfflineError;
use server::ServerError;
use storage::{
    Files, GroupState, MemFiles, OldStore, ReadRows, Row, STATE_FILE, Store, StoreError, StoreOptions,
};
use types::GroupId;

use crate::{
    released,
    support::{config, start},
};

const OPTIONS: StoreOptions = StoreOptions { cache_bytes: 1 << 20 };
/// It gives the copy of a small store many files outside the database, as a large store has.
const MEMTABLE_BYTES: u64 = 64 << 10;
/// Formats 1 to 4, and unfinished migrations.
const OLD: [&str; 7] =
    ["0.1.0", "0.3.0", "0.5.0", "0.6.0", "0.5.0-to-0.6.0", "0.5.0-to-0.7.0", "0.6.0-to-0.7.0"];

type Groups = BTreeMap<GroupId, (GroupState, Vec<(Vec<u8>, Row)>)>;

/// The files of a release's store.
fn stored(name: &str) -> MemFiles {
    let (directory, files) = (tempfile::tempdir().unwrap(), MemFiles::new());
    released::unpack(name, directory.path());
    for file in fs::read_dir(directory.path()).unwrap().map(Result::unwrap) {
        let name = file.file_name().into_string().unwrap();
        if name == STATE_FILE || name.starts_with("run-") || name.starts_with("seg-") {
            files.set_contents(&name, fs::read(file.path()).unwrap());
        }
    }
    files
}

/// Returns whether the store was old.
fn convert(files: &MemFiles, is_removed: bool) -> Result<bool, StoreError> {
    let Some(mut old) = OldStore::open(Arc::new(files.clone()), OPTIONS)? else { return Ok(false) };
    old.expect_memtables_of(MEMTABLE_BYTES);
    old.convert(&|_| is_removed, &mut |_| {}).map(|()| true)
}

/// All groups of a converted store, after a check of their hashes and sizes.
fn groups(files: &MemFiles) -> Groups {
    let store = Store::open(Arc::new(files.clone()), OPTIONS).unwrap();
    let read = |group| {
        let mut rows = Vec::new();
        let mut visit = |key: &[u8], row| {
            rows.push((key.to_vec(), row));
            true
        };
        store.scan(group, &[], None, &mut visit).unwrap();
        assert_eq!(store.scrub(group), Ok(store.state(group).state_hash));
        (group, (store.state(group), rows))
    };
    store.groups().into_iter().map(read).collect()
}

fn converted(old: &MemFiles) -> Groups {
    let files = old.copy();
    assert_eq!(convert(&files, false), Ok(true));
    let (before, mut runs) = (old.list().unwrap(), files.list().unwrap());
    runs.retain(|name| name.starts_with("run-"));
    assert!(runs.len() > 3 && !runs.iter().any(|name| before.contains(name)), "{runs:?}");
    groups(&files)
}

#[test]
fn only_an_old_store_is_converted() {
    assert_eq!(convert(&stored("0.7.0"), false), Ok(false));
    for name in OLD {
        let (files, mut percents) = (stored(name), Vec::new());
        assert_eq!(
            Store::open(Arc::new(files.clone()), OPTIONS).err(),
            Some(StoreError::OldFormat),
            "{name}"
        );
        let old = OldStore::open(Arc::new(files.clone()), OPTIONS).unwrap().unwrap();
        old.convert(&|_| false, &mut |percent| percents.push(percent)).unwrap();
        assert!(percents.is_sorted() && percents.last() == Some(&100), "{name}: {percents:?}");
        assert!(groups(&files).len() > 1 && convert(&files, false) == Ok(false), "{name}");
    }
}

#[test]
fn power_may_fail_at_any_step() {
    for name in ["0.5.0", "0.6.0-to-0.7.0"] {
        let old = stored(name);
        let (expected, mut dice, mut kept_old) = (converted(&old), 1_u64, 0);
        let mut random = || {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            dice >> 16
        };
        // Most steps write pages of the new file. The last ones are all tried.
        let ends = |operations| {
            let files = old.copy();
            files.halt_after(operations);
            convert(&files, false).is_ok()
        };
        let all = Vec::from_iter(0..1_u64 << 14).partition_point(|operations| !ends(*operations)) as u64;
        for operations in (0..=all).filter(|at| at % (1 + all / 20) == 0 || at + 30 > all) {
            let files = old.copy();
            files.halt_after(operations);
            drop(convert(&files, false));
            files.crash(&mut random);
            kept_old += u64::from(convert(&files, false).unwrap());
            assert!(groups(&files) == expected, "{name}, after {operations} operations");
        }
        assert!(kept_old > 5, "{name}: {kept_old}");
    }
}

#[test]
fn a_stop_or_a_disk_that_fills_up_leaves_only_the_old_files() {
    let old = stored("0.6.0");
    let (names, expected) = (old.list().unwrap(), converted(&old));
    for fills_up in [false, true] {
        let (files, is_stopped) = (old.copy(), Arc::new(AtomicBool::new(false)));
        let mut store = OldStore::open(Arc::new(files.clone()), OPTIONS).unwrap().unwrap();
        store.expect_memtables_of(MEMTABLE_BYTES);
        store.stop_when(is_stopped.clone());
        let mut disturb = |percent: u64| match percent {
            ..30 => {}
            _ if fills_up => files.set_capacity(Some(files.used_bytes())),
            _ => is_stopped.store(true, Relaxed),
        };
        let error = store.convert(&|_| true, &mut disturb).unwrap_err();
        assert_eq!(matches!(error, StoreError::NoRoomToConvert { .. }), fills_up, "{error}");
        assert_eq!(files.list().unwrap(), names);
        files.set_capacity(None);
        assert!(converted(&files) == expected);
    }
}

#[test]
fn a_full_disk_is_told_the_space_that_suffices() {
    let files = stored("0.6.0");
    let (names, expected) = (files.list().unwrap(), converted(&files));
    files.set_capacity(Some(files.used_bytes() + (2 << 20)));
    let Err(StoreError::NoRoomToConvert { required_bytes, .. }) = convert(&files, false) else {
        panic!("the conversion is not refused")
    };
    assert_eq!(files.list().unwrap(), names);
    files.set_capacity(Some(files.used_bytes() + required_bytes + (1 << 20)));
    assert_eq!(convert(&files, false), Ok(true));
    assert!(groups(&files) == expected);
}

#[test]
fn no_damage_is_copied() {
    let (old, mut found) = (stored("0.5.0"), 0);
    let (expected, bytes) = (converted(&old), old.contents(STATE_FILE).unwrap());
    let used = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at] > 0));
    for at in used.iter().step_by(used.len() / 40) {
        let files = old.copy();
        files.flip(STATE_FILE, *at as u64, 4);
        match convert(&files, false) {
            Ok(_) => assert!(groups(&files) == expected, "byte {at}"),
            Err(_) => found += 1,
        }
    }
    assert!(found > 3, "{found}");
}

#[test]
fn the_remains_of_a_removed_group_are_no_damage() {
    let files = stored("0.6.0");
    let name = files.list().unwrap().into_iter().find(|name| name.starts_with("run-128-")).unwrap();
    files.flip(&name, 100, 1);
    assert!(matches!(convert(&files, false), Err(StoreError::Corrupt { file, .. }) if file == name));
    assert_eq!(convert(&files, true), Ok(true));
    let mut store = Store::open(Arc::new(files.clone()), OPTIONS).unwrap();
    store.forget(GroupId(128));
    let done = store.begin_reclaim(GroupId(128)).unwrap().run().unwrap();
    assert_eq!(store.finish_reclaim(done), Some(GroupId(128)));
    drop(store);
    let mut expected = converted(&stored("0.6.0"));
    expected.remove(&GroupId(128));
    assert!(groups(&files) == expected);
}

#[test]
fn a_command_for_a_stopped_node_names_the_conversion() {
    let directory = tempfile::tempdir().unwrap();
    released::unpack("0.5.0", directory.path());
    let refused = offline::inspect(directory.path(), &mut |_| {}).unwrap_err();
    assert!(refused.next_step().unwrap().contains("quorate upgrade convert"), "{refused}");
    assert!(matches!(offline::StoppedCopy::open(directory.path()), Err(OfflineError::OldFormat)));
    assert_eq!([(); 2].map(|()| offline::convert(directory.path(), &mut |_| {}).unwrap()), [true, false]);
    assert!(!offline::inspect(directory.path(), &mut |_| {}).unwrap().keyspaces.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_upgrade_keeps_the_old_store() {
    let directory = tempfile::tempdir().unwrap();
    released::unpack("b7708da", directory.path());
    let mut config = config(directory.path());
    (config.limits.segment_bytes, config.holds_upgrade) = (Some(6_307_840), true);
    assert!(matches!(start(config).await, Err(ServerError::Held { .. })));
    let files = MemFiles::new();
    files.set_contents(STATE_FILE, fs::read(directory.path().join(STATE_FILE)).unwrap());
    assert_eq!(convert(&files, false), Ok(true));
}
