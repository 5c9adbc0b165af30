//! The [health](Conditions::health) of the shards as numbers of failures that their majorities tolerate.

use std::collections::BTreeMap;

use quorate_api::cluster::Tolerance;
use types::topology::{Conditions, ShardReplicas, name_keyspaces};

use crate::words;

/// The tolerance of the voters. The first shard is the meta group.
pub fn tolerance(observer: u64, shards: &[ShardReplicas], conditions: &Conditions) -> Tolerance {
    let failures = shards.first().and_then(|meta| spare(meta, conditions));
    let voters = Vec::from_iter(shards.iter().take(1).flat_map(ShardReplicas::all));
    let lost = Vec::from_iter(voters.iter().filter(|node| !conditions.reachable.contains(node)));
    let cut = conditions.cut.iter().filter(|(one, other)| voters.contains(one) && voters.contains(other));
    let despite = match (lost.is_empty(), cut.count() as u64) {
        (true, 0) => "The cluster".to_owned(),
        (true, cut) => format!("With {}, the cluster", words::counted(cut, "silent link")),
        (false, _) => format!("Without {}, the cluster", words::nodes(&lost)),
    };
    let mut says = match failures {
        None => format!(
            "Node {observer} reaches no majority of the voters, so it serves no request that needs a majority."
        ),
        Some(0) => format!("{despite} has a majority, but can lose it with the next failure."),
        Some(1) => format!("{despite} keeps its majority if any one node fails."),
        Some(count) => format!("{despite} keeps its majority if any {count} nodes fail."),
    };
    let is_weaker = |shard: &&ShardReplicas| {
        shard.needs_quorum() && spare(shard, conditions).is_some_and(|count| Some(count) < failures)
    };
    if let Some(names) = name_keyspaces(shards.iter().filter(is_weaker)) {
        says +=
            &format!(" Shards of {names} lose their quorum earlier, because their data is on fewer nodes.");
    }
    Tolerance { failures, says }
}

/// For each keyspace, the number of further nodes that may fail while its weakest shard keeps a majority; `None` if
/// that shard has none.
pub fn keyspace_tolerances<'a>(
    shards: &'a [ShardReplicas],
    conditions: &Conditions,
) -> BTreeMap<&'a str, Option<u32>> {
    let least =
        |shards: &[ShardReplicas]| shards.iter().map(|shard| spare(shard, conditions)).min().flatten();
    let keyspaces = shards.chunk_by(|one, other| one.keyspace == other.keyspace);
    keyspaces.map(|shards| (shards[0].keyspace.as_str(), least(shards))).collect()
}

fn spare(shard: &ShardReplicas, conditions: &Conditions) -> Option<u32> {
    conditions.health(shard).spare_for_quorum.map(|count| count as u32)
}
