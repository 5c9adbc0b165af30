//! The packed history of format 2: it has the same rows as format 1, in few runs, and checkpoints write little.

use storage::{Format, MemFiles, ReadRows, Store};
use types::{GroupId, LogPosition, limits::RESERVED_KEY_PREFIX};

use super::support::{
    GroupModel, change, checkpoint, forget, history_keys, open, open_with, random, read, snapshot, value,
    write_again,
};

const GROUP: GroupId = GroupId(1);

/// Changes random keys, removes the history of all but the newest `kept` revisions, and writes a checkpoint.
fn round(store: &mut Store, model: &mut GroupModel, changes: u64, kept: u64) {
    let mut random = random(model.state.revision);
    for _ in 0..changes {
        let key = format!("key/{:03}", random() % 300);
        let value =
            (!random().is_multiple_of(9)).then(|| value([8, 64, 65][(random() % 3) as usize], random()));
        change(store, model, GROUP, key.as_bytes(), value, true);
    }
    let old = history_keys(model, model.state.revision.saturating_sub(kept));
    forget(store, model, GROUP, &old);
    checkpoint(store).unwrap();
}

/// Compares all rows, single rows and ranges with the model.
fn check(store: &Store, model: &GroupModel) {
    assert!(read(store, GROUP).unwrap() == *model);
    assert_eq!(store.scrub(GROUP).unwrap(), model.state.state_hash);
    let (keys, mut random): (Vec<_>, _) = (model.rows.keys().collect(), random(model.state.revision));
    for _ in 0..20 {
        let at = random() as usize % keys.len();
        let (key, after) = (keys[at], [keys[at], &[0][..]].concat());
        assert_eq!(store.get(GROUP, key).unwrap().as_ref(), model.rows.get(key));
        for revision in [model.rows[key].mod_revision, u64::MAX] {
            assert_eq!(store.get_written(GROUP, key, revision).unwrap().as_ref(), model.rows.get(key));
        }
        assert_eq!(store.get(GROUP, &after).unwrap(), None);
        let end = keys.get(at + 1 + random() as usize % 200).map_or(vec![0xff; 10], |end| end.to_vec());
        let start = if random().is_multiple_of(2) { key } else { &after };
        let mut expected = model.rows.range(start.clone()..end.clone());
        let mut visit = |key: &[u8], row| {
            assert_eq!(Some((&key.to_vec(), &row)), expected.next());
            true
        };
        store.scan(GROUP, start, Some(&end), &mut visit).unwrap();
        assert_eq!(expected.next(), None);
    }
}

#[test]
fn a_file_of_format_1_keeps_its_history_through_the_upgrade() {
    let files = MemFiles::new();
    let (mut store, mut model) = (open_with(&files, Format::First).unwrap(), GroupModel::default());
    round(&mut store, &mut model, 1_500, 2_000);
    assert_eq!((store.format(), store.history_runs(GROUP)), (Format::First, 0));
    store.allow_format(Format::PackedHistory);
    for number in 0..12 {
        round(&mut store, &mut model, 300, 2_000);
        check(&store, &model);
        if number == 3 {
            drop(store);
            store = open_with(&files, Format::First).unwrap();
        }
        assert_eq!(store.format(), Format::PackedHistory, "a format is never lowered");
    }
    assert!(store.history_runs(GROUP) > 5);
    round(&mut store, &mut model, 10, 0);
    check(&store, &model);
    assert_eq!(store.history_runs(GROUP), 0);
}

#[test]
fn small_checkpoints_leave_few_runs() {
    let (mut store, mut model) = (open(&MemFiles::new()).unwrap(), GroupModel::default());
    for _ in 0..150 {
        round(&mut store, &mut model, 20, 1_500);
    }
    check(&store, &model);
    assert!((8..=20).contains(&store.history_runs(GROUP)), "{} runs", store.history_runs(GROUP));
}

#[test]
fn rows_can_be_removed_and_written_again_in_any_order() {
    let (mut store, mut model) = (open(&MemFiles::new()).unwrap(), GroupModel::default());
    let mut random = random(5);
    for part in [1_000, 2, 50, 2, 300, 3] {
        round(&mut store, &mut model, 900, u64::MAX);
        let mut keys = history_keys(&model, u64::MAX);
        keys.retain(|_| random().is_multiple_of(part));
        forget(&mut store, &mut model, GROUP, &keys);
        keys.iter().step_by(7).for_each(|key| write_again(&mut store, &mut model, GROUP, key));
        checkpoint(&mut store).unwrap();
        check(&store, &model);
    }
}

