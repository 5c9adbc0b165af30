//! Load and its measurement: a closed loop for throughput, a fixed rate for latency.
//!
//! At a fixed rate, request `i` is due `i / rate` after the start even if earlier requests still wait, and its
//! latency counts from then. A busy client sends late, and the measurement includes that delay. So there is no
//! coordinated omission (Tene).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use cli_support::client::{BulkKeyspace, CallError};
use hdrhistogram::Histogram;
use quorate::policy::Repeat;
use tokio::{sync::Semaphore, task::JoinSet};

/// Longest recorded latency, in microseconds.
const LATENCY_US_MAX: u64 = 600_000_000;
/// Significant decimal digits of a latency.
const DIGITS: u8 = 3;
/// Factor of its length after which a fixed-rate run that is behind its schedule is stopped.
const OVERTIME_MAX: u32 = 2;
/// Concurrent requests while writing and removing the keys.
const EACH_MAX: usize = 32;

/// A measured operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A put that is durable on a majority.
    Write,
    /// A linearizable get.
    Read,
}

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// The operation.
    pub operation: Operation,
    /// Maximum number of concurrent requests.
    pub clients: u32,
    /// Period in which requests are started.
    pub seconds: Duration,
    /// Requests per second; `None` for a closed loop.
    pub rate: Option<f64>,
}

/// Results of a measurement.
#[derive(Debug)]
pub struct Measurement {
    /// Latencies of successful requests, in microseconds.
    pub latency_us: Histogram<u64>,
    /// Requests that failed.
    pub errors: u64,
    /// The first failure.
    pub first_error: Option<CallError>,
    /// Time from the first request to the last response.
    pub elapsed: Duration,
}

