//! The background scrub: its coverage, its rate, and its progress across restarts.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use storage::{
    Files, Identity, MemFiles, STATE_FILE, Store, Wal, WalOptions,
    scrub::{SCRUB_FILE, Scrubber},
    segments::{Block, block_key, file_name},
    wal::DurableFrames,
};
use types::{ClusterId, Entry, GroupId, GroupWrite, Limits, NodeId, Now, WriteBatch, WriteSeq};

use super::support::{GroupModel, apply, checkpoint, fill, open, value};

const GROUP: GroupId = GroupId(64);
/// At this rate, a step verifies one leaf or one block.
const BYTES_PER_S: u64 = 64 * 1024;
const BLOCK_BYTES: usize = 40_000;

struct Fixture {
    files: MemFiles,
    store: Store,
    log: DurableFrames,
    now: Now,
}

impl Fixture {
    fn new() -> Fixture {
        let files = MemFiles::new();
        let store = open(&files).unwrap();
        Fixture { files, store, log: DurableFrames::default(), now: Now::default() }
    }

    fn start(&self) -> Scrubber {
        let limits = Limits { scrub_bytes_per_s: BYTES_PER_S, ..Limits::default() };
        Scrubber::open(self.now, &self.store, self.log.clone(), &limits)
    }

    fn put(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        apply(&mut self.store, &mut GroupModel::default(), GROUP, key, value);
    }

    /// Stores a segment of three blocks.
    fn add_segment(&mut self, file: u64) -> [Block; 3] {
        let blocks = [(0, 1), (1, 2), (2, u64::MAX)].map(|(number, rank)| {
            let bytes = value(BLOCK_BYTES, 3 * file + number);
            let mut block = Block { file, position: number * BLOCK_BYTES as u64, ..Block::default() };
            block.extend(&bytes);
            self.store.segments().restore(GROUP, block, &bytes).unwrap();
            self.put(&block_key(file, rank), Some(block.encode()));
            block
        });
        checkpoint(&mut self.store).unwrap();
        blocks
    }

    /// Lets a quarter of a second pass. `meanwhile` runs between the beginning of a step and its reads.
    fn turn(&mut self, scrubber: &mut Scrubber, meanwhile: impl FnOnce(&mut Fixture)) -> Vec<(String, u64)> {
        self.now = Now { mono_ms: self.now.mono_ms + 250, wall_ms: self.now.wall_ms + 250 };
        let Some(step) = scrubber.begin_step(self.now, &self.store) else { return Vec::new() };
        meanwhile(self);
        scrubber.finish_step(self.now, &self.store, step.run())
    }

    /// Runs a whole new pass, and returns its findings.
    fn pass(&mut self, mut meanwhile: impl FnMut(&mut Fixture)) -> Vec<(String, u64)> {
        self.files.create(SCRUB_FILE).unwrap();
        let (mut scrubber, mut found, began_ms) = (self.start(), Vec::new(), self.now.mono_ms);
        while scrubber.totals().passes == 0 {
            found.extend(self.turn(&mut scrubber, &mut meanwhile));
            assert!(self.now.mono_ms < began_ms + 3_600_000, "the pass does not end");
        }
        found
    }
}

#[test]
fn damage_in_any_row_or_value_of_the_state_file_is_found() {
    let mut fixture = Fixture::new();
    let rows =
        Vec::from_iter((0..30).map(|salt| [value(900, salt), value(700 + 100 * salt as usize, 100 + salt)]));
    for [key, value] in &rows {
        fixture.put(key, Some(value.clone()));
    }
    checkpoint(&mut fixture.store).unwrap();
    assert_eq!(fixture.pass(|_| {}), []);
    let bytes = fixture.files.contents(STATE_FILE).unwrap();
    for item in rows.iter().flatten() {
        let tail = &item[item.len() - 16..];
        let copies = Vec::from_iter(
            (0..bytes.len()).filter(|at| bytes[*at] == tail[0] && bytes[*at..].starts_with(tail)),
        );
        let flip = |files: &MemFiles| copies.iter().for_each(|at| files.flip(STATE_FILE, *at as u64 + 15, 4));
        flip(&fixture.files);
        let found = fixture.pass(|_| {});
        assert!(matches!(&found[..], [(file, _)] if file == STATE_FILE), "{found:?} for {copies:?}");
        flip(&fixture.files);
    }
    fixture.files.flip(STATE_FILE, 3, 1);
    assert_eq!(fixture.pass(|_| {}), [(STATE_FILE.to_owned(), 0)]);
}

