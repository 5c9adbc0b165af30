//! Turns for commands that read and then change the same keys.
//!
//! The connection whose turn it is also runs all other waiting commands of its login for that key, as one pipeline. A
//! key that many clients change thus needs no more log entries than a key that few change, which matters most for a
//! collection that each entry rewrites. Commands of other logins wait for their own turn, since a request has the
//! permissions, limits and audit records of one caller.
//!
//! Turns also keep the optimistic transactions of one node from conflicting with each other.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use gateway::Caller;
use redis::{ParsedCommand, Protocol};
use tokio::{
    sync::{self, oneshot},
    time::timeout,
};
use types::{ErrorCode, Problem, SessionToken};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    RedisApi,
    api::{KeyspaceSession, stopped},
    batch::{CommandResults, failed},
    programs::LONG_TIME_LIMIT,
};

/// Maximum number and size of the commands in one turn. They all name one key, so they are within the limits of a
/// transaction.
const TURN_COMMANDS_MAX: usize = 256;
const TURN_BYTES_MAX: usize = 512 * 1024;

/// Whether commands already hold the turns of their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turns {
    /// An optimistic transaction must still acquire the turns.
    Wanted,
    /// The commands hold the turns.
    Held,
}

/// Table of the per-key locks (places), by the hash of keyspace and key. A place exists only while a task refers to it.
#[derive(Debug, Default)]
pub(crate) struct Places {
    places: Mutex<BTreeMap<u64, Arc<Place>>>,
    tickets: AtomicU64,
}

/// A task's references to places, with the turns that it holds. Dropping it passes the turns to the next waiting tasks.
#[derive(Debug)]
pub(super) struct Visit<'a> {
    all: &'a Places,
    places: Vec<(u64, Arc<Place>)>,
    turns: Vec<sync::OwnedMutexGuard<()>>,
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        self.turns.clear();
        let mut all = self.all.lock();
        for (hash, place) in self.places.drain(..) {
            // The only other reference is the table's. References are made and dropped only under the table's lock.
            if Arc::strong_count(&place) == 2 {
                all.remove(&hash);
            }
        }
    }
}

#[derive(Debug, Default)]
struct Place {
    turn: Arc<sync::Mutex<()>>,
    waiting: Mutex<VecDeque<QueuedCommands>>,
}

/// Commands that wait for their turn. The task that runs them reports their outcome.
#[derive(Debug)]
struct QueuedCommands {
    ticket: u64,
    caller: Caller,
    keyspace: String,
    protocol: Protocol,
    commands: Vec<ParsedCommand>,
    session: SessionToken,
    done: oneshot::Sender<CommandResults>,
}

impl Place {
    fn waiting(&self) -> MutexGuard<'_, VecDeque<QueuedCommands>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the oldest waiting commands of a login, keyspace and protocol that fit into one turn; at least one, if there
    /// is any.
    fn next(&self, caller: &Caller, keyspace: &str, protocol: Protocol) -> Vec<QueuedCommands> {
        let (mut taken, mut left) = (Vec::new(), VecDeque::new());
        let (mut commands, mut bytes, mut full) = (0, 0, false);
        let mut all = self.waiting();
        for one in all.drain(..) {
            let (more, more_bytes) =
                (one.commands.len(), one.commands.iter().map(ParsedCommand::bytes).sum::<usize>());
            let fits = commands + more <= TURN_COMMANDS_MAX && bytes + more_bytes <= TURN_BYTES_MAX;
            let is_own =
                one.keyspace == keyspace && one.protocol == protocol && one.caller.is_same_login(caller);
            full |= is_own && !fits && !taken.is_empty();
            if !is_own || full {
                left.push_back(one);
            } else {
                (commands, bytes) = (commands + more, bytes + more_bytes);
                taken.push(one);
            }
        }
        *all = left;
        taken
    }
}

impl Places {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Place>>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The places of keys, without duplicates. The order is the same for all tasks, which prevents deadlocks.
    fn visit<'a>(&self, keyspace: &str, keys: impl Iterator<Item = &'a Bytes>) -> Visit<'_> {
        let of_keyspace = xxh3_64_with_seed(keyspace.as_bytes(), 0);
        let mut hashes: Vec<u64> = keys.map(|key| xxh3_64_with_seed(key, of_keyspace)).collect();
        hashes.sort_unstable();
        hashes.dedup();
        let mut all = self.lock();
        let places = hashes.into_iter().map(|hash| (hash, all.entry(hash).or_default().clone())).collect();
        Visit { all: self, places, turns: Vec::new() }
    }

    /// Waits for the turns of all these keys.
    pub(super) async fn enter<'a>(&self, keyspace: &str, keys: impl Iterator<Item = &'a Bytes>) -> Visit<'_> {
        let mut visit = self.visit(keyspace, keys);
        for (_, place) in &visit.places {
            visit.turns.push(place.turn.clone().lock_owned().await);
        }
        visit
    }
}

