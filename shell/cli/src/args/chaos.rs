//! Flags of `quorate chaos`.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use scenario::swarm::Feature;

use super::units;

/// `quorate chaos`.
#[derive(Clone, Debug, Args)]
pub struct ChaosArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ChaosCommand,
}

/// Subcommands of `quorate chaos`.
#[derive(Clone, Debug, Subcommand)]
pub enum ChaosCommand {
    /// Run a scenario against a cluster of real processes, and check the clients' histories.
    Run(Box<ChaosRun>),
    /// Run random mixes of clients, faults and operators' commands, such as reshards and restores.
    Swarm(Box<ChaosSwarm>),
    /// List the built-in scenarios, the faults that scenarios can name, and the features of a swarm.
    List,
}

/// `quorate chaos run`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate chaos list
  quorate chaos run all
  quorate chaos run partitions --nodes 5 --minutes 10 --report report.html
  quorate chaos run my-scenario.toml --history histories --seed 7
  quorate chaos run partitions --network namespaces
  quorate chaos run all --door etcd
  quorate chaos run all --start-etcd /usr/bin/etcd
  quorate chaos run quiet --etcd http://127.0.0.1:2379,http://127.0.0.1:22379

The command starts a cluster of this program on 127.0.0.1 in a temporary directory, injects the scenario's \
faults while clients send requests, heals the cluster, and checks the clients' histories. Ctrl-C ends the \
faults early, then heals and checks; a second Ctrl-C stops immediately. Only processes that the command \
started are ended.

Faults that cannot be injected into real processes, or not on this machine, are reported as skipped. The \
seed determines the schedule of faults, but not how the processes react. To analyse a failed run, read its \
report and its histories (--history), which `quorate check` can check again.

Exit codes: 0 valid, 1 invalid, 2 the scenario could not run, or wrong usage, 3 undecided (not a pass).")]
pub struct ChaosRun {
    /// A scenario: a file (TOML), or the name of a built-in one
    pub scenario: String,
    /// Number of nodes [default: the scenario's, or 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: Option<u16>,
    /// Minutes in which faults are injected [default: the scenario's, or 1]
    #[arg(long, value_name = "MINUTES", value_parser = parse_minutes)]
    pub minutes: Option<f64>,
    /// Seed of all random choices [default: random, and printed]
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Write the report to this file: one self-contained HTML page [default: chaos-SCENARIO-SEED.html]
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Keep the clients' histories in this directory
    #[arg(long, value_name = "DIR")]
    pub history: Option<PathBuf>,
    /// Test this program instead of the running one: another version of quorate
    #[arg(long, value_name = "PATH")]
    pub server: Option<PathBuf>,
    /// API that the clients use: Quorate's own over HTTP, or etcd's
    #[arg(long, value_enum, value_name = "API", default_value_t = ChaosDoor::Http, conflicts_with_all = ["start_etcd", "etcd"])]
    pub door: ChaosDoor,
    /// Test a running etcd v3 cluster: client addresses of its members, http://HOST:PORT, separated by commas
    #[arg(long, value_name = "URLS", value_delimiter = ',', value_parser = parse_endpoint, conflicts_with_all = ["server", "start_etcd", "nodes"])]
    pub etcd: Vec<SocketAddr>,
    /// Process ids of the members on this machine, in the order of --etcd; they may be paused, but are never
    /// stopped
    #[arg(long, value_name = "PIDS", value_delimiter = ',', requires = "etcd")]
    pub etcd_pids: Vec<u32>,
    /// Test etcd: start a cluster of this program, with links between its peers that faults can disturb
    #[arg(long, value_name = "PATH", conflicts_with = "server")]
    pub start_etcd: Option<PathBuf>,
    /// Links between the nodes: relays on 127.0.0.1, or, as root, the kernel's own links, on which packets are
    /// dropped
    #[arg(long, value_enum, value_name = "KIND", default_value_t = ChaosLinks::Proxy, conflicts_with = "etcd")]
    pub network: ChaosLinks,
    /// Stop searching for an order of a key's operations after this many steps; memory grows with them
    #[arg(long, value_name = "STEPS", default_value_t = ::check::BUDGET_DEFAULT)]
    pub budget: u64,
}

