//! `quorate backup` and `quorate restore`: files, repositories, encryption, and backups without a majority.

use serde_json::json;

use crate::cluster::Cluster;

const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

#[tokio::test]
async fn a_restore_brings_everything_back_and_keeps_the_data_that_the_backup_lacks() {
    let (cluster, _) = Cluster::single(1);
    for line in [
        "keyspace create shop",
        "keyspace create wide --shards 2",
        "keyspace create registers --replication paxos",
        "keyspace create stock --values counter --on-partition degrade",
        "keyspace create feed --replication leaderless --on-partition accept --ack leader --read causal",
        "put price 10 --keyspace shop",
        "put old 1 --keyspace wide",
        "value incr pen 100 --keyspace stock",
        "value reserve pen --node 0 --amount 30 --keyspace stock",
        "stream create orders --keyspace shop",
        "stream put orders first --keyspace shop",
        "stream read orders --group billing --keyspace shop",
        "stream put orders second --keyspace shop",
    ] {
        cluster.run(0, line).await;
    }
    cluster.write("password", "secret\n");
    cluster.run(0, "kafka user add app --password-file password").await;
    only_a_whole_backup_is_reported(&cluster).await;
    a_new_cluster_gets_everything(&cluster).await;
    streams_of_the_backup_are_replaced_and_others_stay(&cluster).await;
    a_keyspace_with_other_streams_is_never_created_again(&cluster).await;
    a_protection_stops_the_restore_before_any_deletion(&cluster).await;
    encrypted_backups_need_their_key(&cluster).await;
    a_repository_selects_backups(&cluster).await;
    an_unfinished_restore_is_not_continued(&cluster).await;
}

#[tokio::test]
async fn a_retry_after_a_restore_repeats_only_the_writes_that_the_restore_removed() {
    let (cluster, _) = Cluster::single(1);
    let saved = ["put paid/1 30 --idempotency-key a", "stream put orders first --idempotency-key b"];
    let later = [
        "put paid/2 40 --idempotency-key c",
        "stream put orders second --idempotency-key d",
        "stream put mails only --idempotency-key e",
    ];
    let backup = ["put paid/1 refunded", "backup all.qbk", "stream create mails"];
    let restore = ["restore all.qbk --replace"];
    for line in
        [&["stream create orders"][..], &saved, &backup, &later, &restore, &saved, &later, &later].concat()
    {
        cluster.run(0, line).await;
    }
    assert_eq!(cluster.run(0, "get paid/1").await, "refunded");
    assert_eq!(cluster.run(0, "get paid/2").await, "40");
    for (stream, records) in [("orders", "first\nsecond"), ("mails", "only")] {
        assert_eq!(
            cluster.run(0, &format!("stream read {stream} --group all --values")).await.trim_end(),
            records
        );
    }
}

#[tokio::test]
async fn a_later_keyspace_of_the_same_name_gets_a_backup_only_if_it_is_named() {
    let (cluster, _) = Cluster::single(1);
    let run = async |lines: &[&str]| {
        for line in lines {
            cluster.run(0, line).await;
        }
    };
    let is_refused = async |line: &str| cluster.run(4, line).await.contains("is not the backup's keyspace");
    let (first, second) = ("restore first.qbk --replace", "restore second.qbk --replace");
    let (create, delete) = ("keyspace create shop", "keyspace delete shop --yes");
    run(&[create, "put team first --keyspace shop", "backup first.qbk"]).await;
    // The keyspace stays the same in all these steps.
    run(&[
        first,
        "keyspace reshard shop --shards 2",
        first,
        "keyspace delete shop --yes --keep-access",
        create,
        first,
    ])
    .await;

    run(&[delete, create]).await;
    assert!(is_refused("restore first.qbk --keyspace shop").await);
    run(&["put team second --keyspace shop", "backup second.qbk", second]).await;
    assert!(is_refused(first).await);
    assert_eq!(cluster.run(0, "get team --keyspace shop").await, "second");

    run(&[delete, first, first]).await;
    assert!(is_refused(second).await);
    run(&["restore second.qbk --replace --keyspace shop --as shop"]).await;
    assert_eq!(cluster.run(0, "get team --keyspace shop").await, "second");
}

