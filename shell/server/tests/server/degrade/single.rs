//! Reservations and invalid requests, which need no partition.

use serde_json::json;

use super::{
    add,
    api::{Events, fields, send, send_with},
};
use crate::support::{Running, config, start};

async fn shop() -> (tempfile::TempDir, Running) {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    send(&node, r#"PUT stock {"on_partition":"degrade","values":"counter","at_least":0}"#).await.with(201);
    send(&node, &add(10)).await.with(201);
    (directory, node)
}

#[tokio::test]
async fn a_reservation_is_spent_once_and_its_rest_returns() {
    let (_directory, node) = shop().await;
    let post = |document| format!("POST stock/reservations/tea {document}");
    assert_eq!(send(&node, &post(r#"{"reserve":8}"#)).await.with(200)["remaining"], 8);
    for line in [post(r#"{"reserve":3}"#), post(r#"{"spend":9}"#), add(-3)] {
        assert_eq!(send(&node, &line).await.with(409)["code"], "CONFLICT");
    }
    let (spend, once) = (post(r#"{"spend":3}"#), [("idempotency-key", "order-1")]);
    let id = send_with(&node, &spend, &once).await.id();
    assert_eq!(send_with(&node, &spend, &once).await.id(), id);
    assert_eq!(send(&node, "GET stock/reservations/tea").await.with(200)["available"], 5);
    let released = send(&node, &post(r#"{"release":true}"#)).await;
    assert_eq!(fields(&released.body, "amount remaining"), json!([5, 0]));

    let mut outcomes = Events::open(&node, "GET stock/outcomes?after=0", &[]).await;
    for id in [id, released.id()] {
        assert_eq!(fields(&outcomes.next("outcome").await.1, "id outcome"), json!([id, "applied"]));
    }
    assert_eq!(send(&node, "GET stock/values/tea").await.with(200)["value"], 7);
    send(&node, "DELETE stock").await.with(200);
    assert_eq!(outcomes.next("error").await.1["code"], "KEYSPACE_NOT_FOUND");
    node.stop().await;
}

#[tokio::test]
async fn a_refused_release_cannot_be_undone() {
    let (_directory, node) = shop().await;
    send(&node, r#"POST stock/reservations/tea {"reserve":10}"#).await.with(200);
    send(&node, &add(i64::MAX)).await.with(200);
    let id = send(&node, r#"POST stock/reservations/tea {"release":true}"#).await.id();
    let mut outcomes = Events::open(&node, "GET stock/outcomes?after=0", &[]).await;
    assert_eq!(fields(&outcomes.next("outcome").await.1, "id outcome"), json!([id, "refused"]));
    let undone = send(&node, &format!("POST stock/differences/{id}/undo")).await;
    assert!(undone.with(400)["detail"].as_str().unwrap().contains("a spend or a release"));
    node.stop().await;
}

#[tokio::test]
async fn invalid_requests_are_rejected_and_not_applied() {
    let (_directory, node) = shop().await;
    send(&node, r#"PUT loose {"replication":"leaderless","read":"eventual"}"#).await.with(201);
    let with_id = |line: &str| line.replace("ID", "p-0-0-00000000abcd-1");
    for (status, line) in [
        (400, "PUT default/keys/k?reconcile=apply"),
        (400, "DELETE default/keys/k?reconcile=maybe"),
        (400, "GET stock/provisional/%ff%1b"),
        (400, "GET stock/provisional/p-0-9-00000000abcd-1"),
        (400, "GET stock/provisional?after=p-0-4294967295-00000000abcd-1"),
        (400, "GET stock/provisional/ID?wait=61s"),
        (400, "GET stock/provisional/ID?wait=5"),
        (400, "GET stock/provisional/ID?wait=18446744073709551615s"),
        (400, "GET stock/differences?after=d1.2"),
        (400, "GET stock/differences?read=strong"),
        (400, "DELETE stock/differences?through="),
        (400, "GET stock/outcomes?after=d18446744073709551616"),
        (400, r#"POST stock/provisional/ID/decision {"decision":"merge"}"#),
        (400, r#"POST stock/provisional/ID/decision ["apply"]"#),
        (400, "POST stock/reservations/tea {}"),
        (400, r#"POST stock/reservations/tea {"spend":0}"#),
        (400, r#"POST stock/reservations/tea {"spend":-1}"#),
        (400, r#"POST stock/reservations/tea {"spend":1,"reserve":1}"#),
        (400, r#"POST stock/reservations/tea {"release":false}"#),
        (400, r#"POST stock/reservations/tea {"reserve":18446744073709551615}"#),
        (400, r#"POST stock/reservations/ {"reserve":1}"#),
        (400, r#"POST default/reservations/tea {"reserve":1}"#),
        (400, "GET loose/differences"),
        (400, "GET loose/outcomes"),
        (404, "GET missing/differences"),
        (404, "DELETE stock/differences/ID"),
        (404, "POST stock/differences/ID/undo"),
        (404, r#"POST stock/provisional/ID/decision {"decision":"apply"}"#),
    ] {
        let problem = send(&node, &with_id(line)).await.body;
        assert_eq!(fields(&problem, "status applied"), json!([status, "not_applied"]), "{line}: {problem}");
    }
    assert_eq!(send(&node, &with_id("GET stock/provisional/ID")).await.with(200)["outcome"], "unknown");
    send(&node, "GET stock/outcomes?after=d18446744073709551615&for_ms=20").await.with(200);
    send(&node, "GET /readyz?keyspace=missing").await.with(503);
    let batch = r#"POST /v1/batch {"requests":[{"method":"GET","path":"/v1/keyspaces/stock/outcomes"}]}"#;
    assert_eq!(send(&node, batch).await.with(200)["answers"][0]["status"], 400);
    node.stop().await;
}
