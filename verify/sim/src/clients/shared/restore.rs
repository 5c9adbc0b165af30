//! `restores_return_to_the_backup`: the three ways in which `quorate restore --replace` replaces the shop.

use std::{collections::BTreeMap, rc::Rc};

use backup::{Kind, Section, Shard, redis_records::RedisKey};
use keyspace::{Command, Expect};
use node::{CatalogOp, Op, catalog::ReshardOp};
use scenario::swarm::Feature;
use types::{Contract, ErrorCode};

use super::{
    Customer, KEYSPACE,
    backup::{Backup, take_whole},
    once, operator, request,
    reshard::{self, phase},
    transfer::Transfer,
};
use crate::world::{failure::Violation, plan::MS};

/// The treatment of the existing keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Replacement {
    Recreated,
    Emptied,
    /// Hidden shards get the backup, and then the keyspace's name. The clients may stay connected.
    Switched {
        has_clients: bool,
    },
}

/// A restore, which its operator repeats after a recovery that may have lost a part of it.
pub(super) struct RestoreJob {
    backup: Backup,
    /// The time at which the backup began.
    saved_us: u64,
    way: Replacement,
}

impl RestoreJob {
    /// Takes a backup, and lets the keyspace change.
    pub async fn prepare(client: &Customer) -> Option<RestoreJob> {
        let saved_us = client.now_us();
        let backup = take_whole(client).await?;
        if client.plan.has(Feature::Reshard) && client.chance(500) {
            reshard::run(client).await;
        }
        client.think().await;
        let switched = Replacement::Switched { has_clients: client.chance(600) };
        let way = client.pick(&[Replacement::Recreated, Replacement::Emptied, switched]);
        (client.in_chaos() && !client.is_cut()).then_some(RestoreJob { backup, saved_us, way })
    }

    /// Runs the command until it succeeds. It begins an era.
    pub async fn run(&self, client: &Customer) {
        let (shop, _running) = (&client.shop, client.enter(Feature::Restore));
        shop.begin_restore(self.saved_us);
        shop.is_disconnected.update(|was| was || self.way != Replacement::Switched { has_clients: true });
        while shop.is_disconnected.get() && Rc::strong_count(&shop.connections) > 1 {
            client.pause(20 * MS).await;
        }
        let mut meets_reshard = client.plan.has(Feature::Reshard) && client.chance(500);
        loop {
            client.follow_era();
            reshard::cancel_any(client).await;
            let replaced = match std::mem::take(&mut meets_reshard) {
                true => reshard::beside(client, self.replace(client)).await,
                false => self.replace(client).await,
            };
            if replaced.is_some() && self.compare(client).await.is_some() && !client.is_cut() {
                return shop.end_restore(client.now_us(), self.backup.total());
            }
            client.back_off().await;
        }
    }

    async fn replace(&self, client: &Customer) -> Option<()> {
        let saved = self.backup.contract();
        let contract = Contract { replicas: saved.is_placed().then_some(3), ..saved };
        let (old, transfer) =
            (operator::create(client, contract).await, Transfer::new(client, KEYSPACE, true));
        match self.way {
            Replacement::Recreated => {
                let deleted = client.insist(&request(Op::Catalog(CatalogOp::Delete { version: None }))).await;
                if deleted.is_err_and(|problem| problem.code != ErrorCode::KeyspaceNotFound) {
                    return None;
                }
                let created = operator::create(client, contract).await.group.create_revision();
                client.shop.recreated.set(if client.is_cut() { 0 } else { created });
            }
            _ if old.contract.sharding() != saved.sharding() => {
                return switch_to(client, contract, &self.backup).await;
            }
            Replacement::Emptied => self.empty(client, &transfer).await?,
            Replacement::Switched { .. } => {
                let contract = Contract { shards: saved.shards % 3 + 1, ..contract };
                return switch_to(client, contract, &self.backup.moved(contract.sharding())).await;
            }
        }
        transfer.send_all(&self.backup).await
    }

    /// Deletes all keys, and supersedes any unfinished restore.
    async fn empty(&self, client: &Customer, transfer: &Transfer<'_>) -> Option<()> {
        while let items = client.list("").await?
            && !items.is_empty()
        {
            for item in items {
                client
                    .obtain(&once(
                        client.unique(),
                        Command::Delete { key: item.key, expect: Expect::Anything },
                    ))
                    .await?;
            }
        }
        let head = |shard, revision| Section::of(Kind::Shard, &Shard { shard, revision, ..Shard::default() });
        let other = Transfer::new(client, KEYSPACE, true);
        for Shard { shard, revision, .. } in self.backup.heads() {
            other.send(shard, &head(shard, revision.checked_sub(1).unwrap_or(1))).await?;
        }
        for Shard { shard, revision, .. } in self.backup.heads() {
            transfer.send(shard, &head(shard, revision)).await?;
        }
        Some(())
    }

    /// Compares the keys that cannot expire with the backup, unless clients may have changed them.
    async fn compare(&self, client: &Customer) -> Option<()> {
        if !client.shop.is_disconnected.get() {
            return Some(());
        }
        let saved = self.backup.rows().filter(|row| row.lease == 0);
        let mut due = BTreeMap::from_iter(saved.map(|row| (row.key, (row.mod_revision, row.value))));
        let of_redis = Vec::from_iter(
            self.backup.of_kind(Kind::RedisKeys).flat_map(Section::records::<RedisKey>).flatten(),
        );
        let mut others = client.list("").await?;
        others.retain(|item| {
            item.row.lease.is_none()
                && of_redis.iter().all(|saved| saved.row.key != item.key)
                && due.remove(&item.key) != Some((item.row.mod_revision, item.row.value.clone()))
        });
        if !(client.is_cut() || due.is_empty() && others.is_empty()) {
            let message = format!("the keyspace was {:?}, lacks {due:?}, and has {others:?}", self.way);
            client.require(Err(Violation::safety("restores_return_to_the_backup", message)));
        }
        Some(())
    }
}

async fn switch_to(client: &Customer, contract: Contract, sections: &Backup) -> Option<()> {
    let (successor, number) = reshard::begin_restore(client, contract).await?;
    client.insist(&phase(ReshardOp::Freeze { number })).await.ok()?;
    Transfer::new(client, &successor, true).send_all(sections).await?;
    client.insist(&phase(ReshardOp::Switch { number, awaits_standby: true })).await.ok().map(drop)
}
