//! One measurement: threads of clients, each with its own connections, that send requests during the same window.
//!
//! A thread runs its clients on a single-threaded runtime. So no client waits for another processor, and the load
//! generator takes as little time as possible from servers on the same machine.

use std::{
    cell::RefCell,
    rc::Rc,
    sync::{
        Arc, Barrier,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use cli_support::failure::Failure;
use etcd_rpc::etcdserverpb::kv_client::KvClient;
use tokio::{
    runtime::{Builder, Runtime},
    task::{JoinSet, LocalSet},
    time::{MissedTickBehavior, interval, sleep_until},
};
use tonic::{Status, transport::Channel};

use super::{
    cluster::{connect, failed},
    plan::Plan,
    streams::{RenewedLease, Round, Watcher, write_rounds},
    tally::{Tally, Window},
    usage::Usage,
};
use crate::args::Workload;

/// Default number of puts per second in the workload `outage`.
const OUTAGE_RATE: f64 = 100.0;
/// Maximum number of puts in progress in the workload `outage`. Further ones count as errors.
const OUTAGE_MAX: usize = 4_096;

/// Results that the clients of one thread share.
pub type SharedTally = Rc<RefCell<Tally>>;

/// Results of one measurement.
#[derive(Debug)]
pub struct Measurement {
    /// The workload.
    pub workload: Workload,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Results of the clients.
    pub tally: Tally,
    /// Resources that the servers used meanwhile, if they were named and still run.
    pub servers: Option<Usage>,
    /// Resources that the clients used.
    pub own: Usage,
}

/// Runs a measurement, and blocks until it ends.
///
/// # Errors
/// If the clients cannot start.
pub fn measure(plan: &Arc<Plan>, workload: Workload, clients: u32) -> Result<Measurement, Failure> {
    let threads = if workload == Workload::Outage { 1 } else { plan.threads.min(clients) };
    let ready = Arc::new(Barrier::new(threads as usize + 1));
    let next = Arc::new(AtomicU32::new(0));
    let mut workers = Vec::new();
    for thread in 0..threads {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let part = ThreadLoad {
            plan: Arc::clone(plan),
            workload,
            thread,
            clients: share(clients, threads, thread),
            connections: share(plan.connections.min(clients).max(threads), threads, thread),
            every: plan.rate.map(|rate| Duration::from_secs_f64(f64::from(clients) / rate)),
            next: Arc::clone(&next),
        };
        let ready = Arc::clone(&ready);
        workers.push(thread::spawn(move || part.run(runtime, &ready)));
    }
    ready.wait();
    if workload != Workload::Fill {
        thread::sleep(plan.warm_up);
    }
    let before = (Usage::of(&plan.server_pids)?, Usage::own()?);
    if workload != Workload::Fill {
        thread::sleep(plan.seconds);
    }
    // Usage is read before the workers end, since their last requests do not count.
    let timely = (Usage::of(&plan.server_pids), Usage::own()?);
    let parts: Vec<_> =
        workers.into_iter().map(|worker| worker.join().expect("a client does not panic")).collect();
    let after =
        if workload == Workload::Fill { (Usage::of(&plan.server_pids), Usage::own()?) } else { timely };
    let mut parts = parts.into_iter();
    let mut tally = parts.next().expect("there is a thread")?;
    for part in parts {
        tally.add(part?);
    }
    let servers = after.0.ok().filter(|_| !plan.server_pids.is_empty()).map(|after| after - before.0);
    Ok(Measurement { workload, clients, tally, servers, own: after.1 - before.1 })
}

/// The number of `count` that belongs to this thread.
fn share(count: u32, threads: u32, thread: u32) -> u32 {
    count / threads + u32::from(thread < count % threads)
}

/// The work of one thread.
struct ThreadLoad {
    plan: Arc<Plan>,
    workload: Workload,
    thread: u32,
    clients: u32,
    connections: u32,
    /// Interval of each client's requests, if their rate is fixed.
    every: Option<Duration>,
    /// The next key of the workload `fill`.
    next: Arc<AtomicU32>,
}

/// Prepared clients, before they start.
enum Clients {
    Requests(Vec<Channel>),
    KeepAlives(Vec<RenewedLease>),
    Watchers(Vec<Channel>, Vec<Watcher>),
}

impl ThreadLoad {
    fn run(self, runtime: Runtime, ready: &Barrier) -> Result<Tally, Failure> {
        let part = Rc::new(self);
        LocalSet::new().block_on(&runtime, async move {
            let prepared = part.prepare().await;
            ready.wait();
            let clients = prepared?;
            let now = Instant::now();
            let window = match part.workload {
                Workload::Fill => Window { from: now, until: None },
                _ => Window {
                    from: now + part.plan.warm_up,
                    until: Some(now + part.plan.warm_up + part.plan.seconds),
                },
            };
            let tally = Rc::new(RefCell::new(Tally::new(window)));
            Rc::clone(&part).work(clients, window, &tally).await;
            let finished = tally.replace(Tally::new(window)).finish();
            Ok(finished)
        })
    }

    async fn prepare(&self) -> Result<Clients, Failure> {
        let spread = u32::try_from(self.plan.endpoints.len()).unwrap_or(u32::MAX);
        let connections =
            if self.workload == Workload::Outage { self.connections.max(spread) } else { self.connections };
        let channels = connect(&self.plan, connections).await?;
        let each = channels.iter().cycle().take(self.clients as usize).cloned();
        match self.workload {
            Workload::LeaseKeepAlive => {
                let mut kept = Vec::new();
                for channel in each {
                    kept.push(RenewedLease::open(channel).await.map_err(failed)?);
                }
                Ok(Clients::KeepAlives(kept))
            }
            Workload::Watch => {
                let mut watchers = Vec::new();
                for channel in each {
                    watchers.push(Watcher::open(channel, &self.plan, self.thread).await.map_err(failed)?);
                }
                Ok(Clients::Watchers(channels, watchers))
            }
            _ => Ok(Clients::Requests(channels)),
        }
    }

    async fn work(self: Rc<Self>, clients: Clients, window: Window, tally: &SharedTally) {
        let mut working = JoinSet::new();
        match clients {
            Clients::Requests(channels) if self.workload == Workload::Outage => {
                return self.at_a_fixed_rate(&channels, window, tally).await;
            }
            Clients::Requests(channels) => {
                for client in 0..self.clients as usize {
                    let kv = KvClient::new(channels[client % channels.len()].clone());
                    working.spawn_local(Rc::clone(&self).closed_loop(kv, window, Rc::clone(tally)));
                }
            }
            Clients::KeepAlives(kept) => {
                for kept in kept {
                    working.spawn_local(kept.run(window, Rc::clone(tally)));
                }
            }
            Clients::Watchers(channels, watchers) => {
                let (round, count) = (Round::new(), watchers.len());
                for watcher in watchers {
                    working.spawn_local(watcher.run(Rc::clone(&round), Rc::clone(tally)));
                }
                let shared = (round, window, Rc::clone(tally));
                // Watchers that remain when the writer ends are dropped with the set.
                return write_rounds(&self.plan, channels[0].clone(), self.thread, count, shared).await;
            }
        }
        while working.join_next().await.is_some() {}
    }

    /// Sends each request when the last one has its response, but not before it is due. A late request includes the
    /// delay of the previous one.
    async fn closed_loop(self: Rc<Self>, mut kv: KvClient<Channel>, window: Window, tally: SharedTally) {
        let every = self.every.filter(|_| self.workload != Workload::Fill);
        let mut due = Instant::now() + every.unwrap_or_default().mul_f64(fastrand::f64());
        while window.is_open() {
            let key = match self.workload {
                Workload::Fill => self.next.fetch_add(1, Ordering::Relaxed),
                _ => self.plan.any(),
            };
            if key >= self.plan.keys {
                return;
            }
            let mut begun = Instant::now();
            if let Some(every) = every {
                if begun < due {
                    // Timers are late by up to a millisecond, which is not the server's fault.
                    sleep_until(due.into()).await;
                    begun = Instant::now();
                } else {
                    begun = due;
                }
                due += every;
            }
            let result = self.request(&mut kv, key).await;
            let conflict = matches!(result, Ok(true));
            let mut tally = tally.borrow_mut();
            let counts = tally.record(begun, result.map(drop));
            tally.conflicts += u64::from(counts && conflict);
        }
    }

    /// Sends a request. Returns whether it was a compare-and-swap that found another revision.
    async fn request(&self, kv: &mut KvClient<Channel>, key: u32) -> Result<bool, Status> {
        let plan = &self.plan;
        match self.workload {
            Workload::Range => kv.range(plan.range(key, false)).await.map(|_| false),
            Workload::SerializableRange => kv.range(plan.range(key, true)).await.map(|_| false),
            Workload::Mixed if !fastrand::u8(..).is_multiple_of(5) => {
                kv.range(plan.range(key, false)).await.map(|_| false)
            }
            Workload::Txn => {
                let answer = kv.txn(plan.compare_and_swap(key)).await?.into_inner();
                Ok(plan.swapped(key, &answer))
            }
            _ => kv.put(plan.put(key)).await.map(|_| false),
        }
    }

    async fn at_a_fixed_rate(&self, channels: &[Channel], window: Window, tally: &SharedTally) {
        let mut due = interval(Duration::from_secs_f64(1.0 / self.plan.rate.unwrap_or(OUTAGE_RATE)));
        due.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut turns = channels.iter().cycle();
        let mut working = JoinSet::new();
        while window.is_open() {
            due.tick().await;
            while working.try_join_next().is_some() {}
            if working.len() >= OUTAGE_MAX {
                let full = Status::resource_exhausted("too many puts wait for an answer");
                tally.borrow_mut().record(Instant::now(), Err(full));
                continue;
            }
            let channel = turns.next().expect("there is a connection");
            let (mut kv, put) = (KvClient::new(channel.clone()), self.plan.put(self.plan.any()));
            let tally = Rc::clone(tally);
            working.spawn_local(async move {
                let begun = Instant::now();
                let result = kv.put(put).await.map(drop);
                tally.borrow_mut().record(begun, result);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::share;

    #[test]
    fn shares_add_up() {
        for (count, threads) in [(1, 1), (7, 3), (64, 4), (3, 3)] {
            assert_eq!((0..threads).map(|thread| share(count, threads, thread)).sum::<u32>(), count);
        }
    }
}
