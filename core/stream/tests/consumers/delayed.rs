//! Delayed records and schedules: their indexes, their upgrade, and their backups.

use std::collections::{BTreeMap, BTreeSet};

use stream::consume::Streams;
use stream::*;

use super::{
    replica::{Replica, at, done, record},
    restore::{finish, send},
};

const HOUR_MS: u64 = 60 * 60 * 1_000;

fn replica() -> Replica {
    let (replica, _) = Replica::with(Contract::default());
    replica.rules.set(RuleSet::Fifth);
    replica
}

fn later(value: &str, due_ms: u64) -> NewRecord {
    NewRecord { due: Due::At(due_ms), ..record("k", Some(value)) }
}

pub fn change(replica: &Replica, change: DelayedChange) -> bool {
    let results = replica.transact(vec![TxnStep::Delayed { stream: at().stream, change }]).unwrap();
    results[0].is_found()
}

fn ask(replica: &Replica, query: DelayedQuery) -> Result<DelayedAnswer, Refusal> {
    let Answer::Delayed(answer) = done(replica.query(Query::Delayed { stream: at().stream, query }))? else {
        panic!()
    };
    Ok(answer)
}

/// All waiting records, read in small pages.
fn listed(replica: &Replica) -> Vec<DelayedItem> {
    let mut all = Vec::<DelayedItem>::new();
    loop {
        let after = all.last().map(|last| (last.due_ms, last.id.clone()));
        let Ok(DelayedAnswer::Page { items, more }) = ask(replica, DelayedQuery::Records { after, limit: 7 })
        else {
            panic!("no page")
        };
        all.extend(items);
        if !more {
            return all;
        }
    }
}

pub fn restored(replica: &Replica) -> Replica {
    let copy = Replica::empty(replica.now_ms());
    copy.rules.set(replica.rules.get());
    replica.export(&BTreeSet::new()).iter().for_each(|section| send(&copy, section).unwrap());
    finish(&copy).unwrap();
    copy
}

fn every(replica: &Replica, every_ms: u64) -> bool {
    let (timing, record) = (Timing::Every(every_ms), record("k", Some("v")));
    change(replica, DelayedChange::PutSchedule { name: "s".into(), timing, record })
}

fn timestamps(replica: &Replica) -> Vec<i64> {
    replica.settle();
    replica.records().iter().map(|record| record.timestamp_ms).collect()
}