#[test]
fn damage_in_the_state_of_any_of_many_groups_is_found() {
    let mut fixture = Fixture::new();
    let groups = Vec::from_iter((1..400).map(|number| GroupId(number * 97)));
    for group in &groups {
        apply(&mut fixture.store, &mut GroupModel::default(), *group, b"key", Some(value(8, group.0)));
    }
    checkpoint(&mut fixture.store).unwrap();
    let bytes = fixture.files.contents(STATE_FILE).unwrap();
    for group in groups.into_iter().step_by(45) {
        let hash = fixture.store.checkpointed(group).state_hash.to_le_bytes();
        let copies = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(&hash)));
        let flip = |files: &MemFiles| copies.iter().for_each(|at| files.flip(STATE_FILE, *at as u64, 1));
        flip(&fixture.files);
        assert_eq!(fixture.pass(|_| {}).len(), 1, "group {group}");
        flip(&fixture.files);
    }
}

#[test]
fn a_lack_of_handles_is_no_damage_and_hides_none() {
    let mut fixture = Fixture::new();
    for salt in 0..20 {
        fixture.put(&value(8, salt), Some(value(20_000, salt)));
    }
    let [_, block, _] = fixture.add_segment(1);
    let mut steps = 0_u32;
    let mut mostly_lack_handles = |fixture: &mut Fixture| {
        steps += 1;
        fixture.files.set_lacks_handles(!steps.is_multiple_of(5));
    };
    assert_eq!(fixture.pass(&mut mostly_lack_handles), []);
    fixture.files.flip(&file_name(GROUP, 1), block.position, 1);
    assert_eq!(fixture.pass(&mut mostly_lack_handles), [(file_name(GROUP, 1), block.position)]);
}

/// A report of damage makes an operator replace the disk, so one failed read must not cause it.
#[test]
fn one_failed_read_is_no_damage_but_a_lasting_failure_is() {
    for name in [STATE_FILE.to_owned(), file_name(GROUP, 1)] {
        // Each pass gets a new store, since redb refuses all reads after one failure.
        let pass = |failing: Range<u64>| {
            let mut fixture = Fixture::new();
            fixture.add_segment(1);
            fixture.files.fail_reads(&name, failing);
            (fixture.pass(|_| {}), fixture.files.reads(&name))
        };
        assert_eq!(pass(0..u64::MAX).0, [(name.clone(), 0)]);
        for nth in 0.. {
            let (found, reads) = pass(nth..nth + 1);
            assert_eq!(found, [], "read {nth} of {name}");
            if reads <= nth {
                break;
            }
        }
    }
}

#[test]
fn a_reader_reports_a_block_only_after_two_failed_reads() {
    let mut fixture = Fixture::new();
    let [block, ..] = fixture.add_segment(1);
    for (failures, is_damaged) in [(1, false), (2, true)] {
        fixture.files.fail_reads(&file_name(GROUP, 1), 0..failures);
        assert_eq!(fixture.store.block(GROUP, block).load().is_err(), is_damaged);
        assert_eq!(fixture.store.segments().take_damaged().len(), usize::from(is_damaged));
    }
}

#[test]
fn a_pass_ends_without_findings_beside_a_faster_writer() {
    let (mut fixture, mut file) = (Fixture::new(), 0);
    fill(&mut fixture.store, GroupId(128), 60, 1);
    fixture.add_segment(file);
    let found = fixture.pass(|fixture| {
        for rank in [1, 2, u64::MAX] {
            fixture.put(&block_key(file, rank), None);
            fixture.put(&[rank as u8], Some(value(5_000, file)));
        }
        fixture.files.remove(&file_name(GROUP, file)).unwrap();
        file += 1;
        checkpoint(&mut fixture.store).unwrap();
        fixture.add_segment(file);
    });
    assert_eq!((found, fixture.store.segments().take_damaged().len()), (vec![], 0));
}

