//! `MULTI`, `EXEC` and `WATCH`: queued commands that run together, and the keys that must not have changed by then.
//! Messages that are published among them are sent after the other commands are committed.

use std::{collections::BTreeMap, mem};

use bytes::Bytes;
use redis::{Answer, Failure, KEYS_MAX, KeyRead, Kind, Reply, ServerCommand};
use tokio::time::Instant;
use types::{Problem, Receipt, SessionToken, limits::TXN_BYTES_MAX};

use super::{
    Door,
    door::TIME_LIMIT,
    run::{ParsedCommand, TRIES_MAX, Turns},
};

/// Maximum number and size of queued commands: the limits of one transaction of the keyspace.
const QUEUED_MAX: usize = KEYS_MAX;
const QUEUED_BYTES_MAX: usize = TXN_BYTES_MAX;
/// Maximum number of watched keys.
const WATCHED_MAX: usize = 16_384;

const WITHOUT_LEADER: &str = "EXECABORT quorate: nothing was carried out: a leaderless keyspace does not support \
     transactions, since another node may change the same keys at the same time; send the commands without MULTI, or \
     use a keyspace with replication = raft";

/// Watched keys with their revisions, 0 for keys that did not exist.
pub(super) type WatchedKeys = BTreeMap<Bytes, u64>;

/// State of a connection's next transaction.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    queue: Option<Queue>,
    /// The keyspace of the watched keys.
    watched_in: String,
    watched: WatchedKeys,
}

#[derive(Debug, Default)]
struct Queue {
    asked: Vec<ParsedCommand>,
    bytes: usize,
    broken: bool,
}

impl Transaction {
    /// Whether commands are queued until `EXEC`.
    pub(super) fn is_open(&self) -> bool {
        self.queue.is_some()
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
    pub(super) fn push(&mut self, asked: Result<ParsedCommand, Failure>) -> Reply {
        let Some(queue) = &mut self.queue else { return Failure::known("ERR EXEC without MULTI").into() };
        let asked = asked.and_then(|asked| {
            queue.bytes += asked.arguments.iter().map(Bytes::len).sum::<usize>();
            let fits = queue.asked.len() < QUEUED_MAX && queue.bytes <= QUEUED_BYTES_MAX;
            let too_large = || {
                Failure::new(format!(
                    "ERR quorate: the transaction is too large: at most {QUEUED_MAX} commands, and {QUEUED_BYTES_MAX} bytes of \
                     arguments"
                ))
            };
            if fits { Ok(asked) } else { Err(too_large()) }
        });
        match asked {
            Ok(asked) => {
                queue.asked.push(asked);
                Reply::Simple("QUEUED")
            }
            Err(failure) => {
                (queue.broken, queue.asked) = (true, Vec::new());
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
        self.watched.clear();
        Ok(Reply::OK)
    }

    /// `WATCH key ...`: watches keys from now on.
    pub(super) async fn watch(
        &mut self,
        door: &Door,
        keyspace: &str,
        keys: &[Bytes],
        seen: &SessionToken,
    ) -> Answer {
        if self.is_open() {
            return Err(Failure::known("ERR WATCH inside MULTI is not allowed"));
        }
        if !self.watched.is_empty() && self.watched_in != keyspace {
            return Err(Failure::known(
                "ERR quorate: keys of another database are already watched; UNWATCH them first",
            ));
        }
        if door.leaderless_contract(keyspace).is_some() {
            return Err(Failure::known(WITHOUT_LEADER));
        }
        if self.watched.len() + keys.len() > WATCHED_MAX {
            return Err(Failure::new(format!("ERR quorate: at most {WATCHED_MAX} keys can be watched")));
        }
        let wanted: Vec<KeyRead> =
            keys.iter().map(|key| KeyRead { key: key.clone(), value: false }).collect();
        let read = door.read(keyspace, &wanted, seen, Instant::now() + TIME_LIMIT).await;
        let read = read.map_err(|problem| Failure::from(&problem))?;
        self.watched_in = keyspace.to_owned();
        for (key, row) in keys.iter().zip(read.rows) {
            // A key that is already watched keeps its first revision.
            self.watched.entry(key.clone()).or_insert(row.map_or(0, |row| row.mod_revision));
        }
        Ok(Reply::OK)
    }

    /// `EXEC`: runs all queued commands, or none.
    pub(super) async fn exec(
        &mut self,
        door: &Door,
        keyspace: &str,
        seen: &SessionToken,
    ) -> (Answer, Option<Receipt>) {
        let Transaction { queue, watched_in, watched } = mem::take(self);
        let Some(queue) = queue else { return (Err(Failure::known("ERR EXEC without MULTI")), None) };
        if queue.broken {
            let why = "EXECABORT Transaction discarded because of previous errors.";
            return (Err(Failure::known(why)), None);
        }
        if !watched.is_empty() && watched_in != keyspace {
            let why = "EXECABORT quorate: the watched keys are in another database, and a transaction can use only one database";
            return (Err(Failure::known(why)), None);
        }
        if door.leaderless_contract(keyspace).is_some() {
            return (Err(Failure::known(WITHOUT_LEADER)), None);
        }
        if let Err(problem) = check_queued(door, keyspace, &queue.asked).await {
            return (Err(Failure::from(&problem)), None);
        }
        if queue.asked.iter().any(publishes)
            && let Err(problem) = door.gateway().check_memory()
        {
            return (Err(Failure::from(&problem)), None);
        }
        match door.run_together(keyspace, &queue.asked, &watched, seen, Turns::Wanted, TRIES_MAX).await {
            Ok(Some(mut done)) => {
                for (asked, reply) in
                    queue.asked.iter().zip(&mut done.replies).filter(|(asked, _)| publishes(asked))
                {
                    let [_, channel, message] = &asked.arguments[..] else { unreachable!("it was counted") };
                    *reply = door.channels().publish(channel, message).unwrap_or_else(Reply::from);
                }
                (Ok(Reply::Array(done.replies)), done.receipt)
            }
            Ok(None) => (Ok(Reply::NullArray), None),
            Err(problem) => (Err(Failure::from(&problem)), None),
        }
    }
}

/// Whether a queued command is `PUBLISH`.
pub(super) fn publishes(asked: &ParsedCommand) -> bool {
    matches!(asked.command.kind, Kind::Server(ServerCommand::Publish))
}

/// Checks the permissions of queued commands again, since they may have changed before `EXEC`.
async fn check_queued(door: &Door, keyspace: &str, queued: &[ParsedCommand]) -> Result<(), Problem> {
    let may_use_all_keys = door.may_use_all_keys(keyspace);
    for asked in queued {
        if publishes(asked) {
            door.check(&asked.needs(keyspace)).await?;
            door.charge(&asked.arguments).await?;
        } else if !may_use_all_keys {
            door.permit(&asked.needs(keyspace)).await?;
        }
    }
    Ok(())
}
