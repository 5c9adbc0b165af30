//! Commands on all keys of a keyspace. They read pages, each small enough not to delay other requests for long.

use access::{Action, Kind, Need};
use bytes::Bytes;
use gateway::unexpected;
use keyspace::{
    Item, KeyRange, Keys, Query, QueryAnswer, Txn, TxnOp, count_limit, prefix_range, program::may_be_deadline,
};
use node::{Op, ReplyBody};
use redis::{Answer, Content, Failure, ParsedCommand, Protocol, Reply, all_keys, find, glob, is_head};
use tokio::time::Instant;
use types::{
    ErrorCode, Problem, SessionToken,
    limits::{COUNT_KEYS_MAX, RANGE_ITEMS_MAX},
};

use super::{
    RedisApi,
    api::{KeyspaceSession, TIME_LIMIT, scope},
};

/// Largest response to `KEYS`, in bytes.
const KEYS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of value bytes that one step of `FLUSHDB` deletes: half of a transaction's limit.
const FLUSH_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Number of keys in a step of `SCAN` by default, as in Redis.
const SCAN_COUNT_DEFAULT: u32 = 10;

/// One page of keys.
struct Page {
    items: Vec<Item>,
    next: Option<Vec<u8>>,
    /// The revision at which further pages can be read; `None` if the shards have separate revisions.
    revision: Option<u64>,
}

