//! Flags of `dev` and `server`.

use std::{net::SocketAddr, path::PathBuf};

use clap::{ArgAction, Args, Subcommand};

use super::{Credential, DEV_HTTP_PORT, DEV_HTTP_PORT_MAX, DEV_NODES_MAX, node::DiskLoss};

/// `quorate dev`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate dev                               three nodes, data in ./quorate-data
  quorate dev --nodes 1                     one node, no replication
  quorate dev --data-dir /tmp/q --http-port 9000
  quorate dev --json                        one JSON object per event
  quorate dev add                           in another terminal: start a further node
  quorate dev remove 0                      in another terminal: retire node 0

Node i (from 0) serves HTTP on 127.0.0.1:(BASE + i), etcd's API on BASE + 200 + i, Redis' clients on \
BASE + 300 + i, Redis Cluster's clients on BASE + 350 + i, Kafka's clients on BASE + 400 + i, and \
listens for peers on BASE + 100 + i. \
The directory holds cluster.toml, the certificate authority in tls/, each node's data in node-i/ \
and its log in node-i.log. Run the command again with the same directory to restart the cluster. \
A node that dies is restarted, unless it has failed to start 5 times in a row. \
Ctrl-C stops all nodes; their data stays. A second Ctrl-C kills them.")]
pub struct Dev {
    /// A change of the running cluster.
    #[command(subcommand)]
    pub command: Option<DevCommand>,
    /// Number of nodes [default: as many as the directory has; 3 in a new one]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(DEV_NODES_MAX)))]
    pub nodes: Option<u16>,
    /// Zones, which the nodes without a zone get in turn
    #[arg(long, value_name = "ZONE,ZONE", value_delimiter = ',', value_parser = parse_zone)]
    pub zones: Vec<String>,
    /// Directory of the cluster; created if it does not exist
    #[arg(long, global = true, value_name = "DIR", default_value = "quorate-data")]
    pub data_dir: PathBuf,
    /// HTTP port of node 0
    #[arg(
        long,
        value_name = "BASE",
        default_value_t = DEV_HTTP_PORT,
        value_parser = clap::value_parser!(u16).range(1..=i64::from(DEV_HTTP_PORT_MAX))
    )]
    pub http_port: u16,
    /// Keyspace of a Redis database; repeat for each [default: 0=default, and N=redis-N up to 15]
    #[arg(long = "redis-database", value_name = "N=KEYSPACE", action = ArgAction::Append, value_parser = parse_database)]
    pub redis_databases: Vec<(u32, String)>,
    /// Let the Redis ports also answer as sentinels, for a master of this name
    #[arg(long, value_name = "NAME")]
    pub redis_sentinel: Option<String>,
    /// Let the other Redis ports call themselves replicas of that master; they still accept writes
    #[arg(long, requires = "redis_sentinel")]
    pub redis_sentinel_roles: bool,
    /// Let the Redis Cluster ports run a pipeline's shards at the same time, without an order across shards
    #[arg(long)]
    pub redis_cluster_parallel: bool,
    /// Setting of the table `[kafka]`, such as sasl=true; repeat for each [default: auto_create_topics=true,
    /// initial_rebalance_delay_ms=0]
    #[arg(long, value_name = "KEY=VALUE", action = ArgAction::Append)]
    pub kafka: Vec<String>,
    /// Host name under which HTTP clients may reach the nodes, besides localhost and IP addresses; repeat for each
    #[arg(long = "allow-host", value_name = "NAME", action = ArgAction::Append)]
    pub allowed_hosts: Vec<String>,
    /// Report a node that dies, but do not restart it
    #[arg(long)]
    pub no_restart: bool,
}

