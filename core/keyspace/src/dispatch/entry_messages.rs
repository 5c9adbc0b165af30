//! The Protocol Buffers messages of an entry's terms. Field numbers are never reused; see
//! `core/keyspace/FORMAT.md`.

use crate::features::idempotency::AutomaticRetention;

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
    pub sees_paged_values: bool,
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
    pub automatic: Option<AutomaticRetention>,
    #[prost(bytes = "vec", tag = "6")]
    pub owner: Vec<u8>,
}

/// Fence of an entry or of a forwarded request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FenceBody {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub token: u64,
}
