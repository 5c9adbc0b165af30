//! Code that the targets share: the methods of etcd's API, with the messages that clients send them, and
//! an engine for scripts.

pub mod scripts;

use std::fmt::Debug;

use etcd::{
    json,
    pb::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock},
};
use prost::Message;
use serde::{Serialize, de::DeserializeOwned};

/// A gRPC method, with the functions that read its messages.
pub struct Method {
    /// Path of the method in HTTP/2.
    pub path: &'static str,
    /// Reads a message as the gRPC server does.
    pub read: fn(&[u8]),
    /// Reads a message as the JSON gateway does.
    pub read_json: fn(&[u8]),
}

impl Method {
    /// Chooses a method by the first byte of the input. The other bytes are the message.
    pub fn choose(input: &[u8]) -> Option<(&'static Method, &[u8])> {
        let (which, bytes) = input.split_first()?;
        Some((&METHODS[usize::from(*which) % METHODS.len()], bytes))
    }
}

/// A message that can be read has the same meaning after it is written and read again.
fn read<M: Message + Default + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(message) = M::decode(bytes) {
        let written = message.encode_to_vec();
        assert_eq!(message.encoded_len(), written.len());
        assert_eq!(M::decode(written.as_slice()).as_ref(), Ok(&message));
    }
}

/// Checks the same for JSON, and that the gateway passes on the matching protobuf message.
fn read_json<M>(bytes: &[u8])
where
    M: Message + Default + PartialEq + Debug + Serialize + DeserializeOwned,
{
    if let Ok(message) = json::decode::<M>(bytes) {
        let written = serde_json::to_vec(&message).expect("what was read can be written");
        assert_eq!(json::decode::<M>(&written).as_ref(), Ok(&message));
        assert_eq!(M::decode(message.encode_to_vec().as_slice()).as_ref(), Ok(&message));
    }
}

macro_rules! methods {
    ($($path:literal $message:path;)*) => {
        /// All methods that clients can call.
        pub const METHODS: &[Method] =
            &[$(Method { path: $path, read: read::<$message>, read_json: read_json::<$message> }),*];
    };
}

methods! {
    "/etcdserverpb.KV/Range" pb::RangeRequest;
    "/etcdserverpb.KV/Put" pb::PutRequest;
    "/etcdserverpb.KV/DeleteRange" pb::DeleteRangeRequest;
    "/etcdserverpb.KV/Txn" pb::TxnRequest;
    "/etcdserverpb.KV/Compact" pb::CompactionRequest;
    "/etcdserverpb.Watch/Watch" pb::WatchRequest;
    "/etcdserverpb.Lease/LeaseGrant" pb::LeaseGrantRequest;
    "/etcdserverpb.Lease/LeaseRevoke" pb::LeaseRevokeRequest;
    "/etcdserverpb.Lease/LeaseKeepAlive" pb::LeaseKeepAliveRequest;
    "/etcdserverpb.Lease/LeaseTimeToLive" pb::LeaseTimeToLiveRequest;
    "/etcdserverpb.Cluster/MemberAdd" pb::MemberAddRequest;
    "/etcdserverpb.Cluster/MemberUpdate" pb::MemberUpdateRequest;
    "/etcdserverpb.Maintenance/Alarm" pb::AlarmRequest;
    "/etcdserverpb.Maintenance/HashKV" pb::HashKvRequest;
    "/etcdserverpb.Maintenance/MoveLeader" pb::MoveLeaderRequest;
    "/etcdserverpb.Maintenance/Downgrade" pb::DowngradeRequest;
    "/etcdserverpb.Auth/Authenticate" pb::AuthenticateRequest;
    "/etcdserverpb.Auth/UserAdd" pb::AuthUserAddRequest;
    "/etcdserverpb.Auth/UserGet" pb::AuthUserGetRequest;
    "/etcdserverpb.Auth/RoleGet" pb::AuthRoleGetRequest;
    "/etcdserverpb.Auth/RoleGrantPermission" pb::AuthRoleGrantPermissionRequest;
    "/v3lockpb.Lock/Lock" lock::LockRequest;
    "/v3lockpb.Lock/Unlock" lock::UnlockRequest;
    "/v3electionpb.Election/Campaign" election::CampaignRequest;
    "/v3electionpb.Election/Proclaim" election::ProclaimRequest;
    "/v3electionpb.Election/Leader" election::LeaderRequest;
    "/v3electionpb.Election/Resign" election::ResignRequest;
}
