//! Snapshots under disturbance: repeated, displaced, delayed, and with a slow or full disk beside them.

use std::collections::BTreeSet;

use node::{CatalogOp, Input, Op};
use types::{Contract, Limits, NodeId};
use wire::{PeerBody, PeerMessage, message::SnapshotChunk};

use super::keyspaces::{call, created};
use crate::cluster::{Cluster, put};

/// Returns a cluster, its leader, and a node that needs a snapshot and has just restarted, cut off. Every change
/// triggers a checkpoint.
fn lagging() -> (Cluster, NodeId, NodeId) {
    lagging_with_chunks_of(Limits::default().snapshot_chunk_bytes)
}

fn lagging_with_chunks_of(snapshot_chunk_bytes: usize) -> (Cluster, NodeId, NodeId) {
    let limits = Limits {
        snapshot_chunk_bytes,
        segment_bytes: 64 * 1024,
        log_bytes_per_checkpoint: 1,
        log_cache_bytes_max: 16 * 1024,
        ..Limits::default()
    };
    let mut cluster = Cluster::new(3, limits);
    cluster.full.extend((0..3).map(NodeId));
    let leader = cluster.elect();
    let lagging = (0..3).map(NodeId).find(|node| *node != leader).expect("there are three");
    // The lagging node has no checkpoint yet, so it has data to write as soon as there is room.
    let disk = cluster.kill(lagging);
    cluster.full.clear();
    cluster.run_ms(1_500);
    for number in 0..100 {
        cluster.call(leader, put(&format!("k{number}"), &"x".repeat(600))).expect("it succeeds");
    }
    cluster.full.insert(lagging);
    cluster.boot(lagging, disk);
    cluster.cut.insert((lagging, leader));
    (cluster, leader, lagging)
}

/// Lets the leader send its snapshot, and returns its only chunk, undelivered.
fn caught_chunk(cluster: &mut Cluster, leader: NodeId, lagging: NodeId) -> (PeerMessage, SnapshotChunk) {
    cluster.cut.clear();
    cluster.catch_snapshots = true;
    for _ in 0..200 {
        cluster.run_ms(20);
        for (from, to, message) in &cluster.sent {
            if let Some(PeerBody::SnapshotChunk(chunk)) = &message.body
                && (*from, *to) == (leader, lagging)
            {
                assert!(chunk.last && chunk.number == 0);
                return (message.clone(), chunk.clone());
            }
        }
    }
    panic!("the leader sends no snapshot");
}

fn with(message: &PeerMessage, chunk: SnapshotChunk) -> PeerMessage {
    PeerMessage { body: Some(PeerBody::SnapshotChunk(chunk)), ..message.clone() }
}

fn assert_catches_up(cluster: &mut Cluster, leader: NodeId, lagging: NodeId) {
    cluster.catch_snapshots = false;
    cluster.full.clear();
    cluster.run_ms(3_000);
    let state = |node| cluster.machines[&node].node.group_state(cluster.group());
    assert_eq!(state(lagging), state(leader));
}

#[test]
fn another_transfer_does_not_displace_a_snapshot_that_was_accepted() {
    let (mut cluster, leader, lagging) = lagging();
    let (message, chunk) = caught_chunk(&mut cluster, leader, lagging);
    let another = SnapshotChunk { transfer: chunk.transfer + 1, data: Default::default(), ..chunk };
    cluster.inject(leader, lagging, message.clone());
    cluster.inject(leader, lagging, with(&message, another));
    cluster.settle();
    assert_catches_up(&mut cluster, leader, lagging);
}

#[test]
fn a_long_pause_does_not_lose_a_snapshot_that_was_accepted() {
    let (mut cluster, leader, lagging) = lagging();
    let (message, _) = caught_chunk(&mut cluster, leader, lagging);
    cluster.inject(leader, lagging, message);
    cluster.now.mono_ms += 20_000;
    cluster.run_ms(20);
    assert_catches_up(&mut cluster, leader, lagging);
}

#[test]
fn a_sender_whose_clock_went_back_is_heard_soon() {
    let (mut cluster, leader, lagging) = lagging();
    let (message, chunk) = caught_chunk(&mut cluster, leader, lagging);
    let abandoned = SnapshotChunk { transfer: chunk.transfer + 1_000_000, last: false, ..chunk };
    cluster.inject(leader, lagging, with(&message, abandoned));
    assert_catches_up(&mut cluster, leader, lagging);
}

#[test]
fn the_log_keeps_its_old_entries_until_it_begins_at_the_installed_snapshot() {
    let (mut cluster, leader, lagging) = lagging();
    let (message, _) = caught_chunk(&mut cluster, leader, lagging);
    let group = cluster.group();
    cluster.slow.insert(lagging);
    cluster.inject(leader, lagging, message);
    cluster.settle();
    let installed = cluster.machines[&lagging].node.group_state(group).applied_index;
    assert!(installed > 100, "the snapshot is installed");
    // A checkpoint that was refused for want of space is tried again, and succeeds now.
    cluster.full.clear();
    cluster.run_ms(1_500);
    let retained = &cluster.machines[&lagging].retained;
    assert!(!retained.is_empty(), "a checkpoint was made");
    assert_eq!(retained.get(&group), None, "the log does not begin at the snapshot yet");
    cluster.slow.clear();
    assert_catches_up(&mut cluster, leader, lagging);
    for number in 0..60 {
        cluster.call(leader, put(&format!("k{number}"), &"y".repeat(600))).expect("it succeeds");
    }
    assert!(cluster.machines[&lagging].retained.get(&group).is_some_and(|needed| *needed > installed));
}

