//! Unique jobs, whose names last until a worker takes them.

use stream::*;

use super::{
    delayed::{change, restored},
    replica::{Replica, at, record},
};

const MINUTE_MS: u64 = 60_000;

fn queue(groups: &[&str]) -> Replica {
    let groups = Vec::from_iter(groups.iter().map(|group| group.to_string()));
    let cleanup = vec![if groups.is_empty() { Cleanup::Delete } else { Cleanup::Consumed }];
    let (replica, _) = Replica::with(Contract { groups, cleanup, ..Contract::default() });
    replica.rules.set(RuleSet::Sixth);
    replica
}

/// Returns whether a job with this name waited.
fn put(replica: &Replica, name: &str, delay_ms: u64) -> bool {
    let record = NewRecord { due: Due::of(None, Some(delay_ms)), ..record("k", Some(name)) };
    change(replica, DelayedChange::Put { name: name.into(), record, replaces: false })
}

fn take(replica: &Replica, group: &str, max: u64) -> usize {
    super::jobs::work(replica, &consume::jobs::Work { group: group.into(), ..super::jobs::request(max) })
        .len()
}

#[test]
fn a_name_is_held_until_any_group_takes_its_job() {
    let replica = queue(&["g", "h"]);
    assert_eq!(["ann", "bob", "ann", "bob"].map(|name| put(&replica, name, 0)), [false, false, true, true]);
    replica.pass(5 * MINUTE_MS);
    assert_eq!(take(&replica, "h", 1), 1);
    assert_eq!(["ann", "bob", "ann"].map(|name| put(&replica, name, 0)), [false, true, true]);
    assert_eq!(take(&replica, "g", 9), 3);
    assert!(!put(&replica, "bob", 0));
}

#[test]
fn a_record_is_unique_after_its_delay_and_after_a_restore() {
    let mut replica = queue(&["g"]);
    assert!(!put(&replica, "ann", 10));
    replica = restored(&replica);
    replica.pass(10);
    replica.settle();
    assert_eq!((put(&replica, "ann", 10), replica.records().len()), (true, 1));
}

#[test]
fn a_restore_keeps_the_names_of_the_jobs_that_wait() {
    let replica = queue(&["g"]);
    assert_eq!(["ann", "bob"].map(|name| put(&replica, name, 0)), [false; 2]);
    assert_eq!(take(&replica, "g", 1), 1);
    let copy = restored(&replica);
    assert_eq!(["ann", "bob"].map(|name| put(&copy, name, 0)), [false, true]);
}

#[test]
fn no_put_is_dropped_for_a_record_that_may_have_been_read_or_is_gone() {
    let plain = queue(&[]);
    assert_eq!([(); 2].map(|()| put(&plain, "ann", 0)), [false; 2]);

    let ordered = queue(&["g"]);
    put(&ordered, "ann", 0);
    ordered.change(Change::Reset { group: "g".into(), offsets: vec![(at(), 0)], backwards: false });
    assert!(!put(&ordered, "ann", 0));

    let trimmed = queue(&["g"]);
    put(&trimmed, "ann", 0);
    trimmed.change(Change::Trim { at: at(), before: None });
    assert!(!put(&trimmed, "ann", 0));
}

#[test]
fn the_rows_of_taken_jobs_are_removed() {
    let replica = queue(&["g"]);
    for number in 0..700 {
        put(&replica, &number.to_string(), 0);
    }
    let sweep = || {
        for _ in 0..8 {
            replica.pass(MINUTE_MS);
        }
        replica.count_rows(types::rows::StreamRow::DelayedId)
    };
    assert_eq!(take(&replica, "g", 400), 400);
    assert_eq!((sweep(), put(&replica, "699", 0)), (300 + 1, true));
    replica.change(Change::Delete { stream: at().stream, version: None });
    assert_eq!(sweep(), 0);
}
