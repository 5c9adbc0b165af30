//! The space of long values: they take about their size, and return it.

use keyspace::codec::encode_command;
use storage::ReadRows;
use types::GroupId;

use crate::{
    replica::{Dice, GROUP, NO_SPACE, Replica, all_rows, apply, delete, key, put},
    space::{MEMTABLE_BYTES, filled},
};

const DATA_BYTES: u64 = 4_000_000;

fn without_history(mut replica: Replica) -> Replica {
    replica.remove_history();
    replica.settle().unwrap();
    replica
}

#[test]
fn values_take_about_their_size_and_a_quiet_store_returns_it() {
    for value_bytes in [1_000, 4_096, 4_097, 16_384, 200_000] {
        let keys = DATA_BYTES / value_bytes;
        let mut replica = without_history(filled(keys, value_bytes as usize));
        let ratio = |replica: &Replica| {
            (replica.files_bytes() + replica.store.rows_bytes()) as f64
                / replica.store.state(GROUP).bytes as f64
        };
        assert!(ratio(&replica) < 1.1, "{value_bytes}: {}", ratio(&replica));
        (0..keys).step_by(3).for_each(|number| replica.run(&delete(number, 1)));
        replica = without_history(replica);
        let waste_bytes = replica.files_bytes().saturating_sub(replica.store.state(GROUP).bytes);
        assert!(replica.store.waste_bytes().abs_diff(waste_bytes) < DATA_BYTES / 20, "{value_bytes}");
        replica.store.set_quiet(true);
        replica.settle().unwrap();
        assert!(ratio(&replica) < 1.2, "{value_bytes}: {}", ratio(&replica));
        replica.store.scrub(GROUP).unwrap();
    }
}

/// Overwrites random keys of the test's group, with one job between two checkpoints, as on a node without a pause.
fn overwrite(replica: &mut Replica, (keys, value_bytes): (u64, usize), times: u64) {
    let mut dice = Dice(times);
    for _ in 0..times * keys {
        replica.run(&put(dice.below(keys), vec![dice.below(256) as u8; value_bytes]));
        if replica.store.memtable_bytes() >= MEMTABLE_BYTES {
            replica.remove_history();
            replica.checkpoint().unwrap();
            assert!(matches!(replica.merge(), Ok(_) | Err(NO_SPACE)));
        }
    }
}

#[test]
fn a_busy_store_bounds_its_space_its_files_and_its_writes() {
    let mut replica = filled(800, 5_000);
    let before_bytes = replica.files.written_bytes();
    overwrite(&mut replica, (800, 5_000), 5);
    assert!(replica.files_bytes() < 2 * DATA_BYTES, "{}", replica.files_bytes());
    assert!(replica.run_files().len() < 250, "{}", replica.run_files().len());
    let written_bytes = replica.files.written_bytes() - before_bytes;
    assert!(written_bytes < 3 * 5 * DATA_BYTES, "{written_bytes}");
}

#[test]
pub fn a_slow_reader_keeps_only_its_own_files() {
    let (other, mut replica) = (GroupId(128), filled(200, 5_000));
    (0..400).for_each(|number| {
        drop(apply(&mut replica.store, other, &encode_command(&put(number, vec![1; 5_000]))))
    });
    replica.run(&put(0, b"in an embedded file".to_vec()));
    replica.settle().unwrap();
    let (reader, rows) = (replica.store.checkpoint_of(&[GROUP]), all_rows(&replica.store).unwrap());
    replica.store.forget(other);
    let removal = replica.store.begin_reclaim(other).unwrap().run().unwrap();
    assert_eq!(replica.store.finish_reclaim(removal), Some(other));
    overwrite(&mut replica, (200, 5_000), 15);
    replica.remove_history();
    assert!(matches!(replica.settle(), Ok(()) | Err(NO_SPACE)));
    let kept_bytes = replica.files_bytes() - replica.store.run_bytes();
    assert!(replica.store.compact().unwrap().is_some(), "the reader keeps no transaction");
    assert!(all_rows(&reader).unwrap() == rows);
    assert!((900_000..1_100_000).contains(&kept_bytes), "{kept_bytes}");
    assert!(replica.store.kept_bytes() == kept_bytes && replica.store.waste_bytes() >= kept_bytes);
    drop(reader);
    replica.settle().unwrap();
    assert_eq!(replica.files_bytes(), replica.store.run_bytes());
}

