//! The digest tree of a replica's values. A leaf has the sum of the fingerprints of a group of keys, and an inner node
//! has the sum of its sixteen children. Two replicas find their differences by comparing from the root, with traffic in
//! proportion to the differences. A change of one value updates the five sums above it, and reads no other value.

use std::collections::BTreeMap;

use crate::rows::leaf_of;

/// Number of children of an inner node.
pub(crate) const CHILDREN: usize = 16;
/// Depth of the leaves. There are 16^4 leaves, so a million keys give about 15 keys per leaf.
const LEAF_DEPTH: u8 = 4;

/// Position of a node in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Node {
    depth: u8,
    index: u16,
}

impl Node {
    /// The root, which covers all keys.
    pub const ROOT: Node = Node { depth: 0, index: 0 };

    pub fn child(self, number: usize) -> Node {
        Node { depth: self.depth + 1, index: self.index * CHILDREN as u16 + number as u16 }
    }

    /// Number of the leaf; `None` for an inner node.
    pub fn leaf(self) -> Option<u16> {
        (self.depth == LEAF_DEPTH).then_some(self.index)
    }

    /// Encodes the node as its index within its depth, with one higher bit set that marks the depth.
    pub fn to_number(self) -> u64 {
        (1 << (4 * self.depth)) | u64::from(self.index)
    }

    /// Decodes the number of an inner node; `None` for any other number.
    pub fn from_number(number: u64) -> Option<Node> {
        (0..LEAF_DEPTH).find_map(|depth| {
            let index = number.checked_sub(1 << (4 * depth))?;
            (index < 1 << (4 * depth)).then_some(Node { depth, index: index as u16 })
        })
    }
}

/// Sums over the fingerprints of all keys. Empty nodes take no memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tree {
    sums: BTreeMap<Node, u64>,
    hash: u128,
    keys: u64,
}

impl Tree {
    /// Adds the fingerprint of a key with its value.
    pub fn add(&mut self, key: &[u8], print: u128) {
        self.hash = self.hash.wrapping_add(print);
        self.keys += 1;
        self.change(key, |sum| sum.wrapping_add(print as u64));
    }

    /// Removes a fingerprint that was added.
    pub fn subtract(&mut self, key: &[u8], print: u128) {
        self.hash = self.hash.wrapping_sub(print);
        self.keys -= 1;
        self.change(key, |sum| sum.wrapping_sub(print as u64));
    }

    fn change(&mut self, key: &[u8], change: impl Fn(u64) -> u64) {
        let leaf = leaf_of(key);
        for depth in 0..=LEAF_DEPTH {
            let index = u32::from(leaf) >> (4 * (LEAF_DEPTH - depth));
            let node = Node { depth, index: index as u16 };
            let sum = self.sums.entry(node).or_default();
            *sum = change(*sum);
            if *sum == 0 {
                self.sums.remove(&node);
            }
        }
    }

    /// The sums of a node's children.
    pub fn children(&self, of: Node) -> [u64; CHILDREN] {
        std::array::from_fn(|number| self.sums.get(&of.child(number)).copied().unwrap_or(0))
    }

    /// Hash of all keys and values.
    pub fn hash(&self) -> u128 {
        self.hash
    }

    /// Keys that have a value.
    pub fn keys(&self) -> u64 {
        self.keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_its_number() {
        let mut nodes = vec![Node::ROOT];
        for depth in 0..3 {
            let children = nodes.iter().flat_map(|node| (0..CHILDREN).map(|number| node.child(number)));
            nodes = children.collect();
            assert!(nodes.iter().all(|node| node.depth == depth + 1 && node.leaf().is_none()));
            assert!(nodes.iter().all(|node| Node::from_number(node.to_number()) == Some(*node)));
        }
        assert_eq!(nodes[4095].child(15).leaf(), Some(u16::MAX));
        assert_eq!(Node::from_number(Node::ROOT.to_number()), Some(Node::ROOT));
        let leaf = nodes[4095].child(15).to_number();
        assert!(
            [0, 2, 15, 32, 255, 512, 65_536, leaf, u64::MAX]
                .iter()
                .all(|bad| Node::from_number(*bad).is_none())
        );
    }

    #[test]
    fn removed_keys_leave_no_trace() {
        let mut tree = Tree::default();
        let prints: Vec<(Vec<u8>, u128)> =
            (0..500_u128).map(|n| (n.to_be_bytes().to_vec(), (n << 60) | (7 * n + 1))).collect();
        prints.iter().for_each(|(key, print)| tree.add(key, *print));
        assert_eq!((tree.keys(), tree.hash()), (500, prints.iter().map(|(_, print)| *print).sum()));
        let top: u64 = tree.children(Node::ROOT).iter().fold(0, |sum, child| sum.wrapping_add(*child));
        assert_eq!(top, tree.hash() as u64);
        prints.iter().rev().for_each(|(key, print)| tree.subtract(key, *print));
        assert_eq!(tree, Tree::default());
    }
}
