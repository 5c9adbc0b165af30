//! Flags of `quorate node`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::Connection;

/// Default directory of the certificate authority.
const TLS_DIR_DEFAULT: &str = "quorate-tls";

/// `quorate node`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
A new machine needs one token and one command:
  quorate node add 3 --peer 10.0.0.4:7500 --ca-key ca.key > 3.token
  quorate server --data-dir /var/lib/quorate --join-token 3.token        on the new machine

A node is invited, copies the data as a learner, becomes a voter, hands over its data when it leaves, and is removed. \
The cluster takes these steps in the background, and no other node restarts. Every change is safe to repeat, and a \
change that would cost a quorum is refused with the reason. `quorate plan --add N --remove N` predicts the result.")]
pub struct NodeArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: NodeCommand,
}

/// Subcommands of `quorate node`.
#[derive(Clone, Debug, Subcommand)]
pub enum NodeCommand {
    /// List the nodes with their state, disk, release, address and membership.
    List(ListNodes),
    /// Invite a new node, and print the token with which it joins.
    Add(AddNode),
    /// Make a learner a voter.
    Promote(PromoteNode),
    /// Let a node hand over its data and leave, or withdraw its invitation.
    Remove(RemoveNode),
    /// Invite or remove the highest nodes, so that the cluster has the nodes from 0 to COUNT - 1.
    Resize(ResizeNodes),
    /// Let another node take a node's place, or replace its lost disk.
    Replace(ReplaceNode),
    /// Change the addresses of a node.
    Update(UpdateNode),
    /// Give a single node the certificate that it needs before other nodes can join.
    Prepare(PrepareNode),
    /// Issue nodes' certificates into files, from the cluster's certificate authority or from a new authority.
    Certificate(Certificates),
    /// Replace a node's replica of a keyspace with a snapshot from its leader.
    Rebuild(Rebuild),
}

/// `quorate node rebuild`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node rebuild 2
  quorate node rebuild 2 --keyspace orders