#[test]
fn a_node_that_needs_hundreds_of_snapshots_has_to_refuse_none() {
    let limits =
        Limits { log_bytes_per_checkpoint: 16 * 1024, log_cache_bytes_max: 16 * 1024, ..Limits::default() };
    let (mut cluster, new) = (Cluster::new(3, limits), NodeId(3));
    let (at, value) = (cluster.elect(), "x".repeat(20_000));
    for name in ["a", "b", "c"] {
        let create = Op::Catalog(CatalogOp::Create(Contract { shards: 64, ..Contract::default() }));
        assert!(created(call(&mut cluster, at, name, create)).1);
        for number in 0..128 {
            call(&mut cluster, at, name, put(&format!("k{number}"), &value)).expect("it succeeds");
        }
    }
    cluster.run_ms(2_000);
    cluster.sent.clear();
    cluster.add_node(at, new, false);
    cluster.run_until("the node votes", Cluster::is_settled);
    let mut installed = BTreeSet::new();
    for (_, _, message) in cluster.sent.iter().filter(|(from, ..)| *from == new) {
        if let Some(PeerBody::SnapshotAck(ack)) = &message.body {
            assert!(
                !ack.no_space,
                "the snapshot of group {} is refused, so its sender pauses",
                message.group
            );
            installed.extend(ack.done.then_some(message.group));
        }
    }
    assert!(installed.len() > 128, "only {} groups have needed a snapshot", installed.len());
}

/// The transfers and numbers of the chunks that were sent for the default keyspace.
fn sent_chunks(cluster: &Cluster) -> BTreeSet<(u64, u64)> {
    let chunks = cluster.sent.iter().filter_map(|(_, _, message)| match &message.body {
        Some(PeerBody::SnapshotChunk(chunk)) if message.group == cluster.group().0 => {
            Some((chunk.transfer, chunk.number))
        }
        _ => None,
    });
    chunks.collect()
}

#[test]
fn slow_reads_of_chunks_neither_delay_writes_nor_restart_the_transfer() {
    let (mut cluster, leader, lagging) = lagging_with_chunks_of(8 * 1024);
    cluster.busy.insert(leader);
    cluster.cut.clear();
    cluster.sent.clear();
    for read in 0..3 {
        cluster.run_ms(12_000);
        cluster.call(leader, put("k", "v")).unwrap();
        assert_eq!(sent_chunks(&cluster).len(), read);
        let machine = cluster.machines.get_mut(&leader).unwrap();
        for job in machine.long_jobs.drain(..) {
            machine.node.handle(cluster.now, Input::LongJobDone(job.run())).unwrap();
        }
    }
    cluster.busy.clear();
    assert_catches_up(&mut cluster, leader, lagging);
    assert_eq!(transfers(&cluster), 1);
}

#[test]
fn a_chunk_of_an_ended_transfer_is_not_sent() {
    let (mut cluster, leader, lagging) = lagging();
    cluster.busy.insert(leader);
    cluster.cut.clear();
    cluster.sent.clear();
    cluster.run_ms(2_000);
    let disk = cluster.kill(lagging);
    cluster.run_ms(100);
    cluster.boot(lagging, disk);
    cluster.run_ms(2_000);
    assert_eq!(cluster.machines[&leader].long_jobs.len(), 2);
    cluster.busy.clear();
    assert_catches_up(&mut cluster, leader, lagging);
    assert_eq!(sent_chunks(&cluster).len(), 1);
}

/// Lets a leader send several chunks of a longer snapshot, and no more while it is busy.
fn amid_a_transfer() -> (Cluster, NodeId, NodeId) {
    let (mut cluster, leader, lagging) = lagging_with_chunks_of(2 * 1024);
    cluster.busy.insert(leader);
    cluster.cut.clear();
    cluster.sent.clear();
    while sent_chunks(&cluster).len() < 6 {
        cluster.run_ms(100);
        let machine = cluster.machines.get_mut(&leader).unwrap();
        for job in machine.long_jobs.drain(..) {
            machine.node.handle(cluster.now, Input::LongJobDone(job.run())).unwrap();
        }
    }
    (cluster, leader, lagging)
}

fn transfers(cluster: &Cluster) -> usize {
    sent_chunks(cluster).iter().filter(|(_, number)| *number == 0).count()
}

#[test]
fn a_snapshot_continues_after_a_broken_connection_of_up_to_a_minute() {
    for (broken_ms, expected) in [(100, 1), (50_000, 1), (70_000, 2)] {
        let (mut cluster, leader, lagging) = amid_a_transfer();
        cluster.isolate(lagging);
        cluster.tell(leader, Input::PeerDown(lagging));
        cluster.tell(lagging, Input::PeerDown(leader));
        cluster.busy.clear();
        for number in 0..100 {
            cluster.call(leader, put(&format!("later{number}"), &"y".repeat(600))).unwrap();
        }
        cluster.run_ms(broken_ms);
        cluster.cut.clear();
        assert_catches_up(&mut cluster, leader, lagging);
        assert_eq!(transfers(&cluster), expected, "after {broken_ms} ms");
    }
}

#[test]
fn a_restarted_receiver_gets_a_new_snapshot_at_once() {
    let (mut cluster, leader, lagging) = amid_a_transfer();
    let disk = cluster.kill(lagging);
    cluster.boot(lagging, disk);
    cluster.busy.clear();
    assert_catches_up(&mut cluster, leader, lagging);
    assert_eq!(transfers(&cluster), 2);
}
