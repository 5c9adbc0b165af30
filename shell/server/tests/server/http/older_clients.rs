//! The fields of a contract that each client sees. HTTP libraries add headers, so the requests are plain text.

use reqwest::Method;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use super::send;
use crate::{cluster::configs, support::Running, three::start_all};

const LIMIT: &str = "quorate-timeout-ms: 30000";
const HOST: &str = "host: 127.0.0.1";
/// The headers of the command lines from 0.1.0 to 0.3.0.
const UNNAMED: &[&str] = &[LIMIT, HOST];

async fn exchange(node: &Running, line: &str, headers: &[&str], body: &str) -> Value {
    let mut stream = BufReader::new(TcpStream::connect(node.http()).await.unwrap());
    let headers = headers.join("\r\n");
    let request = format!("{line} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    assert!(head.starts_with("HTTP/1.1 200"), "{head}{}", body.escape_ascii());
    serde_json::from_slice(&body).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_older_command_lines_miss_fields_and_their_changes_keep_them() {
    let directory = tempfile::tempdir().unwrap();
    let mut configs = configs(directory.path());
    // One of the clients comes through a proxy.
    configs.iter_mut().for_each(|config| config.allow_anonymous = true);
    let nodes = start_all(&configs).await;
    let node = &nodes[0];
    let wanted = json!({"placement": "balanced", "hash": "slots", "shards": 2}).to_string();
    let created =
        send(node, Method::PUT, "/v1/keyspaces/wide", &[("quorate-timeout-ms", "30000")], wanted.into());
    let created: Value = created.await.json().await.unwrap();
    let mut whole = created["contract"].clone();
    assert_eq!((&whole["replicas"], &whole["placement"]), (&json!(3), &json!("balanced")), "{created}");
    let mut older = whole.clone();
    older.as_object_mut().unwrap().retain(|name, _| name != "placement" && name != "hash");

    let clients: [(&[&str], &Value); 6] = [
        (UNNAMED, &older),
        (&[HOST, "x-forwarded-for: 127.0.0.1", "connection: keep-alive", LIMIT], &older),
        (&[LIMIT, "user-agent: quorate/0.4.0", HOST], &whole),
        (&[LIMIT, HOST, "connection: keep-alive"], &older),
        (&[LIMIT, "accept: */*", HOST], &whole),
        (&[HOST, "connection: close", LIMIT], &older),
    ];
    for (headers, expected) in clients {
        let listed = exchange(node, "GET /v1/keyspaces", headers, "").await;
        assert_eq!(
            &listed["keyspaces"].as_array().unwrap().last().unwrap()["contract"],
            expected,
            "{headers:?}"
        );
        assert_eq!(
            &exchange(node, "GET /v1/keyspaces/wide", headers, "").await["contract"],
            expected,
            "{headers:?}"
        );
    }

    (older["history_ttl_s"], whole["history_ttl_s"]) = (json!(77), json!(77));
    exchange(node, "PUT /v1/keyspaces/wide", &[LIMIT, "if-match: *", HOST], &older.to_string()).await;
    assert_eq!(exchange(node, "GET /v1/keyspaces/wide", &[HOST], "").await["contract"], whole);
    for node in nodes {
        node.stop().await;
    }
}
