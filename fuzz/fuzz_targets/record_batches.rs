//! Record batches and message sets as Kafka's producers send them.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use stream::batch::{
    BatchRules, HEADER_BYTES, Header, MessageFormat, Record, RecordReader, RecordRef, UNPACKED_BYTES_MAX,
    from_message_set, repack, verify,
};

fn records(batch: &Bytes) -> Vec<Record> {
    let mut reader = RecordReader::new(batch).unwrap();
    std::iter::from_fn(|| reader.read().unwrap().map(RecordRef::to_record)).collect()
}

/// Takes the data for the fields of one message, which gets the right length and checksum.
fn message_set(data: &[u8]) {
    let (length, checksum) = (data.len() as u32 + 4, crc32fast::hash(data));
    let set = [&[0; 8][..], &length.to_be_bytes(), &checksum.to_be_bytes(), data].concat();
    let Ok(batch) =
        from_message_set(&set.into(), 1, usize::MAX).and_then(|batch| verify(&batch, &BatchRules::default()))
    else {
        return;
    };
    let set = MessageFormat::WithTimestamps.message_set(std::slice::from_ref(&batch), 0, |_| true).unwrap();
    assert_eq!(records(&from_message_set(&set.into(), 1, usize::MAX).unwrap()), records(&batch));
}

fuzz_target!(|data: &[u8]| {
    _ = from_message_set(&Bytes::copy_from_slice(data), 1, usize::MAX);
    message_set(data);
    // The comparison below holds all records in memory.
    let rules = BatchRules { records_bytes_max: UNPACKED_BYTES_MAX, ..BatchRules::default() };
    _ = verify(&Bytes::copy_from_slice(data), &BatchRules { needs_keys: true, ..rules });
    if data.len() < HEADER_BYTES {
        return;
    }
    // The right length and checksum let the input reach the codecs and the records.
    let mut batch = data.to_vec();
    batch[8..12].copy_from_slice(&(data.len() as u32 - 12).to_be_bytes());
    batch[17..21].copy_from_slice(&crc32c::crc32c(&data[21..]).to_be_bytes());
    let Ok(batch) = verify(&batch.into(), &rules) else { return };
    let codec = Header::parse(&batch).unwrap().codec().unwrap();
    let repacked = repack(&batch, codec, |_| true).unwrap();
    assert_eq!(records(&verify(&repacked.into(), &rules).unwrap()), records(&batch));
});
