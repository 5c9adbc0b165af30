//! Lists and counts with `on_partition = reject`.
//!
//! Guarantee G-OVERLAP: a causal list has every write that a majority acknowledged before it. The list begins with a
//! majority's read of one key. That read returns the version vectors of its replicas, which cover all keys, and one of
//! these replicas has each such write. A single replica then serves the list once it has all changes of the vectors.

use std::collections::BTreeMap;

use leaderless::{Reply, Request as Ask};
use types::{
    GroupId,
    contract::{Read, Values},
};

use super::{LeaderlessGroups, copies::CopyRequirement, topology};
use crate::{
    api::{Fatal, Request, space_level::SpaceLevel},
    engine::EngineContext,
};

/// The key of the first read. Any key would do, since its value is ignored.
const PROBE_KEY: &[u8] = b"\0versions";

/// Lists that no replica has received yet, by the number of their request.
#[derive(Debug, Default)]
pub(super) struct MajorityLists {
    /// Lists that wait for a majority's version vectors.
    waiting: BTreeMap<u64, PendingList>,
    /// Lists whose causes are those vectors.
    ready: BTreeMap<u64, PendingList>,
}

#[derive(Debug)]
struct PendingList {
    group: GroupId,
    values: Values,
    ask: Ask,
    deadline_ms: u64,
}

impl MajorityLists {
    /// Takes the reply to a list's first read. Returns false for any other reply, and for a failure, which ends the list.
    pub fn take_versions(&mut self, id: u64, reply: Option<&Reply>) -> bool {
        let (Some(mut list), Some(Reply::Value { context, .. })) = (self.waiting.remove(&id), reply) else {
            return false;
        };
        if let Ask::List { after, .. } | Ask::Count { after, .. } = &mut list.ask {
            // The read has waited for the session's changes, so its context includes them.
            after.clone_from(context);
        }
        self.ready.insert(id, list);
        true
    }

    pub fn forget(&mut self, id: u64) {
        self.waiting.remove(&id);
        self.ready.remove(&id);
    }
}

impl LeaderlessGroups {
    /// Keeps a list that needs a majority, and returns its first read. Any other request is returned unchanged.
    pub(super) fn begin_list(
        &mut self,
        context: &EngineContext<'_>,
        group: GroupId,
        (id, deadline_ms): (u64, u64),
        request: &Request,
        ask: Ask,
    ) -> Ask {
        let (Ask::List { after, .. } | Ask::Count { after, .. }) = &ask else { return ask };
        let contract = context.directory.contract_of(request);
        let is_causal = request.options.read.unwrap_or(contract.read) == Read::Causal;
        let copies = CopyRequirement::new(context, request, topology::counts(context, group)).read();
        let Some(copies) = copies.filter(|copies| is_causal && *copies > 1) else { return ask };
        // A replica without room cannot catch up, and its clients need lists to find the keys to delete.
        let is_short = if self.serves(group) {
            context.room() < SpaceLevel::Everything
        } else {
            let mut peers = context.directory.holders(group).all().filter(|at| *at != context.config.node);
            peers.any(|peer| context.peer_room(peer) < SpaceLevel::Everything)
        };
        if is_short {
            return ask;
        }
        let read = Ask::Read { key: PROBE_KEY.to_vec(), copies, age_ms_max: None, after: after.clone() };
        let list = PendingList { group, values: contract.values, ask, deadline_ms };
        self.majority_lists.waiting.insert(id, list);
        read
    }

    /// Gives the lists whose first read has ended to their replicas.
    pub(super) fn continue_lists(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        while let Some((id, list)) = self.majority_lists.ready.pop_first() {
            self.ask_replica(context, (list.group, list.values), id, list.ask, list.deadline_ms)?;
        }
        Ok(())
    }
}
