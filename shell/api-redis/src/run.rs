//! Chooses the way in which commands on keys run.
//!
//! | keyspace | way |
//! |---|---|
//! | Raft, from cluster version 8 on | a [program](super::programs) |
//! | Raft at an earlier version, and Paxos | an [optimistic transaction](super::optimistic) |
//! | Raft, for a command of release 0.2.0 that exceeds a program's limits or must grant a lease | the same |
//! | leaderless | [separate operations](super::leaderless) |

use std::time::Duration;

use redis::Protocol;
use tokio::time::{Instant, sleep};
use types::{ClusterVersion, ErrorCode, Feature, Problem, contract::Replication, versions};

use super::{
    Door,
    batch::{CommandResults, ParsedCommand, failed},
    door::KeyspaceSession,
    optimistic::{TRIES_MAX, needs_programs},
    transaction::WatchedKeys,
    turns::{Turns, key_of_turn},
};

/// Longest wait for a catalog that this node is known to lack.
const CATALOG_WAIT: Duration = Duration::from_secs(5);
/// Wait before a command is rejected for the cluster's version, which another node may just have raised.
const FINALIZATION_WAIT: Duration = Duration::from_millis(200);
const CHECK_EVERY: Duration = Duration::from_millis(10);

impl Door {
    /// Runs the commands of a pipeline in order, and returns a reply for each.
    pub(super) async fn run(
        &self,
        seen: KeyspaceSession<'_>,
        protocol: Protocol,
        asked: &[ParsedCommand],
    ) -> CommandResults {
        if asked.iter().all(ParsedCommand::is_local) {
            return self.run_locally(asked).unwrap_or_else(|problem| failed(asked, &problem));
        }
        match key_of_turn(asked).filter(|_| self.leaderless_contract(seen.keyspace).is_none()) {
            Some(key) => self.run_in_turn(seen, protocol, key, asked).await,
            None => self.run_now(seen, protocol, asked, Turns::Wanted).await,
        }
    }

    /// Runs commands without waiting for other commands to join them.
    pub(super) async fn run_now(
        &self,
        seen: KeyspaceSession<'_>,
        protocol: Protocol,
        asked: &[ParsedCommand],
        turns: Turns,
    ) -> CommandResults {
        match self
            .shards_with_programs(seen.keyspace)
            .filter(|_| !asked.iter().any(|one| self.needs_lease(one)))
        {
            Some(shards) => self.run_pipeline(seen, protocol, shards, asked, turns).await,
            // Boxed, so that the future of a connection stays small.
            None => Box::pin(self.run_in_parts(seen, protocol, asked, turns)).await,
        }
    }

    /// Chooses the way for each part of a pipeline, and changes to programs as soon as they become possible.
    async fn run_in_parts(
        &self,
        KeyspaceSession { keyspace, session }: KeyspaceSession<'_>,
        protocol: Protocol,
        asked: &[ParsedCommand],
        turns: Turns,
    ) -> CommandResults {
        if let Some(contract) = self.leaderless_contract(keyspace) {
            return self.run_leaderless(keyspace, &contract, asked, session).await;
        }
        self.await_version(keyspace, asked.iter().any(ParsedCommand::needs_program)).await;
        let mut done = CommandResults::default();
        while let rest @ [first, ..] = &asked[done.replies.len()..] {
            let seen = KeyspaceSession { keyspace, session: done.seen(session) };
            let shards = self.shards_with_programs(keyspace);
            let alike = rest.iter().take_while(|one| one.needs_program() == first.needs_program()).count();
            let (mut part, mut results) = (&rest[..alike], CommandResults::default());
            if !first.needs_program() && (shards.is_none() || part.iter().any(|one| self.needs_lease(one))) {
                results = self.run_optimistically(keyspace, part, seen.session, turns).await;
                part = &rest[..1];
            }
            if results.replies.is_empty() {
                results = match shards {
                    Some(shards) => self.run_pipeline(seen, protocol, shards, part, turns).await,
                    // The node rejects the command with the reason.
                    None if first.needs_program() => {
                        self.run_pipeline(seen, protocol, 1, &rest[..1], turns).await
                    }
                    None => self
                        .catch_up(keyspace)
                        .await
                        .map_or_else(|problem| failed(rest, &problem), |()| results),
                };
            }
            done.append(results);
        }
        done
    }

    /// Whether the command may set an expiry, and this node's expiries are leases. A program grants no lease.
    fn needs_lease(&self, asked: &ParsedCommand) -> bool {
        self.expires_by_leases() && asked.command.sets_expiry && asked.decides()
    }

