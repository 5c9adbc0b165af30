//! Turns for commands that read and then change the same keys. Without turns, concurrent commands of this node
//! would each find that the keys had changed, and run again. The connection whose turn it is also runs all other
//! waiting commands of its login for that key, in one transaction. So a key that many clients change needs no more
//! commits than a key that few change. Commands of other logins wait for their own turn, since a request has the
//! permissions, limits and audit records of one caller. Other nodes are not involved; their changes are noticed at the
//! commit.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use gateway::Caller;
use tokio::{
    sync::{self, oneshot},
    time::{Instant, timeout_at},
};
use types::SessionToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Turns, contended};
use crate::{
    Door,
    batch::{CommandResults, ParsedCommand, failed},
    door::{TIME_LIMIT, stopped},
};

/// Maximum number and size of the commands in one turn. They all name one key, so they are within the limits of a
/// transaction.
const TURN_COMMANDS_MAX: usize = 256;
const TURN_BYTES_MAX: usize = 512 * 1024;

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
    asked: Vec<ParsedCommand>,
    seen: SessionToken,
    done: oneshot::Sender<CommandResults>,
}

impl Place {
    fn waiting(&self) -> MutexGuard<'_, VecDeque<QueuedCommands>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the oldest waiting commands of a login and keyspace that fit into one turn; at least one, if there is any.
    fn next(&self, caller: &Caller, keyspace: &str) -> Vec<QueuedCommands> {
        let (mut taken, mut left) = (Vec::new(), VecDeque::new());
        let (mut commands, mut bytes, mut full) = (0, 0, false);
        let mut all = self.waiting();
        for one in all.drain(..) {
            let (more, more_bytes) =
                (one.asked.len(), one.asked.iter().map(ParsedCommand::bytes).sum::<usize>());
            let fits = commands + more <= TURN_COMMANDS_MAX && bytes + more_bytes <= TURN_BYTES_MAX;
            let is_own = one.keyspace == keyspace && one.caller.is_same_login(caller);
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

/// The key of commands that all name the same one.
fn only_key(asked: &[ParsedCommand]) -> Option<&Bytes> {
    let mut keys = asked.iter().flat_map(ParsedCommand::keys);
    keys.next().filter(|first| keys.all(|key| key == *first))
}

impl Door {
    /// Runs commands that change one key in that key's turn, together with other waiting commands.
    ///
    /// `None`: the commands name several keys, or none.
    pub(super) async fn run_in_turn(
        &self,
        keyspace: &str,
        asked: &[ParsedCommand],
        seen: &SessionToken,
    ) -> Option<CommandResults> {
        let key = only_key(asked)?;
        let visit = self.places().visit(keyspace, [key].into_iter());
        let (place, ticket) = (&visit.places[0].1, self.places().tickets.fetch_add(1, Ordering::Relaxed));
        let (done, mut receiver) = oneshot::channel();
        let (own, own_seen) = (asked.to_vec(), seen.clone());
        place.waiting().push_back(QueuedCommands {
            ticket,
            caller: self.caller().clone(),
            keyspace: keyspace.to_owned(),
            asked: own,
            seen: own_seen,
            done,
        });
        let Ok(_turn) = timeout_at(Instant::now() + TIME_LIMIT, place.turn.lock()).await else {
            let is_left = {
                let mut waiting = place.waiting();
                let before = waiting.len();
                waiting.retain(|one| one.ticket != ticket);
                waiting.len() < before
            };
            if is_left {
                return Some(failed(asked, &contended()));
            }
            // Commands that another task has taken are running, with their own time limit.
            return Some(receiver.await.unwrap_or_else(|_| failed(asked, &stopped())));
        };
        loop {
            match receiver.try_recv() {
                Ok(done) => return Some(done),
                Err(oneshot::error::TryRecvError::Closed) => return Some(failed(asked, &stopped())),
                Err(oneshot::error::TryRecvError::Empty) => {}
            }
            self.take_turn(keyspace, place.next(self.caller(), keyspace)).await;
        }
    }

    /// Runs commands of several clients together, and reports the outcome to each.
    async fn take_turn(&self, keyspace: &str, all: Vec<QueuedCommands>) {
        let mut seen = SessionToken::default();
        for one in &all {
            seen.join(&one.seen);
        }
        let asked: Vec<ParsedCommand> = all.iter().flat_map(|one| one.asked.iter().cloned()).collect();
        let CommandResults { mut replies, receipt } =
            self.run_now(keyspace, &asked, &seen, Turns::Held).await;
        for one in all {
            let own = replies.drain(..one.asked.len().min(replies.len())).collect();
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
