//! Ends the process: immediately when continuing could break a guarantee, otherwise in order.

#[cfg(test)]
mod tests;

use std::{
    any::Any,
    panic::{self, AssertUnwindSafe},
    time::Duration,
};

use storage::StoreError;

use crate::stderr;

/// Time limit for a stopping node to transfer its leadership, and to be released by its peers. If the transfer fails,
/// the others elect a leader after the node has stopped.
pub(crate) const TRANSFER_MAX: Duration = Duration::from_secs(2);
/// Time limit for the last mark of a stopping node's disk.
pub(crate) const MARK_MAX: Duration = Duration::from_millis(500);

/// Exit code when an invariant of the program broke (`EX_SOFTWARE` of sysexits).
pub const EXIT_BROKEN_INVARIANT: i32 = 70;
/// Exit code when a disk failed, or holds damaged data (`EX_IOERR` of sysexits).
pub const EXIT_DISK: i32 = 74;

/// Logs the reason, and ends the process immediately. The files stay as they are; a restart recovers from them.
pub(crate) fn stop_process(code: i32, reason: &str) -> ! {
    if tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!(exit_code = code, "the node stops: {reason}");
    } else {
        // The reason is printed too, in case nothing receives the log.
        stderr::write_line(&format!("quorate: the node stops: {reason}"));
    }
    stderr::flush();
    std::process::exit(code)
}

/// Runs the body of a thread that the node needs. A panic in it ends the process.
pub fn guard<T>(thread: &str, body: impl FnOnce() -> T) -> T {
    match panic::catch_unwind(AssertUnwindSafe(body)) {
        Ok(value) => value,
        Err(payload) => {
            let what = panic_text(&*payload);
            stop_process(EXIT_BROKEN_INVARIANT, &format!("the {thread} thread broke an invariant: {what}"))
        }
    }
}

/// Exit code for a failure of the state store.
pub(crate) fn store_exit_code(error: &StoreError) -> i32 {
    match error {
        StoreError::BadSnapshot { .. } => EXIT_BROKEN_INVARIANT,
        _ => EXIT_DISK,
    }
}

fn panic_text(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("a panic without a message")
}
