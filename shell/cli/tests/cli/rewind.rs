//! `quorate rewind`, and the copy of a stream through JSON.

use serde_json::{Value, json};

use crate::cluster::Cluster;

#[tokio::test]
async fn mistakes_are_undone() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    by_revision(&cluster).await;
    an_undo_leaves_the_writes_of_others(&cluster).await;
    by_time_in_shards(&cluster).await;
    typed_values(&cluster).await;
    streams_are_copied(&cluster).await;
}

async fn by_revision(cluster: &Cluster) {
    for line in [
        "put c/a old",
        "put c/%ff old --percent",
        "put c/a new",
        "delete c/%ff --percent",
        "put c/z 1",
        "put d 1",
    ] {
        cluster.run(0, line).await;
    }
    let rewind = "rewind --prefix c/ --to-revision 2";
    let shown = cluster.run(2, rewind).await;
    for line in ["update\tc/a\t\"new\" -> \"old\"\n", "delete\tc/z\t", "create\tc/\\xff\t", "--yes"] {
        assert!(shown.contains(line), "{line}");
    }
    cluster.run(0, &format!("{rewind} --dry-run --yes")).await;
    assert_eq!(cluster.run(0, "get c/a").await.trim(), "new");

    cluster.run(0, "put c/z 2").await;
    let done = cluster.run(4, &format!("{rewind} --from-revision 6 --yes")).await;
    assert!(done.contains("skipped\tc/z\t") && done.contains("rewound 2 keys, skipped 1"));
    for (key, value) in [("c/a", "old"), ("c/%ff", "old"), ("c/z", "2"), ("d", "1")] {
        assert_eq!(cluster.run(0, &format!("get {key} --percent")).await.trim(), value);
    }

    let done = cluster.run(0, &format!("{rewind} --yes")).await;
    cluster.run(3, "get c/z").await;
    assert!(cluster.run(0, rewind).await.contains("no key differs"));
    let undo = done.lines().find_map(|line| line.strip_prefix("to undo this: quorate ")).unwrap();
    cluster.run(0, &format!("{undo} --yes")).await;
    assert_eq!(cluster.run(0, "get c/z").await.trim(), "2");

    cluster.run(0, "compact --revision 3").await;
    assert_eq!(cluster.json(1, rewind).await["error"]["code"], "COMPACTED");
}

async fn an_undo_leaves_the_writes_of_others(cluster: &Cluster) {
    cluster.run(0, "keyspace create shared").await;
    let run = async |code, line: &str| cluster.run(code, &format!("{line} --keyspace shared")).await;
    for value in ["old", "new"] {
        for key in ["alone", "during", "after", "equal"] {
            run(0, &format!("put {key} {value}")).await;
        }
    }
    // The first two writes come between the shown revision and the rewind's own write.
    run(0, "put during theirs").await;
    run(0, "put added theirs").await;
    let done = run(4, "rewind --prefix= --to-revision 4 --from-revision 8 --yes").await;
    for line in ["put after theirs", "put equal old", "put later theirs"] {
        run(0, line).await;
    }
    let undo = done.lines().find_map(|line| line.strip_prefix("to undo this: quorate ")).unwrap();
    let undone = cluster.run(4, &format!("{} --yes", undo.replace(" ''", "="))).await;
    assert!(undone.contains("rewound 1 key, skipped 2"));
    for (key, value) in [("alone", "new"), ("equal", "old")] {
        assert_eq!(run(0, &format!("get {key}")).await, value);
    }
    for key in ["during", "added", "after", "later"] {
        assert_eq!(run(0, &format!("get {key}")).await, "theirs");
    }
}

async fn by_time_in_shards(cluster: &Cluster) {
    cluster.run(0, "keyspace create wide --shards 3").await;
    let rewind = "rewind --keyspace wide --prefix=";
    cluster.run(0, "put kept 1 --keyspace wide").await;
    cluster.until(&format!("{rewind} --to 0s --dry-run"), "no key differs").await;
    let plan = cluster.json(0, &format!("{rewind} --to 0s --dry-run")).await;
    cluster.run(0, "delete kept --keyspace wide").await;
    for key in ["a", "b", "c", "d"] {
        cluster.run(0, &format!("put {key} 1 --keyspace wide")).await;
    }
    let done = cluster.run(0, &format!("{rewind} --to {} --yes", plan["as_of"].as_str().unwrap())).await;
    assert!(done.contains("1 to create, 0 to update, 4 to delete"));
    assert_eq!(cluster.run(0, "get kept --keyspace wide").await.trim(), "1");

    assert!(
        cluster.run(1, &format!("{rewind} --to 1d")).await.contains("before the keyspace's first time mark")
    );
    assert!(cluster.run(1, &format!("{rewind} --to 2999-01-01T00:00:00Z")).await.contains("in the future"));
    assert!(
        cluster.run(2, &format!("{rewind} --to-revision 1")).await.contains("one revision for each shard")
    );
}

async fn typed_values(cluster: &Cluster) {
    cluster.run(0, "keyspace create counts --values counter").await;
    cluster.run(0, "value incr n 5 --keyspace counts").await;
    cluster.run(0, "value incr n 30 --keyspace counts").await;
    cluster.run(0, "rewind --keyspace counts --prefix n --to-revision 1 --yes").await;
    cluster.run(0, "value incr n 1 --keyspace counts").await;
    assert_eq!(cluster.run(0, "value show n --keyspace counts").await.trim(), "6");

    cluster.run(0, "keyspace create single --replication paxos").await;
    assert!(cluster.run(1, "rewind --keyspace single --prefix= --to 1s").await.contains("keeps no history"));
}

async fn streams_are_copied(cluster: &Cluster) {
    let records = [
        json!({"partition": 1, "timestamp_ms": 7, "key": "k", "value_base64": "/wAK", "headers": [{"name": "h"}]}),
        json!({"partition": 0, "timestamp_ms": 8, "key": "k", "value": null}),
    ];
    cluster.write("first.jsonl", &format!("{}\n{}\n", records[0], records[1]));
    let mut printed = Vec::new();
    for (stream, next) in [("first", "second"), ("second", "third")] {
        cluster.run(0, &format!("stream create {stream} --partitions 2")).await;
        cluster.run(0, &format!("stream put {stream} --file {stream}.jsonl --format json")).await;
        let lines = cluster.run(0, &format!("stream read {stream} --json")).await;
        cluster.write(&format!("{next}.jsonl"), &lines);
        printed.push(lines);
    }
    assert_eq!(printed[0], printed[1]);
    let copied: Vec<Value> = printed[1].lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let fields =
        |record: &Value| json!([record["partition"], record["timestamp_ms"], record["value_base64"]]);
    assert_eq!([fields(&copied[0]), fields(&copied[1])], [json!([0, 8, null]), json!([1, 7, "/wAK"])]);
    assert_eq!(
        copied[1]["headers"],
        json!([{"name": "h", "name_base64": "aA==", "value": null, "value_base64": null}])
    );
}
