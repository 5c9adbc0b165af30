//! Positions of scans. A client receives a cursor as a number and may use it on any connection of its user to this
//! node. So the node stores the key behind each user's newest cursors. At the limit, cursors from which a scan has
//! already continued are forgotten first, so that a long scan does not end another client's scan.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::{SystemTime, UNIX_EPOCH},
};

use types::{GroupId, NodeId};

/// Maximum number of cursors of a user. Each has a key of at most 4 KiB.
const CURSORS_MAX: usize = 4_096;
/// The same limit for all users together. Beyond it, the user with the most cursors loses one.
const ALL_CURSORS_MAX: usize = 4 * CURSORS_MAX;
/// Distance between consecutive cursors of a node. Some clients support only 53 bits.
const NODES: u64 = 64;

/// The rest of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScanPosition {
    /// The keyspace's first group when the shards were chosen. A reshard replaces all groups.
    pub(super) first_group: Option<GroupId>,
    /// The remaining shards, of which the last is being read. `None` stands for all shards at once.
    pub(super) shards: Vec<Option<u32>>,
    /// The shards that have been read.
    pub(super) finished: Vec<Option<u32>>,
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
    by_user: BTreeMap<String, UserCursors>,
}

#[derive(Debug, Default)]
struct UserCursors {
    by_number: BTreeMap<u64, Cursor>,
    /// The numbers by [`Cursor::client`]. No set is empty.
    by_client: BTreeMap<Option<u64>, BTreeSet<u64>>,
}

/// A position of a scan.
#[derive(Debug)]
struct Cursor {
    /// The connection that got the cursor. `None` after the next step, when only a retry needs the cursor.
    client: Option<u64>,
    keyspace: String,
    position: ScanPosition,
}

impl UserCursors {
    fn insert(&mut self, number: u64, cursor: Cursor) {
        self.by_client.entry(cursor.client).or_default().insert(number);
        self.by_number.insert(number, cursor);
    }

    fn remove(&mut self, number: u64) -> Option<Cursor> {
        let cursor = self.by_number.remove(&number)?;
        let numbers = self.by_client.entry(cursor.client).or_default();
        numbers.remove(&number);
        if numbers.is_empty() {
            self.by_client.remove(&cursor.client);
        }
        Some(cursor)
    }

    /// The oldest cursor of a set that has over a quarter of all, or else the oldest of all.
    fn least_needed(&self) -> Option<u64> {
        let large = self.by_client.values().find(|numbers| 4 * numbers.len() > self.by_number.len());
        large.and_then(BTreeSet::first).or(self.by_number.keys().next()).copied()
    }
}

impl Inner {
    fn forget_one(&mut self, user: &str) {
        let Some(cursors) = self.by_user.get_mut(user) else { return };
        cursors.remove(cursors.least_needed().expect("a listed user has a cursor"));
        self.count -= 1;
        if cursors.by_number.is_empty() {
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
    pub(super) fn begin(&self, user: &str, client: u64, keyspace: &str, position: ScanPosition) -> u64 {
        let mut inner = self.lock();
        if inner.by_user.get(user).is_some_and(|cursors| cursors.by_number.len() == CURSORS_MAX) {
            inner.forget_one(user);
        } else if inner.count == ALL_CURSORS_MAX {
            let busiest = inner.by_user.iter().max_by_key(|(_, cursors)| cursors.by_number.len());
            let busiest = busiest.map(|(user, _)| user.clone()).unwrap_or_default();
            inner.forget_one(&busiest);
        }
        let number = inner.next;
        inner.next += NODES;
        inner.count += 1;
        let cursor = Cursor { client: Some(client), keyspace: keyspace.to_owned(), position };
        inner.by_user.entry(user.to_owned()).or_default().insert(number, cursor);
        number
    }

    /// The position of a cursor; `None` if the cursor is of another node, user or keyspace, or was forgotten.
    pub(super) fn find(&self, user: &str, keyspace: &str, number: u64) -> Option<ScanPosition> {
        let inner = self.lock();
        let cursor = inner.by_user.get(user)?.by_number.get(&number)?;
        (cursor.keyspace == keyspace).then(|| cursor.position.clone())
    }

    /// Notes that a scan has continued from a cursor.
    pub(super) fn mark_used(&self, user: &str, number: u64) {
        if let Some(cursors) = self.lock().by_user.get_mut(user)
            && let Some(cursor) = cursors.remove(number)
        {
            cursors.insert(number, Cursor { client: None, ..cursor });
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().expect("nothing panics while it is held")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(key: &[u8]) -> ScanPosition {
        ScanPosition { first_group: None, shards: vec![None], finished: Vec::new(), next_key: key.to_vec() }
    }

    #[test]
    fn the_newest_cursors_are_known_here_alone() {
        let (cursors, other) = (Cursors::new(NodeId(0)), Cursors::new(NodeId(1)));
        let first = cursors.begin("ann", 1, "a", at(b"k"));
        assert!(first < 1 << 53);
        assert_eq!(cursors.find("ann", "a", first), Some(at(b"k")));
        assert_eq!(cursors.find("ann", "b", first), None);
        let others = other.begin("ann", 1, "a", at(b"x"));
        assert_eq!(cursors.find("ann", "a", others), None);
        let newer: Vec<u64> = (0..CURSORS_MAX).map(|_| cursors.begin("ann", 1, "a", at(b""))).collect();
        assert_eq!(cursors.find("ann", "a", first), None);
        assert!(newer.iter().all(|cursor| cursors.find("ann", "a", *cursor).is_some()));
    }

    #[test]
    fn other_users_neither_continue_nor_displace_a_scan() {
        let cursors = Cursors::new(NodeId(0));
        let own = cursors.begin("ann", 1, "a", at(b"k"));
        for number in 0..2 * ALL_CURSORS_MAX {
            cursors.begin(&format!("user{}", number % 5), 2, "a", at(b""));
        }
        assert_eq!(cursors.find("user0", "a", own), None);
        assert_eq!(cursors.find("ann", "a", own), Some(at(b"k")));
        assert_eq!(
            cursors.lock().by_user.values().map(|user| user.by_number.len()).sum::<usize>(),
            ALL_CURSORS_MAX
        );
    }
}
