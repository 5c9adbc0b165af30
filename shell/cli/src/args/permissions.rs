//! Flags of `quorate role`, `quorate access` and `quorate audit`.

use std::path::PathBuf;

use access::{Action, AuditLevel};
use clap::{Arg, ArgGroup, Args, Subcommand, builder::PossibleValuesParser};
use quorate::streams::Start;

use super::{BindRole, Connection, Named, NamedBinding, OfUser, SelectedNames, units};

/// Subcommands of `quorate role`.
#[derive(Clone, Debug, Subcommand)]
pub enum RoleCommand {
    /// Allow actions to a role, and create the role if it is new.
    #[command(after_help = "\
Examples:
  quorate role grant shop read,write --keyspace default --prefix shop/
  quorate role grant shop read,write --keyspace default --stream-prefix shop. --group-prefix shop.
  quorate role grant shop read,write --channel-prefix shop/
  quorate role grant reports read --all-keyspaces
  quorate role grant shop-admin admin --keyspace shop
  quorate role grant monitoring monitor

Actions:
  read, write   on a keyspace, on names in a keyspace, or on Redis' channels
  manage        create, alter, trim and delete streams and groups
  admin         everything in a keyspace, including its own users
  monitor       status and metrics         audit    read the audit log
  operate       nodes and keyspaces        backup   take a complete backup
  describe, create, delete, alter, describe-configs, alter-configs, all
                single operations of Kafka's ACLs, on named streams, groups or transactions

The keyspace must exist. Without names, a grant covers all of it. A consumer needs read on its stream and on its \
group. Every client has the role `anonymous`, and each user has the role `user:NAME`. docs/reference/permissions.md \
lists the permissions of every call.")]
    Grant {
        /// The role and its grants.
        #[command(flatten)]
        grant: RoleGrant,
        /// Accept a keyspace that does not exist. The grant opens the next keyspace of that name
        #[arg(long, conflicts_with = "all_keyspaces")]
        before_creation: bool,
    },
    /// Take grants from a role.
    #[command(after_help = "\
Examples:
  quorate role revoke shop write --keyspace default --prefix shop/

Name the grant exactly as `quorate role show` prints it: a part of a grant cannot be revoked.")]
    Revoke(RoleGrant),
    /// Give a role to an issuer's tokens that have certain claims.
    #[command(after_help = "\
Examples:
  quorate role bind operators --issuer corp --claim groups=sre
  quorate role bind shop --issuer k8s --claim sub=system:serviceaccount:shop:checkout
  quorate role bind shop --issuer k8s --claim /kubernetes.io/namespace=shop

A claim matches if it has the value, or is a list with it. A name with a leading slash is a path to a nested claim. \
`quorate issuer list` shows the bindings.")]
    Bind(BindRole),
    /// Remove a binding. Open connections lose its role.
    Unbind(NamedBinding),
    /// Set a role's audit level, or create a role that a keyspace owns.
    #[command(after_help = "\
Examples:
  quorate role set shop --audit writes
  quorate role set cashier --owner shop")]
    Set(SetRole),
    /// Remove a role, also from its users and tokens.
    Remove(Named),
    /// List the roles that you may see, with their grants.
    List(Connection),
    /// Show a role's grants and users.
    Show(Named),
}

