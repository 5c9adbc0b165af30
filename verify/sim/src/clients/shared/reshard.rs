//! The operator of a reshard, which the cluster runs. The operator watches it, probes it, and may cancel it at any time.

use keyspace::{
    Command, LeaseAnswer, LeaseQuery, Outcome, Query, QueryAnswer, Restore, reshard::passes::PassStep,
};
use node::{
    CatalogAnswer, CatalogOp, Op, Reply, ReplyBody, Request,
    catalog::{ReshardJob, ReshardOp, ReshardProgress, ReshardSettings, ReshardStage},
};
use scenario::swarm::Feature;
use types::{
    Contract, ErrorCode, LeaseId, Problem, Sharding,
    contract::KeyHash,
    shard::{split_successor, successor_name},
};

use super::{Customer, KEYSPACE, request};
use crate::world::{
    failure::Violation,
    plan::{MS, PROGRESS_US, SECOND},
};

/// Time limit of a phase, which may include an election.
const PHASE_MS: u64 = 4_000;
/// Interval at which the operator reads the job.
const ASK_EVERY_US: u64 = 50 * MS;
/// Time after the faults for which a job may stand still. It spans an election and the wait for Kafka's transactions.
const STILL_US_MAX: u64 = 15 * SECOND;
// The world ends at that limit, and the operator must notice the standstill earlier.
const _: () = assert!(STILL_US_MAX < PROGRESS_US);
/// Time after the faults from which the operator cancels a reshard that is only slow, so that the world ends in time.
const SLOW_US_MAX: u64 = 5 * SECOND;
/// Longest lead of a reshard over another command. It is about the time of a reshard without faults.
const BESIDE_US_MAX: u64 = 500 * MS;

pub(super) fn phase(op: ReshardOp) -> Request {
    Request::new(KEYSPACE, Op::Catalog(CatalogOp::Reshard(op)))
}

fn answer(result: Result<Reply, Problem>) -> Option<CatalogAnswer> {
    let ReplyBody::Catalog(answer) = result.ok()?.body else { return None };
    Some(answer)
}

/// Ends any reshard, so that the keyspace serves.
pub(super) async fn cancel_any(client: &Customer) {
    client.obtain(&phase(ReshardOp::Cancel { number: None })).await;
    client.shop.reshard.take();
    client.shop.held_stage.take();
    client.shop.is_resharding.set(false);
}

/// Tries to create the hidden shards of a restore. Returns their name and their number.
pub(super) async fn begin_restore(client: &Customer, contract: Contract) -> Option<(String, u64)> {
    client.choose_node();
    let begun = client.response(client.send(phase(ReshardOp::Begin(contract)), PHASE_MS)).await;
    let CatalogAnswer::Created { keyspace, .. } = answer(begun)? else { return None };
    let (_, number) = split_successor(&keyspace.name)?;
    Some((keyspace.name, number))
}

/// Tries one reshard, and leaves none running. Returns `None` if the cluster's version has no reshards.
pub(super) async fn run(client: &Customer) -> Option<()> {
    let to = any_sharding(client);
    let probes_pause = client.in_chaos() && client.chance(500);
    client.shop.held_stage.set(probes_pause.then_some(ReshardStage::Settling));
    let started = start(client, to).await;
    let is_supported = started.as_ref().err() != Some(&Some(ErrorCode::UnsupportedVersion));
    if let Ok(mut watch) = started {
        watch.follow(probes_pause).await;
    }
    cancel_any(client).await;
    is_supported.then_some(())
}

/// Runs another operator's command during a reshard. The reshard may then finish, if the command has succeeded.
pub(super) async fn beside(client: &Customer, command: impl Future<Output = Option<()>>) -> Option<()> {
    let started = start(client, any_sharding(client)).await;
    client.pause(client.below(BESIDE_US_MAX)).await;
    let result = command.await;
    if let (Ok(mut watch), Some(())) = (started, result) {
        watch.reach(ReshardStage::Done).await;
    }
    cancel_any(client).await;
    result
}

fn any_sharding(client: &Customer) -> Sharding {
    Sharding { shards: client.pick(&[1, 2, 3, 4]), hash: client.pick(&[KeyHash::Xxh3, KeyHash::Slots]) }
}

/// The error has the code of a refusal.
async fn start(client: &Customer, to: Sharding) -> Result<Watch<'_>, Option<ErrorCode>> {
    let may_give_up = client.in_chaos();
    client.shop.is_resharding.set(true);
    client.choose_node();
    let started =
        client.response(client.send(phase(ReshardOp::Start(ReshardSettings::new(to))), PHASE_MS)).await;
    let code = started.as_ref().err().map(|problem| problem.code);
    let Some(CatalogAnswer::Started(job)) = answer(started) else { return Err(code) };
    client.shop.reshard.replace(Some(client.enter(Feature::Reshard)));
    Ok(Watch { client, state: (*job, ReshardProgress::default()), may_give_up })
}

/// The operator's last view of one job.
struct Watch<'a> {
    client: &'a Customer,
    state: (ReshardJob, ReshardProgress),
    /// Whether the reshard need not succeed.
    may_give_up: bool,
}

