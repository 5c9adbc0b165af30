//! A replica gets one snapshot of a busy shard, and then the entries from its leader's spool.

use std::collections::BTreeSet;

use keyspace::{Command, Expect};
use node::Op;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use storage::Files;
use stream::Change;
use types::{Limits, NodeId};
use wire::PeerBody;

use super::{lost, moves, streams};
use crate::cluster::{Cluster, put};

fn limits() -> Limits {
    Limits {
        move_bytes_per_s: 50_000,
        snapshot_chunk_bytes: 4_096,
        log_bytes_per_checkpoint: 8_192,
        overlay_bytes: 16_384,
        ..lost::limits()
    }
}

fn spool_files(cluster: &Cluster, node: NodeId) -> Vec<String> {
    let names = cluster.machines[&node].files.list().unwrap();
    names.into_iter().filter(|name| name.starts_with("snapshot-00")).collect()
}

/// Number of the shard's snapshots that were begun.
fn copies(cluster: &Cluster) -> usize {
    let group = cluster.group().0;
    let transfers = cluster.sent.iter().filter_map(|(from, _, message)| match &message.body {
        Some(PeerBody::SnapshotChunk(chunk)) if message.group == group => Some((*from, chunk.transfer)),
        _ => None,
    });
    transfers.collect::<BTreeSet<_>>().len()
}

/// Writes 120 kB that do not compress.
fn fill(cluster: &mut Cluster, leader: NodeId) {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for key in 0..40 {
        let mut value = vec![0; 3_000];
        random.fill_bytes(&mut value);
        let put = Command::Put { key: vec![key], value, expect: Expect::Anything, lease: None };
        cluster.call(leader, Op::Command(put)).unwrap();
    }
}

fn assert_caught_up(cluster: &mut Cluster, leader: NodeId, node: NodeId) {
    cluster.run_until("the states are equal, and the spool is removed", |cluster| {
        let state = |node| cluster.machines[&node].node.group_state(cluster.group());
        state(node) == state(leader) && spool_files(cluster, leader).is_empty()
    });
}

/// Begins to move a shard with keys and a stream. Returns its leader and the target.
fn begin_move(cluster: &mut Cluster) -> (NodeId, NodeId) {
    let (holders, others) = moves::place(cluster);
    let create = Change::Create { stream: "s".into(), contract: Box::default() };
    cluster.call(holders[0], streams::change(create)).unwrap();
    (0..10).for_each(|_| drop(cluster.call(holders[0], streams::append(4_000)).unwrap()));
    fill(cluster, holders[0]);
    cluster.sent.clear();
    moves::begin_move(cluster, holders[1], others[0]);
    (holders[0], others[0])
}

/// Writes once a tick until the target votes. Returns the time that the writes have waited, in milliseconds.
fn write_until_moved(
    cluster: &mut Cluster,
    (leader, to): (NodeId, NodeId),
    mut write: impl FnMut(&mut Cluster) -> Op,
) -> u64 {
    let (begun_ms, mut waited_ms) = (cluster.now.mono_ms, 0);
    while !cluster.machines[&to].node.raft(cluster.group()).is_some_and(|raft| raft.is_voter()) {
        let (sent_ms, op) = (cluster.now.mono_ms, write(cluster));
        assert!(sent_ms < begun_ms + 200_000, "the move has not ended after {} copies", copies(cluster));
        cluster.call(leader, op).unwrap();
        waited_ms += cluster.now.mono_ms - sent_ms;
        cluster.run_ms(20);
    }
    assert_caught_up(cluster, leader, to);
    waited_ms
}

#[test]
fn a_shard_that_is_written_faster_than_it_is_copied_moves_in_one_copy() {
    for (op, has_lanes) in [(put("k", &"x".repeat(2_000)), false), (streams::append(2_000), true)] {
        let mut cluster = Cluster::new(4, limits());
        if has_lanes {
            cluster = cluster.with_lanes(false);
        }
        let ((leader, to), mut files) = (begin_move(&mut cluster), 0);
        let waited_ms = write_until_moved(&mut cluster, (leader, to), |cluster| {
            files = files.max(spool_files(cluster, leader).len());
            op.clone()
        });
        assert!(files > 10, "the spool had only {files} files");
        assert_eq!((copies(&cluster), waited_ms), (1, 0));
    }
}

