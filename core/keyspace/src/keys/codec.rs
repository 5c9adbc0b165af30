//! Encoding of the writes and reads of keys, and of the responses to reads. Field numbers are never reused; see
//! `core/keyspace/FORMAT.md`.

use prost::Message;
use types::{LeaseId, limits::RANGE_ITEMS_MAX};

use super::{pages::Page, write::Expect};
use crate::rows::encoding::{ANSWER, COMMAND, DecodeError, encode, encode_parts, lease_to_wire};
use crate::rows::item::{Item, ItemBody, RowBody};
use crate::rows::{kind, range::KeyRange};

pub(crate) fn encode_put(key: &[u8], value: &[u8], expect: Expect, lease: Option<LeaseId>) -> Vec<u8> {
    let (expect, expect_revision) = expect_to_wire(expect);
    let lease = lease_to_wire(lease);
    encode(kind::PUT, &PutBody { key: key.to_vec(), value: value.to_vec(), expect, expect_revision, lease })
}

pub(crate) fn encode_delete(key: &[u8], expect: Expect) -> Vec<u8> {
    let (expect, expect_revision) = expect_to_wire(expect);
    encode(kind::DELETE, &DeleteBody { key: key.to_vec(), expect, expect_revision })
}

pub(crate) fn encode_range(range: &KeyRange, limit: u32, keys_only: bool, descending: bool) -> Vec<u8> {
    let KeyRange { start, end } = range.clone();
    encode(kind::RANGE, &RangeBody { start, end, limit, keys_only, descending })
}

pub(crate) fn encode_page(revision: u64, items: &[Item], next: Option<Vec<u8>>) -> Vec<u8> {
    encode_parts(kind::ANSWER_RANGE, |data| {
        data.extend_from_slice(&RangeAnswerBody { revision, next }.encode_length_delimited_to_vec());
        for item in items {
            data.extend_from_slice(&ItemBody::from(item).encode_length_delimited_to_vec());
        }
    })
}

/// Decodes a page item by item, so that many empty items in few bytes cannot take much memory.
pub(crate) fn decode_page(mut body: &[u8]) -> Result<(u64, Page), DecodeError> {
    let malformed = |reason: String| DecodeError::Malformed { what: ANSWER, reason };
    let head =
        RangeAnswerBody::decode_length_delimited(&mut body).map_err(|error| malformed(error.to_string()))?;
    let mut items = Vec::new();
    while !body.is_empty() {
        if items.len() == RANGE_ITEMS_MAX as usize {
            return Err(malformed(format!("a page of more than {RANGE_ITEMS_MAX} items")));
        }
        let item =
            ItemBody::decode_length_delimited(&mut body).map_err(|error| malformed(error.to_string()))?;
        items.push(item.into_item().ok_or_else(|| malformed("an item without a row".to_owned()))?);
    }
    Ok((head.revision, (items, head.next)))
}

pub(crate) fn decode_expect(kind: i32, revision: u64) -> Result<Expect, DecodeError> {
    expect_from_wire(kind, revision).ok_or_else(|| DecodeError::Malformed {
        what: COMMAND,
        reason: format!("no condition has number {kind} and revision {revision}"),
    })
}

/// Number and revision of a condition. The revision is 0 except for [`Expect::Revision`].
pub fn expect_to_wire(expect: Expect) -> (i32, u64) {
    match expect {
        Expect::Anything => (ExpectKind::Anything as i32, 0),
        Expect::Absent => (ExpectKind::Absent as i32, 0),
        Expect::Present => (ExpectKind::Present as i32, 0),
        Expect::Revision(revision) => (ExpectKind::Revision as i32, revision),
    }
}

/// The condition with this number and revision; `None` if they are invalid.
pub fn expect_from_wire(kind: i32, revision: u64) -> Option<Expect> {
    match (ExpectKind::try_from(kind).ok()?, revision) {
        (ExpectKind::Anything, 0) => Some(Expect::Anything),
        (ExpectKind::Absent, 0) => Some(Expect::Absent),
        (ExpectKind::Present, 0) => Some(Expect::Present),
        (ExpectKind::Revision, revision) => Some(Expect::Revision(revision)),
        _ => None,
    }
}

/// Numbers of the conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ExpectKind {
    Anything = 0,
    Absent = 1,
    Present = 2,
    Revision = 3,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PutBody {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    #[prost(enumeration = "ExpectKind", tag = "3")]
    pub expect: i32,
    #[prost(uint64, tag = "4")]
    pub expect_revision: u64,
    /// Number of the lease; 0 means none.
    #[prost(uint64, tag = "5")]
    pub lease: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteBody {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(enumeration = "ExpectKind", tag = "2")]
    pub expect: i32,
    #[prost(uint64, tag = "3")]
    pub expect_revision: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBody {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeBody {
    #[prost(bytes = "vec", tag = "1")]
    pub start: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub end: Option<Vec<u8>>,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    #[prost(bool, tag = "4")]
    pub keys_only: bool,
    #[prost(bool, tag = "5")]
    pub descending: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CountBody {
    #[prost(bytes = "vec", tag = "1")]
    pub start: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub end: Option<Vec<u8>>,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct GetAnswerBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(message, optional, tag = "2")]
    pub row: Option<RowBody>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CountAnswerBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub next: Option<Vec<u8>>,
}

/// Header of the response to a range. Its items follow as length-delimited [`ItemBody`]s.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeAnswerBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub next: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct CompactBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint32, optional, tag = "2")]
    pub shard: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReclaimBody {
    #[prost(uint32, tag = "1")]
    pub events_max: u32,
}

/// A query at a revision. The inner query has its normal encoding.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AtBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub query: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NotReadableBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub floor: u64,
    #[prost(uint64, tag = "3")]
    pub asked: u64,
}
