//! The operator's pins in a [reshard](super::reshard): a new shard inherits those of the old shard with its number.

use types::Replica;

use super::{placements, placing::Draft, view::MetaView};
use crate::{api::catalog::KeyspaceInfo, directory::Lineage};

/// Puts balanced shards on the nodes of their pinned predecessors. The successor's record has the pins from its
/// creation on, so the placer never moves these shards. Returns the rows that were read, with their revisions.
pub(super) fn inherit(
    view: &MetaView,
    old: &KeyspaceInfo,
    shards: &mut [Vec<Replica>],
    lineage: &mut Lineage,
) -> Vec<(Vec<u8>, u64)> {
    let mut rows = Vec::new();
    for (shard, members) in (0..old.contract.shards).zip(shards) {
        let group = old.group.shard(shard);
        let Some(before) = view.placed.shards.get(&group) else { continue };
        rows.push((placements::key(group), before.revision));
        if !before.is_pinned && !before.is_leader_pinned {
            continue;
        }
        let mut hosts = Vec::from_iter(view.topology.hosts());
        hosts.sort_by_key(|host| {
            let has_voted = before.voters().any(|voter| voter == host.node);
            (host.node != before.preferred_leader, !has_voted, !members.contains(host))
        });
        hosts.truncate(members.len());
        let keeps_leader = hosts.first().is_some_and(|first| first.node == before.preferred_leader);
        lineage.pinned_shards |= u64::from(before.is_pinned) << shard;
        lineage.pinned_leaders |= u64::from(before.is_leader_pinned && keeps_leader) << shard;
        *members = hosts;
    }
    rows
}

/// Moves the leaders' zones, and the preferred leaders of shards on all voters. A single such shard prefers no leader.
pub(super) fn move_leaders(draft: &mut Draft, old: &KeyspaceInfo, new: &KeyspaceInfo) {
    let mut settings = draft.view.placed.settings.clone();
    for shard in 0..old.contract.shards {
        if let Some(node) = settings.leaders.remove(&old.group.shard(shard))
            && new.contract.shards > shard.max(1)
        {
            settings.leaders.insert(new.group.shard(shard), node);
        }
    }
    if let Some(zones) = settings.lead_in.remove(&old.group) {
        settings.lead_in.insert(new.group, zones);
    }
    draft.set_settings(settings);
}
