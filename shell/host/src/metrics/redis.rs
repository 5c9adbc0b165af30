//! Metrics of the Redis API's data and programs, for each shard that has any.

use std::sync::atomic::Ordering;

use node::{NodeStatus, RedisStatus};
use prometheus_client::metrics::{counter::Counter, family::Family};

use super::{
    Registry,
    groups::{Group, PerGroup},
};

/// Name, help and value of a metric.
type Definition = (&'static str, &'static str, fn(&RedisStatus) -> u64);

const GAUGES: [Definition; 4] = [
    ("redis_deadlines", "Keys with an expiry. Labels: group, keyspace", |status| status.deadlines),
    ("redis_paged_collections", "Collections that are stored in parts. Labels: group, keyspace", |status| {
        status.collections
    }),
    ("redis_page_bytes", "Size of the parts of large collections. Labels: group, keyspace", |status| {
        status.page_bytes
    }),
    ("redis_waiters", "Blocked clients of all nodes; 0 on a follower. Labels: group, keyspace", |status| {
        status.waiters
    }),
];

const COUNTERS: [Definition; 6] = [
    (
        "redis_programs",
        "Commands, pipelines and transactions that this node ran as the leader, without plain reads and \
             `SET`s. Labels: group, keyspace",
        |status| status.programs,
    ),
    (
        "redis_long_programs",
        "Scripts and commands that ran so long that the writes of their shard waited. Labels: group, \
             keyspace",
        |status| status.long_programs,
    ),
    ("redis_scripts", "Scripts that this node ran. Labels: group, keyspace", |status| status.scripts),
    (
        "redis_scripts_stopped",
        "Scripts that reached a limit, and had no effect. Labels: group, keyspace",
        |status| status.scripts_stopped,
    ),
    (
        "redis_expired_keys",
        "Expired keys that this node found as the leader, before a command touched them. Labels: group, \
             keyspace",
        |status| status.expired_keys,
    ),
    (
        "redis_whole_bytes_written",
        "Bytes of large collections that were rewritten whole. Labels: group, keyspace",
        |status| status.whole_bytes_written,
    ),
];

#[derive(Debug, Default)]
pub(super) struct RedisMetrics {
    gauges: [PerGroup; GAUGES.len()],
    counters: [Family<Group, Counter>; COUNTERS.len()],
}

impl RedisMetrics {
    pub(super) fn register(registry: &mut Registry) -> RedisMetrics {
        let metrics = RedisMetrics::default();
        for ((name, help, _), family) in GAUGES.iter().zip(&metrics.gauges) {
            registry.register(name, help, family.clone());
        }
        for ((name, help, _), family) in COUNTERS.iter().zip(&metrics.counters) {
            registry.register(name, help, family.clone());
        }
        metrics
    }

    pub(super) fn update(&self, status: &NodeStatus) {
        self.gauges.iter().for_each(Family::clear);
        self.counters.iter().for_each(Family::clear);
        for shard in status.groups.iter().filter(|shard| shard.redis != RedisStatus::default()) {
            let group = Group { group: shard.group.0, keyspace: shard.keyspace.clone() };
            for ((_, _, value), family) in GAUGES.iter().zip(&self.gauges) {
                family.get_or_create(&group).set(value(&shard.redis) as i64);
            }
            for ((_, _, value), family) in COUNTERS.iter().zip(&self.counters) {
                family.get_or_create(&group).inner().store(value(&shard.redis), Ordering::Relaxed);
            }
        }
    }
}
