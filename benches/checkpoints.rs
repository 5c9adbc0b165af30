//! `cargo bench -p keyspace --bench checkpoints`: the cost of random keys in a large state file, with and without its
//! levels. Prints a table.
//!
//! The keys, the memtable and the cache have a tenth of their size on a node with ten million keys. The bytes for each
//! put estimate that node's, without its log. The files are in memory, and nothing is asserted about time.

#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::{sync::Arc, time::Instant};

use keyspace::{Command, Expect, apply, codec::encode_command};
use storage::{Format, MemFiles, ReadRows, Store, StoreOptions};
use types::{GroupId, Limits, LogPosition};

const GROUP: GroupId = GroupId(7);
const KEYS: u64 = 1_000_000;
/// The last puts, which are measured.
const MEASURED_PUTS: u64 = 200_000;
const LIST_KEYS: u64 = 100;

fn main() {
    println!("| state file | bytes for a put | µs for a put | µs for a get | µs for a list of {LIST_KEYS} |");
    println!("|---|---:|---:|---:|---:|");
    let limits = Limits::default();
    for (name, format, memtables) in [
        ("without levels", Format::PackedHistory, 1),
        ("without levels, four times the memtable", Format::PackedHistory, 4),
        ("with levels", Format::Levels, 1),
    ] {
        let (files, memtable_bytes) = (MemFiles::new(), memtables * limits.overlay_bytes / 10);
        let options = StoreOptions { cache_bytes: limits.store_cache_bytes / 10 };
        let mut store = Store::open(Arc::new(files.clone()), options).expect("a new store");
        store.allow_format(format);
        store.expect_memtables_of(memtable_bytes);
        (MEASURED_PUTS..KEYS).for_each(|number| put(&mut store, number, memtable_bytes));
        let before = files.written_bytes();
        let put_us = mean_us(MEASURED_PUTS, |number| put(&mut store, number, memtable_bytes));
        let bytes = (files.written_bytes() - before) / MEASURED_PUTS;
        let get_us = mean_us(KEYS / 5, |number| {
            store.get(GROUP, &key(number * 7_919 % KEYS)).expect("it is read").expect("it exists");
        });
        let list_us = mean_us(3_000, |number| {
            let mut listed = 1..LIST_KEYS;
            store
                .scan(GROUP, &key(number), Some(b"v"), &mut |_, _| listed.next().is_some())
                .expect("it is read");
        });
        println!("| {name} | {bytes} | {put_us:.1} | {get_us:.1} | {list_us:.0} |");
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("u/{:032x}", xxhash_rust::xxh3::xxh3_128(&number.to_le_bytes())).into_bytes()
}

/// Puts a new key, and writes a checkpoint if the memtable is full.
fn put(store: &mut Store, number: u64, memtable_bytes: u64) {
    let command =
        Command::Put { key: key(number), value: vec![b'x'; 200], expect: Expect::Anything, lease: None };
    let position = LogPosition { index: store.state(GROUP).applied_index + 1, term: 1 };
    apply(store, GROUP, position, &encode_command(&command)).expect("it applies");
    if store.memtable_bytes() >= memtable_bytes {
        let written = store.begin_checkpoint().expect("the memtable has changes").run();
        store.finish_checkpoint(written.expect("there is room"));
    }
}

fn mean_us(count: u64, work: impl FnMut(u64)) -> f64 {
    let began = Instant::now();
    (0..count).for_each(work);
    began.elapsed().as_secs_f64() * 1e6 / count as f64
}
