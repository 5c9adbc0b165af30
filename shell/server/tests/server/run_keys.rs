//! The keys of durable functions, as the requests of other clients meet them.

use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::Method;
use serde_json::{Value, json};
use types::limits::RUN_KEY_PREFIX;

use crate::{
    nodes::{accepted, send},
    redis::Door,
    watch::Events,
};

const BASE: &str = "/v1/keyspaces/default";

#[tokio::test]
async fn no_list_watch_or_deletion_of_all_keys_meets_a_run() {
    let door = Door::open(None).await;
    let node = &door.node;
    let (txn, start) = (format!("{BASE}/txn"), format!("{BASE}/functions/order/start"));
    let mut events = Events::of(reqwest::get(node.url(&format!("{BASE}/watch"))).await.unwrap());
    assert_eq!(events.next().await.unwrap().name, "started");
    accepted(node, Method::POST, &start, json!({"runs": [{"id": "17", "key": "ann"}]})).await;
    let top = accepted(node, Method::GET, "/v1/top", Value::Null).await;
    let busiest = top["keys"].to_string();
    assert!(busiest.contains("_runs.order") && !busiest.contains("base64"), "{top}");

    // The first key looks like a run's, and the second is just below all of them.
    let near = STANDARD.encode(&RUN_KEY_PREFIX[..16]);
    let puts =
        json!([{"put": {"key": "_runs/x", "value": "1"}}, {"put": {"key_base64": near, "value": "2"}}]);
    accepted(node, Method::POST, &txn, json!({"then": puts})).await;
    let changes = loop {
        let event = events.next().await.unwrap();
        if event.name == "changes" {
            break event.data;
        }
    };
    assert_eq!(changes["events"][0]["key"], "_runs/x", "{changes}");
    drop(events);
    let listed = accepted(node, Method::GET, &format!("{BASE}/keys"), Value::Null).await;
    assert_eq!(listed["items"].as_array().unwrap().len(), 2, "{listed}");

    let hidden = STANDARD.encode([&RUN_KEY_PREFIX[..], b"r"].concat());
    let forged = json!({"then": [{"put": {"key_base64": hidden, "value": "1"}}]});
    let (status, problem) = send(node, Method::POST, &txn, forged).await;
    assert_eq!((status, &problem["code"]), (400, &json!("INVALID_ARGUMENT")), "{problem}");
    for (range, keys) in [(json!({"prefix_base64": hidden}), 0), (json!({"prefix": ""}), 2)] {
        let deleted = accepted(node, Method::POST, &txn, json!({"then": [{"delete": range}]})).await;
        assert_eq!(deleted["responses"][0]["delete"]["deleted"], keys, "{deleted}");
    }

    // A transaction of Redis runs at the leader, and a plain command at the client's node.
    let commands = "SET k 1|DBSIZE|KEYS *|FLUSHDB|SET k 1|MULTI|DBSIZE|KEYS *|FLUSHDB|RANDOMKEY|EXEC|QUIT|";
    let said = door.said(&[commands.replace('|', "\r\n").as_bytes()]).await;
    let queued = "+QUEUED|".repeat(4);
    assert_eq!(said, format!("+OK|:1|*1|$1|k|+OK|+OK|+OK|{queued}*4|:1|*1|$1|k|+OK|$-1|+OK|"));
    let said = door.said(&[b"SET k 1\r\nINFO keyspace\r\nQUIT\r\n".as_slice()]).await;
    assert!(said.contains("db0:keys=1,"), "{said}");

    let shown = accepted(node, Method::GET, &format!("{BASE}/functions/order/run?id=17"), Value::Null).await;
    assert_eq!(shown["run"]["state"], "queued");
    let of_ann =
        accepted(node, Method::GET, &format!("{BASE}/functions/order/runs?key=ann"), Value::Null).await;
    assert_eq!(of_ann["runs"][0]["id"], "17");
    door.node.stop().await;
}
