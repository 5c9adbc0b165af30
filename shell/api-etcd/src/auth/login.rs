//! Logins of calls: each call shows a token, or else has the certificate of its connection.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use axum::http::{Extensions, HeaderMap};
use gateway::{Caller, ConnectionPermit, access::SentCredential};
use tonic::Status;

use crate::api::{EtcdApi, status};

/// Metadata with a token: gRPC's, and the JSON gateway's.
const TOKEN_HEADERS: [&str; 2] = ["token", "authorization"];

/// A client's connection, whose calls may have different users. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    /// The client before any login.
    caller: Caller,
    /// The connection counts once for the limit of each user who has called on it.
    permits: Arc<Mutex<BTreeMap<String, ConnectionPermit>>>,
}

impl Connection {
    pub fn new(caller: Caller) -> Connection {
        Connection { caller, permits: Arc::default() }
    }

    /// The connection of a request that has passed [`Services`](crate::calls::Services) or the JSON gateway.
    pub fn of(extensions: &Extensions) -> Connection {
        extensions.get().cloned().expect("every call gets its connection before it is routed")
    }

    /// The client before any login.
    pub fn client(&self) -> &Caller {
        &self.caller
    }

    /// The same connection, for calls whose user is never named by the certificate.
    pub fn without_certificate(&self) -> Connection {
        Connection { caller: self.caller.without_certificate(), permits: self.permits.clone() }
    }

    /// The caller of a call of the method at this path.
    pub async fn caller(&self, api: &EtcdApi, path: &str, headers: &HeaderMap) -> Result<Caller, Status> {
        match path {
            // A client with an expired token must be able to get another. Each watch logs in when it is requested.
            "/etcdserverpb.Auth/Authenticate"
            | "/grpc.health.v1.Health/Check"
            | "/grpc.health.v1.Health/Watch"
            | crate::watch::PATH => Ok(self.caller.clone()),
            "/metrics" if !api.gateway().is_enforced() => Ok(self.caller.without_certificate()),
            // While authentication is off, these calls ignore the tokens of stored users too.
            "/etcdserverpb.Lease/LeaseKeepAlive"
            | "/etcdserverpb.Lease/LeaseLeases"
            | "/etcdserverpb.Lease/LeaseTimeToLive"
            | "/etcdserverpb.Cluster/MemberList"
            | "/etcdserverpb.Maintenance/Status"
            | "/etcdserverpb.Maintenance/Alarm"
                if !api.gateway().etcd_has_auth() =>
            {
                Ok(self.caller.without_certificate())
            }
            _ => self.log_in(api, headers).await,
        }
    }

    /// Logs in the user of the token, or else of the certificate, or else nobody.
    pub async fn log_in(&self, api: &EtcdApi, headers: &HeaderMap) -> Result<Caller, Status> {
        let gateway = api.gateway();
        let token = TOKEN_HEADERS.iter().find_map(|name| headers.get(*name));
        let shown = token.map_or(SentCredential::Nothing, |token| {
            // Bytes that are no text are an invalid token like any other.
            let token = token.to_str().unwrap_or_default();
            SentCredential::EtcdSession(
                token.strip_prefix("Bearer ").filter(|_| gateway.etcd_has_auth()).unwrap_or(token),
            )
        });
        let caller = gateway.log_in(&self.caller, shown).await.map_err(|problem| status(&problem))?;
        if let Some(user) = caller.principal() {
            let mut permits = self.permits.lock().unwrap_or_else(PoisonError::into_inner);
            if !permits.contains_key(user) {
                let permit = gateway.connection_of(&caller).map_err(|problem| status(&problem))?;
                permits.insert(user.to_owned(), permit);
            }
        }
        Ok(caller)
    }
}
