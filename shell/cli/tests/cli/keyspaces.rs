//! Commands on keyspaces that differ from `default`, or that do not exist.

use std::{fs, net::TcpListener, process::Stdio, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::cluster::Cluster;

#[tokio::test]
async fn commands_respect_the_kind_of_keyspace() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    a_restore_replaces_an_unfinished_one(&cluster).await;
    a_restore_that_cannot_succeed_deletes_nothing(&cluster).await;
    an_export_warns_of_typed_values(&cluster).await;
    scores_keep_their_last_digit(&cluster).await;
    a_pipeline_merges_copies(&cluster).await;
    assert!(cluster.run(0, "value expire --keyspace loose none 1000").await.contains("no expiry was set"));
    assert!(cluster.run(0, "value persist --keyspace loose k").await.contains("had no expiry"));
    a_benchmark_deletes_keys_that_cannot_be_listed(&cluster).await;
    a_missing_keyspace_is_reported(&cluster).await;
    an_invalid_file_is_not_applied_in_part(&cluster).await;
    leases_of_all_shards_are_listed(&cluster).await;
    a_failed_import_or_export_keeps_the_older_data(&cluster).await;
    a_lost_output_is_a_failure(&cluster).await;
    let fenced = cluster.json(4, "compact --revision 1 --fence none:1").await;
    assert_eq!(fenced["error"]["code"], "FENCED");
    commands_pass_a_node_that_hangs(&cluster).await;
    let left = a_terminated_lock_leaves_the_queue(&cluster);
    tokio::time::timeout(Duration::from_secs(120), left).await.expect("both clients join the queue");
    let ended = a_lost_lock_ends_the_children_of_its_command(&cluster);
    tokio::time::timeout(Duration::from_secs(120), ended).await.expect("the work ends with the lock");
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
    cluster.run(4, "restore all.qbk").await;
    // This restore begins in `default`, which is empty, and never ends.
    let head = backup::Section::of(backup::Kind::Shard, &backup::Shard::default());
    let client = quorate::Client::new(&cluster.endpoints).unwrap();
    client.keyspace("default").restore("ab", 0, false, head.encode().into()).await.unwrap();
    cluster.run(0, "put kept 1").await;
    cluster.run(0, "backup newer.qbk --keyspace default").await;
    cluster.run(0, "put kept 2").await;
    cluster.run(0, "restore newer.qbk --replace").await;
    assert_eq!(cluster.run(0, "get kept").await.trim(), "1");
}

async fn a_restore_that_cannot_succeed_deletes_nothing(cluster: &Cluster) {
    create(cluster, "sets", "--values set").await;
    cluster.run(0, "backup sets.qbk --keyspace sets").await;
    let refused = cluster.run(1, "restore sets.qbk --keyspace sets --as default --replace").await;
    assert!(refused.contains("`values`") && refused.contains("no keys were changed"), "{refused}");
    assert_eq!(cluster.run(0, "get kept").await.trim(), "1");
}

async fn an_export_warns_of_typed_values(cluster: &Cluster) {
    create(cluster, "counts", "--values counter").await;
    cluster.run(0, "value incr --keyspace counts k 5").await;
    assert!(cluster.run(1, "export counts --keyspace counts").await.contains("typed values"));
    assert!(!cluster.path("counts").exists());
    assert!(!cluster.run(0, "export plain").await.contains("typed values"));
    assert!(!cluster.run(1, "keyspace alter counts --values set").await.contains("quorate export"));
    assert!(cluster.run(1, "keyspace alter counts --shards 2").await.contains("keyspace reshard"));
}

async fn scores_keep_their_last_digit(cluster: &Cluster) {
    create(cluster, "scores", "--values sorted_set").await;
    for score in ["0.9999999999999999", "985.6906946328695"] {
        cluster.run(0, &format!("value zadd --keyspace scores k m {score}")).await;
        let found =
            cluster.run(0, &format!("value zrange --keyspace scores k --min {score} --max {score}")).await;
        assert_eq!(found.trim(), format!("m {score}"));
    }
}

