//! Revisions, fencing tokens and IDs only rise, however often a keyspace is restored or created again.

use crate::cluster::Cluster;

/// The highest integer that every JSON parser reads exactly.
const EXACT_MAX: u64 = (1 << 53) - 1;

/// Uses new numbers of each kind in the keyspaces `raft` and `paxos`, and returns them.
async fn next_numbers(cluster: &Cluster) -> [u64; 4] {
    let number = async |line: &str, field: &str| cluster.json(0, line).await[field].as_u64().unwrap();
    let numbers = [
        number("put saved new --keyspace raft", "revision").await,
        number("put saved new --keyspace paxos", "revision").await,
        number("put unsaved new --keyspace paxos", "revision").await,
        number("stream create unsaved --keyspace raft", "id").await,
    ];
    assert!(numbers.iter().all(|number| *number <= EXACT_MAX), "{numbers:?}");
    numbers
}

async fn assert_rise(cluster: &Cluster, before: &mut [u64; 4]) {
    let after = next_numbers(cluster).await;
    assert!(before.iter().zip(after).all(|(before, after)| *before < after), "{after:?} after {before:?}");
    *before = after;
    cluster.run(0, "stream delete unsaved --keyspace raft --yes").await;
}

async fn create(cluster: &Cluster) {
    cluster.run(0, "keyspace create raft").await;
    cluster.run(0, "keyspace create paxos --replication paxos").await;
    cluster.run(0, "stream create saved --keyspace raft").await;
    for keyspace in ["raft", "paxos"] {
        cluster.run(0, &format!("put saved old --keyspace {keyspace}")).await;
    }
}

async fn delete(cluster: &Cluster) {
    for keyspace in ["raft", "paxos"] {
        cluster.run(0, &format!("keyspace delete {keyspace} --yes")).await;
    }
}

#[tokio::test]
async fn each_restore_of_a_backup_continues_above_the_earlier_restores() {
    let (cluster, _) = Cluster::single(1);
    let mut numbers = [0; 4];
    // The first keyspaces count from 1, and their successors from the time.
    for _ in 0..2 {
        create(&cluster).await;
        cluster.run(0, "backup all.qbk").await;
        assert_rise(&cluster, &mut numbers).await;
        for id in [2, 3] {
            let (new, _) = Cluster::single(id);
            std::fs::copy(cluster.path("all.qbk"), new.path("all.qbk")).unwrap();
            new.run(0, "restore all.qbk").await;
            assert_rise(&new, &mut numbers).await;
        }
        for _ in 0..2 {
            cluster.run(0, "restore all.qbk --replace").await;
            assert_rise(&cluster, &mut numbers).await;
        }
        delete(&cluster).await;
    }
    create(&cluster).await;
    assert_rise(&cluster, &mut numbers).await;
}

#[tokio::test]
async fn a_keyspace_that_is_created_again_continues_above_the_jump_of_a_reshard() {
    let (cluster, _) = Cluster::single(1);
    create(&cluster).await;
    delete(&cluster).await;
    create(&cluster).await;
    cluster.run(0, "keyspace reshard raft --shards 2").await;
    let mut numbers = next_numbers(&cluster).await;
    delete(&cluster).await;
    create(&cluster).await;
    assert_rise(&cluster, &mut numbers).await;
}
