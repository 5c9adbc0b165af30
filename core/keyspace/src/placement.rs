//! The shards of a keyspace that an operation involves.

use types::{
    ErrorCode, NodeId, Problem, Reason, Sharding,
    phrases::BEFORE_HOLDERS,
    shard::{NO_REVISION, has_tag},
};

use crate::command::{Command, Expect, KeyRange, Query};

use crate::txn::{Keys, Target, Txn, TxnOp};
use crate::validate::invalid;

const A_TXN: &str = "a transaction";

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
    /// `INVALID_ARGUMENT` for a transaction whose keys are in several shards. [`crate::commit::home`] accepts it.
    pub fn shard(&self, sharding: Sharding) -> Result<u32, Problem> {
        let shards = sharding.shards;
        match self {
            Command::Put { key, .. } | Command::Delete { key, .. } | Command::Operate { key, .. } => {
                Ok(sharding.shard_of(key))
            }
            Command::Lease(command) => command.shard(sharding),
            // A transaction without keys changes nothing, in any shard.
            Command::Txn(txn) => Ok(txn.shard(sharding, A_TXN)?.unwrap_or(0)),
            &Command::Compact { shard, .. } | &Command::CompactBefore { shard, .. } => {
                checked_shard(shard, shards)
            }
            Command::Provisional(command) => command.shard(sharding),
            Command::Stream(_) => Ok(0),
            Command::StreamTxn { txn, streams } => {
                let home = streams.home(shards).unwrap_or(0);
                let mut all = txn.shard(sharding, A_TXN)?.into_iter().chain(streams.shards(shards));
                all.find(|shard| *shard != home)
                    .map_or(Ok(home), |shard| Err(apart_from_streams(shard, sharding)))
            }
            Command::Reclaim { .. } | Command::Program(_) | Command::ReclaimPages { .. } => Ok(0),
            Command::Rewind(rewind) => rewind.checked_shard(sharding),
            &Command::Restore { shard, .. } | &Command::Step { shard, .. } => {
                checked_shard(Some(shard), shards)
            }
        }
    }

    /// Checks the command for a keyspace with several shards.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for the revision of no shard.
    pub fn check_sharded(&self) -> Result<(), Problem> {
        match self {
            Command::Put { expect: Expect::Revision(revision), .. }
            | Command::Delete { expect: Expect::Revision(revision), .. }
            | Command::Operate { expect: Expect::Revision(revision), .. }
            | Command::Compact { revision, .. }
            | Command::CompactBefore { revision, .. } => check_revision(*revision),
            command => command.txn().map_or(Ok(()), Txn::check_sharded),
        }
    }
}

impl KeyRange {
    /// A range from a key up to the key followed by `0x00` contains that key only.
    fn is_one_key(&self) -> bool {
        self.end.as_ref().and_then(|end| end.strip_suffix(&[0])) == Some(&self.start[..])
    }

    /// The shard of a range that is one key, or has a tag.
    pub(crate) fn only_shard(&self, sharding: Sharding) -> Option<u32> {
        if self.is_one_key() { Some(sharding.shard_of(&self.start)) } else { self.tagged_shard(sharding) }
    }

    /// The shard of all keys in the range, if they share a prefix with a whole tag.
    pub fn tagged_shard(&self, sharding: Sharding) -> Option<u32> {
        let open = self.start.iter().position(|byte| *byte == b'{')?;
        let close = open + self.start[open..].iter().position(|byte| *byte == b'}')?;
        let prefix_end = [&self.start[..close], &[b'}' + 1]].concat();
        (has_tag(&self.start) && *self.end.as_ref()? <= prefix_end).then(|| sharding.shard_of(&self.start))
    }
}

impl Query {
    /// Like [`Command::check_sharded`].
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`.
    pub fn check_sharded(&self) -> Result<(), Problem> {
        match self {
            Query::Txn(txn) => txn.check_sharded(),
            Query::At { revision, .. } => check_revision(*revision),
            _ => Ok(()),
        }
    }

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
            Query::Txn(txn) => Ok(txn.shard(sharding, A_TXN)?.map_or(Placement::Any, Placement::One)),
            Query::At { query, .. } if let Some(shard) = query.tagged_shard(sharding) => {
                Ok(Placement::One(shard))
            }
            Query::At { query, .. } => match query.placement(sharding)? {
                Placement::All => Err(invalid(
                    format!(
                        "the keyspace has {shards} shards, each with revisions of its own: no revision applies to all of them"
                    ),
                    "read at the position of an earlier list instead: at=17,4,9",
                )),
                one => Ok(one),
            },
        }
    }
}

/// Refuses [`NO_REVISION`] and its successor, which a client may have taken from a response of several shards.
///
/// # Errors
/// `INVALID_ARGUMENT`, with the replacements.
pub fn check_revision(revision: u64) -> Result<(), Problem> {
    if !(NO_REVISION..=NO_REVISION + 1).contains(&revision) {
        return Ok(());
    }
    Err(invalid(
        format!("revision {revision} comes from a response about several shards, and no shard has it"),
        "use the `mod_revision` of the write's result for a key, or the `position` of a list for a range",
    ))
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
            "name the shard: shard=0 is the first; a watch or a compaction of all shards takes a position",
        )),
    }
}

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
    fn check_sharded(&self) -> Result<(), Problem> {
        for compare in &self.compares {
            if let Target::ModRevision(revision) | Target::CreateRevision(revision) = compare.target {
                check_revision(revision)?;
            }
        }
        self.then.iter().chain(&self.otherwise).try_for_each(|op| match op {
            TxnOp::Range { at, .. } => at.map_or(Ok(()), check_revision),
            TxnOp::Txn(nested) => nested.check_sharded(),
            _ => Ok(()),
        })
    }

    /// The shard of all keys. `what` names the transaction in an error.
    pub(crate) fn shard(&self, sharding: Sharding, what: &str) -> Result<Option<u32>, Problem> {
        if sharding.shards == 1 {
            return Ok(Some(0));
        }
        let mut found = ShardFinder { sharding, what, first: None };
        found.txn(self)?;
        Ok(found.first.map(|(shard, _)| shard))
    }
}

/// The shard of all keys so far, and one of these keys.
struct ShardFinder<'a> {
    sharding: Sharding,
    what: &'a str,
    first: Option<(u32, &'a [u8])>,
}

impl<'a> ShardFinder<'a> {
    fn txn(&mut self, txn: &'a Txn) -> Result<(), Problem> {
        txn.compared_keys().try_for_each(|keys| self.keys(keys))?;
        txn.then.iter().chain(&txn.otherwise).try_for_each(|op| match op {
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
                    "the keys {} and {} are in different shards of the keyspace, and {} can use only one shard",
                    with.escape_ascii(),
                    key.escape_ascii(),
                    self.what
                ),
                "use the same tag in keys that change together, as in {order-17}/total: the text in braces selects \
                 the shard; or use a keyspace with one shard",
            ).because(Reason::SeveralShards)),
            Some(_) => Ok(()),
            None => {
                self.first = Some((shard, key));
                Ok(())
            }
        }
    }

    fn range(&mut self, range: &'a KeyRange) -> Result<(), Problem> {
        if range.only_shard(self.sharding).is_some() {
            return self.key(&range.start);
        }
        Err(not_of_one(range, self.sharding.shards, self.what))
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
    ).because(Reason::SeveralShards)
}