#[tokio::test]
async fn the_last_node_gives_a_backup_that_says_what_it_may_lack() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    cluster.run(0, "put account 100 --ack all").await;
    cluster.kill(&[1, 2]).await;
    cluster.endpoints.truncate(1);
    cluster.until("get account --read eventual", "100").await;
    let running = cluster.json(0, "backup running.qbk --read eventual").await;
    assert_eq!(running["is_reported"], false);
    assert_eq!(running["may_lack"][0]["keyspace"], "default");
    cluster.run(1, "backup stopped.qbk --data-dir node-0").await;
    cluster.kill(&[0]).await;
    cluster.run(0, "backup stopped.qbk --data-dir node-0").await;
    let (new, _) = Cluster::single(2);
    for (file, source) in [("running.qbk", "from node 0 alone"), ("stopped.qbk", "from stopped node 0 alone")]
    {
        assert!(cluster.run(0, &format!("backup --check {file}")).await.contains(source));
        std::fs::copy(cluster.path(file), new.path(file)).unwrap();
        assert!(new.run(0, &format!("restore {file} --replace")).await.contains(source));
        assert_eq!(new.run(0, "get account").await, "100");
    }
}

#[tokio::test]
async fn a_reservation_of_a_node_that_the_backup_missed_does_not_return_by_itself() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    cluster
        .until("keyspace create stock --values counter --on-partition degrade --json", "\"created\":")
        .await;
    cluster.run(0, "value incr pen 100 --ack all --idempotency-key fill --keyspace stock").await;
    for (node, amount) in [(0, 30), (2, 40)] {
        cluster.run(0, &format!("value reserve pen --node {node} --amount {amount} --keyspace stock")).await;
    }
    cluster.run(0, "value incr ink --ack all --idempotency-key replicated --keyspace stock").await;
    cluster.kill(&[2]).await;
    cluster.endpoints.truncate(2);
    let incomplete = cluster.run(1, "backup running.qbk --keyspace stock").await;
    assert!(incomplete.contains("is incomplete") && incomplete.contains("on node 2"), "{incomplete}");
    cluster.run(0, "node remove 2 --lost --below-three --accept-data-loss --wait").await;
    cluster.run(0, "backup lost.qbk --keyspace stock").await;
    cluster.kill(&[0, 1]).await;
    cluster.run(0, "backup stopped.qbk --keyspace stock --data-dir node-0").await;
    let (new, _) = Cluster::single(2);
    for name in ["running", "lost", "stopped"] {
        let file = format!("{name}.qbk");
        std::fs::copy(cluster.path(&file), new.path(&file)).unwrap();
        let restored = new.json(0, &format!("restore {file} --keyspace stock --as {name}")).await;
        let (show, incr) =
            (format!("value show pen --keyspace {name}"), format!("value incr pen 40 --keyspace {name}"));
        let command = format!("quorate {incr}");
        let withheld = json!({"keyspace": name, "key": "pen", "node": 2, "amount": 40, "command": command});
        assert_eq!(restored["withheld"], json!([withheld]));
        assert_eq!(new.run(0, &show).await.trim(), "60");
        new.run(0, &incr).await;
        assert_eq!(new.run(0, &show).await.trim(), "100");
    }
}

