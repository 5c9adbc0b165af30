//! The history of one key's increments, and its checks. Each increment adds another power of two, so a sum shows
//! exactly which increments it includes. A set of increments is a mask of these bits.

use std::collections::BTreeMap;

use types::clock::VersionVector;

use crate::world::failure::Violation;

/// Most increments of a key. A score holds their sum exactly.
const INCREMENTS_MAX: u32 = 48;

/// The requests that a key gets besides increments and reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyUse {
    Growing,
    Removed,
    Expiring,
}

/// The increments and removals of one key.
#[derive(Debug)]
pub(super) struct KeyHistory {
    /// Index of the keyspace.
    pub keyspace: usize,
    pub usage: KeyUse,
    /// Number of requested increments.
    pub count: u32,
    /// Increments that may have taken effect.
    possible: u64,
    /// Acknowledged increments, each with the changes that its node had seen, including the increment.
    acknowledged: Vec<(u64, VersionVector)>,
    /// Increments whose requests also set a time to live.
    timed: u64,
    /// Acknowledged increments that were made while the key had a time to live.
    expiring: u64,
    /// Increments that each client has found in a response.
    found: BTreeMap<usize, u64>,
    /// Increments that the client of an acknowledged removal had found before.
    removed: u64,
    /// For each acknowledged removal, the changes that its node had seen.
    removals: Vec<VersionVector>,
    /// Number of removals whose outcome is not known.
    open_removals: u32,
}

impl KeyHistory {
    pub fn new(keyspace: usize, usage: KeyUse) -> KeyHistory {
        KeyHistory {
            keyspace,
            usage,
            count: 0,
            possible: 0,
            acknowledged: Vec::new(),
            timed: 0,
            expiring: 0,
            found: BTreeMap::new(),
            removed: 0,
            removals: Vec::new(),
            open_removals: 0,
        }
    }

    pub fn is_full(&self) -> bool {
        self.count == INCREMENTS_MAX
    }

    /// Records the request of an increment, and returns its amount.
    pub fn begin_increment(&mut self, sets_time: bool) -> u64 {
        let amount = 1 << self.count;
        self.count += 1;
        self.possible |= amount;
        self.timed |= if sets_time { amount } else { 0 };
        amount
    }

    pub fn increment_refused(&mut self, amount: u64) {
        self.possible &= !amount;
    }

    /// Records an acknowledged increment and the sum that it returned.
    pub fn incremented(&mut self, amount: u64, sum: u64, seen: VersionVector) {
        self.acknowledged.push((amount, seen));
        // A time to live is removed only together with the increment of its request.
        self.expiring |= if sum & self.timed != 0 { amount } else { 0 };
    }

    pub fn begin_removal(&mut self) {
        self.open_removals += 1;
    }

    pub fn removal_refused(&mut self) {
        self.open_removals -= 1;
    }

    /// Records an acknowledged removal.
    pub fn removed(&mut self, client: usize, seen: VersionVector) {
        self.open_removals -= 1;
        self.removed |= self.found.get(&client).copied().unwrap_or(0);
        self.removals.push(seen);
    }

    /// Checks and records a sum that was returned to a request with this session.
    pub fn found(&mut self, client: usize, session: &VersionVector, sum: u64) -> Result<(), Violation> {
        *self.found.entry(client).or_default() |= sum;
        let is_within = |part: &VersionVector, all: &VersionVector| part.dots().all(|dot| all.contains(dot));
        let is_due = |seen: &VersionVector| {
            let may_be_removed = self.usage == KeyUse::Expiring
                || self.open_removals > 0
                || self.removals.iter().any(|removal| is_within(seen, removal));
            is_within(seen, session) && !may_be_removed
        };
        let due: u64 =
            self.acknowledged.iter().filter(|(_, seen)| is_due(seen)).map(|(amount, _)| amount).sum();
        match (due & !sum, sum & !self.possible) {
            (0, 0) => Ok(()),
            (lost, foreign) => Err(Violation::safety(
                "increments_add_up",
                format!(
                    "the sum {sum:#x} lacks the increments {lost:#x}, and has {foreign:#x} that nobody added"
                ),
            )),
        }
    }

    /// Checks a sum after recovery. `is_late` says that all times to live are long over. Returns whether to read the
    /// key again, because increments have yet to expire.
    pub fn found_last(&self, sum: u64, is_late: bool) -> Result<bool, Violation> {
        let (back, left) = (sum & self.removed, sum & self.expiring);
        if back != 0 {
            let message =
                format!("the sum {sum:#x} has the increments {back:#x}, which a client saw and removed");
            return Err(Violation::safety("removed_increments_stay_away", message));
        }
        if left != 0 && is_late {
            let message =
                format!("the sum {sum:#x} has the increments {left:#x}, whose time to live is over");
            return Err(Violation::safety("increments_end_with_their_expiry", message));
        }
        Ok(left != 0)
    }
}
