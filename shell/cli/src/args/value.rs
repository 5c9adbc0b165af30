//! Flags of `value`.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use types::limits::LEASE_TTL_MS_MAX;

use super::{
    Connection, ReadOptions,
    data::{Change, KeyArg},
    provisional::{Amount, NamedCounter, NamedReservation, RESERVATION_HELP},
    units,
};

/// `quorate value`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate keyspace create likes --values counter
  quorate value incr --keyspace likes post/1                 prints the number now
  quorate value incr --keyspace likes post/1 5 --idempotency-key $(uuidgen)
  quorate value add --keyspace tags post/1 red green         of values = set
  quorate value put-field --keyspace users ann name Ann      of values = map
  quorate value incr --keyspace users ann --field visits     a counter in a field
  quorate value zadd --keyspace board game/1 ann 10          of values = sorted_set
  quorate value zrange --keyspace board game/1 --reverse --limit 10
  quorate value set --keyspace carts ann milk                of values = siblings: one more
  quorate value set --keyspace carts ann 'milk, bread' --context CONTEXT   replaces the values read
  quorate value expire --keyspace carts ann 60000            leaderless: deleted after a minute

incr and zincr add twice if they are sent twice, so the command retries them after an unknown outcome \
only with an idempotency key. Exit code 7 if a change is provisional. \
See docs/concepts/typed-values.md.")]
pub struct ValueArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ValueCommand,
}

/// Subcommands of `quorate value`.
#[derive(Clone, Debug, Subcommand)]
pub enum ValueCommand {
    /// Print a value: a number, members, fields, or members with scores.
    Show(Show),
    /// Add to a counter, or to a number in a keyspace of registers, and print the result.
    Incr(Incr),
    /// Set a counter to 0.
    Reset(Reset),
    /// Move an amount from a counter to one node, which can spend it even when it is cut off.
    #[command(after_help = RESERVATION_HELP)]
    Reserve(Amount),
    /// Spend an amount of a node's reservation, with or without a majority.
    #[command(after_help = RESERVATION_HELP)]
    Spend(Amount),
    /// Return the rest of a node's reservation to its counter.
    #[command(after_help = RESERVATION_HELP)]
    Release(NamedReservation),
    /// Print each node's reservation of a counter, before spends that are not reconciled yet.
    Reservations(NamedCounter),
    /// Add members to a set.
    Add(Members),
    /// Remove members of a set or sorted set.
    Remove(Members),
    /// Print a page of a set's members, in the order of their bytes.
    Members(Page),
    /// Print whether a member is in a set or sorted set; exit code 3 if not.
    Member(Member),
    /// Set a field of a map.
    PutField(PutField),
    /// Print a field of a map.
    Field(Field),
    /// Remove a field of a map with all its content.
    RemoveField(RemoveField),
    /// Set the score of a member of a sorted set.
    Zadd(Zadd),
    /// Add to a member's score, and print the result.
    Zincr(Zincr),
    /// Print members of a sorted set with their scores, by rank or by score.
    Zrange(Zrange),
    /// Write a value beside the siblings of other clients, or in place of those that were read.
    Set(Set),
    /// Remove siblings that were read; others stay.
    Unset(Unset),
    /// Delete a key after a time, in a leaderless keyspace.
    Expire(Expire),
    /// Remove a key's expiry.
    Persist(Persist),
    /// Print a key's expiry in milliseconds since 1970, or `never`.
    Expiry(Show),
}

/// Options of every change.
#[derive(Clone, Debug, Args)]
pub struct ValueChangeOptions {
    /// Change the value only if the key's modification revision is this
    #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
    pub if_revision: Option<u64>,
    /// Change the value only if the key does not exist
    #[arg(long)]
    pub if_absent: bool,
    /// Options of the change.
    #[command(flatten)]
    pub change: Change,
}

