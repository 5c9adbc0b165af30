//! Calls about the placement of shards in balanced keyspaces. A change is recorded at once, and the cluster carries it
//! out in the background.

use http::Method;

use crate::{
    Client, Keyspace, ReadCall, WriteCall,
    api::placer::{LeadInRequest, LeaderRequest, MoveRequest, PlaceRequest, PlacerStatus},
    cluster::change,
    outgoing::{Class, Outgoing},
};

impl Client {
    /// Reads the shards of all balanced keyspaces and their moves, as the responding node knows them. This needs no
    /// majority. Use [`Read::Strong`](crate::Read::Strong) to see all earlier changes.
    pub fn placer(&self) -> ReadCall<PlacerStatus> {
        self.query("/v1/placer")
    }

    /// Stops the placer from beginning moves.
    pub fn hold_placer(&self) -> WriteCall<PlacerStatus> {
        self.administer(change(Method::PUT, "/v1/placer/hold")).repeatable()
    }

    /// Ends the [hold](Client::hold_placer) of the placer.
    pub fn release_placer(&self) -> WriteCall<PlacerStatus> {
        self.administer(change(Method::DELETE, "/v1/placer/hold")).repeatable()
    }
}

impl Keyspace {
    /// Like [`Client::placer`], with the shards and moves of only this keyspace.
    pub fn placement(&self) -> ReadCall<PlacerStatus> {
        self.client.placer().parameter("keyspace", self.name())
    }

    /// Makes this Raft keyspace balanced while it serves, or changes its number of replicas.
    pub fn place(&self, replicas: Option<u32>) -> WriteCall<PlacerStatus> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "place");
        self.client.administer(outgoing.json(&PlaceRequest { replicas })).repeatable()
    }

    /// Keeps the leaders of this Raft keyspace, or of the group `meta`, in these zones. Without a zone, the preference
    /// ends.
    pub fn lead_in(&self, zones: impl IntoIterator<Item = impl Into<String>>) -> WriteCall<PlacerStatus> {
        let request = LeadInRequest::new(zones.into_iter().map(Into::into).collect());
        self.client.administer(self.unkeyed(Class::Write, Method::PUT, "lead-in").json(&request)).repeatable()
    }

    /// Moves a shard's replica between two nodes, and pins the shard: the placer then only repairs it.
    pub fn move_shard(&self, shard: u32, from: u64, to: u64) -> WriteCall<PlacerStatus> {
        let outgoing = self.of_shard(Method::POST, shard, "move");
        self.client.administer(outgoing.json(&MoveRequest { from, to })).repeatable()
    }

    /// Lets the placer balance a pinned shard again.
    pub fn unpin_shard(&self, shard: u32) -> WriteCall<PlacerStatus> {
        self.client.administer(self.of_shard(Method::DELETE, shard, "pin")).repeatable()
    }

    /// Makes one of a shard's replicas its preferred leader.
    pub fn prefer_leader(&self, shard: u32, node: u64) -> WriteCall<PlacerStatus> {
        let outgoing = self.of_shard(Method::PUT, shard, "leader");
        self.client.administer(outgoing.json(&LeaderRequest { node })).repeatable()
    }

    fn of_shard(&self, method: Method, shard: u32, action: &str) -> Outgoing {
        self.unkeyed(Class::Write, method, &format!("shards/{shard}/{action}"))
    }
}
