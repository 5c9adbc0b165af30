//! The data that a backup lacks: both commands name it, and a restore keeps it.

use serde_json::json;

use crate::cluster::Cluster;

#[tokio::test]
async fn a_restore_keeps_and_names_the_data_that_the_backup_lacks() {
    let (cluster, _) = Cluster::single(1);
    for line in [
        "keyspace create shop",
        "keyspace create wide --shards 2",
        "keyspace create registers --replication paxos",
        "keyspace create stock --values counter --on-partition degrade",
        "keyspace create feed --replication leaderless --on-partition accept --ack leader --read causal",
        "put price 10 --keyspace shop",
        "put old 1 --keyspace wide",
        "stream create orders --keyspace shop",
        "stream put orders first --keyspace shop",
        "stream read orders --group billing --keyspace shop",
    ] {
        cluster.run(0, line).await;
    }
    cluster.write("password", "secret\n");
    cluster.run(0, "kafka user add app --password-file password").await;
    omissions_are_named(&cluster).await;
    streams_and_offsets_stay(&cluster).await;
    a_keyspace_with_streams_is_never_created_again(&cluster).await;
    an_unfinished_restore_is_not_continued(&cluster).await;
}

async fn omissions_are_named(cluster: &Cluster) {
    let omitted = json!([
        {"keyspace": "shop", "kind": "stream", "count": 1, "names": ["orders"]},
        {"keyspace": "shop", "kind": "consumer_group", "count": 1, "names": ["billing"]},
        {"keyspace": "stock", "kind": "reservation", "count": null, "names": []},
        {"keyspace": null, "kind": "kafka_user", "count": 1, "names": ["app"]},
    ]);
    for line in ["backup all.qbk", "backup --check all.qbk"] {
        assert_eq!(cluster.json(0, line).await["omitted"], omitted);
        assert!(cluster.run(0, line).await.contains("not contain the 1 Kafka user (app)"));
    }
    let copied = cluster.run(0, "restore all.qbk --keyspace shop --as copy").await;
    assert!(
        copied.contains("not contain the 1 stream of keyspace shop (orders)") && !copied.contains("Kafka")
    );
}

async fn streams_and_offsets_stay(cluster: &Cluster) {
    for line in ["put price wrong", "put later 1", "stream put orders second"] {
        cluster.run(0, &format!("{line} --keyspace shop")).await;
    }
    cluster.run(0, "keyspace alter shop --history-ttl-s 60").await;
    let text = cluster.run(0, "restore all.qbk --replace").await;
    assert!(text.contains("shop keeps its 1 stream (orders) and 1 consumer group (billing)"));
    assert_eq!(cluster.run(0, "list --values --keyspace shop").await, "price\t10\n");
    assert_eq!(cluster.json(0, "keyspace show shop").await["contract"]["history_ttl_s"], 3_600);
    assert_eq!(cluster.run(0, "stream read orders --values --keyspace shop").await, "first\nsecond\n");
    assert_eq!(
        cluster.run(0, "stream read orders --values --keyspace shop --group billing").await,
        "second\n"
    );
}

async fn a_keyspace_with_streams_is_never_created_again(cluster: &Cluster) {
    let refused = cluster.run(1, "restore all.qbk --keyspace wide --as shop --replace").await;
    assert!(refused.contains("`shards`") && refused.contains("would delete 1 stream (orders)"));
    assert_eq!(cluster.run(0, "list --keyspace shop").await, "price\n");
}

async fn an_unfinished_restore_is_not_continued(cluster: &Cluster) {
    cluster.run(0, "keyspace delete copy --yes").await;
    cluster.run(0, "put kept 1").await;
    cluster.run(0, "backup newer.qbk").await;
    cluster.run(0, "delete kept").await;
    // This begins in `default`, and stops at the keys of another keyspace.
    cluster.run(4, "restore newer.qbk").await;
    // The rows arrive, as in a restore that is interrupted before its end.
    let file = std::fs::read(cluster.path("newer.qbk")).unwrap();
    let (mut sections, mut contents) = (backup::Sections::of_file(), backup::Contents::default());
    sections.push(&file);
    let client = quorate::Client::new(&cluster.endpoints).unwrap();
    while let Some(found) = sections.take().unwrap() {
        contents.take(&found).unwrap();
        if found.section.kind() == backup::Kind::Rows && contents.keyspaces.last().unwrap().name == "default"
        {
            let id = contents.start.as_ref().unwrap().id.iter().map(|byte| format!("{byte:02x}"));
            client.keyspace("default").restore(&id.collect::<String>(), 0, false, found.bytes).await.unwrap();
        }
    }
    assert_eq!(cluster.run(0, "list").await, "kept\n");
    cluster.run(0, "restore newer.qbk --replace").await;
    assert_eq!(cluster.run(0, "list").await, "kept\n");
}
