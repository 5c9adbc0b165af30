//! The service `Maintenance`: status of a member, hashes, alarms, transfer of leadership, and snapshots.

pub(super) mod alarms;
mod hash;
mod redis_keys;
mod snapshot;
mod walk;

use std::{borrow::Cow, time::Duration};

use access::Need;
use etcd::{
    VERSION, error,
    pb::etcdserverpb::{self as pb, alarm_request::AlarmAction, downgrade_request::DowngradeAction},
    revision,
};
use gateway::ReplicaView;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, metadata::AsciiMetadataValue};
use types::{ErrorCode, Problem, Role, contract::Replication};

use crate::member_id::{member_id, node_of};
use snapshot::SnapshotTurns;
use walk::Walk;

use super::{
    api::{EtcdApi, refused, status},
    call::{Call, caller_of},
};

/// Metadata with Quorate's own version, besides that of etcd's API.
const OWN_VERSION: &str = "quorate-version";
/// Metadata that explains a response.
const NOTE: &str = "quorate-note";
/// Error text while there is no leader.
const NO_MAJORITY: &str = "quorate: this member cannot reach a majority";
/// Interval for checking whether leadership has been transferred.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// The service `Maintenance`.
#[derive(Debug)]
pub(super) struct Maintenance {
    api: EtcdApi,
    snapshots: SnapshotTurns,
}

impl Maintenance {
    pub fn new(api: EtcdApi) -> Maintenance {
        Maintenance { api, snapshots: SnapshotTurns::default() }
    }

    fn keyspace(&self) -> Cow<'static, str> {
        self.api.keyspace().to_owned().into()
    }

    /// Checks the permission for a call, whose requests then need no other.
    async fn admit(&self, call: Call, need: Need<'static>) -> Result<Call, Status> {
        self.api.check_role(&call, need.clone()).await?;
        Ok(call.under(need))
    }

    /// A call for the status of the keyspace's replica. etcd's clients make such calls with any user.
    fn status_call<T>(&self, request: &Request<T>) -> Call {
        let call = Call::plain(caller_of(request.extensions()));
        call.under(if self.api.gateway().is_enforced() {
            Need::Visible(self.keyspace())
        } else {
            Need::Known
        })
    }

    /// Several shards have no common revision, so their header has none.
    fn header_of(&self, replica: &ReplicaView) -> pb::ResponseHeader {
        pb::ResponseHeader {
            revision: if self.api.shards_refusal().is_some() { 0 } else { revision::shown(replica.revision) },
            raft_term: replica.term,
            ..self.api.plain_header()
        }
    }
}

