//! The history of a seed. Each write has a number, and stores that number in one or more *parts*: keys, records or
//! items of a list. An *audit* reads all parts of one kind of client, so one set of rules fits all three APIs.

use std::{collections::BTreeMap, fmt};

use scenario::swarm::Feature;

/// The end of a period that has not ended.
pub const NEVER: u64 = u64::MAX;
/// Number of partitions of each stream. A part's number selects its partition.
pub const PARTITIONS: usize = 3;
/// Shortest time to live of the leases that nobody renews.
pub const LEASE_MS: u64 = 3_000;

/// Milliseconds since the start of the seed, with both ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Period {
    pub from: u64,
    pub to: u64,
}

impl Period {
    pub fn overlaps(self, other: Period) -> bool {
        self.from <= other.to && other.from <= self.to
    }
}

impl fmt::Debug for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to {
            NEVER => write!(f, "from {} ms on", self.from),
            to => write!(f, "from {} to {to} ms", self.from),
        }
    }
}

/// The client's knowledge of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    Acknowledged,
    /// The write was not applied, or was aborted.
    Refused,
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Write {
    pub client: Feature,
    /// From the first attempt to the last response.
    pub during: Period,
    pub outcome: WriteOutcome,
    /// Whether an attempt may still take effect after the last response.
    pub is_unsettled: bool,
}

impl Write {
    /// Returns the period in which the write can take effect.
    pub fn effective(&self) -> Period {
        Period { to: if self.is_unsettled { NEVER } else { self.during.to }, ..self.during }
    }
}

/// Returns the number of parts in each write of a client.
pub fn parts_of(client: Feature) -> usize {
    match client {
        Feature::Producer => 2 * PARTITIONS,
        Feature::Payments
        | Feature::ExpiringLeases
        | Feature::KafkaTransactions
        | Feature::Jobs
        | Feature::FlowControl
        | Feature::Runs => 2,
        _ => 1,
    }
}

/// A strong read of all that a client has stored, or the same content of a backup.
#[derive(Clone, Debug)]
pub struct Audit {
    pub client: Feature,
    pub during: Period,
    /// Whether all parts were read at one instant.
    pub is_instant: bool,
    /// The numbers of each write and part, in their stored order.
    pub parts: Vec<(usize, usize)>,
    /// The sum of all accounts, in an audit of the payments.
    pub total: i64,
}

/// A restore, rewind or recovery, which returns to an earlier state. A reshard excuses nothing, and is not listed.
#[derive(Clone, Debug)]
pub struct Era {
    pub command: Feature,
    /// The period that contains the moment of the earlier state.
    pub origin: Period,
    /// From the command's first attempt to its end.
    pub during: Period,
    /// Whether all shards returned to one moment.
    pub is_exact: bool,
}

impl Era {
    /// Whether the command changes the parts of this client.
    pub fn affects(&self, client: Feature) -> bool {
        self.command != Feature::Rewind || is_rewound(client)
    }

    /// Returns the period whose writes the command may remove.
    pub fn doubtful(&self) -> Period {
        Period { from: self.origin.from, to: self.during.to }
    }
}

/// Whether rewinds include the keys of this client.
pub fn is_rewound(client: Feature) -> bool {
    matches!(client, Feature::Payments | Feature::Holders | Feature::EarlyWrites)
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// The writes, by their numbers.
    pub writes: Vec<Write>,
    pub audits: Vec<Audit>,
    pub eras: Vec<Era>,
    /// Each acquisition of the lock, with its fencing token.
    pub tokens: Vec<(Period, u64)>,
}

impl Ledger {
    /// Returns the number of acknowledged writes of each client.
    pub fn acknowledged(&self) -> BTreeMap<Feature, usize> {
        let mut counts = BTreeMap::new();
        for write in &self.writes {
            *counts.entry(write.client).or_default() +=
                usize::from(write.outcome == WriteOutcome::Acknowledged);
        }
        counts
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.eras.iter().try_for_each(|era| writeln!(f, "{era:?}"))?;
        self.writes.iter().enumerate().try_for_each(|(number, write)| writeln!(f, "{number}: {write:?}"))?;
        self.tokens.iter().try_for_each(|(during, token)| writeln!(f, "Token {token} {during:?}"))?;
        self.audits.iter().try_for_each(|audit| writeln!(f, "{audit:?}"))
    }
}
