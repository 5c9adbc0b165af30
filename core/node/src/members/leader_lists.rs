//! The Raft groups that each node leads, as its heartbeats list them (`core/node/src/raft/README.md`).
//!
//! Every heartbeat has the hash of its sender's list, and so confirms all of the sender's leaderships at once. The list
//! itself is repeated until the receiver returns the hash. Silences are counted in ticks, like Raft's timeouts, so a
//! pause of this node is no peer's silence.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem::take,
};

use bytes::Bytes;
use types::{GroupId, NodeId, Now, Timing};
use wire::{
    leaders::{self, LeaderList, LedGroup},
    message::NodeHeartbeat,
};

/// Another node that lists a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedLeader {
    pub node: NodeId,
    pub term: u64,
    /// A lower bound of its commit index, which is about a second old at most.
    pub commit_index: u64,
}

/// The arrival of a heartbeat that confirmed a list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    pub at: Now,
    /// Ticks of this node since then.
    pub age_ticks: u64,
}

/// A time in which this node and a peer hear each other without a break.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    /// Differs from that of each earlier contact with the peer.
    pub number: u64,
    /// Ticks since the peer's last heartbeat.
    pub silent_ticks: u64,
}

#[derive(Debug, Default)]
struct PeerList {
    /// The boot and the monotonic time in the peer's newest heartbeat.
    sent: (u64, u64),
    hash: u64,
    groups: Vec<LedGroup>,
    confirmed: Option<Confirmation>,
    /// The last confirmation before a leadership left the list.
    before_loss: Option<Confirmation>,
    /// The hash of this node's list that the peer has.
    known_hash: u64,
    /// Whether the last confirmation is recent.
    is_heard: bool,
    hears_this_node: bool,
    contact_number: u64,
}

#[derive(Debug)]
struct OwnList {
    groups: Vec<LedGroup>,
    encoded: Bytes,
    hash: u64,
}

/// The leader lists of this node and its peers.
#[derive(Debug)]
pub(crate) struct LeaderLists {
    election_ticks: u64,
    /// `None` until the cluster's version has leader lists.
    own: Option<OwnList>,
    peers: BTreeMap<NodeId, PeerList>,
    /// The items of all peers' lists: commit indexes by group, term and node.
    listed: BTreeMap<(GroupId, u64, NodeId), u64>,
    changed_groups: BTreeSet<GroupId>,
    changed_peers: BTreeSet<NodeId>,
}

fn find(list: &[LedGroup], group: GroupId) -> Option<&LedGroup> {
    list.binary_search_by_key(&group, |led| led.group).ok().map(|at| &list[at])
}

impl LeaderLists {
    pub(super) fn new(timing: &Timing) -> LeaderLists {
        LeaderLists {
            election_ticks: timing.election_ticks,
            own: None,
            peers: BTreeMap::new(),
            listed: BTreeMap::new(),
            changed_groups: BTreeSet::new(),
            changed_peers: BTreeSet::new(),
        }
    }

    /// The peer that lists a group with the highest term. A list ends with its node's connection, or after the longest
    /// election timeout without a heartbeat.
    pub fn leader(&self, group: GroupId) -> Option<ListedLeader> {
        let mut of_group = self.listed.range((group, 0, NodeId(0))..=(group, u64::MAX, NodeId(u64::MAX)));
        of_group.next_back().map(|(&(_, term, node), &commit_index)| ListedLeader {
            node,
            term,
            commit_index,
        })
    }

    /// An index that a group has committed, according to this node's list or a peer's list; 0 if it is not listed.
    pub fn commit_index(&self, group: GroupId) -> u64 {
        let own = self.own.as_ref().and_then(|own| find(&own.groups, group)).map(|led| led.commit_index);
        own.or_else(|| Some(self.leader(group)?.commit_index)).unwrap_or(0)
    }

    /// The last heartbeat of a peer that lists this leadership.
    pub fn confirmation(&self, peer: NodeId, group: GroupId, term: u64) -> Option<Confirmation> {
        self.peers.get(&peer)?.confirmed.filter(|_| self.listed.contains_key(&(group, term, peer)))
    }

    /// The last heartbeat that confirmed the leaderships which a peer has just lost.
    pub fn confirmation_before_loss(&self, peer: NodeId) -> Option<Confirmation> {
        self.peers.get(&peer)?.before_loss
    }

