//! The shards of a keyspace that an operation involves.

use types::{ErrorCode, NodeId, Problem, Sharding, shard::has_tag};

use crate::command::{Command, KeyRange, Query};
use crate::lease::same_shard;
use crate::txn::{Keys, PutLease, Txn, TxnOp};
use crate::validate::invalid;

/// The shards that an operation runs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// This shard, counted from 0.
    One(u32),
    /// Any single shard, since the operation names no key.
    Any,
    /// Every shard; the responses are merged.
    All,
}

impl Command {
    /// The shard that applies the command. A request about streams may name another shard than shard 0.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a transaction whose keys are in several shards, or that has ranges.
    pub fn shard(&self, sharding: Sharding) -> Result<u32, Problem> {
        let shards = sharding.shards;
        match self {
            Command::Put { key, lease: Some(lease), .. } => {
                let shard = sharding.shard_of(key);
                same_shard(*lease, shard, shards)?;
                Ok(shard)
            }
            Command::Put { key, .. } | Command::Delete { key, .. } | Command::Operate { key, .. } => {
                Ok(sharding.shard_of(key))
            }
            Command::Lease(command) => command.shard(sharding),
            // A transaction without keys changes nothing, in any shard.
            Command::Txn(txn) => Ok(txn.shard(sharding)?.unwrap_or(0)),
            &Command::Compact { shard, .. } | &Command::CompactBefore { shard, .. } => {
                checked_shard(shard, shards)
            }
            Command::Provisional(command) => command.shard(sharding),
            Command::Stream(_) => Ok(0),
            Command::StreamTxn { txn, .. } => match txn.shard(sharding)? {
                None | Some(0) => Ok(0),
                Some(shard) => Err(apart_from_streams(shard, sharding)),
            },
            Command::Reclaim { .. } | Command::Program(_) | Command::ReclaimPages { .. } => Ok(0),
            Command::Rewind(rewind) => rewind.checked_shard(sharding),
            &Command::Restore { shard, .. } => checked_shard(Some(shard), shards),
        }
    }
}

impl KeyRange {
    /// The shard of all keys in the range, if they share a prefix with a whole tag.
    pub fn tagged_shard(&self, sharding: Sharding) -> Option<u32> {
        let open = self.start.iter().position(|byte| *byte == b'{')?;
        let close = open + self.start[open..].iter().position(|byte| *byte == b'}')?;
        let prefix_end = [&self.start[..close], &[b'}' + 1]].concat();
        (has_tag(&self.start) && *self.end.as_ref()? <= prefix_end).then(|| sharding.shard_of(&self.start))
    }
}

impl Query {
    /// The shard of a list whose range [has a tag](KeyRange::tagged_shard).
    pub fn tagged_shard(&self, sharding: Sharding) -> Option<u32> {
        let Query::Range { range, .. } = self else { return None };
        range.tagged_shard(sharding)
    }

    /// The shards that answer the query.
    ///
    /// # Errors
    /// As for [`Command::shard`].
    pub fn placement(&self, sharding: Sharding) -> Result<Placement, Problem> {
        let shards = sharding.shards;
        match self {
            Query::Get { key } | Query::Value { key, .. } => Ok(Placement::One(sharding.shard_of(key))),
            Query::Range { .. } if shards == 1 => Ok(Placement::One(0)),
            Query::Range { .. } => Ok(Placement::All),
            Query::Count { .. } if shards == 1 => Ok(Placement::One(0)),
            Query::Count { range, .. } => Err(not_of_one(range, shards, "a count")),
            Query::Stream(_) => Ok(Placement::One(0)),
            Query::Lease(query) => query.placement(sharding),
            Query::Rewind(query) => query.checked_shard(shards).map(Placement::One),
            Query::Txn(txn) => Ok(txn.shard(sharding)?.map_or(Placement::Any, Placement::One)),
            Query::At { query, .. } if let Some(shard) = query.tagged_shard(sharding) => {
                Ok(Placement::One(shard))
            }
            Query::At { query, .. } => match query.placement(sharding)? {
                Placement::All => Err(invalid(
                    format!(
                        "the keyspace has {shards} shards, each with revisions of its own: no revision applies to all of them"
                    ),
                    "read single keys or a prefix with a {tag} at revisions of their shards, or use a keyspace with one shard",
                )),
                one => Ok(one),
            },
        }
    }
}