#[test]
fn only_a_very_slow_log_makes_the_leader_abandon_a_copy() {
    for (sync_us, expected) in [(50_000, 1), (300_000, 2)] {
        // The copy outlasts the time after which a leader with a slow log yields.
        let mut cluster = Cluster::new(4, Limits { move_bytes_per_s: 3_000, ..limits() });
        let (leader, to) = begin_move(&mut cluster);
        cluster.sync_us.insert(leader, sync_us);
        write_until_moved(&mut cluster, (leader, to), |cluster| {
            cluster.run_ms(700);
            put("k", "v")
        });
        assert_eq!(copies(&cluster), expected, "syncs of {sync_us} microseconds");
    }
}

#[test]
fn writes_slow_down_for_a_learner_that_is_slower_than_they_are() {
    let mut cluster = Cluster::new(4, limits());
    let (leader, to) = begin_move(&mut cluster);
    let waited_ms = write_until_moved(&mut cluster, (leader, to), |cluster| {
        if cluster.machines[&to].node.group_state(cluster.group()).applied_index > 0 {
            cluster.checkpoint_ms.insert(to, 400);
        }
        put("k", &"x".repeat(2_000))
    });
    assert!(waited_ms > 0);
    assert_eq!(copies(&cluster), 1);
}

#[test]
fn a_leader_without_spare_space_spools_nothing_and_the_move_still_ends() {
    let mut cluster = Cluster::new(4, limits());
    let (leader, to) = begin_move(&mut cluster);
    cluster.disk_free(leader, 3 * limits().disk_free_bytes_min);
    write_until_moved(&mut cluster, (leader, to), |cluster| {
        assert!(spool_files(cluster, leader).is_empty());
        put("k", &"x".repeat(1_000))
    });
    assert!(copies(&cluster) > 1);
}

/// A cluster, its leader with a spool, and a voter that has received a snapshot and stalls.
fn with_stalled_voter(stalls_in_install: bool) -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::new(3, limits());
    cluster.run_ms(3_000);
    let leader = cluster.elect();
    let voter = NodeId((leader.0 + 1) % 3);
    cluster.deaf = Some((voter, cluster.group()));
    fill(&mut cluster, leader);
    (cluster.deaf, cluster.catch_snapshots) = (None, true);
    cluster.run_until("a snapshot is sent", |cluster| copies(cluster) == 1);
    (cluster.catch_snapshots, cluster.stall_installs) = (false, stalls_in_install);
    cluster.slow.insert(voter);
    cluster.full.insert(voter);
    cluster.run_ms(1_000);
    fill(&mut cluster, leader);
    cluster.run_ms(100);
    assert!(!spool_files(&cluster, leader).is_empty());
    (cluster, leader, voter)
}

fn resume(cluster: &mut Cluster, leader: NodeId, voter: NodeId) {
    cluster.slow.clear();
    cluster.full.clear();
    assert_caught_up(cluster, leader, voter);
}

#[test]
fn a_spool_outlasts_a_restart_of_its_receiver_but_no_long_outage() {
    for (outage_ms, expected_copies) in [(5_000, 1), (61_000, 2)] {
        let (mut cluster, leader, voter) = with_stalled_voter(false);
        let disk = cluster.kill(voter);
        cluster.run_ms(outage_ms);
        assert_eq!(spool_files(&cluster, leader).is_empty(), expected_copies == 2);
        cluster.boot(voter, disk);
        resume(&mut cluster, leader, voter);
        assert_eq!(copies(&cluster), expected_copies);
    }
}

#[test]
fn a_receiver_that_responds_without_progress_loses_its_spool() {
    for stalls_in_install in [false, true] {
        let (mut cluster, leader, _) = with_stalled_voter(stalls_in_install);
        cluster.run_ms(590_000);
        assert!(!spool_files(&cluster, leader).is_empty());
        cluster.run_ms(if stalls_in_install { 200_000 } else { 20_000 });
        assert!(spool_files(&cluster, leader).is_empty());
    }
}

#[test]
fn the_loss_of_a_spool_or_its_leader_costs_one_more_snapshot() {
    let losses: [fn(&mut Cluster, NodeId); 3] = [
        |cluster, leader| {
            for name in spool_files(cluster, leader) {
                cluster.machines[&leader].files.remove(&name).unwrap();
            }
        },
        |cluster, leader| {
            let disk = cluster.kill(leader);
            cluster.boot(leader, disk);
        },
        |cluster, leader| {
            cluster.isolate(leader);
            cluster.run_ms(2_000);
            cluster.cut.clear();
        },
    ];
    for lose in losses {
        let (mut cluster, leader, voter) = with_stalled_voter(false);
        lose(&mut cluster, leader);
        assert!(spool_files(&cluster, leader).is_empty());
        resume(&mut cluster, leader, voter);
        assert_eq!(copies(&cluster), 2);
    }
}