#[test]
fn lists_counts_and_appends_follow_a_model() {
    for seed in 0..20 {
        let (mut dice, mut replica) = (fastrand::Rng::with_seed(seed), replica());
        // The time and the value of each waiting record, by its ID, and the same of the appended records.
        let (mut waiting, mut appended) = (BTreeMap::<String, (u64, String)>::new(), BTreeSet::new());
        for step in 0..200 {
            let (value, due_ms) = (step.to_string(), replica.now_ms() + dice.u64(1..20));
            let name = format!("name/{}", dice.u8(..12));
            let id = dice.choice(waiting.keys()).filter(|_| dice.bool()).map_or(name.clone(), String::clone);
            match dice.u8(..12) {
                0..3 => {
                    let append = TxnStep::Append { stream: at().stream, record: later(&value, due_ms) };
                    let Some(DelayResult::Assigned(number)) =
                        replica.transact(vec![append]).unwrap()[0].delay
                    else {
                        panic!("no ID")
                    };
                    assert_eq!(waiting.insert(assigned_id(0, number), (due_ms, value)), None);
                }
                3..6 => {
                    let (replaces, record) = (dice.bool(), later(&value, due_ms));
                    let was_waiting =
                        change(&replica, DelayedChange::Put { name: name.clone(), record, replaces });
                    assert_eq!(was_waiting, waiting.contains_key(&name), "seed {seed}");
                    if replaces || !was_waiting {
                        waiting.insert(name, (due_ms, value));
                    }
                }
                6 | 7 => {
                    let moved = waiting.get_mut(&id).map(|(time, _)| *time = due_ms);
                    assert_eq!(
                        change(&replica, DelayedChange::Move { id, due_ms }),
                        moved.is_some(),
                        "seed {seed}"
                    );
                }
                8 => {
                    assert_eq!(waiting.remove(&id).is_some(), change(&replica, DelayedChange::Cancel { id }))
                }
                9 if step % 4 == 0 => replica = restored(&replica),
                _ => {
                    replica.pass(dice.u64(..4));
                    replica.settle();
                    appended.extend(
                        waiting.extract_if(.., |_, (time, _)| *time <= replica.now_ms()).map(|it| it.1),
                    );
                }
            }
            let text = |value: Option<bytes::Bytes>| String::from_utf8(value.unwrap().into()).unwrap();
            let mut expected =
                Vec::from_iter(waiting.iter().map(|(id, (time, value))| (*time, id.clone(), value.clone())));
            expected.sort();
            let found =
                listed(&replica).into_iter().map(|item| (item.due_ms, item.id, text(item.record.value)));
            assert_eq!(Vec::from_iter(found), expected, "seed {seed}");
            let next_ms = expected.first().map(|first| first.0);
            let counts = DelayedCounts { records: waiting.len() as u64, next_ms, schedules: 0 };
            assert_eq!(
                ask(&replica, DelayedQuery::Counts),
                Ok(DelayedAnswer::Counts(Some(counts))),
                "seed {seed}"
            );
            let mut records = Vec::from_iter(
                replica.records().into_iter().map(|it| (it.timestamp_ms as u64, text(it.value))),
            );
            records.sort();
            assert_eq!(records, Vec::from_iter(appended.iter().cloned()), "seed {seed}");
        }
    }
}

#[test]
fn records_of_an_earlier_release_get_ids_and_no_list_lacks_them_meanwhile() {
    let replica = replica();
    replica.rules.set(RuleSet::Fourth);
    replica.change(Change::Create { stream: "gone".into(), contract: Box::default() });
    for stream in [at().stream, "gone".into()].iter().cycle().take(12) {
        replica.change(Change::Append { stream: stream.clone(), records: vec![later("v", HOUR_MS); 250] });
    }
    replica.change(Change::Delete { stream: "gone".into(), version: None });
    replica.rules.set(RuleSet::Fifth);
    replica.pass(0);
    assert_eq!(ask(&replica, DelayedQuery::Counts), Ok(DelayedAnswer::Counts(None)));
    assert_eq!(ask(&replica, DelayedQuery::Records { after: None, limit: 1 }), Err(Refusal::Unindexed));
    replica.settle();
    let all = listed(&replica);
    assert_eq!(all.len(), 1_500);
    assert!(change(&replica, DelayedChange::Cancel { id: all[700].id.clone() }));
    // A leader that does not know the cluster's version yet keeps the indexes too.
    replica.rules.set(RuleSet::Fourth);
    replica.pass(HOUR_MS);
    assert_eq!((timestamps(&replica).len(), listed(&replica)), (1_499, Vec::new()));
}

#[test]
fn a_dispatch_is_refused_once_its_row_has_changed() {
    let replica = replica();
    change(&replica, DelayedChange::Put { name: "n".into(), record: later("v", 5), replaces: true });
    replica.pass(5);
    let steps = replica.due_steps();
    assert!(change(&replica, DelayedChange::Cancel { id: "n".into() }));
    assert_eq!(replica.transact(steps), Err(Refusal::Taken));
    every(&replica, 1_000);
    replica.pass(1_000);
    let steps = replica.due_steps();
    replica.transact(steps.clone()).unwrap();
    assert_eq!((replica.transact(steps), timestamps(&replica)), (Err(Refusal::Taken), vec![1_000]));
}

