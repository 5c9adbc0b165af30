//! Deleted groups: their rows and files are removed, and no checkpoint brings them back.

use storage::{Files, MemFiles, ReadRows, STATE_FILE};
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
