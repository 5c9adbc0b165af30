//! Operations for both systems. An operation is the request itself, except for its revisions.
//!
//! Revisions in an operation count from the start of the run: 1 is its first change. So the same operations, or
//! fewer of them when a difference is reduced, can run again on the same servers. 0 and negative revisions stay as
//! they are, except [`COMPACTED`] and [`LAST_COMPACTION`].

use std::fmt::Debug;

use etcd::pb::{etcdserverpb as pb, mvccpb};

use crate::{
    allowed::KnownDifference,
    members, queues,
    users::{self, Identity},
};

/// Represents a revision that was compacted before the run began.
pub const COMPACTED: i64 = -1_000;
/// As the start of a watch, represents the revision of the last successful compaction. The two neighbouring numbers
/// represent the revisions before and after it.
pub const LAST_COMPACTION: i64 = -2_000;

/// An operation of a run.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Put a key.
    Put(pb::PutRequest),
    /// Read keys.
    Range(pb::RangeRequest),
    /// Delete keys.
    Delete(pb::DeleteRangeRequest),
    /// Run a transaction.
    Txn(pb::TxnRequest),
    /// Compact the history. Before that, the watches receive all changes, so that their events do not depend on
    /// their speed.
    Compact(pb::CompactionRequest),
    /// Grant a lease with a given ID.
    Grant(pb::LeaseGrantRequest),
    /// Grant a lease with a given ID and revoke it immediately. This is for times to live that would end during the
    /// run.
    GrantBriefly(pb::LeaseGrantRequest),
    /// Revoke a lease, which deletes its keys.
    Revoke(pb::LeaseRevokeRequest),
    /// Send one keep-alive.
    KeepAlive(pb::LeaseKeepAliveRequest),
    /// Read the remaining time of a lease.
    TimeToLive(pb::LeaseTimeToLiveRequest),
    /// List all leases.
    Leases,
    /// Begin a watch with a given ID and let it catch up.
    Watch(pb::WatchCreateRequest),
    /// Let a watch catch up, then compare its events.
    Events(i64),
    /// Let a watch catch up, compare its events, then end it.
    Cancel(i64),
    /// Check whether a watch begins, on a stream of its own.
    WatchAlone(pb::WatchCreateRequest),
    /// A request about users, roles and permissions.
    Users(users::Call),
    /// A request about locks and elections.
    Queue(queues::Call),
    /// A request about members and maintenance.
    Members(members::Call),
    /// An operation by a particular user.
    As(Identity, Box<Operation>),
}

/// Formats a response for comparison.
pub fn words(answer: &impl Debug) -> String {
    format!("{answer:#?}")
}

/// Converts a revision of the run to the system's revision.
pub fn absolute(revision: i64, base: i64) -> i64 {
    match revision {
        COMPACTED => 1,
        revision if revision > 0 => revision + base,
        revision => revision,
    }
}

/// Converts a system's revision to a revision of the run. Revisions from before the run become 0 or negative.
pub fn relative(revision: i64, base: i64) -> i64 {
    if revision == 0 { 0 } else { revision - base }
}

/// Converts the revisions in a range request.
pub fn range(request: &mut pb::RangeRequest, change: impl Fn(i64) -> i64) {
    for revision in [
        &mut request.revision,
        &mut request.min_mod_revision,
        &mut request.max_mod_revision,
        &mut request.min_create_revision,
        &mut request.max_create_revision,
    ] {
        *revision = change(*revision);
    }
}

/// Converts the revisions in a transaction, including nested ones.
pub fn txn(request: &mut pb::TxnRequest, change: &dyn Fn(i64) -> i64) {
    use pb::{compare::TargetUnion, request_op::Request};
    for compare in &mut request.compare {
        if let Some(TargetUnion::CreateRevision(revision) | TargetUnion::ModRevision(revision)) =
            &mut compare.target_union
        {
            *revision = change(*revision);
        }
    }
    for op in request.success.iter_mut().chain(&mut request.failure) {
        match &mut op.request {
            Some(Request::RequestRange(inner)) => range(inner, change),
            Some(Request::RequestTxn(inner)) => txn(inner, change),
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
}

/// Converts the revision in a response header, and removes the fields that must differ between systems.
pub fn header(header: &mut Option<pb::ResponseHeader>, base: i64) {
    if let Some(header) = header {
        let revision = relative(header.revision, base);
        *header = pb::ResponseHeader { revision, ..Default::default() };
    }
}

/// Converts the revisions in key-value pairs.
pub fn key_values<'a>(kvs: impl IntoIterator<Item = &'a mut mvccpb::KeyValue>, base: i64) {
    for kv in kvs {
        kv.create_revision = relative(kv.create_revision, base);
        kv.mod_revision = relative(kv.mod_revision, base);
    }
}

/// Converts the revisions in a range's response.
pub fn range_answer(request: &pb::RangeRequest, answer: &mut pb::RangeResponse, base: i64) {
    header(&mut answer.header, base);
    key_values(&mut answer.kvs, base);
    if request.keys_only && KnownDifference::KeysOnlyLease.is_allowed() {
        answer.kvs.iter_mut().for_each(|kv| kv.lease = 0);
    }
}

/// Converts the revisions in a transaction's response, including nested ones.
pub fn txn_answer(request: &pb::TxnRequest, answer: &mut pb::TxnResponse, base: i64) {
    use pb::{request_op::Request, response_op::Response};
    header(&mut answer.header, base);
    let mut requests = if answer.succeeded { &request.success } else { &request.failure }.iter();
    for op in &mut answer.responses {
        match (requests.next().and_then(|op| op.request.as_ref()), &mut op.response) {
            (Some(Request::RequestRange(request)), Some(Response::ResponseRange(range))) => {
                range_answer(request, range, base)
            }
            (_, Some(Response::ResponsePut(put))) => {
                header(&mut put.header, base);
                key_values(&mut put.prev_kv, base);
            }
            (_, Some(Response::ResponseDeleteRange(delete))) => {
                header(&mut delete.header, base);
                key_values(&mut delete.prev_kvs, base);
            }
            (Some(Request::RequestTxn(request)), Some(Response::ResponseTxn(inner))) => {
                txn_answer(request, inner, base)
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_of_a_run_mean_the_same_wherever_it_begins() {
        for base in [1, 7, 1_000] {
            assert_eq!(relative(absolute(3, base), base), 3);
            assert_eq!(absolute(0, base), 0);
            assert_eq!(absolute(-2, base), -2);
            assert_eq!(absolute(COMPACTED, base), 1);
        }
    }
}