#[tokio::test]
async fn a_backup_keeps_the_settings_of_a_later_release_and_its_restore_deletes_nothing() {
    use backup::{End, Kind, Section, Shard, ShardEnd, Start};

    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "put witness 1").await;
    let contract = json!({"later_setting": true, "ack": "later_level"}).to_string();
    let sections = [
        Section::of(Kind::Start, &Start { id: vec![1], ..Start::default() }),
        Section::of(Kind::Shard, &Shard { keyspace: "default".to_owned(), contract, ..Shard::default() }),
        Section::of(Kind::ShardEnd, &ShardEnd::default()),
    ];
    let mut bytes = backup::preamble().to_vec();
    bytes.extend(sections.iter().flat_map(Section::encode));
    let digest = xxhash_rust::xxh3::xxh3_128(&bytes).to_le_bytes().to_vec();
    bytes.extend(Section::of(Kind::End, &End { sections: 3, digest }).encode());
    std::fs::write(cluster.path("later.qbk"), bytes).unwrap();

    let shown = cluster.json(0, "backup --check later.qbk").await["keyspaces"][0]["contract"].take();
    assert_eq!((&shown["later_setting"], &shown["ack"]), (&json!(true), &json!("later_level")));
    let refused = cluster.run(1, "restore later.qbk --replace").await;
    assert!(refused.contains("nothing was changed") && refused.contains("later_level"), "{refused}");
    assert_eq!(cluster.run(0, "get witness").await, "1");
}

async fn only_a_whole_backup_is_reported(cluster: &Cluster) {
    let client = quorate::Client::new(&cluster.endpoints).unwrap();
    let part = cluster.json(0, "backup shop.qbk --keyspace shop").await;
    assert_eq!(
        part["omitted"],
        json!([{"keyspace": null, "kind": "cluster_state", "count": null, "names": []}])
    );
    assert!(cluster.run(0, "backup --check shop.qbk").await.contains("not contain the cluster's users"));
    assert_eq!(client.last_backup().await.unwrap().completed_ms, None);
    for line in ["backup all.qbk", "backup --check all.qbk"] {
        let event = cluster.json(0, line).await;
        assert_eq!((&event["omitted"], &event["may_lack"]), (&json!([]), &json!([])));
        assert!(cluster.run(0, line).await.contains("the audit log"));
    }
    assert!(client.last_backup().await.unwrap().completed_ms.is_some());
}

async fn a_new_cluster_gets_everything(cluster: &Cluster) {
    let (new, _) = Cluster::single(2);
    std::fs::copy(cluster.path("all.qbk"), new.path("all.qbk")).unwrap();
    assert!(new.run(0, "restore all.qbk").await.contains("1 reservation"));
    assert_eq!(new.run(0, "value show pen --keyspace stock").await.trim(), "100");
    assert_eq!(new.run(0, "stream read orders --values --group billing --keyspace shop").await, "second\n");
    assert!(new.run(0, "kafka user list").await.contains("app"));
}

async fn streams_of_the_backup_are_replaced_and_others_stay(cluster: &Cluster) {
    for line in [
        "put price wrong",
        "put later 1",
        "stream put orders third",
        "stream read orders --group billing",
        "stream create returns",
        "stream put returns kept",
    ] {
        cluster.run(0, &format!("{line} --keyspace shop")).await;
    }
    cluster.run(0, "keyspace alter shop --history-ttl-s 60").await;
    assert!(cluster.run(4, "restore shop.qbk").await.contains("already has 1 stream (orders)"));
    assert!(cluster.run(0, "restore all.qbk --replace").await.contains("shop keeps its 1 stream (returns)"));
    assert_eq!(cluster.run(0, "list --values --keyspace shop").await, "price\t10\n");
    assert_eq!(cluster.json(0, "keyspace show shop").await["contract"]["history_ttl_s"], 3_600);
    assert_eq!(cluster.run(0, "stream read returns --values --keyspace shop").await, "kept\n");
    assert_eq!(cluster.run(0, "stream read orders --values --keyspace shop").await, "first\nsecond\n");
    assert_eq!(
        cluster.run(0, "stream read orders --values --keyspace shop --group billing").await,
        "second\n"
    );
}

async fn a_keyspace_with_other_streams_is_never_created_again(cluster: &Cluster) {
    let refused = cluster.run(1, "restore all.qbk --keyspace wide --as shop --replace").await;
    assert!(refused.contains("`shards`") && refused.contains("would delete 2 streams (orders, returns)"));
    assert_eq!(cluster.run(0, "list --keyspace shop").await, "price\n");
}

