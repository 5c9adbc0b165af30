//! The signals that stop a worker.

use std::{io, time::Duration};

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Signals within this time are one request to stop. A launcher passes on a signal that its whole group has got.
const REPEAT_MAX: Duration = Duration::from_secs(1);

/// The requests to stop this process: SIGINT, SIGTERM and SIGHUP, or Ctrl-C on Windows. Under `nohup`, SIGHUP stays
/// ignored. [`Worker::run_until_signal`](super::Worker::run_until_signal) listens by itself.
#[derive(Debug)]
pub struct StopRequests {
    #[cfg(unix)]
    signals: Vec<Signal>,
    counted_at: Option<Instant>,
}

impl StopRequests {
    /// Time by which the stop of a whole service may reach a handler's child process before it reaches the worker.
    pub const LAG_MAX: Duration = Duration::from_millis(500);

    /// Begins to listen, within a Tokio runtime. From now on, these signals no longer end the process.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub fn listen() -> io::Result<StopRequests> {
        Ok(StopRequests {
            #[cfg(unix)]
            signals: stop_signals().map(signal).collect::<io::Result<_>>()?,
            counted_at: None,
        })
    }

    /// Waits for the next request. Signals within one second count once. It is safe to cancel.
    pub async fn recv(&mut self) {
        loop {
            self.next_signal().await;
            if self.counted_at.is_none_or(|at| at.elapsed() >= REPEAT_MAX) {
                self.counted_at = Some(Instant::now());
                return;
            }
        }
    }

    #[cfg(unix)]
    async fn next_signal(&mut self) {
        use std::task::Poll;
        std::future::poll_fn(|context| {
            let has_arrived = self.signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
            if has_arrived { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    #[cfg(not(unix))]
    async fn next_signal(&mut self) {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(unix)]
fn stop_signals() -> impl Iterator<Item = SignalKind> {
    use std::io::IsTerminal;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // Only Linux shows the mask, whose lowest bit is SIGHUP. Elsewhere, `nohup` is known by the redirected output.
    let ignores_hangup = mask.map_or_else(|| !io::stderr().is_terminal(), |mask| mask & 1 != 0);
    [SignalKind::interrupt(), SignalKind::terminate()]
        .into_iter()
        .chain((!ignores_hangup).then(SignalKind::hangup))
}
