//! Methods and clients of etcd's gRPC API, version 3, over the messages of [`etcd::pb`].

/// Keys, watches, leases, members, maintenance, users: etcd's package `etcdserverpb`.
#[allow(missing_docs, clippy::all, rust_2018_idioms)]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Locks.
#[allow(missing_docs, clippy::all, rust_2018_idioms)]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// Elections.
#[allow(missing_docs, clippy::all, rust_2018_idioms)]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// Key of the metadata in which Quorate's response to `Status` names the keyspace that the API serves.
pub const KEYSPACE_METADATA: &str = "quorate-keyspace";

/// Beginning of the value of a put without a key, by which a migration uses its list of copies. A verb, a space and an
/// argument follow, and the result is the previous value. etcd refuses such a put.
pub const COPIES_REQUEST: &[u8] = b"QUORATE COPIES ";

/// Every method: its path, and which sides stream (`unary`, `client_stream`, `server_stream`, `bidi_stream`).
pub const METHODS: &[(&str, &str)] = include!("generated/methods.rs");
