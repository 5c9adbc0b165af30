//! Responses of other releases are parsed, and requests are written as the server accepts them.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    access::{NewUser, User},
    binary::Text,
    keyspaces::KeyspaceCreated,
    problem::{Applied, Problem},
    receipt::{Guarantee, Receipt},
    txn::{Txn, TxnAnswer, TxnResponse},
    values::{Operations, PageStart, ValueAnswer},
    watch::KeyEvent,
};

/// A receipt with only the fields that every release sends.
fn receipt() -> Value {
    json!({
        "keyspace": "default", "requested": "linearizable", "delivered": "linearizable", "revision": 7,
        "staleness_ms": 0, "acks": {"required": 2, "got": 2, "of": 3, "durable": 2}, "served_by": 1, "role": "leader",
        "term": 3, "attempts": 1,
    })
}

fn parsed<T: DeserializeOwned>(json: &Value) -> T {
    serde_json::from_str(&json.to_string()).unwrap()
}

fn assert_round_trip<T: Serialize + DeserializeOwned>(json: &Value) {
    assert_eq!(&json!(parsed::<T>(json)), json);
}

#[test]
fn responses_may_have_unknown_fields_and_words() {
    let mut later = receipt();
    later["delivered"] = json!("serializable");
    later["witness"] = json!(4);
    assert_eq!(parsed::<Receipt>(&later).delivered, Guarantee::Other);

    let problem: Problem = parsed(&json!({"code": "FORBIDDEN", "applied": "partly", "user": "ada"}));
    assert_eq!((problem.code.as_str(), problem.applied), ("FORBIDDEN", Applied::Unknown));

    let responses = json!([{"delete": {"deleted": 1, "bytes": 9}}, {"rename": {}}]);
    let txn: TxnAnswer =
        parsed(&json!({"succeeded": true, "revision": 7, "responses": responses, "receipt": later}));
    assert!(matches!(txn.responses[..], [TxnResponse::Delete { deleted: 1, .. }, TxnResponse::Other(_)]));

    let contract = json!({"replication": "chain", "witnesses": 1});
    let created: KeyspaceCreated =
        parsed(&json!({"name": "shop", "group": 64, "version": 1, "contract": contract, "receipt": later}));
    assert_eq!(created.keyspace.contract.replication.as_deref(), Some("chain"));
    assert_eq!(json!(created.keyspace.contract), contract, "a later setting is kept");
}

#[test]
fn bytes_are_text_unless_they_are_not_utf8() {
    assert_eq!(json!([Text(b"a".to_vec()), Text(vec![0xff])]), json!(["a", {"base64": "/w=="}]));
    assert_eq!(parsed::<Text>(&json!({"base64": "YQ=="})), Text(b"a".to_vec()));
    assert!(serde_json::from_str::<Text>(r#"["YQ=="]"#).is_err());
}

#[test]
fn a_null_field_differs_from_an_absent_field() {
    let page = |next: Value| {
        let mut page = json!({"create_revision": 1, "mod_revision": 2, "version": 2, "receipt": receipt()});
        page["next"] = next;
        parsed::<ValueAnswer>(&page).part
    };
    assert_eq!(json!(page(Value::Null)), json!({"next": null}));
    assert_eq!(page(json!(3)).next, Some(Some(PageStart::Skip(3))));
    assert_eq!(page(json!("3")).next, Some(Some(PageStart::Member(Text(b"3".to_vec())))));
}

#[test]
fn a_deletion_has_no_new_version() {
    let deletion = json!({"type": "delete", "key": "a", "key_base64": "YQ==", "prev_revision": 3});
    assert_eq!(parsed::<KeyEvent>(&deletion).now, None);
    assert_round_trip::<KeyEvent>(&deletion);
}

#[test]
fn requests_omit_the_fields_that_may_not_be_null() {
    assert_round_trip::<Txn>(&json!({
        "compares": [{"key": "a", "target": "version", "result": "equal", "value": 0}],
        "then": [{"put": {"key": "a", "value_base64": "/w==", "lease": "1f"}}, {"delete": {"prefix": "b"}}],
        "else": [{"append": {"stream": "orders", "value": null}}],
    }));
    assert_round_trip::<Operations>(&json!({"operations": [{"set": {"value": "v"}}, {"reset": {}}]}));
}

#[test]
fn parts_of_a_user_are_strict_only_in_requests() {
    let limits = json!({"connections": 2, "watches": 9});
    let certificates = json!([{"api": "http", "name": "a", "issuer": "b"}]);
    let user: User = parsed(&json!({
        "name": "u", "disabled": false, "roles": [], "password": false, "scram": false, "tokens": [],
        "limits": limits, "certificates": certificates,
    }));
    assert_eq!((user.limits.connections, user.certificates[0].name.as_str()), (Some(2), "a"));
    for request in
        [json!({"name": "u", "limits": limits}), json!({"name": "u", "certificates": certificates})]
    {
        assert!(
            serde_json::from_value::<NewUser>(request).unwrap_err().to_string().contains("unknown field")
        );
    }
}
