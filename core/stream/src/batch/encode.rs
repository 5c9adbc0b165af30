//! Builds uncompressed batches.

use bytes::Bytes;

use super::header::{CONTROL, TRANSACTIONAL, timestamp};
use super::{HEADER_BYTES, Header};
use crate::{NewRecord, Producer};

const NO_PRODUCER: Producer = Producer { id: -1, epoch: -1 };
const NO_SEQUENCE: i32 = -1;
pub(super) const NO_TIMESTAMP: i64 = -1;

/// Builds a batch at offset 0 without a producer. Records without a timestamp get `now_ms`.
pub fn encode(records: &[&NewRecord], now_ms: u64) -> Vec<u8> {
    build(NO_PRODUCER, NO_SEQUENCE, 0, records, now_ms)
}

/// Builds a batch as an idempotent or transactional producer sends it.
pub fn encode_from(
    producer: Producer,
    sequence: i32,
    transactional: bool,
    records: &[&NewRecord],
    now_ms: u64,
) -> Vec<u8> {
    build(producer, sequence, if transactional { TRANSACTIONAL } else { 0 }, records, now_ms)
}

/// Builds the marker that ends a producer's transaction in a partition.
pub fn marker(producer: Producer, commit: bool, now_ms: u64) -> Vec<u8> {
    // The key has version 0 and the type. The value has version 0 and coordinator epoch 0.
    let key = Bytes::copy_from_slice(&[0, 0, 0, u8::from(commit)]);
    let record =
        NewRecord { key: Some(key), value: Some(Bytes::from_static(&[0; 6])), ..NewRecord::default() };
    build(producer, NO_SEQUENCE, TRANSACTIONAL | CONTROL, &[&record], now_ms)
}

/// Builds a batch with the offsets of `header`, without records and outside any transaction. It moves readers past
/// offsets whose records compaction has removed.
pub fn emptied(header: &Header) -> Vec<u8> {
    let Header { base_offset, leader_epoch, last_offset_delta, .. } = *header;
    Header { base_offset, leader_epoch, last_offset_delta, ..blank(NO_PRODUCER) }.with_body(&[])
}

fn blank(producer: Producer) -> Header {
    Header {
        base_offset: 0,
        bytes: HEADER_BYTES,
        leader_epoch: -1,
        last_offset_delta: 0,
        max_timestamp: NO_TIMESTAMP,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        base_sequence: NO_SEQUENCE,
        records: 0,
        attributes: 0,
        base_timestamp: NO_TIMESTAMP,
    }
}

fn build(
    producer: Producer,
    base_sequence: i32,
    attributes: u16,
    records: &[&NewRecord],
    now_ms: u64,
) -> Vec<u8> {
    let mut header = Header { base_sequence, attributes, ..blank(producer) };
    let (mut body, mut fields) = (Vec::new(), Vec::new());
    for record in records {
        let time = timestamp(record.timestamp_ms.unwrap_or(now_ms));
        if header.records == 0 {
            header.base_timestamp = time;
        }
        header.max_timestamp = header.max_timestamp.max(time);
        header.last_offset_delta = header.records;
        header.records += 1;

        fields.clear();
        fields.push(0); // Records have no attributes.
        put_varint(&mut fields, time - header.base_timestamp);
        put_varint(&mut fields, header.last_offset_delta.into());
        put_field(&mut fields, record.key.as_deref());
        put_field(&mut fields, record.value.as_deref());
        put_varint(&mut fields, record.headers.len() as i64);
        for (name, value) in &record.headers {
            put_field(&mut fields, Some(name));
            put_field(&mut fields, value.as_deref());
        }
        put_field(&mut body, Some(&fields));
    }
    header.with_body(&body)
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |field| field.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}

fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut zigzag = ((number << 1) ^ (number >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}
