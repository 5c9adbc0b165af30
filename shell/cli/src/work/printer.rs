//! The worker's own standard output and standard error, whose readers may stall or end.

use std::{io, os::fd::AsFd, sync::mpsc};

use futures_util::FutureExt;
use tokio::{io::Interest, net::unix::pipe, sync::oneshot};

/// Prints in order on a thread of its own, so that a stalled reader delays neither a job nor a stop.
pub struct Printer {
    queue: mpsc::Sender<Box<dyn FnOnce() + Send>>,
    /// Standard output, only for its state. A file has none, and no reader.
    output: Option<pipe::Sender>,
}

impl Printer {
    pub fn start() -> io::Result<Printer> {
        let (queue, prints) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        std::thread::Builder::new().spawn(move || prints.into_iter().for_each(|print| print()))?;
        let output =
            io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
        Ok(Printer { queue, output: output.ok() })
    }

    pub fn print(&self, print: impl FnOnce() + Send + 'static) {
        // The thread outlives the queue.
        drop(self.queue.send(Box::new(print)));
    }

    /// Waits until everything is printed, also the programs' standard error.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel::<()>();
        self.print(move || drop((io::stderr().lock(), done)));
        let _ = flushed.await;
    }

    /// Whether the reader of standard output, which the programs share, has ended.
    pub fn is_output_closed(&self) -> bool {
        let state = self.output.as_ref().and_then(|output| output.ready(Interest::WRITABLE).now_or_never());
        state.is_some_and(|state| state.is_ok_and(|ready| ready.is_write_closed()))
    }
}
