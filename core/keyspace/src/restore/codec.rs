//! Encoding of the steps of a restore: a header, then the number of records that it names, each after its length.
//! Decoding is as strict as for all commands.

use prost::Message;
use storage::Row;
use types::LeaseId;

use super::{LeaseTime, RECORDS_MAX, Restore, RestoredLease, RestoredOnce, RestoredRow};
use crate::codec::DecodeError;
use crate::messages::{lease_from_wire, lease_to_wire};

const BEGIN: u32 = 0;
const LEASES: u32 = 1;
const ROWS: u32 = 2;
const ONCE: u32 = 3;
const TIMES: u32 = 4;
const END: u32 = 5;
const SUPERSEDED: u32 = 6;

#[derive(Clone, PartialEq, Message)]
struct Head {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(uint32, tag = "2")]
    step: u32,
    #[prost(uint64, tag = "3")]
    revision: u64,
    #[prost(uint32, tag = "4")]
    records: u32,
}

#[derive(Clone, PartialEq, Message)]
struct LeaseBody {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    ms: u64,
    #[prost(uint64, optional, tag = "3")]
    until_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct TimeBody {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    ms: u64,
}

#[derive(Clone, PartialEq, Message)]
struct RestoredBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
    #[prost(uint64, tag = "3")]
    create_revision: u64,
    #[prost(uint64, tag = "4")]
    mod_revision: u64,
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(uint64, tag = "6")]
    lease: u64,
    #[prost(bool, tag = "7")]
    queued: bool,
}

#[derive(Clone, PartialEq, Message)]
struct OnceBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    fingerprint_high: u64,
    #[prost(fixed64, tag = "3")]
    fingerprint_low: u64,
    #[prost(bytes = "vec", tag = "4")]
    outcome: Vec<u8>,
    #[prost(uint64, tag = "5")]
    age_ms: u64,
}

/// Appends a step.
pub(crate) fn encode(shard: u32, restore: &Restore, data: &mut Vec<u8>) {
    let (step, revision) = match restore {
        Restore::Begin { revision } => (BEGIN, *revision),
        Restore::Leases(_) => (LEASES, 0),
        Restore::Rows(_) => (ROWS, 0),
        Restore::Once(_) => (ONCE, 0),
        Restore::Times(_) => (TIMES, 0),
        Restore::End => (END, 0),
        Restore::Superseded(_) => (SUPERSEDED, 0),
    };
    append(data, &Head { shard, step, revision, records: restore.records() as u32 });
    match restore {
        Restore::Begin { .. } | Restore::End => {}
        Restore::Superseded(writes) => writes.iter().for_each(|write| append(data, write)),
        Restore::Leases(leases) => {
            leases.iter().for_each(|lease| {
                append(data, &LeaseBody { id: lease.id.0, ms: lease.ttl_ms, until_ms: lease.until_ms })
            });
        }
        Restore::Times(times) => {
            times.iter().for_each(|time| append(data, &TimeBody { id: time.id.0, ms: time.remaining_ms }));
        }
        Restore::Rows(rows) => {
            for RestoredRow { key, row, queued } in rows {
                let body = RestoredBody {
                    key: key.clone(),
                    value: row.value.clone(),
                    create_revision: row.create_revision,
                    mod_revision: row.mod_revision,
                    version: row.version,
                    lease: lease_to_wire(row.lease),
                    queued: *queued,
                };
                append(data, &body);
            }
        }
        Restore::Once(records) => {
            for RestoredOnce { key, fingerprint, outcome, age_ms } in records {
                let (fingerprint_high, fingerprint_low) = ((fingerprint >> 64) as u64, *fingerprint as u64);
                let (key, outcome, age_ms) = (key.clone(), outcome.clone(), *age_ms);
                append(data, &OnceBody { key, fingerprint_high, fingerprint_low, outcome, age_ms });
            }
        }
    }
}

/// Decodes a step that [`encode`] wrote; any other input is an error.
pub(crate) fn decode(what: &'static str, mut body: &[u8]) -> Result<(u32, Restore), DecodeError> {
    let malformed = |reason: &str| DecodeError::Malformed { what, reason: reason.to_owned() };
    let Head { shard, step, revision, records } = next(what, &mut body)?;
    if records as usize > RECORDS_MAX {
        return Err(malformed("it claims too many records"));
    }
    let has_records = matches!(step, LEASES | ROWS | ONCE | TIMES | SUPERSEDED);
    if (step != BEGIN && revision != 0) || (!has_records && records != 0) {
        return Err(DecodeError::NotCanonical { what });
    }
    let body = &mut body;
    let restore = match step {
        BEGIN => Restore::Begin { revision },
        END => Restore::End,
        SUPERSEDED => Restore::Superseded(all(what, body, records, |write: Vec<u8>| write)?),
        LEASES => Restore::Leases(all(what, body, records, |LeaseBody { id, ms: ttl_ms, until_ms }| {
            RestoredLease { id: LeaseId(id), ttl_ms, until_ms }
        })?),
        TIMES => Restore::Times(all(what, body, records, |TimeBody { id, ms: remaining_ms }| LeaseTime {
            id: LeaseId(id),
            remaining_ms,
        })?),
        ROWS => Restore::Rows(all(what, body, records, |body: RestoredBody| {
            let RestoredBody { key, value, create_revision, mod_revision, version, lease, queued } = body;
            let lease = lease_from_wire(lease);
            RestoredRow { key, row: Row { create_revision, mod_revision, version, lease, value }, queued }
        })?),
        ONCE => Restore::Once(all(what, body, records, |body: OnceBody| {
            let OnceBody { key, fingerprint_high, fingerprint_low, outcome, age_ms } = body;
            let fingerprint = u128::from(fingerprint_high) << 64 | u128::from(fingerprint_low);
            RestoredOnce { key, fingerprint, outcome, age_ms }
        })?),
        _ => return Err(malformed("it is no step that this build knows")),
    };
    if body.is_empty() { Ok((shard, restore)) } else { Err(DecodeError::NotCanonical { what }) }
}

fn append(data: &mut Vec<u8>, message: &impl Message) {
    message.encode_length_delimited(data).expect("a Vec takes all");
}

fn all<M: Message + Default, T>(
    what: &'static str,
    body: &mut &[u8],
    records: u32,
    read: impl Fn(M) -> T,
) -> Result<Vec<T>, DecodeError> {
    (0..records).map(|_| next(what, body).map(&read)).collect()
}

/// The next message, if it is in canonical form. Every other form is longer.
fn next<M: Message + Default>(what: &'static str, body: &mut &[u8]) -> Result<M, DecodeError> {
    let before = body.len();
    let message = M::decode_length_delimited(&mut *body)
        .map_err(|error| DecodeError::Malformed { what, reason: error.to_string() })?;
    let bytes = message.encoded_len();
    if before - body.len() != bytes + prost::length_delimiter_len(bytes) {
        return Err(DecodeError::NotCanonical { what });
    }
    Ok(message)
}
