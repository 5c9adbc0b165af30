//! Single calls about leases, locks and elections. Unlike [`Lease`](crate::Lease) and [`Lock`](crate::Lock), they keep
//! nothing alive.

use http::Method;

use crate::{
    Keyspace, ReadCall, WriteCall, answers,
    api::{
        leases::{LeaseDetails, LeaseGrant, LeaseGranted, LeaseId, LeaseRenewal, LeaseRevoked, Leases},
        locks::{LockAcquire, LockGrant, LockReleased, LockState, Proclaim, Proclaimed},
    },
    outgoing::{Class, encode},
};

impl Keyspace {
    /// Grants a lease, which the caller must [renew](Keyspace::renew_lease).
    pub fn grant_lease(&self, grant: &LeaseGrant) -> WriteCall<LeaseGranted> {
        self.post("leases", grant, answers::json)
    }

    /// Renews a lease. The call counts as a read, since a renewal is not stored, and can always be repeated.
    pub fn renew_lease(&self, lease: LeaseId) -> ReadCall<LeaseRenewal> {
        let outgoing = self.outgoing(Class::Read, Method::POST, &format!("leases/{lease}/keepalive"));
        ReadCall::new(self.client.clone(), outgoing, answers::json)
    }

    /// Ends a lease, and removes its keys.
    pub fn revoke_lease(&self, lease: LeaseId) -> WriteCall<LeaseRevoked> {
        self.remove(&format!("leases/{lease}"))
    }

    /// Reads the remaining time and the keys of a lease.
    pub fn describe_lease(&self, lease: LeaseId) -> ReadCall<LeaseDetails> {
        self.query(&format!("leases/{lease}"), None)
    }

    /// Reads a page of one shard's leases. `after` is the previous page's `next`.
    pub fn leases(&self, shard: u32, after: Option<LeaseId>) -> ReadCall<Leases> {
        self.query("leases", after.map(|after| after.to_string()).as_deref())
            .parameter("shard", shard.to_string())
    }

    /// Waits for a lock until the call's deadline. A request with a `lease` is [repeatable](WriteCall::repeatable).
    pub fn acquire_lock(&self, name: impl AsRef<[u8]>, request: &LockAcquire) -> WriteCall<LockGrant> {
        self.acquire(&format!("locks/{}", encode(name.as_ref())), request)
    }

    /// Waits until the caller leads an election, like [`Keyspace::acquire_lock`].
    pub fn campaign(&self, election: impl AsRef<[u8]>, request: &LockAcquire) -> WriteCall<LockGrant> {
        self.acquire(&election_path(election), request)
    }

    /// Changes the value that the leader of an election publishes.
    pub fn proclaim(&self, election: impl AsRef<[u8]>, request: &Proclaim) -> WriteCall<Proclaimed> {
        let outgoing = self.unkeyed(Class::Write, Method::PUT, &election_path(election)).json(request);
        WriteCall::new(self.client.clone(), outgoing, answers::json).repeatable()
    }

    /// Reads the leader of an election. With the token and the `mod_revision` of a `known` leader, the node waits
    /// until either changes.
    pub fn leader(&self, election: impl AsRef<[u8]>, known: Option<(u64, u64)>) -> ReadCall<LockState> {
        known.into_iter().fold(
            self.query(&election_path(election), None),
            |mut call: ReadCall<LockState>, (token, revision)| {
                call.outgoing.class = Class::Consume;
                call.parameter("known_token", token.to_string())
                    .parameter("known_mod_revision", revision.to_string())
            },
        )
    }

    /// Withdraws the candidate with this lease from an election.
    pub fn resign(&self, election: impl AsRef<[u8]>, lease: LeaseId) -> WriteCall<LockReleased> {
        let outgoing = self.unkeyed(Class::Write, Method::DELETE, &election_path(election));
        WriteCall::new(self.client.clone(), outgoing, answers::json)
            .parameter("lease", lease.to_string())
            .repeatable()
    }

    fn acquire(&self, path: &str, request: &LockAcquire) -> WriteCall<LockGrant> {
        WriteCall::new(
            self.client.clone(),
            self.unkeyed(Class::Wait, Method::POST, path).json(request),
            answers::json,
        )
    }
}

fn election_path(name: impl AsRef<[u8]>) -> String {
    format!("elections/{}", encode(name.as_ref()))
}

impl ReadCall<LeaseDetails> {
    /// Sets the maximum number of keys in the response, 1 to 1,000.
    pub fn limit(mut self, limit: u32) -> ReadCall<LeaseDetails> {
        self.outgoing.ask("limit", limit.to_string());
        self
    }
}
