//! The service `Lease`: guarantee G-LEASE, in seconds.

use std::{pin::Pin, sync::Arc, task::Poll};

use access::Action;
use etcd::{
    error,
    item::{lease, lease_shown},
    kv::outcome,
    lease::{self, TTL_OF_NONE},
    pb::etcdserverpb as pb,
};
use futures_util::{Stream, StreamExt, stream};
use gateway::{LiveLease, connections::Stopped};
use keyspace::{Command, LeaseCommand, LeaseOutcome, LeaseQuery, Outcome};
use tonic::{Request, Response, Status, Streaming};
use types::{LeaseId, Receipt};

use super::{
    api::{EtcdApi, mismatch, refused},
    auth::Connection,
    call::Call,
    receipt::answer,
};

/// Concurrent keep-alives of one stream. More are read once these have their responses.
const KEEP_ALIVES_MAX: usize = 32;
/// Attempts to get a free id from the store, in case clients have chosen the ids that it returns.
const GRANTS_MAX: usize = 4;

/// The service `Lease`.
#[derive(Debug)]
pub(super) struct Lease {
    api: EtcdApi,
}

impl Lease {
    pub fn new(api: EtcdApi) -> Lease {
        Lease { api }
    }
}

type KeepAlives = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

/// The gRPC methods.
impl Lease {
    pub async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let call = Call::of(&request)?;
        let command = lease::grant(request.get_ref()).map_err(refused)?;
        let (id, ttl_ms, receipt) = grant(&self.api, &call, command).await?;
        let header = Some(self.api.header(&receipt));
        let granted = pb::LeaseGrantResponse {
            header,
            id: lease_shown(id),
            ttl: lease::seconds(ttl_ms),
            error: String::new(),
        };
        Ok(answer(granted, receipt))
    }

    pub async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let call = Call::of(&request)?;
        let id = named(request.get_ref().id);
        let (outcome, receipt) = change(&self.api, &call, LeaseCommand::Revoke { id }).await?;
        match outcome {
            Outcome::Lease(LeaseOutcome::Ended { .. }) => {
                let header = Some(self.api.header(&receipt));
                Ok(answer(pb::LeaseRevokeResponse { header }, receipt))
            }
            other => Err(refusal(&other)),
        }
    }

    pub async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<KeepAlives>, Status> {
        let call = Arc::new(Call::of(&request)?);
        let api = self.api.clone();
        let mut stop = Stopped::of(request.extensions()).into_signal();
        let mut requests = request.into_inner();
        let requests = stream::poll_fn(move |context| match stop.poll_next_unpin(context) {
            Poll::Ready(Some(())) => Poll::Ready(Some(Err(refused(error::STOPPED)))),
            _ => requests.poll_next_unpin(context),
        });
        let answers = requests.map(move |asked| {
            let (api, call) = (api.clone(), call.clone());
            async move { keep_alive(&api, &call, asked?.id).await }
        });
        Ok(Response::new(Box::pin(answers.buffered(KEEP_ALIVES_MAX))))
    }

    pub async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let mut call = Call::of(&request)?;
        let pb::LeaseTimeToLiveRequest { id, keys: with_keys } = *request.get_ref();
        if with_keys {
            let connection = Connection::of(request.extensions());
            call.caller = connection.log_in(&self.api, request.metadata().as_ref()).await?;
            check_keys(&self.api, &call, named(id), Action::Read).await?;
        }
        let (live, receipt) = ask(&self.api, &call, LeaseQuery::Show { id: named(id) }).await?;
        let header = Some(self.api.header(&receipt));
        let mut response = pb::LeaseTimeToLiveResponse { header, id, ttl: TTL_OF_NONE, ..Default::default() };
        if let Some(LiveLease { ttl_ms, remaining_ms, keys }) = live {
            (response.ttl, response.granted_ttl) = (lease::left(remaining_ms), lease::seconds(ttl_ms));
            if with_keys {
                response.keys = keys.into_iter().map(Into::into).collect();
            }
        }
        Ok(answer(response, receipt))
    }

    pub async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let call = Call::of(&request)?;
        let (node, scope) = self.api.target(&call)?;
        let (mut leases, mut after) = (Vec::new(), None);
        loop {
            let listed = node.leases(scope.clone(), lease::list(after)).await;
            let (page, receipt) = listed.map_err(|problem| call.status(&problem))?;
            if is_etcd_user(&self.api, &call) {
                for (id, _) in &page.leases {
                    check_keys(&self.api, &call, *id, Action::Read).await?;
                }
            }
            after = page.next;
            leases.extend(page.leases.into_iter().map(|(id, _)| pb::LeaseStatus { id: lease_shown(id) }));
            if after.is_none() {
                let header = Some(self.api.header(&receipt));
                return Ok(answer(pb::LeaseLeasesResponse { header, leases }, receipt));
            }
        }
    }
}