/// Options of every read.
#[derive(Clone, Debug, Args)]
pub struct ValueReadOptions {
    /// Options of the read.
    #[command(flatten)]
    pub reading: ReadOptions,
    /// Also print the receipt, on standard error
    #[arg(long, default_value_if("phases", "true", "true"))]
    pub receipt: bool,
    /// Like --receipt, with the microseconds that the request spent in each phase
    #[arg(long)]
    pub phases: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate value show`.
#[derive(Clone, Debug, Args)]
pub struct Show {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Options of the read.
    #[command(flatten)]
    pub looking: ValueReadOptions,
}

/// `quorate value incr`.
#[derive(Clone, Debug, Args)]
pub struct Incr {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Amount to add; may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub by: i64,
    /// Use the counter in this field of a map
    #[arg(long, value_name = "FIELD", allow_negative_numbers = true)]
    pub field: Option<OsString>,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value reset`.
#[derive(Clone, Debug, Args)]
pub struct Reset {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Use the counter in this field of a map
    #[arg(long, value_name = "FIELD", allow_negative_numbers = true)]
    pub field: Option<OsString>,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value add` and `remove`.
#[derive(Clone, Debug, Args)]
pub struct Members {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The members
    #[arg(required = true, allow_negative_numbers = true)]
    pub members: Vec<OsString>,
    /// Use the set in this field of a map
    #[arg(long, value_name = "FIELD", allow_negative_numbers = true)]
    pub field: Option<OsString>,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value members`.
#[derive(Clone, Debug, Args)]
pub struct Page {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// First possible member
    #[arg(long, value_name = "MEMBER", allow_negative_numbers = true)]
    pub start: Option<OsString>,
    /// Maximum number of members to print
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub limit: u32,
    /// Options of the read.
    #[command(flatten)]
    pub looking: ValueReadOptions,
}

/// `quorate value member`.
#[derive(Clone, Debug, Args)]
pub struct Member {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The member
    #[arg(allow_negative_numbers = true)]
    pub member: OsString,
    /// Options of the read.
    #[command(flatten)]
    pub looking: ValueReadOptions,
}

/// `quorate value put-field`.
#[derive(Clone, Debug, Args)]
pub struct PutField {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The field
    #[arg(allow_negative_numbers = true)]
    pub field: OsString,
    /// Its value
    #[arg(allow_negative_numbers = true)]
    pub value: OsString,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value field`.
#[derive(Clone, Debug, Args)]
pub struct Field {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The field
    #[arg(allow_negative_numbers = true)]
    pub field: OsString,
    /// Options of the read.
    #[command(flatten)]
    pub looking: ValueReadOptions,
}

/// `quorate value remove-field`.
#[derive(Clone, Debug, Args)]
pub struct RemoveField {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The field
    #[arg(allow_negative_numbers = true)]
    pub field: OsString,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value set`.
#[derive(Clone, Debug, Args)]
pub struct Set {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The value
    #[arg(allow_negative_numbers = true)]
    pub value: OsString,
    /// Siblings that the value replaces: the context that a read or a write printed. Without it, the value becomes
    /// another sibling
    #[arg(long, value_name = "CONTEXT")]
    pub context: Option<String>,
    /// Delete the key after this time, unless it is written again
    #[arg(long, value_name = "MS", value_parser = units::milliseconds(1..=LEASE_TTL_MS_MAX))]
    pub ttl_ms: Option<u64>,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value expire`.
#[derive(Clone, Debug, Args)]
pub struct Expire {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The time, in milliseconds from now
    #[arg(value_name = "MS", value_parser = units::milliseconds(1..=LEASE_TTL_MS_MAX))]
    pub ttl_ms: u64,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value persist`.
#[derive(Clone, Debug, Args)]
pub struct Persist {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value unset`.
#[derive(Clone, Debug, Args)]
pub struct Unset {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The removed siblings: the context that a read printed
    #[arg(long, value_name = "CONTEXT")]
    pub context: String,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value zadd`.
#[derive(Clone, Debug, Args)]
pub struct Zadd {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The member
    #[arg(allow_negative_numbers = true)]
    pub member: OsString,
    /// Its score
    #[arg(allow_negative_numbers = true)]
    pub score: f64,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value zincr`.
#[derive(Clone, Debug, Args)]
pub struct Zincr {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// The member
    #[arg(allow_negative_numbers = true)]
    pub member: OsString,
    /// Amount to add to its score
    #[arg(allow_negative_numbers = true)]
    pub by: f64,
    /// Options of the change.
    #[command(flatten)]
    pub changing: ValueChangeOptions,
}

/// `quorate value zrange`.
#[derive(Clone, Debug, Args)]
pub struct Zrange {
    /// The key.
    #[command(flatten)]
    pub key: KeyArg,
    /// Number of members to skip; without --min and --max, the rank of the first one
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub skip: u64,
    /// Maximum number of members to print
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub limit: u32,
    /// Lowest score
    #[arg(long, value_name = "SCORE", allow_negative_numbers = true)]
    pub min: Option<f64>,
    /// Highest score
    #[arg(long, value_name = "SCORE", allow_negative_numbers = true)]
    pub max: Option<f64>,
    /// Print the highest score first
    #[arg(long)]
    pub reverse: bool,
    /// Options of the read.
    #[command(flatten)]
    pub looking: ValueReadOptions,
}
