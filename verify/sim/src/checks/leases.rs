//! Leases and locks in the independent replay of the log: the keys of each lease, and the holder of each lock. It
//! uses no clock. The responses to clients are compared with it.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Keys, LeaseCommand, PutLease, PutValue, Relation, Target, Txn, TxnOp};
use types::{GroupId, LeaseId, Sharding};

use crate::world::failure::Violation;

/// The leases and locks of one group, computed from its log.
#[derive(Debug, Default)]
pub struct Tenure {
    /// For each lease, the index of the entry that granted it, and its keys.
    leases: BTreeMap<LeaseId, (u64, BTreeSet<Vec<u8>>)>,
    /// Leases that end with their last key, and whether each of them has had a key.
    of_keys: BTreeMap<LeaseId, bool>,
    /// For each key, its creation revision, and whether the key is a place in a lock's queue: such a key was
    /// created under the lease that its name ends with.
    keys: BTreeMap<Vec<u8>, (u64, bool)>,
    /// Indexes of the entries that were rejected by a fencing token.
    fenced: BTreeSet<u64>,
}

/// Position of an entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryPosition {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Number of shards of the keyspace, on which the IDs of granted leases depend.
    pub sharding: Sharding,
    /// Added to the index for the ID of a granted lease.
    pub ids_from: u64,
}

/// Effect of a command about leases.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// No row of a client changes.
    Nothing,
    /// The key of a lock is created.
    Created(Vec<u8>),
    /// The key of a waiting place in a lock's queue is removed.
    GivenUp(Vec<u8>),
    /// A lease ends, and its keys are removed. The lease has expired, since the simulator's clients revoke no
    /// leases.
    Ended {
        /// The lease.
        lease: LeaseId,
        /// The keys of the removed rows.
        keys: Vec<Vec<u8>>,
    },
}

impl Tenure {
    /// Whether the lease exists.
    pub fn has(&self, lease: LeaseId) -> bool {
        self.leases.contains_key(&lease)
    }

    /// Returns the number of leases.
    pub fn leases(&self) -> usize {
        self.leases.len()
    }

    /// Returns the index of the first entry up to `up_to` that was rejected by its fencing token.
    pub fn first_fenced(&self, up_to: u64) -> Option<u64> {
        self.fenced.range(..=up_to).next().copied()
    }

    /// Whether an entry with this fencing token may take effect: the token must be that of the lock's holder.
    pub fn admits(&mut self, index: u64, name: &[u8], token: u64) -> bool {
        let holder = self.holder(name);
        if holder != Some(token) {
            self.fenced.insert(index);
        }
        holder == Some(token)
    }

    /// Records that the entry which makes this revision sets a key and binds it to a lease or to none.
    pub fn put(&mut self, key: &[u8], revision: u64, lease: Option<LeaseId>) {
        for (id, (_, keys)) in &mut self.leases {
            if lease == Some(*id) {
                keys.insert(key.to_vec());
            } else {
                keys.remove(key);
            }
        }
        let own = lease.is_some_and(|lease| key.ends_with(format!("/{lease}").as_bytes()));
        self.keys.entry(key.to_vec()).or_insert((revision, own));
    }

    /// Records that the entry which makes this revision sets a key and keeps the key's lease.
    pub fn keep(&mut self, key: &[u8], revision: u64) {
        self.keys.entry(key.to_vec()).or_insert((revision, false));
    }

    /// Records that a key is removed.
    pub fn delete(&mut self, key: &[u8]) {
        self.keys.remove(key);
        for (_, keys) in self.leases.values_mut() {
            keys.remove(key);
        }
    }

    /// Applies a command about leases. The caller changes the rows.
    pub fn run(&mut self, at: EntryPosition, command: &LeaseCommand) -> Step {
        match command {
            LeaseCommand::Grant { id, beside, .. } => {
                let shard = at.sharding.shard_of(beside);
                if let Some(id) =
                    id.or_else(|| LeaseId::granted(at.ids_from + at.index, shard, at.sharding.shards))
                {
                    self.leases.entry(id).or_insert((at.index, BTreeSet::new()));
                }
                Step::Nothing
            }
            LeaseCommand::GrantToKeys { id, .. } => {
                if !self.has(*id) {
                    self.leases.insert(*id, (at.index, BTreeSet::new()));
                    self.of_keys.insert(*id, false);
                }
                Step::Nothing
            }
            LeaseCommand::Revoke { id } => self.end(*id),
            LeaseCommand::Guest(_) => unreachable!("the replay ends at the first command about guests"),
            LeaseCommand::RevokeWithin { .. } => unreachable!("simulated clients have no users"),
            LeaseCommand::Expire { id, granted, term } => match self.leases.get(id) {
                Some((index, _)) if index == granted && *term == at.term => self.end(*id),
                _ => Step::Nothing,
            },
            LeaseCommand::Enter { name, lease, .. } => {
                let key = [&name[..], b"/", lease.to_string().as_bytes()].concat();
                if self.has(*lease) && !self.keys.contains_key(&key) {
                    Step::Created(key)
                } else {
                    Step::Nothing
                }
            }
            LeaseCommand::StopWaiting { name, lease, token } => {
                let key = [&name[..], b"/", lease.to_string().as_bytes()].concat();
                let place = self.keys.get(&key).filter(|(_, place)| *place).map(|(created, _)| *created);
                let waits = place.is_some() && place != self.holder(name);
                if waits && token.is_none_or(|token| place == Some(token)) {
                    Step::GivenUp(key)
                } else {
                    Step::Nothing
                }
            }
        }
    }

