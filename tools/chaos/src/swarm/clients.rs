//! The clients of the HTTP and Redis APIs. They keep their locks, leases and pending requests through every command.

use std::time::{Duration, UNIX_EPOCH};

use http::Method;
use scenario::swarm::Feature;
use serde_json::{Value, json};

use super::{
    Check,
    audits::value_of,
    ledger::{LEASE_MS, NEVER, PARTITIONS, Period, Write, WriteOutcome, is_rewound},
    world::{CallError, SHARED, World, items, number, rest, text},
};
use crate::door::RedisConnection;

/// Prefix of the keys that a rewind changes.
pub const REWOUND: &str = "rewound/";
/// Prefix of the accounts, whose total is 0.
pub const ACCOUNTS: &str = "account/";
pub const LOCK: &str = "lock";
pub const LIST: &str = "list";
const ACCOUNT_COUNT: usize = 6;
/// Usual deadline of a request. Some pauses are shorter, and some are longer.
const DEADLINE_MS: u64 = 4_000;
/// Largest factor by which a client extends its deadlines and leases, and the time without success for each step.
const STRETCH_MAX: u64 = 4;
const STRETCH_EVERY_MS: u64 = 10_000;
/// Number of attempts of a payment whose outcome is unknown.
const ATTEMPTS_MAX: usize = 8;

/// Number of the keys of jobs under flow control, and the most running jobs of each.
const JOB_KEYS: usize = 3;
const KEY_CONCURRENCY: usize = 2;

/// Longest wait of a delayed record or a schedule.
const DELAY_MS_MAX: u64 = 1_500;
/// Approximate interval of a schedule that is due only once in a seed.
const RARE_MS: u64 = 300 * 24 * 60 * 60 * 1_000;

/// Returns the prefix of a client's parts.
pub fn prefix_of(client: Feature) -> String {
    format!("{}{client}/", if is_rewound(client) { REWOUND } else { "" })
}

pub fn key_of(client: Feature, write: usize, part: usize) -> String {
    format!("{}{write}.{part}", prefix_of(client))
}

/// Returns the operations that store both parts of a write as counters.
pub fn increments(client: Feature, write: usize) -> [Value; 2] {
    [0, 1].map(|part| json!({"increment": {"key": key_of(client, write, part), "by": 1}}))
}

pub fn outcome_of(response: &Result<Value, CallError>) -> WriteOutcome {
    match response {
        Ok(_) => WriteOutcome::Acknowledged,
        Err(error) if error.may_apply => WriteOutcome::Unknown,
        Err(_) => WriteOutcome::Refused,
    }
}

impl World {
    /// Records the start of a write, and returns its number.
    pub fn begin_write(&self, client: Feature) -> usize {
        let (mut ledger, during) = (self.ledger.borrow_mut(), Period { from: self.clock.ms(), to: NEVER });
        ledger.writes.push(Write { client, during, outcome: WriteOutcome::Unknown, is_unsettled: false });
        ledger.writes.len() - 1
    }

    /// Records the outcome of an attempt, and returns the outcome of all attempts so far.
    pub fn end_attempt(&self, write: usize, outcome: WriteOutcome) -> WriteOutcome {
        let write = &mut self.ledger.borrow_mut().writes[write];
        let is_early = write.client == Feature::EarlyWrites && outcome == WriteOutcome::Acknowledged;
        write.is_unsettled |= is_early || outcome == WriteOutcome::Unknown;
        let is_first = write.during.to == NEVER;
        if is_first || outcome == WriteOutcome::Acknowledged {
            write.outcome = outcome;
        }
        write.during.to = self.clock.ms();
        self.was_active(write.client, write.during);
        write.outcome
    }

    /// Runs the clients of a feature until the seed ends.
    pub async fn run_clients(&self, feature: Feature) {
        let mut dice = self.plan.dice(feature.name());
        let mut client = || Client::new(self, feature, dice.fork()).run();
        match feature {
            Feature::Producer | Feature::KafkaTransactions => self.run_producer(feature).await,
            // These clients compete for keys or jobs.
            Feature::Payments | Feature::Holders | Feature::Jobs | Feature::Runs => {
                _ = tokio::join!(client(), client())
            }
            _ => client().await,
        }
    }
}

pub struct Client<'a> {
    pub world: &'a World,
    feature: Feature,
    pub dice: fastrand::Rng,
    /// The node of the last early acknowledgement. Only a client that stays with a deposed leader loses writes.
    leader: Option<usize>,
    /// The time of the last request that has limited the keys of the client's jobs.
    limited_ms: Option<u64>,
    redis: RedisConnection,
}

