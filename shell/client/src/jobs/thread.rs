//! The thread of a worker. It has a runtime and connections of its own, so no handler can delay a renewal.
//!
//! The caller's runtime runs the handlers, the stop's future and `on_error`.

use std::{io, pin::Pin, sync::Arc, time::Duration};

use tokio::{
    runtime::{Builder, Handle},
    sync::{mpsc, oneshot},
};

use super::{
    StopRequests, Worker, WorkerError,
    handlers::{Handler, Handlers},
    work_loop::{Stops, WorkLoop, is_outage},
};
use crate::{Applied, Code, Error};

/// Pause between the calls that declare a function's queue, each of which has had its own retries.
const DECLARE_PAUSE: Duration = Duration::from_secs(1);

/// The future that stops a worker. Without one, signals do.
pub(super) type Stop<'a> = Option<Pin<Box<dyn Future<Output = ()> + Send + 'a>>>;

pub(super) fn run<'a>(
    mut worker: Worker,
    handler: Handler,
    mut stop: Stop<'a>,
) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
    Box::pin(async move {
        if worker.streams.is_empty() || worker.concurrency == 0 {
            let next_step = "name at least one stream, and allow at least one handler";
            return Err(Error::invalid("the worker could take no job", next_step));
        }
        tokio::select! {
            biased;
            declared = declare(&worker) => declared?,
            () = stopped(&mut stop) => return Ok(()),
        }
        let (on_error, (sender, mut errors)) = (Arc::clone(&worker.on_error), mpsc::unbounded_channel());
        let directly = Arc::clone(&on_error);
        worker.on_error = Arc::new(move |error: &WorkerError| {
            // The channel is closed if the worker stops in the background.
            if sender.send(error.clone()).is_err() {
                directly(error);
            }
        });
        let ((stopper, caller), (outcome, mut ended)) = (mpsc::channel(1), oneshot::channel());
        let (runtime, follows_signals) = (Handle::current(), stop.is_none());
        let body = move || {
            let handlers = Handlers::new(worker.clone(), handler, runtime, follows_signals);
            work(worker, handlers, caller, follows_signals, outcome);
        };
        std::thread::Builder::new().name("quorate-worker".to_owned()).spawn(body).map_err(not_started)?;
        loop {
            tokio::select! {
                biased;
                () = stopped(&mut stop) => stopper.try_send(()).unwrap_or_default(),
                Some(error) = errors.recv() => on_error(&error),
                result = &mut ended => {
                    // An error can arrive between the polls of the two channels.
                    while let Ok(error) = errors.try_recv() {
                        on_error(&error);
                    }
                    return result.expect("the worker's thread has not panicked");
                }
            }
        }
    })
}

/// Creates the queue of a function's worker. Like the worker itself, it outlasts outages.
async fn declare(worker: &Worker) -> Result<(), Error> {
    let Some(function) = &worker.function else { return Ok(()) };
    loop {
        match function.declare().await {
            Err(error) if is_outage(error.code()) => worker.report(Some(WorkerError::Request(error))),
            declared => return declared.map(drop),
        }
        tokio::time::sleep(DECLARE_PAUSE).await;
    }
}

/// Completes once, with the future. It is safe to cancel.
async fn stopped(stop: &mut Stop<'_>) {
    let Some(future) = stop else { return std::future::pending().await };
    future.as_mut().await;
    *stop = None;
}

fn work(
    worker: Worker,
    handlers: Handlers,
    caller: mpsc::Receiver<()>,
    follows_signals: bool,
    outcome: oneshot::Sender<Result<(), Error>>,
) {
    let runtime = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return drop(outcome.send(Err(not_started(error)))),
    };
    runtime.block_on(async {
        let signals = follows_signals.then(StopRequests::listen).transpose().map_err(not_started);
        let (signals, mut work) =
            match signals.and_then(|signals| Ok((signals, WorkLoop::new(worker, handlers)?))) {
                Ok(started) => started,
                Err(error) => return drop(outcome.send(Err(error))),
            };
        let mut stops = Stops { caller: Some(caller), signals };
        drop(outcome.send(work.run(&mut stops).await));
        work.outlast_handlers(stops).await;
    });
    // The lookup of a host's name can hang.
    runtime.shutdown_background();
}

fn not_started(error: io::Error) -> Error {
    let detail = format!("the operating system did not start the worker: {error}");
    let next_step =
        "run fewer workers with more concurrency, or raise this process's limits of threads and open files";
    Error::new(Code::Unavailable, Applied::NotApplied, detail, next_step)
}
