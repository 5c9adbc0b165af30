//! `quorate node prepare` and `certificate`: the files with which nodes prove their identity to each other.

use std::{
    path::{self, Path},
    time::Duration,
};

use serde_json::json;
use server::{
    ServerConfig,
    tls::{CertificateAuthority, TlsError},
};
use tokio::time::sleep;
use types::{ClusterId, NodeId};

use super::report::DRY_RUN;
use crate::{
    args::{Certificates, Connection, PrepareNode},
    client::Call,
    failure::{Exit, Failure},
    output::{say, tell},
};

/// Interval at which `prepare --wait` asks whether the node has restarted.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The identity of a node, and the size of its cluster.
struct NodeSummary {
    cluster: ClusterId,
    node: u64,
    /// Number of its cluster's members.
    members: usize,
}

impl NodeSummary {
    async fn running(connection: &Connection) -> Result<NodeSummary, Failure> {
        let status = connection.client()?.status().send().await?.into_result();
        let cluster =
            status.cluster.parse::<ClusterId>().map_err(|error| Failure::error(error.to_string()))?;
        Ok(NodeSummary { cluster, node: status.node, members: status.members.len() })
    }

    fn configured(path: &Path) -> Result<NodeSummary, Failure> {
        let invalid = |error: server::ConfigError| Failure::usage(error.to_string());
        let config = ServerConfig::from_file(path).map_err(invalid)?;
        let cluster = config.cluster_id().map_err(invalid)?;
        Ok(NodeSummary { cluster, node: config.node, members: config.member_ids().len() })
    }
}

pub(super) async fn prepare(args: PrepareNode, json: bool) -> Result<(), Failure> {
    let NodeSummary { cluster, node, members } = match &args.config {
        Some(path) => NodeSummary::configured(path)?,
        None => NodeSummary::running(&args.connection).await?,
    };
    if members > 1 {
        return Err(Failure::error(format!("the cluster has {members} nodes, and needs no preparation"))
            .next("invite a further node with `quorate node add`"));
    }
    let directory = path::absolute(&args.tls_dir)?;
    if !args.options.dry_run {
        let authority = CertificateAuthority::open_or_create(&directory).map_err(unusable)?;
        authority.issue(cluster, NodeId(node)).map_err(unusable)?;
    }
    let [authority, ca_key, certificate, key] =
        ["ca.pem", "ca.key", &format!("node-{node}.pem"), &format!("node-{node}.key")]
            .map(|name| directory.join(name).to_string_lossy().into_owned());
    let lines = configuration(node, &args.peer, [&authority, &certificate, &key]);
    if json {
        say!(
            "{}",
            json!({
                "node": node, "cluster": cluster.to_string(), "peer": args.peer, "authority": authority,
                "ca_key": ca_key, "certificate": certificate, "key": key, "configuration": lines,
                "dry_run": args.options.dry_run,
            })
        );
    } else {
        say!("{}", lines.trim_end());
        tell!(
            "Put these lines at the top of the node's configuration, in place of any `members`, and restart the node.\n\
             A node without a configuration file takes these flags instead:\n  \
             --join --member {node}={} --tls-ca {authority} --tls-cert {certificate} --tls-key {key}\n\
             Then invite two more nodes: quorate node add N --peer HOST:PORT --ca-key {ca_key} > N.token",
            args.peer
        );
        if args.options.dry_run {
            tell!("{DRY_RUN}");
        }
    }
    if args.options.waits() {
        until_prepared(&args.connection, node, &args.peer).await?;
    }
    Ok(())
}

/// The lines that open a single node's port for peers. They begin no table, so they can precede any file.
fn configuration(node: u64, peer: &str, files: [&str; 3]) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let (peer, [authority, certificate, key]) = (quoted(peer), files.map(quoted));
    format!(
        "join = []\nmembers = [{{ node = {node}, peer = {peer} }}]\n\
         tls.authority = {authority}\ntls.certificate = {certificate}\ntls.key = {key}\n"
    )
}

/// Waits until the node serves with this peer address. The operator restarts it meanwhile.
async fn until_prepared(connection: &Connection, node: u64, peer: &str) -> Result<(), Failure> {
    let client = connection.client()?;
    loop {
        match client.status().send().await.map_err(Failure::from) {
            Ok(status) => {
                let own = status.members.iter().find(|member| member.node == node);
                if status.ready && own.is_some_and(|own| own.peer.as_deref() == Some(peer)) {
                    return Ok(());
                }
            }
            Err(failure) if failure.exit == Exit::Unavailable => {}
            Err(failure) => return Err(failure),
        }
        sleep(POLL_EVERY).await;
    }
}

pub(super) async fn issue(args: Certificates, json: bool) -> Result<(), Failure> {
    let authority_file = args.tls_dir.join("ca.pem");
    if !args.new_authority && !authority_file.exists() {
        return Err(Failure::usage(format!("{} does not exist; nothing was done", authority_file.display()))
            .next("name the directory of the cluster's authority with --tls-dir, or add --new-authority"));
    }
    let cluster = match args.cluster_id {
        Some(cluster) => cluster,
        None => NodeSummary::running(&args.connection).await?.cluster,
    };
    let authority = CertificateAuthority::open_or_create(&args.tls_dir).map_err(unusable)?;
    let mut issued = Vec::new();
    for &node in &args.nodes {
        let files = authority.issue(cluster, NodeId(node)).map_err(unusable)?;
        let (certificate, key) = (files.certificate.to_string_lossy(), files.key.to_string_lossy());
        if !json {
            say!("node {node}: {certificate} and {key}");
        }
        issued.push(json!({ "node": node, "certificate": certificate, "key": key }));
    }
    if json {
        let authority = authority_file.to_string_lossy();
        say!("{}", json!({ "cluster": cluster.to_string(), "authority": authority, "nodes": issued }));
    }
    Ok(())
}

fn unusable(error: TlsError) -> Failure {
    Failure::error(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_complete_the_file_of_a_single_node() {
        let lines = configuration(4, "[::1]:7500", ["/a \"b\"/ca.pem", "c", "k"]);
        let file =
            format!("{lines}cluster = \"{}\"\nnode = 4\ndata_dir = \"d\"\n[limits]\n", ClusterId([1; 16]));
        let config = ServerConfig::from_toml(&file).expect("valid");
        assert!(config.joins() && config.has_peers());
        assert_eq!(config.peer_listen_address(), Some("[::1]:7500"));
        assert_eq!(config.tls.expect("certificates").authority, Path::new("/a \"b\"/ca.pem"));
    }
}
