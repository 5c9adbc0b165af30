//! The levels of format 3: scattered changes wait in them, and no read can tell.

use storage::{Format, MemFiles, ReadRows, Store, work::StoreWork};
use types::{GroupId, LogPosition, limits::RESERVED_KEY_PREFIX};

use super::support::{
    GroupModel, change, checkpoint, forget, history_keys, open_with, random, read, read_back, snapshot, value,
};

const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];
/// A checkpoint is expected to have 32 rows, so a table of 1,024 rows has two levels.
const MEMTABLE_BYTES: u64 = 16 * 1024;

fn key(number: u64) -> Vec<u8> {
    format!("key/{number:08}").into_bytes()
}

fn open(files: &MemFiles, format: Format) -> Store {
    let mut store = open_with(files, format).unwrap();
    store.expect_memtables_of(MEMTABLE_BYTES);
    store
}

struct World {
    files: MemFiles,
    store: Store,
    models: [GroupModel; 2],
    /// The keys have numbers below this one.
    numbers: u64,
    random: Box<dyn FnMut() -> u64>,
}

impl World {
    /// Each group has `keys` keys, with even numbers.
    fn new(format: Format, keys: u64, seed: u64) -> World {
        let files = MemFiles::new();
        let (store, random) = (open(&files, format), Box::new(random(seed)));
        let mut world = World { files, store, models: Default::default(), numbers: 2 * keys, random };
        for at in 0..2 {
            (0..keys).for_each(|number| world.set(at, 2 * number, Some(number as usize % 2 * 70), false));
        }
        checkpoint(&mut world.store).unwrap();
        world
    }

    fn set(&mut self, at: usize, number: u64, bytes: Option<usize>, keep: bool) {
        let value = bytes.map(|bytes| value(bytes, (self.random)()));
        change(&mut self.store, &mut self.models[at], GROUPS[at], &key(number), value, keep);
    }

    /// Changes random keys among `span` neighbours.
    fn scatter(&mut self, changes: u64, span: u64) {
        let first = (self.random)() % (self.numbers - span + 1);
        for _ in 0..changes {
            let (number, dice) = (first + (self.random)() % span, (self.random)() as usize);
            self.set(dice % 2, number, [None, Some(9), Some(70)][dice % 3], dice.is_multiple_of(5));
        }
    }

    fn rounds(&mut self, rounds: u64, changes: u64) {
        for _ in 0..rounds {
            self.scatter(changes, self.numbers);
            checkpoint(&mut self.store).unwrap();
        }
    }

    fn restart(&mut self) {
        self.files.crash(&mut self.random);
        self.store = open(&self.files, Format::Levels);
    }

    fn rows_in_levels(&self) -> u64 {
        self.store.level_rows().iter().sum()
    }

    fn check(&mut self) {
        for (group, model) in GROUPS.into_iter().zip(&self.models) {
            assert!(read(&self.store, group).unwrap() == *model);
            assert_eq!(self.store.scrub(group), Ok(model.state.state_hash));
            for _ in 0..100 {
                let first = (self.random)() % self.numbers;
                let (start, end, mut found) = (key(first), key(first + first % 9), Vec::new());
                assert_eq!(self.store.get(group, &start).unwrap().as_ref(), model.rows.get(&start));
                let mut visit = |key: &[u8], _| {
                    found.push(key.to_vec());
                    true
                };
                self.store.scan(group, &start, Some(&end), &mut visit).unwrap();
                let back = read_back(&self.store, group, &start, &end, usize::MAX).unwrap();
                assert!(found.iter().rev().eq(back.iter().map(|(key, _)| key)));
                assert!(found.iter().eq(model.rows.range(start..end).map(|(key, _)| key)));
            }
        }
    }
}

