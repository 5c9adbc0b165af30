//! The names of the keyspaces that were last deleted or replaced, in a cluster that uses Redis' notifications.
//!
//! A node that catches up can skip a keyspace's whole life. This record tells it that its subscribers missed events.

use std::collections::{BTreeMap, VecDeque};

use node::{
    CatalogAnswer, CatalogOp, Fact, FactOp, Op, Request,
    api::redis::EVENTS_FACT,
    catalog::{ReshardOp, reshard_job},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use types::Problem;

use super::{Pass, clearance::not_applied};

const REMOVALS_FACT: &str = "redis-events-removals";
const NAMES_MAX: usize = 64;

/// The latest requests to remove a keyspace.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct KeyspaceRemovals {
    count: u64,
    /// The newest name is first.
    names: VecDeque<String>,
    /// The number of each keyspace's reshards that have switched. Their jobs count them, since no request passes here.
    #[serde(skip)]
    switches: BTreeMap<String, u64>,
}

impl KeyspaceRemovals {
    /// The record among a node's facts.
    pub fn among(facts: &BTreeMap<String, Fact>) -> KeyspaceRemovals {
        let switches =
            reshard_job::among(facts).into_iter().map(|job| (job.keyspace, job.switches)).collect();
        KeyspaceRemovals {
            switches,
            ..facts.get(REMOVALS_FACT).map(KeyspaceRemovals::of).unwrap_or_default()
        }
    }

    fn of(fact: &Fact) -> KeyspaceRemovals {
        serde_json::from_slice(&fact.value).unwrap_or_default()
    }

    /// Whether a keyspace may have been removed since an earlier state of the record.
    pub fn may_include(&self, keyspace: &str, earlier: &KeyspaceRemovals) -> bool {
        let added = self.count.saturating_sub(earlier.count) as usize;
        let switches = |of: &KeyspaceRemovals| of.switches.get(keyspace).copied().unwrap_or(0);
        switches(self) > switches(earlier)
            || added > self.names.len()
            || self.names.iter().take(added).any(|name| name == keyspace)
    }

    fn add(&mut self, keyspace: &str) {
        self.count += 1;
        self.names.push_front(keyspace.to_owned());
        self.names.truncate(NAMES_MAX);
    }
}

impl Pass {
    /// Records a request if it removes a keyspace. The record precedes the removal, so no crash can omit it.
    pub(super) async fn note_removal(&self, request: &Request, deadline: Instant) -> Result<(), Problem> {
        let Op::Catalog(CatalogOp::Delete { .. } | CatalogOp::Reshard(ReshardOp::Switch { .. })) = request.op
        else {
            return Ok(());
        };
        if !self.gate.link.view().facts().borrow().contains_key(EVENTS_FACT) {
            return Ok(());
        }
        loop {
            let fact = self.use_removals(FactOp::Get, deadline).await?;
            let mut removals = KeyspaceRemovals::of(&fact);
            removals.add(&request.keyspace);
            let value = serde_json::to_vec(&removals).expect("names are valid JSON");
            match self.use_removals(FactOp::Put { value, revision: fact.revision }, deadline).await {
                Err(Problem { current_revision: Some(_), .. }) => {}
                result => return result.map(drop),
            }
        }
    }

    async fn use_removals(&self, op: FactOp, deadline: Instant) -> Result<Fact, Problem> {
        let request = Request::new(REMOVALS_FACT, Op::Catalog(CatalogOp::Fact(op)));
        let reply = self.look_up(request, deadline).await?;
        reply.body.into_catalog().and_then(CatalogAnswer::into_fact).map_err(not_applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_name_may_be_any_keyspace() {
        let (first, mut last) = (KeyspaceRemovals::default(), KeyspaceRemovals::default());
        (0..NAMES_MAX).for_each(|_| last.add("jobs"));
        assert!(last.may_include("jobs", &first) && !last.may_include("carts", &first));
        last.add("jobs");
        assert!(last.may_include("carts", &first) && !last.may_include("jobs", &last));
    }
}
