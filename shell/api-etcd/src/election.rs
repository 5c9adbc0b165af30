//! The service `Election`, on the keyspace's locks: a candidate's key has a value.

use std::{pin::Pin, sync::Arc};

use access::{Action, Span};
use etcd::{
    election::{self, MISSING_LEADER_KEY, NO_LEADER, NOT_LEADER},
    error, item,
    pb::{etcdserverpb::ResponseHeader, mvccpb::KeyValue, v3electionpb as pb},
    revision::shown,
    watch::{EventOptions, events},
};
use futures_util::{Stream, stream};
use gateway::{LockState, WatchHandle, connections::Stopped};
use keyspace::{Keys, Query, QueryAnswer, Txn};
use node::{WatchEvent, WatchRequest};
use tonic::{Request, Response, Status};
use types::{ErrorCode, Receipt, limits::WATCH_BUFFER_BYTES_MAX};

use super::{
    api::{EtcdApi, mismatch, refused, status},
    call::Call,
    lease,
    place::{self, LockClaim, of_recipe},
    receipt::answer,
};

/// Attempts to find the leader when its key is deleted or compacted before it is read.
const LOOKS_MAX: usize = 8;

/// The service `Election`.
#[derive(Debug)]
pub(super) struct Election {
    api: EtcdApi,
}

impl Election {
    pub fn new(api: EtcdApi) -> Election {
        Election { api }
    }

    /// Checks the permission for a leader's key.
    async fn admit(
        &self,
        call: Call,
        leader: Option<pb::LeaderKey>,
    ) -> Result<(Call, pb::LeaderKey), Status> {
        let key = leader.as_ref().map_or(&[][..], |leader| &leader.key[..]);
        let call = self.api.admit(call, &[Action::Read, Action::Write], Span::One(key.into())).await?;
        Ok((call, leader.ok_or_else(|| refused(MISSING_LEADER_KEY))?))
    }

    /// Runs a transaction on a leader's key. Returns whether the key still belongs to the leader.
    async fn run(&self, call: &Call, txn: Txn) -> Result<(bool, Receipt), Status> {
        txn.validate().map_err(|problem| status(&problem))?;
        let ((node, scope), proposal) = (self.api.target(call)?, self.api.proposal());
        let (succeeded, receipt) =
            node.txn(scope, txn).await.map_err(|problem| proposal.failed(call, &problem))?;
        Ok((succeeded.map_err(|outcome| lease::refusal(&outcome))?, receipt))
    }
}

type Leaders = Pin<Box<dyn Stream<Item = Result<pb::LeaderResponse, Status>> + Send>>;

/// The gRPC methods.
impl Election {
    pub async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Result<Response<pb::CampaignResponse>, Status> {
        let call = Call::of(&request)?;
        let stopped = Stopped::of(request.extensions());
        let asked = request.into_inner();
        let call = self.api.admit(call, &[Action::Read, Action::Write], place::keys_of(&asked.name)).await?;
        let (name, value) = (asked.name.to_vec(), Some(asked.value.to_vec()));
        let wanted = LockClaim { name, lease: item::lease(asked.lease), value };
        let held = place::hold(&self.api, call, stopped, wanted).await.map_err(of_recipe)?;
        let leader = Some(election::leader_key(&asked.name, held.lease, held.token));
        let header = Some(self.api.header(&held.receipt));
        Ok(answer(pb::CampaignResponse { header, leader }, held.receipt))
    }

    pub async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Result<Response<pb::ProclaimResponse>, Status> {
        let call = Call::of(&request)?;
        let pb::ProclaimRequest { leader, value } = request.into_inner();
        let (call, leader) = self.admit(call, leader).await?;
        let (leads, receipt) =
            self.run(&call, election::proclaim(&leader, value.into())).await.map_err(of_recipe)?;
        if !leads {
            return Err(refused(NOT_LEADER));
        }
        Ok(answer(pb::ProclaimResponse { header: Some(self.api.header(&receipt)) }, receipt))
    }

