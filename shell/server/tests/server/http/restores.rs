//! The rules of a restore hold for a client that speaks plain HTTP.

use backup::{End, Kind, Section, Sections, Shard, state_records::ProvisionalEnd};
use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Method, Response};
use serde_json::{Value, json};

use super::{Running, get, json, node, problem, put, send};

type Headers<'a> = &'a [(&'a str, &'a str)];

const JSON: Headers<'_> = &[("content-type", "application/json")];

async fn change(node: &Running, method: Method, path: &str, body: Value) -> Value {
    let response = send(node, method, &format!("/v1/keyspaces/{path}"), JSON, body.to_string().into()).await;
    assert!(response.status().is_success(), "{path}: {}", response.text().await.unwrap());
    response.json().await.unwrap()
}

async fn show(node: &Running, path: &str) -> Value {
    json(get(node, &format!("/v1/keyspaces/{path}"), &[]).await).await
}

async fn back_up(node: &Running, keyspace: &str, query: &str) -> Vec<Section> {
    let response = get(node, &format!("/v1/keyspaces/{keyspace}/backup?format=2&{query}"), &[]).await;
    assert_eq!(response.status(), 200);
    let mut sections = Sections::of_part();
    sections.push(&response.bytes().await.unwrap());
    std::iter::from_fn(|| sections.take().unwrap()).map(|found| found.section).collect()
}

async fn send_section(
    node: &Running,
    keyspace: &str,
    shard: usize,
    section: &Section,
    headers: Headers<'_>,
) -> Response {
    let path = format!("/v1/keyspaces/{keyspace}/restore?backup=ab&shard={shard}");
    send(node, Method::POST, &path, headers, section.encode()).await
}

/// Sends each section twice, and no list of contents. Returns the sentences of all responses.
async fn restore(
    node: &Running,
    keyspace: &str,
    shards: &[&Vec<Section>],
    headers: Headers<'_>,
) -> Vec<String> {
    let (end, mut sentences) = (vec![Section::of(Kind::End, &End::default())], Vec::new());
    for (shard, sections) in shards.iter().copied().enumerate().chain([(0, &end)]) {
        for section in sections.iter().flat_map(|section| [section; 2]) {
            let response = send_section(node, keyspace, shard, section, headers).await;
            assert_eq!(response.status(), 200, "{:?}: {}", section.kind(), response.text().await.unwrap());
            let mut report = json(response).await;
            for field in ["skipped", "changes"] {
                sentences.extend(serde_json::from_value::<Vec<String>>(report[field].take()).unwrap());
            }
        }
    }
    sentences
}

