//! The loss of a majority of the disks, and the steps of `docs/operating/recover.md`.

use std::fs;

use http::Method;
use scenario::swarm::Feature::*;
use serde_json::json;

use super::{
    Check,
    ledger::Period,
    liveness::key_in,
    world::{SHARED, Stuck, World, rest},
};
use crate::faults::{Action, Injector};

impl World {
    /// Writes to every replica. Any survivor then has the writes that were acknowledged before the returned time.
    pub async fn reach_all_replicas(&self) -> Result<u64, Stuck> {
        let attempt = async || {
            self.settled_replicas().await?;
            let (from, sharding) = (self.clock.ms(), self.sharding().await?);
            // The second round tells the replicas that the first round is committed.
            for shard in (0..sharding.shards).chain(0..sharding.shards) {
                let path = format!("{SHARED}/keys/{}?ack=all", key_in(sharding, shard, "everywhere"));
                self.ask(Method::PUT, &path, json!(1)).await?;
            }
            Ok(from)
        };
        self.eventually(Check::Progress, None, "a write with ack = all", attempt).await
    }

    /// Kills all nodes, and recovers from a minority. The lost nodes stay down, and are listed as unreachable.
    pub async fn recover(&self, injector: &Injector, mut safe_ms: u64) -> Result<(), Stuck> {
        let (mut dice, mut survivors) = (self.plan.dice(Recovery.name()), self.members());
        dice.shuffle(&mut survivors);
        let lost = survivors.split_off(dice.usize(1..=(survivors.len() - 1) / 2));
        rest(&mut dice, 2_000..4_000).await;
        let (reshards, mut reshard_dice) = (dice.u8(..3) == 0 && self.plan.has(Reshard), dice.fork());
        if reshards || self.plan.has(Repairs) {
            // The survivors may have only a part of a new replica.
            safe_ms = 0;
        }
        let reshard =
            async { if reshards { self.interrupt_reshard(&mut reshard_dice).await } else { Ok(()) } };
        let recovery = async {
            rest(&mut dice, 200..2_000).await;
            self.tell(&format!("the disks of the nodes {lost:?} are lost"));
            self.begin_era(Recovery, self.since(safe_ms));
            self.unreachable.replace(lost.clone());
            drop(injector.begin(Action::Kill(lost.clone())).await);
            rest(&mut dice, 0..1_500).await;
            let stopped = injector.begin(Action::Kill(survivors.clone())).await;
            let apply = async || self.apply_plan(&survivors, &lost).await;
            self.eventually(Check::Command, Some(Recovery), "the recovery", apply).await?;
            injector.end(stopped).await;
            // The list of streams is lost with an empty first shard.
            self.eventually(Check::Progress, None, "the streams", async || self.create_streams().await)
                .await?;
            self.end_era();
            Ok(())
        };
        tokio::try_join!(reshard, recovery).map(drop)
    }

    async fn apply_plan(&self, survivors: &[usize], lost: &[usize]) -> Result<(), String> {
        let save = |name: &str, text: String| {
            fs::write(self.dir.join(name), text).map_err(|error| format!("{name}: {error}"))
        };
        let mut plan =
            format!("recover plan --lost {}", Vec::from_iter(lost.iter().map(usize::to_string)).join(","));
        for node in survivors {
            let name = format!("inspection-{node}.json");
            save(&name, self.quorate(&format!("recover inspect --data-dir node-{node}/data")).await?)?;
            plan = format!("{plan} {name}");
        }
        save("plan.json", self.quorate(&plan).await?)?;
        for node in survivors {
            let apply = format!("recover apply plan.json --data-dir node-{node}/data --accept-data-loss");
            if let Err(error) = self.quorate(&apply).await {
                // Any other survivor has a replica of every shard.
                if !self.plan.has(Balanced) && !self.plan.has(Reshard) {
                    return Err(error);
                }
                self.quorate(&format!("{apply} --accept-empty")).await?;
                let mut ledger = self.ledger.borrow_mut();
                let era = ledger.eras.last_mut().expect("the recovery has begun");
                era.origin = Period { from: 0, ..era.origin };
            }
        }
        Ok(())
    }
}
