//! The HTTP API of a real node, called by an HTTP client.

mod access;
mod backups;
mod folders;
mod keyspaces;
mod locks;
mod pages;
mod restores;

use reqwest::{Client, Method, Response, StatusCode};
use serde_json::Value;

use crate::support::{Running, config, start};

const KEYS: &str = "/v1/keyspaces/default/keys/";

async fn node() -> (tempfile::TempDir, Running) {
    let directory = tempfile::tempdir().unwrap();
    let running = start(config(directory.path())).await.unwrap();
    (directory, running)
}

async fn send(
    node: &Running,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> Response {
    let mut request = Client::new().request(method, node.url(path)).body(body);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.send().await.unwrap()
}

async fn put(node: &Running, key: &str, value: impl Into<Vec<u8>>, headers: &[(&str, &str)]) -> Response {
    send(node, Method::PUT, &format!("{KEYS}{key}"), headers, value.into()).await
}

async fn get(node: &Running, path: &str, headers: &[(&str, &str)]) -> Response {
    send(node, Method::GET, path, headers, Vec::new()).await
}

fn header(response: &Response, name: &str) -> String {
    let value = response.headers().get(name).unwrap_or_else(|| panic!("no header {name}"));
    value.to_str().unwrap().to_owned()
}

async fn json(response: Response) -> Value {
    assert_eq!(response.status(), 200);
    response.json().await.unwrap()
}

/// Checks that the response is a problem with this status and code, and returns it.
async fn problem(response: Response, status: u16, code: &str) -> Value {
    assert_eq!(response.status().as_u16(), status);
    assert_eq!(header(&response, "content-type"), "application/problem+json");
    assert_eq!(header(&response, "quorate-error"), code);
    let problem: Value = response.json().await.unwrap();
    assert_eq!(problem["code"], code, "{problem}");
    assert_eq!(problem["status"], status);
    assert_eq!(problem["type"], format!("/errors/{code}"));
    for field in ["title", "detail", "next_step", "applied"] {
        assert!(problem[field].as_str().is_some_and(|text| !text.is_empty()), "{field}: {problem}");
    }
    assert_eq!(problem["retry_safe"], problem["applied"] == "not_applied");
    problem
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_created_read_changed_and_removed() {
    let (_directory, node) = node().await;
    let created = put(&node, "a", "one", &[]).await;
    assert_eq!(created.status(), StatusCode::CREATED);
    let receipt: Value = serde_json::from_str(&header(&created, "quorate-receipt")).unwrap();
    let body: Value = created.json().await.unwrap();
    assert_eq!(body["receipt"], receipt);
    assert_eq!((&body["version"], &body["create_revision"]), (&1.into(), &body["revision"]));
    assert_eq!(receipt["delivered"], "linearizable");
    assert_eq!(receipt["served_by"], 0);
    assert_eq!(receipt["acks"]["durable"], 1);

    let changed = put(&node, "a", "two", &[]).await;
    assert_eq!(changed.status(), StatusCode::OK);
    let etag = header(&changed, "etag");
    assert_eq!(changed.json::<Value>().await.unwrap()["version"], 2);

    let read = get(&node, &format!("{KEYS}a"), &[]).await;
    assert_eq!(read.status(), StatusCode::OK);
    assert_eq!(header(&read, "content-type"), "application/octet-stream");
    assert_eq!(header(&read, "etag"), etag);
    assert_eq!(header(&read, "quorate-version"), "2");
    assert_eq!(format!("\"{}\"", header(&read, "quorate-mod-revision")), etag);
    assert_eq!(header(&read, "quorate-create-revision"), body["revision"].to_string());
    assert_eq!(header(&read, "quorate-revision"), etag.trim_matches('"'));
    assert_eq!(read.bytes().await.unwrap(), "two");

    let head = send(&node, Method::HEAD, &format!("{KEYS}a"), &[], Vec::new()).await;
    assert_eq!((head.status(), header(&head, "content-length")), (StatusCode::OK, "3".to_owned()));
    assert!(head.bytes().await.unwrap().is_empty());

    for existed in [true, false] {
        let removed = send(&node, Method::DELETE, &format!("{KEYS}a"), &[], Vec::new()).await;
        assert_eq!(removed.status(), StatusCode::OK);
        header(&removed, "quorate-receipt");
        assert_eq!(removed.json::<Value>().await.unwrap()["existed"], existed);
    }
    let missing = get(&node, &format!("{KEYS}a"), &[]).await;
    header(&missing, "quorate-receipt");
    let missing = problem(missing, 404, "KEY_NOT_FOUND").await;
    assert_eq!(missing["receipt"]["delivered"], "linearizable");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_hold_or_nothing_happens() {
    let (_directory, node) = node().await;
    let absent = problem(put(&node, "a", "x", &[("if-match", "*")]).await, 412, "CONFLICT").await;
    assert_eq!(absent["current_revision"], 0);
    let created = put(&node, "a", "one", &[("if-none-match", "*")]).await;
    assert_eq!(created.status(), StatusCode::CREATED);
    let etag = header(&created, "etag");
    let again = put(&node, "a", "x", &[("if-none-match", "*")]).await;
    assert_eq!(header(&again, "etag"), etag);
    header(&again, "quorate-receipt");
    let again = problem(again, 412, "CONFLICT").await;
    assert_eq!(format!("\"{}\"", again["current_revision"]), etag);
    let changed = put(&node, "a", "two", &[("if-match", &etag)]).await;
    assert_eq!(changed.status(), StatusCode::OK);
    let newer = header(&changed, "etag");
    problem(put(&node, "a", "x", &[("if-match", &etag)]).await, 412, "CONFLICT").await;
    assert_eq!(get(&node, &format!("{KEYS}a"), &[]).await.bytes().await.unwrap(), "two");

    let known = get(&node, &format!("{KEYS}a"), &[("if-none-match", &newer)]).await;
    assert_eq!(known.status(), StatusCode::NOT_MODIFIED);
    assert_eq!(header(&known, "etag"), newer);
    let stale = get(&node, &format!("{KEYS}a"), &[("if-none-match", &etag)]).await;
    assert_eq!(stale.status(), StatusCode::OK);

    let path = format!("{KEYS}a");
    let refused = send(&node, Method::DELETE, &path, &[("if-match", &etag)], Vec::new()).await;
    problem(refused, 412, "CONFLICT").await;
    let removed = send(&node, Method::DELETE, &path, &[("if-match", &newer)], Vec::new()).await;
    assert_eq!(removed.status(), StatusCode::OK);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_an_idempotency_key_happens_once() {
    let (_directory, node) = node().await;
    let first = put(&node, "stock", "10", &[("Idempotency-Key", "\"order 17\"")]).await;
    assert_eq!(first.status(), StatusCode::CREATED);
    let etag = header(&first, "etag");
    let first: Value = first.json().await.unwrap();
    assert_eq!(first["receipt"]["deduplicated"], false);
    put(&node, "stock", "9", &[]).await;

    // A late copy of the first write does not undo the second.
    let again = put(&node, "stock", "10", &[("Idempotency-Key", "\"order 17\"")]).await;
    assert_eq!((again.status(), header(&again, "etag")), (StatusCode::CREATED, etag));
    let receipt: Value = serde_json::from_str(&header(&again, "quorate-receipt")).unwrap();
    let again: Value = again.json().await.unwrap();
    assert_eq!((&again["receipt"], &receipt["deduplicated"]), (&receipt, &true.into()));
    for field in ["revision", "create_revision", "version"] {
        assert_eq!(again[field], first[field], "{field}");
    }
    assert_eq!(get(&node, &format!("{KEYS}stock"), &[]).await.text().await.unwrap(), "9");

    for (key, value, condition) in [("stock", "11", None), ("other", "10", None), ("stock", "10", Some("*"))]
    {
        let mut headers = vec![("Idempotency-Key", "\"order 17\"")];
        headers.extend(condition.map(|condition| ("If-Match", condition)));
        let refused = problem(put(&node, key, value, &headers).await, 422, "IDEMPOTENCY_KEY_REUSED").await;
        assert_eq!(refused["applied"], "not_applied");
    }

    // A conflict is remembered as an outcome too. An unquoted word is a valid key.
    let headers = [("Idempotency-Key", "b-1"), ("If-None-Match", "*")];
    let conflict = problem(put(&node, "stock", "0", &headers).await, 412, "CONFLICT").await;
    let delete = |key: &'static str| {
        let headers = [("Idempotency-Key", key)];
        let (node, path) = (&node, format!("{KEYS}stock"));
        async move { send(node, Method::DELETE, &path, &headers, Vec::new()).await }
    };
    let deleted: Value = delete("c-1").await.json().await.unwrap();
    assert_eq!(deleted["existed"], true);
    let again = problem(put(&node, "stock", "0", &headers).await, 412, "CONFLICT").await;
    assert_eq!(again["current_revision"], conflict["current_revision"]);
    assert_eq!(again["receipt"]["deduplicated"], true);
    put(&node, "stock", "back", &[]).await;
    let again: Value = delete("\"c-1\"").await.json().await.unwrap();
    assert_eq!((&again["existed"], &again["revision"]), (&deleted["existed"], &deleted["revision"]));
    assert_eq!(get(&node, &format!("{KEYS}stock"), &[]).await.text().await.unwrap(), "back");

    for malformed in ["", "\"\"", "\"a", "a b", "\"a\";x=1"] {
        let answer = put(&node, "stock", "x", &[("Idempotency-Key", malformed)]).await;
        problem(answer, 400, "INVALID_ARGUMENT").await;
    }
    let reserved = format!("{}x", "%FF".repeat(8));
    problem(put(&node, &reserved, "x", &[]).await, 400, "INVALID_ARGUMENT").await;
    let hash: Value = get(&node, "/v1/keyspaces/default/hash?verify=true", &[]).await.json().await.unwrap();
    assert_eq!(hash["verified"]["matches"], true, "{hash}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotency_key_that_would_not_be_kept_is_refused() {
    let (_directory, node) = node().await;
    for (method, path) in [
        (Method::PUT, "/v1/keyspaces/orders"),
        (Method::DELETE, "/v1/keyspaces/default"),
        (Method::POST, "/v1/keyspaces/default/locks/job"),
        (Method::POST, "/v1/keyspaces/default/leases/4000000000000001/keepalive"),
        (Method::DELETE, "/v1/lost-writes?ids=bound-1-1"),
    ] {
        let answer = send(&node, method, path, &[("Idempotency-Key", "a-1")], Vec::new()).await;
        let problem = problem(answer, 400, "INVALID_ARGUMENT").await;
        assert!(
            problem["detail"].as_str().unwrap().contains("does not accept the header idempotency-key"),
            "{path}: {problem}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_values_are_any_bytes() {
    let (_directory, node) = node().await;
    let keys =
        ["a/b/c", "%00%FF%20", "x%2Fy", "%C3%BC", "..%2Fup%2F.", "a//b", "end/", "%25", "a+b", "k%3Fq"];
    let value: Vec<u8> = (0..=255).collect();
    for key in keys {
        assert_eq!(put(&node, key, value.clone(), &[]).await.status(), StatusCode::CREATED, "{key}");
    }
    assert_eq!(put(&node, "empty", "", &[]).await.status(), StatusCode::CREATED);
    assert!(get(&node, &format!("{KEYS}empty"), &[]).await.bytes().await.unwrap().is_empty());
    // The same bytes have several encodings.
    assert_eq!(put(&node, "a%2Fb%2fc", "", &[]).await.status(), StatusCode::OK);
    assert_eq!(put(&node, "a/b/c", value.clone(), &[]).await.status(), StatusCode::OK);
    let page: Value = get(&node, "/v1/keyspaces/default/keys?values=true", &[]).await.json().await.unwrap();
    assert_eq!(page["items"].as_array().unwrap().len(), keys.len() + 1);
    for item in page["items"].as_array().unwrap() {
        let key = item["key"].as_str().unwrap();
        let read = get(&node, &format!("{KEYS}{key}"), &[]).await;
        assert_eq!(read.status(), StatusCode::OK, "{key}");
        assert_eq!(read.bytes().await.unwrap().len() as u64, item["value_bytes"].as_u64().unwrap());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listing_pages_through_what_the_bounds_select() {
    let (_directory, node) = node().await;
    for number in 0..10 {
        put(&node, &format!("n/{number}"), format!("{number}"), &[]).await;
    }
    put(&node, "other", "x", &[]).await;
    let mut found = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("/v1/keyspaces/default/keys?prefix=n%2F&limit=3{cursor}");
        let page = get(&node, &path, &[]).await;
        header(&page, "quorate-receipt");
        let page: Value = page.json().await.unwrap();
        let items = page["items"].as_array().unwrap();
        assert!((1..=3).contains(&items.len()));
        assert!(items.iter().all(|item| item.get("value_base64").is_none()));
        found.extend(items.iter().map(|item| item["key"].as_str().unwrap().to_owned()));
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    let expected: Vec<String> = (0..10).map(|number| format!("n/{number}")).collect();
    assert_eq!(found, expected);
    let ranged = get(&node, "/v1/keyspaces/default/keys?start=n/8&end=o&values=true", &[]).await;
    let ranged: Value = ranged.json().await.unwrap();
    assert_eq!(ranged["items"].as_array().unwrap().len(), 2);
    assert_eq!(ranged["items"][0]["value_base64"], "OA==");
    let none: Value = get(&node, "/v1/keyspaces/default/keys?start=z&end=a", &[]).await.json().await.unwrap();
    assert_eq!((none["items"].as_array().unwrap().len(), none["next"].is_null()), (0, true));
    node.stop().await;
}

/// Method, path and headers, then the expected status and code.
type Case = (&'static str, String, &'static [(&'static str, &'static str)], u16, &'static str);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_refused_by_name() {
    let (_directory, node) = node().await;
    let list = "/v1/keyspaces/default/keys";
    let cases: [Case; 22] = [
        ("GET", format!("{KEYS}%"), &[], 400, "INVALID_ARGUMENT"),
        ("PUT", format!("{KEYS}100%zz"), &[], 400, "INVALID_ARGUMENT"),
        ("GET", KEYS.to_owned(), &[], 400, "INVALID_ARGUMENT"),
        ("PUT", KEYS.to_owned(), &[], 400, "INVALID_ARGUMENT"),
        ("PUT", format!("{KEYS}{}", "k".repeat(4097)), &[], 400, "INVALID_ARGUMENT"),
        ("PUT", format!("{KEYS}a?b"), &[], 400, "INVALID_ARGUMENT"),
        ("PUT", format!("{KEYS}a"), &[("if-match", "7")], 400, "INVALID_ARGUMENT"),
        ("PUT", format!("{KEYS}a"), &[("if-none-match", "\"7\"")], 400, "INVALID_ARGUMENT"),
        ("DELETE", format!("{KEYS}a"), &[("if-match", "\"0\"")], 400, "INVALID_ARGUMENT"),
        ("GET", format!("{KEYS}a"), &[("quorate-timeout-ms", "0")], 400, "INVALID_ARGUMENT"),
        ("GET", format!("{KEYS}a"), &[("quorate-timeout-ms", "60001")], 400, "INVALID_ARGUMENT"),
        ("GET", format!("{list}?limit=0"), &[], 400, "INVALID_ARGUMENT"),
        ("GET", format!("{list}?limt=1"), &[], 400, "INVALID_ARGUMENT"),
        ("GET", format!("{list}?cursor=xyz"), &[], 400, "INVALID_ARGUMENT"),
        ("GET", format!("{list}?values=1"), &[], 400, "INVALID_ARGUMENT"),
        ("GET", "/v1/keyspaces/nope/keys/a".to_owned(), &[], 404, "KEYSPACE_NOT_FOUND"),
        ("GET", "/v1/keyspaces/nope/hash".to_owned(), &[], 404, "KEYSPACE_NOT_FOUND"),
        ("GET", "/v1/keyspaces/%FF/keys/a".to_owned(), &[], 400, "INVALID_ARGUMENT"),
        ("GET", "/nothing".to_owned(), &[], 404, "INVALID_ARGUMENT"),
        ("GET", "/errors/NOPE".to_owned(), &[], 404, "INVALID_ARGUMENT"),
        ("POST", format!("{KEYS}a"), &[], 405, "INVALID_ARGUMENT"),
        ("DELETE", "/v1/status".to_owned(), &[], 405, "INVALID_ARGUMENT"),
    ];
    for (method, path, headers, status, code) in cases {
        let response = send(&node, method.parse().unwrap(), &path, headers, Vec::new()).await;
        if status == 405 {
            assert!(header(&response, "allow").contains("GET"), "{method} {path}");
        }
        println!("{method} {path}");
        problem(response, status, code).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn web_pages_of_other_sites_reach_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.allowed_hosts = Some(vec!["db.example".to_owned()]);
    let node = start(config).await.unwrap();
    put(&node, "a", "b", &[]).await;
    let txn = "/v1/keyspaces/default/txn";
    let deletion = br#"{"compares":[],"then":[{"delete":{"prefix":""}}],"else":[]}"#;
    for header in [
        ("origin", "http://page.example"),
        ("origin", "null"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
        ("host", "rebound.example"),
    ] {
        let headers = [header, ("content-type", "text/plain")];
        let refused = send(&node, Method::POST, txn, &headers, deletion.to_vec()).await;
        assert_eq!(problem(refused, 403, "INVALID_ARGUMENT").await["applied"], "not_applied", "{header:?}");
        problem(get(&node, &format!("{KEYS}a"), &[header]).await, 403, "INVALID_ARGUMENT").await;
    }
    for header in [("host", "db.example:7400"), ("host", "localhost"), ("sec-fetch-site", "none")] {
        assert_eq!(get(&node, &format!("{KEYS}a"), &[header]).await.text().await.unwrap(), "b", "{header:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_logins_answers_only_to_its_own_names() {
    let (_directory, node) = node().await;
    for (host, status) in [("rebound.example", 403), ("localhost:7400", 200), ("[::1]", 200)] {
        assert_eq!(get(&node, "/v1/status", &[("host", host)]).await.status(), status, "{host}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guard_is_enforced_or_refused() {
    let (_directory, node) = node().await;
    let (fence, condition) = (("quorate-fence", "job:1"), ("if-match", "\"1\""));
    let unguarded = [
        (Method::PUT, "/v1/keyspaces/orders", fence),
        (Method::POST, "/v1/keyspaces/default/txn", condition),
        (Method::POST, "/v1/batch", condition),
        (Method::POST, "/v1/keyspaces/default/leases/4000000000000001/keepalive", ("quorate-fence", "job")),
    ];
    for (method, path, guard) in unguarded {
        let refused = send(&node, method, path, &[guard], "{}".into()).await;
        let refused = problem(refused, 400, "INVALID_ARGUMENT").await;
        assert!(refused["detail"].as_str().unwrap().contains(guard.0), "{path}: {refused}");
    }
    let path = format!("{KEYS}a");
    let batch = serde_json::json!({"requests": [{"method": "PUT", "path": path, "text": "late"}]});
    let answers =
        json(send(&node, Method::POST, "/v1/batch", &[fence], batch.to_string().into()).await).await;
    assert!(answers["answers"][0].to_string().contains("FENCED"), "{answers}");
    problem(get(&node, &path, &[]).await, 404, "KEY_NOT_FOUND").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_are_stored_up_to_the_limit_and_refused_beyond_it() {
    let (_directory, node) = node().await;
    let largest = vec![7; 1536 * 1024];
    assert_eq!(put(&node, "large", largest.clone(), &[]).await.status(), StatusCode::CREATED);
    let mut larger = largest.clone();
    larger.push(7);
    problem(put(&node, "large", larger.clone(), &[]).await, 413, "INVALID_ARGUMENT").await;
    // A body without a stated length that is much too large.
    let chunks = (0..40).map(|_| Ok::<_, std::io::Error>(vec![1_u8; 100_000]));
    let body = reqwest::Body::wrap_stream(futures_util::stream::iter(chunks));
    let streamed = Client::new().put(node.url(&format!("{KEYS}large"))).body(body).send().await.unwrap();
    problem(streamed, 413, "INVALID_ARGUMENT").await;
    assert_eq!(get(&node, &format!("{KEYS}large"), &[]).await.bytes().await.unwrap(), largest);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_tells_of_itself() {
    let (_directory, node) = node().await;
    put(&node, "a", "b", &[]).await;
    let status: Value = get(&node, "/v1/status", &[]).await.json().await.unwrap();
    assert_eq!(status["node"], 0);
    assert_eq!(status["pid"], std::process::id());
    assert_eq!(status["http"], node.http().to_string());
    assert_eq!(
        (&status["role"], &status["ready"], &status["healthy"]),
        (&"leader".into(), &true.into(), &true.into())
    );
    assert!(status["applied_index"].as_u64().unwrap() >= 1);
    assert_eq!(status["members"].as_array().unwrap().len(), 1);

    let hash: Value = get(&node, "/v1/keyspaces/default/hash?verify=true", &[]).await.json().await.unwrap();
    assert_eq!(hash["state_hash"].as_str().unwrap().len(), 32);
    assert_eq!(hash["verified"]["matches"], true, "{hash}");

    let metrics = get(&node, "/metrics", &[]).await;
    assert!(header(&metrics, "content-type").starts_with("application/openmetrics-text"));
    let metrics = metrics.text().await.unwrap();
    let expected = [
        "quorate_raft_role{group=\"1\",keyspace=\"meta\",role=\"leader\"} 1",
        "quorate_http_requests_total{method=\"PUT\",route=\"/v1/keyspaces/{keyspace}/keys/{*key}\",status=\"201\"} 1",
        "quorate_log_syncs_total",
        "quorate_log_append_seconds_bucket",
        "quorate_disk_free_bytes",
        "quorate_pending_requests",
        "# EOF",
    ];
    for line in expected {
        assert!(metrics.contains(line), "{line} is missing in\n{metrics}");
    }
    assert!(get(&node, "/errors/NO_QUORUM", &[]).await.text().await.unwrap().starts_with("# NO_QUORUM"));
    assert_eq!(get(&node, "/healthz", &[]).await.status(), StatusCode::OK);
    let document: Value = get(&node, "/v1/openapi.json", &[]).await.json().await.unwrap();
    assert!(document["paths"]["/v1/status"].is_object());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_that_evicts_idempotency_keys_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.limits.idempotency_keys_max = Some(2);
    let node = start(config).await.unwrap();
    for (key, is_short) in [("a", false), ("b", false), ("~auto:c", false), ("d", true)] {
        assert!(put(&node, "k", "v", &[("Idempotency-Key", key)]).await.status().is_success());
        let warnings = json(get(&node, "/v1/status", &[]).await).await["warnings"].to_string();
        assert_eq!(warnings.contains("remove limits.idempotency_keys_max"), is_short, "{warnings}");
        let metrics = get(&node, "/metrics", &[]).await.text().await.unwrap();
        let window =
            |line: &&str| line.starts_with("quorate_idempotency_window_seconds{keyspace=\"default\"}");
        assert_eq!(metrics.lines().find(window).unwrap().ends_with(" 86400"), !is_short);
    }
    node.stop().await;
}

/// The disk counts as short, since the required free space exceeds any disk's. Deletes still succeed, and the state
/// file can be shortened.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nearly_full_disk_is_reported_and_accepts_deletes() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.limits.disk_free_bytes_min = Some(1 << 60);
    let node = start(config).await.unwrap();
    let refused = put(&node, "a", "b", &[]).await;
    problem(refused, 507, "NO_SPACE").await;
    json(send(&node, Method::DELETE, &format!("{KEYS}a"), &[], Vec::new()).await).await;

    let ready = json(get(&node, "/readyz", &[]).await).await;
    let warnings = ready["warnings"].as_array().unwrap();
    let short = "the disk is nearly full: only writes that free space are accepted";
    assert!(warnings.iter().any(|warning| warning.as_str().unwrap().starts_with(short)), "{ready}");
    let status: Value = get(&node, "/v1/status", &[]).await.json().await.unwrap();
    assert_eq!((&status["warnings"], &status["disk"]["room"]), (&ready["warnings"], &"freeing".into()));
    assert!(status["disk"]["free_bytes"].as_u64().unwrap() > 0);

    let answer = json(send(&node, Method::POST, "/v1/defragment", &[], Vec::new()).await).await;
    assert!(answer["after_bytes"].as_u64().unwrap() <= answer["before_bytes"].as_u64().unwrap(), "{answer}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_say_how_new_they_must_be_and_what_was_kept() {
    let (_directory, node) = node().await;
    let written = put(&node, "greeting", "hello", &[]).await;
    let session = header(&written, "quorate-session");
    let levels = [
        ("", "linearizable", "linearizable"),
        ("?read=strong", "linearizable", "linearizable"),
        ("?read=causal", "causal", "causal"),
        // The leader has confirmed itself for the earlier reads, which proves the age of its state.
        ("?read=bounded(60s)", "bounded", "bounded"),
        ("?read=eventual", "eventual", "eventual"),
    ];
    for (asked, requested, delivered) in levels {
        let path = format!("{KEYS}greeting{asked}");
        let read = get(&node, &path, &[("quorate-session", session.as_str())]).await;
        assert_eq!(read.status(), 200, "{asked}");
        let receipt: Value = serde_json::from_str(&header(&read, "quorate-receipt")).unwrap();
        assert_eq!(
            (&receipt["requested"], &receipt["delivered"]),
            (&requested.into(), &delivered.into()),
            "{receipt}"
        );
        assert!(receipt["staleness_ms"].as_u64().is_some_and(|age_ms| age_ms < 60_000), "{receipt}");
        assert_eq!(receipt["session"], header(&read, "quorate-session"));
        assert_eq!(read.text().await.unwrap(), "hello");
    }
    let listed = get(&node, "/v1/keyspaces/default/keys?read=eventual", &[]).await;
    let listed: Value = listed.json().await.unwrap();
    assert_eq!(
        (&listed["receipt"]["delivered"], &listed["items"][0]["key"]),
        (&"eventual".into(), &"greeting".into())
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_options_are_refused() {
    let (_directory, node) = node().await;
    put(&node, "k", "v", &[]).await;
    for asked in ["read=stale", "read=bounded(0s)", "read=bounded(2h)", "read=", "ack=all", "b"] {
        let read = get(&node, &format!("{KEYS}k?{asked}"), &[]).await;
        problem(read, 400, "INVALID_ARGUMENT").await;
    }
    for asked in ["ack=most", "read=strong", "b"] {
        let written = send(&node, Method::PUT, &format!("{KEYS}k?{asked}"), &[], b"w".to_vec()).await;
        problem(written, 400, "INVALID_ARGUMENT").await;
    }
    // The result of a conditional write is unknown before its commit.
    for header in [("if-match", "\"1\""), ("idempotency-key", "once")] {
        let written =
            send(&node, Method::PUT, &format!("{KEYS}k?ack=leader"), &[header], b"w".to_vec()).await;
        problem(written, 422, "INVALID_ARGUMENT").await;
    }
    let name = "x".repeat(65);
    let named = [("quorate-client", name.as_str())];
    let written = send(&node, Method::PUT, &format!("{KEYS}k?ack=leader"), &named, b"w".to_vec()).await;
    problem(written, 400, "INVALID_ARGUMENT").await;
    for session in ["1", "1:0", "2:1,1:1", "x", "1:1;2:2"] {
        let read = get(&node, &format!("{KEYS}k?read=causal"), &[("quorate-session", session)]).await;
        problem(read, 400, "INVALID_ARGUMENT").await;
    }
    let all = send(&node, Method::PUT, &format!("{KEYS}k?ack=all"), &[], b"w".to_vec()).await;
    assert_eq!(all.status(), 200);
    // A session of another cluster. The only node leads, and its strong response has all the data.
    let read = get(&node, &format!("{KEYS}k?read=causal"), &[("quorate-session", "128:999999")]).await;
    let receipt: Value = serde_json::from_str(&header(&read, "quorate-receipt")).unwrap();
    assert_eq!((&receipt["requested"], &receipt["delivered"]), (&"causal".into(), &"linearizable".into()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn early_acknowledgements_claim_no_more_than_they_know() {
    let (_directory, node) = node().await;
    let early = async |ack: &str, key: &str| {
        let names = [("quorate-client", "test"), ("quorate-request-id", key)];
        send(&node, Method::PUT, &format!("{KEYS}{key}?ack={ack}"), &names, b"v".to_vec()).await
    };
    let taken = early("none", "a").await;
    assert_eq!(taken.status(), 202);
    let body: Value = taken.json().await.unwrap();
    assert_eq!((&body["revision"], &body["receipt"]["acks"]["required"]), (&Value::Null, &0.into()));
    assert_eq!(body["receipt"]["delivered"], "eventual");
    // The first early write is acknowledged only after its commit. It tells all replicas that later writes may be
    // acknowledged before their commit.
    assert_eq!(early("leader", "b").await.status(), 201);
    let taken: Value = early("leader", "c").await.json().await.unwrap();
    assert_eq!(taken["receipt"]["acks"]["required"], 1);
    // No write was lost, and an invalid name is rejected.
    let list: Value = get(&node, "/v1/lost-writes", &[]).await.json().await.unwrap();
    assert_eq!((&list["items"], &list["next"]), (&Value::Array(Vec::new()), &Value::Null));
    problem(get(&node, "/v1/lost-writes?after=nothing", &[]).await, 400, "INVALID_ARGUMENT").await;
    let off = send(&node, Method::DELETE, "/v1/lost-writes?ids=write-1-2-3", &[], Vec::new()).await;
    let off: Value = off.json().await.unwrap();
    assert_eq!(off["acknowledged"], 0);
    let none = send(&node, Method::DELETE, "/v1/lost-writes", &[], Vec::new()).await;
    problem(none, 400, "INVALID_ARGUMENT").await;
    node.stop().await;
}
