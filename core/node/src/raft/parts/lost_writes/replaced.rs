//! Lost writes of shards that a [reshard](crate::catalog::reshard) replaces while a former leader is away.
//!
//! That node can never rejoin its group. The frozen shard's leader therefore leaves a *handover* in the meta group for
//! each missing replica, before it confirms the freeze. A handover has the committed terms. The returning node keeps its
//! log until it has listed the writes that these terms exclude, and then removes its handover.

use keyspace::{Compare, Keys, Relation, Target, TermLookup, TermTable, Txn, TxnOp, prefix_range};
use prost::Message;
use raft_group::RaftGroup;
use storage::{ReadRows, Store, StoreError, wal::RecoveredGroup};
use types::{Entry, GroupId, NodeId, Replica, ReplicaId};

use super::{LostSummary, change_list, records, report};
use crate::{
    api::lost_writes::LostWrite, directory::PLACER_CHANGES, engine::EngineContext,
    raft::replica::LocalReplica, request::Origin,
};

/// Prefix of the handovers. The group and the node follow, in 8 bytes each, big-endian.
const HANDOVERS: &[u8] = b"replaced/";

#[derive(Clone, PartialEq, Message)]
struct Handover {
    #[prost(uint64, tag = "1")]
    group: u64,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(uint64, tag = "3")]
    replica: u64,
    #[prost(string, tag = "4")]
    keyspace: String,
    #[prost(uint64, tag = "5")]
    reshard: u64,
    #[prost(message, required, tag = "6")]
    terms: TermTable,
}

fn prefix_of(group: GroupId) -> Vec<u8> {
    [HANDOVERS, &group.0.to_be_bytes()].concat()
}

fn key_of(group: GroupId, node: NodeId) -> Vec<u8> {
    [&prefix_of(group)[..], &node.0.to_be_bytes()].concat()
}

/// The handovers below a prefix, each with the condition that it is unchanged.
fn read(store: &Store, prefix: &[u8]) -> Result<Vec<(Handover, Compare)>, StoreError> {
    let (range, mut found) = (prefix_range(prefix), Vec::new());
    store.scan(GroupId::META, &range.start, range.end.as_deref(), &mut |key, row| {
        let (keys, target) = (Keys::One(key.to_vec()), Target::ModRevision(row.mod_revision));
        let unchanged = Compare { keys, target, relation: Relation::Equal };
        found.extend(Handover::decode(&row.value[..]).ok().map(|handover| (handover, unchanged)));
        true
    })?;
    Ok(found)
}

/// The last step of a change of handovers. With it, every release admits the change as one of the catalog.
fn catalog_change() -> TxnOp {
    TxnOp::Increment { key: PLACER_CHANGES.to_vec(), by: 1 }
}

impl Handover {
    pub fn member(&self) -> Replica {
        Replica { node: NodeId(self.node), id: ReplicaId(self.replica) }
    }

    /// No write follows the freeze, so the last term has committed all of its writes.
    pub fn has(&self, write: &LostWrite) -> bool {
        self.terms.term_of(write.index) == TermLookup::Term(write.term)
    }
}

/// Whether a write of a replaced shard is known to be committed.
pub(super) fn is_committed(store: &Store, write: &LostWrite) -> Result<bool, StoreError> {
    Ok(read(store, &prefix_of(write.group))?.iter().any(|(handover, _)| handover.has(write)))
}

/// The change that gives a frozen shard's missing replicas their handovers; `None` if they have them.
pub(super) fn hand_over(
    store: &Store,
    leader: &LocalReplica,
    reshard: u64,
    missing: &[Replica],
) -> Result<Option<Txn>, StoreError> {
    let (id, prefix) = (leader.id(), prefix_of(leader.id()));
    let stored = read(store, &prefix)?;
    if stored.iter().all(|(own, _)| own.reshard == reshard)
        && missing.iter().all(|replica| stored.iter().any(|(own, _)| own.member() == *replica))
    {
        return Ok(None);
    }
    let (terms, mut txn) = (TermTable::of(store, id)?, Txn::default());
    for (own, unchanged) in stored {
        if missing.iter().all(|replica| replica.node.0 != own.node) {
            txn.then.push(TxnOp::delete(unchanged.keys.clone()));
        }
        txn.compares.push(unchanged);
    }
    for replica in missing {
        let (keyspace, terms) = (leader.name().to_owned(), terms.clone());
        let handover =
            Handover { group: id.0, node: replica.node.0, replica: replica.id.0, keyspace, reshard, terms };
        txn.then.push(TxnOp::put(key_of(id, replica.node), handover.encode_to_vec()));
    }
    txn.then.push(catalog_change());
    Ok(Some(txn))
}

