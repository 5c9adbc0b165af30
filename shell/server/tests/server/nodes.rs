//! Nodes join and leave through the HTTP API.

use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::{
    cluster::configs,
    joining::{joining, until},
    ports,
    support::{Running, start},
    three::start_all,
};

/// The status and the body of a response.
pub async fn send(node: &Running, method: Method, path: &str, body: Value) -> (u16, Value) {
    let request = Client::new().request(method, node.url(path)).header("quorate-timeout-ms", "30000");
    let response = if body.is_null() { request } else { request.json(&body) }.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

/// The body of a successful response.
pub async fn accepted(node: &Running, method: Method, path: &str, body: Value) -> Value {
    let (status, body) = send(node, method, path, body).await;
    assert!([200, 201].contains(&status), "{path}: {status} {body}");
    body
}

/// Waits until no change is under way, and the nodes have these numbers and memberships.
pub async fn until_settled(node: &Running, expected: &[(u64, &str)]) {
    until("the end of the change", async || {
        let (status, listed) = send(node, Method::GET, "/v1/nodes?read=strong", Value::Null).await;
        status == 200 && listed["changing"] == false && memberships(&listed) == expected
    })
    .await;
}

fn memberships(listed: &Value) -> Vec<(u64, &str)> {
    let nodes = listed["nodes"].as_array().unwrap().iter();
    nodes.map(|node| (node["node"].as_u64().unwrap(), node["membership"].as_str().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_joins_is_promoted_and_outlasts_a_founder() {
    let directory = tempfile::tempdir().unwrap();
    let [zero, one, two] = start_all(&configs(directory.path())).await;
    accepted(&zero, Method::PUT, "/v1/keyspaces/default/keys/early", json!(1)).await;
    let [peer] = ports::free();
    let new = |dry_run: bool| json!({"peer": peer.to_string(), "learner": true, "dry_run": dry_run});

    let checked = accepted(&zero, Method::PUT, "/v1/nodes/3", new(true)).await;
    assert!(checked["changed"] == true && checked.get("token").is_none(), "{checked}");
    assert_eq!(memberships(&checked["cluster"])[3], (3, "invited"));
    until_settled(&zero, &[(0, "voter"), (1, "voter"), (2, "voter")]).await;

    let invited = accepted(&zero, Method::PUT, "/v1/nodes/3", new(false)).await;
    let repeated = accepted(&one, Method::PUT, "/v1/nodes/3", new(false)).await;
    assert!(invited["changed"] == true && repeated["changed"] == false);
    let (status, early) = send(&zero, Method::POST, "/v1/nodes/3/promote", Value::Null).await;
    assert_eq!((status, early["code"].as_str()), (503, Some("UNAVAILABLE")));

    let three = start(joining(directory.path(), 3, invited["token"].as_str().unwrap())).await.unwrap();
    until_settled(&zero, &[(0, "voter"), (1, "voter"), (2, "voter"), (3, "learner")]).await;
    accepted(&zero, Method::POST, "/v1/nodes/3/promote", Value::Null).await;
    until_settled(&zero, &[(0, "voter"), (1, "voter"), (2, "voter"), (3, "voter")]).await;
    let updated = accepted(&zero, Method::PATCH, "/v1/nodes/3", json!({"zone": "west"})).await;
    assert_eq!(updated["cluster"]["nodes"][3]["zone"], "west");
    assert_eq!(updated["cluster"]["nodes"][3]["replica"], 4);

    accepted(&three, Method::POST, "/v1/nodes/0/remove", Value::Null).await;
    until_settled(&three, &[(1, "voter"), (2, "voter"), (3, "voter")]).await;
    zero.until_removed().await;
    assert_eq!(accepted(&three, Method::GET, "/v1/keyspaces/default/keys/early", Value::Null).await, 1);
    let status = accepted(&three, Method::GET, "/v1/status", Value::Null).await;
    assert!(
        status["groups"].as_array().unwrap().iter().all(|group| group["voters"] == json!([1, 2, 3])),
        "{status}"
    );
    let (status, refused) = send(&three, Method::POST, "/v1/nodes/1/remove", Value::Null).await;
    assert!(status == 400 && refused["detail"].as_str().unwrap().contains("fewer than three"), "{refused}");

    // Without a majority, only the node's own view is available.
    one.stop().await;
    two.stop().await;
    let alone = accepted(&three, Method::GET, "/v1/nodes", Value::Null).await;
    assert_eq!(memberships(&alone), [(1, "voter"), (2, "voter"), (3, "voter")]);
    assert_eq!(send(&three, Method::GET, "/v1/nodes?read=strong", Value::Null).await.0, 503);
    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_removal_of_a_lost_node_names_what_is_at_risk() {
    let directory = tempfile::tempdir().unwrap();
    let [zero, one, two] = start_all(&configs(directory.path())).await;
    for node in [&zero, &two] {
        let contract = json!({"on_partition": "degrade", "values": "counter"});
        let (status, created) = send(node, Method::PUT, "/v1/keyspaces/stock", contract).await;
        assert!(status < 300, "{created}");
    }
    let add = json!({"operations": [{"increment": {"by": 10}}]});
    accepted(&two, Method::POST, "/v1/keyspaces/stock/values/pen", add).await;
    let reservations = "/v1/keyspaces/stock/reservations/pen";
    accepted(&two, Method::POST, reservations, json!({"reserve": 4})).await;
    two.stop().await;
    until("node 0 knows the reservation, and misses node 2", async || {
        accepted(&zero, Method::GET, reservations, Value::Null).await["reservations"] != json!([])
            && accepted(&zero, Method::GET, "/v1/nodes", Value::Null).await["nodes"][2]["reachable"] == false
    })
    .await;
    until_settled(&zero, &[(0, "voter"), (1, "voter"), (2, "voter")]).await;

    let removal = |accepts: bool| json!({"lost": true, "below_three": true, "accept_data_loss": accepts});
    let (status, refused) = send(&zero, Method::POST, "/v1/nodes/2/remove", removal(false)).await;
    assert!(status == 400 && refused["detail"].as_str().unwrap().contains("stock"), "{refused}");
    let removed = accepted(&zero, Method::POST, "/v1/nodes/2/remove", removal(true)).await;
    assert_eq!(removed["keyspaces_at_risk"], json!(["stock"]));
    assert_eq!(removed["reservations"], json!([{"keyspace": "stock", "key": "pen", "remaining": 4}]));
    until_settled(&zero, &[(0, "voter"), (1, "voter")]).await;

    for body in
        [json!({}), json!({"new_disk": true, "with": 3}), json!({"new_disk": true, "force": true}), json!([])]
    {
        assert_eq!(send(&zero, Method::POST, "/v1/nodes/1/replace", body.clone()).await.0, 400, "{body}");
    }
    zero.stop().await;
    one.stop().await;
}
