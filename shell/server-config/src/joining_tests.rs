//! Configurations of nodes that join, and of nodes that share one file.

use std::fs;

use gateway::JoinToken;
use types::{ClusterId, NodeId, Timing};

use super::{ServerConfig, discovery::node_of_host, reading::parse};

const PODS: &str = r#"
cluster = "00112233445566778899aabbccddeeff"
node = "hostname"
data_dir = "/no/such/directory"
discovery.founders = 3
discovery.peer = "q-{node}.q:7500"
discovery.etcd = "q-{node}.q:2379"
tls = { authority = "ca.pem", certificate = "node-{node}.pem", key = "node-{node}.key" }
"#;

fn token() -> JoinToken {
    JoinToken {
        cluster: ClusterId([7; 16]),
        node: NodeId(3),
        invitation: 5,
        revision: 9,
        peers: [(NodeId(0), "a:7500".to_owned()), (NodeId(3), "d:7500".to_owned())].into(),
        timing: Timing { tick_ms: 7, ..Timing::default() },
        setup: Default::default(),
        ends_ms: u64::MAX,
        authority: "authority".to_owned(),
        certificate: Some("certificate".to_owned()),
        key: Some("key".to_owned()),
    }
}

#[test]
fn the_first_pods_found_the_cluster_and_later_pods_join() {
    let pod = |name| parse(PODS, name, None, None).unwrap().completed().unwrap();
    let (founder, later) = (pod("q-2"), pod("q-11.q.prod"));
    assert_eq!((founder.member_ids(), founder.joins()), ([0, 1, 2].map(NodeId).to_vec(), false));
    assert_eq!((later.node, later.joins(), later.peer_address()), (11, true, Some("q-11.q:7500")));
    assert_eq!(later.tls.as_ref().unwrap().key.to_str(), Some("node-11.key"));
    assert_eq!(later.members[1].etcd.as_deref(), Some("q-1.q:2379"));
    later.check().unwrap();
    assert_eq!(later.clone().completed().unwrap(), later);
    for name in ["", "quorate", "é", "q.1", "q-99999999999"] {
        assert!(node_of_host(name).is_err(), "{name}");
    }
}

#[test]
fn a_token_is_a_whole_configuration_and_the_directory_keeps_it() {
    let directory = tempfile::tempdir().unwrap();
    let (file, data_dir) = (directory.path().join("3.token"), directory.path());
    fs::write(&file, token().to_text()).unwrap();
    let first = ServerConfig::joining(&file, data_dir).unwrap().completed().unwrap();
    first.check().unwrap();
    assert_eq!((first.node, first.joins(), first.peer_listen_address()), (3, true, Some("d:7500")));
    assert_eq!(first.timing.over_defaults().tick_ms, 7);

    first.keep_token(&token()).unwrap();
    let certificate = first.token_files().certificate;
    fs::write(&certificate, "renewed").unwrap();
    first.keep_token(&token()).unwrap();
    assert_eq!(fs::read_to_string(certificate).unwrap(), "renewed");

    fs::remove_file(&file).unwrap();
    assert_eq!(ServerConfig::joining(&file, data_dir).unwrap().completed().unwrap(), first);
    let later = ServerConfig::from_sources(None, Some(data_dir), None).unwrap().completed().unwrap();
    assert_eq!(later, ServerConfig { join_token_file: None, ..first });
}

#[test]
fn a_node_reports_no_open_api_before_it_has_joined() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("3.token");
    fs::write(&file, token().to_text()).unwrap();
    let mut config = ServerConfig::joining(&file, directory.path()).unwrap().completed().unwrap();
    config.redis = Some(toml::from_str("listen = '127.0.0.1:0'\nlogin_required = true").unwrap());
    assert_eq!(config.access_warnings(), [""; 0]);
    config.keep_token(&token()).unwrap();
    assert!(config.access_warnings()[0].contains("without a credential"));
}

#[test]
fn a_token_that_does_not_fit_is_named_and_not_quoted() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("3.token");
    let error = |token: &str, text: &str| {
        fs::write(&file, token).unwrap();
        let config = parse(text, "", Some(directory.path()), Some(&file)).and_then(ServerConfig::completed);
        config.unwrap_err().to_string()
    };
    assert!(error(&token().to_text(), "node = 4").contains("the token is for node 3"));
    let plain = JoinToken { certificate: None, key: None, ..token() };
    assert!(error(&plain.to_text(), "").contains("--ca-key"));
    let other = error("a password", "");
    assert!(other.contains("not a join token") && !other.contains("a password"), "{other}");
}
