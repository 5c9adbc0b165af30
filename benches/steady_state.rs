//! `cargo bench -p keyspace --bench steady_state`: CPU time of a put on one replica, while the history grows and after
//! it has reached its limit. From then on, each put also causes the removal of an old revision. Prints a table.
//!
//! Nothing is asserted about time. The limits are the defaults of a node, and the store's files are in memory.

#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::{sync::Arc, time::Instant};

use keyspace::{Command, Expect, apply, codec::encode_command, history};
use storage::{Format, MemFiles, ReadRows, Store, StoreOptions};
use types::{GroupId, Limits, LogPosition};

const GROUP: GroupId = GroupId(7);
const VALUE_BYTES: usize = 256;
/// Puts between two compactions.
const STEP_PUTS: u64 = 62_500;

/// Seconds that the parts of the work took.
#[derive(Default)]
struct Spent {
    puts: f64,
    reclaiming: f64,
    checkpoints: f64,
}

fn main() {
    println!("| keys | history | µs to apply | µs to reclaim | µs in checkpoints | total |");
    println!("|---:|---|---:|---:|---:|---:|");
    let limits = Limits::default();
    let puts = limits.history_revisions_max;
    for keys in [10_000, 100_000] {
        let options = StoreOptions { cache_bytes: limits.store_cache_bytes };
        let mut store = Store::open(Arc::new(MemFiles::new()), options).expect("a new store");
        store.allow_format(Format::Levels);
        for phase in ["grows", "at its limit"] {
            let mut spent = Spent::default();
            (0..puts / STEP_PUTS).for_each(|_| step(&mut store, keys, &limits, &mut spent));
            let parts =
                [spent.puts, spent.reclaiming, spent.checkpoints].map(|seconds| seconds * 1e6 / puts as f64);
            let [apply, reclaim, checkpoints] = parts;
            let total: f64 = parts.iter().sum();
            println!("| {keys} | {phase} | {apply:.1} | {reclaim:.1} | {checkpoints:.1} | {total:.1} |");
        }
    }
}

/// Puts keys in a scattered order, and then removes the revisions beyond the limit.
fn step(store: &mut Store, keys: u64, limits: &Limits, spent: &mut Spent) {
    for _ in 0..STEP_PUTS {
        let scattered = xxhash_rust::xxh3::xxh3_64(&store.state(GROUP).revision.to_le_bytes());
        let (key, value) = (format!("key/{:08}", scattered % keys).into_bytes(), vec![b'x'; VALUE_BYTES]);
        spent.puts += run(store, &Command::Put { key, value, expect: Expect::Anything, lease: None });
        spent.checkpoints += checkpoint_if_due(store, limits);
    }
    let revision = store.state(GROUP).revision.saturating_sub(limits.history_revisions_max);
    spent.reclaiming += run(store, &Command::Compact { revision, shard: None });
    while history::floor(store, GROUP).expect("the files are in memory").has_garbage() {
        spent.reclaiming += run(store, &Command::Reclaim { events_max: history::RECLAIM_EVENTS_MAX });
        spent.checkpoints += checkpoint_if_due(store, limits);
    }
}

/// Applies a command, and returns the seconds that this took.
fn run(store: &mut Store, command: &Command) -> f64 {
    let position = LogPosition { index: store.state(GROUP).applied_index + 1, term: 1 };
    let (entry, began) = (encode_command(command), Instant::now());
    apply(store, GROUP, position, &entry).expect("it applies");
    began.elapsed().as_secs_f64()
}

/// Writes a checkpoint if the memtable is full, and returns the seconds that this took.
fn checkpoint_if_due(store: &mut Store, limits: &Limits) -> f64 {
    if store.memtable_bytes() < limits.overlay_bytes {
        return 0.0;
    }
    let began = Instant::now();
    let written = store.begin_checkpoint().expect("the memtable has changes").run();
    store.finish_checkpoint(written.expect("there is room"));
    began.elapsed().as_secs_f64()
}
