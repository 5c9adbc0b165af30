//! The scans for the largest keys of this node's replicas.
//!
//! Only a request starts a scan. All scans take turns, and together use at most a tenth of the node's loop. The result
//! of a large keyspace serves later requests too, which measure each listed key again.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use host::run::NodeLink;
use node::key_sizes::{KEYS_KEPT, KeySize, SizeScan};
use quorate_api::{
    binary::Text,
    top::{IncompleteScan, LargeKey, LargestKeys, TOP_ROWS_MAX},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use types::Problem;

use crate::tasks;

/// Longest time that a request waits for scans. It is below the time limit of a peer's question.
const SCAN_WAIT: Duration = Duration::from_secs(1);
/// Further time in which a request measures the keys of earlier scans.
const MEASURE_WAIT: Duration = Duration::from_millis(300);
/// Length of the pause after steps, as a multiple of their time.
const PAUSE_FACTOR: u32 = 9;
/// Shortest pause, since timers are not exact. Shorter pauses add up.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Longest pause, since the time of a step includes any pause of the process.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Highest cost of a scan that each request repeats.
const REPEATED_COST_MAX: u64 = 10_000;
/// Time after a more expensive scan in which no other begins, for each unit of its cost.
const REST_US_PER_COST: u64 = 30;
/// Number of a scan's keys that may shrink or be deleted before a list can lack a key.
const SPARE_KEYS: usize = KEYS_KEPT - TOP_ROWS_MAX as usize;

/// The scans of one keyspace.
#[derive(Debug, Default)]
struct ScanState {
    /// The start and the result of the last complete scan.
    last: Option<(Instant, Vec<KeySize>)>,
    /// Number of keys that the running scan has measured.
    progress: Option<u64>,
    rests_until: Option<Instant>,
    /// The reason why the latest scan failed.
    failure: Option<Problem>,
}

impl ScanState {
    fn is_newer_than(&self, time: Instant) -> bool {
        self.last.as_ref().is_some_and(|(begun, _)| *begun >= time)
    }

    fn incomplete(&self, keyspace: &str) -> IncompleteScan {
        let age = self.last.as_ref().map(|(begun, _)| begun.elapsed());
        let missing = match age {
            Some(age) => format!("keys that have grown in the last {} s may be missing", age.as_secs() + 1),
            None => "its keys are not listed yet".to_owned(),
        };
        let scan = match (self.progress, &self.failure) {
            (Some(keys), _) => format!("a running scan has measured {keys} keys"),
            (None, Some(problem)) => format!("the scan failed: {problem}"),
            (None, None) => {
                let rest = self.rests_until.map_or(Duration::ZERO, |until| until - Instant::now());
                format!("the next scan can begin in {} s", rest.as_secs() + 1)
            }
        };
        let age_ms = age.map(|age| age.as_millis() as u64);
        IncompleteScan { keyspace: keyspace.to_owned(), age_ms, message: format!("{missing}; {scan}") }
    }
}

/// The scans of all keyspaces.
#[derive(Debug)]
pub(crate) struct Scans {
    link: NodeLink,
    states: Mutex<BTreeMap<String, watch::Sender<ScanState>>>,
    /// The turn to make a step, with the pause that is due before the step.
    turn: tokio::sync::Mutex<Duration>,
}

impl Scans {
    pub(crate) fn new(link: NodeLink) -> Scans {
        Scans { link, states: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    /// The `limit` largest keys of these keyspaces.
    pub(crate) async fn largest(self: &Arc<Self>, keyspaces: &[String], limit: usize) -> LargestKeys {
        let (asked, states) = (Instant::now(), self.states_of(keyspaces));
        let scans: Vec<_> =
            keyspaces.iter().zip(&states).map(|(name, state)| self.refresh(name, state, asked)).collect();
        let _ = timeout_at(asked + SCAN_WAIT, join_all(scans)).await;
        let (mut result, mut candidates) = (LargestKeys::default(), Vec::new());
        for (index, state) in states.iter().enumerate() {
            let state = state.borrow();
            let is_current = state.is_newer_than(asked);
            result.incomplete.extend((!is_current).then(|| state.incomplete(&keyspaces[index])));
            let sizes = state.last.iter().flat_map(|(_, sizes)| sizes);
            candidates.extend(sizes.map(|size| (size.clone(), index, is_current)));
        }
        candidates.sort_by_key(|(size, ..)| Reverse(size.bytes));
        let mut shrunk = vec![0; keyspaces.len()];
        for (size, index, is_current) in candidates {
            if result.keys.get(limit - 1).is_some_and(|last| last.bytes >= size.bytes) {
                break;
            }
            let keyspace = keyspaces[index].clone();
            let measured = if is_current {
                Some((size.bytes, false))
            } else {
                self.measure(&keyspace, &size, asked + SCAN_WAIT + MEASURE_WAIT).await
            };
            shrunk[index] += usize::from(measured.is_none_or(|(bytes, _)| bytes < size.bytes / 2));
            if shrunk[index] > SPARE_KEYS {
                states[index].send_modify(|state| state.rests_until = None);
            }
            if let Some((bytes, estimated)) = measured {
                let place = result.keys.partition_point(|listed| listed.bytes >= bytes);
                let key = Some(Text(size.key));
                result.keys.insert(place, LargeKey { keyspace, shard: size.shard, key, bytes, estimated });
            }
        }
        result.keys.truncate(limit);
        result
    }

    /// The states of these keyspaces. Those of deleted keyspaces are dropped.
    fn states_of(&self, keyspaces: &[String]) -> Vec<watch::Sender<ScanState>> {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        let found = keyspaces.iter().map(|name| states.entry(name.clone()).or_default().clone()).collect();
        states.retain(|name, _| self.link.view().contract(name).is_some());
        found
    }

    /// The size of a key now, and whether that is an estimate. `None` if the key was deleted.
    async fn measure(&self, keyspace: &str, earlier: &KeySize, deadline: Instant) -> Option<(u64, bool)> {
        if Instant::now() >= deadline {
            return Some((earlier.bytes, true));
        }
        match timeout_at(deadline, self.step(keyspace, Box::new(SizeScan::of_key(earlier.key.clone())))).await
        {
            Ok(Ok(scan)) if scan.is_done || scan.keys > 0 => {
                scan.largest.first().map(|size| (size.bytes, false))
            }
            // The collection is too large for one step, or the node cannot read it in time.
            _ => Some((earlier.bytes, true)),
        }
    }

    /// Waits for a scan that begins after `asked`, unless the keyspace rests.
    async fn refresh(self: &Arc<Self>, keyspace: &str, state: &watch::Sender<ScanState>, asked: Instant) {
        let mut changes = state.subscribe();
        let _ = changes.wait_for(|state| state.progress.is_none()).await;
        let begins = state.send_if_modified(|state| {
            let is_due = !state.is_newer_than(asked) && state.rests_until <= Some(Instant::now());
            let begins = is_due && state.progress.is_none();
            if begins {
                (state.progress, state.failure) = (Some(0), None);
            }
            begins
        });
        if begins {
            let (scans, keyspace, state) = (self.clone(), keyspace.to_owned(), state.clone());
            tasks::spawn(async move {
                let failure = scans.scan(&keyspace, &state).await.err();
                state.send_modify(|state| (state.progress, state.failure) = (None, failure));
            });
        }
        let _ = changes.wait_for(|state| state.progress.is_none()).await;
    }

    async fn scan(&self, keyspace: &str, state: &watch::Sender<ScanState>) -> Result<(), Problem> {
        let (begun, mut scan) = (Instant::now(), Box::<SizeScan>::default());
        while !scan.is_done {
            scan = self.step(keyspace, scan).await?;
            state.send_modify(|state| state.progress = Some(scan.keys));
        }
        let rest = Duration::from_micros(scan.cost * REST_US_PER_COST);
        let rests_until = (scan.cost > REPEATED_COST_MAX).then(|| Instant::now() + rest);
        state.send_modify(|state| {
            (state.last, state.rests_until) = (Some((begun, scan.largest)), rests_until)
        });
        Ok(())
    }

    async fn step(&self, keyspace: &str, scan: Box<SizeScan>) -> Result<Box<SizeScan>, Problem> {
        let mut pause = self.turn.lock().await;
        if *pause >= PAUSE_MIN {
            sleep(*pause).await;
            *pause = Duration::ZERO;
        }
        let (scan, took) = self.link.scan_sizes(keyspace.to_owned(), scan).await?;
        *pause += PAUSE_MAX.min(took * PAUSE_FACTOR);
        Ok(scan)
    }
}
