//! Flags of the commands about keyspaces and contracts.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand, value_parser};
use serde_json::{Map, Value, json};
use types::contract::{FIELDS, Field, FieldKind};

use super::{Connection, PlaceKeyspace, units};

/// `quorate keyspace`.
#[derive(Clone, Debug, Args)]
pub struct KeyspaceArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: KeyspaceCommand,
}

/// Subcommands of `quorate keyspace`.
#[derive(Clone, Debug, Subcommand)]
pub enum KeyspaceCommand {
    /// Create a keyspace with a contract.
    #[command(after_help = "\
Examples:
  quorate keyspace create orders
  quorate keyspace create orders --shards 12 --placement balanced        implies --hash slots
  quorate keyspace create orders --idempotency-ttl-s 3600
  quorate keyspace create orders --on-partition degrade --reconcile hold
  quorate keyspace create stock --values counter --on-partition degrade \\
    --reconcile merge --at-least 0

If the keyspace exists with an equal contract, the command succeeds, so it can be repeated after an unknown outcome.
Exit code 4 if it exists with another contract. docs/concepts/contracts.md describes the fields.")]
    Create(Create),
    /// Show a keyspace's contract, and its behaviour under failures.
    Show(NamedKeyspace),
    /// List all keyspaces with their contracts.
    List(ListKeyspaces),
    /// Change a keyspace's contract while it serves.
    #[command(after_help = "\
Examples:
  quorate keyspace alter orders --ack all
  quorate keyspace alter orders --unset quota-bytes
  quorate keyspace alter orders --read 'bounded(5s)' --if-version 2
  quorate keyspace alter orders --on-partition degrade --degrade-after-ms 5000

replication, replicas, values, shards and hash are fixed; on_partition can change between reject and degrade. \
The command ends when the contacted node applies the change; the other nodes follow. Exit code 4 if another \
client changed the contract at the same time, or the contract does not have the version of --if-version. \
docs/concepts/contracts.md describes the effect of each change.")]
    Alter(Alter),
    /// Make a keyspace balanced, or change the number of its replicas.
    Place(PlaceKeyspace),
    /// Change the number of shards, with a pause. The name and all data stay.
    Reshard(backup_commands::args::Reshard),
    /// Delete a keyspace with all its data, grants and users.
    #[command(after_help = "\
Examples:
  quorate keyspace delete orders            asks for the name, on a terminal
  quorate keyspace delete orders --yes      asks nothing

This permanently deletes the keys, idempotency keys and revisions, the grants on the keyspace, and the users and roles \
that it owns. A new keyspace with the same name starts empty.
Exit code 4 if the contract does not have the version of --if-version.")]
    Delete(DeleteKeyspace),
    /// Protect a keyspace and its streams from being deleted or emptied through any API, also by root.
    #[command(after_help = "\
Examples:
  quorate keyspace protect orders
  quorate access status                     lists the protections

Deleting the keyspace or one of its streams, trimming, FLUSHDB and `restore --replace` then fail with PROTECTED. \
Clients can still change and delete single keys.")]
    Protect(NamedKeyspace),
    /// Lift a keyspace's protection.
    Unprotect(NamedKeyspace),
}