For a replica that differs from the others: `quorate status` names it. The replica's log and votes stay. Until the \
snapshot is installed, the replica acknowledges no writes. More: docs/operating/troubleshooting.md")]
pub struct Rebuild {
    /// The node's number
    #[arg(value_name = "NODE")]
    pub node: u64,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Options of every change of the nodes.
#[derive(Clone, Debug, Args)]
pub struct ChangeOptions {
    /// Check the change and describe its result, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Wait until the change is complete, and show its progress; the change continues if you interrupt the wait
    #[arg(long)]
    pub wait: bool,
}

impl ChangeOptions {
    /// Whether the command waits. A dry run has nothing to wait for.
    pub fn waits(&self) -> bool {
        self.wait && !self.dry_run
    }
}

/// A node's zone, and the addresses at which clients reach it.
#[derive(Clone, Debug, Default, Args)]
pub struct ClientAddresses {
    /// Zone of the node, such as eu-west-1a
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Address at which clients reach the node's HTTP API
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub http: Option<String>,
    /// Address at which clients reach the node's etcd API
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub etcd: Option<String>,
    /// Address at which clients reach the node's Kafka API
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub kafka: Option<String>,
}

/// An operator's statements about the disk of a node that leaves.
#[derive(Clone, Debug, Args)]
pub struct DiskLoss {
    /// State that the node's disk is lost; the node then hands over nothing, and can never return with that disk
    #[arg(long, group = "lost_disk")]
    pub lost: bool,
    /// Accept the loss of writes that only lost disks had; `quorate lost-writes` then lists the keyspaces
    #[arg(long, requires = "lost_disk")]
    pub accept_data_loss: bool,
}

/// `quorate node list`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node list
  quorate node list --wait        first wait for all changes that are under way
  quorate node list --json

STATE says whether a node runs and is accepted. MEMBERSHIP says whether it is invited, a learner, a voter, a data \
node, a standby node, leaving or lost. During a switch, a demoted voter is becoming a standby node. The list is the \
view of one node and needs no majority, so other nodes may see different states.")]
pub struct ListNodes {
    /// Wait until no change is under way, and show the progress; an unused invitation is no such change
    #[arg(long)]
    pub wait: bool,
    /// Has no effect, because a list changes nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node add`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node add 3 --peer 10.0.0.4:7500 --ca-key ca.key > 3.token
  quorate server --data-dir /var/lib/quorate --join-token 3.token        on the new machine
  quorate node add 3 --peer 10.0.0.4:7500 --wait > /dev/null             wait until node 3 votes
  quorate node add 5 --peer 10.9.0.1:7500 --standby > 5.token            a copy in another region

Standard output has only the token, which admits one empty disk within an hour. With --ca-key, the token also holds \
the node's certificate and key: keep it secret. Without it, the node needs a certificate in its configuration's \
[tls]. With --wait, the token is printed first, and the command then waits for the node that you start with it.

The node copies the data as a learner, and becomes a voter when it has caught up. A second node waits for a third \
node, because two voters survive no failure. A single node needs `quorate node prepare` before others can join.

A standby node copies the Raft keyspaces, and never votes by itself. `quorate standby switch` makes it a voter, as \
does `quorate recover run` after the loss of all voters. With --standby --data, the node becomes a data node then.")]
pub struct AddNode {
    /// Number of the new node, which no removed node has had
    #[arg(value_name = "NODE")]
    pub node: u64,
    /// Address at which the other nodes reach the new node
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub peer: String,
    /// Further addresses of the new node.
    #[command(flatten)]
    pub addresses: ClientAddresses,
    /// Private key of the cluster's certificate authority, with which to issue the node's certificate into the token
    #[arg(long, value_name = "FILE")]
    pub ca_key: Option<PathBuf>,
    /// Keep the node a learner until `quorate node promote`
    #[arg(long)]
    pub learner: bool,
    /// Make it a data node, which keeps only shards of balanced keyspaces; the default once there are 7 voters
    #[arg(long, conflicts_with = "learner")]
    pub data: bool,
    /// Make it a standby node, for which no write waits
    #[arg(long, conflicts_with = "learner")]
    pub standby: bool,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node promote`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Example:
  quorate node promote 3 --wait

Promotion is automatic, except for a node that was added with --learner, and for the second node of a cluster. A \
learner that has not caught up is refused with exit code 5. With --wait, the command waits for it to catch up first.")]
pub struct PromoteNode {
    /// The learner's number
    #[arg(value_name = "NODE")]
    pub node: u64,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node remove`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node remove 2 --dry-run
  quorate node remove 2 --wait
  quorate node remove 2 --lost --wait        the machine will never return
  quorate node remove 2 --cancel             the node stays after all

Keep the node running: it gives up its votes, hands over the data that only it has, and then exits by itself. Its \
data directory is refused from then on, and you can delete it. A removal is refused if the remaining nodes that run \
would be no majority, or fewer than a keyspace's fixed number of replicas.")]
pub struct RemoveNode {
    /// The node's number
    #[arg(value_name = "NODE")]
    pub node: u64,
    /// Statements about the node's disk.
    #[command(flatten)]
    pub loss: DiskLoss,
    /// Allow fewer than three voters to remain; such a cluster survives no failure
    #[arg(long)]
    pub below_three: bool,
    /// Cancel the removal under way; the node gets its votes and its share of the shards back
    #[arg(long, conflicts_with_all = ["lost", "accept_data_loss", "below_three"])]
    pub cancel: bool,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node resize`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node resize 5 --peer 'quorate-{node}.quorate:7500'        then start the nodes 3 and 4
  quorate node resize 3                                             then stop them

For nodes that share a configuration with [discovery], and so need no token. The command waits until each surplus node \
has left, but does not wait for invited nodes. It cancels the removal of a node below COUNT, and never declares a disk \
lost. It removes no standby node. Repeat it after an interruption.")]
pub struct ResizeNodes {
    /// The new number of nodes, at least 3
    #[arg(value_name = "COUNT", value_parser = clap::value_parser!(u64).range(3..=types::limits::NODES_MAX as u64))]
    pub count: u64,
    /// Peer address of the new nodes, with {node} for each number
    #[arg(long, value_name = "HOST:PORT", value_parser = address_template)]
    pub peer: Option<String>,
    /// Check and list the changes, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node replace`.
#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("successor").required(true).args(["with", "new_disk"]),
    after_help = "\
Examples:
  quorate node replace 2 --with 3 --peer 10.0.0.4:7500 --ca-key ca.key > 3.token
  quorate node replace 2 --with 3 --wait               node 3 is invited or a learner already
  quorate node replace 2 --with 3 --lost --wait        the old machine will never return
  quorate node replace 2 --new-disk --wait

With --with, the old node votes until the new node has caught up, so the cluster keeps its fault tolerance. With \
--peer, the new node is invited first, and standard output has only its token, as for `quorate node add`.

A node whose data directory was emptied or lost has forgotten its votes, so the others refuse it. Start it with an \
empty data directory, then run this command with --new-disk. A majority of the nodes must run. If a condition is not \
met, the command names it."
)]
pub struct ReplaceNode {
    /// The node's number
    #[arg(value_name = "NODE")]
    pub node: u64,
    /// Number of the node that takes its place
    #[arg(long, value_name = "NODE")]
    pub with: Option<u64>,
    /// Confirm that the node now runs on an empty data directory
    #[arg(long, group = "lost_disk", conflicts_with_all = ["peer", "ca_key", "zone", "http", "etcd", "kafka"])]
    pub new_disk: bool,
    /// Invite the node of --with, which the other nodes reach at this address
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub peer: Option<String>,
    /// Further addresses of the new node.
    #[command(flatten)]
    pub addresses: ClientAddresses,
    /// Private key of the cluster's certificate authority, with which to issue the certificate into the token
    #[arg(long, value_name = "FILE", requires = "peer")]
    pub ca_key: Option<PathBuf>,
    /// Statements about the old node's disk.
    #[command(flatten)]
    pub loss: DiskLoss,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node update`.
#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("changed").required(true).multiple(true).args(["peer", "zone", "http", "etcd", "kafka"]),
    after_help = "\
Examples:
  quorate node update 2 --peer 10.0.1.3:7500
  quorate node update 2 --http node2.example.org:7400 --zone eu-west-1b

The command records where the others reach the node. It does not change where the node listens: restart the node \
with its new configuration. An address that you do not give keeps its value. A running node records the client \
addresses and the zone from its own configuration, which replace the values given here."
)]
pub struct UpdateNode {
    /// The node's number
    #[arg(value_name = "NODE")]
    pub node: u64,
    /// Address at which the other nodes reach the node
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub peer: Option<String>,
    /// Further addresses of the node.
    #[command(flatten)]
    pub addresses: ClientAddresses,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node prepare`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node prepare --peer 10.0.0.1:7500 --tls-dir /etc/quorate/tls         asks the running node
  quorate node prepare --peer 10.0.0.1:7500 --config /etc/quorate/server.toml  reads the node's file

A single node has no certificate and no peer port. Run this command on its machine. It creates a certificate authority \
and the node's certificate, unless they exist, and prints lines of configuration on standard output. Put the lines at \
the top of the node's file, restart the node, and invite two more nodes with `quorate node add`.

The lines include `join`: the node then never founds a second cluster if it finds its data directory empty. \
With --wait, the command ends when the node has restarted with the lines.")]
pub struct PrepareNode {
    /// Address at which other nodes will reach this node
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    pub peer: String,
    /// Directory for the authority (ca.pem, ca.key) and the node's certificate; created if it does not exist
    #[arg(long, value_name = "DIR", default_value = TLS_DIR_DEFAULT)]
    pub tls_dir: PathBuf,
    /// The node's configuration file, which is only read; without it, the running node is asked for its identity
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Options of the change.
    #[command(flatten)]
    pub options: ChangeOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate node certificate`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate node certificate 3 --tls-dir tls                           if the join token has no key
  quorate node certificate 0 1 2 --tls-dir new-tls --new-authority   to replace the authority
  quorate node certificate 0 1 2 --tls-dir tls --new-authority \\
    --cluster-id $(openssl rand -hex 16)                             for a new cluster

The directory has the authority in ca.pem and ca.key. Each node gets node-N.pem and node-N.key, which are valid for a \
year. Existing files stay while they are valid for 30 more days. Nodes find changed files without a restart.

To replace the authority, take each step on all nodes before the next step: append the new ca.pem to the file of \
`tls.authority`, install the new certificate and key, and remove the old authority from the file.")]
pub struct Certificates {
    /// Numbers of the nodes
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<u64>,
    /// Directory of the authority, into which the certificates are written
    #[arg(long, value_name = "DIR", default_value = TLS_DIR_DEFAULT)]
    pub tls_dir: PathBuf,
    /// Create an authority if the directory has none
    #[arg(long)]
    pub new_authority: bool,
    /// ID of the cluster; without it, the running cluster is asked
    #[arg(long, value_name = "HEX")]
    pub cluster_id: Option<types::ClusterId>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// Parses `HOST:PORT` with `{node}`.
fn address_template(text: &str) -> Result<String, String> {
    if !text.contains("{node}") {
        return Err("the address needs {node}, as in quorate-{node}.quorate:7500".to_owned());
    }
    address(&text.replace("{node}", "0")).map(|_| text.to_owned())
}

/// Parses `HOST:PORT`.
fn address(text: &str) -> Result<String, String> {
    let is_host =
        |host: &str| !host.is_empty() && host.chars().all(|char| char.is_ascii_graphic() && char != '/');
    match text.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err("an address is HOST:PORT without a scheme, for example 10.0.0.4:7500".to_owned()),
    }
}
