//! Backlogs with more labelled spans than one entry visits.

use stream::FlowChange::{Fair, KeyOrder};
use stream::consume::{
    Streams,
    jobs::{cancel_key, change_jobs},
};
use stream::*;
use types::rows::StreamRow;

use super::{
    jobs::{offsets, take},
    keyed::*,
    queues::{describe, restored},
    replica::{Replica, at, done},
};

/// A queue with 6,000 jobs of two alternating keys, and then some others. All have their labels.
fn backlog(setting: FlowChange, others: &str) -> Replica {
    let replica = queue(&[setting]);
    add(&replica, &("ab".repeat(3_000) + others));
    assert_eq!(cancel(&replica, 'z'), 0);
    replica
}

fn reset(replica: &Replica, offset: u64) {
    replica.change(Change::Reset { group: "g".into(), offsets: vec![(at(), offset)], backwards: false });
}

#[test]
fn a_forward_reset_passes_any_backlog_and_keeps_the_later_jobs() {
    let original = backlog(Fair(true), "cde");
    let first = take(&original, 5);
    assert_eq!(offsets(&first), [0, 1, 6_000, 6_001, 6_002]);
    report(&original, &first[3..4], fail(60_000));
    report(&original, &first[4..], JobAction::Reject { error: "no".into() });
    reset(&original, 5_000);
    reset(&original, 5_996);
    assert!(original.count_rows(StreamRow::JobSpan) > 4_096, "the entry of a reset stays short");
    assert_eq!(report(&original, &first[..1], JobAction::Release), [JobOutcome::Finished]);
    original.check_invariants();
    for replica in [restored(&original), original] {
        let mut taken = offsets(&take(&replica, 9));
        taken.sort_unstable();
        assert_eq!(taken, [5_996, 5_997, 5_998, 5_999]);
        replica.settle();
        let after = counts(&replica);
        assert_eq!((after.counts.0, after.removed), ([0, 5, 1, 0, 1], 0));
        assert_eq!(report(&replica, &first[2..3], JobAction::Ack), [JobOutcome::Applied]);
    }
}

#[test]
fn the_jobs_that_a_reset_has_passed_are_neither_returned_nor_cancelled() {
    let replica = backlog(Fair(true), "cde");
    let first = take(&replica, 5);
    report(&replica, &first[2..3], JobAction::Reject { error: "no".into() });
    reset(&replica, 6_001);
    let returned = done(change_jobs(&replica, "g", JobChange::Return { stream: "s".into(), job: None }));
    assert!(matches!(returned, Ok(Ok(ChangeResult::JobsReturned { count: 0, more: false }))));
    assert_eq!(cancel(&replica, 'a'), 0);
    replica.check_invariants();
}

#[test]
fn a_cancellation_of_several_requests_keeps_the_jobs_that_arrive_between_them() {
    let replica = backlog(Fair(true), "");
    // Each request then has time for one entry.
    replica.command_ms.set(5_000);
    let step = |from| done(cancel_key(&replica, ("g", "s"), &key('a'), from)).unwrap();
    let mut last = step(None);
    let mut cancelled = last.count;
    assert!(last.next.is_some());
    while last.next.is_some() {
        add(&replica, "a");
        last = step(last.next);
        cancelled += last.count;
    }
    assert_eq!(cancelled, 3_000);
}

#[test]
fn the_first_take_after_a_long_trim_starts_the_jobs_that_the_limits_allow() {
    for (setting, end) in [(Fair(true), 6_000), (KeyOrder(Some(true)), 5_997)] {
        let replica = backlog(setting, "");
        replica.change(Change::Trim { at: at(), before: Some(5_995) });
        let first = || assert_eq!(offsets(&take(&replica, 9)), Vec::from_iter(5_995..end));
        assert_eq!(entries(&replica, first), 1);
        for _ in 0..5_995 / 512 {
            assert_eq!(take(&replica, 9), []);
        }
        assert_eq!((counts(&replica).removed, replica.count_rows(StreamRow::JobSpan)), (5_995, 5));
    }
}

#[test]
fn retention_gets_a_backlog_as_one_range() {
    let replica = backlog(Fair(true), "c");
    assert_eq!(finish(&replica, 3), "abc");
    let stream = describe(&replica).0;
    let of = QueuePartition { at: at(), stream_id: stream.id, version: stream.version };
    let Ok(Answer::Unfinished(page)) = done(replica.query(Query::Unfinished { of, from: 0 })) else {
        panic!("no page")
    };
    assert_eq!((page.ranges.len(), page.ranges.first(), page.next), (1, Some(&(2..6_000)), Some(6_000)));
}
