//! One of the two systems: runs operations, and converts its responses to comparable text.

use std::time::Duration;

use bytes::Bytes;
use etcd::{
    kv::txn::is_serializable,
    pb::{etcdserverpb as pb, mvccpb},
};
use etcd_rpc::etcdserverpb::{
    kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient,
    watch_client::WatchClient,
};
use pb::{
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    watch_request::RequestUnion,
};
use tokio::time::{sleep, timeout};
use tokio_stream::{StreamExt, once};
use tonic::{
    Response, Status,
    metadata::AsciiMetadataValue,
    service::interceptor::InterceptedService,
    transport::{Channel, Endpoint},
};

use crate::{
    allowed::KnownDifference,
    caller::{Caller, Transport},
    members,
    operation::{
        self, LAST_COMPACTION, Operation, absolute, header, key_values, range_answer, txn_answer, words,
    },
    queues::Queues,
    users::{self, Users},
    watching::WatchStream,
};

/// Time limit of a call. A timeout is a response that is compared.
const CALL_TIME: Duration = Duration::from_secs(20);
/// Interval between two checks whether a member has caught up.
const LOOK_EVERY: Duration = Duration::from_millis(1);
const EVERYTHING: &[u8] = b"\0";

/// The connections to one system's members, and its state at the start of the run.
pub struct Side {
    members: Vec<Member>,
    /// Index of the next member: the members take turns, with one operation each. All watches are on the first
    /// member.
    at: usize,
    caller: Caller,
    watching: Option<WatchStream>,
    users: Users,
    queues: Queues,
    base: i64,
    /// The system's revision of the last successful compaction.
    compacted: i64,
}

impl Side {
    /// Connects to the members.
    pub async fn connect(endpoints: &[String]) -> Result<Side, Status> {
        let mut members = Vec::new();
        for endpoint in endpoints {
            members.push(Member::connect(endpoint).await?);
        }
        Ok(Side {
            members,
            at: 0,
            caller: Caller::default(),
            watching: None,
            users: Users::default(),
            queues: Queues::default(),
            base: 0,
            compacted: 0,
        })
    }

    /// Prepares the comparison with enforced access control. `cluster_root` is the token of that system's root.
    pub fn compare_enforced(&mut self, cluster_root: Option<AsciiMetadataValue>) {
        self.users.compare_enforced(cluster_root);
    }

    /// Resets the system to an empty store without users, leases or history.
    pub async fn reset(&mut self) -> Result<(), Status> {
        self.watching = None;
        self.at = 0;
        let transport = self.transport();
        self.caller.show(self.users.cluster_root());
        self.users.clear(transport).await?;
        for lease in self.lease().lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner().leases {
            self.lease().lease_revoke(pb::LeaseRevokeRequest { id: lease.id }).await?;
        }
        self.queues.clear().await?;
        // A revision before the run must exist and be compacted. The last revision can still be watched, so the second
        // round makes its change the same in every run.
        for _ in 0..2 {
            self.kv().put(pb::PutRequest { key: "reset".into(), ..Default::default() }).await?;
            let all = Bytes::from_static(EVERYTHING);
            let delete = pb::DeleteRangeRequest { key: all.clone(), range_end: all, prev_kv: false };
            let deleted = self.kv().delete_range(delete).await?.into_inner();
            self.base = deleted.header.map_or(0, |header| header.revision);
        }
        self.compacted = self.base;
        let compact = pb::CompactionRequest { revision: self.base, physical: true };
        self.kv().compact(compact).await?;
        // etcd may send the stream's header only with the first watch, however late that comes.
        self.watching = Some(WatchStream::open(self.through(&self.members[0].patient), self.base).await?);
        self.caller.show(None);
        Ok(())
    }

    /// Performs an operation and formats the response.
    pub async fn run(&mut self, operation: &Operation) -> String {
        self.at = (self.at + 1) % self.members.len();
        let answer = match operation {
            Operation::As(who, operation) => {
                self.caller.show(self.users.token(*who));
                let answer = self.answer(&self.comparable(operation)).await;
                self.caller.show(None);
                answer
            }
            operation => self.answer(operation).await,
        };
        let answer = answer.unwrap_or_else(|status| failed(&status));
        let patient = self.through(&self.members[self.at].patient);
        answer + &self.queues.settle(patient).await.unwrap_or_else(|status| failed(&status))
    }

