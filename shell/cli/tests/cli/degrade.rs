//! The commands and the Rust client through a partition: node 2 accepts writes alone, then nodes 0 and 1 change the
//! same keys without it, then all three meet.

use std::time::Duration;

use quorate::{
    Applied, Client, Code, Guarantee, Keyspace, Settings,
    policy::CacheSettings,
    provisional::{Accepted, Reconcile, State},
};

use crate::cluster::Cluster;

/// Time limit of the whole test.
const PATIENCE: Duration = Duration::from_secs(240);

#[tokio::test]
async fn provisional_writes_are_marked_and_reconciled() {
    tokio::time::timeout(PATIENCE, partition()).await.expect("the test ends in time");
}

async fn partition() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    let mut settings = Settings::default();
    settings.deadline = Duration::from_secs(30);
    let client = Client::with(&cluster.endpoints, settings).unwrap();
    let (orders, stock) = (client.keyspace("orders"), client.keyspace("stock"));
    prepare(&cluster).await;
    let mut changes = orders.watch("new").await.unwrap();
    let mut outcomes = orders.outcomes(None).await.unwrap();

    cluster.kill(&[0, 1]).await;
    for name in ["orders", "stock"] {
        cluster.until("status", &format!("keyspace {name}: node 2 is degraded")).await;
    }
    let refused = commands_on_the_minority(&cluster).await;
    let [applied, held] = client_on_the_minority(&orders, &stock).await;
    while changes.degraded().is_none() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    cluster.kill(&[2]).await;
    cluster.start(&[0, 1]);
    for key in ["price", "note"] {
        cluster
            .run(0, &format!("put {key} theirs --ack quorum --idempotency-key {key} --keyspace orders"))
            .await;
    }
    cluster.run(3, &format!("provisional show {refused} --keyspace orders")).await;

    cluster.start(&[2]);
    for (id, state) in [(&refused, State::Refused), (&applied, State::Applied), (&held, State::Held)] {
        let outcome = outcomes.next().await.unwrap();
        assert_eq!((&outcome.id, outcome.state), (id, state));
        assert_eq!(orders.wait_for_outcome(id, PATIENCE).await.unwrap().outcome, outcome);
    }
    assert_eq!(changes.next().await.unwrap().unwrap().events[0].text(), Some("ours"));
    settle_differences(&cluster, &refused, &held).await;
    // 100 at first, 3 spent, and 1 added provisionally.
    cluster.until("value show lamps --read strong --keyspace stock --json", "\"value\":98").await;
}

async fn prepare(cluster: &Cluster) {
    let degrade = "--on-partition degrade --degrade-after-ms 3000 --json";
    for keyspace in ["orders", "stock --values counter --reconcile merge --at-least 0"] {
        cluster.until(&format!("keyspace create {keyspace} {degrade}"), "\"created\":").await;
    }
    cluster.run(0, "value incr lamps 100 --ack all --idempotency-key fill --keyspace stock").await;
    let node = format!("--endpoints {}", cluster.endpoints[2]);
    cluster.until(&format!("differences --keyspace orders {node}"), "0 differences").await;
    cluster.run(0, "value reserve lamps --node 2 --amount 40 --keyspace stock").await;
    cluster.until(&format!("value reservations lamps --keyspace stock {node}"), "node 2 holds 40").await;
}

