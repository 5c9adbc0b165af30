//! Record batches as Kafka's producers send them.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use stream::batch::{
    BatchRules, HEADER_BYTES, Header, Record, RecordReader, RecordRef, UNPACKED_BYTES_MAX, repack, verify,
};

fn records(batch: &Bytes) -> Vec<Record> {
    let mut reader = RecordReader::new(batch).unwrap();
    std::iter::from_fn(|| reader.read().unwrap().map(RecordRef::to_record)).collect()
}

fuzz_target!(|data: &[u8]| {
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
