//! Options that a command cannot use: it says so, or fails instead of acting on other data.

use serde_json::Value;

use crate::cluster::Cluster;

#[tokio::test]
async fn no_option_is_ignored_silently() {
    let ((cluster, etcd), (other, other_etcd)) = (Cluster::single(1), Cluster::single(2));
    cluster.run(0, "keyspace create shop").await;
    cluster.run(0, "put which named").await;
    other.run(0, "put which other").await;
    snapshots_are_of_the_named_data(&cluster, &etcd, &other_etcd).await;
    unused_options_are_named(&cluster).await;
    contradictions_are_refused(&cluster, &other_etcd).await;
    a_proclamation_carries_its_fence(&cluster).await;
}

async fn snapshots_are_of_the_named_data(cluster: &Cluster, etcd: &str, other_etcd: &str) {
    let export = format!("export --etcd-snapshot s.db --endpoints {} --etcd-endpoints", cluster.endpoints[0]);
    assert!(cluster.run(2, &format!("{export} {other_etcd}")).await.contains("another cluster"));
    assert!(
        cluster
            .run(2, &format!("{export} {etcd} --keyspace shop"))
            .await
            .contains("serves keyspace \"default\"")
    );
    assert!(!cluster.path("s.db").exists());
    assert!(!cluster.run(0, &format!("{export} {etcd} --keyspace default")).await.contains("no effect"));
    // The option overrides the cluster of the environment.
    cluster.run(0, &format!("export --etcd-snapshot s.db --etcd-endpoints {other_etcd}")).await;
}

async fn unused_options_are_named(cluster: &Cluster) {
    cluster.run(0, "backup all.qbk").await;
    for (line, option) in [
        ("node list --keyspace shop", "--keyspace"),
        ("--keyspace shop keyspace list", "--keyspace"),
        ("keyspace show default --keyspace shop", "--keyspace"),
        ("kafka user list --keyspace shop", "--keyspace"),
        ("upgrade status --keyspace shop", "--keyspace"),
        ("ledger --keyspace shop", "--keyspace"),
        ("status", "--timeout-ms"),
        ("plan --nodes 3 --token-file none", "--token-file"),
        ("backup --check all.qbk --keyspace shop", "--keyspace"),
        ("restore all.qbk --dry-run --replace", "--replace"),
        ("export tree --etcd-user a:b", "--etcd-user"),
        ("get which --tls-ca ca/ca.pem", "--tls-ca"),
    ] {
        assert!(cluster.run(0, line).await.contains(&format!("note: {option} has no effect")), "{line}");
    }
    for line in ["keyspace show shop --keyspace shop", "differences --keyspace shop", "get which"] {
        assert!(!cluster.output(line).await.1.contains("no effect"), "{line}");
    }
    let text = cluster.run(0, "node list --keyspace shop --json").await;
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(last["ignored_options"][0]["option"], "--keyspace");
    let failed = cluster.json(1, "keyspace show none --keyspace shop").await;
    assert_eq!(failed["error"]["ignored_options"][0]["option"], "--keyspace");
}

async fn contradictions_are_refused(cluster: &Cluster, other_etcd: &str) {
    cluster.write("two.toml", "[keyspaces.shop]\n[keyspaces.more]\n");
    for line in [
        "apply two.toml --keyspace shop",
        "plan --only shop --keyspace default",
        "lost-writes --only shop --keyspace default --acknowledge all",
        "restore all.qbk --replace --keyspace=",
        &format!("export files --etcd-endpoints {other_etcd}"),
    ] {
        assert!(cluster.run(2, line).await.contains("nothing was"), "{line}");
    }
    assert_eq!(cluster.binary("check --list two.toml").output().await.unwrap().status.code(), Some(2));
}

async fn a_proclamation_carries_its_fence(cluster: &Cluster) {
    let lease = cluster.json(0, "lease grant --ttl-ms 600000").await;
    let (client, lease) = (quorate::Client::new(&cluster.endpoints).unwrap(), lease["id"].as_str().unwrap());
    let request = serde_json::from_value(serde_json::json!({"lease": lease, "value": "first"})).unwrap();
    let token = client.keyspace("default").campaign("chief", &request).await.unwrap().token;
    let proclaim = format!("election proclaim chief second --lease {lease} --token {token}");
    assert_eq!(cluster.json(4, &format!("{proclaim} --fence none:1")).await["error"]["code"], "FENCED");
    assert!(cluster.run(0, "election leader chief").await.starts_with("first"));
    cluster.run(0, &format!("{proclaim} --fence chief:{token}")).await;
}
