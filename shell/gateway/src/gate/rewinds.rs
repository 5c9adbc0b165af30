//! Detects the request of a rewind that would empty a protected keyspace.

use keyspace::{
    Query, QueryAnswer,
    rewind::{Rewind, RewindAnswer, RewindQuery},
};
use node::{Op, ReplyBody, Request};
use tokio::time::Instant;
use types::{Problem, contract::Read};

use super::Pass;
use crate::run_keys::client_keys;

impl Pass {
    /// Whether a rewind names all keys of a keyspace, and returns their shard to a revision without keys.
    pub(super) async fn is_emptied_by(
        &self,
        keyspace: &str,
        rewind: &Rewind,
        deadline: Instant,
    ) -> Result<bool, Problem> {
        let shards = self.gate.link.view().contract(keyspace).map_or(1, |contract| contract.shards);
        if rewind.shard >= shards {
            return Ok(false);
        }
        let own = (shards > 1).then_some(rewind.shard);
        let keys = self.all_keys(keyspace, own, rewind.keys.len(), deadline).await?.unwrap_or_default();
        if keys.is_empty()
            || !keys.iter().all(|key| rewind.keys.contains(key))
            || self.only_created(keyspace, rewind, deadline).await?.is_none_or(|created| created < keys.len())
        {
            return Ok(false);
        }
        for shard in (0..shards).filter(|shard| *shard != rewind.shard) {
            if self.all_keys(keyspace, Some(shard), 0, deadline).await?.is_none_or(|keys| !keys.is_empty()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The number of keys that were created since the earlier revision, if the shard differs in nothing else.
    async fn only_created(
        &self,
        keyspace: &str,
        rewind: &Rewind,
        deadline: Instant,
    ) -> Result<Option<usize>, Problem> {
        let Rewind { shard, to, restores_deadlines, .. } = *rewind;
        let (mut range, mut from, mut created) = (client_keys(), None, 0);
        loop {
            let query =
                RewindQuery::Differences { shard, to, from, range: range.clone(), restores_deadlines };
            let ReplyBody::Answer(QueryAnswer::Rewind(RewindAnswer::Differences(page))) =
                self.read(keyspace, None, Query::Rewind(query), deadline).await?
            else {
                return Ok(None);
            };
            if page.items.iter().any(|item| item.earlier.is_some()) {
                return Ok(None);
            }
            created += page.items.len();
            let Some(next) = page.next else { return Ok(Some(created)) };
            (range.start, from) = (next, Some(page.from));
        }
    }

    /// The keys of a shard, if one page with room for more than the expected number has them all.
    async fn all_keys(
        &self,
        keyspace: &str,
        shard: Option<u32>,
        expected: usize,
        deadline: Instant,
    ) -> Result<Option<Vec<Vec<u8>>>, Problem> {
        let query = Query::Range {
            range: client_keys(),
            limit: expected as u32 + 1,
            keys_only: true,
            descending: false,
        };
        Ok(match self.read(keyspace, shard, query, deadline).await? {
            ReplyBody::Answer(QueryAnswer::Range { items, next: None, .. }) => {
                Some(items.into_iter().map(|item| item.key).collect())
            }
            _ => None,
        })
    }

    async fn read(
        &self,
        keyspace: &str,
        shard: Option<u32>,
        query: Query,
        deadline: Instant,
    ) -> Result<ReplyBody, Problem> {
        let mut request = Request::new(keyspace, Op::Query(query));
        (request.options.read, request.options.shard) = (Some(Read::Strong), shard);
        Ok(self.look_up(request, deadline).await?.body)
    }
}
