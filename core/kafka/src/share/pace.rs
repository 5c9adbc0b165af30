//! The number of records that a slow consumer gets at once.
//!
//! A poll returns up to 500 records by default, however long each takes. Consumers that need longer than the lock would
//! pass the same records back and forth until all attempts are used up. So once a session has let a lock end, it gets
//! only the records that it handles in half a lock.

use super::LOCKS_MAX;

/// The speed of a session. Times are milliseconds on a monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// `None` while no lock has ended.
    records_max: Option<u64>,
    round: Option<Round>,
}

/// The records that a session has acquired since it had no lock, or since a lock ended.
#[derive(Clone, Copy, Debug)]
struct Round {
    began_ms: u64,
    records: u64,
}

impl Pace {
    /// Most records of the next take.
    pub fn records_max(&self) -> u64 {
        self.records_max.unwrap_or(LOCKS_MAX)
    }

    pub fn acquired(&mut self, records: u64, now_ms: u64) {
        self.round.get_or_insert(Round { began_ms: now_ms, records: 0 }).records += records;
    }

    /// Ends the round if one of the locks with these ends has ended during the round, or if none lasts.
    pub fn review(&mut self, ends_ms: impl Iterator<Item = u64>, now_ms: u64, lock_ms: u64) {
        let Some(Round { began_ms, records }) = self.round else { return };
        let first_end_ms = ends_ms.filter(|end_ms| *end_ms > began_ms).min();
        let fitting = records.saturating_mul(lock_ms / 2) / now_ms.saturating_sub(began_ms).max(1);
        let records_max = match first_end_ms {
            Some(end_ms) if end_ms > now_ms => return,
            Some(_) => Some(fitting.min(records / 2)),
            // One fast round may be chance. A slow round that ends in time may have a cost that fewer records would keep.
            None => self.records_max.map(|max| fitting.clamp(max, 2 * max)),
        };
        (self.records_max, self.round) = (records_max.map(|max| max.clamp(1, LOCKS_MAX)), None);
    }
}
