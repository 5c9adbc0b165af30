//! Reads of all shards of a keyspace: each shard is asked for its part, and the parts are put together.
//!
//! Each part has the guarantees of its own receipt. Together the parts are not a snapshot, since the shards have no
//! common order. The combined receipt therefore has no revision, and names the number of shards.

use std::collections::BTreeMap;

use keyspace::{Query, QueryAnswer, merge_pages, shard_limit};
use types::{GroupId, Problem, Receipt};

use super::{Router, waiting::PendingRequest};
use crate::{
    api::{Op, Reply, ReplyBody, Request},
    directory::Directory,
    problems::not_understood,
    raft::RaftGroups,
    request::{Origin, Place, Submission},
};

/// The reads under way.
#[derive(Debug, Default)]
pub(super) struct Gathers {
    last_id: u64,
    tasks: BTreeMap<u64, Gather>,
}

#[derive(Debug)]
struct Gather {
    origin: Origin,
    limit: u32,
    shards: u32,
    parts: BTreeMap<u32, Reply>,
}

impl Router {
    /// Splits a client's request if all shards of its keyspace must answer it. Returns whether the request was split.
    pub fn gather(&mut self, directory: &Directory, submission: &Submission) -> bool {
        let &Submission { origin, ref request, deadline_ms, .. } = submission;
        let Op::Query(Query::Range { range, limit, keys_only }) = &request.op else { return false };
        let Some(keyspace) = directory.get(&request.keyspace) else { return false };
        let shards = keyspace.contract.shards;
        if shards == 1 || request.options.shard.is_some() || !matches!(origin, Origin::Client { .. }) {
            return false;
        }
        let groups: Vec<GroupId> = keyspace.groups().collect();
        self.gathers.last_id += 1;
        let id = self.gathers.last_id;
        let task = Gather { origin, limit: *limit, shards, parts: BTreeMap::new() };
        self.gathers.tasks.insert(id, task);
        let query =
            Query::Range { range: range.clone(), limit: shard_limit(*limit, shards), keys_only: *keys_only };
        for (shard, group) in (0..).zip(groups) {
            let part = Request { op: Op::Query(query.clone()), ..request.clone() };
            let part = Submission::new(Origin::Gather { id, shard }, part, deadline_ms);
            self.insert(Submission { group: Some(group), ..part });
        }
        true
    }

    /// Takes a shard's result. Returns the result of the whole read after the last shard, or after the first failure.
    pub fn on_gather_answer(
        &mut self,
        raft: &mut RaftGroups,
        id: u64,
        shard: u32,
        result: Result<Reply, Problem>,
    ) -> Option<(Origin, Result<Reply, Problem>)> {
        let task = self.gathers.tasks.get_mut(&id)?;
        let whole = match result {
            Ok(reply) => {
                task.parts.insert(shard, reply);
                if task.parts.len() < task.shards as usize {
                    return None;
                }
                let Gather { limit, parts, .. } = task;
                put_together(*limit, std::mem::take(parts).into_values().collect())
            }
            Err(problem) => Err(problem),
        };
        let task = self.gathers.tasks.remove(&id).expect("it was just there");
        for other in self.of_gather(id) {
            if let Some(PendingRequest { place: Place::Raft(_), .. }) = self.remove(other) {
                raft.forget(other);
            }
        }
        Some((task.origin, whole))
    }
}

fn put_together(limit: u32, parts: Vec<Reply>) -> Result<Reply, Problem> {
    let mut pages = Vec::with_capacity(parts.len());
    let mut receipts = Vec::with_capacity(parts.len());
    for Reply { body, receipt } in parts {
        let ReplyBody::Answer(QueryAnswer::Range { items, next, .. }) = body else {
            return Err(not_understood("a shard's answer is to another question".into()));
        };
        pages.push((items, next));
        receipts.push(receipt);
    }
    let receipt = Receipt::of_all(receipts).expect("a keyspace has a shard");
    let (items, next) = merge_pages(pages, limit);
    let answer = QueryAnswer::Range { revision: 0, items, next };
    Ok(Reply { body: ReplyBody::Answer(answer), receipt })
}