#[test]
fn runs_of_two_seconds_reach_every_block() {
    let mut fixture = Fixture::new();
    fill(&mut fixture.store, GroupId(128), 60, 1);
    let blocks = [0, 1, 7].map(|file| fixture.add_segment(file)).concat();
    for block in &blocks {
        fixture.files.flip(&file_name(GROUP, block.file), block.position + 9, 1);
    }
    fixture.files.remove(&file_name(GROUP, 1)).unwrap();
    for _ in 0..100 {
        let mut scrubber = fixture.start();
        for _ in 0..8 {
            fixture.turn(&mut scrubber, |_| {});
        }
    }
    assert_eq!(
        Vec::from_iter(fixture.store.segments().take_damaged().into_iter().map(|(_, block)| block)),
        blocks
    );
    assert_eq!(fixture.start().damaged_files().len(), 3);
    assert_eq!(fixture.start().pass_age_ms(fixture.now), None);
}

#[test]
fn a_pass_keeps_its_rate_and_a_file_is_listed_until_it_is_intact() {
    let mut fixture = Fixture::new();
    let (name, mut found) = (file_name(GROUP, 9), Vec::new());
    for file in 0..10 {
        fixture.add_segment(file);
    }
    fixture.files.flip(&name, 50_000, 1);
    let mut scrubber = fixture.start();
    for is_damaged in [true, true, false] {
        if !is_damaged {
            fixture.files.flip(&name, 50_000, 1);
        }
        for _ in 0..300 {
            found.extend(fixture.turn(&mut scrubber, |_| {}));
            assert!(scrubber.totals().read_bytes <= BYTES_PER_S * (fixture.now.mono_ms + 1_000) / 1_000);
        }
        assert_eq!(scrubber.damaged_files().contains(&name), is_damaged);
        assert_eq!(fixture.store.segments().take_damaged().len(), usize::from(is_damaged));
    }
    assert_eq!((found, scrubber.totals().passes), (vec![(name, BLOCK_BYTES as u64)], 1));
}

#[test]
fn damage_in_any_frame_of_the_log_is_found_until_its_segment_is_freed() {
    let mut fixture = Fixture::new();
    fixture.add_segment(0);
    let identity = Identity { cluster: ClusterId([3; 16]), node: NodeId(1) };
    let options = WalOptions::new(256 * 1024, 300, 5);
    let open_log = || Wal::open(Arc::new(fixture.files.clone()), &identity, options).unwrap().0;
    let (mut wal, mut places) = (open_log(), vec![(1, 100)]);
    for (index, bytes) in (1..).zip([100, 200_000, 100, 90_000, 90_000, 100, 150_000, 100]) {
        if index == 5 {
            wal = open_log();
        }
        let entries = vec![Entry { index, term: 1, data: value(bytes, index).into() }];
        let groups = vec![GroupWrite { group: GROUP, reset: None, entries, hard_state: None }];
        wal.append(&[WriteBatch { seq: WriteSeq(index), groups }]).unwrap();
        places.push((wal.stats().active_sequence, wal.stats().active_offset - 20));
    }
    fixture.log = wal.durable_frames();
    assert_eq!(fixture.pass(|_| {}), []);
    for (sequence, offset) in places {
        let name = format!("wal-{sequence:016x}.log");
        fixture.files.flip(&name, offset, 1);
        let found = fixture.pass(|_| {});
        assert!(
            matches!(&found[..], [(file, at)] if *file == name && *at <= offset),
            "{name} at {offset}: {found:?}"
        );
        fixture.files.flip(&name, offset, 1);
    }
    assert_eq!(wal.retain(&BTreeMap::from([(GROUP, 8)])), Ok(2));
    assert_eq!(fixture.pass(|_| {}), []);
}
