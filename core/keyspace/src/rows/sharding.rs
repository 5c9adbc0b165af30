//! The shards of ranges, and the errors of requests that name shards or their revisions.

use types::limits::RUN_KEY_PREFIX;
use types::shard::{NO_REVISION, has_tag};
use types::{ErrorCode, NodeId, Problem, Reason, Sharding, phrases::BEFORE_HOLDERS};

use super::{range::KeyRange, validation::invalid};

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

impl KeyRange {
    /// A range from a key up to the key followed by `0x00` contains that key only.
    fn is_one_key(&self) -> bool {
        self.end.as_ref().and_then(|end| end.strip_suffix(&[0])) == Some(&self.start[..])
    }

    /// The shard of a range that is one key, or has a tag.
    pub(crate) fn only_shard(&self, sharding: Sharding) -> Option<u32> {
        if self.is_one_key() { Some(sharding.shard_of(&self.start)) } else { self.tagged_shard(sharding) }
    }

    /// The shard of a range within one run of a durable function. A client's list gets a position in all shards, even with
    /// a tag, and is empty if it starts among these keys.
    pub(crate) fn shard_of_run(&self, sharding: Sharding) -> Option<u32> {
        let is_of_runs = self.start.starts_with(&RUN_KEY_PREFIX) && self.start < *self.end.as_ref()?;
        if is_of_runs { self.tagged_shard(sharding) } else { None }
    }

    /// The shard of all keys in the range, if they share a prefix with a whole tag.
    pub fn tagged_shard(&self, sharding: Sharding) -> Option<u32> {
        let open = self.start.iter().position(|byte| *byte == b'{')?;
        let close = open + self.start[open..].iter().position(|byte| *byte == b'}')?;
        let prefix_end = [&self.start[..close], &[b'}' + 1]].concat();
        (has_tag(&self.start) && *self.end.as_ref()? <= prefix_end).then(|| sharding.shard_of(&self.start))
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

pub(crate) fn not_of_one(range: &KeyRange, shards: u32, what: &str) -> Problem {
    invalid(
        format!(
            "the range from {} on has keys in all {shards} shards of the keyspace, and {what} can use only one shard",
            range.start.escape_ascii(),
        ),
        "name single keys, or use a keyspace with one shard",
    ).because(Reason::SeveralShards)
}
