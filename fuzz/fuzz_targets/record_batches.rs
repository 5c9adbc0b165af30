//! Record batches as Kafka's producers send them.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use stream::batch::{HEADER_BYTES, Header, Record, UnpackedBatch, verify};

fn records(batch: &Bytes) -> Vec<Record> {
    UnpackedBatch::new(batch).unwrap().records().map(|record| record.unwrap().to_record()).collect()
}

fuzz_target!(|data: &[u8]| {
    _ = verify(&Bytes::copy_from_slice(data), true);
    if data.len() < HEADER_BYTES {
        return;
    }
    // The right length and checksum let the input reach the codecs and the records.
    let mut batch = data.to_vec();
    batch[8..12].copy_from_slice(&(data.len() as u32 - 12).to_be_bytes());
    batch[17..21].copy_from_slice(&crc32c::crc32c(&data[21..]).to_be_bytes());
    let Ok(batch) = verify(&batch.into(), false) else { return };
    let codec = Header::parse(&batch).unwrap().codec().unwrap();
    let repacked = UnpackedBatch::new(&batch).unwrap().repack(codec, |_| true).unwrap();
    assert_eq!(records(&verify(&repacked.into(), false).unwrap()), records(&batch));
});
