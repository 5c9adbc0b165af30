//! Restores of streams whose partitions are in several shards.

use backup::{Contents, End, Kind, Section, Sections};
use xxhash_rust::xxh3::xxh3_128;

use crate::cluster::Cluster;

async fn run(cluster: &Cluster, line: &str) -> String {
    cluster.run(0, &format!("{line} --keyspace wide")).await
}

async fn put_in_both_partitions(cluster: &Cluster, value: &str) {
    for partition in 0..2 {
        run(cluster, &format!("stream put orders {value} --partition {partition}")).await;
    }
}

/// Writes `mixed.qbk`, with shard `n` from the `n`th file. A node with lagging or missing replicas gives such a backup.
fn mix_shards(cluster: &Cluster, files: &[&str]) {
    let (mut bytes, mut count) = (backup::preamble().to_vec(), 0);
    for (shard, file) in (0..).zip(files) {
        let (mut sections, mut contents) = (Sections::of_file(), Contents::default());
        sections.push(&std::fs::read(cluster.path(file)).unwrap());
        while let Some(found) = sections.take().unwrap() {
            contents.take(&found).unwrap();
            let current =
                contents.keyspaces.last().map_or(0, |keyspace| keyspace.shards.last().unwrap().shard);
            if current == shard && found.section.kind() != Kind::End {
                bytes.extend_from_slice(&found.bytes);
                count += 1;
            }
        }
    }
    let end = End { sections: count, digest: xxh3_128(&bytes).to_le_bytes().to_vec() };
    bytes.extend(Section::of(Kind::End, &end).encode());
    std::fs::write(cluster.path("mixed.qbk"), bytes).unwrap();
}

#[tokio::test]
async fn a_group_skips_no_new_record_after_the_restore_of_a_lagging_or_missing_shard() {
    let (mut cluster, _) = Cluster::single(1);
    cluster.run(0, "keyspace create wide --shards 2").await;
    run(&cluster, "stream create orders --partitions 2").await;
    let read = "stream read orders --group billing --values";
    for name in ["early", "late"] {
        put_in_both_partitions(&cluster, name).await;
        run(&cluster, read).await;
        cluster.kill(&[0]).await;
        run(&cluster, &format!("backup {name}.qbk --data-dir node-0")).await;
        cluster.start(&[0]);
    }
    for (files, end) in [(&["late.qbk", "early.qbk"][..], 1), (&["late.qbk"][..], 0)] {
        mix_shards(&cluster, files);
        let report = run(&cluster, "restore mixed.qbk --replace").await;
        assert_eq!(report.matches("was moved back").count(), 1);
        assert!(report.contains(&format!("from offset 2 to {end}")));
        put_in_both_partitions(&cluster, "new").await;
        assert_eq!(run(&cluster, read).await, "new\nnew\n");
    }
}

#[tokio::test]
async fn a_retry_across_added_partitions_and_a_restore_is_stored_once() {
    let [(old, _), (new, _)] = [1, 2].map(Cluster::single);
    old.run(0, "keyspace create wide --shards 2").await;
    run(&old, "stream create orders --partitions 1").await;
    // With two partitions, some of these keys select the other shard.
    let puts =
        ["a", "b", "c", "d", "e", "f"].map(|key| format!("stream put orders {key} --idempotency-key {key}"));
    for put in &puts {
        run(&old, put).await;
    }
    run(&old, "stream alter orders --partitions 2").await;
    run(&old, "backup wide.qbk").await;
    std::fs::copy(old.path("wide.qbk"), new.path("wide.qbk")).unwrap();
    run(&new, "restore wide.qbk").await;
    for put in &puts {
        run(&new, put).await;
    }
    assert_eq!(run(&new, "stream read orders --group all --values").await, "a\nb\nc\nd\ne\nf\n");
}
