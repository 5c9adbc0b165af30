//! Full disks, and the bounds on space and on the work of reads.

use keyspace::Command;
use storage::{DiskRoom, Files, ReadRows, work::StoreWork};

use crate::replica::{Dice, GROUP, NO_SPACE, Replica, all_rows, delete, key, put, put_at};

pub const MEMTABLE_BYTES: u64 = 512 * 1024;

pub fn filled(keys: u64, value_bytes: usize) -> Replica {
    let mut replica = Replica::new(MEMTABLE_BYTES);
    for number in 0..keys {
        replica.run(&put(number, vec![number as u8; value_bytes]));
        if replica.store.memtable_bytes() >= MEMTABLE_BYTES {
            replica.settle().unwrap();
        }
    }
    replica.settle().unwrap();
    replica
}

#[test]
pub fn deletions_free_a_full_disk() {
    // Every file keeps some of its rows, so only merges can free it.
    for (keys, value_bytes, batch, spare_bytes) in
        [(3_200, 4_000, 1_600, 6 << 20), (1_600, 8_000, 800, 2 << 20), (12_000, 200, 160, 2 << 20)]
    {
        let mut replica = filled(keys, value_bytes);
        let (used_bytes, for_deletes) = (replica.files.used_bytes(), replica.store.checkpoint_bytes_least());
        replica.files.set_capacity(Some(used_bytes + for_deletes + spare_bytes));
        replica.store.set_room(DiskRoom { for_puts: 1 << 30, for_deletes, is_short: true });
        for first in (0..keys).step_by(8) {
            replica.run(&delete(first, 7));
            if first % batch == 0 {
                replica.checkpoint().expect("the deletions fit");
                assert!(replica.files.used_bytes() < used_bytes + (2 << 20), "the deletions fit");
                assert!([Ok(()), Err(NO_SPACE)].contains(&replica.settle()));
            }
        }
        let rows = all_rows(&replica.store).unwrap();
        replica.checkpoint().expect("the deletions fit");
        assert!(all_rows(&replica.copy(|_| ()).unwrap().store).unwrap() == rows);
        replica.remove_history();
        assert!(replica.store.wants_checkpoint());
        replica.settle().unwrap();
        replica.store.scrub(GROUP).unwrap();
        assert!(replica.files.used_bytes() + keys * value_bytes as u64 / 2 < used_bytes);
    }
}

#[test]
fn one_large_deletion_needs_only_the_space_of_its_files() {
    let (keys, mut replica) = (12_000, filled(12_000, 300));
    let (used_bytes, for_deletes) = (replica.files.used_bytes(), replica.store.checkpoint_bytes_least());
    replica.store.set_room(DiskRoom { for_puts: 1 << 30, for_deletes, is_short: true });
    replica.run(&delete(0, keys));
    let rows = all_rows(&replica.store).unwrap();
    let files_bytes = keys * storage::deletion_bytes(key(0).len(), 300);
    assert!(replica.store.checkpoint_bytes_required() > for_deletes + 2 * files_bytes);
    // Each attempt that fails returns the space of its files.
    let fits = |spare_bytes: &u64| {
        replica.files.set_capacity(Some(used_bytes + spare_bytes));
        let result = replica.checkpoint();
        assert!(result.is_ok() || (result == Err(NO_SPACE) && replica.files.used_bytes() == used_bytes));
        result.is_ok()
    };
    let needed_bytes = (0..).step_by(100_000).find(fits).unwrap();
    assert!(needed_bytes < for_deletes + files_bytes, "{needed_bytes}");
    assert!(all_rows(&replica.copy(|_| ()).unwrap().store).unwrap() == rows);
    replica.store.scrub(GROUP).unwrap();
}

#[test]
fn checkpoints_alone_bound_the_runs_and_merges_bound_the_space() {
    let (mut replica, mut dice) = (filled(2_000, 200), Dice(2));
    let first_bytes = replica.store.run_bytes();
    for _ in 0..60 {
        (0..200).for_each(|_| replica.run(&put(dice.below(2_000), vec![1; 200])));
        replica.run(&Command::Compact { revision: replica.store.state(GROUP).revision - 400, shard: None });
        (0..2).for_each(|_| replica.run(&Command::Reclaim { events_max: 256 }));
        replica.checkpoint().unwrap();
        assert!(replica.store.depth() <= 15);
    }
    replica.settle().unwrap();
    assert!(replica.store.depth() <= 6 && replica.store.run_bytes() < 2 * first_bytes);
}

#[test]
fn a_scan_of_many_deletions_has_them_merged() {
    let mut replica = filled(8_000, 8);
    replica.store.request_full_merge();
    replica.settle().unwrap();
    replica.store.end_full_merge();
    (0..3).for_each(|part| replica.run(&delete(part * 400, 400)));
    replica.settle().unwrap();
    for is_merged in [true, false] {
        all_rows(&replica.store).unwrap();
        assert_eq!(replica.merge(), Ok(is_merged));
        replica.settle().unwrap();
    }
}

#[test]
fn a_quiet_group_has_no_files() {
    let mut replica = Replica::new(types::Limits::default().overlay_bytes);
    for number in 0..40 {
        replica.run(&put(number, vec![1; [1_000, 5_000][number as usize % 2]]));
        replica.settle().unwrap();
    }
    assert_eq!(replica.files.list().unwrap(), [storage::STATE_FILE]);
}

#[test]
fn the_ends_of_a_queue_cost_the_same_after_many_deletions() {
    for is_stack in [false, true] {
        let mut replica = Replica::new(types::Limits::default().overlay_bytes);
        let item = |number: u64| if is_stack { 3_000 - number } else { number };
        (0..1_000).for_each(|number| replica.run(&put(item(number), Vec::new())));
        replica.checkpoint().unwrap();
        for number in 0..1_500 {
            replica.run(&put(item(number + 1_000), Vec::new()));
            let (before, mut found) = (StoreWork::RowScanned.total(), None);
            let mut visit = |key: &[u8], _| found.replace(key.to_vec()).is_some();
            match is_stack {
                true => replica.store.scan_back(GROUP, b"key/", b"key0", &mut visit).unwrap(),
                false => replica.store.scan_meta(GROUP, b"key/", Some(b"key0"), &mut visit).unwrap(),
            }
            assert_eq!(found, Some(key(item(number))));
            assert!(StoreWork::RowScanned.total() - before <= 20, "after {number} deletions");
            replica.run(&delete(item(number), 1));
        }
    }
}

#[test]
fn keys_with_long_prefixes_take_little_space() {
    let mut replica = Replica::new(8 * MEMTABLE_BYTES);
    let key = |number: u64| [vec![b'a' + (number / 2_000) as u8; 3_000], key(number)].concat();
    (0..6_000).for_each(|number| replica.run(&put_at(key(number), vec![1; 100])));
    replica.remove_history();
    replica.settle().unwrap();
    assert!(replica.store.run_bytes() + replica.store.rows_bytes() < 6_000 * 500);
    for number in (0..6_100).step_by(7) {
        assert_eq!(replica.store.get(GROUP, &key(number)).unwrap().is_some(), number < 6_000);
    }
}