/// Returns the ID of a write to `price`.
async fn commands_on_the_minority(cluster: &Cluster) -> String {
    let put = cluster.json(7, "put price ours\x1b[2J --keyspace orders").await;
    assert_eq!(put["result"], "provisional");
    let id = put["provisional"]["id"].as_str().unwrap();
    for read in ["get price", "list"] {
        assert!(
            cluster
                .run(0, &format!("{read} --keyspace orders"))
                .await
                .contains("includes provisional writes")
        );
    }
    assert!(cluster.run(3, "get missing --keyspace orders").await.contains("node 2 is degraded"));
    cluster.run(7, &format!("provisional show {id} --keyspace orders")).await;
    for bulk in ["export out", "import ca --retry-for-s 0"] {
        cluster.run(5, &format!("{bulk} --keyspace orders --timeout-ms 500")).await;
    }
    cluster.until("keyspace show orders --timeout-ms 500", "node 2 has 1 pending write;").await;
    let unconfirmed = cluster.run(2, "keyspace delete orders").await;
    for loss in ["without an outcome: 1; the deletion drops them", "node 0 has been unreachable"] {
        assert!(unconfirmed.contains(loss), "{unconfirmed}");
    }
    cluster.until("provisional list --keyspace orders", id).await;
    assert_eq!(
        cluster.json(0, "value spend lamps --node 2 --amount 3 --keyspace stock").await["remaining"],
        37
    );
    cluster.run(4, "value spend lamps --node 2 --amount 38 --keyspace stock").await;
    id.to_owned()
}

/// Returns the IDs of writes to `new` and `note`.
async fn client_on_the_minority(orders: &Keyspace, stock: &Keyspace) -> [String; 2] {
    let mut settings = CacheSettings::default();
    settings.fresh = PATIENCE;
    let cache = orders.cached(settings);
    assert!(cache.get("new").await.unwrap().degraded.is_some());
    let error = orders.put("new", "ours").await.unwrap_err();
    assert_eq!(
        (error.code(), error.applied(), error.is_temporary()),
        (Code::Provisional, Applied::Unknown, false)
    );
    let entry = cache.get("new").await.unwrap().entry;
    assert_eq!((entry.text(), entry.receipt.delivered), (Some("ours"), Guarantee::Provisional));

    let accepted = orders.put("note", "ours").reconcile(Reconcile::Hold).or_provisional().await.unwrap();
    let Accepted::Provisional { write, .. } = accepted else { panic!("{accepted:?}") };
    assert_eq!(write.disks, [2]);
    let accepted = stock.counter("lamps").increment(1).or_provisional().await.unwrap();
    assert!(matches!(accepted, Accepted::Provisional { preview: Some(counter), .. } if counter.value == 61));
    [error.provisional().unwrap().id.clone(), write.id]
}

async fn settle_differences(cluster: &Cluster, refused: &str, held: &str) {
    let orders = async |code, line: &str| cluster.run(code, &format!("--keyspace orders {line}")).await;
    let shown = orders(4, &format!("provisional show {refused} --wait")).await;
    assert!(shown.contains(r#""ours\x1b[2J" by node 2"#) && shown.contains(r#""theirs" of revision"#));
    cluster.until("differences --keyspace orders", "2 differences in keyspace orders, 1 held").await;
    cluster
        .until("status", "1 held write to decide with `quorate provisional apply ID --keyspace orders`")
        .await;
    orders(0, &format!("differences undo {refused}")).await;
    assert_eq!(orders(0, "get price --read strong").await, "ours\x1b[2J");
    orders(4, &format!("differences acknowledge {held}")).await;
    let url = format!("{}/v1/keyspaces/orders/provisional/{held}/decision", cluster.endpoints[0]);
    for (name, value) in [("if-match", "\"999\""), ("if-none-match", "*")] {
        let stale = reqwest::Client::new().post(&url).header(name, value).body(r#"{"decision": "apply"}"#);
        assert_eq!(stale.send().await.unwrap().status(), 412);
    }
    assert_eq!(orders(0, "get note --read strong").await, "theirs");
    orders(0, &format!("provisional apply {held}")).await;
    orders(4, &format!("provisional refuse {held}")).await;
    assert_eq!(orders(0, "get note --read strong").await, "ours");
    orders(0, &format!("differences acknowledge {held}")).await;
    cluster.until("differences --keyspace orders", "0 differences").await;
    cluster.run(0, "value release lamps --node 2 --keyspace stock").await;
}