    /// Runs all commands at one moment or none, and then sends their messages. `None`: a watched key has changed.
    pub(super) async fn run_atomically(
        &self,
        seen: KeyspaceSession<'_>,
        protocol: Protocol,
        asked: &[ParsedCommand],
        watched: &WatchedKeys,
    ) -> Result<Option<CommandResults>, Problem> {
        if watched.is_empty() && asked.iter().all(ParsedCommand::is_local) {
            return Ok(Some(self.publish_queued(asked, self.run_locally(asked)?)));
        }
        let KeyspaceSession { keyspace, session } = seen;
        let needs_program = asked.iter().any(ParsedCommand::needs_program);
        self.await_version(keyspace, needs_program).await;
        let needs_lease = asked.iter().any(|one| self.needs_lease(one));
        if !needs_program && (needs_lease || self.shards_with_programs(keyspace).is_none()) {
            match Box::pin(self.run_together(keyspace, asked, watched, session, Turns::Wanted, TRIES_MAX))
                .await
            {
                Err(problem) if needs_programs(&problem) => self.catch_up(keyspace).await?,
                done => return Ok(done?.map(|done| self.publish_queued(asked, done))),
            }
        }
        match self.run_transaction(seen, protocol, asked, watched).await {
            Err(problem) => Box::pin(self.run_refused(seen, asked, watched, Turns::Wanted, problem)).await,
            done => done,
        }
    }

    /// Runs commands that exceed a limit of programs as an optimistic transaction, outside the event loop. Release 0.2.0
    /// had no such limits. Returns the refusal if the commands or their keys need a program.
    pub(super) async fn run_refused(
        &self,
        KeyspaceSession { keyspace, session }: KeyspaceSession<'_>,
        asked: &[ParsedCommand],
        watched: &WatchedKeys,
        turns: Turns,
        refusal: Problem,
    ) -> Result<Option<CommandResults>, Problem> {
        let is_beyond_limit =
            |problem: &Problem| problem.code == ErrorCode::InvalidArgument && problem.retry_safe();
        if !is_beyond_limit(&refusal) || asked.iter().any(ParsedCommand::needs_program) {
            return Err(refusal);
        }
        match self.run_together(keyspace, asked, watched, session, turns, TRIES_MAX).await {
            Err(problem) if needs_programs(&problem) || is_beyond_limit(&problem) => Err(refusal),
            done => Ok(done?.map(|done| self.publish_queued(asked, done))),
        }
    }

    fn publish_queued(&self, asked: &[ParsedCommand], mut done: CommandResults) -> CommandResults {
        for (asked, reply) in asked.iter().zip(&mut done.replies).filter(|(asked, _)| asked.is_publish()) {
            *reply =
                self.channels().publish(&asked.arguments[1], &asked.arguments[2]).unwrap_or_else(Into::into);
        }
        done
    }

    /// The number of shards of a keyspace that runs programs. The node awaits or rejects an unknown keyspace.
    pub(super) fn shards_with_programs(&self, keyspace: &str) -> Option<u32> {
        let view =
            self.gateway().view().ok().filter(|view| view.cluster_version().has(Feature::RedisPrograms))?;
        let contract = view.contract(keyspace).unwrap_or_default();
        (contract.replication == Replication::Raft).then_some(contract.shards)
    }

    /// Waits briefly if this node may not know the cluster's version yet, as in a cluster that has just started.
    pub(super) async fn await_version(&self, keyspace: &str, needs_program: bool) {
        let Ok(view) = self.gateway().view() else { return };
        wait_until(CATALOG_WAIT, || {
            view.cluster_version() > versions::FIRST || view.contract(keyspace).is_some()
        })
        .await;
        if needs_program {
            wait_until(FINALIZATION_WAIT, || view.cluster_version().has(Feature::RedisPrograms)).await;
        }
    }

    /// Waits for the version of programs, after a replica has shown that other nodes use them.
    async fn catch_up(&self, keyspace: &str) -> Result<(), Problem> {
        if wait_until(CATALOG_WAIT, || self.shards_with_programs(keyspace).is_some()).await {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::Unavailable,
            "the cluster's upgrade was finalized, and this node has not applied that change yet",
            "retry, or use another node",
        ))
    }
}

/// Returns whether the condition became true in time.
async fn wait_until(time_limit: Duration, condition: impl Fn() -> bool) -> bool {
    let mut began = None;
    while !condition() {
        if began.get_or_insert_with(Instant::now).elapsed() >= time_limit {
            return false;
        }
        sleep(CHECK_EVERY).await;
    }
    true
}
