//! The leader of shard 0 removes consumed records from the other shards. A partition stays listed in shard 0 until its
//! trim is decided, so the next round repeats a failed transaction.

use keyspace::{Command, Txn};
use storage::{ReadRows, Store, StoreError};
use types::{GroupId, Now};

/// Pause after a round over all listed partitions, and between its pages, in milliseconds.
const ROUND_PAUSE_MS: u64 = 1_000;
const PAGE_PAUSE_MS: u64 = 50;

/// The progress of the rounds in one keyspace.
#[derive(Debug, Default)]
pub(super) struct Trimmer {
    due_ms: u64,
    /// The partition at which the round continues.
    next: Option<(u64, u32)>,
    /// An applied index without a listed partition. An idle shard thus costs no read.
    idle_at: u64,
}

impl Trimmer {
    /// Returns the transactions that are due.
    pub fn poll(&mut self, now: Now, store: &Store, first: GroupId) -> Result<Vec<Command>, StoreError> {
        let applied = store.state(first).applied_index;
        if now.mono_ms < self.due_ms || self.idle_at == applied {
            return Ok(Vec::new());
        }
        let page = stream::due_trims(store, first, self.next.unwrap_or_default())?;
        if self.next.or(page.next).is_none() && page.transactions.is_empty() {
            self.idle_at = applied;
        }
        self.next = page.next;
        self.due_ms = now.mono_ms + if page.next.is_some() { PAGE_PAUSE_MS } else { ROUND_PAUSE_MS };
        Ok(page
            .transactions
            .into_values()
            .map(|streams| Command::StreamTxn { txn: Txn::default(), streams })
            .collect())
    }
}