/// `quorate role grant` and `revoke`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("keyspace", without_default))]
pub struct RoleGrant {
    /// Name of the role
    pub role: String,
    /// The actions, separated by commas
    #[arg(value_name = "ACTION", value_delimiter = ',', required = true, value_parser = actions())]
    pub actions: Vec<String>,
    /// Every keyspace, also future ones
    #[arg(long, conflicts_with = "keyspace")]
    pub all_keyspaces: bool,
    /// The names in the keyspace.
    #[command(flatten)]
    pub names: SelectedNames,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate role set`.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("settings").args(["audit", "owner"]).required(true).multiple(true))]
pub struct SetRole {
    /// The data requests of the role's users that the audit log records
    #[arg(long, value_name = "LEVEL", value_parser = PossibleValuesParser::new(AuditLevel::ALL.map(AuditLevel::name)))]
    pub audit: Option<String>,
    /// Keyspace whose administrators may change the new role
    #[arg(long, value_name = "KEYSPACE")]
    pub owner: Option<String>,
    /// The role.
    #[command(flatten)]
    pub role: Named,
}

/// Subcommands of `quorate access`.
#[derive(Clone, Debug, Subcommand)]
pub enum AccessCommand {
    /// Make the cluster's users the only way into all APIs, permanently.
    #[command(after_help = "\
Examples:
  quorate access enable --token-file admin.token --dry-run
  quorate access enable --token-file admin.token
  quorate access enable --token-file admin.token --reject-unknown

Log in as a user with the role root. The command imports etcd's and Kafka's users, the tokens file and the Redis \
password. If clients without a user made requests in the last 24 hours, the command lists them, changes nothing, and \
exits with 4. Commands that only manage users, tokens and access do not count. Afterwards, every command needs a \
login: export QUORATE_TOKEN_FILE=FILE.")]
    Enable(EnableAccess),
    /// Show whether access control is enforced, with its warnings and the protected keyspaces and streams.
    Status(Connection),
    /// Answer whether a user may do something, and why.
    #[command(after_help = "\
Examples:
  quorate access check --user ann write --keyspace default --key shop/cart
  quorate access check --user anonymous read --keyspace default --prefix public/
  quorate access check monitor                                       the user that logs in

Actions and names are those of `quorate role grant`. Exit code 0 if everything is allowed, 1 otherwise.")]
    Check(CheckAccess),
    /// Change the settings of access control.
    #[command(after_help = "\
Examples:
  quorate access set --stale-s 5m

A node that is cut off from the majority does not learn of revocations. It serves weak reads and degraded writes by \
its last copy of the users for stale_s, and then rejects them. The default is 10 s, and 24 hours in keyspaces with \
on_partition = degrade or accept.")]
    Set {
        /// Time for which a node that is cut off uses its copy of the users and roles
        #[arg(long, value_name = "S", value_parser = units::seconds(units::ANY))]
        stale_s: u64,
        /// Connection to the cluster.
        #[command(flatten)]
        connection: Connection,
    },
    /// Print a root token for one hour, after all administrators' credentials are lost.
    #[command(after_help = "\
Examples:
  quorate access recover --data-dir /var/lib/quorate > root.token
  quorate access recover --data-dir quorate-data/node-0 > root.token       for `quorate dev`
  quorate user set admin --password-file new.pw --token-file root.token

Run the command on a node's machine, as the user that runs the node. The node must be running, and must reach a \
majority. The audit log records the token's creation.")]
    Recover {
        /// Data directory of a running node
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
}

/// `quorate access enable`.
#[derive(Clone, Debug, Args)]
pub struct EnableAccess {
    /// Continue although recent clients without a user are locked out
    #[arg(long)]
    pub reject_unknown: bool,
    /// Merge an etcd or Kafka user with another user of the same name
    #[arg(long)]
    pub merge: bool,
    /// Only show the users that would be imported, and the clients that would be locked out
    #[arg(long)]
    pub dry_run: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate access check`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("keyspace", without_default))]
pub struct CheckAccess {
    /// The actions, separated by commas
    #[arg(value_name = "ACTION", value_delimiter = ',', required = true, value_parser = actions())]
    pub actions: Vec<String>,
    /// The names in the keyspace.
    #[command(flatten)]
    pub names: SelectedNames,
    /// The user.
    #[command(flatten)]
    pub of: OfUser,
}

/// `quorate audit`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate audit
  quorate audit --follow --from latest
  quorate audit --json | jq 'select(.outcome == \"denied\")'

With --json, each line is one record. Reading needs the action audit, which root has. \
docs/operating/security.md describes the records.")]
pub struct Audit {
    /// Continue with new records
    #[arg(long)]
    pub follow: bool,
    /// The first record: earliest, latest, an offset, or time:MS
    #[arg(long, value_name = "POSITION", default_value = "earliest")]
    pub from: Start,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

fn actions() -> PossibleValuesParser {
    PossibleValuesParser::new(Action::ALL.map(Action::name))
}

/// A grant's keyspace is never a default, which could give rights to other data than its author means.
fn without_default(keyspace: Arg) -> Arg {
    keyspace
        .default_value("")
        .hide_default_value(true)
        .help("Keyspace of the permission; there is no default")
}
