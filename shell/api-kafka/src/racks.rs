//! Fetches from the consumer's own zone, which it names with `client.rack` (KIP-392).
//!
//! A leader in another zone names a current replica of that zone instead of sending records. That replica has each
//! record that was committed [`STALE_MS_MAX`] before a fetch. Otherwise it sends the consumer back to the leader.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use gateway::Lead;
use kafka::Failure;
use node::{GroupStatus, ReplicaStatus};
use stream::Refusal;
use tokio::sync::Mutex;
use types::{NodeId, SessionToken, contract::Read, topology::LAGGING_FROM_MS};

use super::{api::KafkaApi, keyspace::Keyspace};

/// Age of the newest committed records that a follower's response may lack, in milliseconds.
const STALE_MS_MAX: u64 = 1_000;
/// Time for which a leader reuses its list of current replicas.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

type ReplicasByShard = Arc<BTreeMap<u32, Vec<NodeId>>>;

/// The followers that do not lag, for the shards that this node leads.
#[derive(Default)]
pub(super) struct CurrentReplicas(Mutex<Option<(Instant, ReplicasByShard)>>);

impl CurrentReplicas {
    async fn get(&self, kafka_api: &KafkaApi) -> ReplicasByShard {
        let mut known = self.0.lock().await;
        if let Some((_, replicas)) = known.as_ref().filter(|(at, _)| at.elapsed() < REFRESH_EVERY) {
            return replicas.clone();
        }
        let is_current = |replica: &&ReplicaStatus| {
            let stays = !replica.is_learner || kafka_api.is_standby(replica.node);
            replica.recent_active && stays && replica.lag_ms < LAGGING_FROM_MS
        };
        let current = |group: GroupStatus| {
            (group.shard, group.replicas.iter().filter(is_current).map(|at| at.node).collect())
        };
        let replicas: ReplicasByShard =
            Arc::new(kafka_api.keyspace().own_groups().await.into_iter().map(current).collect());
        *known = Some((Instant::now(), replicas.clone()));
        replicas
    }
}

/// The nodes that serve a consumer's rack.
pub(super) struct Rack(Vec<NodeId>);

impl Rack {
    pub(super) fn named(kafka_api: &KafkaApi, rack: &str) -> Rack {
        let brokers = if rack.is_empty() { Vec::new() } else { kafka_api.brokers(&[]) };
        let near = brokers.into_iter().filter(|broker| broker.rack.as_deref() == Some(rack));
        Rack(near.map(|broker| NodeId(broker.node_id as u64)).collect())
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    /// The broker that should serve the consumer in place of this node, by shard.
    pub(super) async fn preferred(&self, kafka_api: &KafkaApi) -> BTreeMap<u32, i32> {
        if self.0.is_empty() || self.has(kafka_api.gateway().node_id()) {
            return BTreeMap::new();
        }
        let is_connected =
            |node| kafka_api.gateway().known_members().is_some_and(|members| members.is_connected(node));
        let choose = |(shard, replicas): (&u32, &Vec<NodeId>)| {
            let mut near: Vec<&NodeId> =
                replicas.iter().filter(|node| self.has(**node) && is_connected(**node)).collect();
            if near.iter().any(|node| !kafka_api.is_standby(**node)) {
                near.retain(|node| !kafka_api.is_standby(**node));
            }
            let chosen = near[(*shard as usize).checked_rem(near.len())?];
            Some((*shard, i32::try_from(chosen.0).ok()?))
        };
        kafka_api.current_replicas().get(kafka_api).await.iter().filter_map(choose).collect()
    }
}

/// The shards of one fetch that this node serves as a follower.
#[derive(Default)]
pub(super) struct FollowedShards {
    leads: BTreeMap<u32, Result<Lead, Failure>>,
    /// The positions that the replicas must have reached.
    pub session: SessionToken,
}

impl FollowedShards {
    /// Fails with `OtherTerm` unless this node has a replica that follows a leader.
    pub(super) async fn add(
        &mut self,
        keyspace: &Keyspace,
        own: NodeId,
        shard: u32,
        by_id: bool,
    ) -> Result<Lead, Failure> {
        if let Some(known) = self.leads.get(&shard) {
            return known.clone();
        }
        // A name could still mean a deleted topic here.
        let read = if by_id { Read::Bounded(STALE_MS_MAX) } else { Read::Strong };
        let lead = keyspace
            .lead(shard)
            .filter(|lead| lead.leader.is_some() && keyspace.holders(shard).contains(&own));
        let found = match lead {
            Some(lead) => keyspace.position(shard, read).await.ok().map(|position| (lead, position)),
            None => None,
        };
        let found = found
            .map(|(lead, position)| {
                self.session.join(&position);
                lead
            })
            .ok_or(Refusal::OtherTerm.into());
        self.leads.insert(shard, found.clone());
        found
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (u32, Lead)> {
        self.leads.iter().filter_map(|(shard, lead)| Some((*shard, *lead.as_ref().ok()?)))
    }
}
