//! The deadlines and lags of topic settings, and the sizes that Kafka's default limits allow.

use bytes::Bytes;
use stream::batch::{self, BatchError, BatchRules, Codec, InvalidRecord, RecordFault, TimestampLimit};
use stream::compact::{KEYS_MAX, compact};
use stream::consume::Streams;
use stream::*;

use crate::replica::{Replica, at, done, record};

fn compacted(segment_s: u64, hints: &[(&str, &str)]) -> Contract {
    Contract {
        cleanup: vec![Cleanup::Compact],
        segment_s: Some(segment_s),
        hints: hints.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        ..Contract::default()
    }
}

/// The offsets that remain after a time and a compaction.
fn offsets_after(replica: &Replica, stream: &Stream, ms: u64) -> Vec<u64> {
    replica.pass(ms);
    done(compact(replica, stream, 0, KEYS_MAX)).unwrap();
    replica.records().iter().map(|record| record.offset).collect()
}

fn append_versions(replica: &Replica, count: usize) {
    replica.append(&vec![record("k", Some("v")); count], Codec::None);
}

/// Appends a segment that is large beside a few versions, and compacts it.
fn with_clean_segment(contract: Contract, after_ms: u64) -> (Replica, Stream) {
    let (replica, stream) = Replica::with(contract);
    replica.append(&[record("large", Some(&"v".repeat(1_000)))], Codec::None);
    replica.pass(after_ms);
    assert!(done(compact(&replica, &stream, 0, KEYS_MAX)).unwrap());
    (replica, stream)
}

#[test]
fn no_record_is_compacted_before_the_minimum_lag() {
    let (replica, stream) = Replica::with(compacted(1, &[(MIN_COMPACTION_LAG, "60000")]));
    append_versions(&replica, 2);
    assert_eq!(offsets_after(&replica, &stream, 30_000), [0, 1]);
    append_versions(&replica, 2);
    assert_eq!(offsets_after(&replica, &stream, 29_999), [0, 1, 2, 3]);
    assert_eq!(offsets_after(&replica, &stream, 1), [1, 2, 3]);
    assert_eq!(offsets_after(&replica, &stream, 29_999), [1, 2, 3]);
    assert_eq!(offsets_after(&replica, &stream, 1), [3]);
}

#[test]
fn the_maximum_lag_closes_the_segment_and_overrides_the_ratio() {
    let (replica, stream) = with_clean_segment(compacted(86_400, &[(MAX_COMPACTION_LAG, "60000")]), 60_000);
    append_versions(&replica, 2);
    assert_eq!(offsets_after(&replica, &stream, 59_999), [0, 1, 2]);
    assert_eq!(offsets_after(&replica, &stream, 1), [0, 2]);
}

#[test]
fn a_busy_partition_keeps_both_lags() {
    let lags = [(MIN_COMPACTION_LAG, "10000"), (MAX_COMPACTION_LAG, "15000"), (DIRTY_RATIO, "1")];
    let (replica, stream) = Replica::with(compacted(86_400, &lags));
    for second in 0..60 {
        append_versions(&replica, 1);
        // The record at each offset was appended in that second.
        let oldest_s = second + 1 - offsets_after(&replica, &stream, 1_000)[0];
        assert!(oldest_s >= (second + 1).min(10), "second {second}: {oldest_s}");
        assert!(oldest_s - 1 < 15, "second {second}: the successor has waited for {} s", oldest_s - 1);
    }
}

#[test]
fn the_dirty_ratio_decides_when_a_compaction_begins() {
    for (hints, left) in [(vec![], vec![0, 1, 2]), (vec![(DIRTY_RATIO, "0.01")], vec![0, 2])] {
        let (replica, stream) = with_clean_segment(compacted(1, &hints), 1_000);
        append_versions(&replica, 2);
        assert_eq!(offsets_after(&replica, &stream, 1_000), left);
    }
}

#[test]
fn retention_empties_an_idle_partition_whose_segment_may_stay_open_for_longer() {
    for (rules, start) in [(RuleSet::First, 0), (RuleSet::Second, 2)] {
        let (replica, _) =
            Replica::with(Contract { retention_s: Some(60), segment_s: Some(86_400), ..Contract::default() });
        replica.rules.set(rules);
        let start_after = |ms| {
            replica.pass(ms);
            match done(replica.query(Query::Stream { stream: at().stream })) {
                Ok(Answer::Stream { partitions, .. }) => partitions[0].start,
                other => panic!("{other:?}"),
            }
        };
        append_versions(&replica, 1);
        replica.pass(30_000);
        append_versions(&replica, 1);
        assert_eq!([59_999, 1].map(start_after), [0, start], "{rules:?}");
    }
}

#[test]
fn a_compaction_lag_must_be_a_number() {
    assert!(compacted(1, &[(MIN_COMPACTION_LAG, "a day")]).validate().is_err());
}

