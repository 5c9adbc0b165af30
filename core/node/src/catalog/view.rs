//! The nodes, keyspaces and placements at one revision, as one read of the meta group returns them.

use keyspace::{Item, Query, Txn, TxnOp, TxnOutcome, TxnResult};
use storage::Row;
use types::{NodeId, Problem, SYSTEM_KEYSPACE, Topology, shard::split_successor};

use super::{placements, records, topology};
use crate::{
    api::{
        Op,
        catalog::{ClusterTotals, KeyspaceInfo},
    },
    directory::Placements,
    placer::{PlacerFacts, PlacerInput},
    problems,
};

/// The rows that a change of the nodes or of a placement is checked against.
#[derive(Debug)]
pub(super) struct MetaView {
    pub revision: u64,
    pub topology: Topology,
    pub keyspaces: Vec<KeyspaceInfo>,
    pub placed: Placements,
    records: Vec<Item>,
}

impl MetaView {
    /// The read.
    pub fn query() -> Op {
        let then = vec![
            TxnOp::Get { key: topology::KEY.to_vec() },
            TxnOp::Get { key: placements::SETTINGS.to_vec() },
            TxnOp::range(records::all_keyspaces(), 0, false),
            TxnOp::range(placements::all(), 0, false),
        ];
        Op::Query(Query::Txn(Txn { then, ..Txn::default() }))
    }

    /// Parses the read's outcome.
    pub fn decode(outcome: TxnOutcome, founders: &[NodeId]) -> Result<MetaView, String> {
        let (revision, results) = match outcome {
            TxnOutcome::Done { revision, results, .. } => (revision, results),
            TxnOutcome::Refused { refusal, .. } => return Err(refusal.to_string()),
        };
        let Ok(
            [
                TxnResult::Get { row: nodes },
                TxnResult::Get { row: settings },
                TxnResult::Range { items: records, next: None, .. },
                TxnResult::Range { items: shards, next: None, .. },
            ],
        ) = <[TxnResult; 4]>::try_from(results)
        else {
            return Err("the meta group's answer is to another question".into());
        };
        let topology = topology::decode(nodes.as_ref(), founders)?;
        let settings = placements::decode_settings(settings.as_ref())?;
        let mut placed = Placements { settings, ..Placements::default() };
        for Item { row, .. } in &records {
            placed.add_first(
                records::group_of(row),
                records::first_members(&row.value),
                records::creation(&row.value).lineage,
            );
        }
        for item in shards {
            let group = placements::group_of(&item.key).ok_or("the key of a placement names no group")?;
            placed.shards.insert(group, placements::decode(&item.row)?);
        }
        Ok(MetaView { revision, keyspaces: records::infos(&records, &topology)?, topology, placed, records })
    }

    /// A keyspace and its record.
    pub fn keyspace(&self, name: &str) -> Result<(KeyspaceInfo, Row), Problem> {
        let key = records::keyspace_key(name);
        let record = self.records.iter().find(|item| item.key == key).map(|item| item.row.clone());
        let info = self.keyspaces.iter().find(|keyspace| keyspace.name == name).cloned();
        info.zip(record).ok_or_else(|| problems::keyspace_not_found(name))
    }

    /// The hidden keyspace of a keyspace's running reshard, and its record.
    pub fn successor_of(&self, name: &str) -> Option<(KeyspaceInfo, Row)> {
        let is_successor =
            |info: &&KeyspaceInfo| split_successor(&info.name).is_some_and(|(of, _)| of == name);
        self.keyspace(&self.keyspaces.iter().find(is_successor)?.name).ok()
    }

    /// The totals without a keyspace's successor, which a further successor replaces.
    pub fn totals_beside_successor(&self, name: &str) -> ClusterTotals {
        let others =
            self.keyspaces.iter().filter(|info| split_successor(&info.name).is_none_or(|(of, _)| of != name));
        ClusterTotals {
            keyspaces: others.clone().filter(|info| info.name != SYSTEM_KEYSPACE).count(),
            shards: others.map(|info| u64::from(info.contract.shards)).sum(),
        }
    }

    pub fn placer_input<'a>(&'a self, facts: &'a PlacerFacts) -> PlacerInput<'a> {
        let keyspaces = self.keyspaces.iter().map(|info| (info.name.as_str(), info.group, info.contract));
        PlacerInput::new(&self.topology, keyspaces, &self.placed, facts)
    }
}
