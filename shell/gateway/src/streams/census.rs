//! The counts of each keyspace's groups, which scrapes begin.
//!
//! A count always reaches the last group. If that takes longer than a scrape may wait, the count continues, and the
//! scrape shows the previous count. A large or slow keyspace thus hides no other keyspace.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use node::NodeStatus;
use tokio::time::{Instant, timeout_at};

use super::{
    FetchBudget, NodeStreams,
    backlogs::{Backlogs, Lag},
    lag, led,
};
use crate::{NodeHandle, tasks};

/// Longest time for which a scrape waits for lags, and again for delayed records.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(1);
/// Pause after a count, as a multiple of its time beyond that limit. Long counts thus run a quarter of the time.
const PAUSE_FACTOR: u32 = 3;
/// Age at which a count is reported as incomplete. The alert about waiting jobs has the same threshold.
const AGE_MAX: Duration = Duration::from_mins(5);

/// The keyspaces whose shard 0 this node led at the last scrape.
#[derive(Debug, Default)]
pub(crate) struct Census(Mutex<HashMap<String, Counter>>);

#[derive(Clone, Debug, Default)]
struct Counter {
    /// The end of the pause. A running count holds the lock.
    turn: Arc<tokio::sync::Mutex<Option<Instant>>>,
    last: Arc<Mutex<Option<Count>>>,
}

#[derive(Debug)]
struct Count {
    lags: Vec<Lag>,
    is_complete: bool,
    ended: Instant,
}

impl Census {
    /// The lags in the keyspaces whose shard 0 this node leads, and whether these are all and recent.
    pub async fn lags(
        &self,
        node: &NodeHandle,
        budget: &FetchBudget,
        status: &NodeStatus,
    ) -> (Vec<Lag>, bool) {
        let groups = Vec::from_iter(led(node, status).into_iter().filter(|group| group.shard == 0));
        let counters = self.keep_only(groups.iter().map(|group| &group.keyspace));
        let until = Instant::now() + TIME_LIMIT;
        for (group, counter) in groups.iter().zip(&counters) {
            let access = NodeStreams::of_leader(node, budget, group).partial(true);
            counter.refresh(access, group.keyspace.clone(), until).await;
        }
        let (mut all, mut is_complete) = (Backlogs::default(), true);
        for counter in counters {
            let last = counter.last.lock().unwrap_or_else(PoisonError::into_inner);
            is_complete &=
                last.as_ref().is_some_and(|last| last.is_complete && last.ended.elapsed() < AGE_MAX);
            last.iter().flat_map(|last| &last.lags).for_each(|lag| all.add(lag.clone()));
        }
        (all.into_series(), is_complete)
    }

    /// The counters of these keyspaces. The others are forgotten, since another node reports them.
    fn keep_only<'a>(&self, keyspaces: impl Iterator<Item = &'a String>) -> Vec<Counter> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut earlier = std::mem::take(&mut *known);
        let keep = |name: &String| {
            known.entry(name.clone()).or_insert(earlier.remove(name).unwrap_or_default()).clone()
        };
        keyspaces.map(keep).collect()
    }
}

impl Counter {
    /// Begins a count, unless the last one runs or pauses beyond `until`, and waits for its end until that time.
    async fn refresh(&self, access: NodeStreams, keyspace: String, until: Instant) {
        let turn = match self.turn.clone().try_lock_owned() {
            Ok(turn) => Some(turn),
            Err(_) => timeout_at(until, self.turn.clone().lock_owned()).await.ok(),
        };
        let began = Instant::now();
        let Some(mut turn) = turn.filter(|turn| **turn <= Some(began)) else { return };
        let last = self.last.clone();
        tasks::spawn(async move {
            let mut all = Backlogs::default();
            let is_complete = lag::collect(&access, &keyspace, &mut all).await;
            let count = Count { lags: all.into_series(), is_complete, ended: Instant::now() };
            *turn = Some(count.ended + PAUSE_FACTOR * (count.ended - began).saturating_sub(TIME_LIMIT));
            *last.lock().unwrap_or_else(PoisonError::into_inner) = Some(count);
            drop(turn);
        });
        let _ = timeout_at(until, self.turn.lock()).await;
    }
}
