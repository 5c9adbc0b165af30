//! The work of a reshard's passes, and a recovery that interrupts them.

use std::{collections::BTreeSet, sync::Arc};

use keyspace::idempotency::{Retention, Summary};
use keyspace::recovery::{self, Jump};
use keyspace::reshard::passes::{Batch, PassChange, PassStep, Sender, SenderSetup, SourceView, StepVerdict};
use keyspace::reshard::{DroppedData, FreezeStep};
use keyspace::{
    Command, Effect, Expect, IdempotencyKey, IdempotencyTerms, LeaseCommand, Outcome, Restore, Terms, apply,
    entry,
};
use storage::{MemFiles, ReadRows, Store, StoreOptions};
use stream::{Change, JobChange, JobKey, KeyRun, LabelCursor, Labels, NewRecord, Partition, RuleSet};
use types::{
    Entry, GroupId, LeaseId, LogPosition, Now, Sharding,
    limits::{LEASE_KEYS_MAX, SHARDS_MAX},
};

const OLD: GroupId = GroupId(SHARDS_MAX as u64);
const NEW: GroupId = GroupId(2 * SHARDS_MAX as u64);
const FROM: Sharding = Sharding::xxh3(4);
const TO: Sharding = Sharding::xxh3(3);
const NOW: Now = Now { mono_ms: 1, wall_ms: 1 };

/// Records that all old shards hold, and records that each holds alone.
const COPIED: u64 = 2_000;
const OWN: u64 = 50;
/// Each old shard also has one key in common with the others, for another request.
const DISTINCT: u64 = COPIED + FROM.shards as u64 * (OWN + 1);

fn run(store: &mut Store, group: GroupId, terms: &Terms, command: &Command) -> Effect {
    let position = LogPosition { index: store.state(group).applied_index + 1, term: 1 };
    apply(store, group, position, &entry::encode_entry(terms, command)).unwrap().unwrap()
}

/// Leaves a record, and no key.
fn delete_once(store: &mut Store, group: GroupId, name: &str, key: &str) {
    let once = IdempotencyTerms {
        key: IdempotencyKey::new(name.as_bytes().to_vec()).unwrap(),
        elapsed_ms: 0,
        retention: Retention { ttl_ms: u64::MAX, keys_max: u64::MAX, automatic: None },
    };
    run(store, group, &Terms::from(once), &Command::Delete { key: key.into(), expect: Expect::Anything });
}

/// Applies a sender's complete batches, and returns the number of their records.
fn deliver(store: &mut Store, sender: &mut Sender) -> u64 {
    let terms = Terms { sharding: Some(TO), now: Some(NOW), clock_ms: Some(1), ..Terms::default() };
    let mut records = 0;
    while let Some((shard, batch)) = sender.batches(1, 1).pop() {
        records += batch.changes.iter().filter(|it| matches!(it, PassChange::Record { .. })).count() as u64;
        let command = Command::Restore { shard, restore: Restore::Pass(PassStep::Batch(batch)) };
        let effect = run(store, NEW.shard(shard), &terms, &command);
        let Effect::Done { outcome, .. } = &effect else { panic!("{effect:?}") };
        assert_eq!(StepVerdict::of(outcome), StepVerdict::Applied);
        sender.confirm(shard);
    }
    records
}

