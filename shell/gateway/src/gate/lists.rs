//! Removes from a response the items that its caller may not see.
//!
//! Clients continue a list after the last item of a page. So a page that loses all its items is replaced by the next
//! page, and only the last page can be empty.

use std::collections::BTreeSet;

use access::{Action, Kind, Need, Rights};
use futures_util::future::try_join_all;
use keyspace::{LeaseAnswer, LeaseQuery, LeaseRecord, Query, QueryAnswer, provisional::key_of};
use node::{
    CatalogAnswer, CatalogOp, Op, Reply, ReplyBody, Request,
    degrade::{Lookup, LookupAnswer, WriteState},
    lost_writes::{LostAnswer, LostItem, LostOp},
};
use stream::Answer;
use tokio::time::Instant;
use types::{LeaseId, Problem, SYSTEM_KEYSPACE, shard::split_successor};

use super::{Pass, sees};

/// Most leases whose keys are looked up at once.
const LOOKUPS_MAX: usize = 32;

/// Whether an operation's response may name something that its permissions do not cover.
pub(super) fn is_filtered(op: &Op) -> bool {
    matches!(
        op,
        Op::Catalog(CatalogOp::List)
            | Op::Lost(LostOp::List { .. })
            | Op::Provisional(Lookup::Write(_))
            | Op::Query(Query::Lease(LeaseQuery::Show { .. } | LeaseQuery::List { .. }))
            | Op::Query(Query::Stream(
                stream::Query::Streams { .. }
                    | stream::Query::Groups { .. }
                    | stream::Query::Offsets { .. }
                    | stream::Query::Transactions { .. }
                    | stream::Query::Transaction { .. }
            ))
    )
}

impl Pass {
    /// The visible part of the response to a request.
    pub(super) async fn filter(
        &self,
        mut request: Request,
        mut reply: Reply,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        if let ReplyBody::Catalog(CatalogAnswer::Listed(keyspaces)) = &mut reply.body {
            keyspaces.retain(|keyspace| {
                keyspace.name != SYSTEM_KEYSPACE && split_successor(&keyspace.name).is_none()
            });
        }
        if self.under.is_some() {
            return Ok(reply);
        }
        loop {
            let next = match (&request.op, &mut reply.body) {
                (
                    &Op::Query(Query::Lease(LeaseQuery::List { shard, limit, .. })),
                    ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::List { leases, more, .. })),
                ) => {
                    let hidden = self.hidden_leases(&request.keyspace, leases, deadline).await?;
                    let last = page(leases, *more, |(id, _)| !hidden.contains(id), |(id, _)| *id);
                    last.map(|id| Op::Query(Query::Lease(LeaseQuery::List { shard, after: Some(id), limit })))
                }
                (_, body) => self.with_rights(|rights| retain_visible(rights, &request.keyspace, body))?,
            };
            let Some(next) = next else { return Ok(reply) };
            request.op = next;
            reply = self.look_up(request.clone(), deadline).await?;
        }
    }

    /// The leases with a key that the caller may not see.
    async fn hidden_leases(
        &self,
        keyspace: &str,
        leases: &[(LeaseId, LeaseRecord)],
        deadline: Instant,
    ) -> Result<BTreeSet<LeaseId>, Problem> {
        let mut hidden = BTreeSet::new();
        let sees_all = |rights: &Rights| {
            [Action::Read, Action::Write]
                .into_iter()
                .any(|action| rights.allows(&Need::all(action, keyspace, Kind::Keys)))
        };
        // etcd's own scheme denies the whole list instead.
        if !self.has_stored_rights() || self.with_rights(sees_all)? {
            return Ok(hidden);
        }
        let with_keys: Vec<LeaseId> =
            leases.iter().filter(|(_, lease)| lease.keys > 0).map(|(id, _)| *id).collect();
        for ids in with_keys.chunks(LOOKUPS_MAX) {
            let lookups: Vec<_> = ids.iter().map(|id| self.keys_of(keyspace, *id, deadline)).collect();
            let keys = try_join_all(lookups).await?;
            self.with_rights(|rights| {
                for (id, keys) in ids.iter().zip(&keys) {
                    if !keys.iter().all(|key| sees_key(rights, keyspace, key)) {
                        hidden.insert(*id);
                    }
                }
            })?;
        }
        Ok(hidden)
    }
}

