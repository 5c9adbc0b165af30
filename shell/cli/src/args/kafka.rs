//! Flags of `quorate kafka`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Connection, without_alias};

/// `quorate kafka`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate kafka user add billing --password-file billing.password
  quorate kafka user list
  quorate kafka user remove billing

Clients need a user if the table [kafka] of the configuration has sasl = true. \
These users work only at the Kafka API. The users of `quorate user` work at every API. \
Topics are streams: see `quorate stream`, and docs/reference/kafka.md.")]
pub struct KafkaArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: KafkaCommand,
}

/// Subcommands of `quorate kafka`.
#[derive(Clone, Debug, Subcommand)]
pub enum KafkaCommand {
    /// Add, remove or list the users that authenticate with SASL.
    #[command(subcommand)]
    User(KafkaUserCommand),
}

/// Subcommands of `quorate kafka user`.
#[derive(Clone, Debug, Subcommand)]
pub enum KafkaUserCommand {
    /// Add a user, or replace the user's password.
    #[command(mut_arg("login", without_alias), mut_arg("login_password_file", self::without_alias))]
    Add {
        /// Name of the user
        name: String,
        /// File whose first line is the password [default: standard input]
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Connection to the cluster.
        #[command(flatten)]
        connection: Connection,
    },
    /// Remove a user.
    Remove {
        /// Name of the user
        name: String,
        /// Connection to the cluster.
        #[command(flatten)]
        connection: Connection,
    },
    /// List the users.
    List {
        /// Connection to the cluster.
        #[command(flatten)]
        connection: Connection,
    },
}