/// Runs the first passes side by side, and then the comparisons. Returns the records that each new shard was sent.
fn copy(has_witness: bool) -> u64 {
    let mut store = Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 }).unwrap();
    let mut senders = Vec::new();
    for shard in 0..FROM.shards {
        let group = OLD.shard(shard);
        (0..COPIED).for_each(|number| delete_once(&mut store, group, &format!("copied-{number}"), "k"));
        (0..OWN).for_each(|number| delete_once(&mut store, group, &format!("own-{shard}-{number}"), "k"));
        delete_once(&mut store, group, "common", &format!("k{shard}"));
        let setup = SenderSetup { id: 1, dropped: DroppedData::default(), batch_changes: 16 };
        senders.push(Sender::new(setup, SourceView::take(&mut store, group, NOW, 1).unwrap(), FROM, TO));
    }
    let mut sent = 0;
    while senders.iter().any(|sender| !sender.progress().is_done) {
        if let Some(job) = store.begin_checkpoint() {
            store.finish_checkpoint(job.run().unwrap());
        }
        for sender in &mut senders {
            sender.set_witness(has_witness.then(|| (store.checkpoint_of(&[NEW]), NEW)));
            sender.work(256, usize::MAX).unwrap();
            sent += deliver(&mut store, sender);
        }
    }
    for sender in &mut senders {
        sender.begin_comparison();
        sender.work(u64::MAX, usize::MAX).unwrap();
        assert!(sender.progress().is_compared);
    }
    for shard in 0..TO.shards {
        assert_eq!(Summary::of(&store, NEW.shard(shard)).unwrap().keys(), DISTINCT, "new shard {shard}");
    }
    sent / u64::from(TO.shards)
}

#[test]
fn a_record_that_all_old_shards_hold_is_sent_about_once() {
    let sent = copy(true);
    // The last records of each share still wait in an incomplete batch when the other senders look for them.
    assert!(sent < DISTINCT + DISTINCT / 8, "{sent} records were sent for {DISTINCT}");
}

#[test]
fn a_sender_without_a_witness_sends_all_its_records() {
    assert_eq!(copy(false), u64::from(FROM.shards) * (COPIED + OWN + 1));
}

#[test]
fn a_new_shard_reports_a_lease_that_gets_too_many_keys_from_two_old_shards() {
    const BATCH_KEYS: u64 = 250;
    let mut store = Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 }).unwrap();
    let id = LeaseId(1);
    let grant = LeaseCommand::Grant { id: Some(id), ttl_ms: 9_000, beside: Vec::new(), owner: None };
    let put = Command::Put { key: "k".into(), value: Vec::new(), expect: Expect::Anything, lease: Some(id) };
    run(&mut store, OLD, &Terms::default(), &Command::Lease(grant));
    run(&mut store, OLD, &Terms::default(), &put);
    let setup = SenderSetup { id: 1, dropped: DroppedData::default(), batch_changes: 16 };
    let view = SourceView::take(&mut store, OLD, NOW, 1).unwrap();
    let mut sender = Sender::new(setup, view, Sharding::ONE, Sharding::ONE);
    sender.work(u64::MAX, usize::MAX).unwrap();
    let (_, first) = sender.batches(1, 1).pop().unwrap();
    let image = first.changes.iter().find_map(|change| match change {
        PassChange::Key { image, .. } => image.clone(),
        _ => None,
    });

    let terms =
        Terms { sharding: Some(Sharding::ONE), now: Some(NOW), clock_ms: Some(1), ..Terms::default() };
    let mut send = |source: u32, number: u64, keys: u64| {
        let change = |key: u64| PassChange::Key {
            key: format!("{source}/{number}/k{key}").into(),
            image: image.clone(),
        };
        let batch = Batch { source, sources: 2, number, changes: (0..keys).map(change).collect(), ..first };
        let command = Command::Restore { shard: 0, restore: Restore::Pass(PassStep::Batch(batch)) };
        let effect = run(&mut store, NEW, &terms, &command);
        let Effect::Done { outcome, .. } = &effect else { panic!("{effect:?}") };
        StepVerdict::of(outcome)
    };
    for number in 0..LEASE_KEYS_MAX / BATCH_KEYS {
        assert_eq!(send(0, number, BATCH_KEYS), StepVerdict::Applied);
    }
    assert_eq!(send(1, 0, 1), StepVerdict::TooManyLeaseKeys(id));
    assert_eq!(send(1, 0, 1), StepVerdict::TooManyLeaseKeys(id), "a repeated batch gets the same verdict");
}

