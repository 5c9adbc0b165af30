//! Groups that move to a [lane](crate::lanes) for one poll, as an engine of their own.

use std::collections::BTreeMap;

use types::{GroupId, Now};

use crate::{
    api::Fatal,
    engine::EngineContext,
    raft::{group::Group, groups::RaftGroups},
};

impl Group {
    /// Estimates the commands and entries that the next turn handles. Messages may commit the whole log.
    pub(crate) fn work(&self, has_messages: bool) -> usize {
        let last = if has_messages { self.raft.last_index() } else { self.raft.commit_index() };
        self.proposals.queued()
            + self.programs.queued()
            + last.saturating_sub(self.raft.applied_index()) as usize
    }

    /// Whether a lane can run the group. Other parts of the node read the meta group, and a snapshot or a repair of
    /// blocks needs the whole store. While the leader is down, requests wait in the node, and a lane's newer requests
    /// must not overtake them when the leader returns.
    pub(crate) fn may_be_lent(&self) -> bool {
        self.id() != GroupId::META
            && self.snapshot.is_idle()
            && !self.streams.is_repairing()
            && !self.is_leader_down()
    }
}

impl RaftGroups {
    /// Takes these groups of a lane out, with the lane's requests, until [`RaftGroups::take_back`].
    pub fn lend(&mut self, now: Now, lane: usize, ids: &[GroupId]) -> RaftGroups {
        let answers = self.read_index_answers.extract_if(.., |answer| ids.contains(&answer.group()));
        let mut lent = RaftGroups {
            lost: self.lost.lend(),
            read_index_answers: answers.collect(),
            postponed_snapshots: Some(Vec::new()),
            key_use: self.key_use,
            runtime: self.runtime.lend(lane),
            ..RaftGroups::new(now, BTreeMap::new())
        };
        self.requests.swap_lane(lane, &mut lent.requests);
        ids.iter().filter_map(|id| self.groups.take(*id)).for_each(|group| lent.groups.insert(group));
        lent
    }

    /// Ends a loan, and starts the snapshots that the lane has postponed.
    pub fn take_back(
        &mut self,
        context: &mut EngineContext<'_>,
        lane: usize,
        mut lent: RaftGroups,
    ) -> Result<(), Fatal> {
        self.requests.swap_lane(lane, &mut lent.requests);
        lent.ids()
            .into_iter()
            .filter_map(|id| lent.groups.take(id))
            .for_each(|group| self.groups.insert(group));
        self.read_index_answers.append(&mut lent.read_index_answers);
        self.applied_bytes += lent.applied_bytes;
        self.key_use = self.key_use.max(lent.key_use);
        self.runtime.take_back(lent.runtime);
        self.forks.append(lent.forks);

        for (id, to, announce) in lent.postponed_snapshots.into_iter().flatten() {
            types::mark!("snapshot_asked_on_lane");
            let group = self.groups.get_mut(id).expect("the group has just returned");
            self.sending.begin(context, &mut group.replica, to, announce, &mut self.catch_ups)?;
        }
        Ok(())
    }

    /// Sum of all groups' applied indexes.
    pub fn applied_entries(&self) -> u64 {
        self.groups.values().map(|group| group.raft.applied_index()).fold(0, u64::wrapping_add)
    }
}