#[test]
fn files_that_a_reader_keeps_are_not_copied() {
    for value_bytes in [1_000, 5_000] {
        let mut replica = without_history(filled(400, value_bytes));
        let (reader, before_bytes) = (replica.store.checkpoint_of(&[GROUP]), replica.files_bytes());
        replica.store.set_quiet(true);
        (0..400).step_by(3).for_each(|number| replica.run(&delete(number, 1)));
        replica.remove_history();
        assert_eq!(replica.settle(), Err(NO_SPACE));
        assert!(replica.files_bytes() < before_bytes + before_bytes / 10);
        drop(reader);
        replica.settle().unwrap();
        assert!(replica.files_bytes() < before_bytes * 3 / 4);
    }
}

#[test]
fn the_values_of_small_groups_take_about_their_size_too() {
    let mut replica = Replica::new(types::Limits::default().overlay_bytes);
    for (group, number) in (1..=20).flat_map(|group| (0..12).map(move |number| (GroupId(64 * group), number)))
    {
        apply(&mut replica.store, group, &encode_command(&put(number, vec![1; 16_384])));
    }
    replica.settle().unwrap();
    let used_bytes = replica.store.begin_shrink(false, 0).unwrap().run().unwrap().live_bytes();
    assert!(replica.run_files().is_empty() && used_bytes < 20 * 12 * 16_384 * 12 / 10, "{used_bytes}");
}

#[test]
fn overlapping_readers_bound_the_waste_too() {
    let (mut replica, mut _reader) = (without_history(filled(400, 5_000)), None);
    for round in 1..8 {
        _reader = Some(replica.store.checkpoint_of(&[GROUP]));
        (round..400).step_by(8).for_each(|number| replica.run(&delete(number, 1)));
        replica.remove_history();
        assert!(matches!(replica.settle(), Ok(()) | Err(NO_SPACE)));
    }
    assert!(replica.store.run_bytes() < 3 * replica.store.state(GROUP).bytes);
}

#[test]
fn a_rewrite_reports_damage_and_frees_the_other_files() {
    let intact = without_history(filled(400, 5_000));
    let name = intact.run_files().into_iter().find(|name| name.ends_with(".values")).unwrap();
    let mut replica = intact.copy(|files| files.flip(&name, 100, 1)).unwrap();
    (0..400).step_by(4).for_each(|number| replica.run(&delete(number + 1, 3)));
    replica = without_history(replica);
    assert_eq!(replica.store.take_damaged_files(), [name.clone()].into());
    assert!(replica.files_bytes() < intact.files_bytes() / 3);
    assert!(
        replica.store.get(GROUP, &key(0)).is_err() && replica.store.get(GROUP, &key(4)).unwrap().is_some()
    );
    replica.run(&delete(0, 1));
    replica = without_history(replica);
    assert!(!replica.run_files().contains(&name));
    replica.store.scrub(GROUP).unwrap();
}

#[test]
fn a_compaction_in_place_needs_room_for_its_commits() {
    let mut replica = filled(100, 5_000);
    replica.files.set_capacity(Some(replica.files.used_bytes()));
    assert_eq!(replica.store.compact(), Ok(None));
    replica.files.set_capacity(None);
    storage::reserve::fill(&replica.files).unwrap();
    replica.files.set_capacity(Some(replica.files.used_bytes()));
    assert!(replica.store.compact().unwrap().is_some());
    replica.store.scrub(GROUP).unwrap();
}
