//! The checks that a healed cluster must pass, and the new client that also tests the healthy shards of an outage.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use scenario::swarm::Feature::*;
use serde_json::{Value, json};
use types::{Sharding, contract::KeyHash};

use super::{
    Check,
    clients::{LOCK, key_of},
    ledger::{Write, WriteOutcome},
    world::{SHARED, Stuck, World, items, number, text},
};
use crate::client_pool::KEYSPACE;

/// Returns a key of this shard that begins with `name`.
pub fn key_in(sharding: Sharding, shard: u32, name: &str) -> String {
    let mut keys = (0..u32::MAX).map(|number| format!("{name}-{number}"));
    keys.find(|key| sharding.shard_of(key.as_bytes()) == shard).expect("every shard has keys")
}

impl World {
    pub async fn sharding(&self) -> Result<Sharding, String> {
        let contract = &self.get(SHARED).await?["contract"];
        let hash = if contract["hash"] == "slots" { KeyHash::Slots } else { KeyHash::Xxh3 };
        Ok(Sharding { shards: number(contract, "shards")? as u32, hash })
    }

    /// Returns the nodes of each shard, unless a replica moves.
    pub async fn settled_replicas(&self) -> Result<Vec<Vec<usize>>, String> {
        if !self.plan.has(Balanced) {
            return Ok(vec![self.members(); self.sharding().await?.shards as usize]);
        }
        let placer = self.get("/v1/placer?read=strong").await?;
        let shards =
            Vec::from_iter(items(&placer["shards"]).iter().filter(|shard| shard["keyspace"] == KEYSPACE));
        if placer["is_settled"] != true || shards.is_empty() {
            return Err(format!(
                "the placer has the moves {} and the obstacles {}",
                placer["moves"], placer["obstacles"]
            ));
        }
        let node = |replica: &Value| Ok(number(replica, "node")? as usize);
        shards.iter().map(|shard| items(&shard["replicas"]).iter().map(node).collect()).collect()
    }

    /// Writes a key with a new lease of its own shard, and returns the response.
    pub async fn put_leased(&self, key: &str, ttl_ms: u64) -> Result<Value, String> {
        let lease = self
            .ask(Method::POST, &format!("{SHARED}/leases"), json!({"ttl_ms": ttl_ms, "beside": key}))
            .await?;
        let path = format!("{SHARED}/keys/{key}?ack=quorum&lease={}", text(&lease, "id")?);
        Ok(self.ask(Method::PUT, &path, json!(1)).await?)
    }

    /// Requires a transaction through each member, and a Redis command and the end of a lease in each shard.
    pub async fn use_shards(&self, check: Check, stopped: &[u32]) -> Result<(), Stuck> {
        let sharding = self.eventually(check, None, "the contract", async || self.sharding().await).await?;
        let shards = (0..sharding.shards).filter(|shard| !stopped.contains(shard));
        let name = format!("probe-{}", self.clock.ms());
        let keys = Vec::from_iter(shards.map(|shard| key_in(sharding, shard, &name)));
        let puts = Vec::from_iter(keys.iter().map(|key| json!({"put": {"key": key, "value": "1"}})));
        for node in self.members() {
            let path = format!("{SHARED}/txn");
            let transact =
                async || Ok(self.ask_node(node, Method::POST, &path, json!({"then": puts})).await?);
            self.eventually(check, None, "a transaction over all healthy shards", transact).await?;
        }
        for key in &keys {
            let increment = async || self.redis(self.shuffled_members()[0], &format!("INCR {key}")).await;
            self.eventually(check, None, "a Redis command", increment).await?;
            let mut ttl_ms = 0;
            let put = async || {
                // A slow machine needs a longer lease.
                ttl_ms += 1_000;
                self.put_leased(key, ttl_ms.min(10_000)).await
            };
            self.eventually(check, None, "a key with a lease", put).await?;
        }
        for key in &keys {
            let is_gone = async || match self.get(&format!("{SHARED}/keys/{key}")).await {
                Err(error) if error.code == "KEY_NOT_FOUND" => Ok(()),
                Err(error) => Err(error.into()),
                Ok(_) => Err(format!("{key} still exists")),
            };
            self.eventually(check, None, "the end of a lease", is_gone).await?;
        }
        Ok(())
    }

