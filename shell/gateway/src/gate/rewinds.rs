//! Detects the request of a rewind that would empty a protected keyspace.

use keyspace::{KeyRange, Query, QueryAnswer, rewind::Rewind};
use node::{Op, ReplyBody, Request};
use tokio::time::Instant;
use types::{Problem, contract::Read};

use super::Pass;

impl Pass {
    /// Whether a rewind names all keys of a keyspace, and returns to a revision without keys. With several shards, a
    /// request does not show the revisions of the other shards, whose keys may be about to return.
    pub(super) async fn is_emptied_by(
        &self,
        keyspace: &str,
        rewind: &Rewind,
        deadline: Instant,
    ) -> Result<bool, Problem> {
        if self.gate.link.view().contract(keyspace).is_some_and(|contract| contract.shards > 1) {
            return Ok(false);
        }
        let limit = rewind.keys.len() as u32 + 1;
        let first_keys = Query::Range { range: KeyRange::default(), limit, keys_only: true };
        let earlier = Query::At { revision: rewind.to, query: Box::new(first_keys.clone()) };
        let Some(keys) = self.all_keys(keyspace, first_keys, deadline).await? else { return Ok(false) };
        let names_all = !keys.is_empty() && keys.iter().all(|key| rewind.keys.contains(key));
        Ok(names_all && self.all_keys(keyspace, earlier, deadline).await?.is_some_and(|keys| keys.is_empty()))
    }

    /// The keys of a range, if one page has them all.
    async fn all_keys(
        &self,
        keyspace: &str,
        query: Query,
        deadline: Instant,
    ) -> Result<Option<Vec<Vec<u8>>>, Problem> {
        let mut request = Request::new(keyspace, Op::Query(query));
        request.options.read = Some(Read::Strong);
        Ok(match self.look_up(request, deadline).await?.body {
            ReplyBody::Answer(QueryAnswer::Range { items, next: None, .. }) => {
                Some(items.into_iter().map(|item| item.key).collect())
            }
            _ => None,
        })
    }
}