/// The key in whose turn these commands run: they name no other key, and one of them reads and changes it.
///
/// Commands on lists and streams take no turn, since they never rewrite a collection and would only be delayed.
pub(super) fn key_of_turn(commands: &[ParsedCommand]) -> Option<&Bytes> {
    if !commands.iter().any(ParsedCommand::decides) || commands.iter().any(ParsedCommand::needs_program) {
        return None;
    }
    let mut keys = commands.iter().flat_map(ParsedCommand::keys);
    keys.next().filter(|first| keys.all(|key| key == *first))
}

/// Error for commands that did not get their turn in time.
pub(super) fn missed_turn() -> Problem {
    Problem::not_applied(
        ErrorCode::DeadlineExceeded,
        "earlier commands on the same key did not end in time",
        "retry; see `quorate status` if the error persists",
    )
}

impl RedisApi {
    /// Runs commands in the [turn of their key](key_of_turn), together with other waiting commands.
    pub(super) async fn run_in_turn(
        &self,
        KeyspaceSession { keyspace, token: session }: KeyspaceSession<'_>,
        protocol: Protocol,
        key: &Bytes,
        commands: &[ParsedCommand],
    ) -> CommandResults {
        let visit = self.places().visit(keyspace, [key].into_iter());
        let place = &visit.places[0].1;
        // A connection that waits is first in line for the lock, so a free lock means that no commands wait.
        if let Ok(_turn) = place.turn.try_lock() {
            return self
                .run_now(KeyspaceSession { keyspace, token: session }, protocol, commands, Turns::Held)
                .await;
        }
        let (ticket, (done, mut receiver)) =
            (self.places().tickets.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        place.waiting().push_back(QueuedCommands {
            ticket,
            caller: self.caller().clone(),
            keyspace: keyspace.to_owned(),
            protocol,
            commands: commands.to_vec(),
            session: session.clone(),
            done,
        });
        let turn = tokio::select! {
            biased;
            done = &mut receiver => return done.unwrap_or_else(|_| failed(commands, &stopped())),
            turn = timeout(LONG_TIME_LIMIT, place.turn.lock()) => turn,
        };
        let Ok(_turn) = turn else {
            let is_left = {
                let mut waiting = place.waiting();
                let before = waiting.len();
                waiting.retain(|one| one.ticket != ticket);
                waiting.len() < before
            };
            if is_left {
                return failed(commands, &missed_turn());
            }
            // Commands that another task has taken are running, with their own time limit.
            return receiver.await.unwrap_or_else(|_| failed(commands, &stopped()));
        };
        loop {
            match receiver.try_recv() {
                Ok(done) => return done,
                Err(oneshot::error::TryRecvError::Closed) => return failed(commands, &stopped()),
                Err(oneshot::error::TryRecvError::Empty) => {}
            }
            Box::pin(self.take_turn(keyspace, protocol, place.next(self.caller(), keyspace, protocol))).await;
        }
    }

    /// Runs commands of several clients together, and reports the outcome to each.
    async fn take_turn(&self, keyspace: &str, protocol: Protocol, all: Vec<QueuedCommands>) {
        let mut session = SessionToken::default();
        for one in &all {
            session.join(&one.session);
        }
        let commands: Vec<ParsedCommand> = all.iter().flat_map(|one| one.commands.iter().cloned()).collect();
        let session = KeyspaceSession { keyspace, token: &session };
        let CommandResults { mut replies, receipt } =
            self.run_now(session, protocol, &commands, Turns::Held).await;
        for one in all {
            let own = replies.drain(..one.commands.len().min(replies.len())).collect();
            // A client that no longer waits needs no reply.
            let _ = one.done.send(CommandResults { replies: own, receipt: receipt.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_commands_on_the_same_key_wait_and_no_place_is_left_behind() {
        let places = Places::default();
        let keys: Vec<Bytes> = (0..10_000).map(|key| key.to_string().into()).collect();
        let enter = |keyspace, keys: &[Bytes]| places.enter(keyspace, keys.iter()).now_or_never();
        let first = enter("a", &keys[..5_000]).unwrap();
        assert!(enter("a", &keys[4_999..]).is_none());
        assert!(enter("a", &keys[4_999..]).is_none(), "a task that gave up does not end another's turn");
        assert!(enter("a", &keys[5_000..]).is_some());
        assert!(enter("b", &keys).is_some());
        drop(first);
        assert!(enter("a", &keys).is_some());
        assert!(places.lock().is_empty());
    }
}