#[test]
fn a_transaction_spans_the_partitions_that_its_rules_allow() {
    for (rules, accepted) in [(RuleSet::First, 1_024), (RuleSet::Second, 1_100)] {
        let contract = Contract { partitions: 550, ..Contract::default() };
        let (replica, _) = Replica::with(contract.clone());
        replica.change(Change::Create { stream: "t".into(), contract: contract.into() });
        replica.rules.set(rules);
        let init = Change::InitTransactions { id: "id".into(), timeout_ms: 60_000, current: None };
        let ChangeResult::Producer(producer) = replica.change(init) else { panic!("not a producer") };
        let by = Transactional { id: "id".into(), producer, connection: 1 };
        let all =
            || ["s", "t"].into_iter().flat_map(|stream| (0..550).map(move |n| Partition::new(stream, n)));

        let batch = Bytes::from(batch::encode_from(producer, 0, true, &[&record("k", None)], 0));
        let batches = all().map(|at| (at, batch.clone())).collect();
        let ChangeResult::Produced(produced) = replica.change(Change::Produce { batches, joins: true })
        else {
            panic!("not produced")
        };
        let offsets = all().map(|at| Commit { at, offset: CommittedOffset::default() }).collect();
        let stage = Change::Stage { by: by.clone(), group: "g".into(), offsets, joins: true };
        let ChangeResult::Each(staged) = replica.change(stage) else { panic!("not staged") };
        assert_eq!(
            (produced.iter().flatten().count(), staged.iter().flatten().count()),
            (accepted, accepted)
        );

        replica.end(by, true);
        let ended = |stream: &str| match done(replica.query(Query::Stream { stream: stream.into() })) {
            Ok(Answer::Stream { partitions, .. }) => partitions.iter().filter(|at| at.stable == 2).count(),
            other => panic!("{other:?}"),
        };
        assert_eq!(ended("s") + ended("t"), accepted, "{rules:?}");
    }
}

#[test]
fn batches_of_alternating_producers_in_one_entry_join_their_own_transactions() {
    let (replica, _) = Replica::with(Contract { partitions: 4, ..Contract::default() });
    let senders = ["a", "b"].map(|id| replica.begin(id, &[record("k", None)]));
    let batches = [(1, 0), (2, 1), (3, 0)].map(|(partition, sender): (u32, usize)| {
        let batch = batch::encode_from(senders[sender].producer, 0, true, &[&record("k", None)], 0);
        (Partition::new("s", partition), batch.into())
    });
    replica.change(Change::Produce { batches: batches.into(), joins: true });
    let stable = senders.map(|by| {
        replica.end(by, true);
        match done(replica.query(Query::Stream { stream: at().stream })) {
            Ok(Answer::Stream { partitions, .. }) => {
                Vec::from_iter(partitions[1..].iter().map(|at| at.stable))
            }
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(stable, [[2, 0, 2], [2, 2, 2]]);
}

#[test]
fn a_batch_that_expands_beyond_a_readers_memory_is_verified_and_compacted() {
    let (replica, stream) = Replica::with(compacted(1, &[]));
    let value = NewRecord { value: Some(vec![0; 1 << 20].into()), ..record("k", None) };
    let plain = batch::encode(&[&value; 65], 0);
    let packed = Bytes::from(batch::repack(&plain, Codec::Zstd, |_| true).unwrap());
    let earlier = BatchRules { records_bytes_max: batch::UNPACKED_BYTES_MAX, ..BatchRules::default() };
    assert_eq!(batch::verify(&packed, &earlier), Err(BatchError::TooLarge(batch::UNPACKED_BYTES_MAX)));
    let verified = batch::verify(&packed, &BatchRules::default()).unwrap();
    replica.change(Change::Produce { batches: vec![(at(), verified)], joins: false });
    assert_eq!(offsets_after(&replica, &stream, 1_000), [64]);
    assert!(replica.records()[0].value == value.value);
}

#[test]
fn records_of_all_sizes_pass_through_each_codec() {
    let sizes = [0, 1, 65_500, 7, 65_536, 200_000, 3];
    let records = sizes.map(|bytes| record("k", Some(&"v".repeat(bytes))));
    let plain = batch::encode(&records.each_ref(), 0);
    for codec in Codec::ALL {
        let packed = Bytes::from(batch::repack(&plain, codec, |_| true).unwrap());
        assert_eq!(batch::verify(&packed, &BatchRules::default()).as_ref(), Ok(&packed), "{codec:?}");
        assert!(batch::repack(&packed, Codec::None, |_| true).unwrap() == plain, "{codec:?}");
    }
}

#[test]
fn a_refusal_names_each_invalid_record() {
    let limit = |timestamp_ms| TimestampLimit { setting: "limit", timestamp_ms };
    let rules = BatchRules {
        needs_keys: true,
        earliest: Some(limit(10)),
        latest: Some(limit(20)),
        ..BatchRules::default()
    };
    let timed = |ms| NewRecord { timestamp_ms: Some(ms), ..record("k", None) };
    let records = [timed(9), timed(10), NewRecord { key: None, ..timed(15) }, timed(20), timed(21)];
    let error = batch::verify(&batch::encode(&records.each_ref(), 0).into(), &rules).unwrap_err();
    let faults = [
        (0, RecordFault::Timestamp(9, limit(10))),
        (2, RecordFault::NoKey),
        (4, RecordFault::Timestamp(21, limit(20))),
    ];
    assert_eq!(
        error,
        BatchError::Records(faults.map(|(index, fault)| InvalidRecord { index, fault }).into())
    );
    assert_eq!(error.kafka_code(), 32);

    let (replica, _) = Replica::with(compacted(1, &[]));
    let append = Change::Append { stream: at().stream, records: records.into() };
    let refusal = done(replica.command(append.into())).unwrap().unwrap_err();
    assert!(refusal.to_string().ends_with("the record at index 2 has none"), "{refusal}");
}