/// A keyspace, with the changes of its contract.
#[derive(Clone, Debug, Args)]
pub struct Alter {
    /// Its name
    pub name: String,
    /// Only if its contract has this version (`keyspace show` prints it)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub if_version: Option<u64>,
    /// Unset a field, such as quota-bytes, even if another option sets it; may be repeated
    #[arg(long, value_name = "FIELD")]
    pub unset: Vec<String>,
    /// The changed fields.
    #[command(flatten)]
    pub fields: Fields,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

impl Alter {
    /// The changes, as JSON.
    pub fn json(&self) -> Value {
        let mut changes = self.fields.json();
        for field in &self.unset {
            changes[field.replace('-', "_")] = Value::Null;
        }
        changes
    }
}

/// A keyspace to be deleted.
#[derive(Clone, Debug, Args)]
pub struct DeleteKeyspace {
    /// Its name
    pub name: String,
    /// Delete it without asking for its name
    #[arg(long)]
    pub yes: bool,
    /// Keep the keyspace's grants, users and roles for a new keyspace of this name
    #[arg(long)]
    pub keep_access: bool,
    /// Only if its contract has this version
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub if_version: Option<u64>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// A keyspace and fields of its contract.
#[derive(Clone, Debug, Args)]
pub struct Create {
    /// Its name: 1 to 64 characters of a-z, 0-9, `_` and `-`
    pub name: String,
    /// The contract.
    #[command(flatten)]
    pub fields: Fields,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// A keyspace.
#[derive(Clone, Debug, Args)]
pub struct NamedKeyspace {
    /// Its name
    pub name: String,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// All keyspaces.
#[derive(Clone, Debug, Args)]
pub struct ListKeyspaces {
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate apply`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Fail if the file names another keyspace")),
    after_help = "\
Examples:
  quorate apply contracts.toml --dry-run    only show what would change
  quorate apply contracts.toml

The file has a table for each keyspace, with the fields that differ from their defaults:

  [keyspaces.orders]
  idempotency_ttl_s = 3600
  quota_bytes = \"1GiB\"

The command first shows the differences. It creates missing keyspaces and alters those with another contract. \
Applying the same file again changes nothing. If a fixed field differs, nothing is applied (exit code 4). Keyspaces \
that the file does not name are not changed, and no keyspace is deleted.")]
pub struct Apply {
    /// The file, TOML
    pub file: PathBuf,
    /// Show the differences, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// The fields of a contract that have a flag on the command line.
#[derive(Clone, Debug)]
pub struct Fields(Map<String, Value>);

impl Fields {
    /// The given fields as JSON.
    pub fn json(&self) -> Value {
        self.0.clone().into()
    }
}

/// The flag of a field. Words pass unchecked, since the contract's parser has the better errors.
fn flag(field: &Field) -> Arg {
    let choices = field.choices().map(|words| format!(" [possible values: {}]", words.join(", ")));
    let help = field.help.trim_end_matches('.').to_owned() + &choices.unwrap_or_default();
    let long: &'static str = field.name.replace('_', "-").leak();
    let named = |value_name| Arg::new(field.name).long(long).help(help).value_name(value_name);
    match (field.kind, field.unit()) {
        (FieldKind::Word(_), _) => named("WORD"),
        (FieldKind::ReadLevel, _) => named("WORD").value_parser(read_word),
        (FieldKind::Truth, _) => named("BOOL").value_parser(value_parser!(bool)),
        (_, Some("bytes")) => named("BYTES").value_parser(units::bytes(units::ANY)),
        (_, Some("s")) => named("S").value_parser(units::seconds(units::ANY)),
        (_, Some("ms")) => named("MS").value_parser(units::milliseconds(units::ANY)),
        (FieldKind::Number(max), _) => named("N").value_parser(value_parser!(u64).range(0..=max)),
    }
}

/// Spells a consistency level as contracts do.
fn read_word(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(units::read_level(text).map_or_else(|_| text.to_owned(), |level| level.to_string()))
}

impl Args for Fields {
    fn augment_args(command: Command) -> Command {
        command.next_help_heading("Contract").args(FIELDS.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Fields::augment_args(command)
    }
}

impl FromArgMatches for Fields {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Fields, clap::Error> {
        let given = |field: &Field| {
            let value = match field.kind {
                FieldKind::Word(_) | FieldKind::ReadLevel => json!(matches.get_one::<String>(field.name)?),
                FieldKind::Truth => json!(matches.get_one::<bool>(field.name)?),
                FieldKind::Number(_) => json!(matches.get_one::<u64>(field.name)?),
            };
            Some((field.name.to_owned(), value))
        };
        Ok(Fields(FIELDS.iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Fields::from_arg_matches(matches).map(|given| self.0.extend(given.0))
    }
}
