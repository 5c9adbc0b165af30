//! Runs commands on keys in the [way](Execution) that fits them: as a [program](super::programs), an
//! [optimistic transaction](super::optimistic), or [separate operations](super::leaderless).

use std::time::Duration;

use redis::{Database, Execution, Fallback, Grouping, KeyspaceSetup, ParsedCommand, Protocol};
use tokio::time::{Instant, sleep};
use types::{Contract, ErrorCode, Problem};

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
        if let Some(setup) = self.known_setup(session.keyspace)
            && setup.choose(Grouping::Pipeline, commands) == (Execution::Program, commands.len())
        {
            return self.run_pipeline(session, protocol, setup.contract.sharding(), commands, turns).await;
        }
        // Boxed, so that the future of a connection stays small.
        Box::pin(self.run_in_parts(session, protocol, commands, turns)).await
    }

    /// Chooses the way for each part of a pipeline.
    async fn run_in_parts(
        &self,
        KeyspaceSession { keyspace, token: session }: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
        turns: Turns,
    ) -> CommandResults {
        self.await_catalog(keyspace).await;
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
        self.await_catalog(session.keyspace).await;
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

    /// Runs commands that exceed a limit of programs as an optimistic transaction, outside the event loop. Returns the
    /// refusal if the commands or their keys need a program.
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
        self.known_setup(keyspace).unwrap_or_else(|| self.setup_of(Contract::default()))
    }

    fn known_setup(&self, keyspace: &str) -> Option<KeyspaceSetup> {
        Some(self.setup_of(self.gateway().view().ok()?.contract(keyspace)?))
    }

    fn setup_of(&self, contract: Contract) -> KeyspaceSetup {
        KeyspaceSetup { contract, expires_by_leases: self.expires_by_leases() }
    }

    /// Waits briefly if this node knows no keyspace yet, as in a cluster that has just started.
    async fn await_catalog(&self, keyspace: &str) {
        let Ok(view) = self.gateway().view() else { return };
        wait_until(CATALOG_WAIT, || view.contract(keyspace).is_some() || !view.contracts().is_empty()).await;
    }

    /// Waits for a contract with programs, after a replica has shown that the keyspace has them.
    async fn catch_up(&self, keyspace: &str) -> Result<(), Problem> {
        if wait_until(CATALOG_WAIT, || self.setup(keyspace).has_programs()).await {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::Unavailable,
            "the keyspace was created again with Raft, and this node has not applied that change yet",
            "retry, or use another node",
        ))
    }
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
