//! Keyspaces with `on_partition = degrade`. A node degrades when the other two stop.

mod api;
mod single;

use serde_json::json;

use crate::{
    cluster::configs,
    support::{Running, launch, start},
    three::start_all,
};
use api::{Events, fields, redis, send, send_with, until};

/// The keyspaces, each with the rest of its contract.
const KEYSPACES: [(&str, &str); 4] = [
    ("notes", r#""shards":2"#),
    ("stock", r#""values":"counter","reconcile":"merge","at_least":0"#),
    ("cache", r#""reconcile":"apply""#),
    ("doomed", r#""shards":1"#),
];

/// IDs of the provisional writes, by their later outcomes.
struct Writes {
    applied: String,
    refused: String,
    overtaken: String,
    held: String,
    merged: String,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_node_serves_and_its_writes_are_reconciled() {
    let directory = tempfile::tempdir().unwrap();
    let mut configs = configs(directory.path());
    configs[2].etcd = Some("127.0.0.1:0".to_owned());
    configs[2].etcd_keyspace = "cache".to_owned();
    configs[2].redis.as_mut().unwrap().databases = Some([("0".to_owned(), "cache".to_owned())].into());
    let [first, second, third] = start_all(&configs).await;
    fill(&third).await;

    // The third node misses some writes, and then runs alone.
    third.stop().await;
    for line in ["PUT notes/keys/a theirs", "PUT notes/keys/b theirs", "PUT notes/keys/c theirs", &add(-1)] {
        let answer = send_with(&first, line, &[("idempotency-key", &line[..16].replace(' ', "-"))]).await;
        assert!([200, 201].contains(&answer.status), "{answer:?}");
    }
    send(&first, "DELETE doomed").await.with(200);
    tokio::join!(first.stop(), second.stop());
    let third = launch(configs[2].clone()).await.unwrap();
    until_degraded(&third).await;
    let writes = write_provisionally(&third).await;
    guarantees_are_refused(&third).await;

    // The writes survive a restart.
    third.stop().await;
    configs[2].redis.as_mut().unwrap().provisional = true;
    let third = launch(configs[2].clone()).await.unwrap();
    let mut watch = Events::open(&third, "GET notes/watch?key=new", &[]).await;
    let (_, degraded) = watch.next("degraded").await;
    assert!(degraded["since_ms"].is_u64(), "{degraded}");
    until_degraded(&third).await;
    reads_show_the_side(&third, &writes).await;
    redis_serves_plain_commands(&third).await;
    let mut outcomes = Events::open(&third, "GET notes/outcomes", &[]).await;
    outcomes.next("degraded").await;

    let wait = format!("GET notes/provisional/{}?wait=60s", writes.applied);
    let (waited, first) = tokio::join!(send(&third, &wait), start(configs[0].clone()));
    let (waited, first) = (waited.with(200), first.unwrap());
    assert_eq!(fields(&waited, "outcome difference"), json!(["applied", null]));
    watch.next("restored").await;
    assert_eq!(watch.next("changes").await.1["revision"], waited["revision"]);
    outcomes_resume_elsewhere(outcomes, &first).await;
    counters_are_merged(&third, &writes).await;
    differences_are_resolved(&third, &writes).await;
    until(&third, "GET cache/keys/r?read=strong", |answer| answer.body == "mine").await;
    until(&third, "GET doomed/provisional", |answer| answer.status == 404).await;
    has_metrics(
        &third,
        &[
            "degraded_groups 0",
            "provisional_dropped_total 1",
            r#"provisional_reconciled_total{outcome="refused"} 2"#,
        ],
    )
    .await;
    tokio::join!(first.stop(), third.stop());
}

fn add(by: i64) -> String {
    format!("POST stock/values/tea {}", json!({"operations": [{"increment": {"by": by}}]}))
}

async fn fill(node: &Running) {
    for (name, rest) in KEYSPACES {
        let line = format!(r#"PUT {name} {{"on_partition":"degrade","degrade_after_ms":3000,{rest}}}"#);
        send(node, &line).await.with(201);
    }
    until(node, "GET /readyz", |answer| answer.status == 200).await;
    send(node, "PUT notes/keys/a?ack=all old").await.with(201);
    send(node, &add(10)).await.with(201);
    send(node, r#"POST stock/reservations/tea?ack=all {"reserve":4}"#).await.with(200);
    until(node, "GET stock/reservations/tea", |answer| answer.body["available"] == 4).await;
    until(node, "GET notes/keys/a?read=eventual", |answer| answer.status == 200).await;
}

async fn until_degraded(node: &Running) {
    for (name, _) in KEYSPACES {
        until(node, &format!("GET /readyz?keyspace={name}"), |answer| answer.status == 200).await;
    }
}

async fn has_metrics(node: &Running, lines: &[&str]) {
    let metrics = send(node, "GET /metrics").await.with(200);
    for line in lines {
        assert!(metrics.as_str().unwrap().contains(&format!("\nquorate_{line}\n")), "{line}: {metrics}");
    }
}

async fn write_provisionally(node: &Running) -> Writes {
    let page = send(node, "GET notes/keys").await.with(200);
    assert_eq!(fields(&page, "items/0/key receipt/delivered"), json!(["a", "eventual"]));
    assert!(page["receipt"]["degraded"]["reason"].is_string(), "{page}");

    let once = [("idempotency-key", "once")];
    let put = send_with(node, "PUT notes/keys/new mine", &once).await;
    assert_eq!(
        fields(&put.body, "revision provisional/disks receipt/delivered"),
        json!([null, [2], "provisional"])
    );
    let (location, applied) = (put.headers["location"].clone(), put.id());
    assert_eq!(location, format!("/v1/keyspaces/notes/provisional/{applied}"));
    assert_eq!(send_with(node, "PUT notes/keys/new mine", &once).await.id(), applied);

    let (deleted, added) = (send(node, "DELETE notes/keys/a").await, send(node, &add(-2)).await);
    assert_eq!(deleted.body["existed"], true);
    assert_eq!(added.body["answers"], json!([{"value": 4}]));
    let spent = send(node, r#"POST stock/reservations/tea {"spend":3}"#).await.with(202);
    assert_eq!(fields(&spent, "reserved remaining"), json!([true, 1]));
    send(node, "PUT doomed/keys/k v").await.with(202);
    Writes {
        applied,
        refused: deleted.id(),
        overtaken: send(node, "PUT notes/keys/b mine").await.id(),
        held: send(node, "PUT notes/keys/c?reconcile=hold mine").await.id(),
        merged: added.id(),
    }
}

async fn guarantees_are_refused(node: &Running) {
    for line in [
        "GET notes/keys/a?read=strong",
        "GET cache/keys?revision=1",
        "PUT notes/keys/a?ack=quorum x",
        r#"POST cache/leases {"ttl_ms":5000}"#,
        r#"POST stock/reservations/tea {"reserve":1}"#,
        "DELETE notes/differences",
        "GET default/keys/a",
        "GET default/watch",
    ] {
        let problem = send(node, line).await.with(503);
        assert_eq!(fields(&problem, "code applied"), json!(["NO_QUORUM", "not_applied"]), "{line}");
    }
    send_with(node, "PUT notes/keys/z x", &[("if-none-match", "*")]).await.with(503);
    assert_eq!(send(node, "GET notes/keys/a?read=eventual").await.with(200), "old");
    send(node, "GET /readyz").await.with(503);
    send(node, "GET /readyz?keyspace=default").await.with(503);
    for command in ["GET r", "SET r mine", "KEYS *"] {
        redis_refuses(node, command).await;
    }
    for call in ["put", "range"] {
        let url = format!("http://{}/v3/kv/{call}", node.ready.etcd.unwrap());
        let response = reqwest::Client::new().post(url).body(r#"{"key":"cg=="}"#).send().await.unwrap();
        assert_eq!(response.status(), 503, "etcd {call}");
    }
}

async fn reads_show_the_side(node: &Running, writes: &Writes) {
    let read = send(node, "GET notes/keys/new").await;
    assert!(!read.headers.contains_key("etag") && read.body == "mine", "{read:?}");
    assert_eq!(send(node, "GET notes/keys/a").await.with(404)["receipt"]["delivered"], "provisional");
    assert_eq!(send(node, "GET stock/values/tea").await.with(200)["value"], 4);
    let page = send(node, "GET notes/keys?limit=1").await.with(200);
    let rest =
        send(node, &format!("GET notes/keys?cursor={}", page["next"].as_str().unwrap())).await.with(200);
    assert_eq!(
        fields(&rest, "items/0/key items/1/key items/1/mod_revision next"),
        json!(["c", "new", 0, null])
    );
    let batch = r#"POST /v1/batch {"requests":[{"method":"GET","path":"/v1/keyspaces/notes/keys/b"}]}"#;
    assert_eq!(send(node, batch).await.with(200)["answers"][0]["text"], "mine");
    let piped = send(node, r#"POST notes/pipeline {"get":["b"]}"#).await.with(200);
    assert_eq!(piped["steps"][0][0]["receipt"]["delivered"], "provisional");
    send(node, "GET notes?read=eventual").await.with(200);

    let listed = send(node, "GET notes/provisional").await.with(200);
    let pending = listed["pending"].as_array().unwrap();
    let after = format!("GET notes/provisional?after={}", pending[0]["id"].as_str().unwrap());
    assert_eq!(send(node, &after).await.with(200)["pending"], json!(pending[1..4]));
    let waited = send(node, &format!("GET notes/provisional/{}?wait=30ms", writes.held)).await.with(200);
    assert_eq!(waited["outcome"], "pending");
    let differences = send(node, "GET notes/differences").await.with(200);
    assert_eq!(fields(&differences, "total pending absent/0/node absent/1/node"), json!([0, 4, 0, 1]));
    has_metrics(node, &["degraded_groups 5"]).await;
}

async fn redis_refuses(node: &Running, commands: &str) {
    let replies = redis(node, commands).await;
    assert!(replies.contains("not carried out"), "{commands}: {replies}");
}

async fn redis_serves_plain_commands(node: &Running) {
    redis_refuses(node, "FLUSHDB").await;
    let replies = redis(node, "SET r mine|SET s 1|DEL s|PING|MGET r s|DBSIZE|KEYS *").await;
    assert_eq!(replies, "+OK|+OK|:1|+PONG|*2|$4|mine|$-1|:1|*1|$1|r");
    assert!(redis(node, "MGET r z|QUORATE RECEIPT").await.contains(r#""delivered":"provisional""#));
    for commands in [
        "SET n 1 NX",
        "SET n 1 EX 9",
        "INCR n",
        "HSET h f v",
        "LLEN l",
        "BLPOP l 0",
        "MSET n 1 m 2",
        "DEL r s",
        "TTL r",
        "WATCH r",
        "MULTI|SET n 1|EXEC",
    ] {
        redis_refuses(node, commands).await;
    }
}

async fn outcomes_resume_elsewhere(mut outcomes: Events, other: &Running) {
    let cursor = outcomes.next("outcome").await.0.unwrap();
    let mut resumed = Events::open(other, "GET notes/outcomes?after=0", &[("last-event-id", &cursor)]).await;
    let mut seen = [Vec::new(), Vec::new()];
    for (events, seen) in [&mut outcomes, &mut resumed].into_iter().zip(&mut seen) {
        for _ in 0..3 {
            seen.push(events.next("outcome").await.1.to_string());
        }
        seen.sort();
    }
    assert_eq!(seen[0], seen[1]);
}

async fn counters_are_merged(node: &Running, writes: &Writes) {
    let merged = send(node, &format!("GET stock/provisional/{}?wait=60s", writes.merged)).await.with(200);
    assert_eq!(
        fields(&merged, "outcome difference/found/value difference/write/operations"),
        json!(["merged", 5, [{"increment": {"by": -2}}]])
    );
    assert_eq!(send(node, "GET stock/values/tea").await.with(200)["value"], 3);
    for count in [1, 0] {
        let answer = send(node, &format!("DELETE stock/differences/{}", writes.merged)).await.with(200);
        assert_eq!(answer["acknowledged"], count);
    }
}

async fn differences_are_resolved(node: &Running, writes: &Writes) {
    let Writes { refused, overtaken, held, .. } = writes;
    let listed = send(node, "GET notes/differences").await.with(200);
    assert_eq!(
        fields(&listed, "total held pending next differences/2/found/value"),
        json!([3, 1, 0, null, "theirs"])
    );

    let (undo, once) = (format!("POST notes/differences/{refused}/undo"), [("idempotency-key", "undo")]);
    let undone = send_with(node, &undo, &once).await.with(200);
    assert_eq!(undone["key"], "a");
    assert_eq!(send_with(node, &undo, &once).await.with(200)["revision"], undone["revision"]);
    send(node, &undo).await.with(404);
    send(node, "GET notes/keys/a").await.with(404);

    send(node, "PUT notes/keys/b newer\u{9b}").await.with(200);
    let conflict = send(node, &format!("POST notes/differences/{overtaken}/undo")).await.with(409);
    assert_eq!(
        fields(&conflict, "difference/write/value difference/found/value current/value"),
        json!(["mine", "theirs", "newer\u{9b}"])
    );
    assert!(!conflict["detail"].as_str().unwrap().contains(char::is_control), "{conflict}");

    send(node, &format!("DELETE notes/differences/{held}")).await.with(409);
    for decision in ["apply", "refuse"] {
        let line = format!("POST notes/provisional/{held}/decision {}", json!({"decision": decision}));
        assert_eq!(send(node, &line).await.with(200)["outcome"], "applied");
    }
    assert_eq!(send(node, "GET notes/keys/c").await.with(200), "mine");

    // The decided write is a newer difference than those of the listing.
    let through = listed["through"].as_str().unwrap();
    assert_eq!(
        send(node, &format!("DELETE notes/differences?through={through}")).await.with(200)["acknowledged"],
        1
    );
    let rest =
        until(node, &format!("GET notes/differences?after={through}"), |answer| answer.body["total"] == 1)
            .await;
    assert_eq!(rest["differences"][0]["id"], *held);
    assert_eq!(send(node, "DELETE notes/differences").await.with(200)["acknowledged"], 1);
}