#[test]
fn a_schedule_merges_missed_times_and_skips_only_those_of_its_pause() {
    let mut replica = replica();
    assert!(!every(&replica, 1_000));
    for _ in 0..5 {
        replica.pass(400);
        assert!(every(&replica, 1_000));
        replica.settle();
    }
    replica = restored(&replica);
    replica.pass(3_500);
    assert_eq!(timestamps(&replica), [1_000, 2_000, 3_000]);
    let pause = |is_paused| DelayedChange::Pause { name: "s".into(), is_paused };
    change(&replica, pause(true));
    replica.pass(2_000);
    every(&replica, 2_000);
    replica = restored(&replica);
    replica.pass(1_000);
    assert_eq!(timestamps(&replica).len(), 3);
    change(&replica, pause(false));
    replica.pass(1_500);
    assert_eq!(timestamps(&replica)[3..], [10_000]);
    assert_eq!(replica.records()[3].headers, [(SCHEDULE_HEADER.into(), Some("s".into()))]);
}

#[test]
fn a_time_that_has_come_outlasts_a_pause_and_another_timing() {
    let mut replica = replica();
    let pause = |is_paused| DelayedChange::Pause { name: "s".into(), is_paused };
    every(&replica, 1_000);
    replica.pass(1_002);
    change(&replica, pause(true));
    replica = restored(&replica);
    let steps = replica.due_steps();
    replica.transact(steps.clone()).unwrap();
    assert_eq!(replica.transact(steps), Err(Refusal::Taken));
    replica.pass(2_000);
    change(&replica, pause(false));
    assert_eq!(timestamps(&replica), [1_000]);
    replica.pass(1_000);
    every(&replica, 3_000);
    assert_eq!(timestamps(&replica), [1_000, 4_000]);
    replica.pass(2_000);
    assert_eq!(timestamps(&replica), [1_000, 4_000, 6_000]);
}

#[test]
fn a_schedule_waits_for_a_clock_that_went_back_a_little_and_follows_a_correction() {
    let replica = replica();
    every(&replica, HOUR_MS);
    let hours = || Vec::from_iter(timestamps(&replica).into_iter().map(|ms| ms as u64 / HOUR_MS));
    replica.skew(2 * HOUR_MS as i64);
    assert_eq!(hours(), [1]);
    replica.skew(0);
    replica.pass(2 * HOUR_MS);
    assert_eq!(hours(), [1]);
    replica.skew(1_000 * HOUR_MS as i64);
    replica.settle();
    replica.pass(HOUR_MS);
    assert_eq!(hours(), [1, 3, 1_003]);
    replica.skew(0);
    replica.pass(HOUR_MS);
    assert_eq!(hours(), [1, 3, 1_003, 4]);
}

#[test]
fn a_schedule_follows_a_clock_back_that_would_silence_it_for_more_than_its_interval() {
    const MINUTE_MS: u64 = HOUR_MS / 60;
    let cron = |expression| Timing::of_cron(expression, "UTC", 0).unwrap();
    for (timing, ahead_ms, follows) in [
        (Timing::Every(2_000), 2 * HOUR_MS, true),
        (Timing::Every(2_000), MINUTE_MS, false),
        (Timing::Every(HOUR_MS), HOUR_MS, false),
        (cron("*/5 * * * *"), 10 * MINUTE_MS, true),
        (cron("@hourly"), 2 * HOUR_MS, true),
        (cron("0 * * * *"), HOUR_MS, false),
        (cron("0 1,2 * * *"), 2 * HOUR_MS, false),
        (cron("0 1,2 * * *"), 4 * HOUR_MS, true),
    ] {
        let (replica, first_ms) = (replica(), timing.next_after(0).unwrap());
        replica.rules.set(RuleSet::Sixth);
        let put = DelayedChange::PutSchedule {
            name: "s".into(),
            timing: timing.clone(),
            record: record("k", None),
        };
        change(&replica, put);
        replica.skew(ahead_ms as i64);
        assert_eq!(timestamps(&replica).len(), 1);
        replica.skew(0);
        replica.settle();
        replica.pass(first_ms);
        assert_eq!(timestamps(&replica).len(), 1 + usize::from(follows), "{timing:?} after {ahead_ms} ms");
    }
}

