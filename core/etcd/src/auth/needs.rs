//! The permission that each method requires, by etcd's rules (its `apply_auth.go`, `v3_server.go`, `v3rpc`). An
//! unknown method requires root.

use bytes::Bytes;
use prost::{DecodeError, Message};

use crate::pb::{
    etcdserverpb::{self as pb, request_op::Request},
    v3electionpb as election, v3lockpb as lock,
};

/// Access to keys: to `key` alone if the end is empty, to all keys from `key` on if the end is one zero byte,
/// otherwise to the keys before the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read access.
    Read {
        /// The first key.
        key: Bytes,
        /// The end, see [`Access`].
        range_end: Bytes,
    },
    /// Write access.
    Write {
        /// The first key.
        key: Bytes,
        /// The end, see [`Access`].
        range_end: Bytes,
    },
}

/// Access to the keys that a lease has at the time of the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseKeys {
    /// The lease's id.
    pub id: i64,
    /// Whether the access is for writing.
    pub write: bool,
}

/// Permission that a call requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No permission. A token is not checked.
    Nothing,
    /// No permission, but a token must be valid if there is one.
    Anyone,
    /// The role root.
    Admin,
    /// The role root, or being this user.
    AdminOrUser(String),
    /// The role root, or this role.
    AdminOrRole(String),
    /// Access to keys.
    Keys {
        /// The accessed ranges.
        accesses: Vec<Access>,
        /// Access to the keys of a lease.
        lease: Option<LeaseKeys>,
        /// Whether this node's copy of the permissions is enough, because its replica is enough for the response.
        local: bool,
    },
}

impl Needs {
    /// The permission that a call of the method at this path requires.
    ///
    /// # Errors
    /// If the message is not valid for the method.
    pub fn of(path: &str, message: Bytes) -> Result<Needs, DecodeError> {
        let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        match service {
            "etcdserverpb.KV" => kv(method, message),
            "etcdserverpb.Lease" => lease(method, message),
            "etcdserverpb.Cluster" if method == "MemberList" => Ok(Needs::Nothing),
            "etcdserverpb.Maintenance" if matches!(method, "Status" | "Alarm") => Ok(Needs::Nothing),
            "etcdserverpb.Auth" => auth(method, message),
            "grpc.health.v1.Health" => Ok(Needs::Nothing),
            "v3lockpb.Lock" => locks(method, message),
            "v3electionpb.Election" => elections(method, message),
            _ => Ok(Needs::Admin),
        }
    }
}

fn kv(method: &str, message: Bytes) -> Result<Needs, DecodeError> {
    let mut accesses = Vec::new();
    let (mut lease, mut local) = (None, false);
    match method {
        "Range" | "RangeStream" => {
            let asked = pb::RangeRequest::decode(message)?;
            local = asked.serializable;
            accesses.push(Access::Read { key: asked.key, range_end: asked.range_end });
        }
        "Put" => {
            let put = pb::PutRequest::decode(message)?;
            lease = (put.lease != 0).then_some(LeaseKeys { id: put.lease, write: true });
            put_needs(put, &mut accesses);
        }
        "DeleteRange" => delete_needs(pb::DeleteRangeRequest::decode(message)?, &mut accesses),
        "Txn" => txn_needs(pb::TxnRequest::decode(message)?, &mut accesses),
        "Compact" => return Ok(Needs::Anyone),
        _ => return Ok(Needs::Admin),
    }
    Ok(Needs::Keys { accesses: known(accesses), lease, local })
}

fn put_needs(put: pb::PutRequest, accesses: &mut Vec<Access>) {
    if put.prev_kv {
        accesses.push(Access::Read { key: put.key.clone(), range_end: Bytes::new() });
    }
    accesses.push(Access::Write { key: put.key, range_end: Bytes::new() });
}

fn delete_needs(delete: pb::DeleteRangeRequest, accesses: &mut Vec<Access>) {
    if delete.prev_kv {
        accesses.push(Access::Read { key: delete.key.clone(), range_end: delete.range_end.clone() });
    }
    accesses.push(Access::Write { key: delete.key, range_end: delete.range_end });
}

