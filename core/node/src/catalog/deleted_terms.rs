//! The Raft terms of deleted keyspaces with streams. A later keyspace of the same name begins above them.
//!
//! A term is Kafka's leader epoch, and librdkafka ignores a leader with a lower epoch even if the topic's ID has changed.
//!
//! The list is the value of the fact `DELETED`. The replicas of a group may begin in different terms.

use std::collections::BTreeMap;

use prost::Message;
use storage::{ReadRows, StoreError};
use stream::{Answer, Query};
use types::{ErrorCode, GroupId, Problem, contract::Replication};

use super::{
    facts::{self, Fact, FactOp},
    first_revisions::{DELETED, deleted_key},
    meta_link::MetaLink,
};
use crate::{api::catalog::KeyspaceInfo, directory::TERMS_SKIPPED, tasks::LocalState};

/// Number of names that the list keeps. Every node has it in memory.
const NAMES_MAX: usize = 256;

#[derive(Clone, PartialEq, Message)]
struct Deletions {
    /// The last deletion of each name, newest first.
    #[prost(message, repeated, tag = "1")]
    items: Vec<Deletion>,
}

/// A deletion that has begun, and may have failed.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deletion {
    #[prost(string, tag = "1")]
    name: String,
    /// The group of the keyspace's first shard.
    #[prost(uint64, tag = "2")]
    group: u64,
    /// A term above those of all its shards.
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

impl Deletion {
    fn find(list: &[u8], name: &str) -> Option<Deletion> {
        Deletions::decode(list).ok()?.items.into_iter().find(|deletion| deletion.name == name)
    }

    /// The last deletion of a name in a replica of the meta group.
    pub fn of(rows: &dyn ReadRows, name: &str) -> Result<Option<Deletion>, StoreError> {
        Ok(rows.get(GroupId::META, &deleted_key())?.and_then(|row| Deletion::find(&row.value, name)))
    }

    /// Whether the keyspace that begins with this group came later.
    pub fn precedes(&self, group: GroupId) -> bool {
        self.group < group.0
    }
}

/// Whether the keyspace that begins with this group has the name of a deleted keyspace that may have had streams.
pub fn follows_deletion(facts: &BTreeMap<String, Fact>, name: &str, group: GroupId) -> bool {
    let deletion = facts.get(DELETED).and_then(|fact| Deletion::find(&fact.value, name));
    deletion.is_some_and(|deletion| deletion.precedes(group))
}

/// Lists a keyspace before its deletion. No shard is asked, since a keyspace with a stopped shard can be deleted too.
/// `known_term` is a term that a shard has reached.
pub(super) async fn note(
    meta: &mut MetaLink,
    keyspace: &KeyspaceInfo,
    known_term: u64,
) -> Result<(), Problem> {
    let (name, group, shards) = (&keyspace.name, keyspace.group, keyspace.contract.shards);
    if keyspace.contract.replication != Replication::Raft
        || !meta.task.read(move |local| may_have_had_streams(local, group)).await
    {
        return Ok(());
    }
    loop {
        let Fact { revision, value } = facts::run(meta, DELETED, &FactOp::Get).await?;
        let floor = Deletion::find(&value, name).map_or(0, |earlier| earlier.term).max(known_term);
        let highest = move |local: &LocalState<'_>| {
            // The meta group has shared each recovery's jump with a shard that has no replica here.
            let estimate = floor + local.raft.meta().raft().term();
            let term = |shard| local.raft.get(group.shard(shard)).map_or(estimate, |own| own.raft().term());
            (0..shards).map(term).fold(floor, u64::max)
        };
        let term = meta.task.read(highest).await + TERMS_SKIPPED;
        let mut list = Deletions::decode(value.as_slice()).unwrap_or_default();
        list.items.retain(|other| other.name != *name);
        list.items.insert(0, Deletion { name: name.clone(), group: group.0, term });
        list.items.truncate(NAMES_MAX);
        match facts::run(meta, DELETED, &FactOp::Put { value: list.encode_to_vec(), revision }).await {
            Err(problem) if problem.code == ErrorCode::Conflict => {}
            result => return result.map(drop),
        }
    }
}

/// Only a replica of the first shard that has applied an entry of its present term can deny it.
fn may_have_had_streams(local: &LocalState<'_>, first: GroupId) -> bool {
    let applied_term = local.store.state(first).applied_term;
    let is_current = local.raft.get(first).is_some_and(|own| own.raft().term().max(1) == applied_term);
    let has_none = matches!(stream::answer(local.store, first, &Query::Version), Ok(Ok(Answer::Version(0))));
    !(is_current && has_none)
}