impl Watch<'_> {
    fn job(&self) -> &ReshardJob {
        &self.state.0
    }

    /// Checks a fact that only a new era may change.
    fn check(&self, holds: bool, violation: Violation) {
        if !holds && !self.client.is_cut() {
            self.client.require(Err(violation));
        }
    }

    /// Reads the job, and returns whether it has changed. `None` in a new era, or if another job has replaced it.
    async fn read(&mut self) -> Option<bool> {
        let facts = answer(self.client.insist(&phase(ReshardOp::Show)).await)?.into_reshard().ok()?;
        let state = facts.job.filter(|(job, _)| job.id == self.job().id && !self.client.is_cut())?;
        Some(std::mem::replace(&mut self.state, state) != self.state)
    }

    /// Waits until the job has at least this stage. `None` if the operator gives up.
    async fn reach(&mut self, stage: ReshardStage) -> Option<()> {
        let (client, mut moved_us, mut healed_us) = (self.client, self.client.now_us(), 0);
        // A recovery, or a standby side, may need more time than the faults leave.
        let must_continue = client.shop.eras.borrow().is_empty() && !client.plan.has(Feature::Standby);
        while self.job().stage < stage {
            let failed = client.shop.failed_pieces.get();
            client.pause(ASK_EVERY_US).await;
            let has_changed = self.read().await? || client.shop.failed_pieces.get() != failed;
            if has_changed || client.in_chaos() {
                moved_us = client.now_us();
            }
            if client.in_chaos() {
                continue;
            }
            healed_us += ASK_EVERY_US;
            let still_us = client.now_us() - moved_us;
            if still_us >= STILL_US_MAX {
                let message = format!("nothing has happened for {} s in {:?}", still_us / SECOND, self.job());
                self.check(!must_continue, Violation::safety("reshards_continue", message));
                return None;
            } else if self.may_give_up && healed_us >= SLOW_US_MAX && (has_changed || !must_continue) {
                return None;
            }
        }
        Some(())
    }

    async fn follow(&mut self, probes_pause: bool) -> Option<()> {
        use ReshardStage::{CatchingUp, Closing, Comparing, Copying, Done, Settling};
        let client = self.client;
        if probes_pause {
            self.probe_pause().await?;
        } else if self.may_give_up && client.chance(400) {
            self.reach(client.pick(&[Copying, Comparing, CatchingUp, Settling, Closing, Closing])).await?;
            client.pause(client.below(30 * MS)).await;
            self.cancel().await?;
        }
        self.reach(Done).await?;
        client.shop.switches.update(|count| count + u64::from(self.job().stage == Done));
        Some(())
    }

    /// Cancels the job, which may switch at the same time.
    async fn cancel(&mut self) -> Option<()> {
        let cancel = phase(ReshardOp::Cancel { number: Some(self.job().id) });
        let is_cancelled = answer(self.client.insist(&cancel).await)? == CatalogAnswer::Cancelled(true);
        self.read().await?;
        let message = format!("a cancelled reshard continues as {:?}", self.job());
        self.check(
            !is_cancelled || self.job().stage == ReshardStage::Cancelled,
            Violation::safety("frozen_shards_are_closed", message),
        );
        Some(())
    }

    /// Holds the senders before the pause and in it, and checks the closed shards and a lease that nobody renews.
    async fn probe_pause(&mut self) -> Option<()> {
        /// The lease's time to live, which the pause outlasts.
        const TTL_MS: u64 = 1_500;
        let client = self.client;
        self.reach(ReshardStage::Settling).await?;
        let asked_us = client.now_us();
        let lease = if client.chance(400) { client.grant(TTL_MS).await } else { None };
        client.shop.held_stage.set(Some(ReshardStage::LastPass));
        self.reach(ReshardStage::LastPass).await?;
        let (number, used_us) = (self.job().number, client.now_us() - asked_us);
        client.pause(if lease.is_some() { TTL_MS * MS } else { 0 }).await;

        client.choose_node();
        let read = client.call(request(Op::Query(Query::Get { key: b"a/0".to_vec() }))).await;
        let revisions = Vec::from_iter(self.job().frozen.iter().map(|(_, revision)| *revision));
        let open = Command::Restore { shard: 0, restore: Restore::Pass(PassStep::Open { revisions }) };
        let opened = client.call(Request::new(successor_name(KEYSPACE, number), Op::Command(open))).await;
        let resumed_us = client.now_us();
        self.read().await?;
        // A lost attempt ends its pause.
        let is_held = (self.job().number, self.job().stage) == (number, ReshardStage::LastPass);
        let message = format!("a strong read after the freeze got {read:?}");
        self.check(!is_held || read.is_err(), Violation::safety("frozen_shards_are_closed", message));
        let is_open = matches!(opened, Ok(Reply { body: ReplyBody::Outcome(Outcome::Restored { .. }), .. }));
        self.check(
            !is_held || !is_open,
            Violation::safety("reshard_copies_match", "a new shard opens before the last pass".to_owned()),
        );

        if client.chance(200) {
            self.cancel().await?;
        }
        client.shop.held_stage.take();
        self.reach(ReshardStage::Done).await?;
        if let Some((id, _)) = lease.filter(|_| is_held) {
            let exists = has_lease(client, id).await?;
            // A tenth covers the drift of the clocks.
            let has_time = used_us + (client.now_us() - resumed_us) < TTL_MS * MS / 10 * 9;
            let message = format!("lease {id} had time left at the freeze, and is gone");
            self.check(exists || !has_time, Violation::safety("pause_costs_leases_nothing", message));
        }
        Some(())
    }
}

async fn has_lease(client: &Customer, id: LeaseId) -> Option<bool> {
    let body = client.insist(&request(Op::Query(Query::Lease(LeaseQuery::Show { id })))).await.ok()?.body;
    Some(matches!(body, ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { lease: Some(_), .. }))))
}