async fn a_pipeline_merges_copies(cluster: &Cluster) {
    create(cluster, "loose", "--replication leaderless --on-partition accept --ack leader --read causal")
        .await;
    cluster.run(0, "put k merged --keyspace loose").await;
    cluster.write("steps.json", r#"{"get": ["k"]}"#);
    assert!(cluster.run(0, "pipeline steps.json --keyspace loose --copies all").await.contains("merged"));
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
    assert!(cluster.run(0, "lost-writes --keyspace none").await.contains("KEYSPACE_NOT_FOUND"));
    assert!(!cluster.run(0, "lost-writes --keyspace single").await.contains("note"));
    cluster.run(3, "plan --keyspace none").await;
    cluster.run(1, "restore all.qbk --keyspace none --dry-run").await;
}

async fn an_invalid_file_is_not_applied_in_part(cluster: &Cluster) {
    for invalid in ["[keyspaces.b]\nreplicas = 7", "[keyspaces.b]\nreplicas = 1", "[keyspaces.'b b']"] {
        cluster.write("half.toml", &format!("[keyspaces.a]\n{invalid}\n"));
        for line in ["apply half.toml --dry-run", "apply half.toml"] {
            assert!(cluster.run(1, line).await.contains("nothing was applied"));
        }
    }
    assert!(!cluster.run(0, "keyspace list --json").await.contains("\"name\":\"a\""));
}

async fn leases_of_all_shards_are_listed(cluster: &Cluster) {
    for beside in ["a", "b", "c", "d"] {
        cluster.run(0, &format!("lease grant --ttl-ms 600000 --keyspace wide --beside {beside}")).await;
    }
    let count = async |line: &str| cluster.json(0, line).await["leases"].as_array().unwrap().len();
    assert_eq!(count("lease list --keyspace wide").await, 4);
    assert!(count("lease list --keyspace wide --shard 0").await < 4);
}

async fn a_failed_import_or_export_keeps_the_older_data(cluster: &Cluster) {
    create(cluster, "small", "--quota-bytes 1500000").await;
    cluster.run(0, "put file/below kept --keyspace small").await;
    cluster.write("in/file", &"x".repeat(4_000_000));
    assert!(cluster.run(1, "import in --keyspace small").await.contains("nothing was imported"));
    assert_eq!(cluster.run(0, "get file/below --keyspace small").await.trim(), "kept");
    cluster.run(0, "delete file/below --keyspace small").await;
    assert!(cluster.run(1, "import in --keyspace small").await.contains("QUOTA_EXCEEDED"));
    // The export refuses the part that was imported.
    assert!(cluster.run(1, "export out --keyspace small").await.contains("not exported: file"));

    cluster.write("in/file", "old");
    assert!(cluster.run(4, "import in --keyspace small --fence none:1").await.contains("FENCED"));
    cluster.run(0, "import in --keyspace small").await;
    cluster.run(0, "export good --keyspace small").await;
    cluster.write("in/file", &"x".repeat(4_000_000));
    cluster.run(1, "import in --keyspace small").await;
    cluster.run(1, "export good --keyspace small --force").await;
    assert_eq!(fs::read_to_string(cluster.path("good/file")).unwrap(), "old");
    assert_eq!(fs::read_dir(cluster.path("good")).unwrap().count(), 1);
}

async fn a_lost_output_is_a_failure(cluster: &Cluster) {
    let get = format!("get kept --json --timeout-ms 30000 --endpoints {}", cluster.endpoints.join(","));
    for line in [&get, "completions bash"] {
        let full = fs::File::options().write(true).open("/dev/full").unwrap();
        let process = cluster.binary(line).stdout(full).stderr(Stdio::piped()).spawn().unwrap();
        let output = process.wait_with_output().await.unwrap();
        assert_eq!(output.status.code(), Some(1), "{line}");
        assert!(String::from_utf8(output.stderr).unwrap().contains("output is incomplete"), "{line}");
    }
}

async fn commands_pass_a_node_that_hangs(cluster: &Cluster) {
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints =
        format!("--endpoints http://{},{}", hanging.local_addr().unwrap(), cluster.endpoints.join(","));
    for wait in ["", " --wait-ms 0"] {
        let lock = format!("lock job {endpoints} --ttl-ms 60000 --timeout-ms 30000{wait} -- echo held");
        assert!(cluster.run(0, &lock).await.contains("held"));
    }
    let ledger = cluster.json(0, &format!("ledger {endpoints} --timeout-ms 2000")).await;
    assert!(ledger["unanswered"][0].as_str().unwrap().contains(&hanging.local_addr().unwrap().to_string()));
}

async fn a_lost_lock_ends_the_children_of_its_command(cluster: &Cluster) {
    // The orphan ignores SIGTERM, and keeps the output open for as long as it runs.
    cluster.write("work.sh", "(trap '' TERM; echo $QUORATE_LEASE; sleep 200) &\nwait\n");
    let endpoints = cluster.endpoints.join(",");
    let line = format!(
        "lock work --ttl-ms 600000 --grace-ms 100 --timeout-ms 30000 --endpoints {endpoints} -- sh work.sh"
    );
    let mut holder = cluster.binary(&line).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(holder.stdout.take().unwrap()).lines();
    let lease = output.next_line().await.unwrap().unwrap();
    cluster.run(0, &format!("lease revoke {lease}")).await;
    assert_eq!(output.next_line().await.unwrap(), None);
    assert!(!holder.wait().await.unwrap().success());
}

async fn a_terminated_lock_leaves_the_queue(cluster: &Cluster) {
    create(cluster, "queue", "--shards 1").await;
    let line = |command: &str| {
        let endpoints = cluster.endpoints.join(",");
        format!(
            "lock job --keyspace queue --ttl-ms 600000 --timeout-ms 30000 --endpoints {endpoints} -- {command}"
        )
    };
    let count = async || cluster.run(0, "lease list --keyspace queue").await.matches("\t1 keys").count();
    // `cat` holds the lock until its input is closed.
    let mut holder = cluster.binary(&line("cat")).stdin(Stdio::piped()).spawn().unwrap();
    while count().await < 1 {}
    let mut waiter = cluster.binary(&line("true")).spawn().unwrap();
    while count().await < 2 {}
    kill_process(Pid::from_raw(waiter.id().unwrap() as i32).unwrap(), Signal::TERM).unwrap();
    assert_eq!(waiter.wait().await.unwrap().code(), Some(143));
    assert_eq!(count().await, 1);
    assert!(holder.wait().await.unwrap().success());
}

async fn a_plan_counts_a_lost_majority(cluster: &mut Cluster) {
    cluster.kill(&[0, 1]).await;
    cluster.write("contracts.toml", "[keyspaces.default]\n");
    let plan = "plan --contracts contracts.toml --timeout-ms 2000 --json";
    let counted = async {
        while cluster.output("status --json --timeout-ms 2000").await.1.contains("\"role\":\"leader\"") {
            tokio::task::yield_now().await;
        }
        cluster.until(plan, "\"lost\":[0,1]").await;
    };
    tokio::time::timeout(Duration::from_secs(60), counted).await.expect("the plan counts both nodes as lost");
}
