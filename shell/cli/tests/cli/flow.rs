//! The commands about a queue's flow control.

use serde_json::{Value, json};

use crate::cluster::Cluster;

/// A key that would clear the screen.
const ESCAPING: &str = "x\x1b[2J";

#[tokio::test]
async fn keys_are_limited_paused_listed_and_cancelled() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "stream create hooks --groups senders").await;
    // The first protection begins the audit log.
    cluster.run(0, "stream protect hooks").await;
    for key in ["acme", ESCAPING, ESCAPING] {
        cluster.run(0, &format!("stream put hooks job --key {key}")).await;
    }
    let limit =
        async |flags: &str| cluster.run(0, format!("jobs limit senders hooks {flags}").trim_end()).await;
    assert_eq!(limit("").await, "fair\n");
    assert_eq!(
        limit("--key-concurrency 4 --key-rate 120/2m").await,
        "fair, key_concurrency 4, key_rate 120/120s\n"
    );
    assert_eq!(limit("--unset key-rate").await, "fair, key_concurrency 4\n");
    assert_eq!(
        limit("--key acme --key-rate 50/s").await,
        "fair, key_concurrency 4\nkey acme: key_rate 50/s\n"
    );
    let refused = cluster.output("jobs limit senders hooks --key-order").await;
    assert!(refused.0 != Some(0) && refused.1.contains("key_concurrency cannot be above 1"));

    let paused = cluster.run(0, "jobs pause senders hooks --key x%1b[2J --percent").await;
    assert_eq!(paused, "paused key x\\x1b[2J of hooks for senders\n");
    assert!(limit("").await.ends_with("key x\\x1b[2J: paused\n"));
    let work = "stream work hooks --group senders --timeout-ms 30000 --until-idle -- true";
    assert!(cluster.run(0, work).await.contains("1 succeeded"));
    let listed = cluster.run(0, "jobs keys senders hooks --reason pause").await;
    assert!(listed.contains("x\\x1b[2J") && !listed.contains('\x1b') && !listed.contains("acme"), "{listed}");
    let key = cluster.json(0, &format!("jobs keys senders hooks --key {ESCAPING}")).await["keys"][0].take();
    assert_eq!(json!([key["key"], key["waiting"], key["reason"]]), json!([ESCAPING, 2, "pause"]));

    cluster.run(0, "jobs pause senders hooks").await;
    let shown = cluster.run(0, "jobs show senders").await;
    assert!(shown.contains("flow of hooks: fair, paused, key_concurrency 4, 2 overrides\n"), "{shown}");
    assert!(shown.contains("pause 1") && shown.contains("`quorate jobs resume senders hooks`"), "{shown}");
    assert_eq!(
        cluster.run(0, &format!("jobs cancel senders hooks --key {ESCAPING}")).await,
        "cancelled 2 jobs\n"
    );
    assert_eq!(cluster.run(0, "jobs resume senders hooks").await, "resumed hooks for senders\n");
    let queue = cluster.json(0, "jobs show senders").await["queues"][0].take();
    assert_eq!(json!([queue["waiting"], queue["flow"]["paused"]]), json!([0, false]));
    cluster.run(3, "jobs limit nobody hooks").await;
    // The shortened names of these keys differ only in their hashes.
    for jobs in [1, 2] {
        let shown = limit(&format!("--key {}{jobs} --key-concurrency {jobs}", "k".repeat(300))).await;
        assert!(
            shown.lines().count() == 2 && shown.ends_with(&format!(": key_concurrency {jobs}\n")),
            "{shown}"
        );
    }

    let log = cluster.run(0, "audit --json").await;
    let records = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let resource = r#"key "x\u{1b}[2J" of group senders of stream hooks in keyspace default"#;
    let mut actions =
        Vec::from_iter(records.filter(|it| it["resource"] == resource).map(|it| it["action"].clone()));
    // A busy machine may need several requests for the cancellation.
    actions.dedup();
    assert_eq!(actions, ["pause jobs", "cancel jobs of key"], "{log}");
}

#[tokio::test]
async fn a_misspelled_key_and_a_forgotten_pause_are_pointed_out() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "stream create hooks --groups senders").await;
    cluster.run(0, "stream put hooks job --key acme").await;
    // The queue has not read its keys yet, so it cannot tell whether the key has jobs.
    let paused = cluster.run(0, "jobs pause senders hooks --key acme").await;
    assert_eq!(paused, "paused key acme of hooks for senders\n");
    cluster.run(0, "stream work hooks --group senders --timeout-ms 30000 --until-idle -- true").await;

    for verb in ["pause", "resume"] {
        let shown = cluster.run(0, &format!("jobs {verb} senders hooks --key amce")).await;
        assert!(shown.contains("hooks has no job with this key"), "{shown}");
    }
    for command in ["jobs resume senders hooks", "jobs show senders"] {
        let shown = cluster.run(0, command).await;
        assert!(shown.contains("jobs of hooks wait because their keys are paused"), "{shown}");
    }
    let resumed = cluster.run(0, "jobs resume senders hooks --key acme").await;
    assert_eq!(resumed, "resumed key acme of hooks for senders\n");
    assert!(!cluster.run(0, "jobs show senders").await.contains("paused"));
}

#[tokio::test]
async fn the_audit_log_has_an_operators_changes_of_single_jobs() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "stream create hooks --groups senders").await;
    cluster.run(0, "stream protect hooks").await;
    cluster.run(0, "stream put hooks job").await;
    // A record precedes its call, also if the job is in another state.
    for command in ["run", "return", "cancel"] {
        cluster.output(&format!("jobs {command} senders hooks --offset 0")).await;
    }
    let log = cluster.run(0, "audit --json").await;
    let records = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let resource = "job 0/0 of group senders of stream hooks in keyspace default";
    let allowed = records.filter(|it| it["resource"] == resource && it["outcome"] == "allowed");
    let actions = Vec::from_iter(allowed.map(|it| it["action"].clone()));
    assert_eq!(actions, ["run job", "return dead jobs", "cancel job"], "{log}");
}
