//! Outcomes of writes and batches that take several attempts, against a scripted node.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use axum::{
    Json, Router,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::post,
};
use quorate::{Applied, Client, Code, Settings, policy::GatherSettings};
use serde_json::{Value, json};
use tokio::net::TcpListener;

const PROBLEM: &str = "application/problem+json";

fn whole(problem: &Value) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, [(CONTENT_TYPE, PROBLEM)], problem.to_string()).into_response()
}

fn in_parts(problem: &Value) -> Response {
    let part = json!({"status": 503, "headers": {"content-type": PROBLEM}, "json": problem});
    Json(json!({"answers": [part, part]})).into_response()
}

/// Sends one write alone and two in a batch. The first batch gets `first`, and all other requests are rejected.
async fn outcomes(first: fn(&Value) -> Response, applied: &'static str) -> [Applied; 3] {
    let rejected = || json!({"code": "KEYSPACE_NOT_FOUND", "applied": "not_applied"});
    let repeated = Arc::new(AtomicBool::new(false));
    let batch = move || async move {
        if repeated.swap(true, Ordering::Relaxed) {
            in_parts(&rejected())
        } else {
            first(&json!({"code": "NO_QUORUM", "applied": applied}))
        }
    };
    let routes =
        Router::new().route("/v1/batch", post(batch)).fallback(move || async move { whole(&rejected()) });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut settings = Settings::default();
    settings.gather = Some(GatherSettings::default());
    let client = Client::with([format!("http://{}", listener.local_addr().unwrap())], settings).unwrap();
    tokio::spawn(axum::serve(listener, routes).into_future());
    let keyspace = client.keyspace("default");
    let put = |key: &'static str| keyspace.put(key, "1").into_future();
    let (alone, second, third) = tokio::join!(put("a"), put("b"), put("c"));
    [alone, second, third].map(|result| result.unwrap_err().applied())
}

#[tokio::test]
async fn a_later_rejection_does_not_settle_an_earlier_attempt() {
    for first in [whole, in_parts] {
        assert_eq!(
            outcomes(first, "unknown").await,
            [Applied::NotApplied, Applied::Unknown, Applied::Unknown]
        );
        assert_eq!(outcomes(first, "not_applied").await, [Applied::NotApplied; 3]);
    }
}

#[tokio::test]
async fn without_an_idempotency_key_a_conflict_does_not_settle_an_earlier_attempt() {
    let repeated = Arc::new(AtomicBool::new(false));
    let answer = move || async move {
        whole(&match repeated.swap(true, Ordering::Relaxed) {
            true => json!({"code": "CONFLICT", "applied": "not_applied", "receipt": {}}),
            false => json!({"code": "NO_QUORUM", "applied": "unknown"}),
        })
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new([format!("http://{}", listener.local_addr().unwrap())]).unwrap();
    tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
    let error = client.create_keyspace("orders", [("values", "set")]).await.unwrap_err();
    assert_eq!((error.code(), error.applied()), (Code::Conflict, Applied::Unknown));
}
