//! Paxos groups while the cluster's nodes change.
//!
//! Guarantee G-PAXOS holds across a move of the acceptors:
//!
//! - While the data moves, a quorum has a majority of the old acceptors and a majority of the new acceptors. It meets
//!   the quorums of the generations before and after.
//! - The move ends once a majority of the old acceptors has [handed over](super::decide_anew). These acceptors ignore
//!   earlier generations, so no quorum from before the move forms again.
//! - A register is removed only with the consent of every node that may have proposed for it. An acceptor therefore
//!   records the latest topology of any proposer, and settles no deletion for a node with an earlier topology.

use paxos::{AcceptorRequest, RECOVERY_JUMP, RegisterError};
use storage::ReadRows;
use types::{GroupId, limits::RESERVED_KEY_PREFIX, rows::PaxosRow};

use super::{AcceptorError, PaxosGroups, deletions::Deletions};
use crate::{
    api::{Fatal, space_level::SpaceLevel},
    catalog::first_revisions::recovery_floor,
    disk::own_log::RowChange,
    engine::EngineContext,
};

/// The effects of changed nodes on one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupTopology {
    /// The highest revision of the topology with which a proposer has changed an acceptor here.
    proposers_revision: u64,
    /// Changes get revisions above this number.
    pub revisions_above: u64,
    /// The generation, and an index of the group's log after which no request of an earlier generation was accepted.
    pub generation_began: Option<(u64, u64)>,
}

fn record_key() -> Vec<u8> {
    [&RESERVED_KEY_PREFIX[..], &[PaxosRow::Topology as u8]].concat()
}

impl PaxosGroups {
    /// Adapts all groups to a new topology. The next poll repeats the open turns if their generation has ended.
    pub fn follow_topology(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        self.anew.follow_generation(context.directory.topology().generation());
        for group in self.groups() {
            self.load_topology(context, group).map_err(|error| error.fatal(group))?;
            let keys = self.keys(group);
            keys.asked.extend(keys.busy.iter().cloned());
            keys.deletions = Deletions::default();
        }
        Ok(())
    }

    /// Reads a group's [`GroupTopology`].
    pub(super) fn load_topology(
        &mut self,
        context: &EngineContext<'_>,
        group: GroupId,
    ) -> Result<(), AcceptorError> {
        let mut found = GroupTopology::default();
        if let Some(record) = context.store.get(group, &record_key())? {
            let bytes = <[u8; 8]>::try_from(record.value);
            let bytes = bytes.map_err(|_| RegisterError::new("the record of the topology is malformed"))?;
            found.proposers_revision = u64::from_le_bytes(bytes);
        }
        let recoveries = context.directory.topology().recoveries_of(group);
        if recoveries > 0 {
            let first = context.directory.of_group(group).map_or(0, |keyspace| keyspace.revisions_from);
            found.revisions_above = (first + recoveries * RECOVERY_JUMP).max(recovery_floor(context.store)?);
        }
        let generation = context.directory.topology().generation();
        let known = self.topologies.get(&group).and_then(|known| known.generation_began);
        let now = self.logs.get(group).map(|log| (generation, log.last_index()));
        found.generation_began = known.filter(|(of, _)| *of == generation).or(now);
        self.topologies.insert(group, found);
        Ok(())
    }

    /// Whether this node's acceptor takes a request from a sender with this generation and revision of the topology.
    /// The sender repeats an ignored request, and begins again once it knows the new topology.
    pub(super) fn admits(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        (generation, revision): (u64, u64),
        question: &AcceptorRequest,
    ) -> Result<bool, AcceptorError> {
        let topology = context.directory.topology();
        if generation < topology.generation()
            && !types::has_bug!(context.has_bug(types::Planted::GenerationNotChecked))
        {
            return Ok(false);
        }
        let recorded = &mut self.topologies.entry(group).or_default().proposers_revision;
        match question {
            // The sender does not ask removed nodes, so this node must ignore these nodes by now.
            AcceptorRequest::Settle { .. } => Ok((*recorded..=topology.revision).contains(&revision)),
            AcceptorRequest::Prepare { .. } | AcceptorRequest::Accept { .. } if revision > *recorded => {
                if context.room() < SpaceLevel::Freeing || context.is_memory_full() {
                    return Ok(false);
                }
                *recorded = revision;
                // The entry precedes the request's own entry, so it is durable before the reply leaves.
                let value = Some(revision.to_le_bytes().to_vec());
                self.note(context, group, vec![RowChange { key: record_key(), value }])?;
                Ok(true)
            }
            _ => Ok(true),
        }
    }
}