fn sees_key(rights: &Rights, keyspace: &str, key: &[u8]) -> bool {
    [Action::Read, Action::Write].into_iter().any(|action| rights.allows(&Need::key(action, keyspace, key)))
}

/// Filters a page. Returns the position of its last item if the next page must replace it.
fn page<T, P>(
    items: &mut Vec<T>,
    more: bool,
    is_visible: impl FnMut(&T) -> bool,
    position: impl FnOnce(&T) -> P,
) -> Option<P> {
    let last = items.last().map(position);
    items.retain(is_visible);
    last.filter(|_| more && items.is_empty())
}

/// Filters a response. Returns the request for the next page if that must replace it.
pub(super) fn retain_visible(rights: &Rights, keyspace: &str, body: &mut ReplyBody) -> Option<Op> {
    match body {
        ReplyBody::Catalog(CatalogAnswer::Listed(keyspaces)) => {
            keyspaces.retain(|keyspace| rights.allows(&Need::Visible(keyspace.name.as_str().into())));
        }
        ReplyBody::Lost(LostAnswer::Listed { items, more }) => {
            let is_visible =
                |item: &LostItem| rights.is_root() || rights.allows(&Need::Copy(keyspace_of(item).into()));
            let last = page(items, *more, is_visible, LostItem::id)?;
            return Some(Op::Lost(LostOp::List { after: Some(last) }));
        }
        ReplyBody::Lookup(answer) => {
            if let LookupAnswer::Write(WriteState::Decided(_, difference)) = &mut **answer {
                difference.take_if(|difference| {
                    let key = key_of(&difference.write.command);
                    !rights.allows(&Need::Copy(keyspace.into()))
                        && !key.is_some_and(|key| rights.allows(&Need::key(Action::Read, keyspace, key)))
                });
            }
        }
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { keys, .. })) => {
            keys.retain(|key| sees_key(rights, keyspace, key));
        }
        ReplyBody::Answer(QueryAnswer::Stream { result: Ok(answer), .. }) => {
            // A backup must name the streams and groups that it omits.
            let is_inventory = matches!(answer, Answer::Streams { .. } | Answer::Groups { .. });
            if is_inventory && rights.allows(&Need::Cluster(Action::Backup)) {
                return None;
            }
            let next = retain_visible_names(answer, |kind, name| sees(rights, keyspace, kind, name))?;
            return Some(Op::Query(Query::Stream(next)));
        }
        _ => {}
    }
    None
}

fn retain_visible_names(answer: &mut Answer, sees: impl Fn(Kind, &str) -> bool) -> Option<stream::Query> {
    match answer {
        Answer::Streams { streams, more } => {
            let last = page(
                streams,
                *more,
                |stream| sees(Kind::Streams, &stream.name),
                |stream| stream.name.clone(),
            )?;
            return Some(stream::Query::Streams { after: Some(last) });
        }
        Answer::Groups { groups, more } => {
            let last = page(groups, *more, |(name, _)| sees(Kind::Groups, name), |(name, _)| name.clone())?;
            return Some(stream::Query::Groups { after: Some(last) });
        }
        Answer::Transactions { transactions, more } => {
            let last =
                page(transactions, *more, |info| sees(Kind::Transactions, &info.id), |info| info.id.clone())?;
            return Some(stream::Query::Transactions { after: Some(last) });
        }
        Answer::Partial { answer, unavailable } => {
            unavailable.retain(|partition| sees(Kind::Streams, &partition.at.stream));
            return retain_visible_names(answer, sees);
        }
        // This page has its own position of the next page.
        Answer::Offsets { offsets, .. } => offsets.retain(|offset| sees(Kind::Streams, &offset.at.stream)),
        Answer::Transaction(Some((_, partitions))) => partitions.retain(|at| sees(Kind::Streams, &at.stream)),
        _ => {}
    }
    None
}

fn keyspace_of(item: &LostItem) -> &str {
    match item {
        LostItem::Write(write) => &write.keyspace,
        LostItem::Bound(bound) => &bound.keyspace,
        LostItem::More(more) => &more.keyspace,
        LostItem::Recovery(risks) => &risks.keyspace,
    }
}