/// `quorate chaos swarm`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate chaos swarm
  quorate chaos swarm --minutes 60 --pairs
  quorate chaos swarm --features kafka_transactions,restore --python venv/bin/python
  quorate chaos swarm --seed 7 --exact --features payments,reshard,crashes --steps

Each seed draws some features, starts its own cluster on 127.0.0.1, and takes about a minute. \
Clients of the HTTP, Kafka and Redis APIs share one keyspace, and continue through the faults and \
commands. `quorate chaos list` describes the features. Features that cannot run are reported as \
skipped. A failed seed keeps its history, logs and data, and the next seed begins.

Exit codes: 0 valid, 1 invalid, 2 a seed could not run, or wrong usage, 3 interrupted (not a pass).")]
pub struct ChaosSwarm {
    /// A scenario with the table `swarm`, as the simulator prints it
    #[arg(value_name = "FILE")]
    pub scenario: Option<String>,
    /// Give every seed these features, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_feature)]
    pub features: Vec<Feature>,
    /// Draw no further features
    #[arg(long)]
    pub exact: bool,
    /// The first seed; the next seeds count up [default: random, and printed]
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Number of seeds [default: 5; with --seed 1; with --minutes unlimited]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: Option<u64>,
    /// Begin no seed after this many minutes
    #[arg(long, value_name = "MINUTES", value_parser = parse_minutes)]
    pub minutes: Option<f64>,
    /// Print the table of the pairs of features that have overlapped
    #[arg(long)]
    pub pairs: bool,
    /// Print each fault and command on standard error
    #[arg(long)]
    pub steps: bool,
    /// Test the nodes and commands of this program instead of the running one: quorate 0.7.0 or later
    #[arg(long, value_name = "PATH")]
    pub server: Option<PathBuf>,
    /// A Python with the package confluent-kafka, for the Kafka clients [default: python3]
    #[arg(long, value_name = "PATH")]
    pub python: Option<PathBuf>,
    /// Seconds after the last fault in which a request or command must succeed
    #[arg(long, value_name = "S", default_value_t = 300, value_parser = units::seconds(10..=3_600))]
    pub patience_s: u64,
    /// Give the nodes the free ports from this one on; they need up to 28 [default: between 12000 and 32000]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..))]
    pub first_port: Option<u16>,
}

fn parse_feature(text: &str) -> Result<Feature, String> {
    let found = Feature::ALL.iter().copied().find(|feature| feature.name() == text);
    found.ok_or_else(|| "no feature has this name; `quorate chaos list` shows the features".to_owned())
}

/// API that clients of Quorate use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ChaosDoor {
    /// Quorate's own
    Http,
    /// etcd's, over gRPC
    Etcd,
}

/// Kind of links between the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ChaosLinks {
    /// Relays on 127.0.0.1
    Proxy,
    /// A network namespace for each node, with nftables (root, `ip` and `nft`)
    Namespaces,
}

fn parse_minutes(text: &str) -> Result<f64, String> {
    let minutes = units::minutes(text)?;
    if minutes.is_finite() && (0.05..=360.0).contains(&minutes) {
        Ok(minutes)
    } else {
        Err(format!("`{text}` is not from 0.05 to 360 minutes"))
    }
}

fn parse_endpoint(text: &str) -> Result<SocketAddr, String> {
    let form = || format!("`{text}` is not http://HOST:PORT");
    let address = text.strip_prefix("http://").ok_or_else(form)?.trim_end_matches('/');
    address.to_socket_addrs().ok().and_then(|mut found| found.next()).ok_or_else(form)
}