#[test]
fn snapshots_do_not_depend_on_the_format() {
    let stores = [Format::First, Format::PackedHistory].map(|format| {
        let (mut store, mut model) = (open_with(&MemFiles::new(), format).unwrap(), GroupModel::default());
        (0..4).for_each(|_| round(&mut store, &mut model, 400, 1_200));
        (snapshot(&store, GROUP).unwrap(), store, model)
    });
    assert!(stores[0].0 == stores[1].0);
    for (pieces, mut store, mut model) in stores {
        let snapshot_model = model.clone();
        round(&mut store, &mut model, 400, 1_200);
        let mut staging = store.begin_staging(GROUP).unwrap();
        pieces.iter().for_each(|piece| staging.append(&piece.data).unwrap());
        model = snapshot_model;
        let position = LogPosition { index: model.state.applied_index, term: model.state.applied_term };
        let done = store.begin_install(GROUP, staging, position).unwrap().run().unwrap();
        store.finish_install(done);
        check(&store, &model);
        (0..2).for_each(|_| round(&mut store, &mut model, 400, 1_200));
        check(&store, &model);
    }
}

#[test]
fn a_deleted_group_leaves_no_history() {
    let (mut store, mut model) = (open(&MemFiles::new()).unwrap(), GroupModel::default());
    (0..3).for_each(|_| round(&mut store, &mut model, 700, u64::MAX));
    store.forget(GROUP);
    let mut jobs = 1;
    while {
        let done = store.begin_reclaim(GROUP).unwrap().run().unwrap();
        store.finish_reclaim(done).is_none()
    } {
        jobs += 1;
    }
    assert!(jobs >= 3, "{jobs} jobs for {} rows", model.rows.len());
    store.scan(GROUP, &RESERVED_KEY_PREFIX, None, &mut |key, _| panic!("{key:?} is left")).unwrap();
    assert_eq!((store.history_runs(GROUP), store.scrub(GROUP)), (0, Ok(0)));
}

/// Counts the pages that a checkpoint of 300 changes rewrites, once the history is full at `kept` revisions.
fn pages_written(format: Format, kept: u64) -> usize {
    let files = MemFiles::new();
    let (mut store, mut model) = (open_with(&files, format).unwrap(), GroupModel::default());
    (0..20).for_each(|_| round(&mut store, &mut model, kept / 16, kept));
    pages_changed(&files, || round(&mut store, &mut model, 300, kept))
}

/// Counts the pages of the state file that `work` changes.
fn pages_changed(files: &MemFiles, work: impl FnOnce()) -> usize {
    let before = files.contents("state.redb").unwrap();
    work();
    let after = files.contents("state.redb").unwrap();
    let mut old = before.chunks(4_096);
    after.chunks(4_096).filter(|page| *page != old.next().unwrap_or(&[0; 4_096])).count()
}

#[test]
fn a_long_history_adds_little_to_a_checkpoint() {
    let [short, long] = [1_000, 10_000].map(|kept| pages_written(Format::PackedHistory, kept));
    let unpacked = pages_written(Format::First, 10_000);
    assert!(2 * long < 3 * short && 3 * long < unpacked, "{short} and {long} pages; {unpacked} in format 1");
}

/// Replaces every third key during or after the checkpoint that stores it. Counts the pages of the next checkpoint.
fn pages_after_replacing(is_during: bool) -> usize {
    let files = MemFiles::new();
    let (mut store, mut model) = (open(&files).unwrap(), GroupModel::default());
    let mut put = |store: &mut Store, step: usize, bytes: usize| {
        for number in (0..900).step_by(step) {
            change(
                store,
                &mut model,
                GROUP,
                format!("{number:03}").as_bytes(),
                Some(value(bytes, number)),
                true,
            );
        }
    };
    put(&mut store, 1, 1_000);
    let done = store.begin_checkpoint().unwrap().run().unwrap();
    if is_during {
        put(&mut store, 3, 8);
        store.finish_checkpoint(done);
    } else {
        store.finish_checkpoint(done);
        put(&mut store, 3, 8);
    }
    let pages = pages_changed(&files, || checkpoint(&mut store).unwrap());
    check(&store, &model);
    round(&mut store, &mut model, 1, 0);
    check(&store, &model);
    pages
}

#[test]
fn a_value_that_is_replaced_during_its_checkpoint_is_written_once() {
    assert_eq!(pages_after_replacing(true), pages_after_replacing(false));
}
