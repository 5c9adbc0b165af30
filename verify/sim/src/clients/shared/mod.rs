//! The shop: one keyspace that many workloads share, each under its own prefix. Its clients ignore the shards, retry as
//! libraries do, and continue through [eras](crate::swarm::eras).

mod backup;
mod consumer;
mod counting;
mod customer;
mod early;
mod jobs;
mod kafka;
mod large;
mod leases;
mod liveness;
mod operator;
mod redis;
mod reshard;
mod restore;
mod returning;
mod rewind;
mod runs;
mod schedules;
mod sender;
mod server;
mod transfer;
mod uncopied;
mod users;
mod watcher;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

use keyspace::{Command, IdempotencyKey};
use node::{Op, Reply, ReplyBody, Request, catalog::ReshardStage};
use scenario::swarm::Feature;
use types::{GroupId, LeaseId, NodeId};

use crate::{
    swarm::{
        eras::KeptState,
        outage::LastingOutage,
        overlaps::{Overlaps, Presence},
    },
    world::World,
};
use customer::Customer;

pub(crate) const KEYSPACE: &str = "shop";

/// The knowledge that the clients share with each other and with the world.
#[derive(Debug, Default)]
pub(crate) struct Shop {
    /// Whether the keyspace and its streams exist in this era.
    pub is_open: Cell<bool>,
    /// Whether a reshard may have paused the keyspace.
    pub is_resharding: Cell<bool>,
    /// Whether the cluster still lacks nodes after its recovery.
    pub is_regrowing: Cell<bool>,
    /// The last recovery.
    pub recovery: Cell<Option<KeptState>>,
    /// The earlier recoveries.
    earlier_recoveries: RefCell<Vec<KeptState>>,
    /// The time at which a recovery has last emptied each keyspace.
    pub emptied_us: RefCell<BTreeMap<String, u64>>,
    /// The recoveries and the restores, in the order of their beginnings.
    eras: RefCell<Vec<KeptState>>,
    /// The time at which the last restore has ended.
    pub restored_us: Cell<Option<u64>>,
    /// Whether a restore runs, or must be repeated.
    pub is_restoring: Cell<bool>,
    /// Whether a wall clock was ever wrong by so much that a schedule may repeat a time.
    pub had_far_clock: Cell<bool>,
    /// One bit for each node whose wall clock was ever wrong.
    pub wrong_clocks: Cell<u64>,
    /// Whether only the operator reaches the cluster.
    is_disconnected: Cell<bool>,
    /// The [`generation`] with which a restore has created the keyspace again.
    recreated: Cell<u64>,
    /// Each open request of a client has a clone.
    connections: Rc<()>,
    /// The reshard that has begun, and may not have ended.
    reshard: RefCell<Option<Presence>>,
    /// The stage of a reshard in which the nodes' senders do nothing.
    held_stage: Cell<Option<ReshardStage>>,
    /// Number of the senders' failed pieces of work.
    failed_pieces: Cell<u64>,
    /// Whether the operator has finished, so that no reshard follows.
    is_closed: Cell<bool>,
    pub outage: RefCell<Option<LastingOutage>>,
    /// Whether the probes of the outage have ended.
    pub is_probed: Cell<bool>,
    pub overlaps: Overlaps,
    /// The log index at which the copy into each new shard has ended.
    pub copied_indexes: RefCell<BTreeMap<GroupId, u64>>,
    /// The node and the shard of each export.
    pub exported: RefCell<BTreeSet<(NodeId, u32)>>,
    /// Number of cuts that are running or have failed. Any node may have their forks.
    pub open_cuts: Cell<u64>,
    /// Number of reshards that are known to have switched.
    pub switches: Cell<u64>,
    /// The time at which the keyspace and its streams first existed.
    pub opened_us: Cell<Option<u64>>,
    /// The time until which a node may report the new keyspace as missing.
    young_until_us: Cell<u64>,
    /// The acknowledged requests with idempotency keys, their outcomes, and the times of these.
    acknowledged: RefCell<Vec<(Request, ReplyBody, u64)>>,
    /// For each running retry of an acknowledged request, the number of eras that had begun before the retry.
    open_retries: RefCell<Vec<usize>>,
    /// The requests that were retried across a recovery which may have kept half of them.
    split_retries: RefCell<Vec<Request>>,
    /// The total that the accounts must have.
    total: Cell<i64>,
    /// Whether a recovery may have changed that total, and no client has read it since.
    is_total_unknown: Cell<bool>,
    /// The last time at which a rewind has changed an account.
    rewound_us: Cell<u64>,
    /// Each lease of a holder, with the [`generation`] of its shard.
    leases: RefCell<BTreeMap<LeaseId, u64>>,
    /// The leases that their holders have revoked, each with the time of the response.
    revoked: RefCell<BTreeMap<LeaseId, u64>>,
    /// The lock's last token, and whether its holder still has the lock.
    lock: Cell<(u64, bool)>,
}

