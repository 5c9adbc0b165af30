//! SIGINT and SIGTERM as errors, so that a command can clean up and say how far it came.

use cli_support::{failure::Failure, signals::StopSignals};

/// A listener for both signals. The default value leaves the signals their usual effect.
#[derive(Default)]
pub struct Interruption(Option<StopSignals>);

impl Interruption {
    /// Begins to listen. From now on, the signals no longer end the process.
    ///
    /// # Errors
    /// If the operating system refuses.
    pub fn listen() -> Result<Interruption, Failure> {
        Ok(Interruption(Some(StopSignals::listen()?)))
    }

    /// Runs `work` until it ends, or a signal has arrived.
    ///
    /// # Errors
    /// If `work` fails, or is interrupted.
    pub async fn guard<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let Some(signals) = &mut self.0 else { return work.await };
        tokio::select! {
            biased;
            cause = signals.next() => Err(Failure::error(cause)),
            result = work => result,
        }
    }
}