async fn a_protection_stops_the_restore_before_any_deletion(cluster: &Cluster) {
    cluster.run(0, "put witness 1").await;
    for (command, name) in [("keyspace", "wide"), ("stream", "orders --keyspace shop")] {
        cluster.run(0, &format!("{command} protect {name}")).await;
        assert_eq!(cluster.json(1, "restore all.qbk --replace").await["error"]["code"], "PROTECTED");
        assert_eq!(cluster.run(0, "list").await, "witness\n");
        cluster.run(0, &format!("{command} unprotect {name}")).await;
    }
    cluster.run(0, "delete witness").await;
}

async fn encrypted_backups_need_their_key(cluster: &Cluster) {
    cluster.write("backup.key", IDENTITY);
    cluster.run(0, &format!("backup secret.qbk --keyspace shop --recipient {RECIPIENT}")).await;
    let restore = "restore secret.qbk --keyspace shop --as secret";
    assert!(cluster.run(1, restore).await.contains("--identity"));
    let whole = std::fs::read(cluster.path("secret.qbk")).unwrap();
    std::fs::write(cluster.path("secret.qbk"), &whole[..whole.len() - 1]).unwrap();
    assert!(
        cluster.run(1, &format!("{restore} --identity backup.key")).await.contains("truncated or damaged")
    );
    assert!(!cluster.run(0, "keyspace list").await.contains("secret"));
    std::fs::write(cluster.path("secret.qbk"), whole).unwrap();
    cluster.run(0, &format!("{restore} --identity backup.key")).await;
    assert_eq!(cluster.run(0, "get price --keyspace secret").await, "10");
}

async fn a_repository_selects_backups(cluster: &Cluster) {
    let first = cluster.json(0, "backup --to vault").await;
    cluster.run(0, "put price 11 --keyspace shop").await;
    cluster.run(0, "backup --to vault").await;
    let by_id = format!("--from vault --id {}", first["repository"]["id"].as_str().unwrap());
    for (selection, price) in [("--from vault", "11"), (&*by_id, "10")] {
        cluster.run(0, &format!("backup --check {selection}")).await;
        cluster.run(0, &format!("restore {selection} --keyspace shop --as copy --replace")).await;
        assert_eq!(cluster.run(0, "get price --keyspace copy").await, price);
        assert_eq!(cluster.run(0, "stream read orders --values --keyspace copy").await, "first\nsecond\n");
    }
    cluster.run(1, "restore --from vault --at 2001-01-01T00:00:00Z --dry-run").await;
    for line in ["backup", "backup all.qbk --to vault", "backup --from vault", "restore all.qbk --at 1h"] {
        cluster.run(2, line).await;
    }
}

async fn an_unfinished_restore_is_not_continued(cluster: &Cluster) {
    // Existing streams of the backup would stop the restore before it begins.
    for keyspace in ["copy", "secret", "shop"] {
        cluster.run(0, &format!("keyspace delete {keyspace} --yes")).await;
    }
    cluster.run(0, "put kept 1").await;
    cluster.run(0, "backup newer.qbk").await;
    cluster.run(0, "delete kept").await;
    // Another keyspace has keys.
    cluster.run(4, "restore newer.qbk").await;
    // The head and the rows arrive, as in a restore that is interrupted before its end.
    let file = std::fs::read(cluster.path("newer.qbk")).unwrap();
    let (mut sections, mut contents) = (backup::Sections::of_file(), backup::Contents::default());
    sections.push(&file);
    let client = quorate::Client::new(&cluster.endpoints).unwrap();
    while let Some(found) = sections.take().unwrap() {
        contents.take(&found).unwrap();
        if matches!(found.section.kind(), backup::Kind::Shard | backup::Kind::Rows)
            && contents.keyspaces.last().unwrap().name == "default"
        {
            let id = contents.start.as_ref().unwrap().id.iter().map(|byte| format!("{byte:02x}"));
            client.keyspace("default").restore(&id.collect::<String>(), 0, false, found.bytes).await.unwrap();
        }
    }
    assert_eq!(cluster.run(0, "list").await, "kept\n");
    cluster.run(0, "restore newer.qbk --replace").await;
    assert_eq!(cluster.run(0, "list").await, "kept\n");
}
