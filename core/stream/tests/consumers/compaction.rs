//! Compaction keeps the newest committed value of each key, wherever it is interrupted.

use std::collections::BTreeMap;

use bytes::Bytes;
use stream::batch::{self, Codec, HEADER_BYTES, Record};
use stream::compact::{KEYS_MAX, compact};
use stream::consume::Streams;
use stream::{Answer, Cleanup, Contract, Fetch, FetchPart, NewRecord, Query, Refusal, SegmentInfo, Stream};

use crate::replica::{Replica, at, done, record};

/// Segments close after a second, and tombstones stay for ten.
fn compacted() -> (Replica, Stream) {
    Replica::with(Contract {
        cleanup: vec![Cleanup::Compact],
        segment_bytes: 1_024,
        segment_s: Some(1),
        tombstone_retention_s: 10,
        ..Contract::default()
    })
}

fn segments(replica: &Replica) -> Vec<SegmentInfo> {
    match done(replica.query(Query::Segments { at: at(), after: 0 })) {
        Ok(Answer::Segments { segments, .. }) => segments,
        other => panic!("{other:?}"),
    }
}

fn table(records: &[Record]) -> BTreeMap<&Option<Bytes>, &Record> {
    let mut newest: BTreeMap<_, _> = records.iter().map(|record| (&record.key, record)).collect();
    newest.retain(|_, record| record.value.is_some());
    newest
}

#[test]
fn interrupted_passes_with_small_maps_keep_the_table() {
    for seed in 0..12 {
        let ((replica, stream), mut random) = (compacted(), fastrand::Rng::with_seed(seed));
        let mut open = None;
        for _ in 0..60 {
            let records: Vec<_> = (0..random.usize(1..5))
                .map(|_| record(&random.u8(..12).to_string(), (random.u8(..4) > 0).then_some("v")))
                .collect();
            match random.u8(..4) {
                0 => replica.append(&records, Codec::ALL[random.usize(..5)]),
                1 | 2 => match open.take() {
                    Some(by) => replica.end(by, random.bool()),
                    None => open = Some(replica.begin("t", &records)),
                },
                _ => {
                    replica.pass(random.u64(..8_000));
                    let before = replica.records();
                    replica.fail_after(random.usize(..24));
                    let result = done(compact(&replica, &stream, 0, random.usize(1..12)));
                    replica.fail_after(usize::MAX);
                    assert!(matches!(result, Ok(_) | Err(Refusal::OtherTerm)), "seed {seed}: {result:?}");
                    let after = replica.records();
                    assert_eq!(table(&after), table(&before), "seed {seed}");
                    assert!(after.iter().all(|record| before.contains(record)), "seed {seed}");

                    let clean =
                        segments(&replica).into_iter().rfind(|segment| segment.compacted_for_ms.is_some());
                    let clean =
                        after.iter().filter(|record| clean.is_some_and(|clean| record.offset < clean.end));
                    let mut keys: Vec<_> = clean.map(|record| &record.key).collect();
                    keys.sort();
                    assert!(keys.is_sorted_by(|one, next| one < next), "seed {seed}: {keys:?}");
                }
            }
        }
        assert!(segments(&replica)[0].compacted_for_ms.is_some(), "seed {seed}");
    }
}

#[test]
fn tombstones_and_markers_stay_for_their_retention_and_leave_an_empty_batch() {
    let (replica, stream) = compacted();
    let compact_after = |ms| {
        replica.pass(ms);
        (done(compact(&replica, &stream, 0, KEYS_MAX)).unwrap(), replica.records().len())
    };
    replica.end(replica.begin("t", &[record("k", Some("old"))]), true);
    replica.append(&[record("k", None)], Codec::Gzip);
    replica.end(replica.begin("t", &[record("k", Some("aborted"))]), false);
    assert_eq!([0, 1_000, 9_999].map(compact_after), [(false, 2), (true, 1), (false, 1)]);
    replica.append(&[record("next", Some("v"))], Codec::None);
    assert_eq!([0, 1, 1].map(compact_after), [(false, 2), (true, 1), (false, 1)]);
    let [only] = segments(&replica)[..] else { panic!("not one segment") };
    assert_eq!((only.end, only.bytes, only.purged), (5, HEADER_BYTES as u64, true));

    // The next batch follows the empty batch, although the two exceed the limit.
    let parts = vec![FetchPart { at: at(), offset: 0, max_bytes: 100 }];
    let fetched =
        done(replica.fetch(Fetch { parts, min_bytes: 0, wait_ms: 0, max_bytes: 100, committed: true }));
    assert_eq!(fetched.unwrap().remove(0).unwrap().batches.len(), 2);
}