impl Shop {
    /// Forgets the facts that a recovery has made uncertain.
    pub fn on_recovery(&self, kept: KeptState, has_rewinds: bool) {
        self.earlier_recoveries.borrow_mut().extend(self.recovery.replace(Some(kept)));
        self.is_regrowing.set(true);
        // The deleted keyspace may return.
        self.recreated.set(0);
        // The recovery may apply a rewind that was never committed.
        self.is_total_unknown
            .update(|is_unknown| is_unknown || !kept.is_whole && !kept.keeps_transactions || has_rewinds);
        if self.is_restoring.get() || self.restored_us.get() >= Some(kept.certain_until_us) {
            self.is_restoring.set(true);
            self.is_disconnected.set(true);
        }
        self.begin_era(kept);
    }

    /// Begins the era of a backup that began at this time. Writes are uncertain until the restore has ended.
    fn begin_restore(&self, saved_us: u64) {
        self.is_restoring.set(true);
        self.begin_era(KeptState {
            at_us: u64::MAX,
            certain_until_us: saved_us,
            is_whole: false,
            has_risks: false,
            is_promotion: false,
            keeps_transactions: true,
        });
    }

    fn end_restore(&self, now_us: u64, total: i64) {
        self.eras.borrow_mut().iter_mut().for_each(|era| era.at_us = era.at_us.min(now_us));
        self.restored_us.set(Some(now_us));
        self.total.set(total);
        for flag in [&self.is_total_unknown, &self.is_restoring, &self.is_disconnected] {
            flag.set(false);
        }
    }

    fn begin_era(&self, kept: KeptState) {
        self.eras.borrow_mut().push(kept);
        self.is_open.set(false);
        self.acknowledged.borrow_mut().retain(|(.., at_us)| *at_us < kept.certain_until_us);
        self.lock.set((self.lock.get().0, false));
    }

    /// Whether an era may have lost a write with these times of its request and its response.
    fn may_have_lost(&self, times_us: &Range<u64>) -> bool {
        self.eras.borrow().iter().any(|era| era.may_have_lost(times_us))
    }

    /// Whether a recovery may have lost such a write in only some of its shards. A restore keeps transactions whole.
    fn may_have_split(&self, times_us: &Range<u64>) -> bool {
        self.any_recovery(|kept| kept.may_have_split(times_us))
    }

    /// Whether a retry from an earlier era still runs. The retry applies its request again if the write was lost.
    fn has_cut_retry(&self) -> bool {
        self.open_retries.borrow().iter().any(|era| *era < self.eras.borrow().len())
    }

    /// Whether a recovery may have lost the keyspace or its streams.
    fn may_have_lost_all(&self) -> bool {
        let opening_us = 0..self.opened_us.get().unwrap_or(u64::MAX);
        self.any_recovery(|kept| kept.may_have_lost(&opening_us))
    }

