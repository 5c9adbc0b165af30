//! The losses of Paxos and leaderless keyspaces. No log orders their writes, so the list has each key's last value.

use storage::StoreError;
use types::contract::Replication;
use values::Body;

use super::{Doubt, Loss, LossPlace, LossVisitor, LostKey, OldDisk, Source, loss::NO_COPY};
use crate::{backup::ShardView, catalog::KeyspaceInfo};

impl OldDisk<'_> {
    pub(super) fn visit_unlogged(
        &self,
        keyspace: &KeyspaceInfo,
        visit: &mut LossVisitor<'_>,
    ) -> Result<(), StoreError> {
        let planned =
            self.plan.keyspaces.iter().find(|it| (&it.name, it.group) == (&keyspace.name, keyspace.group));
        let is_paxos = keyspace.contract.replication == Replication::Paxos;
        // The recovery merges the survivors' copies, and a quorum of them has every decided value.
        if planned.is_some_and(|planned| self.is_survivor() || (is_paxos && planned.has_quorum)) {
            return Ok(());
        }
        let survivors = || self.plan.inspections.iter();
        let mut is_explained = false;
        for shard in 0..keyspace.contract.shards {
            let (place, group) =
                (LossPlace { shard, ..LossPlace::of(keyspace) }, keyspace.group.shard(shard));
            let Some(copy) = self.state.shard(&keyspace.name, shard) else {
                visit(place, Loss::note(NO_COPY));
                continue;
            };
            let has_survivor = planned.is_some_and(|planned| {
                let is_all_empty = planned.is_empty && self.plan.is_promotion;
                !is_all_empty
                    && survivors().any(|it| it.topology.has_held(group, keyspace.fixed_replicas, it.replica))
            });
            if !std::mem::replace(&mut is_explained, true) {
                let note = "the keyspace has no log, so the list has this replica's last value of every key, and no \
                            deletions; another replica may have later values";
                visit(place, Loss::note(note));
            }
            let doubt = has_survivor.then_some(Doubt::Kept);
            let visit = &mut |lost| visit(place, Loss::Key(LostKey { doubt, ..lost }));
            for source in Source::of_unlogged_rows() {
                assert_eq!(source, Source::Keys, "a shard without a log has only keys");
                if is_paxos { visit_registers(&copy.view, visit) } else { visit_values(&copy.view, visit) }?;
            }
        }
        Ok(())
    }
}

fn visit_registers(view: &ShardView, visit: &mut dyn FnMut(LostKey) -> bool) -> Result<(), StoreError> {
    let mut result = Ok(true);
    view.held_keys(&[], &mut |key| {
        let lost = |row: storage::Row| LostKey {
            key: key.to_vec(),
            revision: row.mod_revision,
            value: Some(row.value),
            ..LostKey::default()
        };
        result = view.accepted(key).map(|row| row.is_none_or(|row| visit(lost(row))));
        result == Ok(true)
    })?;
    result.map(drop)
}

fn visit_values(view: &ShardView, visit: &mut dyn FnMut(LostKey) -> bool) -> Result<(), StoreError> {
    let mut result = Ok(true);
    view.values(None, &mut |key, stored| {
        result = values::codec::decode_value(stored).map(|value| {
            // A register is listed as its bytes, as in a Raft keyspace.
            let bytes =
                if let Body::Register(register) = value.body() { register.get() } else { Some(stored) };
            let (key, expires_ms) = (key.to_vec(), value.expires().map(|(at_ms, _)| at_ms));
            value.is_empty()
                || visit(LostKey { key, value: bytes.map(Vec::from), expires_ms, ..LostKey::default() })
        });
        matches!(result, Ok(true))
    })?;
    result.map(drop).map_err(|error| view.corrupt(error.to_string()))
}
