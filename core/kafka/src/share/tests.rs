//! The messages against their oracle, the translation of acknowledgements, and the settings of groups.

use std::ops::Range;

use kafka_protocol::messages as theirs;
use stream::{BACKOFF, Contract, JobAction, JobReport, JobSpan, Partition};

use super::*;
use crate::{
    Api, Role,
    codec::oracle::agree,
    messages::ConfigChange,
    settings::group::{self, FirstOffset, ShareSettings},
};

#[test]
fn messages_agree_with_the_oracle() {
    agree::<ShareFetchRequest, theirs::ShareFetchRequest>(Api::ShareFetch);
    agree::<ShareFetchResponse, theirs::ShareFetchResponse>(Api::ShareFetch);
    agree::<ShareAcknowledgeRequest, theirs::ShareAcknowledgeRequest>(Api::ShareAcknowledge);
    agree::<ShareAcknowledgeResponse, theirs::ShareAcknowledgeResponse>(Api::ShareAcknowledge);
    let api = Api::DescribeShareGroupOffsets;
    agree::<DescribeShareGroupOffsetsRequest, theirs::DescribeShareGroupOffsetsRequest>(api);
    agree::<DescribeShareGroupOffsetsResponse, theirs::DescribeShareGroupOffsetsResponse>(api);
    let api = Api::AlterShareGroupOffsets;
    agree::<AlterShareGroupOffsetsRequest, theirs::AlterShareGroupOffsetsRequest>(api);
    agree::<
        ChangedShareOffsetsResponse<IdentifiedTopic<AlteredShareOffset>>,
        theirs::AlterShareGroupOffsetsResponse,
    >(api);
    let api = Api::DeleteShareGroupOffsets;
    agree::<DeleteShareGroupOffsetsRequest, theirs::DeleteShareGroupOffsetsRequest>(api);
    agree::<ChangedShareOffsetsResponse<DeletedShareOffsets>, theirs::DeleteShareGroupOffsetsResponse>(api);
}

fn at() -> Partition {
    Partition::new("jobs", 0)
}

/// Locks until the time 100, each with its offsets, token and attempts.
fn locks(spans: &[(Range<u64>, u64, u32)]) -> Locks {
    let mut locks = Locks::default();
    for (offsets, token, attempts) in spans.iter().cloned() {
        locks.acquire(&at(), &[JobSpan { token, attempts, ..JobSpan::untaken(offsets, 0) }], 0, 100);
    }
    locks
}

fn batch(first_offset: i64, last_offset: i64, types: &[i8]) -> AcknowledgementBatch {
    AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.to_vec() }
}

fn brief(reports: Vec<JobReport>) -> String {
    let line = |JobReport { offsets, token, action, .. }| {
        let action = match action {
            JobAction::Fail { delay_ms, .. } => format!("Fail({delay_ms:?})"),
            JobAction::Reject { .. } => "Reject".to_owned(),
            action => format!("{action:?}"),
        };
        format!("{offsets:?}@{token} {action}")
    };
    Vec::from_iter(reports.into_iter().map(line)).join(", ")
}

#[test]
fn acknowledgements_become_reports_under_their_tokens() {
    let mut locks = locks(&[(0..3, 7, 1), (3..8, 9, 1)]);
    let batches = [batch(0, 3, &[1]), batch(4, 7, &[0, 2, 3, 4])];
    assert_eq!(
        brief(locks.reports(&at(), &batches, ("g", &Contract::default()), true).unwrap()),
        "0..3@7 Ack, 3..5@9 Ack, 5..6@9 Fail(Some(0)), 6..7@9 Ack, 7..8@9 Renew"
    );
    locks.settle(&at(), 6, None);
    locks.settle(&at(), 7, Some(200));
    assert!(locks.reports(&at(), &[batch(6, 6, &[1])], ("g", &Contract::default()), true).is_err());
    assert_eq!(brief(locks.into_reports(150, &JobAction::Release)), "7..8@9 Release");
}

#[test]
fn a_release_waits_where_kafka_would_drop_the_record_or_the_stream_has_a_backoff() {
    let release = |contract: &Contract| {
        let locks = locks(&[(0..1, 7, 4), (1..2, 7, 5)]);
        brief(locks.reports(&at(), &[batch(0, 1, &[2])], ("g", contract), false).unwrap())
    };
    assert_eq!(release(&Contract::default()), "0..1@7 Fail(Some(0)), 1..2@7 Fail(None)");
    let patient = Contract { hints: [(BACKOFF.into(), "5000".into())].into(), ..Contract::default() };
    assert_eq!(release(&patient), "0..2@7 Fail(None)");
}

#[test]
fn a_rejected_record_is_dropped_only_in_a_plain_topic() {
    let reject = |contract: Contract| {
        brief(locks(&[(0..1, 7, 1)]).reports(&at(), &[batch(0, 0, &[3])], ("g", &contract), false).unwrap())
    };
    assert_eq!(reject(Contract { groups: vec!["other".into()], ..Contract::default() }), "0..1@7 Ack");
    assert_eq!(reject(Contract { groups: vec!["g".into()], ..Contract::default() }), "0..1@7 Reject");
    assert_eq!(reject(Contract { attempts_max: Some(3), ..Contract::default() }), "0..1@7 Reject");
}

