//! Runs commands on keys in the [way](Execution) that fits them: as a [program](super::programs), an
//! [optimistic transaction](super::optimistic), or [separate operations](super::leaderless).

use std::time::Duration;

use redis::{Database, Execution, Failure, Fallback, Grouping, KeyspaceSetup, ParsedCommand, Protocol};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, Feature, Problem, versions};

use super::{
    RedisApi,
    api::KeyspaceSession,
    batch::{CommandResults, failed},
    optimistic::{TRIES_MAX, needs_program},
    programs::resend_while_queued,
    transaction::WatchedKeys,
    turns::{Turns, key_of_turn},
};

/// Longest wait for a catalog that this node is known to lack.
pub(super) const CATALOG_WAIT: Duration = Duration::from_secs(5);
/// Wait before a command is rejected for the cluster's version, which another node may just have raised.
const FINALIZATION_WAIT: Duration = Duration::from_millis(200);
const CHECK_EVERY: Duration = Duration::from_millis(10);

impl RedisApi {
    /// Runs the commands of a pipeline in order, and returns a reply for each.
    pub(super) async fn run(
        &self,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
    ) -> CommandResults {
        if commands.iter().all(ParsedCommand::is_local) {
            return self.run_locally(commands).unwrap_or_else(|problem| failed(commands, &problem));
        }
        // A turn shares its program with other connections, and tracking needs a program of its own.
        match key_of_turn(commands)
            .filter(|_| self.tracker.is_none() && self.leaderless_contract(session.keyspace).is_none())
            // In a pause, each command waits by itself, so that it ends with its own connection.
            .filter(|_| !self.gateway().view().is_ok_and(|view| view.is_probably_paused(session.keyspace)))
        {
            Some(key) => self.run_in_turn(session, protocol, key, commands).await,
            None => self.run_now(session, protocol, commands, Turns::Wanted).await,
        }
    }

    /// Runs commands without waiting for other commands to join them.
    pub(super) async fn run_now(
        &self,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
        turns: Turns,
    ) -> CommandResults {
        let setup = self.setup(session.keyspace);
        if setup.choose(Grouping::Pipeline, commands) == (Execution::Program, commands.len()) {
            return self.run_pipeline(session, protocol, setup.contract.sharding(), commands, turns).await;
        }
        // Boxed, so that the future of a connection stays small.
        Box::pin(self.run_in_parts(session, protocol, commands, turns)).await
    }

    /// Chooses the way for each part of a pipeline, and changes to programs as soon as they become possible.
    async fn run_in_parts(
        &self,
        KeyspaceSession { keyspace, token: session }: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
        turns: Turns,
    ) -> CommandResults {
        if self.leaderless_contract(keyspace).is_none() {
            self.await_version(keyspace, needed_version(commands)).await;
        }
        let mut done = CommandResults::default();
        while let rest @ [_, ..] = &commands[done.replies.len()..] {
            let (session, setup) =
                (KeyspaceSession { keyspace, token: done.session(session) }, self.setup(keyspace));
            let (execution, count) = setup.choose(Grouping::Pipeline, rest);
            let (part, sharding) = (&rest[..count], setup.contract.sharding());
            let results = match execution {
                Execution::Leaderless => {
                    self.run_leaderless(keyspace, &setup.contract, part, session.token).await
                }
                Execution::Program | Execution::Unsupported => {
                    self.run_pipeline(session, protocol, sharding, part, turns).await
                }
                Execution::Conditional => self.run_optimistically(keyspace, part, session.token, turns).await,
            };
            // Without a reply, a key of the first command needs a program.
            if !results.replies.is_empty() {
                done.append(results);
            } else if setup.has_programs() {
                done.append(self.run_pipeline(session, protocol, sharding, &part[..1], turns).await);
            } else if let Err(problem) = self.catch_up(keyspace).await {
                done.append(failed(rest, &problem));
            }
        }
        done
    }

    /// Runs all commands at one moment or none, and then sends their messages. `None`: a watched key has changed.
    pub(super) async fn run_atomically(
        &self,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
        watched: &WatchedKeys,
    ) -> Result<Option<CommandResults>, Problem> {
        if watched.is_empty() && commands.iter().all(ParsedCommand::is_local) {
            return Ok(Some(self.publish_queued(commands, self.run_locally(commands)?)));
        }
        self.await_version(session.keyspace, needed_version(commands)).await;
        if self.setup(session.keyspace).choose(Grouping::Transaction, commands).0 == Execution::Conditional {
            let KeyspaceSession { keyspace, token: session } = session;
            match Box::pin(self.run_together(keyspace, commands, watched, session, Turns::Wanted, TRIES_MAX))
                .await
            {
                Err(problem) if needs_program(&problem) => self.catch_up(keyspace).await?,
                done => return Ok(done?.map(|done| self.publish_queued(commands, done))),
            }
        }
        match resend_while_queued(|| self.run_transaction(session, protocol, commands, watched)).await {
            Err(problem) => {
                Box::pin(self.run_refused(session, protocol, commands, watched, Turns::Wanted, problem)).await
            }
            done => done,
        }
    }

