//! The Protocol Buffers messages of transactions. Field numbers are never reused; see
//! `core/keyspace/FORMAT.md`.

use crate::outcome::txn_codec::OpKind;

/// Header of a transaction, with the number of parts of each kind that follow.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TxnHead {
    #[prost(uint32, tag = "1")]
    pub compares: u32,
    #[prost(uint32, tag = "2")]
    pub then: u32,
    #[prost(uint32, tag = "3")]
    pub otherwise: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum TargetKind {
    Version = 0,
    CreateRevision = 1,
    ModRevision = 2,
    Value = 3,
    Lease = 4,
    Number = 5,
    Digest = 6,
    UnusedIdempotencyKey = 7,
    Members = 8,
    Boundary = 9,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum RelationKind {
    Equal = 0,
    NotEqual = 1,
    Greater = 2,
    Less = 3,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CompareBody {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub end: Option<Vec<u8>>,
    #[prost(bool, tag = "3")]
    pub range: bool,
    #[prost(enumeration = "TargetKind", tag = "4")]
    pub target: i32,
    #[prost(enumeration = "RelationKind", tag = "5")]
    pub relation: i32,
    #[prost(uint64, tag = "6")]
    pub number: u64,
    #[prost(bytes = "vec", tag = "7")]
    pub value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct OpBody {
    #[prost(enumeration = "OpKind", tag = "1")]
    pub kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub end: Option<Vec<u8>>,
    #[prost(bool, tag = "4")]
    pub range: bool,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    #[prost(sint64, tag = "6")]
    pub by: i64,
    #[prost(uint32, tag = "7")]
    pub limit: u32,
    #[prost(bool, tag = "8")]
    pub keys_only: bool,
    /// Number of the lease; 0 means none.
    #[prost(uint64, tag = "9")]
    pub lease: u64,
    #[prost(bool, tag = "10")]
    pub keep_value: bool,
    #[prost(bool, tag = "11")]
    pub keep_lease: bool,
    #[prost(bool, tag = "12")]
    pub prev: bool,
    #[prost(bool, tag = "13")]
    pub count: bool,
    #[prost(uint64, optional, tag = "14")]
    pub at: Option<u64>,
    #[prost(uint64, optional, tag = "15")]
    pub ttl_ms: Option<u64>,
    #[prost(bool, tag = "16")]
    pub keep_any_lease: bool,
}