#[test]
fn scattered_and_neighbouring_changes_equal_a_plain_table() {
    for seed in 0..3 {
        println!("seed {seed}");
        let mut world = World::new(Format::Levels, 1_000, seed);
        for round in 0..60 {
            world.scatter(48, if round % 4 == 3 { 40 } else { world.numbers });
            let job = world.store.begin_checkpoint().unwrap();
            world.scatter(16, world.numbers);
            world.store.finish_checkpoint(job.run().unwrap());
            if round % 6 == 0 {
                let old = history_keys(&world.models[0], world.models[0].state.revision - 100);
                forget(&mut world.store, &mut world.models[0], GROUPS[0], &old);
                checkpoint(&mut world.store).unwrap();
                world.check();
            }
            if round % 18 == 0 {
                world.restart();
            }
        }
        let rows = world.store.level_rows();
        assert!((300..900).contains(&rows[0]), "the levels have {rows:?} rows");
    }
}

#[test]
fn scattered_changes_cost_less_than_half_with_levels() {
    let written = |format, keys| {
        let mut world = World::new(format, keys, 1);
        world.store.expect_memtables_of(8 * MEMTABLE_BYTES);
        let mut round = || {
            let before = world.files.written_bytes();
            for _ in 0..256 {
                let number = ((world.random)() % world.numbers) | 1;
                world.set(0, number, Some(9), false);
            }
            checkpoint(&mut world.store).unwrap();
            (world.files.written_bytes() - before) / 256
        };
        // The levels are full before the rounds that count.
        (0..keys / 300).for_each(|_| _ = round());
        (0..10).map(|_| round()).sum::<u64>() / 10
    };
    let [with, without] = [Format::Levels, Format::PackedHistory].map(|format| written(format, 20_000));
    assert!(2 * with < without, "{with} bytes for a change, and {without} in format 2");
}

/// Stops the machine at each operation of a checkpoint.
fn stop_everywhere(mut world: World) {
    let (files, old, format) = (world.files.copy(), world.models.clone(), world.store.format());
    for operations in 0.. {
        (world.files, world.models, world.random) = (files.copy(), old.clone(), Box::new(random(5)));
        world.restart();
        world.scatter(64, world.numbers);
        world.files.halt_after(operations);
        let has_succeeded = checkpoint(&mut world.store).is_ok();
        world.random = Box::new(random(operations));
        world.restart();
        if !has_succeeded && world.store.state(GROUPS[0]) == old[0].state {
            assert_eq!(world.store.format(), format);
            world.models = old.clone();
        }
        world.check();
        if has_succeeded {
            return assert!(operations > 5 && world.rows_in_levels() > 0 && world.store.usage().is_some());
        }
    }
}

#[test]
fn an_interrupted_change_of_the_format_leaves_the_old_file() {
    for format in [Format::First, Format::PackedHistory] {
        let mut world = World::new(format, 400, 2);
        world.rounds(3, 40);
        assert_eq!((world.rows_in_levels(), world.store.usage()), (0, None));
        stop_everywhere(world);
    }
}

#[test]
fn rows_move_between_levels_as_a_whole_or_not_at_all() {
    let mut world = World::new(Format::Levels, 600, 3);
    world.rounds(20, 40);
    stop_everywhere(world);
}

#[test]
fn a_flipped_bit_in_the_levels_is_found_or_harmless() {
    let mut world = World::new(Format::Levels, 600, 4);
    world.rounds(8, 40);
    let contents = world.files.contents("state.redb").unwrap();
    // The keys of blocks and summaries have the oldest level, the group, and then a key.
    let start = [&[0; 23][..], b"\x01key/"].concat();
    let pages =
        contents.chunks(4_096).zip(0..).filter(|(page, _)| page.windows(start.len()).any(|at| at == start));
    let mut found = 0;
    for offset in pages.flat_map(|(_, page)| (0..900).step_by(53).map(move |offset| 4_096 * page + offset)) {
        let damaged = world.files.copy();
        damaged.flip("state.redb", offset, 1 << (offset % 8));
        let opened = open_with(&damaged, Format::Levels);
        match opened.and_then(|store| store.scrub(GROUPS[0]).and_then(|_| read(&store, GROUPS[0]))) {
            Ok(rows) => assert!(rows == world.models[0], "other rows, and no error"),
            Err(_) => found += 1,
        }
    }
    assert!(found > 10, "{found}");
}