/// The lease with this number; 0 is never a lease.
fn named(number: i64) -> LeaseId {
    lease(number).unwrap_or(LeaseId(0))
}

/// Whether etcd's rules apply to the caller, and not those of the cluster's users.
fn is_etcd_user(api: &EtcdApi, call: &Call) -> bool {
    call.caller.is_of_old_scheme() && !api.gateway().is_enforced()
}

/// Checks an action on all keys of a lease.
async fn check_keys(api: &EtcdApi, call: &Call, id: LeaseId, action: Action) -> Result<(), Status> {
    let checked = api.node(&call.caller)?.check_lease(api.keyspace(), id, action, call.time_limit).await;
    checked.map_err(|problem| call.status(&problem))
}

async fn keep_alive(api: &EtcdApi, call: &Call, number: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let (live, receipt) = ask(api, call, LeaseQuery::KeepAlive { id: named(number) }).await?;
    // A lease that does not exist has a TTL of 0, which is not an error.
    let ttl = live.map_or(0, |lease| lease::seconds(lease.ttl_ms));
    Ok(pb::LeaseKeepAliveResponse { header: Some(api.header(&receipt)), id: number, ttl })
}

/// Grants a lease.
pub(super) async fn grant(
    api: &EtcdApi,
    call: &Call,
    command: LeaseCommand,
) -> Result<(LeaseId, u64, Receipt), Status> {
    let any = matches!(command, LeaseCommand::Grant { id: None, .. });
    for asked in 1.. {
        match change(api, call, command.clone()).await? {
            (Outcome::Lease(LeaseOutcome::Granted { id, ttl_ms, .. }), receipt) => {
                return Ok((id, ttl_ms, receipt));
            }
            // A client had chosen the id that the store returned. The store's next id is different.
            (Outcome::Lease(LeaseOutcome::Exists { .. }), _) if any && asked < GRANTS_MAX => {}
            (other, _) => return Err(refusal(&other)),
        }
    }
    unreachable!("it is asked a few times")
}

/// Changes leases or the queue of a lock.
pub(super) async fn change(
    api: &EtcdApi,
    call: &Call,
    command: LeaseCommand,
) -> Result<(Outcome, Receipt), Status> {
    let ((node, scope), proposal) = (api.target(call)?, api.proposal());
    node.command(scope, Command::Lease(command)).await.map_err(|problem| proposal.failed(call, &problem))
}

/// Shows or renews a lease.
async fn ask(api: &EtcdApi, call: &Call, query: LeaseQuery) -> Result<(Option<LiveLease>, Receipt), Status> {
    let (node, scope) = api.target(call)?;
    node.lease(scope, query).await.map_err(|problem| call.status(&problem))
}

/// Error for a change of leases or locks that was not made.
pub(super) fn refusal(outcome: &Outcome) -> Status {
    outcome::refusal(outcome).map_or_else(mismatch, refused)
}
