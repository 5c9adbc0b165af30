//! The threads that run the node's [long jobs](LongJob). A group waits for at most one program, one entry, and one
//! chunk of each outgoing snapshot.

use std::{
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
};

use node::{Input, LongJob, LongJobKind};

use super::{inbox::Inbox, stop::guard};

/// Most jobs of each kind that run at the same time. Their memory is bounded only for each job.
const PROGRAM_THREADS: usize = 4;
const ENTRY_THREADS: usize = 2;
const SNAPSHOT_THREADS: usize = 2;

/// The queues of the threads, which end when this is dropped.
pub(crate) struct JobQueues {
    programs: mpsc::Sender<LongJob>,
    entries: mpsc::Sender<LongJob>,
    snapshots: mpsc::Sender<LongJob>,
    scrub: mpsc::Sender<LongJob>,
}

impl JobQueues {
    pub(super) fn start(inbox: &Arc<Inbox>) -> (JobQueues, Vec<thread::JoinHandle<()>>) {
        let mut threads = Vec::new();
        let [programs, entries, snapshots, scrub] = [
            ("program", PROGRAM_THREADS),
            ("entry", ENTRY_THREADS),
            ("chunk", SNAPSHOT_THREADS),
            ("scrub", 1),
        ]
        .map(|(name, count)| {
            let (sender, jobs) = mpsc::channel();
            let jobs = Arc::new(Mutex::new(jobs));
            for _ in 0..count {
                let (jobs, inbox) = (jobs.clone(), inbox.clone());
                let body = move || guard(name, || work(&jobs, &inbox));
                let thread = thread::Builder::new().name(format!("quorate-{name}")).spawn(body);
                threads.push(thread.expect("the operating system gives the node its threads"));
            }
            sender
        });
        (JobQueues { programs, entries, snapshots, scrub }, threads)
    }

    pub(super) fn push(&self, job: LongJob) {
        let queue = match job.kind() {
            LongJobKind::Program => &self.programs,
            LongJobKind::Entry => &self.entries,
            LongJobKind::Snapshot => &self.snapshots,
            LongJobKind::Scrub => &self.scrub,
        };
        // Sending fails only while the node stops.
        drop(queue.send(job));
    }
}

fn work(jobs: &Mutex<mpsc::Receiver<LongJob>>, inbox: &Inbox) {
    let next = || jobs.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while let Ok(job) = next()
        && !inbox.is_closed()
    {
        let done = job.run();
        // A result keeps the state file open, so it must not stay in the inbox of a stopped node.
        if !inbox.is_closed() {
            inbox.push_input(Input::LongJobDone(done));
        }
    }
}
