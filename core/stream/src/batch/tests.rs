//! Batches of an independent client, invalid batches, and random damage.

use bytes::Bytes;

use super::*;
use crate::{NewRecord, Producer};

/// The records of [`sample`] with each codec in turn, as aiokafka 0.14 encodes them.
fn foreign() -> [Bytes; 5] {
    let mut rest = Bytes::from_static(include_bytes!("../../testdata/batches/aiokafka.bin"));
    Codec::ALL.map(|_| rest.split_to(Header::parse(&rest).unwrap().bytes))
}

fn sample() -> [NewRecord; 2] {
    let headers = vec![("h".into(), Some("1".into())), ("n".into(), None)];
    [NewRecord { key: Some("k".into()), value: Some("v".repeat(100).into()), headers, ..at(1_000) }, at(900)]
}

fn at(timestamp_ms: u64) -> NewRecord {
    NewRecord { timestamp_ms: Some(timestamp_ms), ..NewRecord::default() }
}

fn decoded(batch: impl Into<Bytes>) -> Vec<NewRecord> {
    let batch: Bytes = batch.into();
    let mut reader = RecordReader::new(&batch).unwrap();
    let records = std::iter::from_fn(|| reader.read().unwrap().map(RecordRef::to_record));
    records
        .map(|Record { key, value, headers, timestamp_ms, .. }| NewRecord {
            key,
            value,
            headers,
            ..at(timestamp_ms as u64)
        })
        .collect()
}

/// The batch after a change, with a correct length and checksum.
fn changed(batch: &[u8], change: impl FnOnce(&mut Header, &mut Vec<u8>)) -> Bytes {
    let (mut header, mut body) = (Header::parse(batch).unwrap(), batch[HEADER_BYTES..].to_vec());
    change(&mut header, &mut body);
    header.with_body(&body).into()
}

#[test]
fn encoding_and_partitions_equal_those_of_another_client() {
    assert_eq!(encode(&sample().each_ref(), 0), foreign()[0]);
    let keys: [&[u8]; 6] = [b"", b"a", b"\xff\xfe", b"ann", b"four", b"customer-\x80\x81"];
    let hashes = [275_646_681, 584_102_524, 1_717_632_651, 2_022_801_074, 299_630_654, 957_979_686];
    assert_eq!(keys.map(|key| partition_of(key, 1_000)), hashes.map(|hash| hash % 1_000));
}

#[test]
fn every_codec_is_verified_decoded_and_packed_again() {
    let raw_snappy = changed(&foreign()[0], |header, body| {
        (header.attributes, *body) = (2, snap::raw::Encoder::new().compress_vec(body).unwrap());
    });
    for (batch, codec) in foreign().into_iter().zip(Codec::ALL).chain([(raw_snappy, Codec::Snappy)]) {
        assert_eq!(verify(&batch, &BatchRules::default()).unwrap().as_ptr(), batch.as_ptr(), "{codec:?}");
        let second = repack(&batch, codec, |record| record.offset == 1).unwrap();
        let header = Header::parse(&second).unwrap();
        assert_eq!(
            (header.codec(), header.records, header.end(), header.max_timestamp),
            (Ok(codec), 1, 2, 900)
        );
        assert_eq!(decoded(second), sample()[1..]);
        assert_eq!(decoded(batch), sample());
    }
}

#[test]
fn timestamps_are_clamped_corrected_and_replaced() {
    let mut batch = encode(&[&at(u64::MAX), &at(0), &NewRecord::default()], 7);
    assert_eq!(decoded(batch.clone()), [at(i64::MAX as u64), at(0), at(7)]);
    assert_eq!(
        verify(&changed(&batch, |header, _| header.max_timestamp = -1), &BatchRules::default()).unwrap(),
        batch
    );
    set_append_time(&mut batch, 9);
    set_position(&mut batch, 40, 3);
    assert!(header::is_sealed(&batch));
    assert_eq!(Header::parse(&batch).map(|header| (header.end(), header.leader_epoch)), Ok((43, 3)));
    assert_eq!(decoded(batch), [at(9), at(9), at(9)]);
}

#[test]
fn invalid_batches_get_kafkas_codes() {
    let [plain, gzip, .., zstd] = foreign();
    let with_byte = |at: usize, byte| Bytes::from([&plain[..at], &[byte], &plain[at + 1..]].concat());
    let pack =
        |plain: &[u8]| Codec::Zstd.pack(super::codec::Effort::Usual, |out| out.write_all(plain)).unwrap();
    // The length of a record with 128 MiB, and its first 65 MiB.
    let long_record = [pack(&[0x80, 0x80, 0x80, 0x80, 1]), pack(&vec![0; 1 << 20]).repeat(65)].concat();
    let cases = [
        (plain.slice(..60), 2),
        (plain.slice(..100), 2),
        (with_byte(100, 0), 2),
        (with_byte(16, 1), 43),
        (changed(&plain, |header, _| header.attributes = 5), 76),
        (changed(&zstd, |_, body| *body = long_record), 10),
        (plain.repeat(2).into(), 87),
        (encode(&[], 0).into(), 87),
        (marker(Producer { id: 1, epoch: 0 }, true, 0).into(), 87),
        (changed(&plain, |header, _| header.attributes = header::TRANSACTIONAL), 87),
        (changed(&plain, |header, _| header.producer_id = 1), 87),
        (changed(&plain, |_, body| body[4] = 2), 87),
        (changed(&gzip, |header, _| header.records = 3), 87),
        (changed(&gzip, |header, _| header.last_offset_delta = 2), 87),
        (changed(&gzip, |_, body| body.push(0)), 87),
    ];
    for (number, (batch, code)) in cases.into_iter().enumerate() {
        assert_eq!(
            verify(&batch, &BatchRules::default()).map_err(|error| error.kafka_code()),
            Err(code),
            "case {number}"
        );
    }
    let compacted = BatchRules { needs_keys: true, ..BatchRules::default() };
    assert!(verify(&gzip, &compacted).unwrap_err().to_string().contains("index 1 of the batch needs a key"));
}

#[test]
fn no_truncated_body_is_accepted() {
    for (batch, codec) in foreign().into_iter().zip(Codec::ALL) {
        for bytes in 0..batch.len() - HEADER_BYTES {
            assert!(
                verify(&changed(&batch, |_, body| body.truncate(bytes)), &BatchRules::default()).is_err(),
                "{codec:?}, {bytes}"
            );
        }
    }
}

#[test]
fn a_damaged_body_is_refused_or_readable() {
    for seed in 0..2_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let batch = changed(&foreign()[random.usize(..5)], |_, body| {
            let at = random.usize(..body.len());
            body.splice(at..at + random.usize(..2), vec![random.u8(..); random.usize(..3)]);
        });
        if let Ok(batch) = verify(&batch, &BatchRules::default()) {
            assert_eq!(decoded(batch).len(), 2, "seed {seed}");
        }
    }
}
