//! The requests of a restore.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use backup::{End, KeyspaceContent, Kind, Section, Shard};
use bytes::Bytes;
use cli_support::{
    client::{BulkKeyspace, Call, CallError, for_long_requests},
    failure::Failure,
    progress::Progress,
};
use quorate::{
    Client, Condition, Read, Response, WriteCall,
    api::{backup::SectionRestored, keyspaces::Contract},
};
use tokio::time::{sleep, timeout};
use types::contract::Replication;

use super::{
    changes::Changes,
    deletion::delete_keys,
    standby_wait::{self, StandbyWait},
};

/// Attempts to wait for the leaders of a new keyspace, or for the end of a restore. Each is one request.
const WAITS_MAX: u32 = 5;
/// Pause between the renewals of hidden shards. The nodes expect one in a minute.
const RENEW_EVERY: Duration = Duration::from_secs(2);
/// Duration of a switch after which the command says that it waits for the standby nodes.
const EXPLAIN_AFTER: Duration = Duration::from_secs(3);
/// Pause before a switch is requested again.
const SWITCH_EVERY: Duration = Duration::from_secs(1);

/// The cluster that a backup is restored into. Clones share connections.
#[derive(Clone)]
pub struct Target {
    client: Client,
    /// Sends the changes, with long attempts. A section has up to thousands of keys, and the unknown outcome of an
    /// abandoned attempt hides the refusal of the next attempt.
    writer: Client,
    /// The backup's id, in hexadecimal digits.
    id: String,
    replace: bool,
    replaces_users: bool,
    /// Whether a switch to hidden shards does not wait until the standby nodes have them.
    skips_standby: bool,
    /// The number of the hidden shards of each keyspace whose sections go to such shards.
    successors: Arc<Mutex<BTreeMap<String, u64>>>,
    standby_wait: StandbyWait,
}

impl Target {
    /// A target for the backup with this id.
    pub fn new(client: Client, id: &[u8], replace: bool) -> Target {
        let id = id.iter().map(|byte| format!("{byte:02x}")).collect();
        let writer = for_long_requests(&client);
        Target {
            writer,
            client,
            id,
            replace,
            replaces_users: false,
            skips_standby: false,
            successors: Arc::default(),
            standby_wait: StandbyWait::new(),
        }
    }

    /// This target, with the flag `--without-standby`.
    pub fn without_standby(self, skips_standby: bool) -> Target {
        Target { skips_standby, ..self }
    }

    /// This target, with the flag `--replace-users`.
    pub fn replacing_users(self, replaces_users: bool) -> Target {
        Target { replaces_users, ..self }
    }

    /// The client for other requests to the cluster.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The backup's ID, in hexadecimal digits.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether the restore replaces existing data.
    pub fn replaces(&self) -> bool {
        self.replace
    }

    /// Begins the restore of a keyspace.
    ///
    /// # Errors
    /// If the keyspace has keys that are not from the backup.
    pub async fn begin(&self, content: &KeyspaceContent, name: &str) -> Result<(), Failure> {
        let revision = content.shards.first().map_or(0, |shard| shard.revision);
        self.begin_shard(name, 0, revision).await
    }

