//! `MULTI`, `EXEC` and `WATCH`: queued commands that run together, and the keys that must not have changed by then.
//! Messages that are published among them are sent after the other commands are committed.

use std::{collections::BTreeMap, mem};

use bytes::Bytes;
use node::Options;
use redis::{AbsentKeys, Answer, Failure, KEYS_MAX, KeyRead, ParsedCommand, Protocol, Reply, can_exist};
use tokio::time::Instant;
use types::{Problem, SessionToken, limits::PROGRAM_BYTES_MAX};

use super::{
    RedisApi,
    api::{KeyspaceSession, TIME_LIMIT},
    batch::{Batch, BatchLimits, CommandResults},
};

/// Maximum number and size of queued commands.
const QUEUED_MAX: usize = KEYS_MAX;
const QUEUED_BYTES_MAX: usize = PROGRAM_BYTES_MAX;
/// Maximum number of watched keys.
const WATCHED_MAX: usize = 16_384;

const WITHOUT_LEADER: &str = "EXECABORT quorate: nothing was carried out: a leaderless keyspace does not support \
     transactions, since another node may change the same keys at the same time; send the commands without MULTI, or \
     use a keyspace with replication = raft";

/// The keys that a connection watches.
#[derive(Debug, Default)]
pub(super) struct WatchedKeys {
    /// The revision of each key, 0 for keys that did not exist.
    pub(super) revisions: BTreeMap<Bytes, u64>,
    pub(super) absent: Vec<AbsentKeys>,
}

impl WatchedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.revisions.is_empty()
    }
}

/// State of a connection's next transaction.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    queue: Option<Queue>,
    /// The keyspace of the watched keys.
    watched_in: String,
    watched: WatchedKeys,
    pub(super) plan: Plan,
}

/// The settings that the queued commands will have.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The database of the last `SELECT`.
    pub(super) selected: Option<u32>,
    /// The database of the commands on keys.
    pub(super) database: Option<u32>,
    /// Whether `AUTH` or `HELLO` changes the connection.
    pub(super) logs_in: bool,
    /// Whether `FUNCTION` may change the libraries.
    pub(super) has_function_command: bool,
}

#[derive(Debug, Default)]
struct Queue {
    batch: Batch,
    broken: bool,
}

impl Transaction {
    /// Whether commands are queued until `EXEC`.
    pub(super) fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    /// One of the watched or queued keys.
    pub(super) fn any_key(&self) -> Option<&Bytes> {
        let queued = self.queue.iter().flat_map(|queue| queue.batch.commands().iter().rev());
        let queued = queued.filter(|parsed| parsed.command.in_program().is_some());
        self.watched.revisions.keys().chain(queued.flat_map(ParsedCommand::keys)).find(|key| can_exist(key))
    }

    /// `MULTI`.
    pub(super) fn open(&mut self) -> Answer {
        if self.is_open() {
            return Err(Failure::known("ERR MULTI calls can not be nested"));
        }
        self.queue = Some(Queue::default());
        Ok(Reply::OK)
    }

    /// Queues a command. An error makes the whole transaction fail.
    pub(super) fn push(&mut self, parsed: Result<ParsedCommand, Failure>) -> Reply {
        let Some(queue) = &mut self.queue else { return Failure::known("ERR EXEC without MULTI").into() };
        let parsed = parsed.and_then(|parsed| {
let limits = BatchLimits { commands: QUEUED_MAX, keys: usize::MAX, bytes: QUEUED_BYTES_MAX };
let fits = queue.batch.has_room(&parsed, &limits);
            let too_large = || {
                Failure::new(format!(
                    "ERR quorate: the transaction is too large: at most {QUEUED_MAX} commands, and {QUEUED_BYTES_MAX} bytes of \
                     arguments and scripts"
                ))
            };
            if fits { Ok(parsed) } else { Err(too_large()) }
        });
        match parsed {
            Ok(parsed) => {
                queue.batch.push(parsed);
                Reply::Simple("QUEUED")
            }
            Err(failure) => {
                (queue.broken, queue.batch) = (true, Batch::default());
                failure.into()
            }
        }
    }

    /// `DISCARD`.
    pub(super) fn discard(&mut self) -> Answer {
        if !self.is_open() {
            return Err(Failure::known("ERR DISCARD without MULTI"));
        }
        *self = Transaction::default();
        Ok(Reply::OK)
    }

