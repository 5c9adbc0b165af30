//! Rejected requests, and the splitting of bodies into messages.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use etcd::{error, json::decode, pb::etcdserverpb as pb};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::Semaphore;
use tonic::Code;

use super::body::Messages;

fn messages(pieces: &[&str], room: usize) -> Messages {
    let pieces: Vec<_> = pieces
        .iter()
        .map(|piece| Ok::<_, std::io::Error>(Bytes::copy_from_slice(piece.as_bytes())))
        .collect();
    Messages::new(Body::from_stream(stream::iter(pieces)), Arc::new(Semaphore::new(room)))
}

#[tokio::test]
async fn messages_end_where_their_objects_end_however_they_come() {
    let text = r#" {"ID":1}{"ID":"2","note":"}\"{"}
        {"ID": 3, "more": [{}, [{"a": "]"}]]} "#;
    for size in 1..=text.len() {
        let pieces: Vec<&str> =
            text.as_bytes().chunks(size).map(|piece| std::str::from_utf8(piece).expect("ASCII")).collect();
        let mut messages = messages(&pieces, 1_000);
        for id in 1..=3 {
            let message = messages.next::<pb::LeaseKeepAliveRequest>(decode).await;
            assert_eq!(message.expect("whole").expect("one more").id, id, "pieces of {size} bytes");
        }
        assert_eq!(messages.next::<pb::LeaseKeepAliveRequest>(decode).await.expect("its end"), None);
    }
}

#[tokio::test]
async fn an_invalid_message_is_refused() {
    for (text, words) in [
        ("{", "unexpected EOF"),
        ("[]", "is a JSON object"),
        ("x", "is a JSON object"),
        (r#"{"ID":"x"}"#, "invalid digit"),
        (r#"{"ID":"x","note":null}"#, "invalid digit"),
        (r#"{"ID":]}"#, "expected value"),
    ] {
        let refused = messages(&[text], 1_000).next::<pb::LeaseKeepAliveRequest>(decode).await;
        let refused = refused.expect_err(text);
        assert_eq!(refused.code(), Code::InvalidArgument, "{text}");
        assert!(refused.message().contains(words), "{text}: {refused}");
    }
    let full = messages(&[r#"{"ID":1}"#], 3).next::<pb::LeaseKeepAliveRequest>(decode).await;
    assert_eq!(full.expect_err("no room").message(), "etcdserver: too many requests");
    let piece = " ".repeat(1024 * 1024);
    let pieces = ["{", &piece, &piece, &piece, &piece];
    let large = messages(&pieces, usize::MAX >> 3).next::<pb::LeaseKeepAliveRequest>(decode).await;
    let large = large.expect_err("too large");
    assert_eq!(large.code(), Code::ResourceExhausted);
    assert!(large.message().starts_with("grpc: received message larger than max"), "{large}");
}

#[tokio::test]
async fn an_incomplete_message_reserves_its_blocks_and_blanks_reserve_nothing() {
    const KIB: usize = 1024;
    for (first, reserved) in [("{", 128 * KIB), (" ", 0)] {
        let room = Arc::new(Semaphore::new(KIB * KIB));
        let sent = stream::iter([Ok::<_, std::io::Error>(first.to_owned() + &" ".repeat(100 * KIB))]);
        let mut messages = Messages::new(Body::from_stream(sent.chain(stream::pending())), room.clone());
        let mut next = Box::pin(messages.next::<pb::PutRequest>(decode));
        assert!(next.as_mut().now_or_never().is_none());
        assert_eq!(KIB * KIB - room.available_permits(), reserved);
        drop(next);
        assert_eq!(room.available_permits(), KIB * KIB);
    }
}

#[test]
fn nesting_has_a_limit_and_costs_no_stack() {
    let nested = |depth: usize| {
        let (open, close) = (r#"{"success":[{"request_txn":"#.repeat(depth), "}]}".repeat(depth));
        decode::<pb::TxnRequest>(format!("{open}{{}}{close}").as_bytes())
    };
    assert!(nested(40).is_ok());
    for depth in [50, 100_000] {
        assert_eq!(nested(depth).expect_err("too deep").code, error::Code::InvalidArgument);
    }
    let lists = "[".repeat(1_000_000);
    assert!(decode::<pb::TxnRequest>(format!("{{\"success\":{lists}").as_bytes()).is_err());
}

#[test]
fn names_numbers_and_nulls_are_understood_as_etcd_does() {
    let range: pb::RangeRequest = decode(
        br#"{"key":"Zm9v","rangeEnd":"AA==","limit":"5","revision":7,"sort_order":"DESCEND","sort_target":3,
            "serializable":null,"unknown":{"a":[null]},"min_mod_revision":null}"#,
    )
    .expect("a range");
    let expected = pb::RangeRequest {
        key: Bytes::from_static(b"foo"),
        range_end: Bytes::from_static(b"\0"),
        limit: 5,
        revision: 7,
        sort_order: 2,
        sort_target: 3,
        ..pb::RangeRequest::default()
    };
    assert_eq!(range, expected);
    let json = serde_json::to_string(&range).expect("plain data");
    assert_eq!(
        json,
        r#"{"key":"Zm9v","range_end":"AA==","limit":"5","revision":"7","sort_order":"DESCEND","sort_target":"MOD"}"#
    );
}
