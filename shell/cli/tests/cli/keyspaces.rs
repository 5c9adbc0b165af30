//! Commands on keyspaces that differ from `default`, or that do not exist.

use std::time::Duration;

use crate::cluster::Cluster;

#[tokio::test]
async fn commands_respect_the_kind_of_keyspace() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    a_restore_replaces_an_unfinished_one(&cluster).await;
    a_restore_that_cannot_succeed_deletes_nothing(&cluster).await;
    an_export_warns_of_typed_values(&cluster).await;
    a_benchmark_deletes_keys_that_cannot_be_listed(&cluster).await;
    a_missing_keyspace_is_reported(&cluster).await;
    a_plan_counts_a_lost_majority(&mut cluster).await;
}

/// Creates a keyspace, and waits until every node serves it.
async fn create(cluster: &Cluster, name: &str, contract: &str) {
    cluster.run(0, &format!("keyspace create {name} {contract}")).await;
    for endpoint in &cluster.endpoints {
        cluster
            .until(&format!("get none --keyspace {name} --endpoints {endpoint} --json"), "KEY_NOT_FOUND")
            .await;
    }
}

async fn a_restore_replaces_an_unfinished_one(cluster: &Cluster) {
    create(cluster, "wide", "--shards 2").await;
    cluster.run(0, "put taken 1 --keyspace wide").await;
    cluster.run(0, "backup all.qbk").await;
    // This begins in `default`, which is empty, and stops at the key in `wide`.
    cluster.run(4, "restore all.qbk").await;
    cluster.run(0, "put kept 1").await;
    cluster.run(0, "backup newer.qbk --keyspace default").await;
    cluster.run(0, "put kept 2").await;
    cluster.run(0, "restore newer.qbk --replace").await;
    assert_eq!(cluster.run(0, "get kept").await.trim(), "1");
}

async fn a_restore_that_cannot_succeed_deletes_nothing(cluster: &Cluster) {
    let refused = cluster.run(1, "restore all.qbk --keyspace wide --as default --replace").await;
    assert!(refused.contains("`shards`") && refused.contains("no keys were changed"), "{refused}");
    assert_eq!(cluster.run(0, "get kept").await.trim(), "1");
}

async fn an_export_warns_of_typed_values(cluster: &Cluster) {
    create(cluster, "counts", "--values counter").await;
    cluster.run(0, "value incr --keyspace counts k 5").await;
    assert!(cluster.run(0, "export counts --keyspace counts").await.contains("typed values"));
    assert!(!cluster.run(0, "export plain").await.contains("typed values"));
    assert!(!cluster.run(1, "keyspace alter counts --shards 2").await.contains("quorate export"));
}

async fn a_benchmark_deletes_keys_that_cannot_be_listed(cluster: &Cluster) {
    create(cluster, "single", "--replication paxos").await;
    let text =
        cluster.run(0, "bench --keyspace single --target spread --clients 1 --seconds 1 --keys 2").await;
    let prefix = text.split("keys below ").nth(1).and_then(|rest| rest.lines().next()).unwrap();
    for key in ["0000000", "0000001"] {
        let missing = cluster.json(3, &format!("delete {prefix}{key} --keyspace single")).await;
        assert_eq!(missing["error"]["code"], "KEY_NOT_FOUND");
    }
}

async fn a_missing_keyspace_is_reported(cluster: &Cluster) {
    assert_eq!(cluster.json(1, "list --keyspace none").await["error"]["code"], "KEYSPACE_NOT_FOUND");
    assert_eq!(cluster.json(0, "list none").await["items"], serde_json::json!([]));
    assert!(cluster.run(1, "status --keyspace none").await.contains("keyspace list"));
    cluster.run(0, "status --keyspace single").await;
    assert!(!cluster.run(1, "import plain --keyspace none").await.contains("same import again"));
    assert_eq!(cluster.json(1, "lost-writes --keyspace none").await["error"]["code"], "KEYSPACE_NOT_FOUND");
    cluster.run(0, "lost-writes --keyspace single").await;
    cluster.run(3, "plan --keyspace none").await;
    cluster.run(1, "restore all.qbk --keyspace none --dry-run").await;
}

async fn a_plan_counts_a_lost_majority(cluster: &mut Cluster) {
    cluster.kill(&[0, 1]).await;
    cluster.write("contracts.toml", "[keyspaces.default]\n");
    let plan = "plan --contracts contracts.toml --timeout-ms 2000 --json";
    let counted = async {
        cluster.until("status --json --timeout-ms 2000", "\"role\":\"candidate\"").await;
        cluster.until(plan, "\"lost\":[0,1]").await;
    };
    tokio::time::timeout(Duration::from_secs(60), counted).await.expect("the plan counts both nodes as lost");
}
