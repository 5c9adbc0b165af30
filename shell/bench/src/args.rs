//! Flags of `bench`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use cli_support::args::{Connection, units};

/// `quorate bench`.
#[derive(Clone, Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  quorate bench
  quorate bench --clients 64 --seconds 30 --rate 2000
  quorate bench failover --kills 20
  quorate bench --target etcd --endpoints http://127.0.0.1:2379 --workload put,range --clients 64

Durable quorum writes and then strong reads are measured for each number of clients, in two runs. The \
first run measures the throughput: each client sends its next request when it has the last response. \
The second run has a fixed rate. Its latencies count from when a request should have been sent, so a \
stall counts for every request that it delayed (no coordinated omission). All keys begin with \
quorate-bench/, and are deleted afterwards.

With --target etcd, the endpoints serve the etcd v3 API: those of etcd, or of Quorate. Each workload \
and number of clients is measured in a closed loop: operations per second, latencies, and, with \
--server-pid, the servers' resource usage. --rate sets the total number of requests per second, so \
that two systems can be compared under the same load."
)]
pub struct Bench {
    /// Another kind of measurement.
    #[command(subcommand)]
    pub command: Option<BenchCommand>,
    /// Numbers of concurrent clients, separated by commas
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_value = "1,64,256",
        value_parser = clap::value_parser!(u32).range(1..=4_096))]
    pub clients: Vec<u32>,
    /// Seconds per measurement
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = units::seconds(1..=86_400))]
    pub seconds: u64,
    /// Bytes of each value
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = units::bytes(0..=1_048_576))]
    pub value_bytes: u64,
    /// Number of different keys
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub keys: u32,
    /// Requests per second of the fixed-rate runs [default: 70% of the measured throughput]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// Nodes that the clients connect to
    #[arg(long, value_enum, default_value_t = Target::Leader)]
    pub target: Target,
    /// Do not delete the keys afterwards
    #[arg(long)]
    pub keep: bool,
    /// Options of `--target etcd`.
    #[command(flatten)]
    pub etcd: EtcdLoad,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `--target etcd`.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "With --target etcd")]
pub struct EtcdLoad {
    /// Workloads, separated by commas [default: all but `fill` and `outage`]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME,NAME")]
    pub workload: Vec<Workload>,
    /// Seconds of load before each measurement [default: 1]
    #[arg(long, value_name = "S", value_parser = units::seconds(0..=3_600))]
    pub warm_up: Option<u64>,
    /// Connections that the clients share, spread over the endpoints; at most one for each client [default: 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub connections: Option<u32>,
    /// Threads that the clients share; a single one leaves more processor time to servers on the same machine
    /// [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub threads: Option<u32>,
    /// Process ids of the servers, separated by commas, if they run on this machine: also measure their processor
    /// time, memory and disk writes
    #[arg(long, value_delimiter = ',', value_name = "PID,PID", value_parser = clap::value_parser!(u32).range(1..))]
    pub server_pid: Vec<u32>,
}

impl EtcdLoad {
    /// Whether any of these flags was given.
    pub fn is_used(&self) -> bool {
        !self.workload.is_empty()
            || self.warm_up.is_some()
            || self.connections.is_some()
            || self.threads.is_some()
            || !self.server_pid.is_empty()
    }
}

/// Workload of a client of etcd. Each client sends its next request when it has the last response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Put a random key.
    Put,
    /// Read a random key with a linearizable read.
    Range,
    /// Read a random key with a serializable read.
    SerializableRange,
    /// Four linearizable reads for each put.
    Mixed,
    /// Compare-and-swap: put a key if it still has the last known revision, otherwise read it.
    Txn,
    /// All clients watch one key, which is put again when all have received the event. Counts the events.
    Watch,
    /// Each client keeps its own lease alive, on its own stream.
    LeaseKeepAlive,
    /// Put every key once, and end.
    Fill,
    /// Send puts at a fixed rate over all endpoints, independently of their results, and measure the longest time
    /// without a success.
    Outage,
}

impl Workload {
    /// Workloads that run if none is named.
    pub const DEFAULT: [Workload; 7] = [
        Workload::Put,
        Workload::Range,
        Workload::SerializableRange,
        Workload::Mixed,
        Workload::Txn,
        Workload::Watch,
        Workload::LeaseKeepAlive,
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Workload::Put => "put",
            Workload::Range => "range",
            Workload::SerializableRange => "serializable-range",
            Workload::Mixed => "mixed",
            Workload::Txn => "txn",
            Workload::Watch => "watch",
            Workload::LeaseKeepAlive => "lease-keep-alive",
            Workload::Fill => "fill",
            Workload::Outage => "outage",
        }
    }
}

/// Nodes that a benchmark's clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// The leader, as for clients that follow the leader.
    Leader,
    /// Every endpoint in turn, as for clients behind a load balancer.
    Spread,
    /// Every endpoint in turn, with etcd's API: any etcd cluster, or Quorate's etcd API.
    Etcd,
}

/// Other measurements.
#[derive(Clone, Debug, Subcommand)]
pub enum BenchCommand {
    /// Time from killing the leader to the next acknowledged write.
    Failover(Failover),
}

/// `quorate bench failover`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate bench failover --kills 20
  quorate bench failover --nodes 5 --json

Starts a separate cluster, kills its leader with SIGKILL, and measures the time until the remaining \
nodes acknowledge a write that began after the kill. Then waits until the killed node has returned \
and caught up, and repeats.")]
pub struct Failover {
    /// Number of kills
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub kills: u32,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=99))]
    pub nodes: u16,
    /// Directory of the cluster [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// HTTP port of node 0 [default: one that is free, from 17400 up]
    #[arg(long, value_name = "BASE", value_parser = clap::value_parser!(u16).range(1..=65_236))]
    pub http_port: Option<u16>,
}
