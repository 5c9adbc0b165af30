//! `cargo bench -p keyspace --bench entries`: time to apply the largest entries, time of the largest reads, which
//! block a node meanwhile, and the memory that entries take until the next checkpoint. Each runs on a checkpointed
//! store of 200,000 keys with values of 256 bytes. Prints a table.
//!
//! Nothing is asserted about time. The store's files are in memory, so the times are processor time.

use std::{fs, sync::Arc};

use keyspace::{
    Command, Effect, Expect, KeyRange, Keys, LeaseCommand, LeaseQuery, Outcome, Query, QueryAnswer, Txn,
    TxnOp, TxnOutcome, answer, apply, codec::encode_command, lease::leases,
};
use storage::{MemFiles, ReadRows, Store, StoreOptions};
use types::{
    GroupId, LeaseId, LogPosition,
    limits::{COUNT_KEYS_MAX, OLD_LEASES_MAX, SMALL_LEASE_KEYS_MAX},
};

const GROUP: GroupId = GroupId(7);
const KEYS: usize = 200_000;
const VALUE_BYTES: usize = 256;

fn main() {
    println!("| what | milliseconds | MiB until the next checkpoint |");
    println!("|---|---:|---:|");
    for count in [1_000, 10_000, 100_000] {
        let mut store = filled();
        let keys = Keys::Range(range(count));
        row(&format!("delete a range of {count} keys"), &mut store, |store| {
            done(
                store,
                &Command::Txn(Txn { then: vec![TxnOp::delete(keys)], ..Txn::default() }),
                count as u64,
            );
        });
    }
    let mut store = filled();
    for (name, limit) in [("10,000 keys", 10_000), ("100,000 keys", 100_000)] {
        let count = TxnOp::Range { range: range(limit), limit: 1, keys_only: true, count: true, at: None };
        let txn = Query::Txn(Txn { then: vec![count], ..Txn::default() });
        row(&format!("count {name} in a transaction"), &mut store, |store| asked(store, &txn));
    }
    let count = Query::Count { range: KeyRange::default(), limit: COUNT_KEYS_MAX };
    row(&format!("a page of a count: {COUNT_KEYS_MAX} keys"), &mut store, |store| asked(store, &count));
    let newest = store.state(GROUP).revision;
    let past = Query::At { revision: newest, query: Box::new(count) };
    row("the same at a revision", &mut store, |store| asked(store, &past));
    for number in 0..SMALL_LEASE_KEYS_MAX {
        let key = format!("leased/{number:06}").into_bytes();
        let (value, expect, lease) = (vec![b'x'; VALUE_BYTES], Expect::Anything, Some(LeaseId(1)));
        if number == 0 {
            applied(&mut store, &grant(1));
        }
        applied(&mut store, &Command::Put { key, value, expect, lease });
    }
    let mut store = checkpointed(store);
    row(&format!("revoke a lease of {SMALL_LEASE_KEYS_MAX} keys"), &mut store, |store| {
        applied(store, &Command::Lease(LeaseCommand::Revoke { id: LeaseId(1) }));
    });
    for number in 0..OLD_LEASES_MAX {
        applied(&mut store, &grant(2 + number));
        if number % 65_536 == 0 {
            store = checkpointed(store);
        }
    }
    let mut store = checkpointed(store);
    row(&format!("read {OLD_LEASES_MAX} leases, as a new leader does"), &mut store, |store| {
        let mut found = Vec::new();
        leases(store, GROUP, None, &mut |id, record| {
            found.push((id, record));
            true
        })
        .expect("the files are in memory");
        assert_eq!(found.len() as u64, OLD_LEASES_MAX);
    });
    let show = Query::Lease(LeaseQuery::List { shard: 0, after: None, limit: 1_000 });
    row("list 1,000 leases", &mut store, |store| asked(store, &show));
}

fn row(what: &str, store: &mut Store, work: impl FnOnce(&mut Store)) {
    // The allocator tidies up memory freed by the last checkpoint at the next large request. This request makes
    // that happen before the measured work.
    drop(std::hint::black_box(vec![1_u8; 100_000]));
    let (before, began) = (store.memtable_bytes(), computing_ns());
    work(store);
    let ms = (computing_ns() - began) as f64 / 1e6;
    println!("| {what} | {ms:.1} | {} |", (store.memtable_bytes() - before) >> 20);
}

/// Returns the processor time of this thread in nanoseconds.
fn computing_ns() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/schedstat").expect("Linux tells it");
    text.split(' ').next().and_then(|first| first.parse().ok()).expect("nanoseconds come first")
}

fn range(keys: usize) -> KeyRange {
    KeyRange { start: b"k".to_vec(), end: Some(format!("k{keys:06}").into_bytes()) }
}

fn filled() -> Store {
    let mut store =
        Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 128 << 20 }).expect("a new store");
    for number in 0..KEYS {
        let (key, value) = (format!("k{number:06}").into_bytes(), vec![b'x'; VALUE_BYTES]);
        applied(&mut store, &Command::Put { key, value, expect: Expect::Anything, lease: None });
    }
    checkpointed(store)
}

fn checkpointed(mut store: Store) -> Store {
    if let Some(job) = store.begin_checkpoint() {
        let written = job.run().expect("there is room");
        store.finish_checkpoint(written);
    }
    store
}

fn grant(id: u64) -> Command {
    Command::Lease(LeaseCommand::Grant {
        id: Some(LeaseId(id)),
        ttl_ms: 60_000,
        beside: Vec::new(),
        owner: None,
    })
}

fn applied(store: &mut Store, command: &Command) -> Outcome {
    let index = store.state(GROUP).applied_index + 1;
    let position = LogPosition { index, term: 1 };
    match apply(store, GROUP, position, &encode_command(command)).expect("it applies") {
        Some(Effect::Done { outcome, .. }) => outcome,
        other => unreachable!("a command is done: {other:?}"),
    }
}

fn done(store: &mut Store, command: &Command, keys: u64) {
    let outcome = applied(store, command);
    let Outcome::Txn(TxnOutcome::Done { results, .. }) = outcome else {
        panic!("it was refused: {outcome:?}")
    };
    assert!(matches!(results[0], keyspace::TxnResult::Deleted { keys: deleted, .. } if deleted == keys));
}

fn asked(store: &Store, query: &Query) {
    let found = answer(store, GROUP, query).expect("the files are in memory");
    assert!(!matches!(found, QueryAnswer::Txn(TxnOutcome::Refused { .. })), "it was refused: {found:?}");
}
