//! `quorate stream`, and the treatment of streams by `txn`, `backup`, `restore` and `export`.

use serde_json::{Value, json};

use crate::cluster::Cluster;

#[tokio::test]
async fn streams_are_managed_written_and_read() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    contracts(&cluster).await;
    files(&cluster).await;
    control_characters(&cluster).await;
    groups(&cluster).await;
    transactions(&cluster).await;
    backups(&cluster).await;
    spread(&cluster).await;
}

async fn contracts(cluster: &Cluster) {
    assert_eq!(cluster.run(0, "stream create wide --partitions 2").await, "created stream wide\n");
    assert_eq!(cluster.json(0, "stream create wide --partitions 2").await["created"], false);
    cluster.run(4, "stream create wide").await;
    cluster.run(0, "stream alter wide --unset retention-s --if-version 1").await;
    cluster.run(4, "stream alter wide --partitions 3 --if-version 1").await;
    let contract = &cluster.json(0, "stream list").await["streams"][0]["contract"];
    assert_eq!((&contract["partitions"], &contract["retention_s"]), (&json!(2), &Value::Null));
    for record in ["a --partition 1", "b --partition 0 --key k", "--tombstone --partition 1 --key k"] {
        cluster.run(0, &format!("stream put wide {record}")).await;
    }
    cluster.run(4, "stream put wide late --fence nightly:1").await;
    assert_eq!(cluster.run(0, "stream read wide").await, "0\t0\tk\tb\n1\t0\t\ta\n1\t1\tk\n");
    cluster.run(2, "stream trim wide --before 1").await;
    cluster.run(0, "stream trim wide --before 1 --partition 1").await;
    assert_eq!(cluster.run(0, "stream read wide --partition 1 --follow --limit 1").await, "1\t1\tk\n");
    assert!(
        cluster.run(0, "stream alter wide --cleanup compact --retention-s 60").await.contains("no effect")
    );
    cluster.run(2, "stream delete wide").await;
    cluster.run(0, "stream delete wide --yes").await;
    cluster.run(3, "stream show wide").await;
}

/// A file of several batches stops at a bad line, is continued, and is then repeated.
async fn files(cluster: &Cluster) {
    cluster.run(0, "stream create orders --batch-bytes-max 1024").await;
    let lines: String = (0..60).map(|number| format!("k{number},{number:020},x\r\n")).collect();
    cluster.write("orders.csv", &format!("\u{feff}{lines}\r\nno separator\nlast,unended"));
    let put = "stream put orders --file orders.csv --key-separator , --idempotency-key monday";
    let stopped = cluster.run(1, put).await;
    assert!(stopped.contains("line 62 lacks") && stopped.contains("--from-line 61"));
    cluster.run(0, &format!("{put} --from-line 63")).await;
    assert_eq!(cluster.json(1, put).await["deduplicated"], 60);
    let expected: String =
        (0..60).map(|number| format!("0\t{number}\tk{number}\t{number:020},x\n")).collect();
    assert_eq!(cluster.run(0, "stream read orders").await, expected + "0\t60\tlast\tunended\n");
}

async fn control_characters(cluster: &Cluster) {
    let text = "\x1b[2J\u{9b}\x7f\r";
    cluster.run(0, "stream create odd").await;
    cluster.run(0, &format!("stream put odd {text} --key {text} --header {text}={text}")).await;
    let escaped = r"\x1b[2J\xc2\x9b\x7f\x0d";
    assert_eq!(cluster.run(0, "stream read odd").await, format!("0\t0\t{escaped}\t{escaped}\n"));
    assert_eq!(cluster.run(0, "stream read odd --values").await, format!("{text}\n"));
    let line = cluster.run(0, "stream read odd --json").await;
    assert!(!line.trim_end().contains(char::is_control));
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["headers"][0]["name"], text);
}

async fn groups(cluster: &Cluster) {
    let read = "stream read orders --group billing";
    assert_eq!(cluster.run(0, &format!("{read} --follow --limit 60")).await.lines().count(), 60);
    assert_eq!(cluster.json(0, "stream groups").await["groups"][0]["lag"], 1);
    assert_eq!(cluster.run(0, read).await, "0\t60\tlast\tunended\n");
    for dry_run in ["", " --dry-run"] {
        let reset = "stream reset billing orders --to";
        assert!(cluster.run(4, &format!("{reset} 59{dry_run}")).await.contains("--backwards"));
        cluster.run(1, &format!("{reset} 62{dry_run}")).await;
        cluster.run(1, &format!("{reset} 0 --partition 1{dry_run}")).await;
    }
    cluster.run(0, "stream reset billing orders --to earliest --backwards").await;
    cluster.run(0, "stream reset billing orders --to latest --dry-run").await;
    assert_eq!(cluster.json(0, "stream lag billing").await["lag"], 61);
    cluster.run(0, "stream delete-group billing --yes").await;
    cluster.run(3, "stream lag billing").await;
    assert!(cluster.run(0, "stream reset billing orders --to latest").await.contains("is a new group"));
}

