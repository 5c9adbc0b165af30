//! The faults of a plan, parsed from the command line's syntax.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use types::{NodeId, topology::Conditions};

/// Largest delay of a slow node, in milliseconds. A slower node should count as lost.
pub const SLOW_MS_MAX: u64 = 60_000;

/// Faults that begin at the same moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Faults {
    /// Nodes that are down. Their disks are intact.
    pub lost: BTreeSet<NodeId>,
    /// Nodes that are down permanently, with their disks lost.
    pub destroyed: BTreeSet<NodeId>,
    /// Pairs of nodes that cannot communicate, the lower number first.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Slow nodes, with the additional delay of their responses to other nodes, in milliseconds.
    pub slow: BTreeMap<NodeId, u64>,
    /// Nodes whose disks have no room for puts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub full: BTreeSet<NodeId>,
}

/// Error for invalid faults. Nothing was predicted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FaultError {
    /// Description of the problem.
    pub message: String,
    /// The valid syntax.
    pub next_step: String,
}

impl FaultError {
    pub(super) fn new(message: impl Into<String>, next_step: impl Into<String>) -> FaultError {
        FaultError { message: message.into(), next_step: next_step.into() }
    }
}

/// Parses a node's number, with or without an `n` before it.
fn node(text: &str) -> Result<NodeId, FaultError> {
    let digits = text.trim();
    let digits = digits.strip_prefix('n').unwrap_or(digits);
    let plain = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = if plain { digits.parse().ok() } else { None };
    number.map(NodeId).ok_or_else(|| {
        FaultError::new(format!("{text:?} is not a node"), "name nodes by their numbers, as in 2 or n2")
    })
}

fn nodes(text: &str) -> Result<Vec<NodeId>, FaultError> {
    text.split(',').map(node).collect()
}

impl Faults {
    /// Parses lost nodes: `2` or `1,2`.
    ///
    /// # Errors
    /// If the text names no nodes.
    pub fn lose(&mut self, text: &str) -> Result<(), FaultError> {
        self.lost.extend(nodes(text)?);
        Ok(())
    }

    /// Parses nodes that are lost with their disks: `2` or `1,2`.
    ///
    /// # Errors
    /// If the text names no nodes.
    pub fn destroy(&mut self, text: &str) -> Result<(), FaultError> {
        self.destroyed.extend(nodes(text)?);
        Ok(())
    }

    /// Parses nodes whose disks are full: `2` or `1,2`.
    ///
    /// # Errors
    /// If the text names no nodes.
    pub fn fill(&mut self, text: &str) -> Result<(), FaultError> {
        self.full.extend(nodes(text)?);
        Ok(())
    }

    /// The conditions of these nodes under the faults.
    pub fn conditions(&self, nodes: impl IntoIterator<Item = NodeId>) -> Conditions {
        let reachable = nodes.into_iter().filter(|node| !self.is_down(*node)).collect();
        Conditions { reachable, cut: self.cut.clone(), full: self.full.clone(), ..Conditions::default() }
    }

    /// Parses a partition: `0,1/2`. Nodes on no side keep all their links.
    ///
    /// # Errors
    /// If there are fewer than two sides, or a node is on two.
    pub fn split(&mut self, text: &str) -> Result<(), FaultError> {
        let sides = text.split('/').map(nodes).collect::<Result<Vec<_>, _>>()?;
        let example = "separate the sides with a slash, as in 0,1/2";
        if sides.len() < 2 {
            return Err(FaultError::new(format!("{text:?} has only one side"), example));
        }
        let mut known = BTreeSet::new();
        if let Some(twice) = sides.iter().flatten().find(|node| !known.insert(**node)) {
            return Err(FaultError::new(format!("node {twice} is named twice in {text:?}"), example));
        }
        for (at, side) in sides.iter().enumerate() {
            let others = sides[at + 1..].iter().flatten();
            let pairs = others.flat_map(|other| side.iter().map(move |own| pair(*own, *other)));
            self.cut.extend(pairs);
        }
        Ok(())
    }

    /// Parses a slow node: `2=200ms` or `2=1s`.
    ///
    /// # Errors
    /// If the text is not a node and a time within [`SLOW_MS_MAX`].
    pub fn slow_down(&mut self, text: &str) -> Result<(), FaultError> {
        let example = "give a node and its delay, as in 2=200ms; the delay is at most 1 minute, and a slower node counts as lost";
        let wrong = || FaultError::new(format!("{text:?} is not a slow node"), example);
        let (name, time) = text.split_once('=').ok_or_else(wrong)?;
        let name = node(name)?;
        let (digits, unit_ms) = match (time.strip_suffix("ms"), time.strip_suffix('s')) {
            (Some(digits), _) => (digits, 1),
            (None, Some(digits)) => (digits, 1_000),
            (None, None) => return Err(wrong()),
        };
        let ms = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(unit_ms));
        let ms = ms.filter(|ms| (1..=SLOW_MS_MAX).contains(ms)).ok_or_else(wrong)?;
        match self.slow.insert(name, ms) {
            Some(before) if before != ms => Err(FaultError::new(
                format!("node {name} has two delays, {before} ms and {ms} ms"),
                "give one delay for each node",
            )),
            _ => Ok(()),
        }
    }

    /// Whether a node is down.
    pub fn is_down(&self, node: NodeId) -> bool {
        self.lost.contains(&node) || self.destroyed.contains(&node)
    }

    /// Whether two nodes run, and can communicate.
    pub(crate) fn links(&self, one: NodeId, other: NodeId) -> bool {
        !self.is_down(one) && !self.is_down(other) && (one == other || !self.cut.contains(&pair(one, other)))
    }

    /// The faults that concern only these nodes.
    pub fn among(mut self, nodes: &BTreeSet<NodeId>) -> Faults {
        self.lost.retain(|node| nodes.contains(node));
        self.destroyed.retain(|node| nodes.contains(node));
        self.cut.retain(|(one, other)| nodes.contains(one) && nodes.contains(other));
        self.full.retain(|node| nodes.contains(node));
        self.slow.retain(|node, _| nodes.contains(node));
        self
    }

    /// Checks that these faults are possible for these nodes.
    ///
    /// # Errors
    /// If a node is not one of them, if no node remains, or if a node that is down is also slow.
    pub fn check(&self, nodes: &BTreeSet<NodeId>) -> Result<(), FaultError> {
        let cut = self.cut.iter().flat_map(|(one, other)| [one, other]);
        let named =
            self.lost.iter().chain(&self.destroyed).chain(&self.full).chain(cut).chain(self.slow.keys());
        if let Some(unknown) = named.into_iter().find(|node| !nodes.contains(node)) {
            let known = super::words::list(nodes.iter());
            return Err(FaultError::new(
                format!("node {unknown} does not exist"),
                format!("the nodes are {known}"),
            ));
        }
        if let Some(node) = self.slow.keys().find(|node| self.is_down(**node)) {
            return Err(FaultError::new(
                format!("node {node} is lost and slow"),
                "a lost node does not respond: give only one of the two faults",
            ));
        }
        if nodes.iter().all(|node| self.is_down(*node)) {
            return Err(FaultError::new(
                "every node is lost: nothing is served until a majority is back",
                "leave at least one node running",
            ));
        }
        Ok(())
    }
}

/// A pair of nodes, the lower number first.
pub(super) fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}
