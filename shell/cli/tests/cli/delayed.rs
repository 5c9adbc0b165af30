//! `quorate delayed`, `quorate schedule`, and the delays of `quorate stream put`.

use std::time::Duration;

use serde_json::json;

use crate::cluster::Cluster;

/// Time limit of the whole test.
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test]
async fn operators_manage_later_records() {
    let (cluster, _) = Cluster::single(1);
    let all = async {
        records_are_managed(&cluster).await;
        schedules_are_managed(&cluster).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
}

async fn records_are_managed(cluster: &Cluster) {
    assert_eq!(cluster.run(0, "stream ensure emails").await, "created stream emails\n");
    for _ in 0..2 {
        let ensured = cluster.run(0, "stream ensure emails --retention-s 30d").await;
        assert_eq!(ensured, "stream emails has these settings, in contract version 2\n");
    }
    assert_eq!(cluster.run(0, "delayed list emails").await, "no delayed records\n");
    let put = cluster.run(0, "stream put emails a\x1b[2J\nb --header h=\x07 --delay-ms 1h").await;
    let released = "scheduled for partition 0; the record gets its offset when it is due\nID ";
    let id = put.strip_prefix(released).unwrap().split(' ').next().unwrap();
    for line in ["delayed list emails", &format!("delayed show emails {id}")] {
        assert!(cluster.run(0, line).await.contains("a\\x1b[2J\\x0ab"));
    }
    let shown = cluster.json(0, &format!("delayed show emails {id}")).await;
    assert_eq!(shown["record"]["headers"][0]["value"], "\x07");

    let named =
        async |rest: &str| cluster.run(0, &format!("stream put emails --name remind/17 {rest}")).await;
    assert!(named("first --delay-ms 2h").await.contains("\nID remind/17 is due at "));
    assert!(named("limited --delay-ms 9h --delay-max-ms 2h").await.ends_with("in 2 h 0 min)\n"));
    assert!(
        named("second --delay-ms 3h --idempotency-key second").await.starts_with("scheduled in place of")
    );
    assert!(named("second --delay-ms 3h --idempotency-key second").await.contains("by an earlier request"));
    assert!(named("third --delay-ms 4h --if-waiting keep").await.starts_with("kept"));
    assert!(
        cluster
            .run(0, "stream show emails")
            .await
            .contains("0 schedules, 2 delayed records; the first of these")
    );
    let first = cluster.json(0, "delayed list emails --limit 1").await;
    let rest =
        cluster.json(0, &format!("delayed list emails --after {}", first["next"].as_str().unwrap())).await;
    assert_eq!([&first["records"][0]["id"], &rest["records"][0]["value"]], [id, "second"]);

    let time = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 3 * 86_400).unwrap();
    let moved = cluster.run(0, &format!("delayed move emails remind/17 --deliver-at-ms {time}")).await;
    assert!(moved.starts_with(&format!("moved remind/17 to {time} (")) && moved.ends_with("in 3 days)\n"));
    cluster.run(0, "delayed move emails remind/17 --delay-ms 0").await;
    assert_eq!(cluster.run(0, "stream read emails --values").await, "second\n");
    for verb in ["show", "move --delay-ms 1h", "cancel"] {
        let error = cluster.run(3, &format!("delayed {verb} emails remind/17")).await;
        assert!(error.contains("`quorate delayed list emails`"));
    }
    cluster.run(3, "delayed list none").await;

    let cancel = format!("delayed cancel emails {id}");
    assert_eq!(cluster.json(4, &format!("{cancel} --fence none:1")).await["error"]["code"], "FENCED");
    for _ in 0..2 {
        assert_eq!(
            cluster.run(0, &format!("{cancel} --idempotency-key once")).await,
            format!("cancelled {id}\n")
        );
    }

    named("again --delay-ms 1h").await;
    let document = json!({"then": [{"cancel_delayed": {"stream": "emails", "id": "remind/17"}}]});
    cluster.write("paid.json", &document.to_string());
    assert_eq!(
        cluster.json(0, "txn paid.json").await["responses"],
        json!([{"cancel_delayed": {"found": true}}])
    );
    assert!(cluster.run(0, "txn paid.json").await.contains(r#""found": false"#));
}

async fn schedules_are_managed(cluster: &Cluster) {
    cluster.run(0, "keyspace create shop").await;
    let run = async |code, line: &str| cluster.run(code, &format!("{line} --keyspace shop")).await;
    run(0, "stream create chores").await;
    run(0, "stream create reports --partitions 2").await;
    assert_eq!(run(0, "schedule list").await, "no schedules in the streams that you may read\n");
    let put = "schedule put reports annual sales --cron @yearly --zone Asia/Tokyo --partition 1 --key k --header h=v";
    assert_eq!(run(0, put).await.matches("-01-01T00:00:00+09:00 (").count(), 3);
    run(0, "schedule put chores sweep \x1b[2J --every-ms 90m").await;
    run(1, "schedule put chores bad v --cron @often").await;
    let list = run(0, "schedule list").await;
    assert!(["every 1h30m", "\\x1b[2J", "@yearly in Asia/Tokyo"].iter().all(|part| list.contains(part)));
    let listed = cluster.json(0, "schedule list reports --keyspace shop").await["schedules"].take();
    assert_eq!(
        json!([listed[0]["stream"], listed[0]["value"], listed[1]]),
        json!(["reports", "sales", null])
    );
    assert!(run(0, "stream show reports").await.contains("1 schedule, 0 delayed records\n"));

    assert_eq!(run(0, "schedule pause reports annual").await, "paused schedule annual\n");
    assert!(run(0, put).await.contains("`quorate schedule resume reports annual --keyspace shop`"));
    let shown = run(0, "schedule show reports annual").await;
    assert!(["next       paused", "key        k", "header     h=v"].iter().all(|part| shown.contains(part)));
    assert_eq!(run(0, "schedule run reports annual").await, "appended to partition 1 at offset 0\n");
    run(0, "schedule resume reports annual").await;
    assert!(!run(0, put).await.contains("paused"));
    run(0, "schedule delete reports annual").await;
    for verb in ["show", "pause", "resume", "run", "delete"] {
        let error = run(3, &format!("schedule {verb} reports annual")).await;
        assert!(error.contains("`quorate schedule list reports --keyspace shop`"));
    }
    run(3, "schedule list none").await;
}
