//! The operator, who runs the tested program's own commands. A command may fail during faults, and must succeed later.

use std::{
    env,
    process::{Output, Stdio},
    time::Duration,
};

use http::Method;
use rustix::process::{Pid, Signal, kill_process};
use scenario::swarm::Feature::{self, *};
use serde_json::{Value, json};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use super::{
    Check,
    clients::REWOUND,
    kafka::PRODUCERS,
    ledger::{Audit, PARTITIONS, Period},
    runs::FUNCTION,
    world::{SHARED, Stuck, World, items, number, rest, text},
};

/// The commands that replace the keyspace's shards or content. The operator runs one of them at a time.
pub const COMMANDS: [Feature; 3] = [Reshard, Restore, Rewind];
const SHARDS_MAX: u32 = 6;
/// Deadline of the request that must wait in a pause. A node may refuse it a second earlier.
const PAUSED_DEADLINE_MS: u64 = 4_000;

/// Returns the last line of a command's output, as JSON.
pub fn result_of(output: &str) -> Value {
    output.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default()
}

impl World {
    fn spawn(&self, words: &str) -> Result<Child, String> {
        self.tell(&format!("quorate {words}"));
        let mut command = Command::new(&self.request.binary);
        // The user's own settings are meant for another cluster.
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        let endpoint = |node: usize| format!("http://{}", self.cluster.direct[node]);
        command
            .args(words.split(' '))
            .env(
                "QUORATE_ENDPOINTS",
                Vec::from_iter(self.shuffled_members().into_iter().map(endpoint)).join(","),
            )
            .env("TMPDIR", &self.dir)
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        command.spawn().map_err(|error| format!("quorate {words} does not start: {error}"))
    }

    async fn output(&self, words: &str, child: Child) -> Result<String, String> {
        let Output { status, stdout, stderr } =
            child.wait_with_output().await.map_err(|error| error.to_string())?;
        if status.success() {
            self.tell(&format!("ended: quorate {words}"));
            return Ok(String::from_utf8_lossy(&stdout).into_owned());
        }
        let error = Vec::from_iter(String::from_utf8_lossy(&stderr).split_whitespace()).join(" ");
        let error = format!("failed: quorate {words}: {status}: {error}");
        self.tell(&error);
        Err(error)
    }

    /// Runs a command once in the seed's directory, and returns its standard output.
    pub async fn quorate(&self, words: &str) -> Result<String, String> {
        self.output(words, self.spawn(words)?).await
    }

    /// Repeats a command until it succeeds.
    pub async fn insist(&self, feature: Feature, words: &str) -> Result<String, Stuck> {
        let goal = format!("`quorate {words}`");
        self.eventually(Check::Command, Some(feature), &goal, async || self.quorate(words).await).await
    }

    /// Gives the keyspace the seed's contract and streams.
    pub async fn prepare_keyspace(&self) -> Result<(), String> {
        let has = |feature| self.plan.has(feature);
        let shards = if has(HeldKeys) { self.plan.dice("shards").u32(3..=SHARDS_MAX) } else { 1 };
        let layout = format!("--shards {shards} --hash {}", self.hash());
        if !self.plan.is_configured() {
            if self.get(SHARED).await.is_err() {
                let placement = if has(Balanced) { "balanced" } else { "voters" };
                self.quorate(&format!("keyspace create default {layout} --placement {placement}")).await?;
            }
        } else {
            if has(Balanced) {
                self.ask(Method::POST, &format!("{SHARED}/place"), json!({})).await?;
            }
            if has(HeldKeys) {
                self.quorate(&format!("keyspace reshard default {layout} --force")).await?;
            }
        }
        let settings = json!({
            "ack": if has(LeaderAck) { "leader" } else { "quorum" },
            "lease_reads": has(LeaseReads),
            "quota_bytes": has(Quota).then_some(1 << 24),
        });
        self.ask(Method::PATCH, SHARED, settings).await?;
        self.create_streams().await
    }

    pub async fn create_streams(&self) -> Result<(), String> {
        for stream in self.plan.shuffled(&[&PRODUCERS[..], &[Jobs, FlowControl, Schedules]].concat()) {
            let path = format!("{SHARED}/streams/{stream}");
            if self.get(&path).await.is_err() {
                // Limits of keys need a single partition.
                let partitions = if stream == FlowControl { 1 } else { PARTITIONS };
                self.ask(Method::PUT, &path, json!({"partitions": partitions})).await?;
            }
        }
        if self.plan.has(Runs) {
            self.ask(Method::PUT, &format!("{SHARED}/{FUNCTION}"), Value::Null).await?;
        }
        Ok(())
    }