impl<'a> Client<'a> {
    pub fn new(world: &'a World, feature: Feature, dice: fastrand::Rng) -> Client<'a> {
        Client { world, feature, dice, leader: None, limited_ms: None, redis: RedisConnection::default() }
    }

    async fn run(mut self) {
        while !self.world.is_ending.get() {
            // The ledger has the failures that matter.
            match self.feature {
                Feature::Payments => self.pay().await,
                Feature::Holders => _ = self.hold_lock().await,
                Feature::ExpiringLeases => self.abandon_lease().await,
                Feature::Jobs => _ = self.work().await,
                Feature::FlowControl => _ = self.work_under_limit().await,
                Feature::Schedules => self.set_timer().await,
                Feature::Runs => {
                    self.start_run().await;
                    drop(self.work_on_runs().await);
                }
                Feature::RedisList => self.push().await,
                Feature::EarlyWrites => self.write_early().await,
                other => unreachable!("the plan has no client for {other}"),
            }
            rest(&mut self.dice, if self.leader.is_some() { 100..400 } else { 200..1_400 }).await;
        }
    }

    /// Extends a time while the client has no success, so that a slow machine cannot prevent its progress.
    fn stretched(&self, ms: u64) -> u64 {
        let ledger = self.world.ledger.borrow();
        let is_success =
            |write: &&Write| (write.client, write.outcome) == (self.feature, WriteOutcome::Acknowledged);
        let last_ms = ledger.writes.iter().rfind(is_success).map_or(0, |write| write.during.to);
        ms * STRETCH_MAX.min(1 + (self.world.clock.ms() - last_ms) / STRETCH_EVERY_MS)
    }

    fn any_node(&mut self) -> usize {
        self.dice.choice(self.world.cluster.present()).expect("a cluster has nodes")
    }

    fn any_account(&mut self) -> String {
        format!("{ACCOUNTS}{}", self.dice.usize(..ACCOUNT_COUNT))
    }

    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        header: Option<(&str, String)>,
        body: &Value,
    ) -> Result<Value, CallError> {
        let world = self.world;
        let _shared = world.writers.read().await;
        let door = world.cluster.doors[self.leader.unwrap_or_else(|| self.any_node())];
        world
            .send(door, (method, &format!("{SHARED}/{path}")), header, body, self.stretched(DEADLINE_MS))
            .await
    }

    /// Begins a write outside any restore, so that the wait for a restore excuses nothing.
    pub async fn begin_write(&self) -> usize {
        let _shared = self.world.writers.read().await;
        self.world.begin_write(self.feature)
    }

    /// Moves an amount. The parts are counters, so they show a second effect.
    async fn pay(&mut self) {
        let (write, amount) = (self.begin_write().await, self.dice.i64(1..100));
        let from = self.dice.usize(..ACCOUNT_COUNT);
        let to = (from + self.dice.usize(1..ACCOUNT_COUNT)) % ACCOUNT_COUNT;
        let changes = [
            (format!("{ACCOUNTS}{from}"), -amount),
            (format!("{ACCOUNTS}{to}"), amount),
            (key_of(self.feature, write, 0), 1),
            (key_of(self.feature, write, 1), 1),
        ];
        let body = json!({"then": changes.map(|(key, by)| json!({"increment": {"key": key, "by": by}}))});
        for _ in 0..ATTEMPTS_MAX {
            let header = Some(("idempotency-key", format!("payment-{write}")));
            let response = self.send(Method::POST, "txn", header, &body).await;
            let outcome = self.world.end_attempt(write, outcome_of(&response));
            // Some clients repeat a payment as if they had lost its response.
            if outcome == WriteOutcome::Refused || response.is_ok() && self.dice.u8(..4) > 0 {
                return;
            }
            rest(&mut self.dice, 100..1_500).await;
        }
    }

    async fn hold_lock(&mut self) -> Result<(), String> {
        let (world, path) = (self.world, format!("locks/{LOCK}"));
        let from = world.clock.ms();
        let grant =
            self.send(Method::POST, &path, None, &json!({"ttl_ms": self.stretched(DEADLINE_MS)})).await?;
        let (token, lease) = (number(&grant, "token")?, text(&grant, "lease")?);
        world.ledger.borrow_mut().tokens.push((world.since(from), token));
        rest(&mut self.dice, 0..1_500).await;
        self.write_fenced(token).await;
        world.was_active(self.feature, world.since(from));

        let from = world.clock.ms();
        self.send(Method::DELETE, &format!("{path}?lease={lease}&token={token}"), None, &Value::Null).await?;
        let outcome = self.write_fenced(token).await;
        let may_hold_again = world.ledger.borrow().eras.iter().any(|era| era.during.to >= from);
        if outcome == WriteOutcome::Acknowledged && !may_hold_again {
            world.report(
                Check::Fencing,
                Some(self.feature),
                format!("the released token {token} still writes"),
            );
        }
        Ok(())
    }

