//! Threads that run the lanes of a node: see [`node::Lanes`].
//!
//! The thread that runs the round is thread 0. All threads take lanes from one queue, so a thread that wakes late
//! delays nothing: thread 0 has done its work by then.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread,
    time::Instant,
};

use node::{Lane, Lanes};

use super::stop::guard;
use crate::metrics::{LaneCounters, LaneMetrics};

/// Minimum number of requests and entries for which another thread is woken. A wake-up costs as much as a few entries.
const WORK_PER_THREAD_MIN: usize = 8;
const NOT_POISONED: &str = "a panic on a lane ends the process";

/// The lanes of a node. Their threads end when this is dropped.
pub(crate) struct LaneThreads {
    queue: Arc<Queue>,
    count: usize,
    own: LaneCounters,
}

#[derive(Default)]
struct Queue {
    jobs: Mutex<Jobs>,
    has_waiting: Condvar,
    is_idle: Condvar,
}

#[derive(Default)]
struct Jobs {
    /// Lanes that no thread has taken, the longest last.
    waiting: Vec<Lane>,
    running: usize,
    done: Vec<Lane>,
    closed: bool,
}

impl LaneThreads {
    /// Starts the threads of `count` lanes. `None` for a single lane, which is the node itself.
    pub(crate) fn start(count: usize, metrics: &LaneMetrics) -> Option<LaneThreads> {
        let queue = Arc::new(Queue::default());
        for lane in 1..count {
            let (queue, counters) = (queue.clone(), metrics.of(lane));
            let body = move || guard("lane", || queue.serve(&counters));
            let thread = thread::Builder::new().name(format!("quorate-lane-{lane}")).spawn(body);
            thread.expect("the operating system gives the node its threads");
        }
        (count > 1).then(|| LaneThreads { queue, count, own: metrics.of(0) })
    }

    /// Number of further threads for lanes with these amounts of work. Thread 0 takes the lane with the most work.
    fn helpers(&self, work: impl Iterator<Item = usize> + Clone) -> usize {
        let others = work.clone().sum::<usize>() - work.clone().max().unwrap_or(0);
        let busy = work.filter(|work| *work > 0).count();
        (others / WORK_PER_THREAD_MIN).min(busy.min(self.count).saturating_sub(1))
    }
}

impl Lanes for LaneThreads {
    fn is_worth(&mut self, work: &[usize]) -> bool {
        self.helpers(work.iter().copied()) > 0
    }

    fn run(&mut self, mut jobs: Vec<Lane>) -> Vec<Lane> {
        jobs.sort_by_key(Lane::work);
        let helpers = self.helpers(jobs.iter().map(Lane::work));
        self.queue.lock().waiting = jobs;
        (0..helpers).for_each(|_| self.queue.has_waiting.notify_one());
        let jobs = self.queue.drain(self.queue.lock(), &self.own);
        let mut jobs = self.queue.is_idle.wait_while(jobs, |jobs| jobs.running > 0).expect(NOT_POISONED);
        std::mem::take(&mut jobs.done)
    }
}

impl Drop for LaneThreads {
    fn drop(&mut self) {
        self.queue.lock().closed = true;
        self.queue.has_waiting.notify_all();
    }
}

impl Queue {
    /// The loop of a lane's thread.
    fn serve(&self, counters: &LaneCounters) {
        let mut jobs = self.lock();
        while !jobs.closed {
            jobs = self.drain(jobs, counters);
            if jobs.running == 0 {
                self.is_idle.notify_one();
            }
            let waits = |jobs: &mut Jobs| jobs.waiting.is_empty() && !jobs.closed;
            jobs = self.has_waiting.wait_while(jobs, waits).expect(NOT_POISONED);
        }
    }

    /// Runs jobs until none is waiting. The lock is released while a job runs.
    fn drain<'a>(&'a self, mut jobs: MutexGuard<'a, Jobs>, counters: &LaneCounters) -> MutexGuard<'a, Jobs> {
        while let Some(mut job) = jobs.waiting.pop() {
            jobs.running += 1;
            drop(jobs);
            let begun = Instant::now();
            counters.entries.inc_by(job.run());
            counters.busy_seconds.inc_by(begun.elapsed().as_secs_f64());
            jobs = self.lock();
            jobs.running -= 1;
            jobs.done.push(job);
        }
        jobs
    }

    fn lock(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().expect(NOT_POISONED)
    }
}