    fn any_recovery(&self, holds: impl Fn(&KeptState) -> bool) -> bool {
        self.earlier_recoveries.borrow().iter().chain(&self.recovery.get()).any(holds)
    }
}

fn request(op: Op) -> Request {
    let mut request = Request::new(KEYSPACE, op);
    request.options.may_cross = true;
    request
}

fn once(number: u64, command: Command) -> Request {
    request(Op::Once(
        IdempotencyKey::new(number.to_string().into_bytes()).expect("the key is short"),
        command,
    ))
}

/// Returns a number that rises with each set of shards.
fn generation(reply: &Reply) -> u64 {
    reply.receipt.session.iter().map(|(group, _)| group.create_revision()).max().unwrap_or(0)
}

impl World {
    /// Creates the clients, if the plan has them.
    pub(crate) fn spawn_shared_clients(&mut self) {
        let shop = self.shop.clone();
        self.spawn_customer("operator", move |client| async move {
            operator::run(client).await;
            shop.is_closed.set(true);
        });
        for number in 0..2 {
            self.spawn_feature(Feature::Payments, number, users::pay);
            for feature in [Feature::Holders, Feature::Locks] {
                self.spawn_feature(feature, number, move |client| users::hold(client, feature));
            }
        }
        for feature in counting::FEATURES {
            self.spawn_feature(feature, 0, move |client| counting::run(client, feature));
        }
        for feature in [Feature::EarlyWrites, Feature::EarlyAcks] {
            self.spawn_feature(feature, 0, move |client| early::run(client, feature));
        }
        self.spawn_feature(Feature::Producer, 0, users::produce);
        self.spawn_feature(Feature::ExpiringLeases, 0, leases::run);
        self.spawn_feature(Feature::KafkaTransactions, 0, kafka::run);
        self.spawn_feature(Feature::RedisList, 0, redis::run);
        self.spawn_feature(Feature::RedisList, 1, redis::append);
        self.spawn_feature(Feature::LargeValues, 0, large::run);
        self.spawn_feature(Feature::Redis, 1, redis::expire);
        self.spawn_feature(Feature::Watches, 0, watcher::run);
        self.spawn_feature(Feature::Streams, 0, consumer::run);
        self.spawn_job_clients();
        self.spawn_schedule_clients();
        self.spawn_run_clients();
        if returning::is_present(&self.plan) {
            self.spawn_customer("returning", returning::run);
        }
        self.spawn_feature(Feature::BackupCut, 0, backup::take_cuts);
        self.spawn_feature(Feature::PartialBackup, 0, backup::take_partial);
        self.spawn_feature(Feature::Rewind, 0, rewind::run);
        self.spawn_feature(Feature::LastingOutage, 0, liveness::probe_outage);
        if self.plan.further_promotions() > 0 {
            for feature in uncopied::FEATURES {
                self.spawn_customer(&format!("uncopied {feature}"), move |client| {
                    uncopied::run(client, feature)
                });
            }
        }
        if self.plan.has(Feature::Reshard) {
            for node in (0..self.hosts.len() as u64).map(NodeId) {
                self.procedures.expect_service();
                self.spawn_customer(&format!("sender {node}"), move |client| sender::run(client, node));
            }
        }
    }

    fn spawn_feature<F: Future + 'static>(
        &mut self,
        feature: Feature,
        number: u32,
        run: impl FnOnce(Customer) -> F + 'static,
    ) {
        if self.plan.has(feature) {
            self.spawn_customer(&format!("{feature} {number}"), run);
        }
    }

    fn spawn_customer<F: Future + 'static>(&mut self, name: &str, run: impl FnOnce(Customer) -> F + 'static) {
        let Some(dice) = self.plan.swarm.as_ref().map(|swarm| swarm.dice(name)) else { return };
        let (shop, plan) = (self.shop.clone(), self.plan.clone());
        self.procedures.spawn(None, move |mut base| async move {
            base.dice = Rc::new(RefCell::new(dice));
            run(Customer::new(base, shop, plan)).await;
        });
    }
}
