//! The services `Cluster` and `Maintenance` of the etcd API, called by an etcd client.

use std::{path::Path, time::Duration};

use etcd::pb::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DowngradeRequest, HashKvRequest,
    HashRequest, MemberAddRequest, MemberListRequest, MoveLeaderRequest, PutRequest, SnapshotRequest,
    StatusRequest, StatusResponse, downgrade_request::DowngradeAction,
};
use etcd_rpc::etcdserverpb::{
    cluster_client::ClusterClient, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use reqwest::Client;
use ring::digest::{SHA256, digest};
use server::{
    ServerConfig,
    config::{Member, TlsFiles},
    tls::CertificateAuthority,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{Code, transport::Channel};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use types::{ClusterId, NodeId};

use crate::{
    ports,
    support::{Running, config, start},
    three::start_all,
};

/// A generous limit, since elections are slow on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

async fn channel(server: &Running) -> Channel {
    let address = server.ready.etcd.expect("it serves etcd's API");
    Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

async fn maintenance(server: &Running) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel(server).await)
}

async fn single(data_dir: &Path) -> Running {
    let mut config = config(data_dir);
    config.etcd = Some("127.0.0.1:0".to_owned());
    start(config).await.unwrap()
}

async fn put(server: &Running, key: &str, value: &str) {
    let request =
        PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
    KvClient::new(channel(server).await).put(request).await.unwrap();
}

async fn status(server: &Running) -> StatusResponse {
    maintenance(server).await.status(StatusRequest {}).await.unwrap().into_inner()
}

#[tokio::test]
async fn a_member_tells_what_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let server = single(directory.path()).await;
    put(&server, "a", "1").await;
    let found = status(&server).await;
    assert_eq!(found.version.split('.').count(), 3);
    assert!(found.version.split('.').all(|part| part.parse::<u32>().is_ok()), "{}", found.version);
    let length = std::fs::metadata(directory.path().join("state.redb")).unwrap().len();
    assert_eq!((found.db_size as u64, found.db_size_in_use), (length, 2));
    let header = found.header.unwrap();
    assert_eq!((found.leader, header.member_id, header.revision), (1, 1, 2));
    assert_eq!(found.raft_applied_index, found.raft_index);
    assert!(found.raft_term >= 1 && found.errors.is_empty() && !found.is_learner);

    let mut cluster = ClusterClient::new(channel(&server).await);
    for linearizable in [false, true] {
        let members =
            cluster.member_list(MemberListRequest { linearizable }).await.unwrap().into_inner().members;
        let [member] = &members[..] else { panic!("{members:?}") };
        assert_eq!((member.id, member.name.as_str()), (1, "node-0"));
        assert_eq!(member.client_ur_ls, ["http://127.0.0.1:0"]);
    }
    let refused = cluster.member_add(MemberAddRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("etcd_member_changes"), "{refused}");

    let mut client = maintenance(&server).await;
    let defragmented = client.defragment(DefragmentRequest {}).await.unwrap();
    assert!(!defragmented.metadata().contains_key("quorate-note"), "it had room for a copy");
    let downgrade = |action: DowngradeAction, version: &str| DowngradeRequest {
        action: action.into(),
        version: version.to_owned(),
    };
    for (request, message) in [
        (downgrade(DowngradeAction::Cancel, ""), "etcdserver: no inflight downgrade job"),
        (downgrade(DowngradeAction::Validate, "x"), "etcdserver: wrong downgrade target version format"),
        (downgrade(DowngradeAction::Enable, "3.4.0"), "etcdserver: invalid downgrade target version"),
    ] {
        assert_eq!(client.downgrade(request).await.unwrap_err().message(), message);
    }
    let (_, metrics) = page(&server, "/metrics").await;
    for (call, code, times) in
        [("Put", "OK", 1), ("MemberAdd", "PermissionDenied", 1), ("Downgrade", "OK", 0)]
    {
        let ended = format!("grpc_method=\"{call}\",grpc_code=\"{code}\"}} {times}");
        assert!(metrics.lines().any(|line| line.ends_with(&ended)), "{ended}:\n{metrics}");
    }
    server.stop().await;
}