impl RedisApi {
    /// `KEYS pattern`: all matching keys, at one revision.
    pub(super) async fn keys(&self, session: KeyspaceSession<'_>, pattern: &[u8]) -> Answer {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let mut range = prefix_range(glob::prefix(pattern));
        let mut revision = None;
        loop {
            let page = self.page(session, &range, RANGE_ITEMS_MAX, true, revision).await?;
            for item in page.items.into_iter().filter(|item| glob::matches(pattern, &item.key)) {
                bytes += item.key.len();
                found.push(Reply::Bulk(item.key.into()));
            }
            if bytes > KEYS_BYTES_MAX {
                return Err(Failure::known("ERR quorate: the response would have too many keys; use SCAN"));
            }
            let Some(next) = page.next else { return Ok(Reply::Array(found)) };
            (range.start, revision) = (next, page.revision);
        }
    }

    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`, in the order of the keys.
    pub(super) async fn scan(&self, session: KeyspaceSession<'_>, arguments: &[Bytes]) -> Answer {
        let cursor: Option<u64> = std::str::from_utf8(&arguments[1]).ok().and_then(|text| text.parse().ok());
        let cursor = cursor.ok_or(Failure::known("ERR invalid cursor"))?;
        let (mut pattern, mut count, mut kind): (&[u8], _, _) = (b"*", SCAN_COUNT_DEFAULT, None);
        if !arguments.len().is_multiple_of(2) {
            return Err(Failure::SYNTAX);
        }
        for option in arguments[2..].chunks_exact(2) {
            match option[0].to_ascii_lowercase().as_slice() {
                b"match" => pattern = &option[1],
                b"type" => kind = Some(option[1].to_ascii_lowercase()),
                b"count" => {
                    let text = std::str::from_utf8(&option[1]).ok();
                    let given: Option<i64> = text.and_then(|text| text.parse().ok());
                    let given = given.ok_or(Failure::known("ERR value is not an integer or out of range"))?;
                    let given = u32::try_from(given.min(i64::from(RANGE_ITEMS_MAX))).unwrap_or(0);
                    count = if given == 0 { return Err(Failure::SYNTAX) } else { given };
                }
                _ => return Err(Failure::SYNTAX),
            }
        }
        if kind.is_some() && self.leaderless_contract(session.keyspace).is_some() {
            return Err(Failure::known("ERR quorate: all keys of a leaderless keyspace have the same type"));
        }
        let mut range = prefix_range(glob::prefix(pattern));
        if cursor != 0 {
            let next = self.cursors().find(self.user_name(), session.keyspace, cursor);
            let next = next.ok_or(Failure::known(
                "ERR invalid cursor: it is from another node, user or database, or has expired after 4096 newer \
                 cursors; start again with 0",
            ))?;
            range.start = range.start.max(next);
        }
        let page = self.page(session, &range, count, kind.is_none(), None).await?;
        let mut items = page.items;
        items.retain(|item| glob::matches(pattern, &item.key));
        let keys = match kind {
            Some(kind) => self.keys_of_type(session, items, &kind).await?,
            None => items.into_iter().map(|item| item.key.into()).collect(),
        };
        let found = keys.into_iter().map(Reply::Bulk).collect();
        let cursor =
            page.next.map_or(0, |next| self.cursors().begin(self.user_name(), session.keyspace, next));
        Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(found)]))
    }

    /// The sorted keys of the items that have a type. Only `TYPE` can tell a collection's head from a copy of it.
    async fn keys_of_type(
        &self,
        session: KeyspaceSession<'_>,
        items: Vec<Item>,
        kind: &[u8],
    ) -> Result<Vec<Bytes>, Failure> {
        let command = find(b"type").expect("the command exists");
        let (mut keys, mut commands) = (Vec::new(), Vec::new());
        for Item { key, row, .. } in items {
            if is_head(&row.value) {
                commands.push(ParsedCommand::new(command, vec![command.name.into(), key.into()]));
            } else if Content::of(row.value.into()).kind().as_bytes() == kind {
                keys.push(Bytes::from(key));
            }
        }
        let wanted = [b"+", kind, b"\r\n"].concat();
        for (parsed, reply) in commands.iter().zip(self.run(session, Protocol::Two, &commands).await.replies)
        {
            match reply {
                Reply::Error(error) => return Err(Failure(error)),
                Reply::Encoded(reply) if reply == wanted => keys.extend(parsed.keys().cloned()),
                _ => {}
            }
        }
        keys.sort_unstable();
        Ok(keys)
    }

    /// Number of keys.
    pub(super) async fn count(&self, session: KeyspaceSession<'_>) -> Result<u64, Failure> {
        let (mut range, mut total, mut revision) = (KeyRange::default(), 0, None);
        let limit = self.gateway().view().map_or(COUNT_KEYS_MAX, |node| count_limit(node.cluster_version()));
        loop {
            let query = Query::Count { range: range.clone(), limit };
            match self.question(session, query, revision).await? {
                QueryAnswer::Count { count, next, revision: at } => {
                    total += count;
                    let Some(next) = next else { return Ok(total) };
                    (range.start, revision) = (next, Some(at).filter(|revision| *revision > 0));
                }
                _ => return Err(Failure::from(&unexpected())),
            }
        }
    }

    /// Number of keys, and of those with a time to live.
    pub(super) async fn tally(&self, session: KeyspaceSession<'_>) -> Result<(usize, usize), Failure> {
        let (mut range, mut keys, mut expires) = (KeyRange::default(), 0, 0);
        loop {
            let page = self.page(session, &range, RANGE_ITEMS_MAX, true, None).await?;
            keys += page.items.len();
            expires += page
                .items
                .iter()
                .filter_map(|item| item.row.lease)
                .filter(|id| !may_be_deadline(*id))
                .count();
            let Some(next) = page.next else { break };
            range.start = next;
        }
        let deadlines = self.deadlines(session.keyspace).await.map_err(|problem| Failure::from(&problem))?;
        Ok((keys, keys.min(expires + deadlines as usize)))
    }

    /// Number of keys with a deadline in this node's replicas.
    async fn deadlines(&self, keyspace: &str) -> Result<u64, Problem> {
        let node = self.node()?.under(vec![Need::all(Action::Read, keyspace, Kind::Keys).into_owned()]);
        let groups = node.status().await?.groups;
        Ok(groups.iter().filter(|group| group.keyspace == keyspace).map(|group| group.redis.deadlines).sum())
    }

    /// `RANDOMKEY`: every key has the same probability.
    pub(super) async fn random_key(&self, session: KeyspaceSession<'_>) -> Answer {
        let keys = self.count(session).await?;
        if keys == 0 {
            return Ok(Reply::Null);
        }
        let mut before = getrandom::u64().unwrap_or_default() % keys;
        let mut range = KeyRange::default();
        while before > 0 {
            let limit = before.min(u64::from(COUNT_KEYS_MAX)) as u32;
            let query = Query::Count { range: range.clone(), limit };
            let QueryAnswer::Count { count, next: Some(next), .. } =
                self.question(session, query, None).await?
            else {
                // Keys were deleted meanwhile, so the first key is used instead.
                range = KeyRange::default();
                break;
            };
            (range.start, before) = (next, before.saturating_sub(count));
        }
        let page = self.page(session, &range, 1, true, None).await?;
        Ok(Reply::maybe(page.items.into_iter().next().map(|item| item.key.into())))
    }

    /// Empties keyspaces one after the other, since no step can cover two. It deletes nothing if one of them is
    /// protected, or if the client may not change all its keys.
    pub(super) async fn flush(&self, keyspaces: &[&str], session: &SessionToken) -> Answer {
        for keyspace in keyspaces {
            self.check_flush(keyspace).await.map_err(|problem| Failure::from(&problem))?;
        }
        let node = self.node().map_err(|problem| Failure::from(&problem))?;
        for &keyspace in keyspaces {
            let steps = Box::pin(self.delete_all(keyspace, session));
            node.delete_all_keys(keyspace, steps).await.map_err(|problem| Failure::from(&problem))?;
        }
        Ok(Reply::OK)
    }

    async fn check_flush(&self, keyspace: &str) -> Result<(), Problem> {
        self.permit(&all_keys(keyspace)).await?;
        self.node()?.check_unprotected(keyspace, None).await
    }

    /// Deletes in steps, each of which is atomic.
    async fn delete_all(&self, keyspace: &str, session: &SessionToken) -> Result<(), Problem> {
        let (node, step) = (self.node()?, || scope(keyspace, session, Instant::now() + TIME_LIMIT));
        loop {
            // This read never degrades: an old replica without keys does not prove that the keyspace is empty.
            let query = Query::Range { range: KeyRange::default(), limit: RANGE_ITEMS_MAX, keys_only: true };
            let (QueryAnswer::Range { items, .. }, _) = node.query(step(), query).await? else {
                return Err(unexpected());
            };
            let mut bytes = 0;
            let fits = |item: &&Item| {
                bytes += item.value_bytes;
                bytes <= FLUSH_BYTES_MAX
            };
            let some = items.iter().take_while(fits).count().max(1);
            let Some(last) = items.get(some - 1) else { return Ok(()) };
            let end = [last.key.as_slice(), &[0]].concat();
            let delete = TxnOp::delete(Keys::Range(KeyRange { start: Vec::new(), end: Some(end) }));
            let txn = Txn { then: vec![delete], ..Txn::default() };
            let (deleted, _) = node.txn(step(), txn).await?;
            deleted.map_err(|outcome| redis::refused(&outcome).unwrap_or_else(unexpected))?;
        }
    }

    async fn page(
        &self,
        session: KeyspaceSession<'_>,
        range: &KeyRange,
        limit: u32,
        keys_only: bool,
        revision: Option<u64>,
    ) -> Result<Page, Failure> {
        let query = Query::Range { range: range.clone(), limit, keys_only };
        match self.question(session, query, revision).await? {
            QueryAnswer::Range { revision, items, next } => {
                Ok(Page { items, next, revision: Some(revision).filter(|revision| *revision > 0) })
            }
            _ => Err(Failure::from(&unexpected())),
        }
    }

    async fn question(
        &self,
        session: KeyspaceSession<'_>,
        query: Query,
        at: Option<u64>,
    ) -> Result<QueryAnswer, Failure> {
        self.pace().await?;
        let query = match at {
            Some(revision) => Query::At { revision, query: Box::new(query) },
            None => query,
        };
        let deadline = Instant::now() + TIME_LIMIT;
        let answered = self.ask_degradable(session.keyspace, Op::Query(query), session.token, deadline).await;
        let node::Reply { mut body, receipt } = answered.map_err(|problem| Failure::from(&problem))?;
        // A read at a revision needs a majority, so the next page must not name one.
        if receipt.degraded.is_some()
            && let ReplyBody::Answer(
                QueryAnswer::Range { revision, .. } | QueryAnswer::Count { revision, .. },
            ) = &mut body
        {
            *revision = 0;
        }
        match body {
            ReplyBody::Answer(QueryAnswer::NotReadable(_)) => Err(Failure::from(&Problem::not_applied(
                ErrorCode::Compacted,
                "the keyspace changed too much while it was read",
                "retry, or use SCAN",
            ))),
            ReplyBody::Answer(answer) => Ok(answer),
            _ => Err(Failure::from(&unexpected())),
        }
    }
}