/// The selected shard, for requests about the revisions of one shard.
///
/// # Errors
/// `INVALID_ARGUMENT` if the keyspace has no such shard, or has several and none was selected.
pub fn checked_shard(shard: Option<u32>, shards: u32) -> Result<u32, Problem> {
    match shard {
        Some(shard) if shard < shards => Ok(shard),
        None if shards == 1 => Ok(0),
        Some(shard) => Err(invalid(
            format!("shard {shard} does not exist: the keyspace has {shards} shards, numbered from 0"),
            "use the number of an existing shard",
        )),
        None => Err(invalid(
            format!("the keyspace has {shards} shards, each with revisions of its own"),
            "name the shard: shard=0 is the first",
        )),
    }
}

/// The words before the holders in the message of [`no_copy_here`].
const BEFORE_HOLDERS: &str = "; the replicas are on nodes ";

/// The error for a request that only a node with a replica of the shard can answer.
pub fn no_copy_here(shard: u32, holders: &[NodeId]) -> Problem {
    let names: Vec<String> = holders.iter().map(ToString::to_string).collect();
    Problem::not_applied(
        ErrorCode::Unavailable,
        format!("this node has no replica of shard {shard}{BEFORE_HOLDERS}{}", names.join(", ")),
        "use one of those nodes",
    )
}

/// The holders in a message of [`no_copy_here`]; `None` for any other message.
pub fn holders_in(message: &str) -> Option<Vec<NodeId>> {
    message.rsplit_once(BEFORE_HOLDERS)?.1.split(", ").map(|node| node.parse().ok().map(NodeId)).collect()
}

impl Txn {
    fn shard(&self, sharding: Sharding) -> Result<Option<u32>, Problem> {
        if sharding.shards == 1 {
            return Ok(Some(0));
        }
        let mut found = ShardFinder { sharding, first: None };
        found.txn(self)?;
        Ok(found.first.map(|(shard, _)| shard))
    }
}

/// The shard of all keys so far, and one of these keys.
struct ShardFinder<'a> {
    sharding: Sharding,
    first: Option<(u32, &'a [u8])>,
}

impl<'a> ShardFinder<'a> {
    fn txn(&mut self, txn: &'a Txn) -> Result<(), Problem> {
        txn.compares.iter().try_for_each(|compare| self.keys(&compare.keys))?;
        txn.then.iter().chain(&txn.otherwise).try_for_each(|op| match op {
            TxnOp::Put { key, lease: PutLease::Given(Some(lease)), .. } => {
                self.key(key)?;
                same_shard(*lease, self.sharding.shard_of(key), self.sharding.shards)
            }
            TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } | TxnOp::Get { key } => self.key(key),
            TxnOp::Range { range, .. } => self.range(range),
            TxnOp::Delete { keys, .. } => self.keys(keys),
            TxnOp::Txn(txn) => self.txn(txn),
        })
    }

    fn keys(&mut self, keys: &'a Keys) -> Result<(), Problem> {
        match keys {
            Keys::One(key) => self.key(key),
            Keys::Range(range) => self.range(range),
        }
    }

    fn key(&mut self, key: &'a [u8]) -> Result<(), Problem> {
        let shard = self.sharding.shard_of(key);
        match self.first {
            Some((first, with)) if first != shard => Err(invalid(
                format!(
                    "the keys {} and {} are in different shards of the keyspace, and a transaction can use only one shard",
                    with.escape_ascii(),
                    key.escape_ascii()
                ),
                "use the same tag in keys that change together, as in {order-17}/total: the text in braces selects \
                 the shard; or use a keyspace with one shard",
            )),
            Some(_) => Ok(()),
            None => {
                self.first = Some((shard, key));
                Ok(())
            }
        }
    }

    fn range(&mut self, range: &'a KeyRange) -> Result<(), Problem> {
        // A range from a key up to the key followed by `0x00` contains that key only.
        if range.end.as_ref().and_then(|end| end.strip_suffix(&[0])) == Some(&range.start[..]) {
            return self.key(&range.start);
        }
        Err(not_of_one(range, self.sharding.shards, "a transaction"))
    }
}

fn apart_from_streams(shard: u32, sharding: Sharding) -> Problem {
    let mut tags = (0..u32::MAX).map(|number| format!("{{{number}}}"));
    let tag = tags.find(|tag| sharding.shard_of(tag.as_bytes()) == 0).unwrap_or_default();
    invalid(
        format!(
            "a transaction with streams runs in shard 0, but its keys are in shard {shard}; the tag {tag} selects shard 0"
        ),
        "begin the keys with that tag, or use a keyspace with one shard",
    )
}

fn not_of_one(range: &KeyRange, shards: u32, what: &str) -> Problem {
    invalid(
        format!(
            "the range from {} on has keys in all {shards} shards of the keyspace, and {what} can use only one shard",
            range.start.escape_ascii(),
        ),
        "name single keys, or use a keyspace with one shard",
    )
}
