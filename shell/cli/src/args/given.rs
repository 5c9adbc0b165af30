//! The options that a command line names, and those among them that its command cannot use.
//!
//! Guarantee: no named option is ignored silently. A command says that an option has no effect, and fails if it would
//! otherwise act on other data than the option selects. Environment variables serve many commands, so most commands
//! do not report them.

use std::{collections::BTreeSet, time::Duration};

use bench::Target;
use clap::{ArgMatches, FromArgMatches, parser::ValueSource};
use quorate::wire::Endpoint;
use transfer::ExpectedData;

use super::{
    AccessCommand, Cli, Command, Connection, Export, KeyspaceCommand, NodeCommand, PlacerCommand,
    RoleCommand, TokenCommand, stream::StreamCommand,
};
use crate::{
    failure::{Failure, IgnoredOption},
    nodes,
};

const TLS: [&str; 3] = ["tls_ca", "tls_cert", "tls_key"];
/// The options that reach a cluster's HTTP API.
const HTTP: [&str; 8] = [
    "endpoints",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "token_file",
    "login",
    "login_password_file",
    "timeout_ms",
];
/// The options that reach a cluster's etcd API.
const ETCD: [&str; 5] = ["etcd_endpoints", "etcd_user", "etcd_cacert", "etcd_cert", "etcd_key"];
const KEYSPACE: [&str; 1] = ["keyspace"];
const TIMEOUT: [&str; 1] = ["timeout_ms"];

/// The options on a command line, without defaults and environment variables.
#[derive(Debug)]
pub struct GivenOptions {
    /// Names of the options' fields.
    ids: BTreeSet<String>,
    /// The connection, if the command has one.
    pub connection: Option<Connection>,
}

/// Names of options' fields, with the reason why a command ignores the options.
type Rule = (&'static [&'static str], String);

fn rule(ids: &'static [&'static str], reason: &str) -> Vec<Rule> {
    vec![(ids, reason.to_owned())]
}

/// The rule of a command that has its keyspace as an argument.
fn of_named_keyspace(name: &str, connection: &Connection) -> Vec<Rule> {
    match name == connection.keyspace {
        true => Vec::new(),
        false => rule(&KEYSPACE, &format!("the command applies to keyspace {name:?}")),
    }
}

impl GivenOptions {
    /// The options of a command and its subcommands.
    pub fn of(mut matches: &ArgMatches) -> GivenOptions {
        let mut ids = BTreeSet::new();
        loop {
            // The IDs include global options of a subcommand, for which `value_source` panics.
            let is_given = |id: &&str| {
                matches.try_contains_id(id).is_ok()
                    && matches.value_source(id) == Some(ValueSource::CommandLine)
            };
            ids.extend(matches.ids().map(|id| id.as_str()).filter(is_given).map(str::to_owned));
            let Some((_, inner)) = matches.subcommand() else { break };
            matches = inner;
        }
        // The time limit has a default, so every command with a connection has a value for it.
        let has_connection = matches.ids().any(|id| id == "timeout_ms");
        let connection = has_connection.then(|| Connection::from_arg_matches(matches));
        GivenOptions { ids, connection: connection.and_then(Result::ok) }
    }

    /// Whether the command line has the option with this field name.
    pub fn has(&self, id: &str) -> bool {
        self.ids.contains(id)
    }

    /// The given options that the command does not use.
    ///
    /// # Errors
    /// If the command would act on other data than an option selects.
    pub fn ignored(&self, cli: &Cli) -> Result<Vec<IgnoredOption>, Failure> {
        self.check_selection(&cli.command)?;
        let (mut ignored, mut left) = (Vec::new(), self.ids.clone());
        for (ids, reason) in [self.of_command(cli), self.of_connection()].concat() {
            for id in ids.iter().filter(|id| left.remove(**id)) {
                let option = format!("--{}", id.replace('_', "-"));
                ignored.push(IgnoredOption { option, reason: reason.clone() });
            }
        }
        Ok(ignored)
    }