    async fn write_fenced(&mut self, token: u64) -> WriteOutcome {
        let (write, fence) = (self.begin_write().await, ("quorate-fence", format!("{LOCK}:{token}")));
        let path = format!("keys/{}?ack=quorum", key_of(self.feature, write, 0));
        let response = self.send(Method::PUT, &path, Some(fence), &json!(1)).await;
        self.world.end_attempt(write, outcome_of(&response))
    }

    async fn abandon_lease(&mut self) {
        let (write, from) = (self.begin_write().await, self.world.clock.ms());
        let Ok(lease) =
            self.send(Method::POST, "leases", None, &json!({"ttl_ms": self.stretched(LEASE_MS)})).await
        else {
            self.world.end_attempt(write, WriteOutcome::Refused);
            return;
        };
        self.world.was_active(self.feature, Period { from, to: from + LEASE_MS });
        let keys = [0, 1].map(|part| key_of(self.feature, write, part));
        let puts = keys.map(|key| json!({"put": {"key": key, "value": "1", "lease": lease["id"]}}));
        let response = self.send(Method::POST, "txn", None, &json!({"then": puts})).await;
        self.world.end_attempt(write, outcome_of(&response));
    }

    /// Begins the write of a new job. That write is the job's finishing, which any later take may bring about.
    async fn begin_job(&self) -> usize {
        let write = self.begin_write().await;
        self.world.end_attempt(write, WriteOutcome::Unknown);
        write
    }

    /// Adds a job, and works on any jobs.
    async fn work(&mut self) -> Result<(), String> {
        let (write, name) = (self.begin_job().await, self.feature.name());
        self.send(Method::POST, &format!("streams/{name}/records"), None, &json!(write)).await?;
        let jobs = self.take(name, 4).await?;
        self.handle(&jobs).await
    }

    /// Adds more jobs of a key than may run, and takes twice, usually at different nodes. It sets the limit once in each era.
    async fn work_under_limit(&mut self) -> Result<(), String> {
        let (world, name, key) = (self.world, self.feature.name(), self.dice.usize(..JOB_KEYS).to_string());
        let mut records = Vec::new();
        for _ in 0..=KEY_CONCURRENCY {
            records.push(json!({"key": key, "value": self.begin_job().await.to_string()}));
        }
        self.send(Method::POST, &format!("streams/{name}/records/batch"), None, &json!({"records": records}))
            .await?;
        let (from, all) = (world.clock.ms(), JOB_KEYS * (KEY_CONCURRENCY + 1));
        let mut jobs = self.take(name, all).await?;
        let first = jobs.len();
        jobs.extend(self.take(name, all).await.unwrap_or_default());
        // Otherwise, the leases of the first take may have ended before the second.
        let is_one_time = world.clock.ms() - from < LEASE_MS / 2 && !world.plan.has(Feature::WrongClocks);
        let running = if is_one_time { &jobs[..] } else { &jobs[..first] };
        let era_end_ms = world.ledger.borrow().eras.iter().map(|era| era.during.to).max();
        if self.limited_ms <= era_end_ms {
            let (sent_ms, limit) =
                (world.clock.ms(), json!({"stream": name, "key_concurrency": KEY_CONCURRENCY}));
            let response = self.send(Method::PUT, &format!("groups/{name}/flow"), None, &limit).await;
            self.limited_ms = response.is_ok().then_some(sent_ms);
        } else if let Some(job) = running.iter().find(|job| {
            running.iter().filter(|other| other["key_base64"] == job["key_base64"]).count() > KEY_CONCURRENCY
        }) {
            let words = format!("the key of {job} runs more than {KEY_CONCURRENCY} jobs among {running:?}");
            world.report(Check::Limited, Some(self.feature), words);
        }
        self.handle(&jobs).await
    }

    /// Takes jobs of the stream and the group with this name.
    pub async fn take(&mut self, name: &str, max: usize) -> Result<Vec<Value>, CallError> {
        let take = json!({"streams": [name], "max": max, "lease_ms": self.stretched(LEASE_MS)});
        let response = self.send(Method::POST, &format!("groups/{name}/work"), None, &take).await?;
        Ok(items(&response["jobs"]).to_vec())
    }