impl Measurement {
    fn new() -> Measurement {
        let latency_us = Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS).expect("valid bounds");
        Measurement { latency_us, errors: 0, first_error: None, elapsed: Duration::ZERO }
    }

    /// Number of successful requests.
    pub fn done(&self) -> u64 {
        self.latency_us.len()
    }

    /// Successful requests per second.
    pub fn per_second(&self) -> f64 {
        self.done() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    fn record(&mut self, from: Instant, result: Result<(), CallError>) {
        match result {
            Ok(()) => {
                let us = u64::try_from(from.elapsed().as_micros()).unwrap_or(u64::MAX);
                self.latency_us.saturating_record(us.max(1));
            }
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert(error);
            }
        }
    }

    fn add(&mut self, other: Measurement) {
        self.latency_us.add(&other.latency_us).expect("equal bounds");
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

/// Requests of a benchmark. It is cheap to clone.
#[derive(Clone)]
pub struct Load {
    keyspaces: Arc<[BulkKeyspace]>,
    keys: Arc<[Vec<u8>]>,
    /// Number of keys whose first write was started.
    started: Arc<AtomicUsize>,
    value: Bytes,
}

impl Load {
    /// A load on these keyspaces in turn, with `keys` different keys.
    pub fn new(keyspaces: Vec<BulkKeyspace>, prefix: &str, keys: u32, value: Bytes) -> Load {
        let keys = (0..keys).map(|number| format!("{prefix}{number:07}").into_bytes()).collect();
        Load { keyspaces: keyspaces.into(), keys, started: Arc::default(), value }
    }

    /// Writes every key once, so that every read finds one.
    ///
    /// # Errors
    /// The first failure.
    pub async fn fill(&self) -> Result<(), CallError> {
        each(0..self.keys.len(), |at| {
            self.started.store(at + 1, Ordering::Relaxed);
            let load = self.clone();
            async move { load.request(Operation::Write, at, at).await }
        })
        .await
    }

    /// Deletes every written key by its name, since a Paxos keyspace cannot list its keys.
    ///
    /// # Errors
    /// The first failure.
    pub async fn remove_keys(&self, keyspace: &BulkKeyspace) -> Result<(), CallError> {
        each(self.keys[..self.started.load(Ordering::Relaxed)].iter().cloned(), |key| {
            let keyspace = keyspace.clone();
            async move { keyspace.remove(&key, Repeat::Keyed).await }
        })
        .await
    }

    /// Runs a measurement.
    pub async fn run(&self, run: Run) -> Measurement {
        let start = Instant::now();
        let tickets = run.rate.map(|rate| tickets(start, rate, run.seconds));
        let mut workers = JoinSet::new();
        let next = Arc::new(AtomicU64::new(0));
        for client in 0..run.clients as usize {
            let (load, next) = (self.clone(), Arc::clone(&next));
            match (run.rate, &tickets) {
                (Some(rate), Some(tickets)) => {
                    let schedule = Schedule { start, rate, tickets: Arc::clone(tickets), next };
                    workers.spawn(load.open_loop(run.operation, client, schedule));
                }
                _ => {
                    workers.spawn(load.closed_loop(run.operation, client, start + run.seconds));
                }
            }
        }
        let mut measured = Measurement::new();
        while let Some(part) = workers.join_next().await {
            measured.add(part.expect("a client does not panic"));
        }
        measured.elapsed = start.elapsed();
        measured
    }

    async fn closed_loop(self, operation: Operation, client: usize, until: Instant) -> Measurement {
        let mut measured = Measurement::new();
        while Instant::now() < until {
            let from = Instant::now();
            let result = self.request(operation, client, fastrand::usize(..self.keys.len())).await;
            measured.record(from, result);
        }
        measured
    }

    async fn open_loop(self, operation: Operation, client: usize, schedule: Schedule) -> Measurement {
        let mut measured = Measurement::new();
        // Closed when all requests of the run have been handed out.
        while let Ok(ticket) = schedule.tickets.acquire().await {
            ticket.forget();
            let number = schedule.next.fetch_add(1, Ordering::Relaxed);
            let result = self.request(operation, client, fastrand::usize(..self.keys.len())).await;
            measured.record(due(schedule.start, number, schedule.rate), result);
        }
        measured
    }

    async fn request(&self, operation: Operation, client: usize, key: usize) -> Result<(), CallError> {
        let keyspace = &self.keyspaces[client % self.keyspaces.len()];
        let key = &self.keys[key];
        match operation {
            Operation::Write => keyspace.put(key, &self.value, Repeat::Once).await,
            Operation::Read => keyspace.read_key(key).await,
        }
    }
}

/// Times at which the requests of a fixed-rate run are due.
struct Schedule {
    start: Instant,
    rate: f64,
    /// One permit for each request that is due and not yet started.
    tickets: Arc<Semaphore>,
    next: Arc<AtomicU64>,
}

fn due(start: Instant, number: u64, rate: f64) -> Instant {
    start + Duration::from_secs_f64(number as f64 / rate)
}

/// Adds permits when requests are due, from a separate thread, since the runtime's timer is too coarse.
fn tickets(start: Instant, rate: f64, seconds: Duration) -> Arc<Semaphore> {
    let tickets = Arc::new(Semaphore::new(0));
    let hand_out = Arc::clone(&tickets);
    let count = (rate * seconds.as_secs_f64()).round().max(1.0) as u64;
    thread::spawn(move || {
        for number in 0..count {
            if let Some(early) = due(start, number, rate).checked_duration_since(Instant::now()) {
                thread::sleep(early);
            }
            hand_out.add_permits(1);
        }
        // The remaining permits may be used for a while before the semaphore closes.
        while hand_out.available_permits() > 0 && start.elapsed() < seconds * OVERTIME_MAX {
            thread::sleep(Duration::from_millis(1));
        }
        hand_out.close();
    });
    tickets
}

/// Runs `act` for every item, some of them concurrently.
///
/// # Errors
/// The first failure; remaining items are not started.
async fn each<T, F>(items: impl Iterator<Item = T>, act: impl Fn(T) -> F) -> Result<(), CallError>
where
    F: Future<Output = Result<(), CallError>> + Send + 'static,
{
    let mut acting = JoinSet::new();
    for item in items {
        if acting.len() >= EACH_MAX
            && let Some(result) = acting.join_next().await
        {
            result.expect("a request does not panic")?;
        }
        acting.spawn(act(item));
    }
    while let Some(result) = acting.join_next().await {
        result.expect("a request does not panic")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_due_at_the_rate_whatever_happens() {
        let start = Instant::now();
        assert_eq!(due(start, 0, 1_000.0), start);
        assert_eq!(due(start, 500, 1_000.0), start + Duration::from_millis(500));
    }

    #[test]
    fn measurements_add_up() {
        let (mut a, mut b) = (Measurement::new(), Measurement::new());
        a.record(Instant::now(), Ok(()));
        b.record(Instant::now() - Duration::from_secs(2), Ok(()));
        a.add(b);
        assert_eq!(a.done(), 2);
        assert!(a.latency_us.max() >= 1_990_000);
    }
}