#[tokio::test]
async fn the_hash_of_a_revision_stays_what_it_was() {
    let directory = tempfile::tempdir().unwrap();
    let server = single(directory.path()).await;
    let mut client = maintenance(&server).await;
    put(&server, "a", "1").await;
    put(&server, "b", "2").await;
    let whole = client.hash(HashRequest {}).await.unwrap().into_inner().hash;
    let mut hash_kv = async |revision| {
        Ok::<_, tonic::Status>(client.hash_kv(HashKvRequest { revision }).await?.into_inner())
    };
    let newest = hash_kv(0).await.unwrap();
    assert_eq!((newest.hash_revision, newest.compact_revision), (3, -1));
    put(&server, "a", "3").await;
    let changed = hash_kv(0).await.unwrap();
    assert_ne!(changed.hash, newest.hash);
    assert_eq!(hash_kv(3).await.unwrap().hash, newest.hash);
    let future = hash_kv(9).await.unwrap_err();
    assert_eq!(future.message(), "etcdserver: mvcc: required revision is a future revision");
    let request = CompactionRequest { revision: 4, physical: false };
    KvClient::new(channel(&server).await).compact(request).await.unwrap();
    let compacted = hash_kv(0).await.unwrap();
    assert_eq!((compacted.hash, compacted.compact_revision), (changed.hash, 4));
    let gone = hash_kv(3).await.unwrap_err();
    assert_eq!(gone.message(), "etcdserver: mvcc: required revision has been compacted");
    let before = client.hash(HashRequest {}).await.unwrap().into_inner().hash;
    assert_ne!(before, whole);
    server.stop().await;
    let server = single(directory.path()).await;
    let after = maintenance(&server).await.hash(HashRequest {}).await.unwrap().into_inner().hash;
    assert_eq!(after, before, "neither a restart nor a compaction changes keys");
    server.stop().await;
}

