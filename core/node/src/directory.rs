//! The keyspaces that this node knows, as its replica of the meta group has them.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Expect};
use storage::{ReadRows, Store};
use types::{
    Contract, GroupId, Guarantee, SessionToken,
    contract::{Read, Replication},
};

use crate::api::{Op, Request, locks::needs_leader};

/// Name under which the meta group appears in status; no keyspace may have it.
pub const META_NAME: &str = "meta";

/// Prefix of the keys under which the meta group records keyspaces.
pub(crate) const KEYSPACES: &[u8] = b"keyspaces/";

/// Number of groups up to which a session token is left as it is, which saves the lookups for usual tokens.
const SHORT_SESSION_GROUPS_MAX: usize = 32;

/// A keyspace that runs on this node.
#[derive(Clone, Debug)]
pub(crate) struct Keyspace {
    /// Group of the first shard.
    pub group: GroupId,
    /// Version of the contract.
    pub version: u64,
    /// Contract, with everything spelled out.
    pub contract: Contract,
    /// Revisions are above this one.
    pub revisions_from: u64,
}

impl Keyspace {
    /// The groups of its shards, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let first = self.group;
        (0..self.contract.shards).map(move |shard| first.shard(shard))
    }
}

/// All known keyspaces, by name.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    keyspaces: BTreeMap<String, Keyspace>,
    /// The groups of all these keyspaces.
    groups: BTreeSet<GroupId>,
    /// Revision of the meta group up to which every created keyspace is either here or deleted.
    revision: u64,
}

impl Directory {
    pub fn get(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.get(name)
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Keyspace> {
        self.keyspaces.get_mut(name)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.keyspaces.contains_key(name)
    }

    pub fn insert(&mut self, name: String, keyspace: Keyspace) {
        self.groups.extend(keyspace.groups());
        self.keyspaces.insert(name, keyspace);
    }

    pub fn remove(&mut self, name: &str) -> Option<Keyspace> {
        let keyspace = self.keyspaces.remove(name)?;
        for group in keyspace.groups() {
            self.groups.remove(&group);
        }
        Some(keyspace)
    }

    /// Records that the directory has the keyspaces of this revision of the meta group.
    pub fn set_revision(&mut self, revision: u64) {
        self.revision = revision;
    }

    /// Removes the groups of deleted keyspaces from a long token. Frontiers collect such groups forever, and neither
    /// peers nor clients accept a token with more groups than a cluster can have. Returns whether unknown
    /// groups had to be removed too.
    pub fn shorten(&self, session: &mut SessionToken) -> bool {
        if session.groups() <= SHORT_SESSION_GROUPS_MAX {
            return false;
        }
        session.retain(|group| self.groups.contains(&group) || group.create_revision() > self.revision);
        // A client has forged the groups, or this node's list of keyspaces is far behind.
        let is_too_long = session.validate().is_err();
        if is_too_long {
            session.retain(|group| self.groups.contains(&group));
        }
        is_too_long
    }

    /// Every keyspace with its name, in the order of names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Keyspace)> {
        self.keyspaces.iter().map(|(name, keyspace)| (name.as_str(), keyspace))
    }

    pub fn values(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.values()
    }

    pub fn len(&self) -> usize {
        self.keyspaces.len()
    }

    /// The keyspace of a group.
    pub fn of_group(&self, group: GroupId) -> Option<&Keyspace> {
        self.values().find(|keyspace| keyspace.groups().any(|own| own == group))
    }

    /// Whether a group belongs to a deleted keyspace, according to the meta group's state in `store`.
    pub fn is_deleted(&self, store: &Store, group: GroupId) -> bool {
        group != GroupId::META
            && !self.groups.contains(&group)
            && group.create_revision() <= store.state(GroupId::META).revision
    }

    /// Keyspace, number and group of each shard with this kind of replication.
    pub fn shards_with(&self, replication: Replication) -> impl Iterator<Item = (&str, u32, GroupId)> {
        let keyspaces = self.iter().filter(move |(_, own)| own.contract.replication == replication);
        keyspaces
            .flat_map(|(name, own)| (0..).zip(own.groups()).map(move |(shard, group)| (name, shard, group)))
    }

    /// The contract of a request's keyspace; the default one if the keyspace is not known.
    pub fn contract_of(&self, request: &Request) -> Contract {
        self.get(&request.keyspace).map(|keyspace| keyspace.contract).unwrap_or_default()
    }

    /// Whether every replica of a keyspace takes writes.
    pub fn is_leaderless(&self, name: &str) -> bool {
        self.get(name).is_some_and(|keyspace| keyspace.contract.replication == Replication::Leaderless)
    }

    /// The level that a read requests, or else the default of its keyspace's contract.
    pub fn read_level(&self, request: &Request) -> Read {
        if matches!(&request.op, Op::Query(query) if needs_leader(query)) {
            return Read::Strong;
        }
        let of_contract = self.get(&request.keyspace).map_or(Read::Strong, |keyspace| keyspace.contract.read);
        request.options.read.unwrap_or(of_contract)
    }

    /// The guarantee requested by a request to a Raft group or a Paxos keyspace.
    pub fn requested(&self, request: &Request) -> Guarantee {
        match request.op {
            Op::Query(_) => self.read_level(request).guarantee(),
            _ => Guarantee::Linearizable,
        }
    }
}

/// Whether a change to the meta group creates a keyspace.
pub(crate) fn creates_keyspace(command: &Command) -> bool {
    matches!(command, Command::Put { key, expect: Expect::Absent, .. } if key.starts_with(KEYSPACES))
}
