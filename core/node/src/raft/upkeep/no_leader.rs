//! Keyspaces that have no leader, as far as this node knows.
//!
//! Guarantee G-PROMPT, for clients that send one request and then wait for events. A replica without a leader receives
//! no changes, which looks like a keyspace in which nothing changes. Clients that wait at this node are therefore
//! notified once a keyspace has had no leader for `no_quorum_after_ms`: three election timeouts by default, after which
//! requests are refused too.

use types::{GroupId, Now};

use crate::raft::{group::Group, groups::RaftGroups};

impl RaftGroups {
    /// Time for which this node has known no leader of a group; `None` if it knows one.
    pub fn no_leader_ms(&self, now: Now, group: GroupId) -> Option<u64> {
        self.groups.get(group).and_then(|group| group.no_leader_ms(now))
    }

    /// Groups that have had no leader for `limit_ms`. Such a group is never idle.
    pub fn groups_without_leader(&self, now: Now, limit_ms: u64) -> impl Iterator<Item = &Group> {
        self.groups.active().filter(move |group| group.no_leader_ms(now).is_some_and(|ms| ms >= limit_ms))
    }

    /// Commands that this node proposed in groups that have had no leader for `limit_ms`, with the groups' names. Their
    /// outcome is unknown.
    pub fn give_up_proposed(&mut self, now: Now, limit_ms: u64) -> Vec<(GroupId, String, Vec<u64>)> {
        let lost: Vec<GroupId> = self.groups_without_leader(now, limit_ms).map(|group| group.id()).collect();
        let given_up = lost.into_iter().map(|id| {
            let group = self.groups.get_mut(id).expect("it was just listed");
            let proposed = group.proposals.give_up().collect();
            (group.id(), group.name().to_owned(), proposed)
        });
        given_up.collect()
    }
}
