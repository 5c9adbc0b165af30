//! Damage never becomes an answer, and stays reported.

use std::collections::BTreeSet;

use keyspace::codec::encode_command;
use storage::{DiskRoom, Files, MemFiles, ReadRows, STATE_FILE, StoreError, scrub::Scrubber};
use types::{Limits, LogPosition, Now};

use crate::replica::{Dice, GROUP, Replica, all_rows, delete, key, put};

const EMBEDDED: &[u8] = b"a value in an embedded run";

/// A store with files, embedded runs, deletions, values with places, and versions that keep a file.
fn small_store() -> Replica {
    let mut replica = Replica::new(4 * 1024);
    replica.files.set_capacity(Some(1 << 40));
    replica.store.set_room(DiskRoom { for_puts: 1 << 50, ..DiskRoom::default() });
    for (number, bytes) in [
        (0, 300),
        (1, 300),
        (2, 5),
        (3, 20),
        (5, 4_100),
        (6, 9),
        (7, 4_150),
        (8, 250),
        (9, 250),
        (10, 250),
        (11, 250),
        (12, 250),
        (13, 250),
        (15, 250),
    ] {
        replica.run(&put(number, vec![b'a' + number as u8; bytes]));
    }
    replica.checkpoint().unwrap();
    // This must not be the last commit, or redb verifies the whole file at the next start.
    replica.store.compact().unwrap();
    replica.run(&delete(0, 3));
    replica.run(&put(3, EMBEDDED.to_vec()));
    replica.checkpoint().unwrap();
    replica
}

/// Overwrites a key, and lets a checkpoint and merges copy all that they can.
fn rewrite(replica: &mut Replica) -> Result<(), StoreError> {
    let position = LogPosition { index: replica.store.state(GROUP).applied_index + 1, term: 1 };
    match keyspace::apply(&mut replica.store, GROUP, position, &encode_command(&put(6, vec![1; 4_200]))) {
        Err(keyspace::ApplyError::Store(error)) => return Err(error),
        applied => drop(applied.unwrap()),
    }
    replica.store.set_room(DiskRoom { is_short: true, ..DiskRoom::default() });
    replica.settle()
}

/// Compares each get and scan with that of an intact store. Returns the errors.
fn compare(damaged: &Replica, intact: &Replica) -> Vec<StoreError> {
    let (damaged, intact, rows) = (&damaged.store, &intact.store, all_rows(&intact.store).unwrap());
    let keys = rows.iter().map(|(key, _)| key.clone()).chain((0..3).map(key));
    let gets = keys.map(|key| Ok(damaged.get(GROUP, &key)? == intact.get(GROUP, &key)?));
    let mut backward = Vec::new();
    let scanned = damaged.scan_back(GROUP, &[], &[0xff; 10], &mut |key, _| {
        backward.push(key.to_vec());
        true
    });
    let backward = scanned.map(|()| backward.iter().eq(rows.iter().rev().map(|(key, _)| key)));
    let results = Vec::from_iter(gets.chain([backward, all_rows(damaged).map(|found| found == rows)]));
    assert!(!results.contains(&Ok(false)) && damaged.state(GROUP) == intact.state(GROUP), "a wrong answer");
    results.into_iter().filter_map(Result::err).collect()
}