#[test]
fn an_idle_partition_drops_the_tombstones_of_earlier_segments() {
    let (replica, stream) = compacted();
    for record in [record("k", None), record("next", Some("v"))] {
        replica.append(&[record], Codec::None);
        replica.pass(60_000);
    }
    for _ in 0..2 {
        assert_eq!(done(compact(&replica, &stream, 0, KEYS_MAX)), Ok(true));
        replica.pass(60_000);
    }
    assert_eq!(Vec::from_iter(replica.records().iter().map(|record| record.offset)), [1]);
}

#[test]
fn an_idle_partition_keeps_its_last_tombstone() {
    let (replica, stream) = compacted();
    replica.append(&[record("k", Some("v")), record("k", None)], Codec::None);
    for is_due in [true, false, false] {
        replica.pass(60_000);
        assert_eq!(done(compact(&replica, &stream, 0, KEYS_MAX)), Ok(is_due));
        assert_eq!(Vec::from_iter(replica.records().iter().map(|record| record.offset)), [1]);
    }
}

#[test]
fn merges_postpone_no_expiry_and_an_unchanged_segment_is_not_copied() {
    let (replica, stream) = compacted();
    replica.append(&[record("deleted", None)], Codec::None);
    replica.pass(1_000);
    let file = segments(&replica)[0].file;
    for second in 0..=10 {
        assert_eq!(segments(&replica)[0].file, file, "second {second}");
        assert!(done(compact(&replica, &stream, 0, KEYS_MAX)).unwrap());
        replica.append(&vec![record("busy", Some("v")); 30], Codec::None);
        replica.pass(1_000);
    }
    assert!(replica.records().iter().all(|record| record.value.is_some()));
    assert_eq!(segments(&replica).len(), 2);
}

#[test]
fn merges_postpone_no_retention() {
    let (replica, stream) = Replica::with(Contract {
        cleanup: vec![Cleanup::Compact, Cleanup::Delete],
        retention_s: Some(5),
        segment_s: Some(1),
        ..Contract::default()
    });
    replica.append(&[record("old", Some("v"))], Codec::None);
    for second in 0..8 {
        assert!(second > 3 || replica.records()[0].offset == 0, "second {second}");
        replica.append(&vec![record("busy", Some("v")); 30], Codec::None);
        replica.pass(1_000);
        done(compact(&replica, &stream, 0, KEYS_MAX)).unwrap();
    }
    assert!(segments(&replica)[0].start > 0);
}

#[test]
fn a_batch_that_its_producer_compressed_better_is_compacted() {
    let (replica, stream) = compacted();
    // Only a large window finds these repetitions.
    let mut value = vec![0; 3 << 20];
    fastrand::Rng::with_seed(1).fill(&mut value[..900_000]);
    let value = Bytes::from(value);
    let records = ["a", "b", "c", "d", "e", "a"]
        .map(|key| NewRecord { value: Some(value.clone()), ..record(key, None) });
    let usual = batch::repack(&batch::encode(&records.each_ref(), 0), Codec::Zstd, |_| true).unwrap();
    assert!(usual.len() / 6 * 5 > stream::limits::COMMAND_BYTES_MAX);
    replica.produce(at(), batch::repack_within(&usual, 1 << 20, |_| true).unwrap());
    replica.pass(1_000);
    assert_eq!(done(compact(&replica, &stream, 0, KEYS_MAX)), Ok(true));
    let kept = replica.records();
    assert_eq!(Vec::from_iter(kept.iter().map(|record| record.offset)), [1, 2, 3, 4, 5]);
    assert!(kept.iter().all(|record| record.value.as_ref() == Some(&value)));
}
