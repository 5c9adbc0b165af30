//! First revisions of keyspaces. They are above every revision of a deleted keyspace of the same name, so that an
//! `If-Match` for the old keyspace never holds.
//!
//! A keyspace's record says when it was created, in microseconds. No keyspace changes a million times a second, so that
//! number is above every revision of the keyspaces deleted before. The number applies only after the cluster's first
//! deletion, which a fact of the meta group records. Until then revisions begin at 1. The number and the fact are
//! written only from cluster version 2 on, since earlier releases would begin at 1 regardless.
//!
//! Replicas agree since they read the same rows: the fact keeps the revision of its creation, and the record's number
//! stays when its contract is altered.

use storage::{ReadRows, Store};
use types::{ClusterVersion, Feature, GroupId};

use super::{Catalog, facts, records};
use crate::{
    api::{Fatal, Op, catalog::FactOp},
    clock::NodeClock,
    tasks::LocalState,
};

/// The fact that a keyspace was deleted.
pub(super) const DELETED: &str = "keyspaces/deleted";

/// The row of that fact. A recovery from a lost majority writes it too.
pub(crate) fn deleted_key() -> Vec<u8> {
    facts::key(DELETED)
}

impl Catalog {
    /// The number above which revisions begin in a keyspace that is created now.
    pub(crate) fn revisions_from_now(&self, clock: &mut NodeClock) -> u64 {
        if self.cluster_version().has(Feature::FirstRevisions) { clock.rising_ms() * 1_000 } else { 0 }
    }
}

/// The request that records this cluster's first deletion. `None` if it is already recorded, or the cluster's version
/// is too old.
pub(super) fn note_deletion(local: &LocalState<'_>) -> Option<Op> {
    // A read error is harmless here: the fact is recorded only once, however often that is requested.
    let noted = local.store.meta(GroupId::META, &deleted_key()).is_ok_and(|noted| noted.is_some());
    let put = FactOp::Put { value: Vec::new(), revision: 0 };
    (local.cluster_version.has(Feature::FirstRevisions) && !noted).then(|| facts::asked(DELETED, &put))
}

/// The number above which a keyspace's revisions begin.
pub(crate) fn revisions_from(store: &Store, name: &str) -> Result<u64, Fatal> {
    let Some(record) = store.get(GroupId::META, &records::keyspace_key(name))? else {
        return Ok(0);
    };
    let deleted = store.meta(GroupId::META, &deleted_key())?;
    let again = deleted.is_some_and(|deleted| deleted.create_revision < record.create_revision);
    let creation = records::creation(&record.value);
    Ok(if again || creation.lineage.is_some() { creation.revisions_from } else { 0 })
}
