//! The clients of a durable function, which start runs and work on them.
//!
//! A run has three writes with consecutive numbers: the transaction that starts it, and two transactional steps with a
//! sleep between them. The first number is the run's ID. The parts are counters, so the audits show a repeated step.

use std::collections::BTreeMap;

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use scenario::swarm::Feature::Runs;
use serde_json::{Value, json};

use super::{
    Check,
    audits::value_of,
    clients::{Client, increments, outcome_of},
    ledger::{LEASE_MS, WriteOutcome},
    world::{SHARED, Stuck, World, items, rest, text},
};

/// Path of the function below the keyspace, and the name of its queue.
pub const FUNCTION: &str = "functions/runs";
const QUEUE: &str = "_runs.runs";
/// The steps of the function. A transactional step has the distance of its write from the start's write.
const STEPS: [(&str, Option<usize>); 3] = [("first", Some(1)), ("sleep", None), ("last", Some(2))];
const RUN_WRITES: usize = 3;
const SLEEP_MS_MAX: u64 = 1_500;
/// Most wakeups of one take. A run needs two, so the workers catch up after a fault.
const WAKEUPS_MAX: usize = 4;
/// Wait of a wakeup whose operation has failed.
const SNOOZE_MS: u64 = 500;

impl World {
    /// Works on the remaining runs, and requires that each run has ended whose start must have lasted.
    pub async fn finish_runs(&self) -> Result<(), Stuck> {
        let mut worker = Client::new(self, Runs, self.plan.dice("last worker"));
        let finish = async || {
            worker.work_on_runs().await?;
            let states = self.run_states().await?;
            let is_open = |state: &str| ["queued", "running", "waiting"].contains(&state);
            let open = Vec::from_iter(states.iter().filter(|(_, state)| is_open(state)));
            if !open.is_empty() {
                return Err(format!("the runs {open:?} have not ended"));
            }
            Ok(states)
        };
        let states = self.eventually(Check::Progress, Some(Runs), "the end of all runs", finish).await?;
        for start in self.lasting_starts() {
            match states.get(&start).map(String::as_str) {
                None => self.report(Check::Kept, Some(Runs), format!("the started run {start} is gone")),
                // The last audit must find the steps, even if no worker has heard of their commits.
                Some("completed") => {
                    for write in start + 1..start + RUN_WRITES {
                        if self.ledger.borrow().writes[write].outcome == WriteOutcome::Unknown {
                            self.end_attempt(write, WriteOutcome::Acknowledged);
                        }
                    }
                }
                // Faults can use up the attempts of a wakeup, which fails its run.
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the acknowledged starts that no era may have removed.
    fn lasting_starts(&self) -> Vec<usize> {
        let ledger = self.ledger.borrow();
        let writes = ledger.writes.iter().enumerate().filter(|(_, write)| write.client == Runs);
        let lasting = writes.step_by(RUN_WRITES).filter(|(_, write)| {
            write.outcome == WriteOutcome::Acknowledged
                && !ledger.eras.iter().any(|era| era.affects(Runs) && era.doubtful().overlaps(write.during))
        });
        lasting.map(|(number, _)| number).collect()
    }

    /// Returns the state of each run, by its ID.
    async fn run_states(&self) -> Result<BTreeMap<usize, String>, String> {
        let (mut states, mut after) = (BTreeMap::new(), String::new());
        loop {
            let page = self.get(&format!("{SHARED}/{FUNCTION}/runs?read=strong&limit=1000{after}")).await?;
            for run in items(&page["runs"]) {
                states.insert(start_of(&text(run, "id")?)?, text(run, "state")?);
            }
            let Some(next) = page["next"].as_str() else { return Ok(states) };
            after = format!("&after={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
        }
    }
}

fn start_of(id: &str) -> Result<usize, String> {
    id.parse().map_err(|_| format!("no client has started the run {id:?}"))
}

impl Client<'_> {
    /// Starts a run in a transaction.
    pub async fn start_run(&mut self) {
        let (world, start) = (self.world, self.begin_write().await);
        // No other client runs before the next wait, so the numbers are consecutive.
        for _ in 1..RUN_WRITES {
            world.end_attempt(world.begin_write(Runs), WriteOutcome::Unknown);
        }
        let [one, other] = increments(Runs, start);
        let run = json!({"start": {"function": Runs.name(), "run": {"id": start.to_string()}}});
        let response = self.send(Method::POST, "txn", None, &json!({"then": [one, other, run]})).await;
        world.end_attempt(start, outcome_of(&response));
    }

    /// Takes some wakeups, and continues their runs.
    pub async fn work_on_runs(&mut self) -> Result<(), String> {
        for job in self.take(QUEUE, WAKEUPS_MAX).await? {
            let snooze = |_| json!({"verdict": "snooze", "delay_ms": SNOOZE_MS});
            let outcome = self.replay(&job).await.unwrap_or_else(snooze);
            let result = json!({
                "stream": QUEUE,
                "partition": job["partition"],
                "offset": job["offset"],
                "token": job["token"],
                "action": outcome["verdict"],
                "delay_ms": outcome["delay_ms"],
            });
            self.send(Method::POST, &format!("groups/{QUEUE}/work"), None, &json!({"results": [result]}))
                .await?;
        }
        Ok(())
    }

    /// Claims the run of a wakeup, and commits the steps that it lacks. Returns the outcome that ends the job.
    async fn replay(&mut self, job: &Value) -> Result<Value, String> {
        let start = start_of(&value_of(job)?)?;
        let mut outcome = self.operate(job, "claim", json!({"attempt": job["attempt"]})).await?;
        let recorded = items(&outcome["steps"]).to_vec();
        let is_recorded =
            |name: &str| recorded.iter().any(|step| step["name"] == name && step["state"] == "completed");
        let missing = STEPS.into_iter().filter(|(name, _)| !is_recorded(name));
        for (after, (name, distance)) in missing.enumerate() {
            if outcome["verdict"] != "continue" {
                break;
            }
            let mut commit = json!({"after": after, "sequence": after + 1});
            if let Some(distance) = distance {
                commit["steps"] = json!([{"name": name, "kind": "transaction"}]);
                commit["txn"] = json!({"then": increments(Runs, start + distance)});
                commit["end"] = (distance + 1 == RUN_WRITES).into();
            } else {
                let delay_ms = self.dice.u64(1..SLEEP_MS_MAX);
                commit["steps"] = json!([{"name": name, "kind": "sleep", "delay_ms": delay_ms}]);
            }
            // Some commits come after the lease, when another worker may own the run.
            if !self.world.is_ending.get() && self.dice.u8(..16) == 0 {
                rest(&mut self.dice, LEASE_MS..2 * LEASE_MS).await;
            }
            // Some workers repeat a commit as if they had lost its response.
            if self.dice.u8(..4) == 0 {
                drop(self.operate(job, "commit", commit.clone()).await);
            }
            outcome = self.operate(job, "commit", commit).await?;
            // A stopped shard answers with `snooze`, and records nothing.
            if let Some(distance) = distance.filter(|_| outcome["verdict"] != "snooze") {
                self.world.end_attempt(start + distance, WriteOutcome::Acknowledged);
            }
        }
        Ok(outcome)
    }

    /// Sends one operation of a wakeup, and returns its outcome.
    async fn operate(&mut self, job: &Value, kind: &str, arguments: Value) -> Result<Value, String> {
        let mut operation = json!({"id": value_of(job)?, "offset": job["offset"], "token": job["token"]});
        operation[kind] = arguments;
        let (path, body) = (format!("{FUNCTION}/work"), json!({"operations": [operation]}));
        let outcome = self.send(Method::POST, &path, None, &body).await?["outcomes"][0].clone();
        match outcome["verdict"].as_str() {
            None | Some("conflict") => Err(format!("the {kind} has the outcome {outcome}")),
            Some(_) => Ok(outcome),
        }
    }
}