async fn transactions(cluster: &Cluster) {
    cluster.run(0, "stream alter orders --delivery exactly_once").await;
    cluster.run(2, "stream read orders --group once").await;
    let stream_id = cluster.json(0, "stream read orders --group once --no-commit").await["stream_id"].take();
    let document = json!({
        "compares": [
            {"committed_offset": {"group": "once", "stream": "orders", "partition": 0}, "result": "equal", "value": 0},
        ],
        "then": [
            {"append": {"stream": "odd", "value": "invoice"}},
            {"commit_offset": {"group": "once", "stream": "orders", "partition": 0, "next": 1, "stream_id": stream_id}},
        ],
    });
    cluster.write("txn.json", &document.to_string());
    for succeeded in [true, false] {
        assert_eq!(cluster.json(0, "txn txn.json").await["succeeded"], succeeded);
    }
    assert_eq!(cluster.run(0, "stream read odd --from 1 --values").await, "invoice\n");
}

async fn backups(cluster: &Cluster) {
    cluster.run(0, "keyspace create registers --replication paxos").await;
    let put = "stream put odd again --idempotency-key refill";
    cluster.run(0, put).await;
    assert_eq!(cluster.json(0, "backup all.qbk").await["streams_omitted"], json!({}));
    assert!(
        cluster
            .run(0, "export tree")
            .await
            .contains("not contain the 2 streams of keyspace default (odd, orders)")
    );
    cluster.run(0, "keyspace create events --ack all").await;
    cluster.run(0, "stream create kept --keyspace events").await;
    assert!(cluster.run(1, "restore all.qbk --keyspace default --as events").await.contains("has streams"));
    cluster.run(0, "stream show kept --keyspace events").await;

    // The restored idempotency key keeps a retry from appending the restored record again.
    cluster.run(0, "restore all.qbk --keyspace default --as copy").await;
    cluster.run(0, &format!("{put} --keyspace copy")).await;
    let records = cluster.run(0, "stream read odd --values").await;
    assert!(records.ends_with("again\n"));
    assert_eq!(cluster.run(0, "stream read odd --values --keyspace copy").await, records);
}

async fn spread(cluster: &Cluster) {
    cluster.run(0, "keyspace create wide --shards 3").await;
    let run = async |code, line: &str| cluster.run(code, &format!("stream {line} --keyspace wide")).await;
    run(0, "create billed --delivery exactly_once").await;
    run(0, "create paid --delivery exactly_once --spread false").await;
    run(0, "create clicks --partitions 4").await;
    assert!(run(0, "create clicks --partitions 4").await.contains("already exists"));
    run(4, "create clicks --partitions 4 --spread false").await;
    assert!(run(1, "alter clicks --spread false").await.contains("fixed"));
    run(0, "alter clicks --partitions 6").await;
    let contract = &cluster.json(0, "stream show clicks --keyspace wide").await["contract"];
    assert_eq!((&contract["spread"], &contract["hints"]), (&json!(true), &json!({})));

    cluster.write("clicks.csv", &(0..300).map(|number| format!("k{number},{number}\n")).collect::<String>());
    let put = "put clicks --file clicks.csv --key-separator , --idempotency-key tuesday";
    run(0, put).await;
    assert!(run(0, put).await.contains("300 of them in an earlier attempt"));
    for read in ["read clicks --values", "read clicks --values --group counters"] {
        let mut numbers: Vec<u32> = run(0, read).await.lines().map(|line| line.parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..300));
    }
    assert_eq!(cluster.json(0, "stream lag counters --keyspace wide").await["lag"], 0);
    for partition in 0..3 {
        assert!(
            run(1, &format!("reset counters clicks --to 301 --partition {partition}"))
                .await
                .contains("outside")
        );
    }
    run(0, "reset counters clicks --to earliest --backwards").await;
    assert_eq!(cluster.json(0, "stream lag counters --keyspace wide").await["lag"], 300);
    run(0, "delete clicks --yes").await;
    run(3, "put clicks late --partition 1").await;

    // Repeated appends find their outcomes in the shards of a deleted stream.
    let mut repeated = Vec::new();
    for is_spread in [true, false, true] {
        run(0, &format!("create views --partitions 3 --spread {is_spread}")).await;
        for partition in 0..3 {
            let put = format!("put views old --partition {partition} --idempotency-key view-{partition}");
            repeated.push(run(0, &put).await.contains("by an earlier request"));
        }
        run(0, "put views new").await;
        run(0, "delete views --yes").await;
    }
    assert_eq!(repeated, [[false; 3], [true; 3], [true; 3]].concat());
}
