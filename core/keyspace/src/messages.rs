//! The Protocol Buffers bodies behind [`crate::codec`]. Field numbers are never reused; see
//! `docs/internals/command-format.md`.

use storage::Row;
use types::LeaseId;

use crate::command::{Expect, Item};
use crate::lease::FenceBody;
use crate::redis_only::RedisOnly;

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

/// A command with its terms. The inner command has its normal encoding.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EntryBody {
    #[prost(bytes = "bytes", tag = "1")]
    pub command: bytes::Bytes,
    #[prost(message, optional, tag = "2")]
    pub once: Option<OnceBody>,
    #[prost(message, repeated, tag = "3")]
    pub seen: Vec<SeenBody>,
    #[prost(uint64, optional, tag = "4")]
    pub quota_bytes: Option<u64>,
    #[prost(message, optional, tag = "9")]
    pub early: Option<EarlyBody>,
    #[prost(message, optional, tag = "7")]
    pub fence: Option<FenceBody>,
    #[prost(uint32, optional, tag = "8")]
    pub shards: Option<u32>,
    #[prost(bool, tag = "25")]
    pub hashes_slots: bool,
    #[prost(uint32, optional, tag = "12")]
    pub values: Option<u32>,
    #[prost(uint64, optional, tag = "13")]
    pub at_least: Option<u64>,
    #[prost(message, optional, tag = "14")]
    pub now: Option<NowBody>,
    #[prost(uint64, optional, tag = "15")]
    pub ids_from: Option<u64>,
    #[prost(uint64, optional, tag = "16")]
    pub clock_ms: Option<u64>,
    #[prost(uint32, optional, tag = "17")]
    pub stream_rules: Option<u32>,
    #[prost(uint64, optional, tag = "18")]
    pub mark_ms: Option<u64>,
    #[prost(uint64, optional, tag = "27")]
    pub deleted_keys_max: Option<u64>,
    #[prost(bool, tag = "28")]
    pub sees_behind_heads: bool,
}

/// The leader's clocks.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct NowBody {
    #[prost(uint64, tag = "1")]
    pub mono_ms: u64,
    #[prost(uint64, tag = "2")]
    pub wall_ms: u64,
}

/// A session's position in one group.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SeenBody {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

/// Leader, time and client of a write that is acknowledged early.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EarlyBody {
    #[prost(uint64, tag = "1")]
    pub leader: u64,
    #[prost(uint64, tag = "2")]
    pub wall_ms: u64,
    #[prost(string, tag = "3")]
    pub client: String,
    #[prost(string, tag = "4")]
    pub request_id: String,
}

/// Idempotency key with its limits.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OnceBody {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub elapsed_ms: u64,
    #[prost(uint64, tag = "3")]
    pub ttl_ms: u64,
    #[prost(uint64, tag = "4")]
    pub keys_max: u64,
    #[prost(message, optional, tag = "5")]
    pub automatic: Option<crate::remembered::AutomaticRetention>,
    #[prost(bytes = "vec", tag = "6")]
    pub owner: Vec<u8>,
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

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PutOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub create_revision: u64,
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct DeletedOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(bool, tag = "2")]
    pub existed: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ConflictOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub current: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct FencedOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, optional, tag = "2")]
    pub current: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct OverQuotaOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint64, tag = "3")]
    pub quota_bytes: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RowBody {
    #[prost(uint64, tag = "1")]
    pub create_revision: u64,
    #[prost(uint64, tag = "2")]
    pub mod_revision: u64,
    #[prost(uint64, tag = "3")]
    pub version: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub value: Vec<u8>,
    /// Number of the lease; 0 means none.
    #[prost(uint64, tag = "5")]
    pub lease: u64,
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

#[derive(Clone, PartialEq, prost::Message)]
pub struct ItemBody {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    pub row: Option<RowBody>,
    #[prost(uint64, tag = "3")]
    pub value_bytes: u64,
    /// See [`Item::redis_only`].
    #[prost(bytes = "vec", tag = "4")]
    pub head: Vec<u8>,
    /// See [`Item::expires`].
    #[prost(bool, tag = "5")]
    pub expires: bool,
}

impl ItemBody {
    /// The item; `None` without a row.
    pub fn into_item(self) -> Option<Item> {
        let ItemBody { key, row, value_bytes, head, expires } = self;
        Some(Item { key, row: row?.into(), value_bytes, redis_only: RedisOnly::of(&head), expires })
    }
}

/// The number of a lease; 0 for none.
pub fn lease_to_wire(lease: Option<LeaseId>) -> u64 {
    lease.map_or(0, |lease| lease.0)
}

/// The lease with this number; `None` for 0.
pub fn lease_from_wire(number: u64) -> Option<LeaseId> {
    (number > 0).then_some(LeaseId(number))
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

impl From<&Row> for RowBody {
    fn from(row: &Row) -> RowBody {
        RowBody {
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            value: row.value.clone(),
            lease: lease_to_wire(row.lease),
        }
    }
}

impl From<RowBody> for Row {
    fn from(body: RowBody) -> Row {
        Row {
            create_revision: body.create_revision,
            mod_revision: body.mod_revision,
            version: body.version,
            lease: lease_from_wire(body.lease),
            value: body.value,
        }
    }
}

impl From<&Item> for ItemBody {
    fn from(item: &Item) -> ItemBody {
        ItemBody {
            key: item.key.clone(),
            row: Some(RowBody::from(&item.row)),
            value_bytes: item.value_bytes,
            head: item.redis_only.map(RedisOnly::head).unwrap_or_default(),
            expires: item.expires,
        }
    }
}
