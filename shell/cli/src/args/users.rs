//! Flags of `quorate user` and `quorate token`.

use std::path::PathBuf;

use access::Api;
use clap::{Args, Subcommand};
use quorate::api::access::CertificateName;

use super::{Connection, units, without_alias};

/// Subcommands of `quorate user`.
#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user.
    #[command(after_help = "\
Examples:
  quorate user add admin --role root --password-file admin.pw
  quorate user add ann --role shop --password-file ann.pw --scram      also for Kafka's SCRAM
  quorate user add billing --role shop --certificate http=billing.example
  quorate user add metrics --role monitoring                           then create a token for it

The roles must exist: `quorate role grant` creates them. --password-file names the new user's password. The command \
itself logs in with --token-file, or with --login and --login-password-file.")]
    Add(UserFields),
    /// Change a user's password, certificates, limits or owner.
    #[command(after_help = "\
Examples:
  quorate user set ann --password-file new.pw
  quorate user set ann --password-file new.pw --login ann --login-password-file old.pw
  quorate user set ann --requests-per-s 500 --connections 20
  quorate user set ann --disable

Anything that is not named stays as it is. A new password ends the logins with the old password, but not the user's \
tokens. Users may change their own password.")]
    Set(SetUser),
    /// Give roles to a user.
    #[command(after_help = "Examples:\n  quorate user grant ann shop,monitoring")]
    Grant(UserRoles),
    /// Take roles from a user.
    #[command(after_help = "Examples:\n  quorate user revoke ann shop")]
    Revoke(UserRoles),
    /// Remove a user with all credentials. The user's watches, subscriptions and consumers end.
    Remove(Named),
    /// List the users that you may see.
    List(Connection),
    /// Show a user's roles, credentials and limits.
    Show(Named),
}

/// A user or a role.
#[derive(Clone, Debug, Args)]
pub struct Named {
    /// Its name
    pub name: String,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// A user, with the fields that `add` and `set` share.
#[derive(Clone, Debug, Args)]
#[allow(clippy::duplicated_attributes, reason = "clap calls the method once for each argument")]
#[command(mut_arg("login", without_alias), mut_arg("login_password_file", without_alias))]
pub struct UserFields {
    /// Name of the user
    pub name: String,
    /// Roles to give to the user, separated by commas; `root` allows everything
    #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
    pub roles: Vec<String>,
    /// File whose first line is the user's new password; - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Let the password also work with Kafka's SCRAM, whose stored hashes are weaker
    #[arg(long, requires = "password_file")]
    pub scram: bool,
    /// Common name of a client certificate that logs the user in at http, etcd, redis or kafka; may be repeated
    #[arg(long = "certificate", value_name = "API=NAME", value_parser = certificate)]
    pub certificates: Vec<CertificateName>,
    /// Keyspace whose administrators may change the user
    #[arg(long, value_name = "KEYSPACE")]
    pub owner: Option<String>,
    /// Limit of the user's requests per second at each node; 0 for none
    #[arg(long, value_name = "N")]
    pub requests_per_s: Option<u32>,
    /// Limit of the user's bytes per second at each node; 0 for none
    #[arg(long, value_name = "BYTES", value_parser = units::bytes(units::ANY))]
    pub bytes_per_s: Option<u64>,
    /// Limit of the user's open connections at each node; 0 for none
    #[arg(long, value_name = "N")]
    pub connections: Option<u32>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate user set`.
#[derive(Clone, Debug, Args)]
pub struct SetUser {
    /// Remove the password
    #[arg(long, conflicts_with = "password_file")]
    pub no_password: bool,
    /// Certificate that no longer logs the user in; may be repeated
    #[arg(long, value_name = "API=NAME", value_parser = certificate)]
    pub remove_certificate: Vec<CertificateName>,
    /// Let only root change the user
    #[arg(long, conflicts_with = "owner")]
    pub no_owner: bool,
    /// Reject all credentials of the user, but keep them
    #[arg(long)]
    pub disable: bool,
    /// Accept the user's credentials again
    #[arg(long, conflicts_with = "disable")]
    pub enable: bool,
    /// The user, and the other changes.
    #[command(flatten)]
    pub fields: UserFields,
}

/// `quorate user grant` and `revoke`.
#[derive(Clone, Debug, Args)]
pub struct UserRoles {
    /// Name of the user
    pub name: String,
    /// The roles, separated by commas
    #[arg(value_name = "ROLE", value_delimiter = ',', required = true)]
    pub roles: Vec<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Subcommands of `quorate token`.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token, and print it.
    #[command(after_help = "\
Examples:
  quorate token create --user admin > admin.token
  quorate token create --user ann --password-file ann.pw > ann.token   ann gets her own token
  quorate token create --user ann --role shop --ttl-s 30d --label deploy

Standard output has only the token. The cluster stores a hash, so the token cannot be shown again. \
Use it with --token-file, QUORATE_TOKEN_FILE or `Authorization: Bearer`, or as the user's password.")]
    Create(CreateToken),
    /// List the IDs and expiry times of tokens, of all users that you may see or of --user.
    List(OfUser),
    /// Revoke a token. Its connections end, and so do the credentials that its user has created with it.
    Revoke {
        /// The token's ID, as `quorate token list` shows it
        // Text, since clap's error would repeat a token that is given by mistake.
        id: String,
        /// Connection to the cluster.
        #[command(flatten)]
        connection: Connection,
    },
}

/// The user that a command is about.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("login", without_alias))]
pub struct OfUser {
    /// The user that the command is about; with only --password-file, the command also logs in as this user
    #[arg(long, value_name = "USER")]
    pub user: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate token create`.
#[derive(Clone, Debug, Args)]
pub struct CreateToken {
    /// Lifetime of the token, such as 12h or 30d [default: unlimited]
    #[arg(long, value_name = "S", value_parser = units::seconds(1..=u64::MAX / 1_000))]
    pub ttl_s: Option<u64>,
    /// Limit the token to these of its user's roles, separated by commas [default: all]
    #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
    pub roles: Vec<String>,
    /// Purpose of the token, for `quorate token list`
    #[arg(long, value_name = "TEXT")]
    pub label: Option<String>,
    /// The token's user.
    #[command(flatten)]
    pub of: OfUser,
}

impl OfUser {
    /// The connection. A password without a user of its own belongs to `--user`, as in other commands.
    pub fn connection(&self) -> Connection {
        let mut connection = self.connection.clone();
        let credential = &mut connection.credential;
        if credential.login.is_none() && credential.login_password_file.is_some() {
            credential.login.clone_from(&self.user);
        }
        connection
    }
}

fn certificate(text: &str) -> Result<CertificateName, String> {
    match text.split_once('=') {
        Some((api, name)) if api.parse::<Api>().is_ok() && !name.is_empty() => {
            Ok(CertificateName { api: api.to_owned(), name: name.to_owned() })
        }
        _ => Err(format!("write API=NAME, where API is one of {}", Api::ALL.map(Api::name).join(", "))),
    }
}
