//! Reshards, which the cluster runs, and the phases of a restore into other shards, which `quorate restore` requests.

use http::Method;

use crate::{
    Keyspace, ReadCall, WriteCall, answers,
    api::{
        keyspaces::{self, Contract},
        reshard::{
            FrozenShards, Reshard, ReshardCancelled, ReshardJob, ReshardPlan, ReshardRequest, ReshardState,
        },
    },
    outgoing::{Class, Outgoing},
};

impl Keyspace {
    /// Reads the running or the last reshard, and the responding node's facts for planning a reshard.
    pub fn reshard_state(&self) -> ReadCall<ReshardState> {
        let outgoing = Outgoing { alone: true, ..self.unkeyed(Class::Read, Method::GET, "reshard") };
        ReadCall::new(self.client.clone(), outgoing, answers::json)
    }

    /// Previews a reshard: its time, its disk space, its effects and its obstacles.
    pub fn plan_reshard(&self, request: &ReshardRequest) -> ReadCall<ReshardPlan> {
        let outgoing =
            Outgoing { alone: true, ..self.unkeyed(Class::Read, Method::POST, "reshard/plan").json(request) };
        ReadCall::new(self.client.clone(), outgoing, answers::json)
    }

    /// Starts a reshard, or returns the running reshard to the same shards. [`Keyspace::reshard_state`] has its outcome.
    pub fn start_reshard(&self, request: &ReshardRequest) -> WriteCall<ReshardJob> {
        self.client
            .administer(self.unkeyed(Class::Write, Method::POST, "reshard/start").json(request))
            .repeatable()
    }

    /// Creates hidden shards with this contract, for a restore.
    pub fn begin_restore_into_shards(&self, contract: &Contract) -> WriteCall<Reshard> {
        let outgoing = self.unkeyed(Class::Write, Method::POST, "reshard").json(contract);
        self.client.administer(outgoing).parameter("restore", "true").repeatable()
    }

    /// Keeps such a restore running. The nodes cancel it after a minute without this call.
    pub fn renew_reshard(&self, reshard: u64) -> WriteCall<keyspaces::Keyspace> {
        let outgoing = self.unkeyed(Class::Write, Method::PUT, "reshard");
        self.client.administer(outgoing).parameter("reshard", reshard.to_string()).repeatable()
    }

    /// Pauses the keyspace until the restore with this number ends.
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

    /// Cancels the reshard with this ID or the restore with this number, or else any of them.
    pub fn cancel_reshard(&self, reshard: Option<u64>) -> WriteCall<ReshardCancelled> {
        let call = self.client.administer(self.unkeyed(Class::Write, Method::DELETE, "reshard")).repeatable();
        match reshard {
            Some(reshard) => call.parameter("reshard", reshard.to_string()),
            None => call,
        }
    }
}
