//! A further node for a cluster in this process.

use std::{path::Path, time::Duration};

use server::{ServerConfig, config::TlsFiles, tls::CertificateAuthority};
use types::NodeId;

use crate::{ports, support::config};

/// A generous limit, since elections and copies are slow on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Configuration of a node that joins with this token. `directory` has the cluster's authority in `ca`.
pub fn joining(directory: &Path, node: u64, token: &str) -> ServerConfig {
    let token_file = directory.join(format!("{node}.token"));
    std::fs::write(&token_file, token).unwrap();
    let mut config = config(&directory.join(node.to_string()));
    let authority = CertificateAuthority::open_or_create(&directory.join("ca")).unwrap();
    let files = authority.issue(config.cluster.parse().unwrap(), NodeId(node)).unwrap();
    let [http] = ports::free();
    (config.node, config.http, config.join_token_file) = (node, http.to_string(), Some(token_file));
    config.tls =
        Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
    config.completed().unwrap()
}

/// Waits until a condition of the cluster holds.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.unwrap_or_else(|_| panic!("not in time: {what}"));
}
