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
/// The stores take turns in reading, so that a change of the machine's speed affects all alike.
const READ_ROUNDS: u64 = 101;

/// A filled store with its measurements.
struct Candidate {
    name: &'static str,
    store: Store,
    put_bytes: u64,
    put_us: f64,
    /// The mean times of each round.
    get_us: Vec<f64>,
    list_us: Vec<f64>,
}

fn main() {
    let mut candidates = [
        Candidate::fill("without levels", Format::PackedHistory, 1),
        Candidate::fill("without levels, four times the memtable", Format::PackedHistory, 4),
        Candidate::fill("with levels", Format::Levels, 1),
    ];
    for round in 0..READ_ROUNDS {
        for candidate in &mut candidates {
            candidate.read(round);
        }
    }
    println!("| state file | bytes for a put | µs for a put | µs for a get | µs for a list of {LIST_KEYS} |");
    println!("|---|---:|---:|---:|---:|");
    for Candidate { name, put_bytes, put_us, get_us, list_us, .. } in candidates {
        println!("| {name} | {put_bytes} | {put_us:.1} | {:.1} | {:.0} |", median(get_us), median(list_us));
    }
}

impl Candidate {
    fn fill(name: &'static str, format: Format, memtables: u64) -> Candidate {
        let limits = Limits::default();
        let (files, memtable_bytes) = (MemFiles::new(), memtables * limits.overlay_bytes / 10);
        let options = StoreOptions { cache_bytes: limits.store_cache_bytes / 10 };
        let mut store = Store::open(Arc::new(files.clone()), options).expect("a new store");
        store.allow_format(format);
        store.expect_memtables_of(memtable_bytes);
        (MEASURED_PUTS..KEYS).for_each(|number| put(&mut store, number, memtable_bytes));
        let before = files.written_bytes();
        let put_us = mean_us(MEASURED_PUTS, |number| put(&mut store, number, memtable_bytes));
        let put_bytes = (files.written_bytes() - before) / MEASURED_PUTS;
        Candidate { name, store, put_bytes, put_us, get_us: Vec::new(), list_us: Vec::new() }
    }

    fn read(&mut self, round: u64) {
        let key = |number: u64| key((number * READ_ROUNDS + round) * 7_919 % KEYS);
        self.get_us.push(mean_us(3_000, |number| {
            self.store.get(GROUP, &key(number)).expect("it is read").expect("it exists");
        }));
        self.list_us.push(mean_us(30, |number| {
            let mut listed = 1..LIST_KEYS;
            self.store
                .scan(GROUP, &key(number), Some(b"v"), &mut |_, _| listed.next().is_some())
                .expect("it is read");
        }));
    }
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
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