#[test]
fn copies_snapshots_and_deleted_groups_include_the_levels() {
    let mut world = World::new(Format::Levels, 1_000, 5);
    world.rounds(10, 40);
    let (pieces, sent) = (snapshot(&world.store, GROUPS[0]).unwrap(), world.models[0].clone());
    (0..4).for_each(|number| world.set(0, number, Some(1_000_000), false));
    world.rounds(3, 40);
    let mut staging = world.store.begin_staging(GROUPS[0]).unwrap();
    pieces.iter().for_each(|piece| staging.append(&piece.data).unwrap());
    let position = LogPosition { index: sent.state.applied_index, term: sent.state.applied_term };
    let done = world.store.begin_install(GROUPS[0], staging, position).unwrap().run().unwrap();
    world.store.finish_install(done);
    world.models[0] = sent;
    world.check();

    let done = world.store.begin_shrink(true, 0).unwrap().run().unwrap();
    assert!(done.shrunk().after_bytes < done.shrunk().before_bytes && world.rows_in_levels() > 0);
    world.store.finish_shrink(done);
    world.check();
    world.restart();
    world.check();

    world.store.forget(GROUPS[1]);
    while {
        let done = world.store.begin_reclaim(GROUPS[1]).unwrap().run().unwrap();
        world.store.finish_reclaim(done).is_none()
    } {}
    world.models[1] = GroupModel::default();
    world.check();
    assert_eq!((world.rows_in_levels(), world.store.usage().unwrap().len()), (0, 1));
}

#[test]
fn a_scan_over_many_deletions_has_them_removed() {
    let mut world = World::new(Format::Levels, 5_000, 6);
    for first in 0..10 {
        (first..2_000).step_by(10).for_each(|number| world.set(0, 2 * number, None, false));
        checkpoint(&mut world.store).unwrap();
    }
    assert!(world.rows_in_levels() == 2_000 && !world.store.wants_checkpoint());
    for _ in 0..20 {
        world.store.scan(GROUPS[0], &[], Some(&RESERVED_KEY_PREFIX), &mut |_, _| false).unwrap();
        checkpoint(&mut world.store).unwrap();
    }
    assert!(world.rows_in_levels() <= 1_024, "{:?}", world.store.level_rows());
    world.check();
}

#[test]
fn a_deleted_value_counts_as_history_until_it_is_forgotten() {
    let mut world = World::new(Format::Levels, 0, 7);
    let kilobytes = |world: &mut World| {
        checkpoint(&mut world.store).unwrap();
        let usage = world.store.usage().unwrap()[&GROUPS[0]];
        [usage.data_bytes, usage.history_bytes].map(|bytes| bytes / 1_000)
    };
    world.set(0, 1, Some(50_000), true);
    assert_eq!(kilobytes(&mut world), [50, 0]);
    world.set(0, 1, None, true);
    assert_eq!(kilobytes(&mut world), [0, 50]);
    let history = history_keys(&world.models[0], u64::MAX);
    forget(&mut world.store, &mut world.models[0], GROUPS[0], &history);
    assert_eq!(kilobytes(&mut world), [0, 0]);
}

#[test]
fn a_backward_scan_passes_only_the_rows_that_it_returns() {
    let mut world = World::new(Format::Levels, 1_000, 0);
    world.rounds(10, 48);
    assert!(world.rows_in_levels() > 0);
    let before = StoreWork::RowScanned.total();
    assert_eq!(read_back(&world.store, GROUPS[0], b"key/", b"key0", 20).unwrap().len(), 20);
    assert!(StoreWork::RowScanned.total() - before <= 20);
}