/// The gRPC methods.
impl Maintenance {
    pub async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let (known, replica) = self.api.known(&self.status_call(&request)).await?;
        let alarms = alarms::raised(&known, &replica);
        let mut errors: Vec<String> = Vec::new();
        if !replica.serves {
            errors.push(match replica.replication {
                Replication::Raft => error::NO_LEADER.message.into_owned(),
                _ => NO_MAJORITY.to_owned(),
            });
        }
        // The trailing blank is part of etcd's own text format, which tools print.
        errors.extend(
            alarms
                .iter()
                .map(|alarm| format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name())),
        );
        // The newest changes are not in the file until the next checkpoint.
        let db_size = known.disk.state_file_bytes.max(replica.bytes);
        let answer = pb::StatusResponse {
            header: Some(self.header_of(&replica)),
            version: VERSION.to_owned(),
            db_size: signed(db_size),
            leader: replica.leader.map_or(0, member_id),
            raft_index: replica.commit_index,
            raft_term: replica.term,
            raft_applied_index: replica.applied_index,
            errors,
            db_size_in_use: signed(replica.bytes),
            is_learner: self.api.is_learner() || self.api.is_standby(self.api.gateway().node_id()),
            storage_version: VERSION.to_owned(),
            db_size_quota: replica.quota_bytes.map_or(0, signed),
            downgrade_info: Some(pb::DowngradeInfo::default()),
        };
        let mut response = Response::new(answer);
        response
            .metadata_mut()
            .insert(OWN_VERSION, AsciiMetadataValue::from_static(env!("CARGO_PKG_VERSION")));
        if let Ok(keyspace) = self.api.keyspace().parse() {
            response.metadata_mut().insert(etcd_rpc::KEYSPACE_METADATA, keyspace);
        }
        Ok(response)
    }

    pub async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        let (call, request) = (self.status_call(&request), request.into_inner());
        if request.action() != AlarmAction::Get {
            self.api.check_role(&call, Need::AdminOrOperator(self.keyspace())).await?;
        }
        let (known, replica) = self.api.known(&call).await?;
        let mut answer = alarms::answer(&request, alarms::raised(&known, &replica));
        answer.header = Some(self.header_of(&replica));
        Ok(noted(answer, alarms::note(&request)))
    }

    pub async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        let call = Call::plain(caller_of(request.extensions()));
        let call = self.admit(call, Need::AdminOrOperator(self.keyspace())).await?;
        let shrunk = self.api.handle(&call)?.shrink().await.map_err(|problem| call.status(&problem))?;
        let header = Some(self.api.plain_header());
        // etcd reports success even if no space was returned.
        let note = shrunk
            .lacks_room
            .map(|_| "no space was returned: the disk has too little free space for a shorter copy of the state file");
        Ok(noted(pb::DefragmentResponse { header }, note))
    }

    /// The hash of all current keys. The state hash is unsuitable, since it covers the store's internal records,
    /// which a restart changes.
    pub async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        let call = self.admit(Call::of(&request)?, Need::Copy(self.keyspace())).await?;
        let (_, replica) = self.api.known(&call).await?;
        let hash = match replica.replication {
            Replication::Raft => {
                hash::of(&mut Walk::of(&self.api, &call, &replica, replica.revision)).await?
            }
            _ => last_bits(&replica)?,
        };
        Ok(Response::new(pb::HashResponse { header: Some(self.header_of(&replica)), hash }))
    }

    pub async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        let call = self.admit(Call::of(&request)?, Need::Copy(self.keyspace())).await?;
        let (_, replica) = self.api.known(&call).await?;
        let asked = revision::asked(request.into_inner().revision);
        if replica.replication != Replication::Raft {
            return hash_without_revisions(asked, &replica, self.header_of(&replica));
        }
        let at = asked.unwrap_or(replica.revision);
        let mut walk = Walk::of(&self.api, &call, &replica, at);
        let hash = hash::of(&mut walk).await?;
        // -1 stands for a store that was never compacted, as in etcd.
        let compact_revision = match walk.floor().await? {
            0 => -1,
            floor => revision::shown(floor),
        };
        let (_, replica) = self.api.known(&call).await?;
        let header = Some(self.header_of(&replica));
        let hash_revision = revision::shown(at);
        Ok(Response::new(pb::HashKvResponse { header, hash, compact_revision, hash_revision }))
    }

    pub async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<ReceiverStream<Result<pb::SnapshotResponse, Status>>>, Status> {
        let call = self.admit(Call::of(&request)?, Need::Copy(self.keyspace())).await?;
        let audited = self.api.node(&call.caller)?.check_admin(&call.needs, "snapshot").await;
        audited.map_err(|problem| call.status(&problem))?;
        let (sender, messages) = snapshot::channel();
        let takes_notices = request.metadata().contains_key(etcd::snapshot::TAKES_NOTICES);
        gateway::tasks::spawn(snapshot::send(
            self.api.clone(),
            call,
            takes_notices,
            sender,
            self.snapshots.clone(),
        ));
        Ok(Response::new(ReceiverStream::new(messages)))
    }

    pub async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let call = self.admit(Call::of(&request)?, Need::AdminOrOperator(self.keyspace())).await?;
        let end = Instant::now() + call.time_limit;
        let (_, replica) = self.api.known(&call).await?;
        if replica.role != Role::Leader {
            return Err(refused(error::NOT_LEADER));
        }
        let holders = self.api.handle(&call)?.leadership().replicas(self.api.keyspace(), 0);
        let to = node_of(request.into_inner().target_id);
        let to = to.filter(|node| {
            self.api.is_full_member(*node) && !self.api.is_standby(*node) && holders.contains(node)
        });
        let to = to.ok_or_else(|| refused(error::BAD_LEADER_TRANSFEREE))?;
        let begun = self.api.handle(&call)?.transfer_leadership(self.api.keyspace().to_owned(), to).await;
        begun.map_err(|problem| call.status(&problem))?;
        loop {
            let (_, replica) = self.api.known(&call).await?;
            if replica.leader == Some(to) {
                let header = Some(self.header_of(&replica));
                return Ok(Response::new(pb::MoveLeaderResponse { header }));
            }
            if Instant::now() + LEADER_POLL >= end {
                return Err(refused(error::TIMED_OUT_LEADER_TRANSFER));
            }
            sleep(LEADER_POLL).await;
        }
    }

    /// A data directory of Quorate has no etcd version, so there is nothing to downgrade.
    pub async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let call = Call::plain(caller_of(request.extensions()));
        self.api.check_role(&call, Need::AdminOrOperator(self.keyspace())).await?;
        let request = request.into_inner();
        let parts: Vec<&str> = request.version.split('.').collect();
        let number = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        Err(refused(match request.action() {
            DowngradeAction::Cancel => error::NO_INFLIGHT_DOWNGRADE,
            _ if !(2..=3).contains(&parts.len()) || !parts.iter().all(number) => {
                error::WRONG_DOWNGRADE_FORMAT
            }
            _ => error::INVALID_DOWNGRADE_TARGET,
        }))
    }
}

/// The last 32 bits of the state hash, which is equal on members with equal data.
fn last_bits(replica: &ReplicaView) -> Result<u32, Status> {
    let tail = replica.state_hash.get(24..).and_then(|digits| u32::from_str_radix(digits, 16).ok());
    tail.ok_or_else(|| Status::internal("quorate: a state hash does not have 32 digits"))
}

/// Hash of a keyspace without a common order of changes. Only the current data of this member can be hashed.
fn hash_without_revisions(
    asked: Option<u64>,
    replica: &ReplicaView,
    header: pb::ResponseHeader,
) -> Result<Response<pb::HashKvResponse>, Status> {
    if asked.is_some() {
        return Err(status(&Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("a keyspace with replication = {} has no revisions to hash at", replica.replication),
            "omit the revision to get the hash of this member's current data",
        )));
    }
    let (hash, hash_revision) = (last_bits(replica)?, header.revision);
    Ok(Response::new(pb::HashKvResponse { header: Some(header), hash, compact_revision: -1, hash_revision }))
}

/// A response with an optional explanation in its metadata.
fn noted<T>(answer: T, note: Option<&'static str>) -> Response<T> {
    let mut response = Response::new(answer);
    if let Some(note) = note {
        response.metadata_mut().insert(NOTE, AsciiMetadataValue::from_static(note));
    }
    response
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
