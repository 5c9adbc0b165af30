//! The space of deleted rows returns to the file system while the store is used, even if the machine stops at any
//! point.

use std::ops::Range;

use storage::{MemFiles, ReadRows, ShrinkResult, Store};
use types::GroupId;

use super::support::{GroupModel, apply, checkpoint, open, random, read, remove, value};

const GROUP: GroupId = GroupId(1);
/// Free space that the copy must leave, in bytes.
const LEAVES_BYTES: u64 = 8 << 20;

/// Adds groups of about 100 KB each. Their files are so short that the state file has them.
fn add_groups(store: &mut Store, numbers: Range<u64>) {
    for group in numbers.map(|number| GroupId(64 + number)) {
        for key in 0..6 {
            apply(store, &mut GroupModel::default(), group, &[key], Some(vec![key; 16_384]));
        }
    }
    checkpoint(store).unwrap();
}

fn remove_groups(store: &mut Store, numbers: Range<u64>) {
    numbers.for_each(|number| remove(store, GroupId(64 + number)));
}

/// A store whose file is mostly free, before the pages of its last group.
fn mostly_deleted(files: &MemFiles, groups: u64) -> (Store, GroupModel) {
    let (mut store, mut model) = (open(files).unwrap(), GroupModel::default());
    add_groups(&mut store, 0..groups);
    for number in 0..groups / 2 {
        apply(&mut store, &mut model, GROUP, &number.to_be_bytes(), Some(value(4_000, number)));
    }
    checkpoint(&mut store).unwrap();
    remove_groups(&mut store, 0..groups);
    (store, model)
}

fn shrink(store: &mut Store) -> ShrinkResult {
    let job = store.begin_shrink(true, LEAVES_BYTES).expect("none is under way");
    let done = job.run().expect("the disk works");
    let shrunk = done.shrunk();
    store.finish_shrink(done);
    shrunk
}

#[test]
fn the_file_is_shorter_and_holds_the_same() {
    let files = MemFiles::new();
    let (mut store, model) = mostly_deleted(&files, 60);
    let before = files.used_bytes();
    let shrunk = shrink(&mut store);
    assert_eq!((shrunk.before_bytes, shrunk.after_bytes), (before, files.used_bytes()));
    assert!(shrunk.after_bytes < before / 3, "{shrunk:?}");
    assert_eq!(store.file_bytes(), shrunk.after_bytes);
    assert_eq!(read(&store, GROUP).unwrap(), model);
    assert_eq!(store.scrub(GROUP).unwrap(), model.state.state_hash);
    drop(store);
    files.crash(&mut || 0);
    assert_eq!(read(&open(&files).unwrap(), GROUP).unwrap(), model);
}

#[test]
fn without_a_request_only_a_file_that_lost_data_is_copied() {
    let files = MemFiles::new();
    let mut store = open(&files).unwrap();
    let check = |store: &mut Store| {
        let mut job = store.begin_shrink(false, LEAVES_BYTES).unwrap();
        job.release_pages_first();
        let done = job.run().unwrap();
        let shrunk = done.shrunk();
        store.finish_shrink(done);
        shrunk
    };
    for first in (0..600).step_by(100) {
        add_groups(&mut store, first..first + 100);
        let shrunk = check(&mut store);
        assert_eq!(shrunk.after_bytes, shrunk.before_bytes, "from group {first}");
    }
    remove_groups(&mut store, 0..550);
    let shrunk = check(&mut store);
    assert!(shrunk.after_bytes < shrunk.before_bytes / 2, "{shrunk:?}");
}

