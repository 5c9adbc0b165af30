//! The check of the old disks' lists of lost writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use keyspace::{
    Command, Effect, Outcome,
    commit::{AttemptId, Step},
};
use node::recovery::{Loss, Plan, StoppedNode, StoppedState};
use scenario::swarm::Feature;
use storage::{OverlayFiles, Store, StoreOptions};
use stream::{Change, ChangeResult, batch::Header};
use types::{GroupId, NodeId};

use crate::{
    checks::{invariants::CheckOutcome, past::AppliedCommand},
    clients::shared::KEYSPACE,
    world::{World, failure::Violation},
};

/// A changed key, or the partition and the offset of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Key(Vec<u8>),
    Record(u32, u64),
}

/// The keys and records of one committed entry.
#[derive(Debug)]
pub(super) struct CommittedWrite {
    group: GroupId,
    index: u64,
    /// The deciding entry. The recovered cluster finishes a part whose decision is kept.
    decided_at: (GroupId, u64),
    items: Vec<Item>,
}

impl CommittedWrite {
    pub fn of(entry: &AppliedCommand, decisions: &BTreeMap<AttemptId, u64>) -> Option<CommittedWrite> {
        let changed = entry.changes.iter().filter(|(_, before, after)| before != after);
        let mut items = Vec::from_iter(changed.map(|(key, ..)| Item::Key(key.clone())));
        items.extend(records_of(entry));
        let decided_at = match entry.step() {
            Some(Step::Finish { attempt, .. }) => (attempt.group, *decisions.get(attempt)?),
            _ => (entry.group, entry.index),
        };
        (!items.is_empty()).then_some(CommittedWrite {
            group: entry.group,
            index: entry.index,
            decided_at,
            items,
        })
    }
}

/// Returns the new records of an entry, except those of Kafka's transactions.
fn records_of(entry: &AppliedCommand) -> Vec<Item> {
    let (
        Effect::Done { outcome: Outcome::Stream { result: Ok(result), .. }, deduplicated: false },
        Command::Stream(command),
    ) = (&entry.effect, &entry.command)
    else {
        return Vec::new();
    };
    match (result, &command.change) {
        (ChangeResult::Appended(positions), _) => {
            positions.iter().filter_map(|at| Some(Item::Record(at.partition, at.offset?))).collect()
        }
        (ChangeResult::Produced(results), Change::Produce { batches, .. }) => {
            let plain = batches.iter().zip(results).filter(|((_, bytes), _)| {
                Header::parse(bytes).is_ok_and(|header| !header.is_transactional())
            });
            let new = plain.filter_map(|((at, _), result)| Some((at, result.as_ref().ok()?)));
            new.filter(|(_, it)| !it.duplicate)
                .map(|(at, it)| Item::Record(at.partition, it.offset))
                .collect()
        }
        _ => Vec::new(),
    }
}

impl World {
    /// Checks the lists of the disks that a plan removes against the lost writes.
    pub(super) fn check_old_disks(&mut self, plan: &Plan) -> Result<(), Violation> {
        for node in self.intact_members().into_iter().filter(|node| plan.lost.contains(node)) {
            self.check_old_disk(node, plan).unless_left_out()?;
        }
        Ok(())
    }

    fn check_old_disk(&mut self, node: NodeId, plan: &Plan) -> Result<(), Violation> {
        let failed =
            |what: String| Violation::safety("old_disks_list_losses", format!("node {node}: {what}"));
        let shop = plan.keyspaces.iter().find(|keyspace| keyspace.name == KEYSPACE);
        // A restore replaces streams, and its rows have no history.
        let Some(first) = shop.map(|it| it.group).filter(|_| !self.plan.has(Feature::Restore)) else {
            return Ok(());
        };
        let disk = self.open_disk(node)?;
        let files = OverlayFiles::new(disk.store.files()).map_err(|error| failed(error.to_string()))?;
        let store =
            Store::open(Arc::new(files), StoreOptions { cache_bytes: self.plan.limits.store_cache_bytes });
        let store = store.map_err(|error| failed(error.to_string()))?;
        // A node that has just joined has no keyspaces.
        let Ok(state) = StoppedState::of(StoppedNode { store, ..disk }) else { return Ok(()) };
        let (mut listed, mut shortened) = (BTreeSet::new(), BTreeSet::new());
        let visited = state.visit_losses(plan, &mut |keyspace, shard, loss| {
            match loss {
                _ if keyspace != KEYSPACE => {}
                Loss::Key { key, .. } => listed.extend([(shard, Item::Key(key))]),
                Loss::Record { at, record } => {
                    listed.extend([(shard, Item::Record(at.partition, record.offset))])
                }
                Loss::Note(note) => shortened.extend(note.contains("the history begins").then_some(shard)),
                Loss::Provisional { .. } => {}
            }
            true
        });
        visited.map_err(|error| failed(error.to_string()))?;
        if state
            .keyspaces()
            .iter()
            .all(|keyspace| (keyspace.name.as_str(), keyspace.group) != (KEYSPACE, first))
        {
            return Ok(());
        }
        let is_lost = |(group, index): (GroupId, u64)| {
            plan.raft_groups.get(&group).is_some_and(|planned| planned.last_index < index)
        };
        let (log, mut checked) = (&self.hosts[node.0 as usize].durable, 0);
        let lost = |write: &&CommittedWrite| is_lost((write.group, write.index)) && is_lost(write.decided_at);
        for write in self.standby.writes.iter().filter(lost) {
            let Some(shard) = write.group.shard_number().filter(|shard| first.shard(*shard) == write.group)
            else {
                continue;
            };
            let term = self.oracle.committed_term(write.group, write.index);
            if !term.is_some_and(|term| log.holds(write.group, write.index, term))
                || state.shard(KEYSPACE, shard).is_none()
            {
                continue;
            }
            let due = write
                .items
                .iter()
                .filter(|item| matches!(item, Item::Record(..)) || !shortened.contains(&shard));
            for item in due {
                checked += 1;
                if !listed.contains(&(shard, item.clone())) {
                    return Err(failed(format!("the list lacks {item:?} of {write:?}")));
                }
            }
        }
        self.counts.add("listed_losses_checked", checked);
        Ok(())
    }
}