#[test]
fn a_delay_counts_from_the_leaders_time_and_a_change_to_the_present_appends() {
    let replica = replica();
    replica.rules.set(RuleSet::Sixth);
    replica.pass(100);
    let timed = |at_ms, delay_ms| NewRecord { due: Due::of(at_ms, Some(delay_ms)), ..record("k", None) };
    let put = |name: &str, record| DelayedChange::Put { name: name.into(), record, replaces: true };
    replica
        .change(Change::Append { stream: at().stream, records: vec![timed(None, 10), timed(Some(130), 10)] });
    change(&replica, put("n", timed(Some(1), 20)));
    change(&replica, put("m", timed(None, 1)));
    change(&replica, DelayedChange::move_to("m".into(), Due::of(None, Some(40))));
    let waiting = listed(&replica);
    assert_eq!(Vec::from_iter(waiting.iter().map(|item| item.due_ms)), [110, 120, 130, 140]);
    let [assigned, named] = [0, 1].map(|at| DelayedChange::move_to(waiting[at].id.clone(), Due::At(1)));
    for (appended, due) in (1..).zip([assigned, named, put("m", timed(None, 0))]) {
        assert!(change(&replica, due));
        assert_eq!((replica.records().len(), listed(&replica).len()), (appended, 4 - appended));
    }
    assert_eq!(timestamps(&replica), [100; 3]);
}

#[test]
fn steady_puts_postpone_a_record_only_up_to_its_longest_wait() {
    let mut replica = replica();
    replica.rules.set(RuleSet::Sixth);
    for edit in 0..8 {
        let record = NewRecord { due: Due::of(None, Some(50)), ..record("k", Some(&edit.to_string())) };
        change(&replica, DelayedChange::Debounce { name: "n".into(), record, delay_max_ms: 100 });
        replica = restored(&replica);
        replica.pass(30);
        replica.settle();
    }
    let appended = replica.records().into_iter().map(|record| (record.timestamp_ms, record.value.unwrap()));
    assert_eq!(Vec::from_iter(appended), [(100, "3".into()), (220, "7".into())]);
}

#[test]
fn a_deleted_stream_takes_its_records_and_schedules_along() {
    let replica = replica();
    for number in 0..600 {
        let put = DelayedChange::Put { name: number.to_string(), record: later("v", 5), replaces: true };
        change(&replica, put);
    }
    every(&replica, 1_000);
    replica.change(Change::Append { stream: at().stream, records: vec![later("v", 5); 200] });
    replica.change(Change::Delete { stream: at().stream, version: None });
    replica.change(Change::Create { stream: at().stream, contract: Box::default() });
    change(&replica, DelayedChange::Put { name: "0".into(), record: later("v", 7), replaces: false });
    replica.pass(2_000);
    assert_eq!(timestamps(&replica), [7]);
    assert_eq!(
        done(replica.query(Query::DelayedStreams { limit: 9 })),
        Ok(Answer::DelayedStreams(Some(ShardDelays::default())))
    );
}

#[test]
fn the_pages_of_shards_merge_without_a_gap() {
    let page = |times: &[u64], more| {
        let item = |due_ms: &u64| DelayedItem {
            id: "n".into(),
            due_ms: *due_ms,
            record: NewRecord::default(),
            schedule: None,
        };
        DelayedAnswer::Page { items: times.iter().map(item).collect(), more }
    };
    for (mut one, other, limit, merged) in [
        (page(&[1, 4], true), page(&[2, 5, 6], false), 9, page(&[1, 2, 4], true)),
        (page(&[1, 4], false), page(&[2, 5], false), 4, page(&[1, 2, 4, 5], false)),
        (page(&[1, 4], false), page(&[2, 5], false), 3, page(&[1, 2, 4], true)),
    ] {
        one.merge(other, limit);
        assert_eq!(one, merged);
    }
}
