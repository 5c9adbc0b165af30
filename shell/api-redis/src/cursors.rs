//! Positions of scans. A client receives a cursor as a number and may use it on any connection of its user to this
//! node. So the node stores the key behind each user's newest cursors.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
    time::{SystemTime, UNIX_EPOCH},
};

use types::NodeId;

/// Maximum number of cursors of a user; older ones are forgotten. Each has a key of at most 4 KiB.
const CURSORS_MAX: usize = 4_096;
/// The same limit for all users together. Beyond it, the user with the most cursors loses one.
const ALL_CURSORS_MAX: usize = 4 * CURSORS_MAX;
/// Distance between consecutive cursors of a node. Some clients support only 53 bits.
const NODES: u64 = 64;

/// The rest of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScanPosition {
    /// The remaining shards, of which the last is being read. `None` stands for all shards at once.
    pub(super) shards: Vec<Option<u32>>,
    pub(super) next_key: Vec<u8>,
}

/// The cursors of a node.
#[derive(Debug)]
pub(super) struct Cursors(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    next: u64,
    /// Number of all cursors.
    count: usize,
    by_user: BTreeMap<String, VecDeque<Cursor>>,
}

/// A position of a scan. A user's cursors are ordered by number.
#[derive(Debug)]
struct Cursor {
    number: u64,
    keyspace: String,
    position: ScanPosition,
}

impl Inner {
    fn forget_oldest(&mut self, user: &str) {
        let Some(cursors) = self.by_user.get_mut(user) else { return };
        cursors.pop_front();
        self.count -= 1;
        if cursors.is_empty() {
            self.by_user.remove(user);
        }
    }
}

impl Cursors {
    /// Cursors of a node. Their numbers differ from those of other nodes, and from those before the node's restart.
    pub(super) fn new(node: NodeId) -> Cursors {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let next = (now.as_secs() << 16) * NODES + node.0 % NODES;
        Cursors(Mutex::new(Inner { next, count: 0, by_user: BTreeMap::new() }))
    }

    /// Creates a cursor for a position.
    pub(super) fn begin(&self, user: &str, keyspace: &str, position: ScanPosition) -> u64 {
        let mut inner = self.lock();
        if inner.by_user.get(user).is_some_and(|cursors| cursors.len() == CURSORS_MAX) {
            inner.forget_oldest(user);
        } else if inner.count == ALL_CURSORS_MAX {
            let busiest = inner.by_user.iter().max_by_key(|(_, cursors)| cursors.len());
            let busiest = busiest.map(|(user, _)| user.clone()).unwrap_or_default();
            inner.forget_oldest(&busiest);
        }
        let number = inner.next;
        inner.next += NODES;
        inner.count += 1;
        let cursor = Cursor { number, keyspace: keyspace.to_owned(), position };
        inner.by_user.entry(user.to_owned()).or_default().push_back(cursor);
        number
    }

    /// The position of a cursor; `None` if the cursor is of another node, user or keyspace, or was forgotten.
    pub(super) fn find(&self, user: &str, keyspace: &str, number: u64) -> Option<ScanPosition> {
        let inner = self.lock();
        let cursors = inner.by_user.get(user)?;
        let cursor = &cursors[cursors.binary_search_by_key(&number, |cursor| cursor.number).ok()?];
        (cursor.keyspace == keyspace).then(|| cursor.position.clone())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().expect("nothing panics while it is held")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(key: &[u8]) -> ScanPosition {
        ScanPosition { shards: vec![None], next_key: key.to_vec() }
    }

    #[test]
    fn the_newest_cursors_are_known_here_alone() {
        let (cursors, other) = (Cursors::new(NodeId(0)), Cursors::new(NodeId(1)));
        let first = cursors.begin("ann", "a", at(b"k"));
        assert!(first < 1 << 53);
        assert_eq!(cursors.find("ann", "a", first), Some(at(b"k")));
        assert_eq!(cursors.find("ann", "b", first), None);
        let others = other.begin("ann", "a", at(b"x"));
        assert_eq!(cursors.find("ann", "a", others), None);
        let newer: Vec<u64> = (0..CURSORS_MAX).map(|_| cursors.begin("ann", "a", at(b""))).collect();
        assert_eq!(cursors.find("ann", "a", first), None);
        assert!(newer.iter().all(|cursor| cursors.find("ann", "a", *cursor).is_some()));
    }

    #[test]
    fn other_users_neither_continue_nor_displace_a_scan() {
        let cursors = Cursors::new(NodeId(0));
        let own = cursors.begin("ann", "a", at(b"k"));
        for number in 0..2 * ALL_CURSORS_MAX {
            cursors.begin(&format!("user{}", number % 5), "a", at(b""));
        }
        assert_eq!(cursors.find("user0", "a", own), None);
        assert_eq!(cursors.find("ann", "a", own), Some(at(b"k")));
        assert_eq!(cursors.lock().by_user.values().map(VecDeque::len).sum::<usize>(), ALL_CURSORS_MAX);
    }
}
