//! Three real nodes in one process, over mutual TLS: forwarding, loss of the quorum, and recovery.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use reqwest::Client;
use serde_json::{Value, json};
use server::{
    ServerConfig,
    config::{Member, RedisDoor, TlsFiles},
    disk::RealFiles,
    tls::CertificateAuthority,
};
use storage::{GroupState, ReadRows, Store, StoreOptions, WriteRows, rows::row_hash};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};
use types::{ClusterId, GroupId, NodeId};

use crate::{
    ports,
    support::{self, config, start},
    three::start_all,
};

/// A generous limit, since elections are slow on a loaded machine.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

pub fn configs(directory: &Path) -> Vec<ServerConfig> {
    let authority = CertificateAuthority::open_or_create(&directory.join("ca")).unwrap();
    let members: Vec<Member> = ports::free::<3>()
        .into_iter()
        .zip(0..)
        .map(|(peer, node)| Member {
            node,
            peer: Some(peer.to_string()),
            http: None,
            etcd: None,
            kafka: None,
            zone: None,
        })
        .collect();
    (0..3)
        .map(|node| {
            let mut config = config(&directory.join(node.to_string()));
            let cluster: ClusterId = config.cluster.parse().unwrap();
            let files = authority.issue(cluster, NodeId(node)).unwrap();
            config.node = node;
            config.members = members.clone();
            config.compress = Some(true);
            config.redis = Some(RedisDoor::with_defaults("127.0.0.1:0".to_owned()));
            config.tls =
                Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
            config
        })
        .collect()
}