    /// The data that `export` must find behind the etcd API.
    pub fn expected_data<'a>(&self, export: &'a Export) -> ExpectedData<'a> {
        ExpectedData {
            cluster: self.compares_clusters(export).then_some(&export.connection),
            keyspace: export.connection.named_keyspace().filter(|_| self.has("keyspace")),
        }
    }

    /// Whether `export` compares the cluster of the etcd API with the cluster of `--endpoints`. Addresses of the etcd
    /// API override `QUORATE_ENDPOINTS`.
    fn compares_clusters(&self, export: &Export) -> bool {
        !export.connection.is_default() && (self.has("endpoints") || export.etcd.is_default())
    }

    fn check_selection(&self, command: &Command) -> Result<(), Failure> {
        let named = self.connection.as_ref().and_then(Connection::named_keyspace);
        let differs =
            |only: &Option<String>| only.as_deref().zip(named).is_some_and(|(only, named)| only != named);
        let is_empty = self.has("keyspace") && named.is_none();
        let two = ("--only and --keyspace name different keyspaces", "give only one of them");
        let all = ("--keyspace is empty", "name a keyspace, or omit --keyspace to select all keyspaces");
        let (problem, next_step) = match command {
            Command::LostWrites(args) if differs(&args.only) => two,
            Command::Plan(args) if differs(&args.only) => two,
            Command::LostWrites(args) if is_empty && args.only.is_none() && args.acknowledge.is_some() => all,
            Command::Reapply(args) if is_empty && args.yes => all,
            Command::Restore(args) if is_empty && !args.dry_run => all,
            Command::Export(args)
                if args.etcd_snapshot.is_none() && self.has("etcd_endpoints") && !self.has("endpoints") =>
            {
                (
                    "--etcd-endpoints applies only to --etcd-snapshot, so the export might read another cluster",
                    "name the nodes' HTTP addresses with --endpoints",
                )
            }
            Command::Token(TokenCommand::Create(_)) if self.has("keyspace") => {
                ("--keyspace does not limit a token", "limit the token to roles of its user with --role")
            }
            Command::Role(RoleCommand::Bind(_)) if self.has("keyspace") => {
                ("--keyspace does not limit a binding", "bind a role that has grants only in that keyspace")
            }
            Command::Check(args) if args.list && args.history.is_some() => {
                ("--list checks no history", "omit --list to check the history")
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(format!("{problem}; nothing was done")).next(next_step))
    }

    fn of_command(&self, cli: &Cli) -> Vec<Rule> {
        let whole_cluster = || rule(&KEYSPACE, "the command applies to the whole cluster");
        let only_file = "the command only verifies the file, and asks no cluster";
        match &cli.command {
            Command::Keyspace(args) => {
                let (name, connection) = match &args.command {
                    KeyspaceCommand::List(_) => return rule(&KEYSPACE, "the command lists all keyspaces"),
                    KeyspaceCommand::Create(args) => (&args.name, &args.connection),
                    KeyspaceCommand::Show(args)
                    | KeyspaceCommand::Protect(args)
                    | KeyspaceCommand::Unprotect(args) => (&args.name, &args.connection),
                    KeyspaceCommand::Alter(args) => (&args.name, &args.connection),
                    KeyspaceCommand::Reshard(args) => (&args.name, &args.connection),
                    KeyspaceCommand::Place(args) => (&args.name, &args.connection),
                    KeyspaceCommand::Delete(args) => (&args.name, &args.connection),
                };
                of_named_keyspace(name, connection)
            }
            Command::Placer(PlacerCommand::LeadIn(args)) => of_named_keyspace(&args.name, &args.connection),
            Command::LostWrites(args) if args.data_dir.is_some() => {
                rule(&HTTP, "with --data-dir, the command asks no cluster")
            }
            Command::Standby(_) => [whole_cluster(), self.of_dry_run()].concat(),
            Command::Role(RoleCommand::Grant { .. } | RoleCommand::Revoke(_))
            | Command::Access(AccessCommand::Check(_)) => Vec::new(),
            Command::User(_) | Command::Role(_) | Command::Token(_) => {
                rule(&KEYSPACE, "only a grant has a keyspace; see `quorate role grant --help`")
            }
            Command::Access(_)
            | Command::Issuer(_)
            | Command::Login(_)
            | Command::Logout(_)
            | Command::Whoami(_)
            | Command::Audit(_)
            | Command::Events(_)
            | Command::Defragment(_)
            | Command::Ledger(_)
            | Command::Placer(PlacerCommand::Hold(_) | PlacerCommand::Release(_))
            | Command::Kafka(_)
            | Command::Upgrade(_) => whole_cluster(),
            Command::Node(args) if matches!(args.command, NodeCommand::Rebuild(_)) => Vec::new(),
            Command::Node(args) => [whole_cluster(), self.of_node_command(&args.command)].concat(),
            Command::Dev(args) if args.command.is_some() => rule(
                &["nodes", "zones", "http_port", "kafka", "no_restart"],
                "the running `quorate dev` decides this",
            ),
            Command::Lab(args) if args.command.is_some() => {
                rule(&["nodes", "http_port"], "the running `quorate lab` decides this")
            }
            Command::Verify(_) => rule(&TIMEOUT, "the requests have a fixed time limit"),
            Command::Status(_) => rule(&TIMEOUT, "the command asks each node once, with a fixed time limit"),
            Command::Plan(args) if args.nodes.is_some() => rule(&HTTP, "a plan with --nodes asks no cluster"),
            Command::Backup(args) if args.check => {
                [rule(&HTTP, only_file), rule(&KEYSPACE, "the command verifies the whole file")].concat()
            }
            Command::Backup(args) if args.data_dir.is_some() => {
                rule(&HTTP, "with --data-dir, the command asks no cluster")
            }
            Command::Restore(args) if args.dry_run => {
                [rule(&HTTP, only_file), rule(&["replace", "without_standby"], only_file)].concat()
            }
            Command::Backup(_) | Command::Restore(_) => self.waits(backup_commands::PATIENCE),
            Command::Export(args) if args.etcd_snapshot.is_none() => {
                rule(&ETCD, "the option applies only to --etcd-snapshot")
            }
            Command::Export(args) if !self.compares_clusters(args) => {
                rule(&HTTP, "a snapshot is read from the etcd API, whose options begin with --etcd-")
            }
            Command::Bench(args) if args.target == Target::Etcd => {
                let login =
                    rule(&["login", "login_password_file"], "the command does not log in at the etcd API");
                [
                    rule(
                        &["keyspace", "token_file"],
                        "the etcd API serves one keyspace, and has no such token",
                    ),
                    login,
                ]
                .concat()
            }
            Command::Check(args) if args.list => {
                rule(&["checker", "svg", "budget", "clock_slack_ms"], "--list checks no history")
            }
            Command::Stream(args) if cli.json && matches!(args.command, StreamCommand::Read(_)) => {
                rule(&["values"], "--json prints whole records")
            }
            Command::Completions(_) => rule(&["json"], "the output is a script"),
            _ => Vec::new(),
        }
    }

    fn of_node_command(&self, command: &NodeCommand) -> Vec<Rule> {
        let own = match command {
            NodeCommand::List(args) if args.dry_run => return rule(&["dry_run"], "a list changes nothing"),
            NodeCommand::Replace(args) if args.new_disk => self.waits(nodes::REPLACE_TIMEOUT),
            NodeCommand::Replace(args) if args.peer.is_none() => {
                rule(&["zone", "http", "etcd", "kafka"], "only --peer invites the new node")
            }
            NodeCommand::Prepare(args) if args.config.is_some() && !args.options.waits() => {
                rule(&HTTP, "with --config, the command asks no node")
            }
            NodeCommand::Certificate(args) if args.cluster_id.is_some() => {
                rule(&HTTP, "with --cluster-id, the command asks no cluster")
            }
            _ => Vec::new(),
        };
        [own, self.of_dry_run()].concat()
    }

    fn of_dry_run(&self) -> Vec<Rule> {
        if self.has("dry_run") { rule(&["wait"], "a dry run has nothing to wait for") } else { Vec::new() }
    }

    /// The rule of a command that has a shortest time limit.
    fn waits(&self, least: Duration) -> Vec<Rule> {
        match &self.connection {
            Some(connection) if connection.timeout() < least => {
                rule(&TIMEOUT, &format!("a request of this command may take at least {} s", least.as_secs()))
            }
            _ => Vec::new(),
        }
    }

    fn of_connection(&self) -> Vec<Rule> {
        let Some(connection) = &self.connection else { return Vec::new() };
        let mut rules = Vec::new();
        if connection.is_default() {
            rules.extend(rule(&["endpoints"], "it is empty, so the command uses the nodes of `quorate dev`"));
        }
        if connection.credential.names_password() {
            rules.extend(rule(&["token_file"], "the command logs in with a password"));
        }
        if connection.named_keyspace().is_none() {
            rules.extend(rule(&KEYSPACE, "it is empty"));
        }
        if connection.endpoints().is_ok_and(|endpoints| !endpoints.iter().any(Endpoint::is_https)) {
            rules.extend(rule(&TLS, "no endpoint begins with https://, so the connection is not encrypted"));
        }
        rules
    }
}
