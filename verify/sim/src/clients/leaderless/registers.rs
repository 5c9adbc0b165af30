//! Registers of a leaderless keyspace that many clients set through any node, without reading them first.
//!
//! Guarantee G-SUPERSEDED, checked from outside: every acknowledged assignment is read at each node in the end, or
//! was replaced by a write whose node had seen it, or is on that node's list of superseded writes.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Expect, Query};
use node::Op;
use types::{NodeId, clock::VersionVector};

use crate::world::{World, failure::Violation};

/// Name of the keyspace.
pub const NAME: &str = "latest";
/// Number of keys in the keyspace.
pub const KEYS: u64 = 4;

/// An acknowledged assignment. `token` is the number of its request; requests are numbered in the order in which
/// they are made.
#[derive(Clone, Debug)]
struct Assignment {
    token: u64,
    key: u64,
    /// The changes that the node had seen at the assignment, including the assignment itself.
    seen: VersionVector,
}

/// The assignments of all registers, and the values read at the end.
#[derive(Debug, Default)]
pub struct Registers {
    assigned: Vec<Assignment>,
    /// Keys of assignments with an unknown outcome, each with the last request made before the assignment was
    /// certainly over.
    open: Vec<(u64, u64)>,
    /// The value of each register on each node at the end.
    shown: BTreeMap<(NodeId, u64), Option<String>>,
}

/// Returns the value that a request assigns. No other request assigns the same value.
fn value_of(token: u64) -> String {
    format!("v{token}")
}

fn name(key: u64) -> Vec<u8> {
    format!("r{key}").into_bytes()
}

/// Returns the operation that sets a register, or reads it if `set_by` is `None`.
pub fn op(key: u64, set_by: Option<u64>) -> Op {
    match set_by {
        Some(token) => Op::Command(Command::Put {
            key: name(key),
            value: value_of(token).into_bytes(),
            expect: Expect::Anything,
            lease: None,
        }),
        None => Op::Query(Query::Get { key: name(key) }),
    }
}

impl Registers {
    /// Records an acknowledged assignment. Earlier reads of the register say nothing about it, so they are
    /// forgotten.
    pub fn set(&mut self, token: u64, key: u64, seen: VersionVector) {
        self.shown.retain(|(_, shown), _| *shown != key);
        self.assigned.push(Assignment { token, key, seen });
    }

    /// Records an assignment with an unknown outcome. It cannot take effect after the request `until`.
    pub fn lost(&mut self, key: u64, until: u64) {
        self.open.push((key, until));
    }

    /// Records the value that a node returns at the end.
    pub fn shown(&mut self, node: NodeId, key: u64, value: Option<Vec<u8>>) {
        let value = value.map(|value| String::from_utf8_lossy(&value).into_owned());
        self.shown.insert((node, key), value);
    }

    /// Whether a node returns the assigned value, or another assignment has replaced it correctly.
    fn is_read_or_replaced(&self, own: &Assignment, node: NodeId) -> bool {
        let value = value_of(own.token);
        let read = self.shown.get(&(node, own.key)).is_none_or(|shown| shown.as_ref() == Some(&value));
        let replaces = |other: &Assignment| {
            other.key == own.key
                && other.token != own.token
                && own.seen.dots().all(|dot| other.seen.contains(dot))
        };
        read || self.assigned.iter().any(replaces)
            || self.open.iter().any(|(key, until)| *key == own.key && *until >= own.token)
    }
}

impl World {
    /// Checks at the end of the run that each node returns or lists every assignment, unless a later assignment
    /// replaced it.
    pub(crate) fn check_assigned(&mut self) -> Result<(), Violation> {
        let (mut superseded, mut checked) = (0, 0);
        for host in &mut self.hosts {
            let Some(process) = &mut host.process else { continue };
            let group = process.node.known_keyspace_group(NAME);
            // A former holder passes the request for its list on.
            if !group.and_then(|group| process.node.leaderless_replica(group)).is_some_and(|own| own.serves())
            {
                continue;
            }
            let (mut listed, mut after) = (BTreeSet::new(), Vec::new());
            loop {
                let page = process.node.known_superseded(NAME, &after);
                let Ok(Ok(page)) = page else { break };
                listed.extend(page.writes.into_iter().map(|own| (own.write.key, own.write.value)));
                match page.next {
                    Some(next) => after = next,
                    None => break,
                }
            }
            let registers = &self.leaderless_clients.registers;
            for own in &registers.assigned {
                checked += 1;
                if registers.is_read_or_replaced(own, host.id) {
                    continue;
                }
                superseded += 1;
                if !listed.contains(&(name(own.key), value_of(own.token).into_bytes())) {
                    let message = format!("node {} neither shows nor lists {own:?}", host.id);
                    return Err(Violation::safety("superseded_writes_are_listed", message));
                }
            }
        }
        self.counts.add("assignments_judged", checked);
        // Each of these assignments would be lost without the list.
        self.counts.add("assignments_found_on_the_list", superseded);
        Ok(())
    }
}
