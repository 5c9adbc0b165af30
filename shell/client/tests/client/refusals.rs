//! Waits that a node asks for, and sessions that are too long for one header.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use axum::{
    Json, Router,
    http::{HeaderMap, Method, StatusCode},
    response::{IntoResponse, Response},
};
use quorate::{
    Applied, Client, Settings,
    policy::{BreakerState, Repeat},
    wire::Request,
};
use serde_json::json;

/// A client without a retry budget. Its server gets the number and the headers of each request.
async fn client_of(respond: impl Fn(u32, &HeaderMap) -> Response + Clone + Send + Sync + 'static) -> Client {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, count) = (listener.local_addr().unwrap(), Arc::new(AtomicU32::new(0)));
    let handler =
        move |headers: HeaderMap| async move { respond(count.fetch_add(1, Ordering::Relaxed), &headers) };
    tokio::spawn(axum::serve(listener, Router::new().fallback(handler)).into_future());
    let mut settings = Settings::default();
    (settings.retry_percent, settings.retry_burst, settings.backoff.max) = (0, 0, settings.backoff.first);
    Client::with([address.to_string()], settings).unwrap()
}

fn refusal(code: &str, reason: &str) -> Response {
    let problem = json!({"code": code, "applied": "not_applied", "detail": "", "retry_after_ms": 5});
    (StatusCode::SERVICE_UNAVAILABLE, [("quorate-reason", reason)], Json(problem)).into_response()
}

fn request(session: &str) -> Request {
    let headers = vec![("quorate-session".parse().unwrap(), session.parse().unwrap())];
    Request { method: Method::PUT, path: "/v1/any".to_owned(), headers, body: "".into() }
}

#[tokio::test]
async fn only_a_requested_wait_needs_no_budget() {
    let cases = [
        ("UNAVAILABLE", "reshard", Some(21)),
        ("OVERLOADED", "other", Some(21)),
        ("NO_QUORUM", "other", None),
    ];
    for (code, reason, attempts) in cases {
        let client =
            client_of(move |number, _| if number < 20 { refusal(code, reason) } else { ().into_response() })
                .await;
        let result = client.request(&request("1:1"), Repeat::Once).await;
        assert_eq!(result.ok().map(|(_, attempts)| attempts), attempts, "{code}");
        assert_eq!(client.breakers()[0].1, BreakerState::Closed);
    }
}

#[tokio::test]
async fn a_long_session_travels_in_pieces() {
    let token = (1..=1024).map(|group| format!("{group}:123456")).collect::<Vec<_>>().join(",");
    let whole = token.clone();
    let client = client_of(move |_, headers| {
        let pieces = ["", "-2", "-3"].map(|suffix| headers.get(format!("quorate-session{suffix}")));
        let text: String = pieces.iter().flatten().map(|piece| piece.to_str().unwrap()).collect();
        assert_eq!((text.replace('+', ""), text.matches('+').count()), (whole.clone(), 2));
        let head = [("quorate-session-changes", "body"), ("quorate-receipt", r#"{"session":""}"#)];
        (head, ":1:0,2:7@5.00001\nvalue\n").into_response()
    })
    .await;
    let changed = token.replacen("1:123456,2:123456", "2:7", 1) + "@5.00001";
    let (reply, _) = client.request(&request(&token), Repeat::Once).await.unwrap();
    assert_eq!(reply.body, "value\n");
    assert_eq!(reply.headers["quorate-session"], changed);
    assert_eq!(reply.headers["quorate-receipt"], json!({"session": changed}).to_string());
}

#[tokio::test]
async fn a_retry_states_its_age_and_ends_with_its_idempotency_key() {
    let client = client_of(|number, headers| {
        // Only an attempt that may have been applied starts the age.
        assert_eq!(headers.contains_key("quorate-retry-age-ms"), number > 1);
        let (code, applied, reason) = match number {
            0 => return refusal("UNAVAILABLE", "other"),
            1 => ("DEADLINE_EXCEEDED", "unknown", "other"),
            _ => ("DEADLINE_EXCEEDED", "unknown", "key_expired"),
        };
        let problem = json!({"code": code, "applied": applied, "detail": "", "next_step": "read"});
        (StatusCode::GATEWAY_TIMEOUT, [("quorate-reason", reason)], Json(problem)).into_response()
    })
    .await;
    let client =
        Client::with(client.endpoints().iter().map(ToString::to_string), Settings::default()).unwrap();
    let error = client.keyspace("default").put("k", "v").response().await.unwrap_err();
    assert!(error.is_key_expired(), "{error}");
    assert_eq!((error.applied(), error.attempts(), error.next_step()), (Applied::Unknown, 3, "read"));
}