async fn append_to_both(node: &Running, keyspace: &str, value: &str) {
    for partition in 0..2 {
        let path = format!("/v1/keyspaces/{keyspace}/streams/orders/records?partition={partition}");
        let response = send(node, Method::POST, &path, &[], value.into()).await;
        assert!(response.status().is_success(), "{path}: {}", response.text().await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_skips_no_new_record_after_the_restore_of_offsets_ahead_of_their_records() {
    let (_directory, node) = node().await;
    change(&node, Method::PUT, "wide", json!({"shards": 2})).await;
    change(&node, Method::PUT, "wide/streams/orders", json!({"partitions": 2, "spread": true})).await;
    append_to_both(&node, "wide", "early").await;
    let lagging = back_up(&node, "wide", "shard=1&read=eventual").await;
    let confirmed = back_up(&node, "wide", "shard=1").await;
    append_to_both(&node, "wide", "late").await;
    let offsets = [0, 1].map(|partition| json!({"stream": "orders", "partition": partition, "next": 2}));
    change(&node, Method::PUT, "wide/groups/billing/offsets", json!({"offsets": offsets})).await;
    let first = back_up(&node, "wide", "shard=0").await;

    for (name, shards, end) in [
        ("lagging", &[&first, &lagging][..], 1),
        ("earlier", &[&first, &confirmed][..], 1),
        ("missing", &[&first][..], 0),
    ] {
        change(&node, Method::PUT, name, json!({"shards": 2})).await;
        let moves = restore(&node, name, shards, &[]).await;
        assert!(moves.len() == 1 && moves[0].contains(&format!("from offset 2 to {end}")), "{moves:?}");
        append_to_both(&node, name, "new").await;
        for member in ["a", "b"] {
            let poll = json!({"member": member, "stream": "orders"});
            let polled = change(&node, Method::POST, &format!("{name}/groups/billing/poll"), poll).await;
            assert_eq!(polled["records"][0]["value_base64"], STANDARD.encode("new"), "{name}: {polled}");
        }
    }
    // The command line reads shard 0 first, so with a majority its offset counts as committed ahead on purpose.
    change(&node, Method::PUT, "ahead", json!({"shards": 2})).await;
    let in_order = [("quorate-in-order", "true")];
    assert_eq!(restore(&node, "ahead", &[&first, &confirmed], &in_order).await, Vec::<String>::new());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reservation_returns_only_if_the_backup_has_the_spends_of_its_disk() {
    let (_directory, node) = node().await;
    for name in ["stock", "whole", "doubtful"] {
        change(&node, Method::PUT, name, json!({"values": "counter", "on_partition": "degrade"})).await;
    }
    change(&node, Method::POST, "stock/values/pen", json!({"operations": [{"increment": {"by": 100}}]}))
        .await;
    change(&node, Method::POST, "stock/reservations/pen", json!({"reserve": 30})).await;
    let mut sections = back_up(&node, "stock", "shard=0").await;
    assert_eq!(restore(&node, "whole", &[&sections], &[]).await, Vec::<String>::new());

    let end = sections.iter_mut().find(|section| section.kind() == Kind::ProvisionalEnd).unwrap();
    *end = Section::of(Kind::ProvisionalEnd, &ProvisionalEnd::default());
    let withheld = restore(&node, "doubtful", &[&sections], &[]).await;
    assert!(
        withheld.len() == 1 && withheld[0].contains("30 was not returned to the counter pen"),
        "{withheld:?}"
    );
    for (name, count) in [("whole", 100), ("doubtful", 70)] {
        assert_eq!(show(&node, &format!("{name}/values/pen")).await["value"], count);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_contents_is_accepted_or_refused_before_any_deletion() {
    let (_directory, node) = node().await;
    put(&node, "witness", "1", &[]).await;
    change(&node, Method::PUT, "default/streams/orders", json!({})).await;
    let check = async |replace: bool, contract: Value, streams: Value| {
        let saved = json!({"name": "default", "contract": contract.to_string(), "nodes": 3, "shards": 1, "streams": streams});
        let path = format!("/v1/restore/check?backup=ab&replace={replace}");
        send(&node, Method::POST, &path, JSON, json!({"keyspaces": [saved]}).to_string().into()).await
    };
    // These streams fit only without `orders`, which stays.
    let widest = Value::from_iter((0..64).map(|number| (format!("s{number}"), r#"{"partitions": 1024}"#)));
    for (replace, contract, streams, words) in [
        (false, json!({}), json!({}), "contains keys"),
        (false, json!({}), json!({"orders": "{}"}), "already has 1 stream (orders)"),
        (true, json!({"shards": 2, "placement": "balanced"}), json!({}), "only 1 of 2 shards"),
        (true, json!({"values": "counter"}), json!({}), "would delete 1 stream (orders)"),
        (true, json!({"on_partition": "accept"}), json!({}), "cannot keep the contract"),
        (true, json!({}), json!({"a/b": "{}"}), "only ASCII letters"),
        (true, json!({}), json!({"new": r#"{"partitions": 0}"#}), "partitions is 0"),
        (true, json!({}), json!({"new": r#"{"partitions": 1025}"#}), "partitions is 1025"),
        (true, json!({}), widest, "would have 65537 partitions"),
        (true, json!({"later_setting": true}), json!({}), "later_setting"),
        (true, json!({"ack": "later_level"}), json!({}), "later_level"),
        (true, json!({}), json!({"orders": r#"{"later_setting": 1}"#}), "later_setting"),
    ] {
        let (status, code) = if replace { (400, "INVALID_ARGUMENT") } else { (412, "CONFLICT") };
        let refused = problem(check(replace, contract, streams).await, status, code).await;
        assert!(refused["detail"].as_str().unwrap().contains(words), "{refused}");
    }
    let plan = json(check(true, json!({"replicas": 3}), json!({})).await).await["keyspaces"][0].take();
    assert_eq!((&plan["has_contract"], &plan["kept"]), (&json!(true), &json!("1 stream (orders)")));
    assert_eq!(show(&node, "default/keys/witness").await, 1);

    let later = Shard { contract: r#"{"later_setting": true}"#.to_owned(), ..Shard::default() };
    let refused = send_section(&node, "default", 0, &Section::of(Kind::Shard, &later), &[]).await;
    problem(refused, 400, "INVALID_ARGUMENT").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_idempotency_keys_of_a_paxos_keyspace_keep_their_owner() {
    let (_directory, node) = node().await;
    let mut logins = Vec::new();
    for name in ["ann", "operator"] {
        let user = json!({"name": name, "roles": ["root"]});
        send(&node, Method::POST, "/v1/users", JSON, user.to_string().into()).await;
        let token =
            send(&node, Method::POST, "/v1/tokens", JSON, json!({"user": name}).to_string().into()).await;
        let token: Value = token.json().await.unwrap();
        logins.push(format!("Bearer {}", token["secret"].as_str().unwrap()));
    }
    let write = async |keyspace: &str, number: u32| {
        let (path, key) = (format!("/v1/keyspaces/{keyspace}/keys/k"), number.to_string());
        let headers = [("authorization", logins[0].as_str()), ("idempotency-key", key.as_str())];
        send(&node, Method::PUT, &path, &headers, b"v".to_vec()).await.status()
    };
    for keyspace in ["seats", "copy"] {
        change(&node, Method::PUT, keyspace, json!({"replication": "paxos"})).await;
    }
    // The first of these keys is left as a trace.
    for number in 0..=100 {
        assert!(write("seats", number).await.is_success());
    }
    let sections = back_up(&node, "seats", "shard=0").await;
    restore(&node, "copy", &[&sections], &[("authorization", logins[1].as_str())]).await;
    for number in [0, 100] {
        assert_eq!(write("copy", number).await, 422, "{number}");
    }
    assert!(write("copy", 101).await.is_success());
    node.stop().await;
}