    /// Like [`Target::begin`], and gives the keyspace the generation of the backup.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn begin_generation(&self, content: &KeyspaceContent) -> Result<(), Failure> {
        let revision = content.shards.first().map_or(0, |shard| shard.revision);
        let (keyspace, origin) = (content.name.clone(), content.origin.clone());
        let head = Section::of(Kind::Shard, &Shard { keyspace, revision, origin, ..Shard::default() });
        self.section(&content.name, 0, head.encode().into()).await.map(drop)
    }

    async fn begin_shard(&self, name: &str, shard: u32, revision: u64) -> Result<(), Failure> {
        let head = Section::of(Kind::Shard, &Shard { shard, revision, ..Shard::default() });
        self.section(name, shard, head.encode().into()).await.map(drop)
    }

    /// Deletes a keyspace's keys, and supersedes any unfinished restore into it. Continuing that restore would skip the
    /// keys that it had restored, since they count as deleted by a client.
    ///
    /// # Errors
    /// If the cluster rejects a request, or does not respond.
    pub async fn empty(
        &self,
        content: &KeyspaceContent,
        name: &str,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let has_transactions =
            content.contract.replication == Replication::Raft && content.contract.shards == 1;
        delete_keys(&BulkKeyspace::new(self.writer.keyspace(name)), has_transactions, progress).await?;
        // An end under the backup's own ID would publish the streams of the unfinished restore.
        let other = Target::new(self.client.clone(), &fastrand::u128(..).to_le_bytes(), self.replace);
        if !self.replace || content.contract.replication != Replication::Raft {
            other.begin(content, name).await?;
            return other.finish(name).await;
        }
        // A beginning with the same revision would count as a repetition, and an end would let retries run.
        for shard in &content.shards {
            other.begin_shard(name, shard.shard, shard.revision.checked_sub(1).unwrap_or(1)).await?;
        }
        // Each shard learns of the replacement now, since a run without --replace may continue the restore.
        for shard in &content.shards {
            self.begin_shard(name, shard.shard, shard.revision).await?;
        }
        Ok(())
    }

    /// Creates a keyspace, and waits for its leaders. An existing keyspace is altered instead.
    ///
    /// # Errors
    /// If the cluster rejects the contract, or does not respond.
    pub async fn create(&self, name: &str, contract: &Contract) -> Result<(), Failure> {
        let mut made = self.put_contract(name, contract).await;
        // The keyspace exists, and its leaders are being elected. The same request waits for them.
        for _ in 0..WAITS_MAX {
            if made.as_ref().err().and_then(CallError::code) != Some("DEADLINE_EXCEEDED") {
                break;
            }
            made = self.put_contract(name, contract).await;
        }
        Ok(made?)
    }

    /// Creates hidden shards, which get the keyspace's sections, and its name at the end. Returns their number.
    pub async fn begin_successor(&self, name: &str, contract: &Contract) -> Result<u64, CallError> {
        let number =
            send_for_refusal(|| self.writer.keyspace(name).begin_restore_into_shards(contract)).await?.number;
        self.successors().insert(name.to_owned(), number);
        tokio::spawn(self.clone().keep_renewing(name.to_owned(), number));
        Ok(number)
    }

    /// Pauses a keyspace that has hidden shards, unless the pause would wait for the standby side in vain.
    pub async fn freeze(&self, name: &str, number: u64) -> Result<(), Failure> {
        if !self.skips_standby {
            standby_wait::check(&self.client, name).await?;
            tokio::spawn(self.clone().watch_standby(name.to_owned(), number));
        }
        self.writer.keyspace(name).freeze_shards(number).send().await?;
        Ok(())
    }

    /// Whether a keyspace's sections go to hidden shards.
    pub fn has_successor(&self, name: &str) -> bool {
        self.successors().contains_key(name)
    }

    /// The failure of a copy or a switch, or its cause if this command has given up its wait for the standby side.
    pub async fn cause_of(&self, failure: Failure) -> Failure {
        let given_up = self.standby_wait.given_up().await;
        given_up.first_key_value().map_or(failure, |(name, obstacle)| standby_wait::hopeless(name, obstacle))
    }

    /// Deletes all hidden shards after a failure, so that no keyspace stays paused. Adds the outcome to the failure.
    pub async fn abandon(&self, mut failure: Failure) -> Failure {
        let successors = std::mem::take(&mut *self.successors());
        let given_up = self.standby_wait.given_up().await;
        if !given_up.is_empty() {
            failure = failure.next(standby_wait::NEXT_STEP);
        }
        for (name, number) in successors {
            let state = match self.writer.keyspace(&name).cancel_reshard(Some(number)).send().await {
                Ok(response) if response.cancelled || given_up.contains_key(&name) => {
                    format!("keyspace {name} serves its old shards again")
                }
                Ok(_) => format!(
                    "this restore has ended, and `quorate keyspace show {name}` has the number of shards"
                ),
                Err(_) => format!(
                    "keyspace {name} may stay paused for a minute, unless you run `quorate keyspace reshard {name} --cancel`"
                ),
            };
            failure.message = format!("{}; {state}", failure.message);
        }
        failure
    }

    /// Cancels a restore once its wait for the standby side is hopeless. The copy or the switch then fails.
    async fn watch_standby(self, name: String, number: u64) {
        let is_running = || self.is_running(&name, number);
        self.standby_wait.watch(&self.client, &name, number, is_running).await;
    }

    /// Renews a restore until this command has switched to its hidden shards, or has abandoned them.
    async fn keep_renewing(self, name: String, number: u64) {
        loop {
            sleep(RENEW_EVERY).await;
            if !self.is_running(&name, number) {
                return;
            }
            // After a failure, the next section or the switch reports the cause.
            drop(self.client.keyspace(&name).renew_reshard(number).send().await);
        }
    }

    fn is_running(&self, name: &str, number: u64) -> bool {
        self.successors().get(name) == Some(&number)
    }

    fn successors(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.successors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an existing keyspace balanced, with this number of replicas.
    ///
    /// # Errors
    /// If the cluster rejects the request, or does not respond.
    pub async fn place(&self, name: &str, replicas: Option<u32>) -> Result<(), Failure> {
        self.writer.keyspace(name).place(replicas).send().await?;
        Ok(())
    }

    async fn put_contract(&self, name: &str, contract: &Contract) -> Result<(), CallError> {
        let put = || self.writer.keyspace(name).put_contract(contract).repeatable();
        match send_for_refusal(put).await {
            Err(error) if error.code() == Some("CONFLICT") => {
                put().only_if(Condition::Exists).send().await.map(drop)
            }
            made => made.map(drop),
        }
    }

    /// Deletes a keyspace. Returns false if the nodes' configuration names it, which prevents its deletion.
    ///
    /// # Errors
    /// If the cluster rejects the request, or does not respond.
    pub async fn delete(&self, name: &str) -> Result<bool, CallError> {
        let delete = || self.writer.keyspace(name).delete_keyspace().parameter("keep_access", "true");
        match send_for_refusal(|| delete().repeatable()).await {
            // An earlier attempt already deleted the keyspace.
            Err(error) if error.code() == Some("KEYSPACE_NOT_FOUND") => Ok(true),
            Err(error) if error.code() == Some("INVALID_ARGUMENT") => Ok(false),
            deleted => deleted.map(|_| true),
        }
    }

    /// Sends a section of a shard. Returns a sentence about each record that could not be restored.
    ///
    /// # Errors
    /// If the cluster rejects the section, or does not respond.
    pub async fn section(&self, name: &str, shard: u32, bytes: Bytes) -> Result<Vec<String>, Failure> {
        Ok(self.send(name, shard, bytes).await?.into_result().skipped)
    }

    /// Sends the users of the etcd API. Returns a sentence if the cluster keeps its own, or `None` if the caller lacks the
    /// permission.
    ///
    /// # Errors
    /// As for [`Target::section`].
    pub async fn etcd_users(
        &self,
        name: &str,
        bytes: Bytes,
        changes: &mut Changes,
    ) -> Result<Option<Vec<String>>, Failure> {
        let of_users = Target { replace: self.replaces_users, ..self.clone() };
        match of_users.send(name, 0, bytes).await {
            Ok(restored) => {
                changes.add(changes_in(&restored));
                Ok(Some(restored.skipped.iter().map(|users| format!("not restored: {users}")).collect()))
            }
            Err(error) if error.code() == Some("CONFLICT") => Ok(Some(vec![
                "the cluster already has users of the etcd API: they are kept, and the users of the backup \
                 were not restored; --replace-users restores them"
                    .to_owned(),
            ])),
            Err(error) if error.is_denial() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a section of the whole cluster. Returns sentences about the data that was not restored, or `None` if the
    /// caller lacks the permission.
    ///
    /// # Errors
    /// As for [`Target::section`].
    pub async fn cluster_section(
        &self,
        kind: Kind,
        bytes: Bytes,
        changes: &mut Changes,
    ) -> Result<Option<Vec<String>>, Failure> {
        let replace = if kind == Kind::Functions { self.replace } else { self.replaces_users };
        match self.writer.restore_cluster(replace, bytes).send().await {
            Err(error) if error.is_denial() && !error.maybe_applied => Ok(None),
            restored => {
                let restored = restored?;
                if kind != Kind::LostWrites {
                    changes.add(changes_in(&restored));
                }
                Ok(Some(restored.into_result().skipped))
            }
        }
    }

    /// Marks a keyspace as completely restored, which makes its streams visible. Further sections are then rejected.
    ///
    /// # Errors
    /// As for [`Target::section`].
    pub async fn finish(&self, name: &str) -> Result<(), Failure> {
        let (end, mut waits) = (Bytes::from(Section::of(Kind::End, &End::default()).encode()), 1);
        loop {
            match self.send(name, 0, end.clone()).await {
                // Many delayed records take longer than one request. The next request continues the work.
                Err(error) if error.is_temporary() && error.code().is_some() && waits < WAITS_MAX => {
                    waits += 1
                }
                ended => return Ok(ended.map(drop)?),
            }
        }
    }

    /// Gives a finished keyspace's name to its hidden shards, if it has any.
    ///
    /// # Errors
    /// If the restore has ended, or the cluster does not respond.
    pub async fn switch(&self, name: &str, changes: &Changes) -> Result<(), Failure> {
        let Some(number) = self.successors().get(name).copied() else { return Ok(()) };
        // A cluster without standby nodes may run a release that does not know the parameter.
        if self.skips_standby && self.has_standby().await.unwrap_or(true) {
            self.writer.keyspace(name).switch_shards_without_standby(number).send().await?;
        } else {
            let mut switched = Box::pin(self.switch_after_standby(name, number, changes));
            match timeout(EXPLAIN_AFTER, &mut switched).await {
                Ok(result) => result?,
                Err(_) => tokio::join!(switched, self.explain_wait(name, changes)).0?,
            }
        }
        self.successors().remove(name);
        Ok(())
    }

    /// Repeats a switch while the standby nodes lack the hidden shards. The renewals continue meanwhile.
    async fn switch_after_standby(&self, name: &str, number: u64, changes: &Changes) -> Result<(), Failure> {
        let (mut maybe_applied, begun, limit) = (false, Instant::now(), self.standby_wait.limit());
        loop {
            let Err(error) = self.writer.keyspace(name).switch_shards(number).send().await else {
                return Ok(());
            };
            maybe_applied |= error.maybe_applied;
            let may_await_standby = error.is_temporary() && error.code() != Some("NO_QUORUM");
            if !(may_await_standby && self.has_standby().await.unwrap_or(false)) {
                return Err(CallError { maybe_applied, ..error }.into());
            }
            if begun.elapsed() >= limit {
                return Err(standby_wait::overdue(name, limit, CallError { maybe_applied, ..error }.into()));
            }
            changes.announce(&format!("still waiting for the standby nodes (last attempt: {error})"));
            sleep(SWITCH_EVERY).await;
        }
    }

    async fn explain_wait(&self, name: &str, changes: &Changes) {
        if self.has_standby().await.unwrap_or(false) {
            changes.announce(&format!(
                "waiting until the standby nodes have the new shards of keyspace {name}; `quorate status` shows these \
                 nodes. To skip the wait, press Ctrl-C, and repeat the command with --without-standby"
            ));
        }
    }

    /// Whether the cluster has standby nodes, according to a majority.
    async fn has_standby(&self) -> Result<bool, CallError> {
        let listed = self.client.nodes().read(Read::Strong).send().await?;
        Ok(!listed.standby_nodes.is_empty() || !listed.demoted_nodes.is_empty())
    }

    async fn send(
        &self,
        name: &str,
        shard: u32,
        section: Bytes,
    ) -> Result<Response<SectionRestored>, CallError> {
        let call = self.writer.keyspace(name).restore(&self.id, shard, self.replace, section);
        let successor = self.successors().get(name).copied();
        match successor {
            Some(number) => call.parameter("reshard", number.to_string()).send().await,
            None => call.send().await,
        }
    }
}

/// Sends a repeatable change whose refusal selects the next step. If a response is lost, the call reports only that
/// unknown outcome, so a second call fetches the refusal.
async fn send_for_refusal<T>(call: impl Fn() -> WriteCall<T>) -> Result<Response<T>, CallError> {
    match call().send().await {
        Err(error) if error.maybe_applied => {
            call().send().await.map_err(|error| CallError { maybe_applied: true, ..error })
        }
        result => result,
    }
}

/// The changes by a section with users. A repeated request finds none.
fn changes_in(response: &Response<SectionRestored>) -> Vec<String> {
    if response.changes.is_empty() && response.attempts() > 1 && response.skipped.is_empty() {
        return vec![
            "users, roles and enforcement are now as in the backup; no node listed the changes".to_owned(),
        ];
    }
    response.changes.clone()
}
