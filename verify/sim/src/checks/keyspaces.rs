//! Catalog of keyspaces: the responses to clients, and the state of each node. A name has one group and one
//! contract forever, and a group has one name and is created once.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use node::{KeyspaceInfo, Node};
use types::{Contract, ErrorCode, GroupId, NodeId, Problem, contract::Placement};

use crate::{
    machine::host::Host,
    world::{
        failure::Violation,
        plan::{KEYSPACES, SECOND},
    },
};

/// A node may deny the existence of a keyspace younger than this. Its proof that it knew all keyspaces is up to a
/// second old, by a clock that may be slow.
const YOUNG_US: u64 = 2 * SECOND;

/// Checks the nodes' lists of keyspaces against each other and against the responses.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Group of each keyspace, as first seen on a node or in a response.
    groups: BTreeMap<String, GroupId>,
    /// Group of each of [`KEYSPACES`] that passed the check after a poll, and needs no further check.
    checked: [Option<GroupId>; KEYSPACES.len()],
    /// Time at which each keyspace was first seen on a node, in virtual microseconds.
    since_us: BTreeMap<&'static str, u64>,
    /// Each keyspace as it was acknowledged to a client.
    acknowledged: BTreeMap<String, KeyspaceInfo>,
    /// Names of keyspaces whose creation was acknowledged as new.
    created: BTreeSet<String>,
    /// The numbers of replicas that an operator has requested for each keyspace.
    pub placed: BTreeSet<(String, u32)>,
}

impl Catalog {
    /// Records the groups that a node runs after a poll.
    pub fn after_poll(&mut self, now_us: u64, node: NodeId, state: &Node) -> Result<(), Violation> {
        for (at, name) in KEYSPACES.into_iter().enumerate() {
            if let Some(group) =
                state.known_keyspace_group(name).filter(|group| self.checked[at] != Some(*group))
            {
                self.see(&format_args!("node {node}"), name, group)?;
                self.checked[at] = Some(group);
                self.since_us.entry(name).or_insert(now_us);
            }
        }
        Ok(())
    }

    /// Returns the group of a keyspace's first shard, if any node has it.
    pub fn group(&self, name: &str) -> Option<GroupId> {
        self.groups.get(name).copied()
    }

    /// Checks a rejected request: no node may deny the existence of a keyspace that existed before the request was
    /// sent. `waited_us` is the longest time that the request can have waited.
    pub fn check_denied(
        &self,
        now_us: u64,
        name: &str,
        waited_us: u64,
        problem: &Problem,
    ) -> Result<(), Violation> {
        let known = self.since_us.get(name).filter(|_| problem.code == ErrorCode::KeyspaceNotFound);
        match known {
            Some(since_us) if since_us + waited_us + YOUNG_US < now_us => {
                let message = format!("{name:?} has existed since {since_us} us, and is denied: {problem}");
                Err(broken("existing_keyspaces_are_found", message))
            }
            _ => Ok(()),
        }
    }

    /// Checks a response that a keyspace exists, and whether this request created it.
    pub fn on_created(&mut self, keyspace: &KeyspaceInfo, created: bool) -> Result<(), Violation> {
        self.see(&"an answer", &keyspace.name, keyspace.group)?;
        if created && !self.created.insert(keyspace.name.clone()) {
            return Err(broken("keyspaces_are_created_once", format!("{:?} was, twice", keyspace.name)));
        }
        let known = self.acknowledged.entry(keyspace.name.clone()).or_insert_with(|| keyspace.clone());
        if !is_same(&self.placed, known, keyspace) {
            return Err(broken("contracts_stay", format!("{keyspace:?} was acknowledged as {known:?}")));
        }
        Ok(())
    }

    /// Checks the nodes after all faults are healed: every node must know the same keyspaces, including all
    /// acknowledged ones.
    pub fn check_healed(&self, hosts: &[Host]) -> Result<(), Violation> {
        let mut first: Option<Vec<KeyspaceInfo>> = None;
        for host in hosts {
            let Some(process) = &host.process else { continue };
            let found = process.node.known_keyspaces();
            let found = found.map_err(|error| broken("contracts_are_understood", error.to_string()))?;
            for keyspace in self.acknowledged.values() {
                let runs = process.node.keyspace_group(&keyspace.name).ok() == Some(keyspace.group);
                if !found.iter().any(|found| is_same(&self.placed, found, keyspace)) || !runs {
                    let message =
                        format!("node {} lacks {keyspace:?}, which was acknowledged: {found:?}", host.id);
                    return Err(broken("acknowledged_keyspaces_exist", message));
                }
            }
            let first = first.get_or_insert_with(|| found.clone());
            if *first != found {
                let message = format!("node {} has {found:?}, another {first:?}", host.id);
                return Err(broken("nodes_know_the_same_keyspaces", message));
            }
        }
        Ok(())
    }

    fn see(&mut self, who: &dyn fmt::Display, name: &str, group: GroupId) -> Result<(), Violation> {
        let known = match self.groups.get(name) {
            Some(known) => *known,
            None => *self.groups.entry(name.to_string()).or_insert(group),
        };
        let other = self.groups.iter().find(|(other, of)| **of == group && other.as_str() != name);
        if known == group && other.is_none() {
            return Ok(());
        }
        let message = format!("{who} has {name:?} in group {group}, elsewhere it is {known}; {other:?}");
        Err(broken("a_keyspace_is_one_group", message))
    }
}

/// Returns a keyspace's contract without the number of replicas, unless that number is fixed.
pub fn recorded_contract(keyspace: &KeyspaceInfo) -> Contract {
    Contract { replicas: keyspace.fixed_replicas, ..keyspace.contract }
}

/// Whether two descriptions differ at most by the cluster's size at their time, and by a requested placement.
fn is_same(placed: &BTreeSet<(String, u32)>, one: &KeyspaceInfo, other: &KeyspaceInfo) -> bool {
    let recorded =
        |keyspace: &KeyspaceInfo| KeyspaceInfo { contract: recorded_contract(keyspace), ..keyspace.clone() };
    let (older, newer) = if one.version < other.version { (one, other) } else { (other, one) };
    let (mut expected, replicas) = (older.clone(), newer.fixed_replicas);
    if older.version < newer.version
        && replicas.is_some_and(|count| placed.contains(&(newer.name.clone(), count)))
    {
        (expected.version, expected.fixed_replicas) = (newer.version, replicas);
        expected.contract.placement = Placement::Balanced;
    }
    recorded(&expected) == recorded(newer)
}

fn broken(invariant: &'static str, message: String) -> Violation {
    Violation::safety(invariant, message)
}