/// Changes made during the copy are in memory, and the next checkpoint writes them to the new file. Readers of the
/// old file can finish.
#[test]
fn the_store_is_used_while_its_file_is_replaced() {
    let files = MemFiles::new();
    let (mut store, mut model) = mostly_deleted(&files, 20);
    let reader = store.checkpoint();
    let job = store.begin_shrink(true, LEAVES_BYTES).unwrap();
    assert!(store.begin_shrink(true, LEAVES_BYTES).is_none(), "one at a time");
    apply(&mut store, &mut model, GROUP, b"meanwhile", Some(value(500, 1)));
    let behind = store.begin_checkpoint().unwrap();
    let done = job.run().unwrap();
    assert!(job.is_read(), "the reader and the store read the old file");
    let written = behind.run().unwrap();
    store.finish_shrink(done);
    store.finish_checkpoint(written);
    assert_eq!(read(&store, GROUP).unwrap(), model);
    assert!(reader.get(GROUP, &0_u64.to_be_bytes()).unwrap().is_some() && job.is_read());
    drop(reader);
    assert!(!job.is_read());
    drop((job, store));
    files.crash(&mut || 0);
    assert_eq!(read(&open(&files).unwrap(), GROUP).unwrap(), model);
}

#[test]
fn without_room_for_a_copy_the_file_stays() {
    let files = MemFiles::new();
    let (mut store, model) = mostly_deleted(&files, 60);
    let before = files.used_bytes();
    for free_bytes in [0, 1 << 20, 8 << 20] {
        files.set_capacity(Some(before + free_bytes));
        let shrunk = shrink(&mut store);
        let lacks = shrunk.lacks_room.expect("there is no room");
        assert_eq!((shrunk.after_bytes, lacks.free_bytes), (before, free_bytes));
        assert!(lacks.required_bytes > free_bytes);
        assert_eq!((files.used_bytes(), read(&store, GROUP).unwrap()), (before, model.clone()));
        // The required space that the error names is sufficient.
        files.set_capacity(Some(before + lacks.required_bytes));
    }
    assert_eq!(shrink(&mut store).lacks_room, None);
    assert!(files.used_bytes() < before);
}

#[test]
fn without_room_for_a_copy_the_file_is_shortened_in_place() {
    let files = MemFiles::new();
    let (mut store, mut model) = mostly_deleted(&files, 60);
    let before = files.used_bytes();
    storage::reserve::fill(&files).unwrap();
    files.set_capacity(Some(files.used_bytes()));
    let reader = store.checkpoint();
    assert_eq!(store.compact().unwrap(), None, "somebody reads it");
    drop(reader);
    let (was, is) = store.compact().unwrap().expect("nobody else reads it");
    assert_eq!((was, is), (before, files.used_bytes() - storage::reserve::RESERVE_BYTES));
    assert!(is < before / 3, "{before} bytes became {is}");
    assert_eq!(read(&store, GROUP).unwrap(), model);
    files.set_capacity(None);
    apply(&mut store, &mut model, GROUP, b"after", Some(value(500, 1)));
    checkpoint(&mut store).unwrap();
    drop(store);
    files.crash(&mut || 0);
    assert_eq!(read(&open(&files).unwrap(), GROUP).unwrap(), model);
}

/// The machine stops after each possible number of operations. One complete state file with all rows must be left,
/// and no other.
fn stop_everywhere(shorten: &dyn Fn(&mut Store) -> bool) {
    let (mut old, mut new) = (0, 0);
    for operations in 0.. {
        let files = MemFiles::new();
        let (mut store, model) = mostly_deleted(&files, 8);
        let before = files.contents("state.redb").unwrap().len();
        files.halt_after(operations);
        let succeeded = shorten(&mut store);
        drop(store);
        files.crash(&mut random(operations));
        let store = open(&files).unwrap_or_else(|error| panic!("after {operations} operations: {error}"));
        assert_eq!(read(&store, GROUP).unwrap(), model, "after {operations} operations");
        assert_eq!(store.scrub(GROUP).unwrap(), model.state.state_hash);
        assert_eq!(storage::Files::list(&files).unwrap(), ["state.redb"]);
        if files.contents("state.redb").unwrap().len() < before {
            new += 1
        } else {
            old += 1
        }
        if succeeded {
            break;
        }
    }
    println!("{old} kept the old file, {new} the new");
    assert!(old > 5 && new > 0);
}

#[test]
fn power_may_fail_at_every_step_of_a_copy() {
    stop_everywhere(&|store| store.begin_shrink(true, LEAVES_BYTES).unwrap().run().is_ok());
}

#[test]
fn power_may_fail_at_every_step_of_a_compaction_in_place() {
    stop_everywhere(&|store| store.compact().is_ok());
}