    /// `UNWATCH`.
    pub(super) fn unwatch(&mut self) -> Answer {
        self.watched = WatchedKeys::default();
        Ok(Reply::OK)
    }

    /// `WATCH key ...`: watches keys from now on.
    pub(super) async fn watch(
        &mut self,
        api: &RedisApi,
        keyspace: &str,
        keys: &[Bytes],
        session: &SessionToken,
    ) -> Answer {
        if self.is_open() {
            return Err(Failure::known("ERR WATCH inside MULTI is not allowed"));
        }
        if !self.watched.is_empty() && self.watched_in != keyspace {
            return Err(Failure::known(
                "ERR quorate: keys of another database are already watched; UNWATCH them first",
            ));
        }
        if api.leaderless_contract(keyspace).is_some() {
            return Err(Failure::known(WITHOUT_LEADER));
        }
        if self.watched.revisions.len() + keys.len() > WATCHED_MAX {
            return Err(Failure::new(format!("ERR quorate: at most {WATCHED_MAX} keys can be watched")));
        }
        let keys = Vec::from_iter(keys.iter().filter(|key| can_exist(key)).cloned());
        if keys.is_empty() {
            return Ok(Reply::OK);
        }
        let wanted: Vec<KeyRead> =
            keys.iter().map(|key| KeyRead { key: key.clone(), value: false }).collect();
        let options = Options { session: session.clone(), ..Options::default() };
        let read = api.read(keyspace, &wanted, options, Instant::now() + TIME_LIMIT).await;
        let read = read.map_err(|problem| Failure::from(&problem))?;
        self.watched_in = keyspace.to_owned();
        let mut missing = Vec::new();
        for (key, row) in keys.iter().zip(read.rows) {
            // A key that is already watched keeps its first revision.
            self.watched.revisions.entry(key.clone()).or_insert_with(|| {
                missing.extend(row.is_none().then(|| key.clone()));
                row.map_or(0, |row| row.mod_revision)
            });
        }
        if let Some(revision) = read.receipt.revision.filter(|_| !missing.is_empty()) {
            let indexes = read.receipt.session.iter().map(|(group, index)| (group.0, index)).collect();
            self.watched.absent.push(AbsentKeys { keys: missing, revision, indexes });
        }
        Ok(Reply::OK)
    }

    pub(super) fn has_watches(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Ends the transaction for `EXEC`, and returns it with its commands.
    pub(super) fn close(&mut self) -> Result<(Transaction, Batch), Failure> {
        let mut closed = mem::take(self);
        let queue = closed.queue.take().ok_or(Failure::known("ERR EXEC without MULTI"))?;
        if queue.broken {
            return Err(Failure::known("EXECABORT Transaction discarded because of previous errors."));
        }
        Ok((closed, queue.batch))
    }

    /// Runs all of these commands, or none. `None`: a watched key has changed.
    pub(super) async fn commit(
        &self,
        api: &RedisApi,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
    ) -> Result<Option<CommandResults>, Failure> {
        let keyspace = session.keyspace;
        if self.has_watches() && self.watched_in != keyspace {
            let why = "EXECABORT quorate: the watched keys are in another database, and a transaction can use only one database";
            return Err(Failure::known(why));
        }
        if api.leaderless_contract(keyspace).is_some() {
            return Err(Failure::known(WITHOUT_LEADER));
        }
        check_queued(api, keyspace, commands).await.map_err(|problem| Failure::from(&problem))?;
        if commands.iter().any(ParsedCommand::is_publish) {
            api.gateway().check_memory().map_err(|problem| Failure::from(&problem))?;
        }
        let done = match api.open_database(keyspace, commands).await {
            Ok(None) => api.run_atomically(session, protocol, commands, &self.watched).await,
            answered => answered,
        };
        done.map_err(|problem| Failure::from(&problem))
    }
}

/// Checks the permissions of queued commands again, since they may have changed before `EXEC`.
async fn check_queued(api: &RedisApi, keyspace: &str, queued: &[ParsedCommand]) -> Result<(), Problem> {
    let may_use_all_keys = api.may_use_all_keys(keyspace);
    for parsed in queued {
        if parsed.is_publish() {
            api.check(&parsed.needs(keyspace)).await?;
            api.charge(&parsed.arguments).await?;
        } else if !may_use_all_keys {
            api.permit(&parsed.needs(keyspace)).await?;
        }
    }
    Ok(())
}
