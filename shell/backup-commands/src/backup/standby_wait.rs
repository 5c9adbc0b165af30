//! The limits of a paused keyspace's wait for the standby side, which must store the new shards before the switch.
//!
//! Guarantee: no keyspace is paused for a wait that a node knows to be hopeless, and every wait ends.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

pub use backups::plan::STANDBY_NEXT_STEP as NEXT_STEP;
use cli_support::{
    client::Call,
    failure::{Exit, Failure},
};
use quorate::Client;
use tokio::{sync::Mutex, time::sleep};

/// Interval at which a node is asked for an obstacle during the pause.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Time for which an obstacle must last before the restore is cancelled. A restart of the standby nodes takes less.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
/// Least limit of a wait without a known obstacle, as behind a link that fails for only some nodes.
const WAIT_MIN: Duration = Duration::from_secs(5 * 60);
/// Ratio of that limit to the time of the copy, since the link between the regions may be much slower.
const WAIT_PER_COPY: u32 = 10;

/// The waits of one command. Clones share them.
#[derive(Clone)]
pub struct StandbyWait {
    begun: Instant,
    /// The keyspaces whose restores were cancelled, each with its obstacle. It is locked during a cancellation.
    given_up: Arc<Mutex<BTreeMap<String, String>>>,
}

impl StandbyWait {
    pub fn new() -> StandbyWait {
        StandbyWait { begun: Instant::now(), given_up: Arc::default() }
    }

    /// The limit of a wait that begins now, after the copy.
    pub fn limit(&self) -> Duration {
        WAIT_MIN.max(WAIT_PER_COPY * self.begun.elapsed())
    }

    /// Cancels a restore once an obstacle has lasted for [`GIVE_UP_AFTER`].
    pub async fn watch(&self, client: &Client, name: &str, number: u64, is_running: impl Fn() -> bool) {
        let mut since = None;
        while is_running() {
            // Without a response, the cluster could not cancel the restore either.
            match obstacle(client, name).await.ok().flatten() {
                Some(obstacle) if since.get_or_insert_with(Instant::now).elapsed() >= GIVE_UP_AFTER => {
                    let mut given_up = self.given_up.lock().await;
                    let cancelled = client.keyspace(name).cancel_reshard(Some(number)).send().await;
                    if cancelled.is_ok_and(|response| response.cancelled) {
                        given_up.insert(name.to_owned(), obstacle);
                        return;
                    }
                }
                Some(_) => {}
                None => since = None,
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// The keyspaces whose restores [`StandbyWait::watch`] has cancelled, each with its obstacle.
    pub async fn given_up(&self) -> BTreeMap<String, String> {
        self.given_up.lock().await.clone()
    }
}

async fn obstacle(client: &Client, name: &str) -> Result<Option<String>, Failure> {
    Ok(client.keyspace(name).reshard_state().send().await?.into_result().standby_obstacle)
}

/// Fails if the standby side cannot store the hidden shards of a keyspace.
pub async fn check(client: &Client, name: &str) -> Result<(), Failure> {
    obstacle(client, name).await?.map_or(Ok(()), |obstacle| Err(hopeless(name, &obstacle)))
}

/// The failure for a known obstacle.
pub fn hopeless(name: &str, obstacle: &str) -> Failure {
    let message = format!("the standby side cannot store the new shards of keyspace {name}: {obstacle}");
    Failure { code: Some("UNAVAILABLE".to_owned()), ..Failure::new(Exit::Unavailable, message) }
        .next(NEXT_STEP)
}

/// The failure at the limit of a wait. `last` is that of the last switch.
pub fn overdue(name: &str, limit: Duration, last: Failure) -> Failure {
    let (seconds, last_message) = (limit.as_secs(), &last.message);
    let message = format!("keyspace {name} has waited {seconds} s for the standby side: {last_message}");
    Failure { message, ..last }.next(NEXT_STEP)
}
