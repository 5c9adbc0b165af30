//! This node's facts for planning a reshard or a restore: its space, its replicas, and its bound clients.

use std::time::Duration;

use host::run::NodeLink;
use node::{
    CatalogOp, Op, Request,
    catalog::{ReshardFacts, ReshardOp, ShardSize},
};
use quorate_api::reshard::{ReplicaSize, ReshardState};
use tokio::time::Instant;
use types::Problem;

use super::AccessState;
use crate::{bound_clients::BoundKind, caller::Caller};

/// Time in which a peer has to answer.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(2);

impl AccessState {
    /// The facts, without the running reshard.
    pub(crate) async fn reshard_state(
        &self,
        link: &NodeLink,
        keyspace: &str,
        facts: &ReshardFacts,
    ) -> Result<ReshardState, Problem> {
        let (disk, clients) = (link.status().await?.disk, &self.peers.bound_clients);
        let size = |(&shard, size): (&u32, &ShardSize)| ReplicaSize {
            shard,
            revision: size.revision,
            keys: size.contents.keys,
            bytes: size.bytes,
            stream_bytes: size.stream_bytes,
            idempotency_keys: size.contents.idempotency_keys,
            chosen_idempotency_keys: size.contents.chosen_idempotency_keys,
            leases: size.contents.leases,
            streams: size.contents.streams,
            provisional_writes: size.contents.provisional_writes,
            reservations: size.contents.reservations,
        };
        Ok(ReshardState {
            running: None,
            job: None,
            node: self.node.0,
            replicas: facts.shards.iter().map(size).collect(),
            spare_bytes: disk.free_bytes.map(|free| free.saturating_sub(disk.required_bytes)),
            idempotency_keys_max: facts.idempotency_keys_max,
            etcd_connections: clients.count(keyspace, BoundKind::Etcd),
            watches_without_position: clients.count(keyspace, BoundKind::Watch),
            standby_obstacle: facts.standby_obstacle.clone(),
            append_spare_bytes: disk.free_bytes.map(|free| free.saturating_sub(disk.append_required_bytes)),
        })
    }

    /// The same for a peer.
    pub(super) async fn reshard_answer(&self, keyspace: &str) -> Option<ReshardState> {
        let request = Box::new(Request::new(keyspace, Op::Catalog(CatalogOp::Reshard(ReshardOp::Show))));
        let (link, key) = (self.link.get()?, Caller::server("reshard").queue_key(keyspace));
        let reply = link.answer(request, key, 0, Instant::now() + ASK_TIMEOUT).await.ok()?;
        let facts = reply.body.into_catalog().ok()?.into_reshard().ok()?;
        self.reshard_state(link, keyspace, &facts).await.ok()
    }
}
