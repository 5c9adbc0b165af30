//! The ledger: requests that clients could save, and those that they did save. It counts repeated reads of
//! unchanged data, and sequences of reads that a pipeline does in one round trip.
//!
//! The ledger is advice, not a record. It covers a bounded number of clients and reads, and is lost when the node
//! stops. Time is an argument.

mod chain;
mod counted;
mod repeats;

use std::collections::BTreeMap;

pub(crate) use counted::CountedRead;
pub(crate) use repeats::Read;

use chain::Chain;
use repeats::{Repeats, WINDOW_MS};

/// Number of clients that are remembered, each with at most some 20 KiB.
const CLIENTS_MAX: usize = 256;
/// Number of equal consecutive responses that causes a hint.
const REPEATS_HINTED: u64 = 10;
/// Length of a chain that causes a hint.
const DEPTH_HINTED: u64 = 5;
/// Number of repeated reads that are shown for each client.
const SHOWN_MAX: usize = 5;

/// A key and its value.
pub(crate) type Row<'a> = (&'a [u8], &'a [u8]);

/// The ledger of a node.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    accounts: BTreeMap<String, Account>,
    forgotten: u64,
}

#[derive(Debug, Default)]
struct Account {
    last_ms: u64,
    reads: u64,
    repeated: u64,
    chained: u64,
    depth_max: u64,
    calls_saved: u64,
    chain: Chain,
    repeats: Repeats,
}

/// Contents of a ledger, for display.
#[derive(Debug)]
pub struct LedgerReport {
    /// The clients, those with the most repetitions first.
    pub clients: Vec<ClientReport>,
    /// Maximum number of clients that are remembered.
    pub clients_max: usize,
    /// Number of clients that were evicted at that limit.
    pub forgotten: u64,
}

/// Statistics of one client.
#[derive(Debug)]
pub struct ClientReport {
    /// Name of the client.
    pub client: String,
    /// Number of reads.
    pub reads: u64,
    /// Number of reads with the same result as a recent read.
    pub repeated_reads: u64,
    /// Number of reads of a key that the previous response named.
    pub chained_reads: u64,
    /// Number of reads in the longest chain.
    pub chain_longest: u64,
    /// Number of requests that batches and pipelines saved.
    pub calls_saved: u64,
    /// The reads that were repeated most often.
    pub most_repeated: Vec<RepeatReport>,
}

/// A read that a client repeated with the same result.
#[derive(Debug)]
pub struct RepeatReport {
    /// Name of the read.
    pub read: String,
    /// Number of times that the client sent it.
    pub times: u64,
    /// Time since the first of these reads, in milliseconds.
    pub in_ms: u64,
}

impl Ledger {
    /// Records a read of a client. `row` is the key and its value, if the read was of one key. Returns a hint if
    /// the client could save requests.
    pub(crate) fn read(
        &mut self,
        now_ms: u64,
        client: &str,
        read: Read<'_>,
        row: Option<Row<'_>>,
        can_watch: impl FnOnce() -> bool,
    ) -> Option<String> {
        let account = self.account(now_ms, client);
        let times = account.repeats.read(now_ms, read);
        account.reads += 1;
        account.repeated += u64::from(times > 1);
        if let Some((key, value)) = row {
            account.chain.read(now_ms, key, value);
            account.chained += u64::from(account.chain.depth > 1);
            account.depth_max = account.depth_max.max(account.chain.depth);
        }
        if times >= REPEATS_HINTED {
            let seconds = WINDOW_MS / 1_000;
            let advice = match can_watch() {
                true => "watch the key, or accept 2 s of staleness (read=bounded(2s))",
                false => "keep the result, and read less often",
            };
            return Some(format!("read {times} times within {seconds} s without a change: {advice}"));
        }
        (account.chain.depth >= DEPTH_HINTED && row.is_some()).then(|| {
            let depth = account.chain.depth;
            format!("{depth} reads in a row, each of a key named by the previous value: a pipeline needs only one round trip")
        })
    }

    /// Records calls that a client saved with a batch or a pipeline.
    pub(crate) fn saved(&mut self, now_ms: u64, client: &str, calls: u64) {
        self.account(now_ms, client).calls_saved += calls;
    }

    /// All known clients, those with the most repetitions first.
    pub(crate) fn show(&self, now_ms: u64) -> LedgerReport {
        let repeated = |read: &repeats::Repeated| RepeatReport {
            read: read.name.clone(),
            times: read.times,
            in_ms: now_ms - read.since_ms,
        };
        let shown = |(client, account): (&String, &Account)| ClientReport {
            client: client.clone(),
            reads: account.reads,
            repeated_reads: account.repeated,
            chained_reads: account.chained,
            chain_longest: account.depth_max,
            calls_saved: account.calls_saved,
            most_repeated: account.repeats.most(now_ms, SHOWN_MAX).into_iter().map(repeated).collect(),
        };
        let mut clients: Vec<ClientReport> = self.accounts.iter().map(shown).collect();
        clients.sort_by_key(|client| std::cmp::Reverse(client.repeated_reads + client.chained_reads));
        LedgerReport { clients, clients_max: CLIENTS_MAX, forgotten: self.forgotten }
    }

    fn account(&mut self, now_ms: u64, client: &str) -> &mut Account {
        if !self.accounts.contains_key(client) {
            if self.accounts.len() == CLIENTS_MAX {
                let oldest = self.accounts.iter().min_by_key(|(_, account)| account.last_ms);
                let oldest = oldest.map(|(client, _)| client.clone()).expect("it is full");
                self.accounts.remove(&oldest);
                self.forgotten += 1;
            }
            self.accounts.insert(client.to_owned(), Account::default());
        }
        let account = self.accounts.get_mut(client).expect("it was inserted");
        account.last_ms = now_ms;
        account
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(question: u64) -> Read<'static> {
        Read { name: "default/price", question, answer: 1 }
    }

    #[test]
    fn a_repeated_read_gets_a_hint() {
        let mut ledger = Ledger::default();
        let hints: Vec<_> = (0..40).map(|at| ledger.read(at, "agent", read(7), None, || true)).collect();
        assert_eq!(hints.iter().position(Option::is_some), Some(REPEATS_HINTED as usize - 1));
        assert!(hints[39].as_ref().unwrap().starts_with("read 40 times within 10 s without a change"));
        let client = &ledger.show(40).clients[0];
        assert_eq!((client.reads, client.repeated_reads), (40, 39));
        assert_eq!(client.most_repeated[0].times, 40);
    }

    #[test]
    fn a_chain_of_reads_gets_a_hint() {
        let mut ledger = Ledger::default();
        let mut hint = None;
        for at in 0..6_u64 {
            let (key, value) = (format!("list/{at}"), format!("{}", at + 1));
            hint = ledger.read(at, "agent", read(at), Some((key.as_bytes(), value.as_bytes())), || true);
        }
        assert!(hint.unwrap().starts_with("6 reads in a row"));
    }

    #[test]
    fn clients_are_bounded_and_the_oldest_is_forgotten() {
        let mut ledger = Ledger::default();
        for client in 0..=CLIENTS_MAX as u64 {
            ledger.saved(client, &client.to_string(), 1);
        }
        assert_eq!((ledger.accounts.len(), ledger.forgotten), (CLIENTS_MAX, 1));
        assert!(!ledger.accounts.contains_key("0"));
    }
}