fn txn_needs(txn: pb::TxnRequest, accesses: &mut Vec<Access>) {
    for compare in txn.compare {
        accesses.push(Access::Read { key: compare.key, range_end: compare.range_end });
    }
    for op in txn.success.into_iter().chain(txn.failure) {
        match op.request {
            None => {}
            Some(Request::RequestRange(asked)) => {
                accesses.push(Access::Read { key: asked.key, range_end: asked.range_end });
            }
            Some(Request::RequestPut(put)) => put_needs(put, accesses),
            Some(Request::RequestDeleteRange(delete)) => delete_needs(delete, accesses),
            // The decoder limits the nesting.
            Some(Request::RequestTxn(txn)) => txn_needs(txn, accesses),
        }
    }
}

/// Omits accesses with an empty key, which the service rejects with its own error. Otherwise an empty key with an end
/// would be checked as a range.
fn known(accesses: Vec<Access>) -> Vec<Access> {
    let is_known = |access: &Access| match access {
        Access::Read { key, .. } | Access::Write { key, .. } => !key.is_empty(),
    };
    accesses.into_iter().filter(is_known).collect()
}

fn lease(method: &str, message: Bytes) -> Result<Needs, DecodeError> {
    let of =
        |id, write| Needs::Keys { accesses: Vec::new(), lease: Some(LeaseKeys { id, write }), local: false };
    Ok(match method {
        "LeaseGrant" => Needs::Anyone,
        "LeaseRevoke" => of(pb::LeaseRevokeRequest::decode(message)?.id, true),
        "LeaseTimeToLive" => {
            let asked = pb::LeaseTimeToLiveRequest::decode(message)?;
            if asked.keys { of(asked.id, false) } else { Needs::Nothing }
        }
        "LeaseKeepAlive" | "LeaseLeases" => Needs::Nothing,
        _ => Needs::Admin,
    })
}

fn auth(method: &str, message: Bytes) -> Result<Needs, DecodeError> {
    Ok(match method {
        "Authenticate" => Needs::Nothing,
        "UserGet" => Needs::AdminOrUser(pb::AuthUserGetRequest::decode(message)?.name),
        "RoleGet" => Needs::AdminOrRole(pb::AuthRoleGetRequest::decode(message)?.role),
        _ => Needs::Admin,
    })
}

/// Access to all keys of a lock or an election: those that begin with its name and a slash.
fn under(name: &[u8], write: bool) -> Vec<Access> {
    let key = Bytes::from([name, b"/"].concat());
    // `0` is the byte after the slash.
    let range_end = Bytes::from([name, b"0"].concat());
    let read = Access::Read { key: key.clone(), range_end: range_end.clone() };
    let write = write.then_some(Access::Write { key, range_end });
    [read].into_iter().chain(write).collect()
}

fn one(key: Bytes, read: bool) -> Vec<Access> {
    let read = read.then(|| Access::Read { key: key.clone(), range_end: Bytes::new() });
    read.into_iter().chain([Access::Write { key, range_end: Bytes::new() }]).collect()
}

fn locks(method: &str, message: Bytes) -> Result<Needs, DecodeError> {
    let accesses = match method {
        "Lock" => under(&lock::LockRequest::decode(message)?.name, true),
        "Unlock" => one(lock::UnlockRequest::decode(message)?.key, false),
        _ => return Ok(Needs::Admin),
    };
    Ok(Needs::Keys { accesses, lease: None, local: false })
}

fn elections(method: &str, message: Bytes) -> Result<Needs, DecodeError> {
    let leader = |leader: Option<election::LeaderKey>| one(leader.unwrap_or_default().key, true);
    let accesses = match method {
        "Campaign" => under(&election::CampaignRequest::decode(message)?.name, true),
        "Leader" | "Observe" => under(&election::LeaderRequest::decode(message)?.name, false),
        "Proclaim" => leader(election::ProclaimRequest::decode(message)?.leader),
        "Resign" => leader(election::ResignRequest::decode(message)?.leader),
        _ => return Ok(Needs::Admin),
    };
    Ok(Needs::Keys { accesses, lease: None, local: false })
}
