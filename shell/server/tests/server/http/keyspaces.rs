//! Keyspaces and their contracts over HTTP.

use reqwest::{Method, StatusCode};
use serde_json::Value;

use super::{get, header, json, node, problem, send};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_that_may_have_outlived_its_idempotency_key_is_refused() {
    let (_directory, node) = node().await;
    let created =
        send(&node, Method::PUT, "/v1/keyspaces/brief", &[], br#"{"idempotency_ttl_s": 60}"#.into()).await;
    assert!(created.status().is_success());
    let path = "/v1/keyspaces/brief/keys/k";
    for (key, age_ms, is_applied) in [
        ("a", "30000", true),
        ("b", "60000", false),
        ("~auto:c", "60000", true),
        ("~auto:d", "600000", false),
        ("e", "old", false),
    ] {
        let headers = [("idempotency-key", key), ("quorate-retry-age-ms", age_ms)];
        let response = send(&node, Method::PUT, path, &headers, key.into()).await;
        if !is_applied {
            assert_eq!(response.headers()["quorate-reason"], "key_expired");
            assert_eq!(problem(response, 504, "DEADLINE_EXCEEDED").await["applied"], "unknown");
        }
        let value = get(&node, path, &[]).await.text().await.unwrap();
        assert_eq!(value == key, is_applied, "{key}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyspaces_are_created_shown_and_listed() {
    let (_directory, node) = node().await;
    let path = "/v1/keyspaces/orders";
    let create = |body: &'static str| send(&node, Method::PUT, path, &[], body.into());
    problem(get(&node, path, &[]).await, 404, "KEYSPACE_NOT_FOUND").await;
    let created = create(r#"{"idempotency_ttl_s": 60}"#).await;
    assert_eq!(created.status(), StatusCode::CREATED);
    let receipt: Value = serde_json::from_str(&header(&created, "quorate-receipt")).unwrap();
    let created: Value = created.json().await.unwrap();
    assert_eq!((&created["receipt"], &created["receipt"]["keyspace"]), (&receipt, &"meta".into()));
    assert_eq!((&created["created"], &created["version"]), (&true.into(), &1.into()));
    assert_eq!(created["contract"]["idempotency_ttl_s"], 60);
    let written = send(&node, Method::PUT, &format!("{path}/keys/a"), &[], b"x".to_vec()).await;
    assert_eq!(written.status(), StatusCode::CREATED, "it serves at once");

    let again = create(r#"{"idempotency_ttl_s": 60, "replicas": 1, "ack": "quorum"}"#).await;
    assert_eq!(again.status(), StatusCode::OK);
    assert_eq!(again.json::<Value>().await.unwrap()["created"], false);
    let other = problem(create("").await, 409, "CONFLICT").await;
    assert!(other["detail"].as_str().unwrap().contains("idempotency_ttl_s: 60 -> 86400"), "{other}");

    let shown: Value = get(&node, path, &[]).await.json().await.unwrap();
    assert_eq!((&shown["contract"], &shown["group"]), (&created["contract"], &created["group"]));
    assert_eq!(shown["explanation"]["failures_survived"], 0);
    let listed: Value = get(&node, "/v1/keyspaces", &[]).await.json().await.unwrap();
    let names: Vec<&Value> =
        listed["keyspaces"].as_array().unwrap().iter().map(|keyspace| &keyspace["name"]).collect();
    assert_eq!(names, ["default", "orders"]);
    assert_eq!(listed["receipt"]["delivered"], "linearizable");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contracts_that_cannot_be_are_refused_with_the_reason() {
    let (_directory, node) = node().await;
    let cases = [
        ("new", "[]", 400, "a contract"),
        ("new", "{", 400, "EOF"),
        ("new", r#"{"repliction": "raft"}"#, 400, "did you mean \"replication\"?"),
        ("new", r#"{"read": "strog"}"#, 400, "did you mean \"strong\"?"),
        ("new?x=1", "{}", 400, "unknown parameter"),
        ("%FF", "{}", 400, "not UTF-8"),
        ("meta", "{}", 422, "reserved for the cluster"),
        ("New", "{}", 422, "is not a valid keyspace name"),
        ("new", r#"{"on_partition": "accept"}"#, 422, "only one side of a partition can have a majority"),
        ("new", r#"{"replicas": 3}"#, 422, "the cluster has 1"),
        (
            "new",
            r#"{"replication": "leaderless", "read": "causal", "ack": "leader"}"#,
            422,
            "ack = leader is not supported yet",
        ),
    ];
    for (name, body, status, reason) in cases {
        let path = format!("/v1/keyspaces/{name}");
        let refused = send(&node, Method::PUT, &path, &[], body.into()).await;
        let refused = problem(refused, status, "INVALID_ARGUMENT").await;
        assert!(refused["detail"].as_str().unwrap().contains(reason), "{name} {body}: {refused}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contracts_are_altered_by_version_and_keyspaces_deleted() {
    let (_directory, node) = node().await;
    let path = "/v1/keyspaces/orders";
    send(&node, Method::PUT, path, &[], Vec::new()).await;
    let altered = json(send(&node, Method::PATCH, path, &[], br#"{"quota_bytes":50}"#.to_vec()).await).await;
    assert_eq!((&altered["version"], &altered["changes"][0]), (&2.into(), &"quota_bytes: none -> 50".into()));
    let full = send(&node, Method::PUT, &format!("{path}/keys/k"), &[], vec![b'x'; 60]).await;
    problem(full, 507, "QUOTA_EXCEEDED").await;
    let old = [("if-match", "\"1\"")];
    problem(send(&node, Method::PATCH, path, &old, b"{}".to_vec()).await, 412, "CONFLICT").await;
    problem(send(&node, Method::DELETE, path, &old, Vec::new()).await, 412, "CONFLICT").await;
    let fixed = send(&node, Method::PATCH, path, &[], br#"{"shards":2}"#.to_vec()).await;
    let fixed = problem(fixed, 422, "INVALID_ARGUMENT").await;
    assert!(fixed["detail"].as_str().unwrap().contains("keys would have to move"), "{fixed}");
    let whole = json(send(&node, Method::PUT, path, &[("if-match", "\"2\"")], b"{}".to_vec()).await).await;
    assert_eq!((&whole["version"], &whole["contract"]["quota_bytes"]), (&3.into(), &serde_json::Value::Null));
    let deleted = json(send(&node, Method::DELETE, path, &[("if-match", "\"3\"")], Vec::new()).await).await;
    assert_eq!(deleted["name"], "orders");
    problem(send(&node, Method::GET, path, &[], Vec::new()).await, 404, "KEYSPACE_NOT_FOUND").await;
    problem(send(&node, Method::DELETE, path, &[], Vec::new()).await, 404, "KEYSPACE_NOT_FOUND").await;
    let configured = send(&node, Method::DELETE, "/v1/keyspaces/default", &[], Vec::new()).await;
    problem(configured, 422, "INVALID_ARGUMENT").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyspace_of_several_shards_lists_as_one() {
    let (_directory, node) = node().await;
    let contract = br#"{"shards":4,"read":"eventual"}"#.to_vec();
    let made =
        send(&node, Method::PUT, "/v1/keyspaces/wide", &[("quorate-timeout-ms", "20000")], contract).await;
    assert_eq!(made.status(), 201, "{}", made.text().await.unwrap());
    let keys = "/v1/keyspaces/wide/keys";
    for number in 10..40 {
        let written = send(&node, Method::PUT, &format!("{keys}/k{number}"), &[], b"v".to_vec()).await;
        assert_eq!(written.status(), 201);
    }
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page: Value =
            get(&node, &format!("{keys}?limit=7&read=strong{cursor}"), &[]).await.json().await.unwrap();
        assert_eq!((&page["receipt"]["shards"], &page["receipt"]["revision"]), (&4.into(), &Value::Null));
        let items = page["items"].as_array().unwrap();
        found.extend(items.iter().map(|item| item["key"].as_str().unwrap().to_owned()));
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    assert_eq!(found, (10..40).map(|number| format!("k{number}")).collect::<Vec<_>>());
    for shard in 0..4 {
        let hash: Value = get(&node, &format!("/v1/keyspaces/wide/hash?verify=true&shard={shard}"), &[])
            .await
            .json()
            .await
            .unwrap();
        assert_eq!((&hash["shard"], &hash["verified"]["matches"]), (&shard.into(), &true.into()), "{hash}");
    }
    problem(get(&node, "/v1/keyspaces/wide/hash?shard=4", &[]).await, 404, "INVALID_ARGUMENT").await;
    let document = br#"{"then":[{"put":{"key":"k10","value":"a"}},{"put":{"key":"k11","value":"b"}},{"put":{"key":"k12","value":"c"}}]}"#;
    let values = async |query: &str| {
        let page: Value =
            get(&node, &format!("{keys}?end=k13&values=true&{query}"), &[]).await.json().await.unwrap();
        let values =
            page["items"].as_array().unwrap().iter().map(|item| item["value_base64"].as_str().unwrap());
        (Vec::from_iter(values).join(" "), page["position"].as_str().unwrap().to_owned())
    };
    let before = values("read=strong&snapshot=true").await;
    let across = send(&node, Method::POST, "/v1/keyspaces/wide/txn", &[], document.to_vec()).await;
    assert_eq!(across.status(), 200);
    assert_eq!(values("read=strong&snapshot=false").await.0, "YQ== Yg== Yw==");
    assert_eq!(values(&format!("at={}", before.1)).await, before);
    problem(get(&node, &format!("{keys}?at=1,2"), &[]).await, 410, "COMPACTED").await;
    let document = br#"{"then":[{"put":{"key":"{k}1","value":"a"}},{"put":{"key":"{k}2","value":"b"}}]}"#;
    let done = send(&node, Method::POST, "/v1/keyspaces/wide/txn", &[], document.to_vec()).await;
    assert_eq!(done.status(), 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyspace_that_is_asked_more_than_its_contract_allows_says_when_to_come_back() {
    let (_directory, node) = node().await;
    let created =
        send(&node, Method::PUT, "/v1/keyspaces/slow", &[], br#"{"requests_per_s": 1}"#.to_vec()).await;
    assert_eq!(created.status(), StatusCode::CREATED);
    let put = async |keyspace: &str, timeout_ms: &str| {
        let path = format!("/v1/keyspaces/{keyspace}/keys/k");
        send(&node, Method::PUT, &path, &[("quorate-timeout-ms", timeout_ms)], b"x".to_vec()).await
    };
    assert_eq!(put("slow", "5000").await.status(), StatusCode::CREATED);
    // The next turn is a second away. A request that cannot wait for it is rejected immediately.
    let refused = put("slow", "500").await;
    let wait_ms: u64 = header(&refused, "quorate-retry-after-ms").parse().unwrap();
    assert!((1..=1_000).contains(&wait_ms) && header(&refused, "retry-after") == "1", "{wait_ms}");
    let refused = problem(refused, 429, "OVERLOADED").await;
    assert_eq!((&refused["applied"], &refused["retry_after_ms"]), (&"not_applied".into(), &wait_ms.into()));
    assert_eq!(put("default", "500").await.status(), StatusCode::CREATED, "others do not wait");
    assert_eq!(put("slow", "5000").await.status(), StatusCode::OK, "one that can wait has its turn");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaderless_keyspace_says_what_was_reached_and_what_it_cannot_do() {
    let (_directory, node) = node().await;
    let path = "/v1/keyspaces/feed";
    let contract =
        br#"{"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"}"#;
    let created = send(&node, Method::PUT, path, &[], contract.to_vec()).await;
    assert_eq!(created.status(), StatusCode::CREATED);
    let key = format!("{path}/keys/k");
    let written = send(&node, Method::PUT, &key, &[], b"x".to_vec()).await;
    assert_eq!(written.status(), StatusCode::OK);
    assert!(!written.headers().contains_key("etag"), "it has no revisions");
    let session = header(&written, "quorate-session");
    let receipt: Value = serde_json::from_str(&header(&written, "quorate-receipt")).unwrap();
    let reached = (&receipt["delivered"], &receipt["acks"]["durable"], &receipt["revision"]);
    assert_eq!(reached, (&"causal".into(), &1.into(), &Value::Null));
    let read = get(&node, &key, &[("quorate-session", &session)]).await;
    assert_eq!(read.bytes().await.unwrap(), "x");
    let listed = json(get(&node, &format!("{path}/keys"), &[]).await).await;
    assert_eq!(listed["items"][0]["key"], "k", "{listed}");

    for (headers, reason) in [
        (("idempotency-key", "a"), "leaderless_idempotency_key"),
        (("if-none-match", "*"), "leaderless"),
        (("quorate-session", "an idempotency key"), "other"),
    ] {
        let refused = send(&node, Method::PUT, &key, &[headers], b"y".to_vec()).await;
        assert_eq!(header(&refused, "quorate-reason"), reason);
    }

    let only_new = [("if-none-match", "*")];
    let refused = [
        send(&node, Method::PUT, &key, &only_new, b"y".to_vec()).await,
        send(&node, Method::PUT, &key, &[("idempotency-key", "a")], b"y".to_vec()).await,
        get(&node, &format!("{path}/watch"), &[]).await,
        get(&node, &format!("{key}?read=strong"), &[]).await,
        get(&node, &format!("{key}?revision=1"), &[]).await,
        send(&node, Method::POST, &format!("{path}/leases"), &[], br#"{"ttl_ms": 5000}"#.to_vec()).await,
    ];
    for refused in refused {
        let status = refused.status().as_u16();
        let refused = problem(refused, status, "INVALID_ARGUMENT").await;
        let (detail, applied) = (refused["detail"].as_str().unwrap(), &refused["applied"]);
        assert!(detail.contains("replication = leaderless cannot"), "{refused}");
        assert_eq!(applied, "not_applied");
    }
    let read = get(&node, &key, &[]).await;
    assert_eq!(read.bytes().await.unwrap(), "x", "it serves on, and nothing was changed");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_predicts_the_response_to_a_creation_or_a_change() {
    let (_directory, node) = node().await;
    let cases = [
        (Method::PUT, "new", r#"{"on_partition": "accept"}"#, false),
        (Method::PUT, "new", r#"{"replicas": 3}"#, false),
        (Method::PUT, "new", r#"{"replication": "paxos", "ack": "all"}"#, false),
        (Method::PUT, "New", "{}", false),
        (Method::PUT, "new", r#"{"read": "causal"}"#, true),
        (Method::PATCH, "new", r#"{"shards": 2}"#, false),
        (Method::PATCH, "new", r#"{"ack": "leader", "quota_bytes": 9}"#, false),
        (Method::PATCH, "new", r#"{"ack": "all"}"#, true),
    ];
    for (method, name, body, is_valid) in cases {
        let check = format!("/v1/contracts/check?keyspace={name}&alter={}", method == Method::PATCH);
        let checked = json(send(&node, Method::POST, &check, &[], body.into()).await).await;
        let path = format!("/v1/keyspaces/{name}");
        let response = send(&node, method, &path, &[], body.into()).await;
        assert_eq!(checked["refusal"].is_null(), is_valid, "{checked}");
        if is_valid {
            let shown = json(get(&node, &path, &[]).await).await;
            assert_eq!(checked["contract"], shown["contract"]);
            assert_eq!(checked["explanation"], shown["explanation"]);
        } else {
            let refused = problem(response, 422, "INVALID_ARGUMENT").await;
            assert_eq!(checked["refusal"]["reason"], refused["detail"]);
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_that_drops_a_position_says_so() {
    let (_directory, node) = node().await;
    let key = "/v1/keyspaces/default/keys/k";
    let real = header(&send(&node, Method::PUT, key, &[], b"x".to_vec()).await, "quorate-session");
    let foreign = format!("{}:5000000", real.split_once(':').unwrap().0);
    for (session, says_so) in [(&real, false), (&foreign, true)] {
        let read = get(&node, &format!("{key}?read=causal"), &[("quorate-session", session)]).await;
        let receipt = header(&read, "quorate-receipt");
        assert_eq!(receipt.contains(r#""hint":"session_dropped:"#), says_so, "{receipt}");
    }
    node.stop().await;
}