/// Subcommands of `quorate dev`, which change the cluster that `quorate dev` runs in the same directory.
#[derive(Clone, Debug, Subcommand)]
pub enum DevCommand {
    /// Start a further node in the running cluster, and wait until it has joined.
    #[command(after_help = "\
Examples:
  quorate dev add
  quorate dev add --data --count 6        six data nodes, for balanced keyspaces
  quorate dev add --standby --count 3     a second region, for `quorate standby switch`
  quorate dev add --zone b
  quorate dev add --data-dir /tmp/q

The running `quorate dev` invites the next number, issues its certificate, and starts the node. A single node is first \
prepared and restarted. A second node stays a learner until you add a third node. \
After `quorate access enable`, log in as a user with the action operate.

To rehearse the loss of a region, start `quorate dev` with --no-restart, add standby nodes, kill the voters, and run \
`quorate recover run` with the directory of a standby node. The lost nodes are not started again, and their files \
stay.")]
    Add(DevAdd),
    /// Retire a node of the running cluster, and wait until it has handed over its data.
    Remove(DevRemove),
}

/// `quorate dev add`.
#[derive(Clone, Debug, Args)]
pub struct DevAdd {
    /// Number of nodes to add, one after the other
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(DEV_NODES_MAX)))]
    pub count: u16,
    /// Add data nodes, which keep only shards of balanced keyspaces; the default once there are 7 voters
    #[arg(long)]
    pub data: bool,
    /// Add standby nodes, which copy the Raft keyspaces without a vote; with --data, they stand by as data nodes
    #[arg(long)]
    pub standby: bool,
    /// Zone of the new nodes [default: their side's zone with the fewest nodes, if the cluster has zones]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    pub zone: Option<String>,
    /// The login.
    #[command(flatten)]
    pub credential: Credential,
}

/// `quorate dev remove`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate dev remove 0
  quorate dev remove 1 --below-three --data-dir /tmp/q

The rules are those of `quorate node remove`. The node's directory stays, and the node is not started again.")]
pub struct DevRemove {
    /// The node's number
    #[arg(value_name = "NODE")]
    pub node: u16,
    /// Statements about the node's disk.
    #[command(flatten)]
    pub loss: DiskLoss,
    /// Allow fewer than three voters to remain; such a cluster survives no failure
    #[arg(long)]
    pub below_three: bool,
    /// The login.
    #[command(flatten)]
    pub credential: Credential,
}

/// `quorate server`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate server --config /etc/quorate/server.toml
  quorate server --config /etc/quorate/server.toml --check               check the file
  quorate server --data-dir /var/lib/quorate --cluster-id 6f1c…          a single node
  quorate server --data-dir /var/lib/quorate --join-token 3.token        after `quorate node add`

  quorate server --node 0 --data-dir /var/lib/quorate --http 10.0.0.1:7400 \\
      --peer-listen 10.0.0.1:7500 --member 0=10.0.0.1:7500 --member 1=10.0.0.2:7500 \\
      --member 2=10.0.0.3:7500 --cluster-id 6f1c…(32 hexadecimal digits) \\
      --tls-ca ca.pem --tls-cert node-0.pem --tls-key node-0.key

