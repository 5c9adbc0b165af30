//! Valid configurations, and the errors for invalid ones.

use std::path::PathBuf;

use types::NodeId;

use super::*;

const CLUSTER: &str = "00112233445566778899aabbccddeeff";

fn minimal() -> String {
    format!("cluster = \"{CLUSTER}\"\nnode = 0\ndata_dir = \"/tmp/x\"\n")
}

const THREE: &str = r#"
cluster = "00112233445566778899aabbccddeeff"
node = 1
data_dir = "/var/lib/quorate"
http = "127.0.0.1:7401"
compress = true
keyspaces = ["default", "orders"]

[[members]]
node = 2
peer = "c:7502"

[[members]]
node = 0
peer = "a:7500"
http = "a:7400"

[[members]]
node = 1
peer = "b:7501"

[tls]
authority = "ca.pem"
certificate = "node.pem"
key = "node.key"

[limits]
pending_requests_max = 7

[timing]
tick_ms = 5
"#;

#[test]
fn a_minimal_file_is_a_cluster_of_one_on_loopback() {
    let config = ServerConfig::from_toml(&minimal()).unwrap();
    assert_eq!(config, ServerConfig::single(CLUSTER.parse().unwrap(), PathBuf::from("/tmp/x")));
    assert_eq!(config.member_ids(), [NodeId(0)]);
    assert!(!config.has_peers());
    assert!(config.http.starts_with("127.0.0.1:"));
}

#[test]
fn a_cluster_of_three_is_read_in_full() {
    let config = ServerConfig::from_toml(THREE).unwrap();
    assert_eq!(config.member_ids(), [NodeId(0), NodeId(1), NodeId(2)]);
    assert_eq!(config.peer_listen_address(), Some("b:7501"));
    assert_eq!(config.node_limits().pending_requests_max, 7);
    assert_eq!(config.node_limits().overlay_bytes, types::Limits::default().overlay_bytes);
    assert_eq!(config.timing.over_defaults().tick_ms, 5);
    let text = toml::to_string(&config).unwrap();
    assert_eq!(ServerConfig::from_toml(&text).unwrap(), config);
}

#[test]
fn every_key_that_can_be_written_can_be_read() {
    let mut config = ServerConfig::from_toml(THREE).unwrap();
    config.peer_listen = Some("0.0.0.0:7501".into());
    config.limits =
        LimitsConfig { idempotency_keys_max: Some(5), lanes: Some(1), ..LimitsConfig::with_defaults() };
    config.timing = TimingConfig::with_defaults();
    let text = toml::to_string(&config).unwrap();
    assert_eq!(ServerConfig::from_toml(&text).unwrap(), config);
}

#[test]
fn durations_and_sizes_may_have_units() {
    let read = |[progress, segment, reserve, delay]: [&str; 4]| {
        let limits = format!("limits = {{ segment_bytes = {segment}, memory_reserve_bytes = {reserve} }}");
        let kafka = format!("[kafka]\ninitial_rebalance_delay_ms = {delay}");
        ServerConfig::from_toml(&format!("{}etcd_progress_ms = {progress}\n{limits}\n{kafka}", minimal()))
            .unwrap()
    };
    assert_eq!(
        read(["'7d'", "'1GiB'", "\"1.5 MB\"", "'250'"]),
        read(["604800000", "1073741824", "1500000", "250"])
    );
}