/// The term of the keyspace `default` at a node.
async fn term(node: &support::Running) -> u64 {
    let status: Value = reqwest::get(node.url("/v1/status")).await.unwrap().json().await.unwrap();
    status["term"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_may_be_asked_and_a_minority_refuses_promptly() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let nodes = start_all(&configs).await;
    let client = Client::new();

    // Each node writes, and every other node reads.
    for (number, node) in nodes.iter().enumerate() {
        let put =
            client.put(node.url(&format!("/v1/keyspaces/default/keys/k{number}"))).body(number.to_string());
        let answer: Value = put.send().await.unwrap().json().await.unwrap();
        assert!(answer["receipt"]["acks"]["durable"].as_u64().unwrap() >= 2, "{answer}");
        for other in &nodes {
            let read =
                reqwest::get(other.url(&format!("/v1/keyspaces/default/keys/k{number}"))).await.unwrap();
            assert_eq!(read.text().await.unwrap(), number.to_string());
        }
    }

    // Through every node, send far more data at once than the queue to the leader holds. Each request gets a
    // response in its turn: written, or surely not applied. None is lost on the way to the leader.
    let before = term(&nodes[0]).await;
    let mut large = tokio::task::JoinSet::new();
    for number in 0..120 {
        let url = nodes[number % 3].url(&format!("/v1/keyspaces/default/keys/large{number}"));
        let put = client.put(url).header("quorate-timeout-ms", "60000").body(vec![7; 1024 * 1024]);
        large.spawn(async move { put.send().await.unwrap().status().as_u16() });
    }
    let statuses = large.join_all().await;
    // If the machine is so busy that the leader is not heard in time, another is elected. Requests in progress then
    // end with an unknown outcome.
    let answers: &[u16] = if term(&nodes[0]).await == before { &[201, 429] } else { &[201, 429, 503] };
    assert!(statuses.iter().all(|status| answers.contains(status)), "{statuses:?}");
    assert!(statuses.contains(&201), "{statuses:?}");

    let [first, second, third] = nodes;
    second.stop().await;
    third.stop().await;
    let put =
        client.put(first.url("/v1/keyspaces/default/keys/k9")).header("quorate-timeout-ms", "3000").body("x");
    let refused = put.send().await.unwrap();
    let status_code = refused.status().as_u16();
    let problem: Value = refused.json().await.unwrap();
    assert_eq!((status_code, &problem["code"]), (503, &"NO_QUORUM".into()), "{problem}");

    // One node returns, and the service resumes by itself.
    let second = start(configs[1].clone()).await.unwrap();
    let end = Instant::now() + RESUME_TIMEOUT;
    loop {
        assert!(Instant::now() < end, "service did not resume");
        let read = reqwest::get(first.url("/v1/keyspaces/default/keys/k1")).await.unwrap();
        if read.status() == 200 {
            assert_eq!(read.text().await.unwrap(), "1");
            break;
        }
        assert!([503, 504].contains(&read.status().as_u16()), "{read:?}");
    }
    let metrics = reqwest::get(first.url("/metrics")).await.unwrap().text().await.unwrap();
    assert!(metrics.contains("\nquorate_peer_connected{peer=\"1\"} 1"), "{metrics}");
    assert!(metrics.contains("\nquorate_peer_messages_sent_total{peer=\"1\"}"), "{metrics}");
    first.stop().await;
    second.stop().await;
}

/// The next lines that a Redis client receives.
async fn lines(stream: &mut BufReader<TcpStream>, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for _ in 0..count {
        let mut line = String::new();
        timeout(RESUME_TIMEOUT, stream.read_line(&mut line)).await.expect("a message").unwrap();
        lines.push(line.trim_end().to_owned());
    }
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_published_at_one_node_reaches_a_listener_at_another_once() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let nodes = start_all(&configs).await;
    let connect = async |node: &support::Running| {
        BufReader::new(TcpStream::connect(node.ready.redis.unwrap()).await.unwrap())
    };
    let (mut listener, mut publisher) = (connect(&nodes[0]).await, connect(&nodes[1]).await);
    listener.write_all(b"SUBSCRIBE news\r\nPSUBSCRIBE n?ws x*\r\nGET a\r\nPING\r\n").await.unwrap();
    assert_eq!(lines(&mut listener, 6).await, ["*3", "$9", "subscribe", "$4", "news", ":1"]);
    assert_eq!(lines(&mut listener, 12).await[11], ":3");
    let refused = lines(&mut listener, 1).await.remove(0);
    assert!(refused.starts_with("-ERR Can't execute 'get': only (P|S)SUBSCRIBE"), "{refused}");
    assert_eq!(lines(&mut listener, 5).await, ["*2", "$4", "pong", "$0", ""]);

    // A subscription does not wait for a node that is still connecting.
    let counted = async {
        loop {
            publisher.write_all(b"PUBSUB NUMPAT\r\n").await.unwrap();
            if lines(&mut publisher, 1).await == [":2"] {
                break;
            }
        }
    };
    timeout(RESUME_TIMEOUT, counted).await.expect("the other node's patterns are counted");

    // The first message to arrive shows that the nodes are connected. From then on none is lost or repeated.
    let mut number = 0;
    let first = loop {
        publisher.write_all(format!("PUBLISH news {number}\r\n").as_bytes()).await.unwrap();
        assert_eq!(lines(&mut publisher, 1).await, [":2"], "the channel and one pattern match");
        number += 1;
        if timeout(Duration::from_millis(200), listener.fill_buf()).await.is_ok() {
            break lines(&mut listener, 1).await.remove(0);
        }
    };
    assert_eq!(first, "*3");
    let begun: u32 = lines(&mut listener, 6).await[5].parse().unwrap();
    let by_pattern = lines(&mut listener, 9).await;
    assert_eq!((by_pattern[2].as_str(), by_pattern[4].as_str()), ("pmessage", "n?ws"));
    for number in number..number + 100 {
        publisher.write_all(format!("PUBLISH news {number}\r\n").as_bytes()).await.unwrap();
    }
    for expected in begun + 1..number + 100 {
        assert_eq!(lines(&mut listener, 7).await[6], expected.to_string());
        assert_eq!(lines(&mut listener, 9).await[8], expected.to_string());
    }
    listener.write_all(b"UNSUBSCRIBE\r\nPUNSUBSCRIBE\r\nPING\r\n").await.unwrap();
    assert_eq!(lines(&mut listener, 19).await[17..], [":0", "+PONG"]);
    for node in nodes {
        node.stop().await;
    }
}

/// Removes the key `k` from the state in a stopped node's directory, as a bug might; all checksums stay valid.
fn damage(data_dir: &Path, group: GroupId) {
    let files = Arc::new(RealFiles::open(data_dir).unwrap());
    let mut store = Store::open(files, StoreOptions { cache_bytes: 1 << 20 }).unwrap();
    let (state, meta) =
        (store.state(group), store.meta(group, b"k").unwrap().expect("it is in the checkpoint"));
    let state_hash = state.state_hash.wrapping_sub(row_hash(b"k", &meta));
    store.delete(group, b"k");
    store.set_state(group, GroupState { state_hash, keys: state.keys - 1, bytes: state.bytes - 2, ..state });
    store.begin_checkpoint().unwrap().run().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_whose_state_was_changed_by_hand_is_rebuilt() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let [first, second, third] = start_all(&configs).await;
    let client = Client::new();
    let put = client.put(first.url("/v1/keyspaces/default/keys/k")).body("v").send().await.unwrap();
    assert!(put.status().is_success(), "{put:?}");
    let verify = async |node: &support::Running| -> Value {
        let answer = reqwest::get(node.url("/v1/keyspaces/default/hash?verify=true")).await.unwrap();
        answer.json().await.unwrap()
    };
    // The checkpoint of the last verification must contain the key, so the replica must have applied it before.
    let end = Instant::now() + RESUME_TIMEOUT;
    while verify(&third).await["revision"] != 1 {
        assert!(Instant::now() < end, "the third node does not apply the write");
    }
    let hash = verify(&third).await;
    assert_eq!(
        (&hash["compared"]["nodes"], &hash["verified"]["matches"]),
        (&json!([0, 1, 2]), &json!(true)),
        "{hash}"
    );
    let status: Value = reqwest::get(third.url("/v1/status")).await.unwrap().json().await.unwrap();
    let groups = status["groups"].as_array().unwrap();
    let group =
        groups.iter().find(|group| group["keyspace"] == "default").unwrap()["group"].as_u64().unwrap();

    third.stop().await;
    damage(&configs[2].data_dir, GroupId(group));
    let third = start(configs[2].clone()).await.unwrap();
    // The replica returns correct values again once the damage was found and it was replaced.
    let end = Instant::now() + RESUME_TIMEOUT;
    loop {
        assert!(Instant::now() < end, "it is not rebuilt: {}", verify(&third).await);
        let read = reqwest::get(third.url("/v1/keyspaces/default/keys/k?read=eventual")).await.unwrap();
        let receipt = read.headers().get("quorate-receipt").map(|receipt| receipt.to_str().unwrap());
        let by_itself = receipt.is_some_and(|receipt| receipt.contains("\"served_by\":2"));
        if read.status() == 200 && by_itself {
            break;
        }
    }
    let hash = verify(&third).await;
    assert_eq!(
        (&hash["compared"]["differing"], &hash["verified"]["matches"]),
        (&json!([]), &json!(true)),
        "{hash}"
    );
    let rebuild = client.post(third.url("/v1/keyspaces/default/rebuild")).send().await.unwrap();
    assert_eq!(rebuild.status().as_u16(), 202);
    let metrics = reqwest::get(second.url("/metrics")).await.unwrap().text().await.unwrap();
    assert!(metrics.contains("quorate_replica_differs{"), "{metrics}");
    first.stop().await;
    second.stop().await;
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_removes_loading_from_the_redis_errors_of_an_outage() {
    for (setting, prefix) in [("", "-LOADING "), ("loading_prefix = false", "-")] {
        let directory = tempfile::tempdir().unwrap();
        let mut configs = configs(directory.path());
        configs[0].redis = Some(toml::from_str(&format!("listen = '127.0.0.1:0'\n{setting}")).unwrap());
        let [first, second, third] = start_all(&configs).await;
        second.stop().await;
        third.stop().await;
        let mut client = BufReader::new(TcpStream::connect(first.ready.redis.unwrap()).await.unwrap());
        client.write_all(b"GET a\r\n").await.unwrap();
        let error = lines(&mut client, 1).await.remove(0);
        // The code depends on whether the node has noticed the outage before the read.
        let codes = ["NO_QUORUM", "DEADLINE_EXCEEDED", "NOT_LEADER", "UNAVAILABLE"];
        assert!(codes.iter().any(|code| error.starts_with(&format!("{prefix}{code} "))), "{error}");
        first.stop().await;
    }
}
