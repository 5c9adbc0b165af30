//! Requests and responses of tools that control each call, against a scripted node.

use axum::{
    Json, Router,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode},
};
use quorate::{Applied, Client, Code, wire::AttemptError};
use serde_json::json;
use tokio::net::TcpListener;

async fn client_of(node: Router) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new([format!("http://{}", listener.local_addr().unwrap())]).unwrap();
    tokio::spawn(axum::serve(listener, node).into_future());
    client
}

#[tokio::test]
async fn an_explicit_call_carries_only_what_its_caller_sets() {
    // The node returns the headers in a field that the client does not know.
    let echo = async |headers: HeaderMap| {
        let values = |name| headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect();
        let [session, trace, key, name]: [Vec<&str>; 4] =
            ["quorate-session", "traceparent", "idempotency-key", "quorate-client"].map(values);
        let receipt = json!({
            "keyspace": "default", "requested": "linearizable", "delivered": "linearizable", "served_by": 0,
            "acks": {"required": 1, "got": 1, "of": 1, "durable": 1}, "role": "leader", "term": 1, "attempts": 1,
        });
        Json(json!({"revision": 7, "receipt": receipt, "echo": [session, trace.len(), key.len(), name]}))
    };
    let client = client_of(Router::new().fallback(echo)).await;
    client.join_session(&"1:5".parse().unwrap());
    let put = |client: &Client| client.keyspace("default").put("key", "value");

    let usual = put(&client).response().await.unwrap();
    assert_eq!((usual.revision, usual.attempts()), (Some(7), 1));
    assert_eq!(usual.json()["echo"], json!([["1:5"], 1, 1, []]));
    let explicit = put(&client.explicit().named("tool").unwrap()).response().await.unwrap();
    assert_eq!(explicit.json()["echo"], json!([[], 0, 0, ["tool"]]));
    let own =
        put(&client).header(HeaderName::from_static("quorate-session"), HeaderValue::from_static("2:9"));
    assert_eq!(own.response().await.unwrap().json()["echo"][0], json!(["2:9"]));
}

#[tokio::test]
async fn a_success_of_another_server_leaves_the_outcome_unknown() {
    let client = client_of(Router::new().fallback(async || "<html>")).await;
    let error = client.keyspace("default").put("key", "value").response().await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Code::UnsupportedVersion, Applied::Unknown));
    assert_eq!(error.attempt(), Some((&client.endpoints()[0], &AttemptError::Foreign { status: 200 })));
}

#[tokio::test]
async fn the_reason_decides_whether_an_automatic_key_is_dropped() {
    for (reason, detail, is_resent) in [
        (Some("idempotency_key"), "another sentence", true),
        (Some("leaderless_idempotency_key"), "another sentence", true),
        (Some("other"), "too large for an idempotency key", false),
        (None, "too large for an idempotency key", false),
    ] {
        // The code of the last error shows whether its request had a key.
        let refuse = move |headers: HeaderMap| async move {
            let code = if headers.contains_key("idempotency-key") { "INVALID_ARGUMENT" } else { "FENCED" };
            let body = Json(json!({"code": code, "applied": "not_applied", "detail": detail}));
            (StatusCode::BAD_REQUEST, reason.map(|reason| [("quorate-reason", reason)]), body)
        };
        let client = client_of(Router::new().fallback(refuse)).await;
        let error = client.keyspace("default").put("key", "value").await.unwrap_err();
        assert_eq!((error.code() == Code::Fenced, error.reason()), (is_resent, reason));
    }
}