    /// Runs commands that exceed a limit of programs as an optimistic transaction, outside the event loop. Release 0.2.0
    /// had no such limits. Returns the refusal if the commands or their keys need a program.
    pub(super) async fn run_refused(
        &self,
        KeyspaceSession { keyspace, token: session }: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
        watched: &WatchedKeys,
        turns: Turns,
        refusal: Problem,
    ) -> Result<Option<CommandResults>, Problem> {
        if Fallback::of(&refusal) == Some(Fallback::Flushes) {
            return Box::pin(self.run_flushing(
                KeyspaceSession { keyspace, token: session },
                protocol,
                commands,
                watched,
            ))
            .await;
        }
        if Fallback::of(&refusal) != Some(Fallback::BeyondLimit)
            || commands.iter().any(ParsedCommand::needs_program)
        {
            return Err(refusal);
        }
        match self.run_together(keyspace, commands, watched, session, turns, TRIES_MAX).await {
            Err(problem) if Fallback::of(&problem).is_some() => Err(refusal),
            done => Ok(done?.map(|done| self.publish_queued(commands, done))),
        }
    }

    /// Repeats a script or transaction as a deletion of all keys, which the gateway checks and audits.
    async fn run_flushing(
        &self,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
        watched: &WatchedKeys,
    ) -> Result<Option<CommandResults>, Problem> {
        let mut database =
            Database { may_flush: true, has_all_keys: true, ..self.database_of(session.keyspace) };
        for keyspace in self.other_keyspaces(session.keyspace).await? {
            database.has_all_keys = database.has_all_keys
                && self.may_use_all_keys(keyspace)
                && self.count(KeyspaceSession { keyspace, ..session }).await == Ok(0);
        }
        let announce = |one: &ParsedCommand| ParsedCommand { database: Some(database), ..one.clone() };
        let commands: Vec<ParsedCommand> = commands.iter().map(announce).collect();
        resend_while_queued(|| self.run_transaction(session, protocol, &commands, watched)).await
    }

    fn publish_queued(&self, commands: &[ParsedCommand], mut done: CommandResults) -> CommandResults {
        for (parsed, reply) in
            commands.iter().zip(&mut done.replies).filter(|(parsed, _)| parsed.is_publish())
        {
            *reply = self.channels().publish(&parsed.arguments).unwrap_or_else(Into::into);
        }
        done
    }

    /// A keyspace as this node knows it. The node awaits or rejects an unknown keyspace.
    pub(super) fn setup(&self, keyspace: &str) -> KeyspaceSetup {
        let view = self.gateway().view().ok();
        KeyspaceSetup {
            cluster_version: view.map_or(versions::FIRST, |view| view.cluster_version()),
            contract: view.and_then(|view| view.contract(keyspace)).unwrap_or_default(),
            expires_by_leases: self.expires_by_leases(),
        }
    }

    /// Waits briefly if this node may not know the cluster's version yet, as in a cluster that has just started.
    pub(super) async fn await_version(&self, keyspace: &str, needed: u32) {
        let Ok(view) = self.gateway().view() else { return };
        wait_until(CATALOG_WAIT, || {
            view.cluster_version() > versions::FIRST || view.contract(keyspace).is_some()
        })
        .await;
        wait_until(FINALIZATION_WAIT, || view.cluster_version() >= needed).await;
    }

    /// Refuses `subject` unless the cluster's version has the feature.
    pub(super) async fn require(
        &self,
        keyspace: &str,
        subject: &str,
        feature: Feature,
    ) -> Result<(), Failure> {
        self.await_version(keyspace, feature.since()).await;
        versions::require(subject, feature.since(), self.setup(keyspace).cluster_version)
            .map_err(|problem| Failure::from(&problem))
    }

    /// Waits for the version of programs, after a replica has shown that other nodes use them.
    async fn catch_up(&self, keyspace: &str) -> Result<(), Problem> {
        if wait_until(CATALOG_WAIT, || self.setup(keyspace).has_programs()).await {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::Unavailable,
            "the cluster's upgrade was finalized, and this node has not applied that change yet",
            "retry, or use another node",
        ))
    }
}

/// The cluster version below which some of the commands cannot run in any way.
fn needed_version(commands: &[ParsedCommand]) -> u32 {
    let newest = commands.iter().filter(|one| one.needs_program()).map(|one| one.command.since).max();
    newest.map_or(versions::FIRST, |since| since.max(Feature::RedisPrograms.since()))
}

/// Returns whether the condition became true in time.
pub(super) async fn wait_until(time_limit: Duration, condition: impl Fn() -> bool) -> bool {
    let mut began = None;
    while !condition() {
        if began.get_or_insert_with(Instant::now).elapsed() >= time_limit {
            return false;
        }
        sleep(CHECK_EVERY).await;
    }
    true
}
