//! Runs commands on keys: reads the keys that they name, runs them, and commits their changes if none of these keys
//! changed meanwhile.
//!
//! Pipelined commands run together, as one transaction.

use std::collections::BTreeMap;

use access::Need;
use bytes::Bytes;
use keyspace::{Outcome, QueryAnswer, TxnOutcome, TxnRefusal};
use node::{Op, ReplyBody};
use redis::{
    Changes, Command, Failure, KEYS_MAX, KeyRead, OLD_CHANGED_KEYS_MAX, OLD_READ_KEYS_MAX, Reply, Run, View,
    reading, refused, rows as read_rows, unchanged,
};
use storage::Row;
use tokio::time::{Instant, timeout_at};
use types::{ErrorCode, LeaseId, Problem, Receipt, SessionToken};

use super::{
    Door,
    door::{TIME_LIMIT, unexpected},
    expiry::freed,
    transaction::WatchedKeys,
};

/// Attempts to run commands whose keys keep changing, mostly on other nodes. In each attempt another client's
/// commands succeeded.
pub(super) const TRIES_MAX: usize = 64;
/// Attempts to run commands together that [conflict less often alone](has_needless_condition).
const TRIES_BEFORE_SPLIT: usize = 3;

/// Maximum number of keys in one query, since the node handles nothing else meanwhile.
const QUESTION_KEYS_MAX: usize = 10_000;
/// Maximum number of value bytes that commands read together.
const READ_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum size of the replies to commands that run together. A reply can repeat a value many times.
const REPLIES_BYTES_MAX: usize = 2 * READ_BYTES_MAX;

/// A command on keys, with its arguments.
#[derive(Clone, Debug)]
pub(super) struct ParsedCommand {
    pub(super) command: &'static Command,
    pub(super) run: Run,
    pub(super) arguments: Vec<Bytes>,
}

impl ParsedCommand {
    /// Size of the arguments in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.arguments.iter().map(Bytes::len).sum()
    }

    /// The permissions that the command needs in this keyspace.
    pub(super) fn needs<'a>(&'a self, keyspace: &'a str) -> Vec<Need<'a>> {
        self.command.needs(keyspace, &self.arguments)
    }

    /// Whether the command's changes depend on the current values.
    pub(super) fn decides(&self) -> bool {
        self.command.writes && self.command.reads(&self.arguments)
    }
}

/// Whether commands already hold the per-key locks (turns) of their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turns {
    /// The commands must still acquire the turns.
    Wanted,
    /// The commands hold the turns.
    Held,
}

/// Outcome of commands.
#[derive(Debug, Default)]
pub(super) struct CommandResults {
    /// One reply for each command.
    pub(super) replies: Vec<Reply>,
    /// Receipt of the last committed command.
    pub(super) receipt: Option<Receipt>,
}

/// Keys as they were read.
#[derive(Debug)]
pub(super) struct Read {
    /// Rows in the order of the keys.
    pub(super) rows: Vec<Option<Row>>,
    /// Number of queries.
    parts: usize,
    receipt: Receipt,
    /// The revision of each key, 0 for keys that did not exist.
    revisions: Vec<(Bytes, u64)>,
}