#[tokio::test]
async fn an_alarm_states_that_the_quota_is_reached() {
    let directory = tempfile::tempdir().unwrap();
    let server = single(directory.path()).await;
    let mut client = maintenance(&server).await;
    let alarms = async |client: &mut MaintenanceClient<Channel>| {
        client.alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms
    };
    put(&server, "key", "value").await;
    assert!(alarms(&mut client).await.is_empty());
    let alter = |quota: &str| {
        let body = format!(r#"{{"quota_bytes":{quota}}}"#);
        let url = server.url("/v1/keyspaces/default");
        async move {
            let patch = Client::new().patch(url).header("content-type", "application/json").body(body);
            let answer = patch.send().await.unwrap();
            assert_eq!(answer.status(), 200, "{}", answer.text().await.unwrap());
        }
    };
    alter("8").await;
    let raised = alarms(&mut client).await;
    assert_eq!(
        raised.iter().map(|alarm| (alarm.member_id, alarm.alarm())).collect::<Vec<_>>(),
        [(1, AlarmType::Nospace)]
    );
    let found = status(&server).await;
    assert_eq!(
        (found.errors.as_slice(), found.db_size_quota),
        (&["memberID:1 alarm:NOSPACE ".to_owned()][..], 8)
    );
    let unhealthy = "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n";
    let healthy = r#"{"health":"true","reason":""}"#;
    assert_eq!(page(&server, "/health").await, (503, unhealthy.to_owned()));
    assert_eq!(page(&server, "/health?exclude=NOSPACE").await, (200, healthy.to_owned()));
    assert_eq!(page(&server, "/readyz").await, (200, "ok\n".to_owned()), "it can still be read");
    assert!(value(&page(&server, "/metrics").await.1, "etcd_server_quota_backend_bytes") > 0.0);
    alter("9").await;
    assert!(alarms(&mut client).await.is_empty());
    assert_eq!(page(&server, "/health").await, (200, healthy.to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn the_health_service_answers_for_the_whole_server() {
    let directory = tempfile::tempdir().unwrap();
    let server = single(directory.path()).await;
    let mut client = HealthClient::new(channel(&server).await);
    let whole = || HealthCheckRequest { service: String::new() };
    let other = || HealthCheckRequest { service: "etcdserverpb.KV".to_owned() };
    assert_eq!(client.check(whole()).await.unwrap().into_inner().status(), ServingStatus::Serving);
    let refused = client.check(other()).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::NotFound, "unknown service"));
    for (request, expected) in [(whole(), ServingStatus::Serving), (other(), ServingStatus::ServiceUnknown)] {
        let mut watch = client.watch(request).await.unwrap().into_inner();
        assert_eq!(watch.message().await.unwrap().unwrap().status(), expected);
    }
    server.stop().await;
}

/// Series that etcd's published alerts and dashboards select, with the labels that they use.
const NAMES: [&str; 24] = [
    "etcd_disk_backend_commit_duration_seconds_bucket{le=",
    "etcd_disk_wal_fsync_duration_seconds_bucket{le=",
    "etcd_mvcc_db_total_size_in_bytes ",
    "etcd_mvcc_db_total_size_in_use_in_bytes ",
    "etcd_network_client_grpc_received_bytes_total ",
    "etcd_network_client_grpc_sent_bytes_total ",
    "etcd_network_peer_received_bytes_total{From=\"",
    "etcd_network_peer_round_trip_time_seconds_bucket{le=",
    "etcd_network_peer_sent_bytes_total{To=\"",
    "etcd_network_peer_sent_failures_total{To=\"",
    "etcd_server_has_leader ",
    "etcd_server_is_leader ",
    "etcd_server_leader_changes_seen_total ",
    "etcd_server_proposals_applied_total ",
    "etcd_server_proposals_committed_total ",
    "etcd_server_proposals_failed_total ",
    "etcd_server_proposals_pending ",
    "etcd_server_quota_backend_bytes ",
    "grpc_server_handled_total{grpc_type=\"unary\",grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\",grpc_code=\"OK\"} ",
    "grpc_server_handling_seconds_bucket{le=\"10.0\",grpc_type=\"unary\",grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\"} ",
    "grpc_server_started_total{grpc_type=\"bidi_stream\",grpc_service=\"etcdserverpb.Watch\",grpc_method=\"Watch\"} ",
    "process_cpu_seconds_total ",
    "process_open_fds ",
    "process_resident_memory_bytes ",
];

/// Status and body of a page on the etcd API's port.
async fn page(server: &Running, path: &str) -> (u16, String) {
    let address = server.ready.etcd.expect("it serves etcd's API");
    let answer = reqwest::get(format!("http://{address}{path}")).await.unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

/// Sum of a metric's series.
fn value(metrics: &str, name: &str) -> f64 {
    let series = metrics
        .lines()
        .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
    let values: Vec<f64> = series.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
    assert!(!values.is_empty(), "{name}");
    values.iter().sum()
}

/// Checks the metrics of three nodes, since a single one has no peers.
async fn check_metrics(nodes: &[Running], leader: u64) {
    for (member, node) in (1..).zip(nodes) {
        let metrics = loop {
            let (_, metrics) = page(node, "/metrics").await;
            // A round trip needs two heartbeats of each peer.
            if value(&metrics, "etcd_network_peer_round_trip_time_seconds_count") >= 2.0 {
                break metrics;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        assert_eq!(value(&metrics, "etcd_server_has_leader"), 1.0);
        assert_eq!(value(&metrics, "etcd_server_is_leader"), f64::from(u8::from(member == leader)));
        assert!(value(&metrics, "etcd_server_leader_changes_seen_total") >= 2.0, "it has moved");
        assert_eq!(value(&metrics, "etcd_server_proposals_pending"), 0.0);
        assert!(value(&metrics, "etcd_server_proposals_applied_total") > 0.0);
        let size = value(&metrics, "etcd_mvcc_db_total_size_in_bytes");
        assert!(size > 0.0 && value(&metrics, "etcd_server_quota_backend_bytes") > size);
        let own = reqwest::get(node.url("/metrics")).await.unwrap().text().await.unwrap();
        for name in NAMES {
            let is_there = |text: &str| text.lines().any(|line| line.starts_with(name));
            assert!(is_there(&metrics) && is_there(&own), "{name} is missing:\n{metrics}");
        }
    }
}

#[tokio::test]
async fn a_snapshot_has_its_sum_behind_it_and_leaves_nothing_on_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let server = single(directory.path()).await;
    for number in 0..300 {
        put(&server, &format!("key{number}"), &"v".repeat(number * 10)).await;
    }
    let mut client = maintenance(&server).await;
    // All at once: no stream is rejected because of the others.
    let mut streams = Vec::new();
    for _ in 0..6 {
        streams.push(client.snapshot(SnapshotRequest {}).await.unwrap().into_inner());
    }
    for mut stream in streams {
        let (mut file, mut revision, mut remaining) = (Vec::new(), 0, u64::MAX);
        while let Some(message) = stream.message().await.unwrap() {
            revision = message.header.map_or(revision, |header| header.revision);
            assert!(message.remaining_bytes <= remaining);
            remaining = message.remaining_bytes;
            file.extend_from_slice(&message.blob);
        }
        assert_eq!((revision, remaining, file.len() % 512), (301, 0, 32));
        let (database, sum) = file.split_at(file.len() - 32);
        assert_eq!(digest(&SHA256, database).as_ref(), sum);
        assert!(database.windows(6).any(|bytes| bytes == b"key299"));
    }
    let names = std::fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().file_name());
    let names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    assert!(names.iter().all(|name| !name.starts_with(".tmp")), "{names:?}");
    server.stop().await;
}

fn configs(directory: &Path) -> Vec<ServerConfig> {
    let authority = CertificateAuthority::open_or_create(&directory.join("ca")).unwrap();
    let addresses = ports::free::<6>();
    let address = |at: u64| Some(addresses[at as usize].to_string());
    let members = |node| Member {
        node,
        peer: address(node),
        http: None,
        etcd: address(3 + node),
        kafka: None,
        zone: None,
    };
    (0..3)
        .map(|node| {
            let mut config = config(&directory.join(node.to_string()));
            let cluster: ClusterId = config.cluster.parse().unwrap();
            let files = authority.issue(cluster, NodeId(node)).unwrap();
            config.node = node;
            config.members = (0..3).map(members).collect();
            config.etcd = address(3 + node);
            config.tls =
                Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
            config
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_moves_and_members_hash_alike() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let nodes = start_all(&configs).await;
    put(&nodes[0], "k", "v").await;
    let mut cluster = ClusterClient::new(channel(&nodes[1]).await);
    let listed = cluster.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    let names: Vec<_> = listed.members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["node-0", "node-1", "node-2"]);
    for (member, config) in listed.members.iter().zip(&configs) {
        assert_eq!(member.client_ur_ls, [format!("http://{}", config.etcd.as_deref().unwrap())]);
        assert_eq!(member.peer_ur_ls.len(), 1);
    }
    let leader = status(&nodes[0]).await.leader;
    let target = leader % 3 + 1;
    let mut at_leader = maintenance(&nodes[leader as usize - 1]).await;
    let mut elsewhere = maintenance(&nodes[target as usize - 1]).await;
    let refused = elsewhere.move_leader(MoveLeaderRequest { target_id: target }).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, "etcdserver: not leader"));
    let refused = at_leader.move_leader(MoveLeaderRequest { target_id: 77 }).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: bad leader transferee");
    at_leader.move_leader(MoveLeaderRequest { target_id: target }).await.unwrap();
    put(&nodes[leader as usize - 1], "k", "w").await;
    assert_eq!(status(&nodes[target as usize - 1]).await.leader, target);
    tokio::time::timeout(TIMEOUT, check_metrics(&nodes, target)).await.unwrap();
    // Every member reaches the newest revision, and then has the same hash.
    let hashes = async {
        let mut hashes = Vec::new();
        for node in &nodes {
            let mut client = maintenance(node).await;
            hashes.push(loop {
                match client.hash_kv(HashKvRequest { revision: 3 }).await {
                    Ok(answer) => break answer.into_inner().hash,
                    Err(behind) => assert!(behind.message().contains("future revision"), "{behind}"),
                }
            });
        }
        hashes
    };
    let hashes = tokio::time::timeout(TIMEOUT, hashes).await.unwrap();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    for node in nodes {
        node.stop().await;
    }
}

/// Metrics and hashes of keyspaces without a leader.
#[tokio::test]
async fn keyspaces_without_a_leader_are_shown_as_they_are() {
    let contracts = [
        ("feed", r#"{"replication":"leaderless","on_partition":"accept","ack":"leader","read":"causal"}"#),
        ("seats", r#"{"replication":"paxos"}"#),
    ];
    for (name, contract) in contracts {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config(directory.path());
        (config.etcd, config.etcd_keyspace) = (Some("127.0.0.1:0".to_owned()), name.to_owned());
        let server = start(config).await.unwrap();
        let url = server.url(&format!("/v1/keyspaces/{name}"));
        let created = Client::new().put(&url).body(contract).send().await.unwrap();
        assert!(created.status().is_success(), "{}", created.text().await.unwrap());
        let mut client = maintenance(&server).await;
        let empty = client.hash_kv(HashKvRequest { revision: 0 }).await.unwrap().into_inner();
        put(&server, "a", "1").await;
        let found = status(&server).await;
        assert!(found.errors.is_empty() && found.leader == 0 && found.raft_term == 0, "{found:?}");
        assert!(found.raft_applied_index > 0 && found.db_size_in_use > 0, "{found:?}");
        let hash = client.hash_kv(HashKvRequest { revision: 0 }).await.unwrap().into_inner();
        assert!(hash.hash != empty.hash && hash.compact_revision == -1);
        let refused = client.hash_kv(HashKvRequest { revision: 5 }).await.unwrap_err();
        assert!(refused.message().contains("has no revisions"), "{refused}");

        let hashed: serde_json::Value =
            reqwest::get(format!("{url}/hash?verify=true")).await.unwrap().json().await.unwrap();
        assert_eq!(hashed["verified"]["matches"], true, "{hashed}");
        let digits = hashed["state_hash"].as_str().unwrap();
        assert_eq!(u32::from_str_radix(&digits[24..], 16).unwrap(), hash.hash);
        let figures = reqwest::get(server.url("/metrics")).await.unwrap().text().await.unwrap();
        let keys = figures.lines().find(|line| {
            line.starts_with("quorate_keyspace_keys") && line.contains(&format!("keyspace=\"{name}\""))
        });
        assert!(keys.is_some_and(|line| line.ends_with(" 1")), "{keys:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn a_snapshot_that_would_lack_a_redis_list_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.etcd = Some("127.0.0.1:0".to_owned());
    config.redis = Some(server::config::RedisDoor::with_defaults("127.0.0.1:0".to_owned()));
    let server = start(config).await.unwrap();
    let mut redis = TcpStream::connect(server.ready.redis.unwrap()).await.unwrap();
    redis.write_all(b"RPUSH queue job\r\nQUIT\r\n").await.unwrap();
    redis.read_to_end(&mut Vec::new()).await.unwrap();

    let first_message =
        async |request| maintenance(&server).await.snapshot(request).await?.into_inner().message().await;
    let refusal = first_message(tonic::Request::new(SnapshotRequest {})).await.unwrap_err();
    assert!(refusal.code() == Code::FailedPrecondition && refusal.message().contains("queue"), "{refusal}");
    let mut request = tonic::Request::new(SnapshotRequest {});
    request.metadata_mut().insert(etcd::snapshot::TAKES_NOTICES, "true".parse().unwrap());
    assert!(first_message(request).await.unwrap().is_some());
    server.stop().await;
}