impl LostSummary {
    /// Finds this node's lost writes in the groups that have ended. Call it before their logs are dropped. `stopped` gives
    /// the log of a group that does not run, and `running` the engine of any other. `has_answered` says whether this
    /// node has acknowledged the write in an entry.
    pub(crate) fn collect_replaced<'a, 'b>(
        &mut self,
        store: &Store,
        node: NodeId,
        has_ended: impl Fn(GroupId) -> bool,
        stopped: impl Fn(GroupId) -> Option<&'a RecoveredGroup>,
        running: impl Fn(GroupId) -> Option<&'b RaftGroup>,
        has_answered: impl Fn(GroupId, &Entry) -> bool,
    ) -> Result<(), StoreError> {
        for (handover, _) in read(store, HANDOVERS)? {
            let id = GroupId(handover.group);
            if handover.node != node.0 || !has_ended(id) || self.owes_lost_writes(id) {
                continue;
            }

            let logged = stopped(id)
                .into_iter()
                .flat_map(|log| log.entries.iter().filter(move |entry| entry.index > log.hard_state.commit));
            let write_in = |entry: &Entry| {
                let acknowledged = has_answered(id, entry);
                let write = report::early_write(node, id, &handover.keyspace, entry)?;
                (!handover.has(&write)).then_some(LostWrite { acknowledged, decided: true, ..write })
            };
            let mut writes = Vec::from_iter(logged.filter_map(write_in));
            writes.extend(running(id).into_iter().flat_map(report::uncommitted).filter_map(write_in));
            self.replaced.insert(id, writes);
        }
        Ok(())
    }

    /// Whether the log of a group that has ended must stay on disk.
    pub(crate) fn owes_lost_writes(&self, group: GroupId) -> bool {
        self.replaced.contains_key(&group)
    }

    /// Takes the next step with the collected writes. Called on every tick.
    pub(super) fn list_replaced(&mut self, context: &mut EngineContext<'_>) -> Result<(), StoreError> {
        let Some(mut first) = self.replaced.first_entry().filter(|_| !self.deciding) else {
            return Ok(());
        };
        let (group, node) = (*first.key(), context.config.node);
        let (mut others, compares): (Vec<_>, Vec<_>) =
            read(context.store, &prefix_of(group))?.into_iter().unzip();
        let Some(own) = others.extract_if(.., |handover| handover.node == node.0).next() else {
            first.remove();
            return Ok(());
        };
        let writes = first.get_mut();
        if !context.directory.has_moved(&own.keyspace, group) {
            writes.clear();
        }
        let mut listed = 0;
        for key in writes.iter().map(LostWrite::row_key) {
            if context.store.meta(GroupId::META, &key)?.is_none() {
                break;
            }
            listed += 1;
        }
        writes.drain(..listed);
        let then = if !writes.is_empty() && self.writes as usize + writes.len() <= records::LOST_WRITES_MAX {
            report::one_by_one(writes).puts
        } else {
            let counts =
                writes.chunk_by(|one, next| one.term == next.term).flat_map(|same| report::count(same).puts);
            let mut then = Vec::from_iter(counts);
            let is_awaited = |replica| others.iter().any(|other| other.member() == replica);
            then.extend(super::bound::removals(context, group, is_awaited)?);
            then.extend([TxnOp::delete(Keys::One(key_of(group, node))), catalog_change()]);
            then
        };
        self.deciding = true;
        change_list(
            context,
            Origin::LostReport { group: None },
            Txn { compares, then, otherwise: Vec::new() },
        );
        Ok(())
    }
}