#[test]
fn mistakes_are_named_with_what_would_be_right() {
    let single = |more: &str| format!("{}{more}", minimal());
    let cases = [
        (single("data_dirs = 1"), "did you mean `data_dir`?"),
        (single("[limits]\nsegment_byte = 1"), "did you mean `limits.segment_bytes`?"),
        (single("[timing]\nxyz = 1"), "the keys here are tick_ms"),
        (single("[[members]]\nnode = 0\npeers = 'a:1'"), "did you mean `members.peer`?"),
        (single("[limits]\nsegment_bytes = 1000"), "limits.segment_bytes: must be a multiple of 4096"),
        (single("[limits]\noverlay_bytes = 0"), "limits.overlay_bytes: must be at least 1"),
        (single("[limits]\nlanes = 0"), "limits.lanes: must be from 1 to 64"),
        (single("[limits]\nlanes = 65"), "limits.lanes: must be from 1 to 64"),
        (single("[timing]\nelection_ticks = 2"), "timing.election_ticks: must be more than"),
        (single("[limits]\nmove_bytes_per_s = '1KiB'"), "limits.move_bytes_per_s: must be at least 65536"),
        (single("[limits]\nscrub_bytes_per_s = '1KiB'"), "limits.scrub_bytes_per_s: must be at least 65536"),
        (single("[limits]\nscript_cpu_ms = 0"), "limits.script_cpu_ms: must be from 100 to 30000"),
        (single("join = []"), "needs certificates"),
        (format!("join = ['a']{THREE}"), "join: \"a\" is not an address"),
        (single("discovery = { founders = 3, peer = 'a:1' }"), "discovery.peer: must contain {node}"),
        (single("keyspaces = []"), "keyspaces: name at least one"),
        (single("keyspaces = ['a b']"), "\"a b\" is not a valid keyspace name"),
        (single("keyspaces = ['meta']"), "\"meta\" is not a valid keyspace name"),
        (single("http_connections_max = 0"), "http_connections_max: must be at least 1"),
        (single("[timing]\ntick_ms = '1GiB'"), "line 5: tick_ms: \"1GiB\" is not a duration"),
        (single("[timing]\ntick_ms = '1.5ms'"), "write whole milliseconds"),
        (single("[limits]\noverlay_bytes = '1G'"), "line 5: overlay_bytes: \"1G\" is not a size"),
        (single("[limits]\noverlay_bytes = '90000000TiB'"), "is too large"),
        (single("compress = 3"), "invalid type"),
        (single("not toml"), "configuration:"),
        (minimal().replace(CLUSTER, "12"), "32 hexadecimal digits"),
        (THREE.replace("node = 1\ndata", "node = 5\ndata"), "node 5 is missing"),
        (THREE.replace("node = 2", "node = 0"), "node 0 is listed twice"),
        (THREE.replace("peer = \"c:7502\"", ""), "node 2 has no `peer` address"),
        (THREE.replace("authority =", "authorities ="), "did you mean `tls.authority`?"),
    ];
    for (text, expected) in cases {
        let error = ServerConfig::from_toml(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}\n--> {error}");
    }
    let error = ServerConfig::from_file(std::path::Path::new("/no/such/file.toml")).unwrap_err();
    assert!(error.to_string().contains("/no/such/file.toml"), "{error}");
}

#[test]
fn clients_are_given_addresses_with_a_host() {
    let mut config = ServerConfig::from_toml(THREE).unwrap();
    config.etcd = Some("0.0.0.0:2379".into());
    config.members[0].etcd = Some("[::]:2379".into());
    config.members[1].etcd = Some("a:2379".into());
    let addresses: Vec<_> = config.announced().into_iter().map(|member| member.etcd).collect();
    assert_eq!(
        addresses,
        [None, Some("a:2379".into()), Some("b:2379".into())],
        "the host for peers, the port for clients"
    );
    assert_eq!(config.unannounced(), [2]);
    config.etcd = None;
    assert_eq!(config.unannounced(), [0_u64; 0], "etcd's clients are not served");
}

#[test]
fn several_nodes_need_certificates() {
    let mut config = ServerConfig::from_toml(THREE).unwrap();
    config.tls = None;
    assert!(config.check().unwrap_err().to_string().contains("certificates"));
}

#[test]
fn each_kafka_broker_needs_an_address_of_its_own() {
    let brokers = |text: &str| {
        let config = ServerConfig::from_toml(&format!("{text}[kafka]\nlisten = \"0.0.0.0:9092\"")).ok()?;
        let door = config.kafka.as_ref().unwrap();
        let brokers: Vec<_> =
            config.announced().iter().map(|member| door.broker(member, 9092).unwrap()).collect();
        Some(brokers.iter().map(|broker| format!("{} {}", broker.host, broker.port)).collect::<Vec<_>>())
    };
    let advertised = THREE.replace("http = \"a:7400\"", "kafka = \"[::1]:19092\"");
    assert_eq!(brokers(&advertised).unwrap(), ["c 9092", "::1 19092", "b 9092"]);
    assert_eq!(brokers(&THREE.replace("c:7502", "a:7502")), None);
    assert_eq!(brokers(&minimal()), None);
}
