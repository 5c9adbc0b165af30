//! Flags of the commands about provisional writes, differences and reservations.

use clap::{Args, Subcommand};

use super::{Connection, data::KeyArg, idempotency_key, units, with_review_commands};

/// `quorate provisional`.
#[derive(Clone, Debug, Args)]
#[command(mut_args(|option| option.global(true)), after_help = with_review_commands("\
Examples:
  quorate keyspace create orders --on-partition degrade --reconcile hold
  quorate provisional list --keyspace orders
  quorate provisional show p-2-0-9f3a2c10b7e4-17 --wait --keyspace orders
  quorate provisional apply p-2-0-9f3a2c10b7e4-17 --keyspace orders

In a keyspace with on_partition = degrade, a node without a majority accepts writes provisionally. \
Once a majority is back, each write gets one outcome. If the majority changed the same key, the \
contract's `reconcile` decides, and `quorate differences` shows both values. \
See docs/concepts/degrade.md."))]
pub struct ProvisionalArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ProvisionalCommand,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Subcommands of `quorate provisional`.
#[derive(Clone, Debug, Subcommand)]
pub enum ProvisionalCommand {
    /// Show the outcome of a provisional write.
    #[command(after_help = "\
Outcomes and exit codes:
  applied   0  the write took effect
  merged    0  its operations ran on the value that the majority had changed
  repeated  0  a request with the same idempotency key had the effect already
  unknown   3  the node has not received the write; it may be on the other side of a partition
  expired   3  the outcome is no longer kept
  refused   4  the write had no effect
  pending   7  the write waits for a majority
  held      7  the write waits for `quorate provisional apply` or `refuse`")]
    Show {
        /// The ID that the write printed
        id: String,
        /// Wait while the write is pending or unknown; with --wait=SECONDS, at most this long
        #[arg(long, value_name = "SECONDS", require_equals = true, value_parser = units::seconds(units::ANY))]
        wait: Option<Option<u64>>,
    },
    /// List the writes that wait for a majority, on all endpoints that answer.
    List,
    /// Print the outcome of every provisional write as it is decided.
    Watch {
        /// Continue after this cursor, which --json prints; 0 begins with the oldest kept outcome [default: now]
        #[arg(long, value_name = "CURSOR")]
        after: Option<String>,
        /// End after this many outcomes
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
    },
    /// Apply a held write to the key's current value; exit code 4 if it ends as refused.
    Apply {
        /// The ID of a held write, from `quorate differences`
        id: String,
    },
    /// Refuse a held write, and keep the key's current value; exit code 4 if it was applied already.
    Refuse {
        /// The ID of a held write, from `quorate differences`
        id: String,
    },
}

/// `quorate differences`.
#[derive(Clone, Debug, Args)]
#[command(mut_args(|option| option.global(true)), after_help = with_review_commands("\
Examples:
  quorate differences --keyspace orders
  quorate differences undo p-2-0-9f3a2c10b7e4-17 --keyspace orders
  quorate differences acknowledge --all --keyspace orders

A difference is a provisional write that was refused, held, merged, or applied over a value that its \
writer had not seen. Each is listed with the provisional value and the value that it found, until it \
is undone or acknowledged. Long values are shortened; --json prints them whole. \
See docs/concepts/degrade.md."))]
pub struct DifferencesArgs {
    /// The subcommand. Without one, the differences are listed.
    #[command(subcommand)]
    pub command: Option<DifferencesCommand>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Subcommands of `quorate differences`.
#[derive(Clone, Debug, Subcommand)]
pub enum DifferencesCommand {
    /// Reverse an outcome: restore the value that a write replaced, or carry out a refused write.
    #[command(after_help = "\
The reversal is a new write, and removes the difference from the list. If the key has changed since \
reconciliation, nothing is written: the error shows all three values, and the exit code is 4.")]
    Undo {
        /// The ID, from `quorate differences`
        id: String,
    },
    /// Accept outcomes, and remove them from the list. No key changes.
    Acknowledge {
        /// The IDs, from `quorate differences`
        #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
        ids: Vec<String>,
        /// Acknowledge all differences except held writes
        #[arg(long)]
        all: bool,
    },
}

/// Help of the commands that change a reservation.
pub(super) const RESERVATION_HELP: &str = "\
Examples:
  quorate keyspace create stock --values counter --on-partition degrade --at-least 0
  quorate value incr --keyspace stock lamps 100
  quorate value reserve --keyspace stock lamps --node 2 --amount 40     the counter is now 60
  quorate value spend --keyspace stock lamps --node 2 --amount 3        also while node 2 is cut off
  quorate value release --keyspace stock lamps --node 2                 the counter is now 97

Only `reserve` needs a majority. Spends and releases are final. Each command goes to the named node \
alone. Exit code 4 if the counter or the reservation has too little.";

/// One node's reservation of a counter.
#[derive(Clone, Debug, Args)]
pub struct NamedReservation {
    /// The counter.
    #[command(flatten)]
    pub key: KeyArg,
    /// The node that holds the reservation
    #[arg(long, value_name = "N")]
    pub node: u64,
    /// Apply the change at most once, however often it is sent with this key [default: a new key]
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate value reserve` and `spend`.
#[derive(Clone, Debug, Args)]
pub struct Amount {
    /// The amount, 1 or more
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub amount: u64,
    /// The reservation.
    #[command(flatten)]
    pub of: NamedReservation,
}

/// `quorate value reservations`.
#[derive(Clone, Debug, Args)]
pub struct NamedCounter {
    /// The counter.
    #[command(flatten)]
    pub key: KeyArg,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
