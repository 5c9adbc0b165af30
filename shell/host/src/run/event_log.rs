//! Log messages for the node's events.

use std::{sync::LazyLock, time::Instant};

use node::{NodeEvent, SpaceLevel};
use storage::ShrinkResult;
use types::Replica;

use crate::log_limit::LogLimit;

/// A history shrinks in many small steps.
static SHORTENED_HISTORIES: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

fn join(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

pub(super) fn log_event(event: &NodeEvent) {
    match event {
        NodeEvent::Role { group, role, term, leader } => {
            let leader = leader.map(|node| node.0);
            tracing::info!(%group, role = role.name(), term, leader, "role or leader changed");
        }
        NodeEvent::RemoteLeader { group, leader, term } => {
            tracing::debug!(%group, term, leader = leader.map(|node| node.0), "the leader of a remote shard changed");
        }
        NodeEvent::Topology(topology) => {
            let nodes = topology.nodes.iter().map(|(node, record)| format!("{node} ({:?})", record.state));
            let nodes = join(nodes).to_lowercase();
            let invited = join(topology.invitations.keys());
            tracing::info!(revision = topology.revision, nodes, invited, "the cluster's nodes changed");
        }
        NodeEvent::MembersChanged { group, members } => {
            let [voters, outgoing, learners] = [&members.voters, &members.outgoing, &members.learners]
                .map(|replicas| join(replicas.iter().map(|Replica { node, .. }| node)));
            tracing::info!(%group, index = members.index, voters, outgoing, learners, "the group's members changed");
        }
        NodeEvent::GroupStarted { group, keyspace } => tracing::info!(%group, keyspace, "group started"),
        NodeEvent::GroupStopped { group, keyspace } => {
            tracing::info!(%group, keyspace, "group stopped: its keyspace was deleted, or has other shards");
        }
        NodeEvent::Degraded { group, keyspace, degraded: Some(degraded) } => {
            tracing::warn!(%group, keyspace, reason = degraded.reason, "the replica is degraded: reads may be old, and writes are provisional");
        }
        NodeEvent::Degraded { group, keyspace, degraded: None } => {
            tracing::info!(%group, keyspace, "the replica is no longer degraded");
        }
        NodeEvent::Reconciled { group, keyspace, decision } => {
            tracing::debug!(%group, keyspace, id = %decision.id, verdict = ?decision.verdict, "reconciled a provisional write");
        }
        NodeEvent::ProvisionalDropped { group, keyspace, writes } => {
            // A writer's pending writes have consecutive numbers.
            for run in writes.chunk_by(|one, next| one.dot.actor == next.dot.actor) {
                let (writes, first, last) = (run.len(), run[0], run[run.len() - 1]);
                tracing::warn!(%group, keyspace, writes, %first, %last, "provisional writes were deleted with their keyspace");
            }
        }
        NodeEvent::ReplicaAdded { group, keyspace, member } => {
            tracing::info!(%group, keyspace, %member, "added a replica, which copies its shard");
        }
        NodeEvent::ReplicaStopped { group, keyspace, member } => {
            tracing::info!(%group, keyspace, %member, "stopped a replica that its shard no longer needs");
        }
        NodeEvent::ReplicaErased { group, keyspace, member } => {
            tracing::info!(%group, keyspace, %member, "erased a replica");
        }
        NodeEvent::GroupReclaimed { group } => {
            tracing::info!(%group, "removed the data of a deleted keyspace")
        }
        NodeEvent::ReplicasDiffer { group, keyspace, index, nodes, majority } => {
            let nodes = join(nodes.iter());
            let says = if *majority {
                "replicas differ from the majority, and serve no reads until they are rebuilt"
            } else {
                "replicas differ, and no majority has the same state: compare their contents, then rebuild the wrong ones"
            };
            tracing::error!(%group, keyspace, index, nodes, "{says}");
        }
        NodeEvent::SnapshotSending { group, to, index } => {
            tracing::info!(%group, %to, index, "sending a snapshot");
        }
        NodeEvent::SnapshotInstalled { group, index } => {
            tracing::info!(%group, index, "installed a snapshot");
        }
        NodeEvent::HistoryShortened { group, revision } => {
            if SHORTENED_HISTORIES.admit(Instant::now()).is_some() {
                tracing::warn!(%group, revision, "a disk or the disk quota is filling: the history ends before history_ttl_s; add space to keep it");
            }
        }
        NodeEvent::ValueTooLong { group, bytes } => {
            tracing::error!(%group, bytes, "a leaderless value is too long for a message; quorate status names its key");
        }
        NodeEvent::BlockDamaged { file, position } => {
            tracing::error!(file, position, "a block of a stream is damaged; requesting it from peers");
        }
        NodeEvent::FileDamaged { file, position } => {
            tracing::error!(%file, position, "found damage in a file; see docs/operating/damage.md");
        }
        NodeEvent::BlockRepaired { file, position, from } => {
            tracing::warn!(file, position, %from, "a damaged block of a stream was repaired; check this disk");
        }
        NodeEvent::LogIsSlow { group, to, sync_us, to_sync_us } => {
            tracing::warn!(%group, %to, sync_us, to_sync_us, "this node's log is slow: transferring leadership to a node with a faster log");
        }
        NodeEvent::Room { room: SpaceLevel::Everything, free_bytes } => {
            tracing::info!(free_bytes, "the disk has space again: puts are accepted");
        }
        NodeEvent::Room { room: SpaceLevel::Nothing, free_bytes } => {
            tracing::error!(free_bytes, "the disk is full: all writes are rejected, including deletes");
        }
        NodeEvent::Room { free_bytes, .. } => {
            tracing::error!(free_bytes, "the disk is nearly full: only writes that free space are accepted");
        }
        NodeEvent::Shrunk { shrunk: ShrinkResult { before_bytes, after_bytes, lacks_room }, .. } => {
            match lacks_room {
                Some(lacks) => {
                    let (required_bytes, free_bytes) = (lacks.required_bytes, lacks.free_bytes);
                    tracing::warn!(
                        required_bytes,
                        free_bytes,
                        "too little disk space for a shorter copy of the state file"
                    );
                }
                None if after_bytes < before_bytes => {
                    tracing::info!(before_bytes, after_bytes, "returned unused space of the state file");
                }
                None => tracing::debug!(before_bytes, "the state file has little unused space"),
            }
        }
        NodeEvent::Checkpointed { applied } => tracing::debug!(?applied, "checkpointed"),
    }
}