/// The entries of a new shard that receives a queue with two jobs, opens, and gets a third job.
fn entries_of_a_copied_queue() -> Vec<Entry> {
    let mut store = Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 }).unwrap();
    let terms = Terms { now: Some(NOW), clock_ms: Some(1), stream_rules: RuleSet::Sixth, ..Terms::default() };
    let append = |count| Change::Append { stream: "s".into(), records: vec![NewRecord::default(); count] };
    let mut change = |change: Change| match run(&mut store, OLD, &terms, &Command::Stream(change.into())) {
        Effect::Done { outcome: Outcome::Stream { result, .. }, .. } => result.unwrap(),
        other => panic!("{other:?}"),
    };
    let created = change(Change::Create { stream: "s".into(), contract: Box::default() });
    let stream::ChangeResult::Stream(created) = created else { panic!("{created:?}") };
    change(append(2));
    let work = JobChange::Work { reports: Vec::new(), lease_ms: 1_000, take: None };
    change(Change::Declare { group: "g".into(), streams: vec!["s".into()] });
    change(Change::Jobs { group: "g".into(), change: work });
    let mut label = |from, end| {
        let runs = vec![KeyRun { offsets: 0..2, key: JobKey::of(Some(b"tenant")) }];
        let labels = Box::new(Labels { from, start: 0, end, runs, continues: false });
        match change(Change::Jobs { group: "g".into(), change: JobChange::Label(labels) }) {
            stream::ChangeResult::Labelled(cursor) => cursor,
            other => panic!("{other:?}"),
        }
    };
    let unknown =
        LabelCursor { at: Partition::new("s", 0), stream_id: created.id, first_token: 0, offset: 0 };
    let cursor = label(unknown, 0);
    assert_eq!(label(cursor, 2).offset, 2);
    let freeze = Restore::Freeze { step: FreezeStep::Freeze, reshard: NEW.create_revision() };
    run(&mut store, OLD, &terms, &Command::Restore { shard: 0, restore: freeze });

    let setup = SenderSetup { id: 1, dropped: DroppedData::default(), batch_changes: 1 };
    let mut view = || SourceView::take(&mut store, OLD, NOW, 1).unwrap();
    let mut sender = Sender::new(setup, view(), Sharding::ONE, Sharding::ONE);
    let mut steps = Vec::new();
    let mut send = |sender: &mut Sender| {
        while !sender.progress().is_done {
            sender.work(1, usize::MAX).unwrap();
            while let Some((shard, batch)) = sender.batches(1, 1).pop() {
                steps.push(PassStep::Batch(batch));
                sender.confirm(shard);
            }
        }
    };
    send(&mut sender);
    sender.begin_comparison();
    send(&mut sender);
    sender.begin_pass(view(), BTreeSet::new(), true);
    send(&mut sender);
    sender.begin_close();
    send(&mut sender);
    steps.push(PassStep::Open { revisions: vec![store.state(OLD).revision] });

    let passes = steps.into_iter().map(|step| Command::Restore { shard: 0, restore: Restore::Pass(step) });
    let commands = passes.chain([Command::Stream(append(1).into())]);
    let to_entry =
        |(index, command)| Entry { index, term: 1, data: entry::encode_entry(&terms, &command).into() };
    (1..).zip(commands).map(to_entry).collect()
}

#[test]
fn a_recovery_may_interrupt_a_copy_at_any_entry_and_its_offsets_then_jump() {
    const BY: u64 = 1_000;
    let entries = entries_of_a_copied_queue();
    for (proven, kept) in (0..=entries.len()).flat_map(|kept| (0..=kept).map(move |proven| (proven, kept))) {
        let mut store =
            Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 }).unwrap();
        for Entry { index, term, data } in &entries[..proven] {
            apply(&mut store, NEW, LogPosition { index: *index, term: *term }, data).unwrap();
        }
        let jump = Jump {
            position: LogPosition { index: BY, term: 2 },
            revision: 1 << 40,
            has_streams: true,
            by: BY,
            floor: 0,
            ids_from: 0,
            wall_ms: 1,
        };
        recovery::jump(&mut store, NEW, &jump, &entries[proven..kept]).unwrap();
        if kept + 1 >= entries.len() {
            let ends = stream::partition_ends(&store, NEW).unwrap();
            assert!(ends[0].end >= BY, "{proven} of {kept} entries are proven: {ends:?}");
        }
    }
}