    /// Requires an acknowledged write of each client that began after this time.
    pub async fn await_writes(&self, from: u64) -> Result<(), Stuck> {
        for client in self.plan.clients() {
            let has_written = async || {
                let ledger = self.ledger.borrow();
                let mut own = ledger.writes.iter().filter(|write| write.client == client);
                let is_new =
                    |write: &Write| write.during.from >= from && write.outcome == WriteOutcome::Acknowledged;
                own.clone()
                    .any(is_new)
                    .then_some(())
                    .ok_or_else(|| format!("the last is {:?}", own.next_back()))
            };
            self.eventually(Check::Progress, Some(client), "an acknowledged write", has_written).await?;
        }
        Ok(())
    }

    /// Requires progress of a new client and of each old client, and audits all of them.
    pub async fn check_healed(&self) -> Result<(), Stuck> {
        let from = self.clock.ms();
        self.use_shards(Check::Progress, &[]).await?;
        self.await_writes(from).await?;
        for client in self.plan.clients() {
            self.eventually(Check::Progress, Some(client), "an audit", async || self.audit(client).await)
                .await?;
        }
        if self.plan.has(EarlyWrites) {
            let is_listed = async || self.find_early_writes(from).await;
            self.eventually(Check::Listed, Some(EarlyWrites), "the list of lost writes", is_listed).await?;
        }
        Ok(())
    }

    /// Checks that each early acknowledgement before a time is stored, or listed as lost.
    async fn find_early_writes(&self, before: u64) -> Result<(), String> {
        let stored = self.audit(EarlyWrites).await?.parts;
        let listed = self.quorate("lost-writes --json").await?;
        let (ledger, periods) = (self.ledger.borrow(), self.periods.borrow());
        // A lost disk takes its writes with it, and an era may remove a write that was committed late.
        let losses =
            periods.get(&LostNodes).into_iter().flatten().chain(ledger.eras.iter().map(|era| &era.during));
        let after = losses.map(|period| period.to).max().unwrap_or(0);
        let is_missing = |(number, write): &(usize, &Write)| {
            (write.client, write.outcome) == (EarlyWrites, WriteOutcome::Acknowledged)
                && after < write.during.from
                && write.during.to < before
                && !stored.contains(&(*number, 0))
                && !listed.contains(&key_of(EarlyWrites, *number, 0))
        };
        let missing =
            Vec::from_iter(ledger.writes.iter().enumerate().filter(is_missing).map(|(number, _)| number));
        missing
            .is_empty()
            .then_some(())
            .ok_or_else(|| format!("the writes {missing:?} are neither stored nor listed"))
    }

    /// Requires that the stopped clients have left no open run, lease, waiter or held key, and that the replicas agree.
    pub async fn check_idle(&self) -> Result<(), Stuck> {
        if self.plan.has(Runs) {
            self.finish_runs().await?;
        }
        for client in self.plan.clients() {
            let is_idle = async || {
                let parts = self.audit(client).await?.parts;
                match client {
                    ExpiringLeases if !parts.is_empty() => Err(format!("the leased keys {parts:?} remain")),
                    Holders => {
                        let lock = self.get(&format!("{SHARED}/locks/{LOCK}")).await?;
                        lock["holder"]
                            .is_null()
                            .then_some(())
                            .ok_or_else(|| format!("the lock is held: {lock}"))
                    }
                    _ => Ok(()),
                }
            };
            self.eventually(Check::Progress, Some(client), "the last audit", is_idle).await?;
        }
        self.eventually(Check::Convergence, None, "equal replicas", async || self.compare_replicas().await)
            .await
    }

    async fn compare_replicas(&self) -> Result<(), String> {
        let mut states = BTreeMap::<_, BTreeSet<_>>::new();
        for node in self.members() {
            let status = self.ask_node(node, Method::GET, "/v1/status", Value::Null).await?;
            for group in items(&status["groups"]).iter().filter(|group| group["keyspace"] == KEYSPACE) {
                let state = (number(group, "group")?, text(group, "state_hash")?);
                states.entry(number(group, "shard")?).or_default().insert(state);
            }
        }
        let agree = !states.is_empty() && states.values().all(|states| states.len() == 1);
        agree.then_some(()).ok_or_else(|| format!("the shards have the groups and hashes {states:?}"))
    }
}