/// Flips a bit in every `stride`th byte. It skips long stretches of zeros, which are the unused parts of pages.
pub fn flip_bits(stride: usize) {
    let (intact, mut dice, mut found) = (small_store(), Dice(1), 0);
    let mut later = intact.copy(|_| ()).unwrap();
    rewrite(&mut later).unwrap();
    for name in intact.files.list().unwrap() {
        let bytes = intact.files.contents(&name).unwrap();
        let is_used = |at: &usize| bytes[at.saturating_sub(32)..=*at].iter().any(|byte| *byte > 0);
        for at in (0..bytes.len()).step_by(stride).filter(is_used) {
            println!("byte {at} of {name}");
            let errors = match intact.copy(|files| files.flip(&name, at as u64, 1 << dice.below(8))) {
                Ok(mut damaged) => {
                    let before = compare(&damaged, &intact);
                    [
                        before,
                        rewrite(&mut damaged)
                            .map_or_else(|error| vec![error], |()| compare(&damaged, &later)),
                    ]
                    .concat()
                }
                Err(error) => vec![error],
            };
            let names_file = |error: &StoreError| matches!(error, StoreError::Corrupt { file, .. } | StoreError::UnsupportedFormat { file, .. } if *file == name);
            // After a read beyond the file's end, redb rejects all further calls.
            let follows_damage = |error: &StoreError| {
                error.to_string().contains("Previous I/O error") && errors.iter().any(names_file)
            };
            assert!(errors.iter().all(|error| names_file(error) || follows_damage(error)), "{errors:?}");
            assert!(name == STATE_FILE || !errors.is_empty(), "no read has noticed it");
            found += usize::from(!errors.is_empty());
        }
    }
    assert!(found > 5_000 / stride);
}

/// The full tier sets `QUORATE_FLIP_EVERY` to 1.
#[test]
fn a_flipped_bit_is_never_an_answer() {
    let stride = std::env::var("QUORATE_FLIP_EVERY").map_or(61, |bytes| bytes.parse().unwrap());
    flip_bits(stride);
}

/// Flips the last bit of every copy of some bytes in the state file.
fn flip_all(files: &MemFiles, needle: &[u8]) {
    let bytes = files.contents(STATE_FILE).unwrap();
    let places = bytes.windows(needle.len()).enumerate().filter(|(_, window)| *window == needle);
    places.for_each(|(at, _)| files.flip(STATE_FILE, (at + needle.len() - 1) as u64, 1));
}

/// The damaged files after a pass of the scrub, and a minute of its further reads.
fn scrub(replica: &Replica) -> BTreeSet<String> {
    let mut scrubber = Scrubber::open(Now::default(), &replica.store, Default::default(), &Limits::default());
    for now in (0..600).map(|step| Now { mono_ms: step * 100, wall_ms: step * 100 }) {
        if let Some(step) = scrubber.begin_step(now, &replica.store) {
            scrubber.finish_step(now, &replica.store, step.run());
        }
    }
    assert_eq!(scrubber.totals().passes, 1);
    scrubber.damaged_files().clone()
}

#[test]
fn the_scrub_names_each_damaged_file() {
    let intact = small_store();
    assert_eq!(scrub(&intact.copy(|_| ()).unwrap()), BTreeSet::new());
    for name in intact.run_files() {
        for at in (0..intact.files.contents(&name).unwrap().len() as u64).step_by(23) {
            assert_eq!(scrub(&intact.copy(|files| files.flip(&name, at, 4)).unwrap()), [name.clone()].into());
        }
    }
}

#[test]
fn a_new_checksum_of_its_page_does_not_hide_damage() {
    let mut damaged = small_store().copy(|files| flip_all(files, EMBEDDED)).unwrap();
    damaged.run(&put(4, vec![1; 4_200]));
    damaged.checkpoint().unwrap();
    damaged.store.compact().unwrap();
    assert_eq!(scrub(&damaged), [STATE_FILE.to_owned()].into());
}

#[test]
pub fn a_missing_file_is_named() {
    let intact = small_store();
    for name in intact.files.list().unwrap() {
        for length in [None, Some(100)] {
            let lose = |files: &MemFiles| match length {
                Some(length) => files.open(&name).unwrap().set_len(length).unwrap(),
                None => files.remove(&name).unwrap(),
            };
            let error = intact.copy(lose).err();
            assert!(
                matches!(error, Some(StoreError::Corrupt { file, .. }) if file == name),
                "{name} is not missed"
            );
        }
    }
}

#[test]
fn any_bytes_decode_or_are_refused() {
    let mut dice = Dice(3);
    for length in (0..120).cycle().take(20_000) {
        let bytes = (0..length).map(|_| (dice.below(256) % dice.pick(&[1, 1, 3, 12, 256])) as u8);
        storage::store::exercise_decoders(&Vec::from_iter(bytes));
    }
}