impl Door {
    pub(super) fn check_count(&self, keys: usize, writes: bool) -> Result<(), Problem> {
        let is_new = self.is_new();
        let (most, next_step) = match (is_new, writes) {
            (true, _) => (KEYS_MAX, "split the keys over several commands"),
            (false, writes) => (
                if writes { OLD_CHANGED_KEYS_MAX } else { OLD_READ_KEYS_MAX },
                "use fewer keys, or finalize the upgrade of the cluster first: quorate upgrade finalize",
            ),
        };
        if keys <= most {
            return Ok(());
        }
        let message = format!("the command names {keys} keys, and the limit is {most}");
        Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step))
    }

    /// Runs commands in order, for a client with this session.
    pub(super) async fn run(
        &self,
        keyspace: &str,
        asked: &[ParsedCommand],
        seen: &SessionToken,
    ) -> CommandResults {
        if let Some(contract) = self.leaderless_contract(keyspace) {
            return self.run_leaderless(keyspace, &contract, asked, seen).await;
        }
        if asked.iter().any(ParsedCommand::decides)
            && let Some(done) = self.run_in_turn(keyspace, asked, seen).await
        {
            return done;
        }
        self.run_now(keyspace, asked, seen, Turns::Wanted).await
    }

    /// Runs commands in order: together if possible, otherwise one by one.
    pub(super) async fn run_now(
        &self,
        keyspace: &str,
        asked: &[ParsedCommand],
        seen: &SessionToken,
        turns: Turns,
    ) -> CommandResults {
        let (splits_early, begun) = (has_needless_condition(asked), Instant::now());
        let tries = if splits_early { TRIES_BEFORE_SPLIT } else { TRIES_MAX };
        let is_out_of_tries = |problem: &Problem| {
            splits_early
                && problem.code == ErrorCode::Conflict
                && problem.retry_safe()
                && begun.elapsed() < TIME_LIMIT
        };
        match self.run_alone(keyspace, asked, seen, turns, tries).await {
            Ok(done) => done,
            Err(problem) if asked.len() > 1 && concerns_one(&problem) || is_out_of_tries(&problem) => {
                let mut all = CommandResults::default();
                for one in asked.chunks(1) {
                    let seen = all.receipt.as_ref().map_or(seen, |receipt| &receipt.session).clone();
                    let done = self.run_alone(keyspace, one, &seen, turns, TRIES_MAX).await;
                    let done = done.unwrap_or_else(|problem| failed(one, &problem));
                    all.replies.extend(done.replies);
                    all.receipt = done.receipt.or(all.receipt);
                }
                all
            }
            Err(problem) => failed(asked, &problem),
        }
    }

    async fn run_alone(
        &self,
        keyspace: &str,
        asked: &[ParsedCommand],
        seen: &SessionToken,
        turns: Turns,
        tries: usize,
    ) -> Result<CommandResults, Problem> {
        let done = self.run_together(keyspace, asked, &WatchedKeys::new(), seen, turns, tries).await?;
        Ok(done.expect("nothing is watched that could have changed"))
    }

    /// Runs commands as one step of the keyspace, or not at all; `None` if a watched key has changed.
    pub(super) async fn run_together(
        &self,
        keyspace: &str,
        asked: &[ParsedCommand],
        watched: &WatchedKeys,
        seen: &SessionToken,
        turns: Turns,
        tries: usize,
    ) -> Result<Option<CommandResults>, Problem> {
        let deadline = Instant::now() + TIME_LIMIT;
        let mut keys: BTreeMap<&Bytes, bool> = watched.keys().map(|key| (key, false)).collect();
        for asked in asked.iter().filter(|asked| asked.command.reads(&asked.arguments)) {
            for key in asked.command.keys_of(&asked.arguments) {
                *keys.entry(key).or_default() |= asked.command.reads_values;
            }
        }
        let writes = asked.iter().any(|asked| asked.command.writes);
        self.check_count(keys.len(), writes)?;
        let _turns = if writes && turns == Turns::Wanted && !keys.is_empty() {
            let entering = self.places().enter(keyspace, keys.keys().copied());
            Some(timeout_at(deadline, entering).await.map_err(|_| contended())?)
        } else {
            None
        };
        let keys: Vec<KeyRead> =
            keys.into_iter().map(|(key, value)| KeyRead { key: key.clone(), value }).collect();
        let asks_times = asked.iter().any(|asked| asked.command.asks_times);
        for _ in 0..tries {
            let (mut view, read) = self.view(keyspace, &keys, asks_times, seen, deadline).await?;
            if watched.iter().any(|(key, revision)| view.revision(key) != *revision) {
                return Ok(None);
            }
            let replies = run_on(&mut view, asked)?;
            let changes = view.into_changes();
            if changes.is_empty() {
                match read {
                    // Keys of several queries may have changed in between.
                    Some(read) if read.parts > 1 => {
                        if let Some(receipt) = self.confirm(keyspace, &read, seen, deadline).await? {
                            return Ok(Some(CommandResults { replies, receipt: Some(receipt) }));
                        }
                        continue;
                    }
                    read => {
                        return Ok(Some(CommandResults { replies, receipt: read.map(|read| read.receipt) }));
                    }
                }
            }
            let granted = self.grant_all(keyspace, &changes, seen, deadline).await?;
            let committed = self.commit(keyspace, &changes, &granted, seen, deadline).await;
            match committed {
                Ok(Some(receipt)) => {
                    self.revoke(keyspace, freed(&changes));
                    return Ok(Some(CommandResults { replies, receipt: Some(receipt) }));
                }
                Ok(None) => self.revoke(keyspace, granted),
                Err(problem) => {
                    // If the change may have been applied, a key may be bound to the leases, so they are kept.
                    if problem.retry_safe() {
                        self.revoke(keyspace, granted);
                    }
                    return Err(problem);
                }
            }
        }
        Err(contended())
    }

    /// Reads the keys for a view.
    async fn view(
        &self,
        keyspace: &str,
        keys: &[KeyRead],
        asks_times: bool,
        seen: &SessionToken,
        deadline: Instant,
    ) -> Result<(View, Option<Read>), Problem> {
        let seed = fastrand::u64(..);
        loop {
            let now_ms = self.now_ms();
            let mut view = View::new(now_ms, seed);
            if keys.is_empty() {
                return Ok((view, None));
            }
            let mut read = self.read(keyspace, keys, seen, deadline).await?;
            let mut gone = false;
            for (KeyRead { key, .. }, row) in keys.iter().zip(std::mem::take(&mut read.rows)) {
                read.revisions.push((key.clone(), row.as_ref().map_or(0, |row| row.mod_revision)));
                let lease = row.as_ref().and_then(|row| row.lease).filter(|_| asks_times);
                let left_ms = match lease {
                    Some(lease) => self.time_left(keyspace, key, lease, now_ms, seen, deadline).await?,
                    None => None,
                };
                gone |= lease.is_some() && left_ms.is_none();
                view.read(key.clone(), row, left_ms);
            }
            // If a lease has ended since, its key was deleted with it, or has another lease now.
            if !gone {
                return Ok((view, Some(read)));
            }
        }
    }

    /// Reads keys with one query, or with several if one response is too small.
    pub(super) async fn read(
        &self,
        keyspace: &str,
        keys: &[KeyRead],
        seen: &SessionToken,
        deadline: Instant,
    ) -> Result<Read, Problem> {
        let (mut rows, mut bytes, mut parts, mut last) = (Vec::with_capacity(keys.len()), 0, 0, None);
        let mut left: Vec<&[KeyRead]> = keys.chunks(QUESTION_KEYS_MAX).rev().collect();
        while let Some(part) = left.pop() {
            let reply = self.ask(keyspace, Op::Query(reading(part)), seen, deadline).await?;
            let ReplyBody::Answer(answer) = reply.body else { return Err(unexpected()) };
            let too_much = matches!(
                &answer,
                QueryAnswer::Txn(TxnOutcome::Refused { refusal: TxnRefusal::TooManyBytes, .. })
            );
            if too_much && part.len() > 1 {
                let (first, second) = part.split_at(part.len() / 2);
                left.extend([second, first]);
                continue;
            }
            let found = read_rows(answer)?;
            bytes += found.iter().flatten().map(|row| row.value.len()).sum::<usize>();
            check_bytes(bytes)?;
            rows.extend(found);
            (parts, last) = (parts + 1, Some(reply.receipt));
        }
        Ok(Read { rows, parts, receipt: last.ok_or_else(unexpected)?, revisions: Vec::new() })
    }

    /// Checks that the results of several queries were all valid at one moment.
    async fn confirm(
        &self,
        keyspace: &str,
        read: &Read,
        seen: &SessionToken,
        deadline: Instant,
    ) -> Result<Option<Receipt>, Problem> {
        let query = unchanged(read.revisions.iter().cloned());
        let reply = self.ask(keyspace, Op::Query(query), seen, deadline).await?;
        match reply.body {
            ReplyBody::Answer(QueryAnswer::Txn(TxnOutcome::Done { succeeded, .. })) => {
                Ok(succeeded.then_some(reply.receipt))
            }
            _ => Err(unexpected()),
        }
    }

    /// Commits changes; `None` if one of the keys has changed since it was read.
    async fn commit(
        &self,
        keyspace: &str,
        changes: &Changes,
        granted: &[LeaseId],
        seen: &SessionToken,
        deadline: Instant,
    ) -> Result<Option<Receipt>, Problem> {
        let op = Op::Command(changes.command(granted));
        let reply = self.ask_with_room(keyspace, op, seen, deadline, changes.bytes()).await?;
        match reply.body {
            ReplyBody::Accepted | ReplyBody::Outcome(Outcome::Put { .. }) => Ok(Some(reply.receipt)),
            ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { succeeded, .. })) => {
                Ok(succeeded.then_some(reply.receipt))
            }
            // A lease that a key should have kept has ended, and deleted its key.
            ReplyBody::Outcome(outcome) => match refused(&outcome) {
                Some(problem) if problem.code == ErrorCode::LeaseNotFound => Ok(None),
                Some(problem) => Err(problem),
                None => Err(unexpected()),
            },
            _ => Err(unexpected()),
        }
    }
}