    /// Makes a range read linearizable if there are several members. They learn of permissions one after another,
    /// so the response must not depend on the knowledge of a single member.
    fn comparable(&self, operation: &Operation) -> Operation {
        match operation {
            Operation::Range(range) if self.members.len() > 1 => {
                Operation::Range(pb::RangeRequest { serializable: false, ..range.clone() })
            }
            operation => operation.clone(),
        }
    }

    async fn answer(&mut self, operation: &Operation) -> Result<String, Status> {
        let base = self.base;
        let shift = |revision| absolute(revision, base);
        match operation.clone() {
            Operation::Put(put) => {
                let lacks_both = put.ignore_value && put.lease != 0;
                let mut answer =
                    self.kv().put(put).await.map_err(|status| either(lacks_both, status))?.into_inner();
                header(&mut answer.header, base);
                key_values(&mut answer.prev_kv, base);
                Ok(words(&answer))
            }
            Operation::Range(mut range) => {
                operation::range(&mut range, shift);
                if range.serializable && KnownDifference::SerializableLag.is_allowed() {
                    self.wait_for_all(self.at).await?;
                }
                let (order, target) = (range.sort_order(), range.sort_target());
                let mut answer = self.kv().range(range.clone()).await?.into_inner();
                range_answer(&range, &mut answer, base);
                if target == SortTarget::Key || !KnownDifference::SortTies.is_allowed() {
                    return Ok(words(&answer));
                }
                let in_order = answer.kvs.is_sorted_by(|one, next| match order {
                    SortOrder::Descend => sorted_by(target, one) >= sorted_by(target, next),
                    _ => sorted_by(target, one) <= sorted_by(target, next),
                });
                answer.kvs.sort_by(|one, other| one.key.cmp(&other.key));
                Ok(format!("in order: {in_order}\n{}", words(&answer)))
            }
            Operation::Delete(delete) => {
                let mut answer = self.kv().delete_range(delete).await?.into_inner();
                header(&mut answer.header, base);
                key_values(&mut answer.prev_kvs, base);
                Ok(words(&answer))
            }
            Operation::Txn(mut txn) => {
                operation::txn(&mut txn, &shift);
                if is_serializable(&txn) && KnownDifference::SerializableLag.is_allowed() {
                    self.wait_for_all(self.at).await?;
                }
                let answer = self.kv().txn(txn.clone()).await;
                let mut answer = answer.map_err(|status| any_failed_need(&txn, status))?.into_inner();
                txn_answer(&txn, &mut answer, base);
                // One line for each operation, since indenting a deep response takes seconds.
                Ok(format!("{answer:?}").replace("ResponseOp {", "\nResponseOp {"))
            }
            Operation::Compact(mut compact) => {
                for id in self.watching().ids() {
                    self.events_of(id).await?;
                }
                compact.revision = shift(compact.revision);
                let compacted = self.kv().compact(compact).await;
                // After this change, a member that has the change has also compacted its history.
                let put = pb::PutRequest { key: "compacted".into(), ..Default::default() };
                self.kv().put(put).await?;
                let mut answer = compacted?.into_inner();
                self.compacted = compact.revision;
                header(&mut answer.header, base);
                Ok(words(&answer))
            }
            Operation::Watch(mut watch) => {
                watch.start_revision = match watch.start_revision - LAST_COMPACTION {
                    offset @ -1..=1 => self.compacted + offset,
                    _ => shift(watch.start_revision),
                };
                let id = watch.watch_id;
                if self.watching().is_spent(id) && KnownDifference::CompactedWatchId.is_allowed() {
                    return Ok("its id was another watch's, which a compaction ended".to_owned());
                }
                self.wait_for_all(0).await?;
                let compacted = self.compacted;
                self.watching().create(watch, compacted).await?;
                let response = self.events_of(id).await?;
                Ok(words(&(response, self.watching().refused())))
            }
            Operation::WatchAlone(watch) => {
                let asking = RequestUnion::CreateRequest(watch);
                let asking =
                    once(pb::WatchRequest { request_union: Some(asking) }).chain(tokio_stream::pending());
                let mut answers = WatchClient::new(self.transport()).watch(asking).await?.into_inner();
                let answer = answers.message().await?.unwrap_or_default();
                Ok(format!(
                    "created: {}, canceled: {} {:?}",
                    answer.created, answer.canceled, answer.cancel_reason
                ))
            }
            Operation::Users(call) => {
                let switched_on = call == users::Call::Enable;
                let transport = self.transport();
                let response = self.users.ask(transport, call, base).await?;
                if switched_on {
                    self.wait_for_checks().await?;
                }
                Ok(response)
            }
            Operation::Queue(call) => {
                let patient = self.through(&self.members[self.at].patient);
                self.queues.ask(patient, call, base).await
            }
            Operation::Members(call) => {
                for member in 0..self.members.len() {
                    self.wait_for_all(member).await?;
                }
                let members: Vec<_> =
                    self.members.iter().map(|member| self.through(&member.channel)).collect();
                members::ask(&members, self.at, call, base).await
            }
            Operation::Events(id) => self.events_of(id).await.map(|response| words(&response)),
            Operation::Cancel(id) => {
                self.events_of(id).await?;
                self.watching().cancel(id).await?;
                self.events_of(id).await.map(|response| words(&response))
            }
            operation => self.lease_operation(operation).await,
        }
    }

