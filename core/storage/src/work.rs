//! Counts of the store's work on this thread, for the table of costs (`verify/cost/README.md`).
//!
//! Like [marks](types::marks), the counts exist only with debug assertions, and the core never reads them.

use std::cell::Cell;

/// A unit of the store's work.
#[derive(Clone, Copy, Debug)]
pub enum StoreWork {
    /// A row or a deletion was added to the memtable.
    RowWritten,
    /// A key was looked up, or a scan began.
    Lookup,
    /// A lookup reached the state file, past the memtables and the cache of rows.
    FileLookup,
    /// A scan passed a row or a deletion.
    RowScanned,
}

thread_local! {
    static COUNTS: [Cell<u64>; 4] = const { [const { Cell::new(0) }; 4] };
}

impl StoreWork {
    #[inline]
    pub(crate) fn count(self) {
        if cfg!(debug_assertions) {
            COUNTS.with(|counts| counts[self as usize].update(|count| count + 1));
        }
    }

    /// Number of times that this thread has done this work.
    pub fn total(self) -> u64 {
        COUNTS.with(|counts| counts[self as usize].get())
    }
}