/// Whether one transaction of these commands depends on a key that none of their changes depends on. Run one by one,
/// they have no conflict on that key.
fn has_needless_condition(asked: &[ParsedCommand]) -> bool {
    let keys = |wanted: fn(&ParsedCommand) -> bool| {
        asked
            .iter()
            .filter(move |asked| wanted(asked))
            .flat_map(|asked| asked.command.keys_of(&asked.arguments))
    };
    asked.len() > 1
        && keys(|asked| !asked.command.writes)
            .any(|key| keys(ParsedCommand::decides).all(|other| other != key))
}

/// Runs commands on the keys that were read, and returns their replies. Nothing is committed yet.
pub(super) fn run_on(view: &mut View, asked: &[ParsedCommand]) -> Result<Vec<Reply>, Problem> {
    let (mut replies, mut bytes) = (Vec::with_capacity(asked.len()), 0);
    for asked in asked {
        let reply = (asked.run)(view, &asked.arguments).unwrap_or_else(Reply::from);
        bytes += reply.bytes();
        if bytes > REPLIES_BYTES_MAX {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("the reply would have more than {REPLIES_BYTES_MAX} bytes"),
                "request fewer values in one command or transaction",
            ));
        }
        replies.push(reply);
    }
    Ok(replies)
}

/// Checks the size of the values that a command has read.
pub(super) fn check_bytes(bytes: usize) -> Result<(), Problem> {
    if bytes > READ_BYTES_MAX {
        return Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("the values that the command reads have more than {READ_BYTES_MAX} bytes"),
            "split the keys over several commands",
        ));
    }
    Ok(())
}

/// Whether an error may be caused by a single command, or by the number of commands. Commands with a retry time are
/// not run separately, since that would be an immediate retry.
fn concerns_one(problem: &Problem) -> bool {
    let of_one = [
        ErrorCode::InvalidArgument,
        ErrorCode::QuotaExceeded,
        ErrorCode::Overloaded,
        ErrorCode::PermissionDenied,
    ];
    problem.retry_safe() && problem.retry_after_ms.is_none() && of_one.contains(&problem.code)
}

/// The same error for all commands.
pub(super) fn failed(asked: &[ParsedCommand], problem: &Problem) -> CommandResults {
    let reply = Reply::from(Failure::from(problem));
    CommandResults { replies: vec![reply; asked.len()], receipt: None }
}

/// Error for commands whose keys were changed by other clients in every attempt.
pub(super) fn contended() -> Problem {
    Problem::not_applied(
        ErrorCode::Conflict,
        "other clients repeatedly changed the same keys",
        "retry; change each key less often if the error persists",
    )
}