    async fn lease_operation(&mut self, operation: Operation) -> Result<String, Status> {
        let base = self.base;
        match operation {
            Operation::Grant(grant) => {
                self.lease().lease_grant(grant).await.map(|answer| granted(answer, base))
            }
            Operation::GrantBriefly(grant) => {
                let answer = granted(self.lease().lease_grant(grant).await?, base);
                self.lease().lease_revoke(pb::LeaseRevokeRequest { id: grant.id }).await?;
                Ok(answer)
            }
            Operation::Revoke(revoke) => {
                let mut answer = self.lease().lease_revoke(revoke).await?.into_inner();
                header(&mut answer.header, base);
                Ok(words(&answer))
            }
            Operation::KeepAlive(keep) => {
                // The stream must stay open until the response arrives.
                let asking = once(keep).chain(tokio_stream::pending());
                let mut answers = self.lease().lease_keep_alive(asking).await?.into_inner();
                let answer = answers.message().await?.map(|mut answer| {
                    header(&mut answer.header, base);
                    answer
                });
                Ok(words(&answer))
            }
            Operation::TimeToLive(ask) => {
                let mut answer = self.lease().lease_time_to_live(ask).await?.into_inner();
                header(&mut answer.header, base);
                // The remaining time depends on the moment, so only whether time remains is compared. The keys come
                // in no particular order.
                answer.ttl = answer.ttl.signum();
                answer.keys.sort();
                Ok(words(&answer))
            }
            _ => {
                let mut answer = self.lease().lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
                header(&mut answer.header, base);
                // The leases come in the order of their expiry, which depends on the moment.
                answer.leases.sort_by_key(|lease| lease.id);
                Ok(words(&answer))
            }
        }
    }

    /// Returns the events of all remaining watches at the end of a run.
    pub async fn final_events(&mut self) -> String {
        let mut all = Vec::new();
        for id in self.watching().ids() {
            match self.events_of(id).await {
                Ok(response) => all.push(format!("watch {id}: {response:?}")),
                Err(status) => all.push(format!("watch {id}: {}", status.message())),
            }
        }
        all.join("\n")
    }

    async fn events_of(&mut self, id: i64) -> Result<Vec<String>, Status> {
        let mut kv = self.kv();
        self.watching().catch_up(&mut kv, id).await
    }

    /// Waits until a member has everything that any member has answered so far. A follower can lag for a moment,
    /// which affects its serializable reads and new watches (docs/reference/etcd.md).
    async fn wait_for_all(&mut self, member: usize) -> Result<(), Status> {
        if self.members.len() == 1 {
            return Ok(());
        }
        let mut newest = 0;
        for member in &self.members {
            newest = newest.max(self.applied(member).await?);
        }
        let waiting = async {
            while self.applied(&self.members[member]).await? < newest {
                sleep(LOOK_EVERY).await;
            }
            Ok(())
        };
        timeout(CALL_TIME, waiting).await.map_err(|_| Status::deadline_exceeded("a member stays behind"))?
    }

