//! Three real nodes in this process.

use std::path::Path;

use quorate::Client;
use server::{
    config::{Member, TlsFiles},
    tls::CertificateAuthority,
};
use types::{ClusterId, NodeId};

use crate::{
    ports,
    support::{Running, config, start},
};

/// Three nodes in three zones, and a client that knows them all.
pub async fn cluster(directory: &Path) -> (Vec<Running>, Client) {
    let authority = CertificateAuthority::open_or_create(&directory.join("ca")).unwrap();
    let members: Vec<Member> = (ports::free::<3>().into_iter().zip(0..))
        .map(|(peer, node)| {
            let zone = Some(format!("zone-{node}"));
            Member { node, peer: Some(peer.to_string()), http: None, etcd: None, kafka: None, zone }
        })
        .collect();
    let starts = (0..3).map(|node| {
        let mut config = config(&directory.join(node.to_string()));
        let cluster: ClusterId = config.cluster.parse().unwrap();
        let files = authority.issue(cluster, NodeId(node)).unwrap();
        (config.node, config.members) = (node, members.clone());
        config.tls =
            Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
        tokio::spawn(start(config))
    });
    let mut nodes = Vec::new();
    for node in starts.collect::<Vec<_>>() {
        nodes.push(node.await.unwrap().unwrap());
    }
    let client = Client::new(nodes.iter().map(|node| node.url(""))).unwrap();
    (nodes, client)
}