    pub async fn leader(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<pb::LeaderResponse>, Status> {
        let call = Call::of(&request)?;
        let name = &request.get_ref().name;
        let call = self.api.admit(call, &[Action::Read], place::keys_of(name)).await?;
        let found = leader(&self.api, &call, name).await.map_err(of_recipe)?;
        let ElectedLeader { kv, receipt, .. } = found.ok_or_else(|| refused(NO_LEADER))?;
        Ok(answer(pb::LeaderResponse { header: Some(self.api.header(&receipt)), kv: Some(kv) }, receipt))
    }

    pub async fn observe(&self, request: Request<pb::LeaderRequest>) -> Result<Response<Leaders>, Status> {
        let call = Call::of(&request)?;
        let stopped = Stopped::of(request.extensions());
        let name = request.into_inner().name.to_vec();
        let call = self.api.admit(call, &[Action::Read], place::keys_of(&name)).await?;
        let observing = Observer { api: self.api.clone(), call, stopped, name, following: None, over: false };
        Ok(Response::new(Box::pin(stream::unfold(observing, Observer::next))))
    }

    pub async fn resign(
        &self,
        request: Request<pb::ResignRequest>,
    ) -> Result<Response<pb::ResignResponse>, Status> {
        let call = Call::of(&request)?;
        let (call, leader) = self.admit(call, request.into_inner().leader).await?;
        // A candidate that does not lead has nothing to resign from, and gets no error.
        let (_, receipt) = self.run(&call, election::resign(&leader)).await.map_err(of_recipe)?;
        Ok(answer(pb::ResignResponse { header: Some(self.api.header(&receipt)) }, receipt))
    }
}

/// A leader, and the keyspace's revision at which it led.
struct ElectedLeader {
    kv: KeyValue,
    revision: u64,
    receipt: Receipt,
}

/// The current leader.
async fn leader(api: &EtcdApi, call: &Call, name: &[u8]) -> Result<Option<ElectedLeader>, Status> {
    for _ in 0..LOOKS_MAX {
        let (node, scope) = api.target(call)?;
        let (LockState { revision, holder, .. }, receipt) =
            node.lock_state(scope, election::leader(name)).await.map_err(|problem| call.status(&problem))?;
        let Some(holder) = holder else { return Ok(None) };
        let key = election::key_of(name, &holder);
        // The key is read at the revision of the first read, so that the response describes one moment.
        let query = Query::At { revision, query: Box::new(Query::Get { key: key.clone() }) };
        match api.query(call, query).await?.0 {
            QueryAnswer::Get { row: Some(row), .. } => {
                let kv = item::key_value(key, row);
                return Ok(Some(ElectedLeader { kv, revision, receipt }));
            }
            // The revision was compacted meanwhile.
            QueryAnswer::NotReadable(_) => {}
            _ => return Err(mismatch()),
        }
    }
    Err(refused(error::TIMED_OUT))
}

/// An observer, which receives every leader and every value that a leader proclaims.
struct Observer {
    api: EtcdApi,
    call: Call,
    stopped: Stopped,
    name: Vec<u8>,
    following: Option<LeaderWatch>,
    over: bool,
}

/// The watch of a leader's key.
struct LeaderWatch {
    watching: WatchHandle,
    untaken: u64,
}

impl Observer {
    /// The next response. It is called when the stream has taken the previous one.
    async fn next(mut self) -> Option<(Result<pb::LeaderResponse, Status>, Observer)> {
        if self.over {
            return None;
        }
        let mut stopped = self.stopped.clone();
        let response = tokio::select! {
            response = self.next_leader() => response,
            () = stopped.wait() => Err(refused(error::STOPPED)),
        };
        self.over = response.is_err();
        Some((response.map_err(of_recipe), self))
    }

    async fn next_leader(&mut self) -> Result<pb::LeaderResponse, Status> {
        loop {
            match &mut self.following {
                Some(following) => match following.next(&self.call).await? {
                    Some((kv, revision)) => return Ok(self.answer(kv, revision)),
                    None => self.following = None,
                },
                None => {
                    if let Some(ElectedLeader { kv, revision, .. }) =
                        leader(&self.api, &self.call, &self.name).await?
                    {
                        let watching = self.api.watch(&self.call, self.watch_of(&kv, revision)).await?;
                        self.following = Some(LeaderWatch { watching, untaken: 0 });
                        return Ok(self.answer(kv, revision));
                    }
                    place::wait(&self.api, &self.call, election::any_leader(&self.name)).await?;
                }
            }
        }
    }

    fn watch_of(&self, kv: &KeyValue, revision: u64) -> WatchRequest {
        WatchRequest {
            keyspace: self.api.keyspace().to_owned(),
            keys: Keys::One(kv.key.to_vec()),
            shard: None,
            from: Some(revision + 1),
            prev: false,
            outline: false,
            session: self.call.options.session.clone(),
            buffer_bytes: WATCH_BUFFER_BYTES_MAX,
        }
    }

    fn answer(&self, kv: KeyValue, revision: u64) -> pb::LeaderResponse {
        let header = ResponseHeader { revision: shown(revision), ..self.api.plain_header() };
        pb::LeaderResponse { header: Some(header), kv: Some(kv) }
    }
}

impl LeaderWatch {
    /// The leader's next value; `None` when its leadership ends.
    async fn next(&mut self, call: &Call) -> Result<Option<(KeyValue, u64)>, Status> {
        loop {
            self.watching.taken(std::mem::take(&mut self.untaken));
            let event = self.watching.next().await.ok_or_else(|| refused(error::STOPPED))?;
            self.untaken = event.bytes();
            match event {
                WatchEvent::Changed(changed) => {
                    let revision = changed.revision;
                    let only_puts = EventOptions { no_deletes: true, ..EventOptions::default() };
                    return Ok(events(Arc::unwrap_or_clone(changed), only_puts)
                        .into_iter()
                        .next()
                        .and_then(|event| event.kv)
                        .map(|kv| (kv, revision)));
                }
                WatchEvent::Ended(problem) if problem.code == ErrorCode::Compacted => return Ok(None),
                WatchEvent::Ended(problem) => return Err(call.status(&problem)),
                WatchEvent::Started { .. } | WatchEvent::Progress(_) | WatchEvent::Reached(_) => {}
            }
        }
    }
}