    /// Returns the revision that a member has applied. This request needs no permission.
    async fn applied(&self, member: &Member) -> Result<i64, Status> {
        let mut maintenance = MaintenanceClient::new(self.through(&member.channel));
        let status = maintenance.status(pb::StatusRequest {}).await?.into_inner();
        Ok(status.header.map_or(0, |header| header.revision))
    }

    /// Waits until every member checks permissions. The members learn one after another that authentication was
    /// enabled.
    async fn wait_for_checks(&mut self) -> Result<(), Status> {
        for member in &self.members {
            let mut kv = KvClient::new(InterceptedService::new(member.channel.clone(), Caller::default()));
            let ask = pb::RangeRequest { key: "reset".into(), ..Default::default() };
            let waiting = async {
                while kv.range(ask.clone()).await.is_ok() {
                    sleep(LOOK_EVERY).await
                }
            };
            timeout(CALL_TIME, waiting)
                .await
                .map_err(|_| Status::deadline_exceeded("a member does not check"))?;
        }
        Ok(())
    }

    fn through(&self, channel: &Channel) -> Transport {
        InterceptedService::new(channel.clone(), self.caller.clone())
    }

    /// Returns the connection to the present member.
    fn transport(&self) -> Transport {
        self.through(&self.members[self.at].channel)
    }

    fn kv(&self) -> KvClient<Transport> {
        KvClient::new(self.transport())
    }

    fn lease(&self) -> LeaseClient<Transport> {
        LeaseClient::new(self.transport())
    }

    fn watching(&mut self) -> &mut WatchStream {
        self.watching.as_mut().expect("a run has begun")
    }
}

/// The connections to one member.
struct Member {
    channel: Channel,
    /// The connection for calls that wait for other clients.
    patient: Channel,
}

impl Member {
    async fn connect(endpoint: &str) -> Result<Member, Status> {
        let invalid = |error: tonic::transport::Error| Status::unavailable(format!("{endpoint}: {error:?}"));
        let patient = Endpoint::from_shared(endpoint.to_owned()).map_err(invalid)?;
        let channel = patient.clone().timeout(CALL_TIME).connect().await.map_err(invalid)?;
        Ok(Member { channel, patient: patient.connect().await.map_err(invalid)? })
    }
}

/// Returns the sort field of a key: a number or the value.
fn sorted_by(target: SortTarget, kv: &mvccpb::KeyValue) -> (i64, Bytes) {
    match target {
        SortTarget::Key => (0, kv.key.clone()),
        SortTarget::Version => (kv.version, Bytes::new()),
        SortTarget::Create => (kv.create_revision, Bytes::new()),
        SortTarget::Mod => (kv.mod_revision, Bytes::new()),
        SortTarget::Value => (0, kv.value.clone()),
    }
}

/// Number of leases, previous values and revisions that one run of a transaction can need.
fn needs(txn: &pb::TxnRequest) -> usize {
    let of_op = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestPut(put)) => {
            usize::from(put.ignore_value || put.ignore_lease) + usize::from(put.lease != 0)
        }
        Some(Request::RequestRange(range)) => usize::from(range.revision != 0),
        Some(Request::RequestTxn(nested)) => needs(nested),
        _ => 0,
    };
    usize::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
}

/// Unifies the errors of a transaction that can lack several things.
fn any_failed_need(txn: &pb::TxnRequest, status: Status) -> Status {
    let is_lack = ["not found", "required revision"].iter().any(|words| status.message().contains(words));
    if is_lack && needs(txn) > 1 && KnownDifference::OrderOfErrors.is_allowed() {
        Status::not_found("a lease, a key or a revision")
    } else {
        status
    }
}

/// Unifies the errors for a put that lacks both its lease and its previous value.
fn either(lacks_both: bool, status: Status) -> Status {
    let lacking = ["etcdserver: requested lease not found", "etcdserver: key not found"];
    if lacks_both && lacking.contains(&status.message()) && KnownDifference::MissingLeaseAndKey.is_allowed() {
        Status::not_found("the lease or the key")
    } else {
        status
    }
}

fn granted(answer: Response<pb::LeaseGrantResponse>, base: i64) -> String {
    let mut answer = answer.into_inner();
    header(&mut answer.header, base);
    words(&answer)
}

fn failed(status: &Status) -> String {
    let details = String::from_utf8_lossy(status.details()).into_owned();
    format!("error {:?}: {} {details:?}", status.code(), status.message())
}
