//! Deleted groups: their rows and files are removed, and no checkpoint brings them back.

use storage::{Files, MemFiles, ReadRows, STATE_FILE, work::StoreWork};
use types::GroupId;

use super::support::{checkpoint, fill, open, read, remove};

const GONE: GroupId = GroupId(64);
const OTHER: GroupId = GroupId(128);

#[test]
fn a_group_goes_with_its_files_and_no_other_group_changes() {
    let files = MemFiles::new();
    let mut store = open(&files).unwrap();
    fill(&mut store, GONE, 500, 1);
    let other = fill(&mut store, OTHER, 5, 2);
    checkpoint(&mut store).unwrap();
    assert!(files.list().unwrap().len() > 1);
    remove(&mut store, GONE);
    drop(store);
    let mut store = open(&files).unwrap();
    // The next job removes the files.
    store.begin_merge().map(|job| job.run()).transpose().unwrap();
    assert_eq!((store.groups(), files.list().unwrap()), (vec![OTHER], vec![STATE_FILE.to_owned()]));
    assert!(read(&store, GONE).unwrap().rows.is_empty());
    assert_eq!(read(&store, OTHER).unwrap(), other);
    assert_eq!(store.scrub(OTHER).unwrap(), other.state.state_hash);
}

/// Removes a group of this many entries. Returns its size, and the rows that the removal has written, looked up and
/// scanned.
fn cost_of_removal(entries: u64) -> (u64, [u64; 3]) {
    let work = || [StoreWork::RowWritten, StoreWork::Lookup, StoreWork::RowScanned].map(StoreWork::total);
    let files = MemFiles::new();
    let mut store = open(&files).unwrap();
    fill(&mut store, GONE, entries, 1);
    checkpoint(&mut store).unwrap();
    let (bytes, before) = (store.run_bytes(), work());
    remove(&mut store, GONE);
    let unlinked = store.begin_merge().expect("the files are unused").run().unwrap();
    store.finish_reclaim(unlinked);
    let after = work();
    assert_eq!(files.list().unwrap(), [STATE_FILE], "two jobs remove a group of any size");
    (bytes, std::array::from_fn(|kind| after[kind] - before[kind]))
}

#[test]
fn the_removal_of_a_group_visits_none_of_its_rows() {
    let [(small, small_work), (large, large_work)] = [300, 2_400].map(cost_of_removal);
    assert!(large > 3 * small, "{small} and {large} bytes");
    assert_eq!(large_work, small_work);
}

/// Changes since the last checkpoint are dropped with the group, even if the checkpoint that contained them fails.
#[test]
fn a_forgotten_group_is_in_no_later_checkpoint() {
    let files = MemFiles::new();
    let mut store = open(&files).unwrap();
    fill(&mut store, GONE, 20, 1);
    let job = store.begin_checkpoint().expect("there are changes");
    fill(&mut store, OTHER, 5, 2);
    store.forget(GONE);
    assert!(store.begin_reclaim(GONE).is_none(), "the checkpoint may yet write its rows");
    drop(job);
    store.abort_checkpoint();
    checkpoint(&mut store).unwrap();
    assert_eq!(store.groups(), [OTHER]);
    assert_eq!(store.state(GONE), storage::GroupState::default());
}
