//! The node's thread, and a task that takes over its [rounds](super::rounds) while they are short.
//!
//! Waking another thread costs more CPU time than a short round. A message for an idle node therefore wakes a task on
//! the runtime of the sockets, and a request is often read, answered and sent by one thread. The node's thread runs the
//! ticks, and all rounds of a backlog, so that busy connections cannot starve the node.

use std::{
    future::poll_fn,
    sync::{Arc, Mutex, Weak},
    task::Poll,
    thread,
};

use node::Fatal;
use tokio::runtime::Handle;

use super::{
    inbox::Inbox,
    rounds::{Parts, Rounds},
    stop::{EXIT_BROKEN_INVARIANT, guard, stop_process, store_exit_code},
};

/// Starts the thread and the task. They end when the inbox is closed and empty.
pub(crate) fn start(parts: Parts) -> thread::JoinHandle<()> {
    let runtime = Handle::current();
    let body = move || or_stop(|| run_thread(parts, &runtime));
    let thread = thread::Builder::new().name("quorate-node".to_owned()).spawn(body);
    thread.expect("the operating system gives the node its threads")
}

fn run_thread(parts: Parts, runtime: &Handle) -> Result<(), Fatal> {
    let (inbox, mut rounds) = (parts.inbox.clone(), Rounds::new(parts));
    rounds.catch_up()?;
    let mut next_tick = rounds.run()?;
    let rounds = Arc::new(Mutex::new(rounds));
    let task = runtime.spawn(run_task(Arc::downgrade(&rounds), inbox.clone()));
    while inbox.wait(next_tick) {
        let mut rounds = rounds.try_lock().unwrap_or_else(|_| {
            // The task may be waiting for the disk. An empty task wakes another worker, which then serves the sockets.
            runtime.spawn(async {});
            rounds.lock().expect("a panic in a round ends the process")
        });
        // The process ends before the lock is released, so that no round follows a failed one.
        next_tick = or_stop(|| rounds.run());
    }
    task.abort();
    Ok(())
}

async fn run_task(rounds: Weak<Mutex<Rounds>>, inbox: Arc<Inbox>) {
    // A round may wait for the disk, and must not block the only worker.
    if Handle::current().metrics().num_workers() == 1 {
        return;
    }
    inbox.task_started();
    loop {
        inbox.task_wanted().await;
        after_ready_tasks().await;
        if let Some(rounds) = rounds.upgrade()
            && let Ok(mut rounds) = rounds.try_lock()
        {
            or_stop(|| rounds.run());
        }
        inbox.task_done();
    }
}

/// Lets the other ready connections add their requests to the round. tokio's `yield_now` would also poll the sockets.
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
fn or_stop<T>(work: impl FnOnce() -> Result<T, Fatal>) -> T {
    guard("node", work).unwrap_or_else(|fatal| {
        let code = match &fatal {
            Fatal::Store(error) => store_exit_code(error),
            _ => EXIT_BROKEN_INVARIANT,
        };
        stop_process(code, &fatal.to_string())
    })
}