    /// Whether a peer has confirmed its list within half an election timeout.
    pub fn is_heard(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|list| list.is_heard)
    }

    /// The contact with a peer, while each of the two nodes hears the other.
    pub fn contact(&self, peer: NodeId) -> Option<Contact> {
        let list = self.peers.get(&peer).filter(|list| list.is_heard && list.hears_this_node)?;
        Some(Contact { number: list.contact_number, silent_ticks: list.confirmed?.age_ticks })
    }

    /// Whether this many ticks would end no contact, and drop no list.
    pub fn stay_unchanged_for(&self, ticks: u64) -> bool {
        let mut last = self.peers.values().filter_map(|peer| peer.confirmed);
        self.changed_peers.is_empty() && last.all(|last| last.age_ticks + ticks <= self.election_ticks / 2)
    }

    /// The groups in a peer's list.
    pub fn groups_of(&self, peer: NodeId) -> impl Iterator<Item = GroupId> {
        self.peers.get(&peer).into_iter().flat_map(|list| &list.groups).map(|led| led.group)
    }

    /// Whether this node sends a list.
    pub fn has_own(&self) -> bool {
        self.own.is_some()
    }

    /// Replaces this node's list. Returns whether a leadership has changed.
    pub(super) fn set_own(&mut self, groups: Vec<LedGroup>) -> bool {
        let key = |led: &LedGroup| (led.group, led.term);
        let is_same =
            self.own.as_ref().is_some_and(|own| own.groups.iter().map(key).eq(groups.iter().map(key)));
        let encoded = leaders::encode(&groups);
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = if groups.is_empty() { 0 } else { hasher.hash_one(&encoded) };
        self.own = Some(OwnList { groups, encoded, hash });
        !is_same
    }

    pub(super) fn for_heartbeat(&self, to: NodeId) -> Option<Box<LeaderList>> {
        let (own, peer) = (self.own.as_ref()?, self.peers.get(&to));
        Some(Box::new(LeaderList {
            hash: own.hash,
            groups: peer.is_none_or(|peer| peer.known_hash != own.hash).then(|| own.encoded.clone()),
            known_hash: peer.map_or(0, |peer| peer.hash),
            hears_receiver: self.is_heard(to),
        }))
    }

    pub(super) fn on_heartbeat(&mut self, now: Now, from: NodeId, heartbeat: &NodeHeartbeat) {
        let peer = self.peers.entry(from).or_default();
        let (boot, sent_ms) = peer.sent;
        types::planted!(if types::Planted::SleepsAfterLeaderRestart.is_planted()
            && boot != heartbeat.boot
            && !peer.groups.is_empty()
        {
            peer.confirmed = Some(Confirmation { at: now, age_ticks: 0 });
            return;
        });
        if boot == heartbeat.boot && heartbeat.mono_ms < sent_ms {
            return;
        }
        if boot != heartbeat.boot {
            self.drop_list(from);
        }
        let list = heartbeat.leaders.as_deref().cloned().unwrap_or_default();
        if self.peers[&from].hash != list.hash {
            let groups = if list.hash == 0 {
                Some(Vec::new())
            } else {
                list.groups.as_deref().and_then(leaders::decode)
            };
            if let Some(groups) = groups {
                self.replace(from, list.hash, groups);
            }
        }
        let peer = self.peers.entry(from).or_default();
        (peer.sent, peer.known_hash) = ((heartbeat.boot, heartbeat.mono_ms), list.known_hash);
        if peer.hash == list.hash {
            peer.confirmed = Some(Confirmation { at: now, age_ticks: 0 });
            self.set_contact(from, true, list.hears_receiver);
        }
    }

    pub(super) fn on_tick(&mut self) {
        let mut silent = Vec::new();
        for (node, peer) in &mut self.peers {
            peer.confirmed.iter_mut().chain(&mut peer.before_loss).for_each(|last| last.age_ticks += 1);
            let is_late = |last: &Confirmation| last.age_ticks > self.election_ticks / 2;
            silent.extend(peer.confirmed.filter(is_late).map(|last| (*node, last.age_ticks)));
        }
        for (node, age_ticks) in silent {
            self.set_contact(node, false, false);
            if age_ticks > 2 * self.election_ticks {
                self.drop_list(node);
            }
        }
    }

    /// Forgets the list of a peer that is silent, disconnected or restarted.
    pub(super) fn drop_list(&mut self, node: NodeId) {
        self.replace(node, 0, Vec::new());
        self.set_contact(node, false, false);
        self.peers.entry(node).and_modify(|peer| (peer.confirmed, peer.known_hash) = (None, 0));
    }

    /// Forgets a removed peer.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.drop_list(node);
        self.peers.remove(&node);
    }

    fn set_contact(&mut self, node: NodeId, is_heard: bool, hears_this_node: bool) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if (peer.is_heard, peer.hears_this_node) != (is_heard, hears_this_node) {
            (peer.is_heard, peer.hears_this_node) = (is_heard, hears_this_node);
            peer.contact_number += 1;
            self.changed_peers.insert(node);
        }
    }

    fn replace(&mut self, node: NodeId, hash: u64, groups: Vec<LedGroup>) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let is_lost = |old: &&LedGroup| find(&groups, old.group).is_none_or(|new| new.term != old.term);
        for lost in peer.groups.iter().filter(is_lost) {
            self.listed.remove(&(lost.group, lost.term, node));
            self.changed_groups.insert(lost.group);
            self.changed_peers.insert(node);
            peer.before_loss = peer.confirmed;
        }
        for led in &groups {
            if self.listed.insert((led.group, led.term, node), led.commit_index).is_none() {
                self.changed_groups.insert(led.group);
            }
        }
        (peer.hash, peer.groups) = (hash, groups);
    }

    pub fn has_changed_groups(&self) -> bool {
        !self.changed_groups.is_empty()
    }

    pub(super) fn take_changed_groups(&mut self) -> Vec<GroupId> {
        take(&mut self.changed_groups).into_iter().collect()
    }

    pub(super) fn take_changed_peers(&mut self) -> BTreeSet<NodeId> {
        take(&mut self.changed_peers)
    }
}