docs/reference/configuration.md describes every key of the file. Flags override the file. Logs go to standard error. \
After SIGTERM or Ctrl-C, the node responds to all accepted requests, then stops.")]
pub struct Server {
    /// Configuration file (TOML); limits and timing can be set only there
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// File with the token from `quorate node add`, with which an empty data directory joins its cluster
    #[arg(long, value_name = "FILE")]
    pub join_token: Option<PathBuf>,
    /// Never found a cluster: on an empty directory, wait for an invitation, and dial any members at these addresses
    #[arg(long, value_name = "HOST:PORT,HOST:PORT", num_args = 0..=1, value_delimiter = ',')]
    pub join: Option<Vec<String>>,
    /// Number of this node, from 0; fixed for the life of its data directory
    #[arg(long, value_name = "ID")]
    pub node: Option<u64>,
    /// Directory of this node's data
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address of the HTTP API
    #[arg(long, value_name = "ADDR:PORT")]
    pub http: Option<SocketAddr>,
    /// Let clients of other machines use the APIs without a credential. Anybody who reaches a port can then read and
    /// change everything
    #[arg(long)]
    pub allow_anonymous: bool,
    /// Let clients of other machines send passwords and tokens without TLS. Anybody who can read the network can then
    /// log in as these clients
    #[arg(long)]
    pub allow_plaintext: bool,
    /// Address of the etcd API; without it, the API is off
    #[arg(long, value_name = "ADDR:PORT")]
    pub etcd: Option<SocketAddr>,
    /// Keyspace that the etcd API serves [default: default]
    #[arg(long, value_name = "NAME")]
    pub etcd_keyspace: Option<String>,
    /// Address of the Redis API; without it, the API is off
    #[arg(long, value_name = "ADDR:PORT")]
    pub redis: Option<SocketAddr>,
    /// Address of the Kafka API; without it, the API is off
    #[arg(long, value_name = "ADDR:PORT")]
    pub kafka: Option<SocketAddr>,
    /// Address on which to listen for peers
    #[arg(long, value_name = "ADDR:PORT")]
    pub peer_listen: Option<SocketAddr>,
    /// Number and peer address of a member, including this node; repeat for each
    #[arg(long = "member", value_name = "ID=HOST:PORT", action = ArgAction::Append, value_parser = parse_member)]
    pub members: Vec<(u64, String)>,
    /// Id of the cluster: 32 hexadecimal digits, the same on every node
    #[arg(long, value_name = "HEX")]
    pub cluster_id: Option<types::ClusterId>,
    /// Vote although other members have not reported that they are new too: only for a new cluster with missing
    /// machines
    #[arg(long)]
    pub first_election: bool,
    /// Certificate of the authority that signs peers' certificates (PEM)
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// This node's certificate (PEM)
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// This node's private key (PEM)
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Check the configuration and the files that it names, and exit: 0 if a node could start with it
    #[arg(long)]
    pub check: bool,
    /// Filter for the log, such as `info` or `server=debug,warn`
    #[arg(long, value_name = "FILTER", env = "QUORATE_LOG", default_value = "info")]
    pub log: String,
    /// Accepted without an effect: the exit code always says whether a restart can help
    #[arg(long, hide = true)]
    pub detailed_exit_codes: bool,
    /// Hold a pending upgrade to this release, so that a rollback works until `quorate upgrade finalize`
    #[arg(long, env = "QUORATE_HOLD_UPGRADE", value_parser = clap::builder::FalseyValueParser::new())]
    pub hold_upgrade: bool,
    /// Print one JSON object on standard output when ready, and when the node was removed.
    #[arg(long, hide = true)]
    pub ready_json: bool,
    /// Stop when standard input ends, because the process that started this one has exited.
    #[arg(long, hide = true)]
    pub exit_on_stdin_close: bool,
}

fn parse_zone(text: &str) -> Result<String, String> {
    server::config::check_zone(text).map(|()| text.to_owned())
}

fn parse_database(text: &str) -> Result<(u32, String), String> {
    let form = || format!("`{text}` is not N=KEYSPACE, for example 1=sessions");
    let (number, keyspace) = text.split_once('=').ok_or_else(form)?;
    types::contract::check_name(keyspace).map_err(|problem| problem.message)?;
    Ok((number.parse().map_err(|_| form())?, keyspace.to_owned()))
}

fn parse_member(text: &str) -> Result<(u64, String), String> {
    let form = || format!("`{text}` is not ID=HOST:PORT, for example 0=10.0.0.1:7500");
    let (id, address) = text.split_once('=').ok_or_else(form)?;
    let id = id.parse().map_err(|_| form())?;
    let (host, port) = address.rsplit_once(':').ok_or_else(form)?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(form());
    }
    Ok((id, address.to_owned()))
}
