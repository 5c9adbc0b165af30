//! The phases of a change of a keyspace's shards. `quorate keyspace reshard` makes these calls.

use http::Method;

use crate::{
    Keyspace, ReadCall, WriteCall, answers,
    api::{
        keyspaces::{self, Contract},
        reshard::{
            FrozenShards, PassReport, PassRequest, Reshard, ReshardCancelled, ReshardProgress, ReshardState,
        },
    },
    outgoing::{Class, Outgoing},
};

impl Keyspace {
    /// Reads the running reshard, and the responding node's facts for planning a reshard.
    pub fn reshard_state(&self) -> ReadCall<ReshardState> {
        let outgoing = Outgoing { alone: true, ..self.unkeyed(Class::Read, Method::GET, "reshard") };
        ReadCall::new(self.client.clone(), outgoing, answers::json)
    }

    /// Creates hidden shards. With `is_restore`, they get the whole contract. Otherwise it has only `shards` and `hash`.
    pub fn begin_reshard(&self, contract: &Contract, is_restore: bool) -> WriteCall<Reshard> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "reshard").json(contract);
        self.client.administer(outgoing).parameter("restore", is_restore.to_string()).repeatable()
    }

    /// Keeps a reshard running. The nodes cancel it after a minute without this call.
    pub fn renew_reshard(&self, reshard: u64) -> WriteCall<keyspaces::Keyspace> {
        let outgoing = self.unkeyed(Class::Write, Method::PUT, "reshard");
        self.client.administer(outgoing).parameter("reshard", reshard.to_string()).repeatable()
    }

    /// Creates hidden shards, which the nodes fill in passes while the keyspace serves.
    pub fn begin_live_reshard(&self, contract: &Contract) -> WriteCall<Reshard> {
        self.begin_reshard(contract, false).parameter("live", "true")
    }

    /// Like [`Keyspace::renew_reshard`], with the progress of a live reshard for the status.
    pub fn report_reshard(&self, reshard: u64, progress: &ReshardProgress) -> WriteCall<keyspaces::Keyspace> {
        let outgoing = self.unkeyed(Class::Write, Method::PUT, "reshard").json(progress);
        self.client.administer(outgoing).parameter("reshard", reshard.to_string()).repeatable()
    }

    /// Lets a node work on one old shard of a live reshard. All requests for a shard must reach the same node.
    pub fn continue_pass(&self, reshard: u64, request: &PassRequest) -> WriteCall<PassReport> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "reshard/passes").json(request);
        self.client.administer(outgoing).parameter("reshard", reshard.to_string()).repeatable()
    }

    /// Announces the pause of a live reshard, and waits for Kafka's open transactions. Unless `without_standby` is set,
    /// the call fails with [`Code::Unavailable`](crate::Code::Unavailable) while standby nodes lack the passes so far.
    pub fn prepare_pause(&self, reshard: u64, without_standby: bool) -> WriteCall<keyspaces::Keyspace> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "reshard/prepare");
        let call = self.client.administer(outgoing).parameter("reshard", reshard.to_string());
        call.parameter("without_standby", without_standby.to_string()).repeatable()
    }

    /// Pauses the keyspace until the reshard with this number ends.
    pub fn freeze_shards(&self, reshard: u64) -> WriteCall<FrozenShards> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "reshard/freeze");
        self.client.administer(outgoing).parameter("reshard", reshard.to_string()).repeatable()
    }

    /// Gives the keyspace's name to the hidden shards, and erases the old shards. The call fails with
    /// [`Code::Unavailable`](crate::Code::Unavailable) while standby nodes lack the hidden shards.
    pub fn switch_shards(&self, reshard: u64) -> WriteCall<keyspaces::Keyspace> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "reshard/switch");
        self.client.administer(outgoing).parameter("reshard", reshard.to_string()).repeatable()
    }

    /// Like [`Keyspace::switch_shards`], but does not wait for standby nodes. A promotion loses the keyspace's data
    /// until they have copied the new shards.
    pub fn switch_shards_without_standby(&self, reshard: u64) -> WriteCall<keyspaces::Keyspace> {
        self.switch_shards(reshard).parameter("without_standby", "true")
    }

    /// Cancels the reshard with this number, or any reshard.
    pub fn cancel_reshard(&self, reshard: Option<u64>) -> WriteCall<ReshardCancelled> {
        let call = self.client.administer(self.unkeyed(Class::Write, Method::DELETE, "reshard")).repeatable();
        match reshard {
            Some(reshard) => call.parameter("reshard", reshard.to_string()),
            None => call,
        }
    }
}
