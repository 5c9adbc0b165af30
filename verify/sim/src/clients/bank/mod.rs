//! Clients of a keyspace with several shards, whose requests ignore the shards. The [ledger](crate::checks::bank) checks each response.

mod leases;
mod operator;
mod reads;
mod teller;
mod writes;

use std::{cell::Cell, rc::Rc};

use keyspace::{Txn, TxnOp};
use scenario::{Fault, Kind};
use types::Sharding;

use crate::world::{World, plan::Plan};
use teller::Teller;

/// Prefix of the accounts, whose balances add up to 0. An account is never deleted.
const ACCOUNTS: &str = "a/";
/// Prefix of the items, which come and go.
const ITEMS: &str = "i/";

/// The parameters of the clients, and the state of their keyspace.
#[derive(Debug)]
struct Setup {
    sharding: Sharding,
    accounts: Vec<Vec<u8>>,
    items: Vec<Vec<u8>>,
    /// The highest quota of each shard, in bytes.
    quota_bytes: Option<u64>,
    plan: Plan,
    is_created: Cell<bool>,
    /// Whether a transaction has created the accounts. The cluster then has all features, and each shard is crossed.
    is_open: Cell<bool>,
}

/// Returns keys with a prefix, equally many in each shard.
fn keys(prefix: &str, sharding: Sharding, per_shard: u64) -> Vec<Vec<u8>> {
    let in_shard = |shard| {
        let all = (0_u32..).map(|number| format!("{prefix}{number}").into_bytes());
        all.filter(move |key| sharding.shard_of(key) == shard).take(per_shard as usize)
    };
    (0..sharding.shards).flat_map(in_shard).collect()
}

/// Returns a transaction that writes every account without changing its balance.
fn touch_accounts(sharding: Sharding, plan: &Plan) -> Txn {
    let then = keys(ACCOUNTS, sharding, plan.keys).into_iter().map(|key| TxnOp::Increment { key, by: 0 });
    Txn { then: then.collect(), ..Txn::default() }
}

impl World {
    /// Creates the clients, if the plan has them.
    pub(crate) fn spawn_bank_clients(&mut self) {
        let Some(ledger) = &self.bank else { return };
        let (pool, plan, sharding) = (&mut self.procedures, &self.plan, ledger.borrow().sharding);
        let setup = Rc::new(Setup {
            sharding,
            accounts: keys(ACCOUNTS, sharding, plan.keys),
            items: keys(ITEMS, sharding, plan.keys),
            quota_bytes: self.dice.chance(350).then_some(40 + plan.keys * (10 + plan.value_bytes / 2)),
            plan: plan.clone(),
            is_created: Cell::new(false),
            is_open: Cell::new(false),
        });
        let teller = |base| Teller { base, ledger: ledger.clone(), setup: setup.clone() };
        pool.spawn(Kind::Transfers, |base| operator::run(teller(base)));
        for _ in 0..plan.clients {
            pool.spawn(Kind::Transfers, |base| writes::run(teller(base)));
        }
        pool.spawn(Kind::Transfers, |base| reads::cuts(teller(base)));
        pool.spawn(Kind::Transfers, |base| reads::single_keys(teller(base)));
        if plan.hot_key_per_mille < 1_000 {
            pool.spawn(Kind::Transfers, |base| leases::run(teller(base)));
            pool.spawn(Kind::Transfers, |base| leases::run(teller(base)));
        }
        if plan.faults == [Fault::BetweenSteps] {
            pool.spawn(Kind::Transfers, |base| operator::untimely_steps(teller(base)));
        }
    }
}
