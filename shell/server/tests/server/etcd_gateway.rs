//! The JSON gateway of the etcd API, over real sockets, compared with responses of etcd 3.5 to the same requests.

use std::net::SocketAddr;

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::kv_client::KvClient;
use reqwest::{Client, Response};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::transport::Endpoint;

use crate::support::{Running, config, start};

async fn started(directory: &std::path::Path) -> (Running, SocketAddr) {
    let mut config = config(directory);
    config.etcd = Some("127.0.0.1:0".to_owned());
    let node = start(config).await.unwrap();
    let etcd = node.ready.etcd.unwrap();
    (node, etcd)
}

async fn post(client: &Client, etcd: SocketAddr, path: &str, body: impl Into<reqwest::Body>) -> Response {
    client.post(format!("http://{etcd}{path}")).body(body).send().await.unwrap()
}

/// The status, and the body as text.
async fn status_and_text(response: Response) -> (u16, String) {
    (response.status().as_u16(), response.text().await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_and_grpc_share_a_port_and_a_store() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let client = Client::new();

    let put = post(&client, etcd, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#).await;
    assert_eq!(put.status(), 200);
    assert_eq!(put.headers()["content-type"], "application/json");
    let receipt: Value = serde_json::from_str(put.headers()["quorate-receipt"].to_str().unwrap()).unwrap();
    assert_eq!(receipt["revision"], 1, "{receipt}");
    assert!(put.headers().contains_key("quorate-session"));
    let header = &put.json::<Value>().await.unwrap()["header"];
    assert_eq!((&header["revision"], &header["member_id"]), (&json!("2"), &json!("1")), "{header}");
    assert!(header["cluster_id"].is_string(), "a 64-bit integer is a string");

    // Reads the same key over gRPC on the same port, then over HTTP/2 without gRPC.
    let endpoint = Endpoint::try_from(format!("http://{etcd}")).unwrap();
    let mut grpc = KvClient::new(endpoint.connect().await.unwrap());
    let request = pb::PutRequest { key: "foo".into(), value: "baz".into(), ..pb::PutRequest::default() };
    assert_eq!(grpc.put(request).await.unwrap().into_inner().header.unwrap().revision, 3);
    let h2 = Client::builder().http2_prior_knowledge().build().unwrap();
    for path in ["/v3/kv/put", "/v3beta/kv/put"] {
        let put = post(&h2, etcd, path, r#"{"key":"Zm9v","value":"YmFy","bogus":[1]} trailing"#).await;
        assert_eq!(put.status(), 200, "{path}");
    }
    let row = reqwest::get(node.url("/v1/keyspaces/default/keys/foo")).await.unwrap();
    assert_eq!(row.headers()["etag"], "\"4\"", "four puts");
    assert_eq!(row.text().await.unwrap(), "bar");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn web_pages_of_other_sites_reach_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let url = format!("http://{etcd}/v3/kv/put");
    let body = r#"{"key":"Zm9v","value":"YmFy"}"#;
    let put =
        Client::new().post(&url).header("origin", "http://page.example").body(body).send().await.unwrap();
    let (status, text) = status_and_text(put).await;
    assert_eq!(status, 403);
    assert!(text.contains(r#""code":7"#) && text.contains("another site"), "{text}");
    assert_eq!(post(&Client::new(), etcd, "/v3/kv/put", body).await.status(), 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_written_as_grpc_gateway_writes_them() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let client = Client::new();

    let message = "etcdserver: key is not provided";
    let expected = format!(r#"{{"error":"{message}","code":3,"message":"{message}"}}"#);
    for body in ["", "{}", r#"{"key":null}"#] {
        let refused = status_and_text(post(&client, etcd, "/v3/kv/put", body).await).await;
        assert_eq!(refused, (400, expected.clone()), "{body:?}");
    }
    for body in ["{", "[]", "nothing", r#"{"key":"*"}"#, r#"{"key":5}"#, r#"{"key":"Zm9v","lease":"x"}"#] {
        let (status, text) = status_and_text(post(&client, etcd, "/v3/kv/put", body).await).await;
        let refused: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((status, &refused["code"]), (400, &json!(3)), "{body:?}: {text}");
        assert_eq!(refused["error"], refused["message"]);
    }
    let (status, text) =
        status_and_text(post(&client, etcd, "/v3/watch", r#"{"create_request":"x"}"#).await).await;
    assert_eq!(status, 400, "{text}");

    // Sizes above the limit of a change, and of any request.
    for (bytes, expected, words) in [
        (2_400_000, 400, "etcdserver: request is too large"),
        (2_820_000, 429, "grpc: received message larger than max (2115010 vs. 2097152)"),
    ] {
        let body = format!(r#"{{"key":"Zm9v","value":"{}"}}"#, "A".repeat(bytes));
        let (status, text) = status_and_text(post(&Client::new(), etcd, "/v3/kv/put", body).await).await;
        assert!(status == expected && text.contains(words), "{bytes}: {status} {text}");
    }
    // The server rejects a longer body at its first byte above the limit, without waiting for the rest.
    let mut stream = TcpStream::connect(etcd).await.unwrap();
    let head = format!("POST /v3/kv/put HTTP/1.1\r\nhost: {etcd}\r\ncontent-length: 6000000\r\n\r\n");
    let mut body = br#"{"value":""#.to_vec();
    body.resize(2_861_737, b'A');
    stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
    let mut response = Vec::new();
    while !response.contains(&b'}') {
        assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0, "the response is incomplete");
    }
    let text = String::from_utf8(response).unwrap();
    assert!(text.starts_with("HTTP/1.1 429") && text.contains("(2861737 vs. 2861736)"), "{text}");
    drop(stream);

    // A client gets the error even if it first sends a body that is larger than the sockets' buffers.
    body.resize(20_000_000, b'A');
    for path in ["/v3/kv/put", "/v3/watch"] {
        let (mut stream, length) = (TcpStream::connect(etcd).await.unwrap(), body.len());
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
        );
        stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        assert!(text.starts_with("HTTP/1.1 429") && text.contains(" vs. 2861736)"), "{text}");
    }

    let unknown = status_and_text(post(&client, etcd, "/v3/nothing", "{}").await).await;
    assert_eq!(unknown, (404, "Not Found\n".to_owned()));
    let unknown = status_and_text(client.get(format!("http://{etcd}/nothing")).send().await.unwrap()).await;
    assert_eq!(unknown, (404, "404 page not found\n".to_owned()));
    for (method, path) in [("GET", "/v3/kv/put"), ("PUT", "/v3/kv/put"), ("POST", "/health")] {
        let request = client.request(method.parse().unwrap(), format!("http://{etcd}{path}"));
        let refused = status_and_text(request.send().await.unwrap()).await;
        assert_eq!(refused, (405, "Method Not Allowed\n".to_owned()), "{method} {path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_come_from_headers() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let client = Client::new();
    let body = r#"{"key":"Zm9v","value":"YmFy"}"#;

    for name in ["quorate-idempotency-key", "Grpc-Metadata-quorate-idempotency-key"] {
        let put = client.post(format!("http://{etcd}/v3/kv/put")).header(name, "once").body(body);
        let answer: Value = put.send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["header"]["revision"], "2", "carried out once, whichever way it is asked");
    }
    for (name, value) in [("quorate-read", "perhaps"), ("grpc-timeout", "soon")] {
        let put = client.post(format!("http://{etcd}/v3/kv/put")).header(name, value).body(body);
        let (status, text) = status_and_text(put.send().await.unwrap()).await;
        assert!(status == 400 && text.contains(name), "{status} {text}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tools_find_version_health_and_metrics() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let get =
        async |path: &str| status_and_text(reqwest::get(format!("http://{etcd}{path}")).await.unwrap()).await;

    let (status, version) = get("/version").await;
    let version: Value = serde_json::from_str(&version).unwrap();
    assert_eq!(status, 200);
    assert!(version["etcdserver"].as_str().unwrap().starts_with("3.6."), "{version}");
    assert_eq!(version["etcdcluster"], "3.6.0");
    for path in ["/health", "/health?serializable=true"] {
        assert_eq!(get(path).await, (200, r#"{"health":"true","reason":""}"#.to_owned()));
    }
    let (status, metrics) = get("/metrics").await;
    assert!(status == 200 && metrics.contains("\nquorate_log_syncs_total"), "{metrics}");

    let reads = "[+]serializable_read ok\n[+]linearizable_read ok\n";
    let ready = format!("[+]data_corruption ok\n{reads}[+]non_learner ok\nok\n");
    let live = "[+]serializable_read ok\nok\n";
    for (path, expected) in [
        ("/livez", "ok\n"),
        ("/livez?verbose", live),
        ("/livez?exclude=serializable_read&verbose", "ok\n"),
        ("/readyz", "ok\n"),
        ("/readyz?verbose", &ready),
        ("/readyz?verbose&exclude=data_corruption&exclude=non_learner&exclude=x", &format!("{reads}ok\n")),
        ("/readyz/linearizable_read", "ok\n"),
        ("/readyz/serializable_read?verbose&exclude=serializable_read", live),
    ] {
        assert_eq!(get(path).await, (200, expected.to_owned()), "{path}");
    }
    assert_eq!(get("/livez/data_corruption").await, (404, "404 page not found\n".to_owned()));
    node.stop().await;
}

/// An HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A client cancels as many calls as it may have in progress. The server sees them all at once, as after a short
/// pause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canceled_calls_do_not_end_the_connection() {
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GO_AWAY: u8 = 7;
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let mut stream = TcpStream::connect(etcd).await.unwrap();
    let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    sent.extend(frame(SETTINGS, 0, 0, &[]));
    // `:method POST`, `:scheme http` and `:path /`, as indexes of HPACK's static table.
    for call in 0..4_000 {
        sent.extend(frame(1, 4, 2 * call + 1, &[0x83, 0x86, 0x84]));
        sent.extend(frame(3, 0, 2 * call + 1, &8_u32.to_be_bytes()));
    }
    sent.extend(frame(PING, 0, 0, b"are you?"));
    stream.write_all(&sent).await.unwrap();
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut payload = vec![0; length];
        stream.read_exact(&mut payload).await.unwrap();
        assert_ne!(head[3], GO_AWAY, "{}", String::from_utf8_lossy(&payload));
        if head[3] == PING && payload == b"are you?" {
            break;
        }
    }
    drop(stream);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_and_half_requests_harm_no_other_connection() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let mut held = Vec::new();
    for bytes in [
        &b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n{\"key\":"[..],
        b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n{\"cre\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"POST /v3/kv/p",
    ] {
        let mut stream = TcpStream::connect(etcd).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        held.push(stream);
    }
    let mut stream = TcpStream::connect(etcd).await.unwrap();
    stream.write_all(&[0xff; 4096]).await.unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;

    let client = Client::new();
    let put = post(&client, etcd, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#).await;
    assert_eq!(put.status(), 200);
    drop(held);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_of_a_stream_are_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let client = Client::new();

    // Two keep-alives, followed by an invalid message: the first two get their responses, and the stream ends.
    let grant = post(&client, etcd, "/v3/lease/grant", r#"{"TTL":"100","ID":"7"}"#).await;
    assert_eq!(grant.json::<Value>().await.unwrap()["TTL"], "100");
    let kept =
        status_and_text(post(&client, etcd, "/v3/lease/keepalive", r#"{"ID":7}{"ID":"8"} x"#).await).await;
    let lines: Vec<Value> = kept.1.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((kept.0, lines.len()), (200, 2), "{lines:?}");
    assert_eq!((&lines[0]["result"]["ID"], &lines[0]["result"]["TTL"]), (&json!("7"), &json!("100")));
    assert_eq!((&lines[1]["result"]["ID"], lines[1]["result"].get("TTL")), (&json!("8"), None));

    // A watch continues after its request's body has ended, and sends each change as it happens.
    let body = r#"{"create_request":{"key":"Zm9v","start_revision":"2"}}"#;
    let mut watch = post(&client, etcd, "/v3/watch", body).await;
    assert_eq!(watch.status(), 200);
    let mut text = Vec::new();
    for number in 1..=3 {
        let value = format!(r#"{{"key":"Zm9v","value":"{number}{number}{number}{number}"}}"#);
        assert_eq!(post(&client, etcd, "/v3/kv/put", value).await.status(), 200);
        while text.iter().filter(|byte| **byte == b'\n').count() <= number {
            text.extend_from_slice(&watch.chunk().await.unwrap().expect("it goes on"));
        }
    }
    let text = String::from_utf8(text).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines[0]["result"]["created"], true);
    for (line, version) in lines[1..4].iter().zip(["1", "2", "3"]) {
        let event = &line["result"]["events"][0];
        assert_eq!(event["kv"]["version"], version, "{event}");
        assert_eq!(event.get("type"), None, "a put is the default");
    }
    drop(watch);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_too_long_for_one_object_is_refused_with_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    let (node, etcd) = started(directory.path()).await;
    let mut grpc =
        KvClient::new(Endpoint::try_from(format!("http://{etcd}")).unwrap().connect().await.unwrap());
    for number in 0..129 {
        let (key, value) = (format!("long{number:02}").into(), vec![b'v'; 1024 * 1024].into());
        grpc.put(pb::PutRequest { key, value, ..pb::PutRequest::default() }).await.unwrap();
    }
    let client = Client::new();
    let all = json!({"key": "bG9uZw==", "range_end": "bG9uaA=="});
    let (status, body) = status_and_text(post(&client, etcd, "/v3/kv/range", all.to_string()).await).await;
    assert_eq!(status, 429, "{body}");
    assert!(body.contains("set a limit and read the range in parts"), "{body}");
    let part = json!({"key": "bG9uZw==", "range_end": "bG9uaA==", "limit": "30"});
    let answer = post(&client, etcd, "/v3/kv/range", part.to_string()).await.json::<Value>().await.unwrap();
    assert_eq!((answer["kvs"].as_array().unwrap().len(), &answer["more"]), (30, &json!(true)));
    node.stop().await;
}