    /// Returns the token of a lock's holder.
    fn holder(&self, name: &[u8]) -> Option<u64> {
        self.tokens(name).min()
    }

    /// Returns the tokens of all places in a lock's queue.
    pub fn tokens(&self, name: &[u8]) -> impl Iterator<Item = u64> {
        let places = self.keys.iter().filter(move |(key, (_, place))| *place && lock_of(key) == Some(name));
        places.map(|(_, (created, _))| *created)
    }

    /// Ends an entry: a lease that was granted to its keys ends if it has had keys and has none left.
    pub fn entry_done(&mut self) {
        let leases = &mut self.leases;
        self.of_keys.retain(|id, used| {
            let keys = leases.get(id).map(|(_, keys)| keys.len());
            let ends = keys == Some(0) && *used;
            if ends {
                leases.remove(id);
            }
            *used |= keys.is_some_and(|keys| keys > 0);
            keys.is_some() && !ends
        });
    }

    fn end(&mut self, lease: LeaseId) -> Step {
        match self.leases.remove(&lease) {
            Some((_, keys)) => Step::Ended { lease, keys: keys.into_iter().collect() },
            None => Step::Nothing,
        }
    }

    /// Returns the key that a transaction removes if the key was created at a given revision, with that revision.
    /// `None` for any other transaction.
    pub fn left(txn: &Txn) -> Option<(&[u8], u64)> {
        let ([compare], [TxnOp::Delete { keys: Keys::One(key), .. }], []) =
            (&txn.compares[..], &txn.then[..], &txn.otherwise[..])
        else {
            return None;
        };
        match (&compare.keys, &compare.target, compare.relation) {
            (Keys::One(compared), Target::CreateRevision(token), Relation::Equal) if compared == key => {
                Some((key, *token))
            }
            _ => None,
        }
    }

    /// Returns the key, the revision and the value of a transaction that sets a key without changing its lease, if
    /// the key was created at that revision. `None` for any other transaction.
    pub fn kept(txn: &Txn) -> Option<(&[u8], u64, &[u8])> {
        let ([compare], [TxnOp::Put { key, value: PutValue::Given(value), lease: PutLease::Keep, .. }], []) =
            (&txn.compares[..], &txn.then[..], &txn.otherwise[..])
        else {
            return None;
        };
        match (&compare.keys, &compare.target, compare.relation) {
            (Keys::One(compared), Target::CreateRevision(token), Relation::Equal) if compared == key => {
                Some((key, *token, value))
            }
            _ => None,
        }
    }

    /// Returns the creation revision of a key.
    pub fn created(&self, key: &[u8]) -> Option<u64> {
        self.keys.get(key).map(|(created, _)| *created)
    }
}

fn lock_of(key: &[u8]) -> Option<&[u8]> {
    let slash = key.iter().rposition(|byte| *byte == b'/')?;
    Some(&key[..slash])
}

/// The time until which each lease was promised to live, and the time at which it expired, in virtual microseconds.
#[derive(Debug, Default)]
pub struct Lifetimes {
    promised: BTreeMap<(GroupId, LeaseId), u64>,
    expired: BTreeMap<(GroupId, LeaseId), u64>,
}

impl Lifetimes {
    /// Returns the number of expired leases.
    pub fn expired(&self) -> usize {
        self.expired.len()
    }

    /// Records a response which promised a client that a lease lives until `until_us`.
    ///
    /// # Errors
    /// If the lease expired before that time.
    pub fn promise(&mut self, group: GroupId, lease: LeaseId, until_us: u64) -> Result<(), Violation> {
        let promised = self.promised.entry((group, lease)).or_default();
        *promised = until_us.max(*promised);
        self.check(group, lease)
    }

    /// Records that a lease expired.
    ///
    /// # Errors
    /// If the lease was promised to live longer.
    pub fn expire(&mut self, group: GroupId, lease: LeaseId, now_us: u64) -> Result<(), Violation> {
        self.expired.insert((group, lease), now_us);
        self.check(group, lease)
    }

    fn check(&self, group: GroupId, lease: LeaseId) -> Result<(), Violation> {
        let of = (group, lease);
        match (self.promised.get(&of), self.expired.get(&of)) {
            (Some(promised_us), Some(expired_us)) if expired_us < promised_us => Err(Violation::safety(
                "leases_live_as_long_as_promised",
                format!(
                    "group {group}: lease {lease} was promised until {promised_us} us, and ended at {expired_us} us"
                ),
            )),
            _ => Ok(()),
        }
    }
}
