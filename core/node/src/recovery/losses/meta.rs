//! The lost changes of the meta group: keyspaces, and facts such as the users.

use serde_json::json;
use storage::{ReadRows, StoreError};
use types::{GroupId, shard::split_successor};

use super::{Loss, LossPlace, LossVisitor, OldDisk, Subject};
use crate::{
    META_NAME,
    catalog::{facts, records},
};

/// Beginnings of the names of the facts that no client writes. Every other fact is listed, also a new kind.
const OWN_FACTS: [&str; 8] = [
    "upgrade/",
    "restore/",
    "reshard/",
    "recovery/",
    "backup/last",
    "keyspaces/deleted",
    "redis-events-",
    "redis-scripts-flushed",
];
/// Beginning of the rows that list the writes which a failover has lost.
const FAILOVER_LOSSES: &[u8] = b"lost";

impl OldDisk<'_> {
    pub(super) fn visit_meta(&self, visit: &mut LossVisitor<'_>) -> Result<(), StoreError> {
        let (store, boundary) = (&self.state.store, &self.boundaries[&GroupId::META]);
        let (place, shared) = (LossPlace::named(META_NAME), boundary.from.position.revision);
        if self.is_survivor() {
            let note = "this disk is a survivor's, so it lacks the writes that reached only the removed nodes; list \
                        their disks too";
            visit(place, Loss::note(note));
        }
        for (name, fact) in facts::all(store)? {
            if fact.revision > shared && !OWN_FACTS.iter().any(|own| name.starts_with(own)) {
                let kept = boundary
                    .facts
                    .as_ref()
                    .map(|facts| facts.get(&name).map(|old| old.value.clone()).unwrap_or_default());
                let doubt = boundary.doubt(boundary.may_keep_revision(fact.revision));
                visit(place, Loss::Fact { name, kept, value: fact.value, doubt });
            }
        }
        let (range, mut has_failover) = (keyspace::prefix_range(FAILOVER_LOSSES), false);
        store.scan_meta(GroupId::META, &range.start, range.end.as_deref(), &mut |_, row| {
            has_failover = row.mod_revision > shared;
            !has_failover
        })?;
        if has_failover {
            let note = "a failover after the kept state has lost writes with ack = leader, whose values are gone; \
                        `quorate backup --data-dir` saves their list";
            visit(place, Loss::note(note));
        }
        self.visit_keyspace_records(visit)
    }

    fn visit_keyspace_records(&self, visit: &mut LossVisitor<'_>) -> Result<(), StoreError> {
        let (boundary, planned) = (&self.boundaries[&GroupId::META], self.plan.summaries());
        let shared = boundary.from.position.revision;
        for own in self.served() {
            let row = self.state.store.meta(GroupId::META, &records::keyspace_key(&own.name))?;
            let revision = row.map_or(0, |row| row.mod_revision);
            let is_kept = planned
                .iter()
                .any(|it| (&it.name, it.group, it.contract) == (&own.name, own.group, own.contract));
            if revision > shared && !is_kept {
                let value = Some(json!({"contract": own.contract}));
                let doubt = boundary.doubt(boundary.may_keep_revision(revision));
                visit(LossPlace::of(own), Loss::Setting { subject: Subject::Keyspace, value, doubt });
            }
        }
        for kept in planned.iter().filter(|kept| split_successor(&kept.name).is_none()) {
            if self.served().all(|own| own.name != kept.name) {
                let loss = if boundary.has_later_entries && kept.group.create_revision() <= shared {
                    Loss::Setting { subject: Subject::Keyspace, value: None, doubt: boundary.doubt(false) }
                } else {
                    Loss::note("the recovery has this keyspace, and this disk does not")
                };
                visit(LossPlace::named(&kept.name), loss);
            }
        }
        Ok(())
    }
}
