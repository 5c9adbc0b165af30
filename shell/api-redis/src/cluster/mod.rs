//! The cluster port: Redis Cluster's protocol for database 0.
//!
//! Redirections only save a forward. Every node can run every command, so an outdated map of slots never changes the
//! result of a command on keys. `MOVED` is sent only for a command that has not begun.

mod command;
mod masters;
mod pipeline;
mod role;
mod sentinel;
mod slot_map;

use std::time::Duration;

use bytes::Bytes;
use redis::{Command, Failure};
use types::{NodeId, Sharding, shard::slot_of};

pub(super) use masters::Masters;
pub(super) use sentinel::Sentinel;

use crate::{RedisApi, databases::uses_database};
use slot_map::SlotMap;

impl RedisApi {
    /// Refuses or redirects a command at the cluster port. `earlier_key` finds a key of the command's transaction: a
    /// transaction that has begun here stays here.
    pub(super) fn route<'a>(
        &self,
        keyspace: &str,
        command: &Command,
        arguments: &[Bytes],
        earlier_key: impl FnOnce() -> Option<&'a Bytes>,
    ) -> Result<(), Failure> {
        let Some(masters) = self.masters().filter(|_| uses_database(command)) else { return Ok(()) };
        let sharding = self.slot_sharding(keyspace)?;
        // Libraries pass the empty key to a script for a key that it will not use.
        let mut keys = command.keys_of(arguments).filter(|key| redis::can_exist(key));
        let Some(first) = keys.next() else { return Ok(()) };
        let (shard, earlier_key) = (sharding.shard_of(first), earlier_key());
        if keys.chain(earlier_key).any(|key| sharding.shard_of(key) != shard) {
            return Err(Failure::known("CROSSSLOT Keys in request don't hash to the same slot"));
        }
        let (own, leader) = (self.gateway().node_id(), self.leader(keyspace, shard));
        if earlier_key.is_some() || leader.is_none_or(|leader| leader == own) {
            return Ok(());
        }
        let (masters, slot) = (masters.list(), slot_of(first));
        let is_spare = masters.iter().any(|master| master.node == own && master.spare_slot == slot);
        match masters.iter().find(|master| Some(master.node) == leader) {
            Some(master) if !is_spare => {
                Err(Failure::new(format!("MOVED {slot} {}:{}", master.host, master.port)))
            }
            _ => Ok(()),
        }
    }

    /// This node's part of a command on all keys, which a cluster client sends to every master: the node's shards, and
    /// those that it led within this time. `None` at the plain port.
    pub(super) async fn own_shards(
        &self,
        keyspace: &str,
        led_within: Duration,
    ) -> Result<Option<Vec<u32>>, Failure> {
        let Some(masters) = self.masters() else { return Ok(None) };
        let sharding = self.slot_sharding(keyspace)?;
        let (map, own) = (self.slot_map(masters, keyspace, sharding).await, self.gateway().node_id());
        // A shard that is missing only during a scan must change the epoch too.
        masters.epoch(&map.shards_of(own), self.now_ms());
        let leadership = self.gateway().view().map_err(|problem| Failure::from(&problem))?.leadership();
        let is_own = |shard: &u32| {
            map.owner(*shard) == own || leadership.was_deposed(own, keyspace, *shard, led_within)
        };
        Ok(Some((0..sharding.shards).filter(is_own).collect()))
    }

    async fn slot_map(&self, masters: &Masters, keyspace: &str, sharding: Sharding) -> SlotMap {
        Box::pin(masters.await_peers()).await;
        SlotMap::new(masters.known(), sharding, |shard| self.leader(keyspace, shard))
    }

    fn leader(&self, keyspace: &str, shard: u32) -> Option<NodeId> {
        self.gateway().view().ok()?.leadership().leader(keyspace, shard)
    }

    pub(super) fn slot_sharding(&self, keyspace: &str) -> Result<Sharding, Failure> {
        let sharding = self.setup(keyspace).contract.sharding();
        sharding.has_slots().then_some(sharding).ok_or(Failure::known(
            "ERR quorate: not carried out: the cluster port needs a keyspace with one shard or with hash = slots; \
             use the plain port, or make such a keyspace database 0",
        ))
    }
}
