//! The Protocol Buffers messages of leases and locks. Field numbers are never reused; see
//! `core/keyspace/FORMAT.md`.

#[derive(Clone, PartialEq, prost::Message)]
pub struct GrantBody {
    /// 0 lets the store choose the id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub ttl_ms: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub beside: Vec<u8>,
    #[prost(fixed64, optional, tag = "4")]
    pub owner: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GrantToKeysBody {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub ttl_ms: u64,
    #[prost(uint64, tag = "3")]
    pub until_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RevokeWithinBody {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<KeyRangeBody>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyRangeBody {
    #[prost(bytes = "vec", tag = "1")]
    pub start: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub end: Option<Vec<u8>>,
}

/// A lease, with additional fields that only some messages use.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct LeaseBody {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub granted: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct EnterBody {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub lease: u64,
    #[prost(bytes = "vec", optional, tag = "3")]
    pub value: Option<Vec<u8>>,
    #[prost(bool, tag = "4")]
    pub leaves_gap: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StopWaitingBody {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub lease: u64,
    #[prost(uint64, optional, tag = "3")]
    pub token: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ListBody {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(uint64, optional, tag = "2")]
    pub after: Option<u64>,
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum WaitKind {
    No = 0,
    Turn = 1,
    Change = 2,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LockBody {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(enumeration = "WaitKind", tag = "2")]
    pub wait: i32,
    #[prost(uint64, tag = "3")]
    pub token: u64,
    #[prost(uint64, tag = "4")]
    pub mod_revision: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct RecordBody {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub ttl_ms: u64,
    #[prost(uint64, tag = "3")]
    pub keys: u64,
    #[prost(uint64, tag = "4")]
    pub granted: u64,
    #[prost(uint64, optional, tag = "5")]
    pub until_ms: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub ends_ms: Option<u64>,
    #[prost(fixed64, optional, tag = "7")]
    pub owner: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaseAnswerBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub id: u64,
    #[prost(message, optional, tag = "3")]
    pub lease: Option<RecordBody>,
    #[prost(uint64, optional, tag = "4")]
    pub remaining_ms: Option<u64>,
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub keys: Vec<Vec<u8>>,
    #[prost(message, repeated, tag = "6")]
    pub also_renewed: Vec<RecordBody>,
    #[prost(uint64, tag = "7")]
    pub guests: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ListAnswerBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<RecordBody>,
    #[prost(bool, tag = "3")]
    pub more: bool,
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub guests: std::collections::BTreeMap<u64, u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct HolderBody {
    #[prost(uint64, tag = "1")]
    pub token: u64,
    #[prost(uint64, tag = "2")]
    pub lease: u64,
    #[prost(uint64, tag = "3")]
    pub mod_revision: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LockAnswerBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(message, optional, tag = "2")]
    pub holder: Option<HolderBody>,
    #[prost(uint64, tag = "3")]
    pub waiters: u64,
    #[prost(bool, tag = "4")]
    pub queued: bool,
}