#[test]
fn one_wrong_batch_refuses_all_acknowledgements_of_its_partition() {
    for (wrong, code) in [
        (batch(1, 1, &[1]), Code::INVALID_REQUEST),
        (batch(3, 2, &[1]), Code::INVALID_REQUEST),
        (batch(-1, -1, &[1]), Code::INVALID_REQUEST),
        (batch(2, 3, &[]), Code::INVALID_REQUEST),
        (batch(2, 3, &[1, 1, 1]), Code::INVALID_REQUEST),
        (batch(2, 3, &[4]), Code::INVALID_REQUEST),
        (batch(2, 4, &[1]), Code::INVALID_RECORD_STATE),
        (batch(2, i64::MAX, &[1]), Code::INVALID_RECORD_STATE),
    ] {
        let (locks, batches) = (locks(&[(0..4, 7, 1)]), [batch(0, 1, &[1]), wrong]);
        let failure = locks.reports(&at(), &batches, ("g", &Contract::default()), false).unwrap_err();
        assert_eq!(failure.code(Role::Reader), code, "{batches:?}");
    }
}

#[test]
fn a_full_session_has_room_again_once_its_locks_end() {
    let mut locks = locks(&[(0..LOCKS_MAX, 7, 1)]);
    assert_eq!((locks.room(99), locks.room(100)), (0, LOCKS_MAX));
}

#[test]
fn a_session_whose_locks_have_ended_gets_what_it_handles_in_half_a_lock() {
    let (mut locks, mut next, mut now_ms) = (Locks::default(), 0, 0);
    // Each round takes what the session has room for, up to 200 records, and acknowledges them together.
    let mut round = |record_ms: u64| {
        let count = locks.room(now_ms).min(200);
        locks.acquire(&at(), &[JobSpan::untaken(next..next + count, 0)], now_ms, 1_000);
        now_ms += count * record_ms;
        locks.review(now_ms, 1_000);
        (next..next + count).for_each(|offset| locks.settle(&at(), offset, None));
        locks.review(now_ms, 1_000);
        next += count;
        count
    };
    assert_eq!([4, 4, 20, 20, 30].map(&mut round), [200, 200, 200, 25, 25]);
    assert_eq!([1, 1, 1, 1, 9_000, 9_000].map(&mut round), [25, 50, 100, 200, 200, 1]);
}

#[test]
fn no_entry_has_more_than_a_thousand_results() {
    let reports = locks(&[(0..1_200, 7, 1), (1_200..1_900, 8, 1), (1_900..2_100, 9, 1)]);
    let entries = in_entries(reports.into_reports(0, &JobAction::Ack));
    assert_eq!(
        Vec::from_iter(entries.into_iter().map(brief)),
        ["0..1000@7 Ack", "1000..1200@7 Ack, 1200..1900@8 Ack", "1900..2100@9 Ack"]
    );
}

fn set(name: &str, value: &str) -> Option<ShareSettings> {
    let change = ConfigChange { name: name.into(), config_operation: 0, value: Some(value.into()) };
    let changes = group::change(&[change]).ok()?;
    Some(ShareSettings::of(&changes.into_iter().map(|(name, value)| (name, value.unwrap())).collect()))
}

#[test]
fn a_group_begins_at_an_end_or_within_a_duration() {
    let first =
        |value: &str| set("share.auto.offset.reset", value).and_then(|settings| settings.first_offset);
    assert_eq!(
        (first("earliest"), first("latest")),
        (Some(FirstOffset::Earliest), Some(FirstOffset::Latest))
    );
    for (duration, ms) in
        [("P2D", 172_800_000), ("p1dt1h1m1s", 90_061_000), ("PT0.5S", 500), ("PT90M", 5_400_000)]
    {
        assert_eq!(first(&format!("by_duration:{duration}")), Some(FirstOffset::Within(ms)));
    }
    for wrong in ["", "P", "PT", "P1DT", "P1M", "PT1S1H", "PT-1H", "PT1.5H", "PT1E3S", "PTS", "1H", "é"] {
        assert_eq!(first(&format!("by_duration:{wrong}")), None, "{wrong}");
    }
}

#[test]
fn other_settings_accept_only_what_is_in_effect() {
    let lock_ms = |value| set("share.record.lock.duration.ms", value).map(|settings| settings.lock_ms);
    assert_eq!([lock_ms("999"), lock_ms("1000"), lock_ms("1800001")], [None, Some(1_000), None]);
    assert!(set("share.isolation.level", "read_committed").is_some());
    assert!(set("share.isolation.level", "read_uncommitted").is_none());
    assert!(set("share.delivery.count.limit", "5").is_none());
}
