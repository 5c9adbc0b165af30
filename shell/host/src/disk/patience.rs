//! Writes that wait for disk space.
//!
//! The store checks the free space before each transaction, but another program can take the space afterwards. The
//! database accepts nothing after a failed write. So a write within a transaction waits until there is space again.
//! Meanwhile the node serves reads, and refuses writes because of its free space.

use std::{cell::RefCell, io, rc::Rc, thread, time::Duration};

use crate::liveness;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns whether to keep waiting.
pub(crate) type KeepsWaiting = Rc<dyn Fn() -> bool>;

thread_local! {
    /// Set while this thread's writes wait for space. The same files are also written by threads that must not wait.
    static KEEPS_WAITING: RefCell<Option<KeepsWaiting>> = const { RefCell::new(None) };
}

/// Runs `work`, whose writes wait for space as long as `keeps_waiting` holds.
pub(crate) fn waiting_for_space<T>(keeps_waiting: &KeepsWaiting, work: impl FnOnce() -> T) -> T {
    KEEPS_WAITING.set(Some(keeps_waiting.clone()));
    let result = work();
    KEEPS_WAITING.set(None);
    result
}

/// Whether an error says that the disk, or the user's quota, is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Runs a write that is safe to repeat.
pub(super) fn patiently(write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let waits = || KEEPS_WAITING.with_borrow(|keeps| keeps.as_ref().is_some_and(|keeps| keeps()));
    let mut is_first = true;
    loop {
        match write() {
            Err(error) if is_full(&error) && waits() => {}
            result => return result,
        }
        if std::mem::take(&mut is_first) {
            tracing::error!("the disk became full during a write to the state store; waiting for free space");
        }
        // A restart would not free space, so the wait must not fail the probe of liveness.
        liveness::record_disk_access();
        thread::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_a_write_within_a_transaction_waits_for_space() {
        let failures = Cell::new(0);
        let fails_once = || {
            failures.set(1);
            patiently(
                || if failures.replace(0) > 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) },
            )
            .is_err()
        };
        let (running, stopping): (KeepsWaiting, KeepsWaiting) = (Rc::new(|| true), Rc::new(|| false));
        assert!(waiting_for_space(&stopping, fails_once));
        assert!(!waiting_for_space(&running, fails_once));
        assert!(fails_once());
    }
}