    fn hash(&self) -> &'static str {
        if self.plan.has(Slots) { "slots" } else { "xxh3" }
    }

    /// Runs each of the seed's [`COMMANDS`], and continues with them while the faults last.
    pub async fn run_commands(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        let mut commands = self.plan.shuffled(&COMMANDS);
        commands.retain(|command| *command != Reshard || self.can_reshard());
        for (done, command) in commands.iter().cycle().enumerate() {
            rest(dice, 500..2_500).await;
            match command {
                _ if done >= commands.len() && self.faults_left().is_zero() => break,
                Reshard => {
                    match dice.u8(..4) {
                        0 => self.interrupt_reshard(dice).await?,
                        1 => self.abandon_reshard(dice).await?,
                        _ => {}
                    }
                    self.reshard(dice).await?;
                }
                Restore => self.restore(dice).await?,
                _ => self.rewind(dice).await?,
            }
        }
        Ok(())
    }

    /// The product refuses new balanced shards if a recovery has left fewer nodes than replicas.
    fn can_reshard(&self) -> bool {
        self.plan.has(Reshard) && (!self.plan.has(Balanced) || self.cluster.present().len() >= 3)
    }

    /// Draws another number of shards than the keyspace has.
    async fn other_shards(&self, dice: &mut fastrand::Rng) -> Result<u32, String> {
        // An outage can stop a part of the keyspace only if there are several shards.
        let least = if self.plan.has(PartialBackup) { 3 } else { 1 };
        let (drawn, present) = (dice.u32(least..SHARDS_MAX), self.sharding().await?.shards);
        Ok(drawn + u32::from(drawn >= present))
    }

    async fn reshard_words(&self, dice: &mut fastrand::Rng) -> Result<String, String> {
        let shards = self.other_shards(dice).await?;
        Ok(format!("keyspace reshard default --shards {shards} --hash {} --force", self.hash()))
    }

    pub async fn reshard(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        let from = self.clock.ms();
        let attempt = async || {
            // A fault can end the command before its reshard.
            self.check_no_reshard().await?;
            self.quorate(&self.reshard_words(dice).await?).await
        };
        self.eventually(Check::Command, Some(Reshard), "a reshard", attempt).await?;
        self.acted(Reshard, from);
        Ok(())
    }

    /// Sends Ctrl-C or `kill -9` to the command of a reshard, and then cancels the reshard or lets the cluster finish it.
    pub async fn interrupt_reshard(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        let Ok(words) = self.reshard_words(dice).await else { return Ok(()) };
        let from = self.clock.ms();
        let attempt = async || {
            let mut child = self.spawn(&words)?;
            if timeout(Duration::from_millis(dice.u64(200..3_000)), child.wait()).await.is_err()
                && let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?))
            {
                // The process may end at this moment.
                let _ = kill_process(pid, if dice.bool() { Signal::INT } else { Signal::KILL });
            }
            Ok(self.output(&words, child).await.is_ok())
        };
        if !self
            .eventually(Check::Command, Some(Reshard), "the end of an interrupted reshard", attempt)
            .await?
        {
            if dice.bool() {
                self.insist(Reshard, "keyspace reshard default --cancel").await?;
            }
            let has_ended = async || self.check_no_reshard().await;
            self.eventually(
                Check::Command,
                Some(Reshard),
                "the end of a reshard without its command",
                has_ended,
            )
            .await?;
        }
        self.was_active(Reshard, self.since(from));
        Ok(())
    }

    /// Fails while the cluster runs a reshard.
    async fn check_no_reshard(&self) -> Result<(), String> {
        let job = &self.get(&format!("{SHARED}/reshard")).await?["job"];
        (job.is_null() || job["ended_ms"].is_u64())
            .then_some(())
            .ok_or_else(|| format!("it still runs: {job}"))
    }

    /// Pauses the keyspace for several seconds, and cancels the pause. Only a restore into other shards lets its client
    /// choose the length of the pause, so these are the requests of such a restore.
    async fn abandon_reshard(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        if let Err(error) = self.pause_keyspace(dice).await {
            self.tell(&format!("no pause: {error}"));
        }
        self.insist(Reshard, "keyspace reshard default --cancel").await.map(drop)
    }

    async fn pause_keyspace(&self, dice: &mut fastrand::Rng) -> Result<(), String> {
        let (node, path) = (self.shuffled_members()[0], format!("{SHARED}/reshard"));
        let (process, starts) = (&self.cluster.nodes[node], self.cluster.nodes[node].starts().await);
        let mut contract = self.get(SHARED).await?["contract"].take();
        contract["shards"] = self.other_shards(dice).await?.into();
        let begun = self.ask_node(node, Method::POST, &format!("{path}?restore=true"), contract).await?;
        let freeze = format!("{path}/freeze?reshard={}", number(&begun, "number")?);
        self.ask_node(node, Method::POST, &freeze, Value::Null).await?;
        self.tell("a reshard has paused the keyspace");
        let (from, key) = (self.clock.ms(), format!("{SHARED}/keys/paused?ack=quorum"));
        let mut early = Vec::new();
        // A fault can cause a single refusal with the same code.
        while self.clock.ms() < from + PAUSED_DEADLINE_MS {
            let (sent, address) = (self.clock.ms(), self.cluster.direct[node]);
            let error =
                self.send(address, (Method::PUT, &key), None, &json!(1), PAUSED_DEADLINE_MS).await.err();
            let is_early = self.clock.ms() < sent + PAUSED_DEADLINE_MS / 2;
            early.push(error.filter(|error| is_early && error.code == "UNAVAILABLE").map(String::from));
            rest(dice, 400..600).await;
        }
        self.was_active(Reshard, self.since(from));
        let is_steady = process.starts().await == starts && self.members().contains(&node);
        if let Some([_, .., last]) =
            early.into_iter().collect::<Option<Vec<_>>>().as_deref().filter(|_| is_steady)
        {
            let words = format!("every put in a pause failed in the first half of its time: {last}");
            self.report(Check::Deadline, Some(Reshard), words);
        }
        Ok(())
    }

    /// Takes a backup with a cut, and returns the period of the attempt that succeeded.
    pub async fn back_up(&self, feature: Feature) -> Result<Period, Stuck> {
        let attempt = async || {
            let from = self.clock.ms();
            let result =
                result_of(&self.quorate(&format!("backup {feature}.qbk --keyspace default --json")).await?);
            let has_cut = items(&result["without_cut"]).is_empty();
            has_cut.then(|| self.since(from)).ok_or_else(|| "the backup has no cut".to_owned())
        };
        self.eventually(Check::Command, Some(feature), "a backup", attempt).await
    }

    /// Restores the backup of `backup_cut` under another name, and records its content as audits of its period.
    pub async fn audit_backup(&self, during: Period) -> Result<(), Stuck> {
        self.insist(BackupCut, &format!("restore {BackupCut}.qbk --keyspace default --as copy --replace"))
            .await?;
        // The Redis API does not serve the copy, and its leases and delayed records continue to become due.
        for client in self
            .plan
            .clients()
            .into_iter()
            .filter(|client| ![RedisList, ExpiringLeases, Schedules].contains(client))
        {
            let read = async || self.read_parts("/v1/keyspaces/copy", client).await;
            let audit =
                self.eventually(Check::Command, Some(BackupCut), "a read of the backup", read).await?;
            self.ledger.borrow_mut().audits.push(Audit { during, is_instant: true, ..audit });
        }
        let delete = async || match self.ask(Method::DELETE, "/v1/keyspaces/copy", Value::Null).await {
            Err(error) if error.code != "KEYSPACE_NOT_FOUND" => Err(error.into()),
            _ => Ok(()),
        };
        self.eventually(Check::Command, Some(BackupCut), "the deletion of the copy", delete).await
    }

    async fn restore(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        let origin = self.back_up(Restore).await?;
        self.has_new_backup.set(true);
        if dice.u8(..3) == 0 && self.can_reshard() {
            self.reshard(dice).await?;
        }
        rest(dice, 500..3_000).await;
        let _exclusive = self.writers.write().await;
        self.begin_era(Restore, origin);
        self.insist(Restore, &format!("restore {Restore}.qbk --keyspace default --replace")).await?;
        self.end_era();
        Ok(())
    }

    async fn rewind(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        let list = async || {
            let from = self.clock.ms();
            let page = self.get(&format!("{SHARED}/keys?prefix={REWOUND}&limit=1&snapshot=true")).await?;
            Ok((self.since(from), text(&page, "position")?))
        };
        let (origin, position) = self.eventually(Check::Command, Some(Rewind), "a position", list).await?;
        rest(dice, 500..3_000).await;
        self.begin_era(Rewind, origin);
        self.insist(Rewind, &format!("rewind --prefix {REWOUND} --to-revision {position} --yes")).await?;
        self.end_era();
        Ok(())
    }

    /// Moves a replica of the first shard, which every reshard keeps, and returns it to the placer.
    pub async fn move_replica(&self, dice: &mut fastrand::Rng) -> Result<(), Stuck> {
        let attempt = async || {
            let holders = self.settled_replicas().await?.into_iter().next().unwrap_or_default();
            let (sources, targets): (Vec<_>, Vec<_>) =
                self.members().into_iter().partition(|node| holders.contains(node));
            // Removals may have left no node without a replica.
            if let Some((source, target)) = dice.choice(sources).zip(dice.choice(targets)) {
                let from = self.clock.ms();
                self.quorate(&format!("shard move 0 --from {source} --to {target} --wait")).await?;
                self.acted(Moves, from);
            }
            Ok(())
        };
        self.eventually(Check::Command, Some(Moves), "a move", attempt).await?;
        self.insist(Moves, "shard unpin 0").await.map(drop)
    }
}