    /// Finishes most of these jobs in transactions, and lets the others fail.
    async fn handle(&mut self, jobs: &[Value]) -> Result<(), String> {
        let name = self.feature.name();
        let path = format!("groups/{name}/work");
        for job in jobs {
            let write: usize = value_of(job)?.parse().map_err(|_| format!("no client has added {job}"))?;
            let mut named = json!({"stream": name, "partition": job["partition"], "offset": job["offset"], "token": job["token"]});
            // Some results come after the lease, when another worker may have the job.
            let longest_ms = if self.dice.u8(..8) == 0 { 2 * LEASE_MS } else { 100 };
            rest(&mut self.dice, 0..longest_ms).await;
            if self.dice.u8(..5) == 0 {
                named["action"] = "fail".into();
                self.send(Method::POST, &path, None, &json!({"results": [named]})).await?;
                continue;
            }
            named["group"] = name.into();
            let [one, other] = increments(self.feature, write);
            self.send(Method::POST, "txn", None, &json!({"then": [one, other, {"ack": named}]})).await?;
            self.world.end_attempt(write, WriteOutcome::Acknowledged);
        }
        Ok(())
    }

    /// Stores a delayed record or a schedule. Its write is the append, so a cancelled record counts as refused.
    async fn set_timer(&mut self) {
        let write = self.begin_write().await;
        let record = json!({"value": format!("{write}.0"), "partition": self.dice.usize(..PARTITIONS)});
        // A corrected clock may repeat a schedule's time.
        let outcome = if self.dice.u8(..3) == 0 && !self.world.plan.has(Feature::WrongClocks) {
            self.schedule_once(write, record).await
        } else {
            self.remind(write, record).await
        };
        self.world.end_attempt(write, outcome.unwrap_or(WriteOutcome::Unknown));
    }

    /// Cancels a delayed record at about its time. The cancellation's result says whether the record must appear.
    async fn remind(&mut self, write: usize, mut record: Value) -> Result<WriteOutcome, CallError> {
        let stream = format!("streams/{}", self.feature);
        record["delay_ms"] = self.dice.u64(1..DELAY_MS_MAX).into();
        let id = if self.dice.bool() {
            let put = json!({"record": record, "if_waiting": self.dice.choice(["keep", "replace"])});
            self.send(Method::PUT, &format!("{stream}/delayed/{write}"), None, &put).await?;
            write.to_string()
        } else {
            let body = json!({"records": [record]});
            let appended = self.send(Method::POST, &format!("{stream}/records/batch"), None, &body).await?;
            let Some(id) = appended["records"][0]["delayed_id"].as_str() else {
                return Ok(WriteOutcome::Unknown);
            };
            id.replace('@', "%40")
        };
        let path = format!("{stream}/delayed/{id}");
        rest(&mut self.dice, 0..DELAY_MS_MAX).await;
        if self.dice.u8(..3) == 0 {
            self.send(Method::PATCH, &path, None, &json!({"delay_ms": 0})).await?;
        }
        let is_cancelled = self.send(Method::DELETE, &path, None, &Value::Null).await?["found"] == true;
        Ok(if is_cancelled { WriteOutcome::Refused } else { WriteOutcome::Acknowledged })
    }

    /// Puts a schedule with one due time. Its record must appear if the schedule says that it has run.
    async fn schedule_once(&mut self, write: usize, record: Value) -> Result<WriteOutcome, CallError> {
        let path = format!("streams/{}/schedules/{write}", self.feature);
        let due_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64 + DELAY_MS_MAX / 2;
        let put = json!({"record": record, "every_ms": due_ms / (due_ms / RARE_MS).max(1)});
        self.send(Method::PUT, &path, None, &put).await?;
        rest(&mut self.dice, DELAY_MS_MAX / 2..DELAY_MS_MAX).await;
        let shown = self.send(Method::GET, &format!("{path}?read=strong"), None, &Value::Null).await?;
        Ok(if shown["schedule"]["last_ms"].is_u64() {
            WriteOutcome::Acknowledged
        } else {
            WriteOutcome::Unknown
        })
    }

    async fn write_early(&mut self) {
        let write = self.begin_write().await;
        let path = format!("keys/{}?ack=leader", key_of(self.feature, write, 0));
        let response = self.send(Method::PUT, &path, None, &json!(1)).await;
        self.world.end_attempt(write, outcome_of(&response));
        let leader = response.ok().and_then(|response| response["receipt"]["served_by"].as_u64());
        self.leader = leader.map(|node| node as usize).filter(|node| *node < self.world.cluster.size());
    }

    /// Pushes to the list, behind a command on an account that a payment may hold.
    async fn push(&mut self) {
        let world = self.world;
        let _shared = world.writers.read().await;
        let (write, door) = (world.begin_write(self.feature), world.cluster.redis_doors[self.any_node()]);
        let (read, push) = (format!("GET {}", self.any_account()), format!("RPUSH {LIST} {write}.0"));
        let within = Duration::from_millis(self.stretched(2 * DEADLINE_MS));
        let outcome = match self.redis.send(door, &[&read, &push], within).await {
            Ok(_) => WriteOutcome::Acknowledged,
            Err(error) if error.may_apply => WriteOutcome::Unknown,
            Err(_) => WriteOutcome::Refused,
        };
        world.end_attempt(write, outcome);
    }
}
