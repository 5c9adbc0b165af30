//! Locks and elections: the calls that wait for their turn, and the responses of each system.
//!
//! The response to a call depends on the calls before it, not on its timing: a call has its place in the queue
//! before the next operation begins, and after each operation every call whose turn has come gets its response. The
//! queue itself is read as keys.

mod generate;
mod observing;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use etcd::pb::{etcdserverpb as pb, mvccpb::KeyValue, v3electionpb as election, v3lockpb as lock};
use etcd_rpc::{
    etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient},
    v3electionpb::election_client::ElectionClient,
    v3lockpb::lock_client::LockClient,
};
use pb::range_request::{SortOrder, SortTarget};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tonic::Status;

pub use self::generate::operations;
use self::observing::ElectionObserver;
use crate::{
    allowed::KnownDifference,
    caller::Transport,
    operation::{header, key_values, relative, words},
};

/// Longest time until an expected response or event arrives.
const PATIENCE: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// A request about a lock or an election. Both use one queue for each name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Call {
    /// Wait for a lock.
    Lock { number: usize, name: &'static str, lease: i64 },
    /// Wait to be elected.
    Campaign { number: usize, name: &'static str, lease: i64, value: &'static str },
    /// Close the client of a waiting call.
    GoAway(usize),
    /// Remove the key of a queue place.
    Unlock { name: &'static str, lease: i64 },
    /// Change the value of the leader that was elected with this lease, if there is one.
    Proclaim { name: &'static str, lease: i64, value: &'static str },
    /// Resign from the leadership.
    Resign { name: &'static str, lease: i64 },
    /// Read the leader.
    Leader(&'static str),
    /// Observe all further leaders and their values.
    Observe(&'static str),
    /// Compare the events of a name's observers so far.
    Observed(&'static str),
    /// Lock a name that no other client uses, then unlock it.
    Briefly { name: &'static str, lease: i64 },
    /// Lock or campaign, then release, without a lease of the client's own; the system grants one.
    WithoutLease { campaign: bool },
}

/// The waiting calls and leaders of one system.
#[derive(Debug, Default)]
pub struct Queues {
    /// Waiting calls by number.
    waiting: BTreeMap<usize, QueuedCall>,
    /// Keys of elected leaders, by name and lease.
    leaders: BTreeMap<(&'static str, i64), election::LeaderKey>,
    observing: BTreeMap<&'static str, ElectionObserver>,
}

type Answer = Result<(String, Option<election::LeaderKey>), Status>;

/// A call that has a queue place and whose response was not processed yet.
#[derive(Debug)]
struct QueuedCall {
    name: &'static str,
    lease: i64,
    campaigns: bool,
    /// Revision at which the call got its place.
    since: i64,
    answer: JoinHandle<Answer>,
}

impl Queues {
    /// Forgets all calls. Their leases are revoked, so every call is answered now or soon.
    ///
    /// # Errors
    /// If a call is not answered.
    pub async fn clear(&mut self) -> Result<(), Status> {
        self.observing.clear();
        self.leaders.clear();
        for (_, waiting) in std::mem::take(&mut self.waiting) {
            due(waiting.answer).await?.ok();
        }
        Ok(())
    }

    /// Sends a request and formats the response. [`Queues::settle`] processes the responses to waiting calls.
    ///
    /// # Errors
    /// The error response.
    pub async fn ask(&mut self, transport: Transport, call: Call, base: i64) -> Result<String, Status> {
        let (mut locks, mut elections) =
            (LockClient::new(transport.clone()), ElectionClient::new(transport.clone()));
        match call {
            Call::Lock { number, name, lease } => {
                let answer = async move {
                    let request = lock::LockRequest { name: name.into(), lease };
                    let mut answer = locks.lock(request).await?.into_inner();
                    header(&mut answer.header, base);
                    Ok((words(&answer), None))
                };
                self.wait(transport, number, (name, lease), false, answer).await
            }
            Call::Campaign { number, name, lease, value } => {
                let answer = async move {
                    let request = election::CampaignRequest { name: name.into(), lease, value: value.into() };
                    let mut answer = elections.campaign(request).await?.into_inner();
                    let leader = answer.leader.clone();
                    header(&mut answer.header, base);
                    answer.header.take_if(|_| KnownDifference::CampaignRevision.is_allowed());
                    answer.leader.iter_mut().for_each(|leader| leader.rev = relative(leader.rev, base));
                    Ok((words(&answer), leader))
                };
                self.wait(transport, number, (name, lease), true, answer).await
            }
            Call::GoAway(number) => self.go_away(transport, number).await,
            Call::Unlock { name, lease } => {
                let mut answer =
                    locks.unlock(lock::UnlockRequest { key: key(name, lease) }).await?.into_inner();
                header(&mut answer.header, base);
                Ok(words(&answer))
            }
            Call::Proclaim { name, lease, value } => {
                let leader = self.leaders.get(&(name, lease)).cloned();
                let request = election::ProclaimRequest { leader, value: value.into() };
                let mut answer = elections.proclaim(request).await?.into_inner();
                header(&mut answer.header, base);
                Ok(words(&answer))
            }
            Call::Resign { name, lease } => {
                let leader = self.leaders.get(&(name, lease)).cloned();
                let mut answer = elections.resign(election::ResignRequest { leader }).await?.into_inner();
                header(&mut answer.header, base);
                Ok(words(&answer))
            }
            Call::Leader(name) => {
                let request = election::LeaderRequest { name: name.into() };
                let mut answer = elections.leader(request).await?.into_inner();
                header(&mut answer.header, base);
                key_values(&mut answer.kv, base);
                Ok(words(&answer))
            }
            Call::Observe(name) => {
                self.observing.insert(name, ElectionObserver::begin(elections, name));
                Ok("begun".to_owned())
            }
            Call::Observed(name) => {
                Ok(words(&self.observing.get(name).map(|observing| observing.observed(base))))
            }
            Call::Briefly { name, lease } => {
                let locked = locks.lock(lock::LockRequest { name: name.into(), lease }).await;
                // Both systems return an error for a missing permission, but only Quorate returns a matching code.
                let locked = locked.map_err(|status| Status::unknown(status.message()))?.into_inner();
                let unlock = lock::UnlockRequest { key: locked.key.clone() };
                let mut answer = locks.unlock(unlock).await?.into_inner();
                header(&mut answer.header, base);
                Ok(format!("{:?}, {}", locked.key, words(&answer)))
            }
            Call::WithoutLease { campaign } => without_lease(transport, campaign).await,
        }
    }

    /// Begins a call and waits until it has its place or a response.
    async fn wait(
        &mut self,
        transport: Transport,
        number: usize,
        (name, lease): (&'static str, i64),
        campaigns: bool,
        answer: impl Future<Output = Answer> + Send + 'static,
    ) -> Result<String, Status> {
        // Two calls for the same place cannot be distinguished.
        if self.waiting.values().any(|waiting| (waiting.name, waiting.lease) == (name, lease)) {
            return Ok("another call waits under this lease".to_owned());
        }
        let mut answer = tokio::spawn(answer);
        let begun = Instant::now();
        let since = loop {
            if answer.is_finished() {
                // A response about an existing place is processed like those of all waiting calls.
                match place(transport.clone(), name, lease).await? {
                    Some(kv) => break kv.create_revision,
                    None => return due(&mut answer).await?.map(|(response, _)| response),
                }
            }
            if let Some(kv) = place(transport.clone(), name, lease).await? {
                break kv.create_revision;
            }
            if begun.elapsed() > PATIENCE {
                return Err(Status::deadline_exceeded("a call has neither a place nor an answer"));
            }
            sleep(LOOK_EVERY).await;
        };
        self.waiting.insert(number, QueuedCall { name, lease, campaigns, since, answer });
        Ok("it has its place".to_owned())
    }

    async fn go_away(&mut self, transport: Transport, number: usize) -> Result<String, Status> {
        let Some(waiting) = self.waiting.get(&number) else { return Ok("it does not wait".to_owned()) };
        let (name, lease) = (waiting.name, waiting.lease);
        // When a call without a place leaves, no change is visible.
        if place(transport.clone(), name, lease).await?.is_none() {
            return Ok("its place has gone".to_owned());
        }
        let begun = Instant::now();
        self.waiting.remove(&number).expect("it waits").answer.abort();
        while place(transport.clone(), name, lease).await?.is_some() {
            if begun.elapsed() > PATIENCE {
                return Err(Status::deadline_exceeded("a client went away, and its place stays"));
            }
            sleep(LOOK_EVERY).await;
        }
        Ok("its place went with it".to_owned())
    }

    /// Waits for the responses to all calls whose turn has come, and formats them. Also waits until the observers
    /// know the leaders.
    ///
    /// # Errors
    /// If a call is not answered in time.
    pub async fn settle(&mut self, transport: Transport) -> Result<String, Status> {
        let mut lines = String::new();
        while let Some(number) = self.next_due(transport.clone()).await? {
            let QueuedCall { name, lease, campaigns, answer, .. } =
                self.waiting.remove(&number).expect("it waits");
            let answer = due(answer).await?;
            let response = if campaigns
                && KnownDifference::EndedCandidate.is_allowed()
                && place(transport.clone(), name, lease).await?.is_none()
            {
                "its place has gone".to_owned()
            } else {
                match answer {
                    Ok((response, leader)) => {
                        self.leaders.extend(leader.map(|leader| ((name, lease), leader)));
                        response
                    }
                    Err(status) => format!("error {:?}: {}", status.code(), status.message()),
                }
            };
            lines += &format!("\ncall {number}: {response}");
        }
        for (name, observing) in &mut self.observing {
            if let Some(leader) = first(transport.clone(), name, 0).await? {
                observing.until(&leader).await?;
            }
        }
        Ok(lines)
    }

    /// Returns a waiting call whose place is the first in its queue.
    async fn next_due(&self, transport: Transport) -> Result<Option<usize>, Status> {
        for (number, waiting) in &self.waiting {
            if first(transport.clone(), waiting.name, waiting.since - 1).await?.is_none() {
                return Ok(Some(*number));
            }
        }
        Ok(None)
    }
}

/// Returns the key of a queue place.
fn key(name: &str, lease: i64) -> Bytes {
    format!("{name}/{lease:x}").into()
}

async fn place(transport: Transport, name: &str, lease: i64) -> Result<Option<KeyValue>, Status> {
    let request = pb::RangeRequest { key: key(name, lease), ..Default::default() };
    Ok(KvClient::new(transport).range(request).await?.into_inner().kvs.pop())
}

/// Returns the first place of a queue if it was created at or before the revision `until`; 0 for any revision.
async fn first(transport: Transport, name: &str, until: i64) -> Result<Option<KeyValue>, Status> {
    let request = pb::RangeRequest {
        key: format!("{name}/").into(),
        range_end: format!("{name}0").into(),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision: until,
        ..Default::default()
    };
    Ok(KvClient::new(transport).range(request).await?.into_inner().kvs.pop())
}

async fn due<T>(answer: impl Future<Output = Result<T, tokio::task::JoinError>>) -> Result<T, Status> {
    let answer = timeout(PATIENCE, answer).await;
    let answer =
        answer.map_err(|_| Status::deadline_exceeded("a call whose turn has come is not answered"))?;
    answer.map_err(|error| Status::internal(error.to_string()))
}

/// Locks or campaigns without a lease, and checks that the key contains the lease granted by the system, with
/// etcd's usual time to live. Then releases it.
async fn without_lease(transport: Transport, campaign: bool) -> Result<String, Status> {
    let name = Bytes::from_static(b"alone");
    let key = if campaign {
        let request = election::CampaignRequest { name, lease: 0, value: "me".into() };
        let leader = ElectionClient::new(transport.clone()).campaign(request).await?.into_inner().leader;
        leader.unwrap_or_default().key
    } else {
        let request = lock::LockRequest { name, lease: 0 };
        LockClient::new(transport.clone()).lock(request).await?.into_inner().key
    };
    let text = String::from_utf8_lossy(&key);
    let id = text.strip_prefix("alone/").and_then(|digits| i64::from_str_radix(digits, 16).ok());
    let id = id.ok_or_else(|| Status::internal(format!("the key {text:?} has no lease")))?;
    let mut leases = LeaseClient::new(transport);
    let asked = pb::LeaseTimeToLiveRequest { id, keys: true };
    let lease = leases.lease_time_to_live(asked).await?.into_inner();
    leases.lease_revoke(pb::LeaseRevokeRequest { id }).await?;
    Ok(format!("{} s for {} key", lease.granted_ttl, lease.keys.len()))
}
