//! Positions of scans. A client receives a cursor as a number and may use it on any connection to this node. So the
//! node stores the key behind each of the newest cursors.

use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{SystemTime, UNIX_EPOCH},
};

use types::NodeId;

/// Maximum number of cursors; older ones are forgotten. Each has a key of at most 4 KiB.
const CURSORS_MAX: usize = 4_096;
/// Distance between consecutive cursors of a node. Some clients support only 53 bits.
const NODES: u64 = 64;

/// The cursors of a node.
#[derive(Debug)]
pub(super) struct Cursors(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    next: u64,
    /// Ordered by number: the number, the keyspace, and the key to continue with.
    known: VecDeque<(u64, String, Vec<u8>)>,
}

impl Cursors {
    /// Cursors of a node. Their numbers differ from those of other nodes, and from those before the node's restart.
    pub(super) fn new(node: NodeId) -> Cursors {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let next = (now.as_secs() << 16) * NODES + node.0 % NODES;
        Cursors(Mutex::new(Inner { next, known: VecDeque::new() }))
    }

    /// Creates a cursor for a position.
    pub(super) fn begin(&self, keyspace: &str, next_key: Vec<u8>) -> u64 {
        let mut inner = self.lock();
        if inner.known.len() == CURSORS_MAX {
            inner.known.pop_front();
        }
        let cursor = inner.next;
        inner.next += NODES;
        inner.known.push_back((cursor, keyspace.to_owned(), next_key));
        cursor
    }

    /// The position of a cursor; `None` if the cursor is of another node or keyspace, or was forgotten.
    pub(super) fn find(&self, keyspace: &str, cursor: u64) -> Option<Vec<u8>> {
        let inner = self.lock();
        let at = inner.known.binary_search_by_key(&cursor, |(known, ..)| *known).ok()?;
        let (_, of, next_key) = &inner.known[at];
        (of == keyspace).then(|| next_key.clone())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().expect("nothing panics while it is held")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_cursors_are_known_here_alone() {
        let (cursors, other) = (Cursors::new(NodeId(0)), Cursors::new(NodeId(1)));
        let first = cursors.begin("a", b"k".to_vec());
        assert!(first < 1 << 53);
        assert_eq!(cursors.find("a", first), Some(b"k".to_vec()));
        assert_eq!(cursors.find("b", first), None);
        let others = other.begin("a", b"x".to_vec());
        assert_eq!(cursors.find("a", others), None);
        let newer: Vec<u64> = (0..CURSORS_MAX).map(|_| cursors.begin("a", vec![])).collect();
        assert_eq!(cursors.find("a", first), None);
        assert!(newer.iter().all(|cursor| cursors.find("a", *cursor).is_some()));
    }
}
