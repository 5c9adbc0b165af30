//! The node's thread, and a task that takes over its [rounds](super::rounds) while they are short.
//!
//! Waking another thread costs more CPU time than a short round. A message for an idle node therefore wakes a task on
//! the runtime of the sockets, and a request is often read, answered and sent by one thread. The node's thread runs the
//! ticks, and all rounds of a backlog, so that busy connections cannot starve the node.

use std::{future::poll_fn, sync::Arc, task::Poll, thread, time::Instant};

use node::Fatal;
use tokio::runtime::Handle;

use super::{
    inbox::Inbox,
    rounds::{Parts, Rounds},
    shared::{Locked, Shared},
    stop::{EXIT_BROKEN_INVARIANT, guard, stop_process, store_exit_code},
};

/// Starts the thread and the task. They end when the inbox is closed and empty.
pub(crate) fn start(parts: Parts, shared: Arc<Shared>) -> thread::JoinHandle<()> {
    let runtime = Handle::current();
    let body = move || or_stop(|| run_thread(parts, &shared, &runtime));
    let thread = thread::Builder::new().name("quorate-node".to_owned()).spawn(body);
    thread.expect("the operating system gives the node its threads")
}

fn run_thread(parts: Parts, shared: &Arc<Shared>, runtime: &Handle) -> Result<(), Fatal> {
    let (inbox, mut rounds) = (parts.inbox.clone(), Rounds::new(parts));
    rounds.catch_up()?;
    let mut next_tick = rounds.run()?;
    *shared.lock() = Some(rounds);
    let task = runtime.spawn(run_task(shared.clone(), inbox.clone()));
    while inbox.wait(next_tick) {
        let rounds = shared.try_lock().unwrap_or_else(|| {
            // A worker may be waiting for the disk. An empty task wakes another worker, which then serves the sockets.
            runtime.spawn(async {});
            shared.lock()
        });
        next_tick = run_round(rounds).expect("only this thread takes the rounds away");
    }
    task.abort();
    *shared.lock() = None;
    Ok(())
}

async fn run_task(shared: Arc<Shared>, inbox: Arc<Inbox>) {
    // A round may wait for the disk, and must not block the only worker.
    if Handle::current().metrics().num_workers() == 1 {
        return;
    }
    inbox.task_started();
    loop {
        inbox.task_wanted().await;
        after_ready_tasks().await;
        inbox.task_done(shared.try_lock().and_then(run_round).is_some());
    }
}

/// Runs a round, unless the node has stopped. Returns the time of the next tick.
fn run_round(mut locked: Locked<'_>) -> Option<Instant> {
    let rounds = locked.as_mut()?;
    // The process ends before the lock is released, so that no round or read follows a failed round.
    let (next_tick, proven) = (or_stop(|| rounds.run()), rounds.take_proven());
    drop(locked);
    proven.into_iter().for_each(|(proof, sharers)| sharers.send_proof(proof));
    Some(next_tick)
}

/// Lets the other ready tasks run, so that connections add their requests to the round. tokio's `yield_now` would also
/// poll the sockets.
async fn after_ready_tasks() {
    let mut has_waited = false;
    let wait = poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    });
    wait.await;
}

/// Ends the process if the work fails or panics.
pub(super) fn or_stop<T>(work: impl FnOnce() -> Result<T, Fatal>) -> T {
    guard("node", work).unwrap_or_else(|fatal| {
        let code = match &fatal {
            Fatal::Store(error) => store_exit_code(error),
            _ => EXIT_BROKEN_INVARIANT,
        };
        stop_process(code, &fatal.to_string())
    })
}
