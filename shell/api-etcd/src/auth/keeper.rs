//! The users and roles as this node knows them, reads of their newest version, and changes.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::http::HeaderMap;
use etcd::{
    auth::{Access, LeaseKeys, Needs, Store},
    error::{INVALID_AUTH_TOKEN, Refused, TIMED_OUT},
    pb::etcdserverpb::ResponseHeader,
};
use gateway::Caller;
use keyspace::{LeaseAnswer, LeaseQuery, Query, QueryAnswer};
use node::{CatalogAnswer, CatalogOp, Fact, FactOp, Op, ReplyBody, Request};
use tokio::time::timeout;
use tonic::Status;
use types::{ErrorCode, LeaseId, Problem};

use super::{
    super::{
        call::Call,
        door::{Door, TIME_LIMIT_DEFAULT, refused, status},
    },
    passwords::Passwords,
    token::{self, TokenUses},
};

/// Attempts at a change while others change the users and roles concurrently.
const TRIES_MAX: usize = 16;
/// Time that the response to a change waits until this node's own copy has it.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(2);
/// Metadata with a token: gRPC's, and the gateway's.
const TOKEN_HEADERS: [&str; 2] = ["token", "authorization"];

/// This node's copy of the users and roles. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Keeper(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    door: Door,
    /// Name of the record in the meta group.
    name: String,
    /// The newest version that this node has seen.
    kept: Mutex<UsersVersion>,
    uses: TokenUses,
    passwords: Passwords,
}

/// A version of the users and roles, with the revision of its record.
#[derive(Clone, Debug, Default)]
struct UsersVersion {
    revision: u64,
    store: Arc<Store>,
}

impl Keeper {
    /// The users and roles of this API.
    pub fn new(door: Door) -> Keeper {
        let name = format!("etcd/{}", door.keyspace());
        let (kept, uses, passwords) = (Mutex::default(), TokenUses::default(), Passwords::new());
        Keeper(Arc::new(Inner { door, name, kept, uses, passwords }))
    }

    pub(super) fn passwords(&self) -> &Passwords {
        &self.0.passwords
    }

    /// This node's copy of the users and roles.
    pub(super) fn known(&self) -> Result<Arc<Store>, Status> {
        Ok(self.known_fact()?.store)
    }

    /// Whether calls are checked, according to this node's copy.
    pub fn is_enabled(&self) -> Result<bool, Status> {
        Ok(self.known()?.is_enabled())
    }

    fn known_fact(&self) -> Result<UsersVersion, Status> {
        // While the node starts, it answers no calls and knows no users.
        let Some(node) = self.0.door.view() else { return Ok(UsersVersion::default()) };
        let facts = node.facts().borrow().clone();
        match facts.get(&self.0.name) {
            Some(fact) => self.keep(fact),
            None => Ok(self.kept().clone()),
        }
    }

    fn kept(&self) -> std::sync::MutexGuard<'_, UsersVersion> {
        self.0.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores this version if it is newer than the known one, and returns the newer one.
    fn keep(&self, fact: &Fact) -> Result<UsersVersion, Status> {
        let mut kept = self.kept();
        if fact.revision > kept.revision {
            let store =
                Store::decode(&fact.value).map_err(|malformed| Status::internal(malformed.to_string()))?;
            *kept = UsersVersion { revision: fact.revision, store: Arc::new(store) };
        }
        Ok(kept.clone())
    }

    /// The newest version, confirmed by the meta group's leader.
    pub(super) async fn newest(&self, caller: &Caller) -> Result<Arc<Store>, Status> {
        Ok(self.newest_fact(caller).await?.store)
    }

    async fn newest_fact(&self, caller: &Caller) -> Result<UsersVersion, Status> {
        let Fact { revision, .. } =
            self.ask(caller, FactOp::Revision).await.map_err(|problem| status(&problem))?;
        let known = self.known_fact()?;
        if known.revision >= revision {
            return Ok(known);
        }
        let fact = self.ask(caller, FactOp::Get).await.map_err(|problem| status(&problem))?;
        self.keep(&fact)
    }

    async fn ask(&self, caller: &Caller, op: FactOp) -> Result<Fact, Problem> {
        let request = Request::new(self.0.name.clone(), Op::Catalog(CatalogOp::Fact(op)));
        let reply = self.0.door.gateway().node(caller)?.request(request, TIME_LIMIT_DEFAULT).await?;
        match reply.body {
            ReplyBody::Catalog(CatalogAnswer::Fact(fact)) => Ok(fact),
            other => unreachable!("a fact was asked for, and answered with {other:?}"),
        }
    }

    /// Changes the users and roles atomically. `change` may run on several versions, and an error rejects the whole
    /// change.
    pub(super) async fn change(
        &self,
        caller: &Caller,
        change: impl Fn(&mut Store) -> Result<(), Refused>,
    ) -> Result<(), Status> {
        for _ in 0..TRIES_MAX {
            let before = self.newest_fact(caller).await?;
            let mut store = Store::clone(&before.store);
            change(&mut store).map_err(refused)?;
            if store == *before.store {
                return Ok(());
            }
            let value = store.encode().map_err(refused)?;
            match self.ask(caller, FactOp::Put { value, revision: before.revision }).await {
                Ok(Fact { revision, .. }) => {
                    self.follow(revision).await;
                    return Ok(());
                }
                Err(problem) if problem.code == ErrorCode::Conflict => {}
                Err(problem) => return Err(status(&problem)),
            }
        }
        Err(refused(TIMED_OUT))
    }

    /// Waits until this node's copy of the users and roles has reached this revision.
    async fn follow(&self, revision: u64) {
        let Some(node) = self.0.door.view() else { return };
        let mut facts = node.facts().clone();
        let name = &self.0.name;
        let followed = facts.wait_for(|facts| facts.get(name).is_some_and(|fact| fact.revision >= revision));
        if timeout(FOLLOW_TIMEOUT, followed).await.is_err() {
            tracing::debug!("this node has not applied a change of users and roles yet");
        }
    }

    /// Header of a response about users and roles, with the keyspace's revision as in etcd.
    pub(super) async fn header(&self, caller: &Caller) -> ResponseHeader {
        let call = Call::plain(caller.clone()).serializable();
        match self.0.door.ask(&call, Op::Query(Query::Get { key: b"auth".to_vec() })).await {
            Ok(reply) => self.0.door.header(&reply.receipt),
            Err(_) => self.0.door.plain_header(),
        }
    }

    /// The user of the token, or else of the caller's certificate.
    fn user(&self, store: &Store, headers: &HeaderMap, caller: &Caller) -> Result<Option<String>, Refused> {
        let shown = TOKEN_HEADERS.iter().find_map(|name| headers.get(*name));
        if let Some(shown) = shown {
            let user = shown.to_str().ok().and_then(|shown| token::verify(store, shown, &self.0.uses));
            return user.map(Some).ok_or(INVALID_AUTH_TOKEN);
        }
        Ok(caller.certificate_name().map(str::to_owned))
    }

    /// Whether the caller has the required permission.
    pub(super) async fn admit(
        &self,
        needs: &Needs,
        headers: &HeaderMap,
        caller: &Caller,
    ) -> Result<(), Status> {
        let store = self.known()?;
        if !store.is_enabled() {
            return Ok(());
        }
        if let Needs::Keys { local: true, .. } = needs {
            // A token that this node does not accept may be newer than the node's copy of the users.
            if let Ok(user) = self.user(&store, headers, caller)
                && store.admits(user.as_deref(), needs).is_ok()
            {
                return Ok(());
            }
        }
        let store = self.newest(caller).await?;
        if !store.is_enabled() {
            return Ok(());
        }
        let user = self.user(&store, headers, caller).map_err(refused)?;
        store.admits(user.as_deref(), needs).map_err(refused)?;
        if let Needs::Keys { lease: Some(lease), .. } = needs {
            self.admit_lease(caller, &store, user.as_deref(), *lease).await?;
        }
        Ok(())
    }

    /// Whether authentication is on, and the caller has the role root. Another user gets an error.
    pub async fn is_root(&self, headers: &HeaderMap, caller: &Caller) -> Result<bool, Status> {
        let store = self.newest(caller).await?;
        if !store.is_enabled() {
            return Ok(false);
        }
        let user = self.user(&store, headers, caller).map_err(refused)?;
        store.admits(user.as_deref(), &Needs::Admin).map_err(refused)?;
        Ok(true)
    }

    /// Whether a user may read or change all keys that a lease has now.
    async fn admit_lease(
        &self,
        caller: &Caller,
        store: &Store,
        user: Option<&str>,
        lease: LeaseKeys,
    ) -> Result<(), Status> {
        let Ok(id) = u64::try_from(lease.id) else { return Ok(()) };
        let call = Call::plain(caller.clone());
        let asked = Op::Query(Query::Lease(LeaseQuery::Show { id: LeaseId(id) }));
        let reply = self.0.door.ask(&call, asked).await?;
        let ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { keys, .. })) = reply.body else {
            return Err(Status::internal("quorate: a lease was asked for, and something else answered"));
        };
        for key in keys {
            let (key, range_end) = (key.into(), Default::default());
            let access =
                if lease.write { Access::Write { key, range_end } } else { Access::Read { key, range_end } };
            store.permits(user, &access).map_err(refused)?;
        }
        Ok(())
    }
}
