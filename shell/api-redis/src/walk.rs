//! Commands on all keys of a keyspace. They read pages, each small enough not to delay other requests for long.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use access::{Action, Kind, Need};
use bytes::Bytes;
use gateway::Scope;
use keyspace::{
    COUNT_UNLIMITED, Item, KeyRange, Keys, LeaseQuery, Query, QueryAnswer, Txn, TxnOp, prefix_range,
};
use node::{Op, Options, ReplyBody};
use redis::{
    Answer, Content, Failure, ParsedCommand, Program, Protocol, Reply, all_keys, find, glob, is_head,
};
use tokio::time::Instant;
use types::{
    ErrorCode, GroupId, Problem, SessionToken,
    contract::{Read, Replication},
    limits::{COUNT_KEYS_MAX, KEY_BYTES_MAX, RANGE_ITEMS_MAX, RUN_KEY_PREFIX},
    unexpected,
};

use super::{
    RedisApi,
    api::{KeyspaceSession, TIME_LIMIT, request, scope},
    clients::ClientEntry,
    cursors::ScanPosition,
};

/// Largest response to `KEYS`, in bytes.
const KEYS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of value bytes that one step of `FLUSHDB` deletes: half of a transaction's limit.
const FLUSH_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Maximum size of the keys that such a step names.
const FLUSH_KEY_BYTES_MAX: usize = 512 * 1024;
/// Number of keys in a step of `SCAN` by default, as in Redis.
const SCAN_COUNT_DEFAULT: u32 = 10;
/// Time for which a scan at the cluster port still covers a shard that its node has led. The client may have scanned the
/// next leader before the change.
const SCAN_FORMER_SHARDS_FOR: Duration = Duration::from_secs(600);

/// One page of keys.
struct Page {
    items: Vec<Item>,
    next: Option<Vec<u8>>,
    /// The revision at which further pages can be read; `None` if the shards have separate revisions.
    revision: Option<u64>,
}

/// The keys that can match a pattern. A longer prefix than any key would be no valid bound.
fn range_of(pattern: &[u8]) -> KeyRange {
    let prefix = glob::prefix(pattern);
    prefix_range(&prefix[..prefix.len().min(KEY_BYTES_MAX)])
}

impl RedisApi {
    /// The shards that a listing reads in turn. `None` stands for all shards at once.
    async fn listed_shards(
        &self,
        keyspace: &str,
        pattern: &[u8],
        client: &ClientEntry,
        led_within: Duration,
    ) -> Result<Vec<Option<u32>>, Failure> {
        // Some clients send such a pattern only to the last master that they knew for its tag. Others ask all masters.
        if self.masters().is_some()
            && let Some(shard) = range_of(pattern).tagged_shard(self.slot_sharding(keyspace)?)
        {
            let is_listed = client.asks_one_master()
                || self
                    .own_shards(keyspace, SCAN_FORMER_SHARDS_FOR)
                    .await?
                    .is_some_and(|own| own.contains(&shard));
            return Ok(Vec::from_iter(is_listed.then_some(Some(shard))));
        }
        let own = self.own_shards(keyspace, led_within).await?;
        Ok(own.map_or(vec![None], |shards| shards.into_iter().map(Some).collect()))
    }

    /// The shards that a count visits.
    async fn visited_shards(&self, keyspace: &str) -> Result<Vec<Option<u32>>, Failure> {
        Ok(match self.own_shards(keyspace, Duration::ZERO).await? {
            Some(own) => own.into_iter().map(Some).collect(),
            None => self.each_shard(keyspace),
        })
    }

    /// All shards. A single shard is not named, since this node may not know the keyspace's contract yet.
    fn each_shard(&self, keyspace: &str) -> Vec<Option<u32>> {
        match self.setup(keyspace).contract.shards {
            1 => vec![None],
            shards => (0..shards).map(Some).collect(),
        }
    }

    fn first_group(&self, keyspace: &str) -> Option<GroupId> {
        self.gateway().view().ok()?.first_group(keyspace)
    }

    /// Repeats a walk over numbered shards until no reshard has given the numbers another meaning meanwhile.
    async fn in_same_shards<F: Future>(&self, keyspace: &str, walk: impl Fn() -> F) -> F::Output {
        loop {
            let first_group = self.first_group(keyspace);
            let result = walk().await;
            if self.first_group(keyspace) == first_group {
                return result;
            }
        }
    }

    /// `KEYS pattern`: all matching keys. With one shard, they are those of one revision.
    pub(super) async fn keys(
        &self,
        session: KeyspaceSession<'_>,
        client: &ClientEntry,
        pattern: &[u8],
    ) -> Answer {
        self.in_same_shards(session.keyspace, || self.matching_keys(session, client, pattern)).await
    }

    async fn matching_keys(
        &self,
        session: KeyspaceSession<'_>,
        client: &ClientEntry,
        pattern: &[u8],
    ) -> Answer {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for shard in self.listed_shards(session.keyspace, pattern, client, Duration::ZERO).await? {
            let mut range = range_of(pattern);
            let mut revision = None;
            loop {
                let page = self.page(session, shard, &range, RANGE_ITEMS_MAX, true, revision).await?;
                for item in page.items.into_iter().filter(|item| glob::matches(pattern, &item.key)) {
                    bytes += item.key.len();
                    found.push(Reply::Bulk(item.key.into()));
                }
                if bytes > KEYS_BYTES_MAX {
                    return Err(Failure::known(
                        "ERR quorate: the response would have too many keys; use SCAN",
                    ));
                }
                let Some(next) = page.next else { break };
                (range.start, revision) = (next, page.revision);
            }
        }
        Ok(Reply::Array(found))
    }

    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`, in the order of the keys.
    pub(super) async fn scan(
        &self,
        session: KeyspaceSession<'_>,
        client: &ClientEntry,
        arguments: &[Bytes],
    ) -> Answer {
        let cursor: Option<u64> = std::str::from_utf8(&arguments[1]).ok().and_then(|text| text.parse().ok());
        let cursor = cursor.ok_or(Failure::known("ERR invalid cursor"))?;
        let (mut pattern, mut count, mut kind): (&[u8], _, _) = (b"*", SCAN_COUNT_DEFAULT, None);
        if !arguments.len().is_multiple_of(2) {
            return Err(Failure::SYNTAX);
        }
        for option in arguments[2..].as_chunks::<2>().0 {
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
        let mut range = range_of(pattern);
        let ScanPosition { first_group, mut shards, mut finished, next_key } = if cursor == 0 {
            let first_group = self.first_group(session.keyspace);
            let shards =
                self.listed_shards(session.keyspace, pattern, client, SCAN_FORMER_SHARDS_FOR).await?;
            ScanPosition { first_group, shards, finished: Vec::new(), next_key: Vec::new() }
        } else {
            let next = self.cursors().find(self.principal(), session.keyspace, cursor);
            next.ok_or(Failure::known(
                "ERR invalid cursor: it is from another node, user or database, or was displaced at the limit of 4096 \
                 cursors; start again with 0",
            ))?
        };
        let Some(shard) = shards.pop() else {
            return Ok(Reply::Array(vec![Reply::text("0"), Reply::Array(Vec::new())]));
        };
        range.start = range.start.max(next_key);
        let page = self.page(session, shard, &range, count, kind.is_none(), None).await;
        if shard.is_some() && self.first_group(session.keyspace) != first_group {
            // After a reshard, the rest of the old shards can be in any new shard. A scan may repeat keys.
            let all = ScanPosition { first_group, shards: vec![None], finished, next_key: Vec::new() };
            return Ok(self.scan_reply(session, client, cursor, all, Vec::new()));
        }
        let page = page?;
        let mut items = page.items;
        items.retain(|item| glob::matches(pattern, &item.key));
        let keys = match kind {
            Some(kind) => self.keys_of_type(session, items, &kind).await?,
            None => items.into_iter().map(|item| item.key.into()).collect(),
        };
        let found = keys.into_iter().map(Reply::Bulk).collect();
        if page.next.is_some() {
            shards.push(shard);
        } else {
            finished.push(shard);
        }
        if shards.is_empty() && shard.is_some() && self.masters().is_some() {
            // The client may count all slots as scanned that this node has now.
            shards = self.listed_shards(session.keyspace, pattern, client, SCAN_FORMER_SHARDS_FOR).await?;
            shards.retain(|shard| !finished.contains(shard));
        }
        let rest = ScanPosition { first_group, shards, finished, next_key: page.next.unwrap_or_default() };
        Ok(self.scan_reply(session, client, cursor, rest, found))
    }

    /// The reply to the step at this cursor.
    fn scan_reply(
        &self,
        session: KeyspaceSession<'_>,
        client: &ClientEntry,
        cursor: u64,
        rest: ScanPosition,
        found: Vec<Reply>,
    ) -> Reply {
        self.cursors().mark_used(self.principal(), cursor);
        let cursor = if rest.shards.is_empty() {
            0
        } else {
            self.cursors().begin(self.principal(), client.id(), session.keyspace, rest)
        };
        Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(found)])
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
        self.in_same_shards(session.keyspace, || async {
            let shards = self.visited_shards(session.keyspace).await?;
            Ok(self.count_each(session, &shards).await?.iter().sum())
        })
        .await
    }

    async fn count_each(
        &self,
        session: KeyspaceSession<'_>,
        shards: &[Option<u32>],
    ) -> Result<Vec<u64>, Failure> {
        let mut counts = Vec::new();
        for shard in shards {
            counts.push(self.count_shard(session, *shard).await?);
        }
        Ok(counts)
    }

    async fn count_shard(&self, session: KeyspaceSession<'_>, shard: Option<u32>) -> Result<u64, Failure> {
        let (mut range, mut total, mut revision) = (KeyRange::default(), 0, None);
        loop {
            let query = Query::Count { range: range.clone(), limit: COUNT_UNLIMITED };
            match self.question(session, shard, query, revision).await? {
                QueryAnswer::Count { count, next, revision: at } => {
                    total += count;
                    let Some(next) = next else { return Ok(total) };
                    (range.start, revision) = (next, Some(at).filter(|revision| *revision > 0));
                }
                _ => return Err(Failure::from(&unexpected())),
            }
        }
    }

    /// Number of keys, and of those with a time to live. It reads the shards' counters and leases, and one key of each.
    pub(super) async fn tally(&self, session: KeyspaceSession<'_>) -> Result<(usize, usize), Failure> {
        // After a read, even a new leader has applied all acknowledged writes.
        self.page(session, None, &KeyRange::default(), 1, true, None).await?;
        self.sum_counters(session).await.map_err(|problem| Failure::from(&problem))
    }

    async fn sum_counters(&self, session: KeyspaceSession<'_>) -> Result<(usize, usize), Problem> {
        let KeyspaceSession { keyspace, token } = session;
        let node = self.node()?.under(vec![Need::all(Action::Read, keyspace, Kind::Keys).into_owned()]);
        let with_runs = node.with_run_keys();
        let (status, mut keys, mut expires) = (node.status().await?, 0_u64, 0);
        for (shard, replica) in (0..).zip(node.leading_replicas(&status, keyspace).await) {
            let replica = replica?;
            (keys, expires) = (keys + replica.keys, expires + replica.deadlines);
            // The shard's counter includes the keys of durable functions.
            let is_degraded = self.is_degraded(keyspace, None);
            let mut rest = (!is_degraded).then(|| RUN_KEY_PREFIX.to_vec());
            while let Some(start) = rest {
                let query = Query::Count { range: KeyRange { start, end: None }, limit: COUNT_UNLIMITED };
                let options = Options { session: token.clone(), shard: Some(shard), ..Options::default() };
                let of_shard = Scope::new(keyspace, TIME_LIMIT).with(options);
                let (QueryAnswer::Count { count, next, .. }, _) = with_runs.query(of_shard, query).await?
                else {
                    return Err(unexpected());
                };
                (keys, rest) = (keys.saturating_sub(count), next);
            }
            // A degraded node cannot list leases, and none of them ends there.
            let (mut after, mut has_more) = (None, !is_degraded);
            while has_more {
                let list = LeaseQuery::List { shard, after, limit: RANGE_ITEMS_MAX };
                let (page, _) =
                    node.leases(scope(keyspace, token, Instant::now() + TIME_LIMIT), list).await?;
                expires += page.leases.iter().map(|(_, lease)| lease.keys).sum::<u64>();
                (after, has_more) = (page.next, page.next.is_some());
            }
        }
        Ok((keys as usize, keys.min(expires) as usize))
    }

    /// `RANDOMKEY`: every key has the same probability.
    pub(super) async fn random_key(&self, session: KeyspaceSession<'_>) -> Answer {
        let shards = self.each_shard(session.keyspace);
        let counts = self.count_each(session, &shards).await?;
        let keys: u64 = counts.iter().sum();
        if keys == 0 {
            return Ok(Reply::Null);
        }
        let mut before = getrandom::u64().unwrap_or_default() % keys;
        let mut at = 0;
        while before >= counts[at] {
            before -= counts[at];
            at += 1;
        }
        let (shard, mut range) = (shards[at], KeyRange::default());
        while before > 0 {
            let limit = before.min(u64::from(COUNT_KEYS_MAX)) as u32;
            let query = Query::Count { range: range.clone(), limit };
            let QueryAnswer::Count { count, next: Some(next), .. } =
                self.question(session, shard, query, None).await?
            else {
                // Keys were deleted meanwhile, so the first key is used instead.
                range = KeyRange::default();
                break;
            };
            (range.start, before) = (next, before.saturating_sub(count));
        }
        let page = self.page(session, shard, &range, 1, true, None).await?;
        Ok(Reply::maybe(page.items.into_iter().next().map(|item| item.key.into())))
    }

    /// Empties keyspaces one after the other, since no step can cover two. It deletes nothing if one of them is
    /// protected, or if the client may not change all its keys.
    pub(super) async fn flush(&self, keyspaces: &[&str], session: &SessionToken) -> Answer {
        for keyspace in keyspaces {
            if self.masters().is_some() {
                self.slot_sharding(keyspace)?;
            }
            self.check_flush(keyspace).await.map_err(|problem| Failure::from(&problem))?;
        }
        let node = self.node().map_err(|problem| Failure::from(&problem))?;
        let has_deleted = AtomicBool::new(false);
        for &keyspace in keyspaces {
            let steps = Box::pin(self.in_same_shards(keyspace, || async {
                // Also at the cluster port: a shard can move to a master that the client has already flushed.
                for shard in self.each_shard(keyspace) {
                    let deleted = self.delete_all(keyspace, shard, session, &has_deleted).await;
                    deleted.map_err(|problem| match has_deleted.load(Ordering::Relaxed) {
                        true => Problem { applied: types::Applied::Unknown, ..problem },
                        false => problem,
                    })?;
                }
                Ok(())
            }));
            node.delete_all_keys(keyspace, steps).await.map_err(|problem| Failure::from(&problem))?;
        }
        Ok(Reply::OK)
    }

    /// The other keyspaces of a `FLUSHALL` in a transaction, if the client may empty them all.
    pub(super) async fn flushed_beside(&self, keyspace: &str) -> Result<Vec<&str>, Problem> {
        let others = self.other_keyspaces(keyspace).await?;
        for other in &others {
            self.check_flush(other).await?;
        }
        Ok(others)
    }

    async fn check_flush(&self, keyspace: &str) -> Result<(), Problem> {
        self.permit(&all_keys(keyspace)).await?;
        self.node()?.check_unprotected(keyspace, None).await
    }

    /// Deletes in steps, each of which is atomic. The steps pass the keys once, so writers cannot prolong them.
    async fn delete_all(
        &self,
        keyspace: &str,
        shard: Option<u32>,
        session: &SessionToken,
        has_deleted: &AtomicBool,
    ) -> Result<(), Problem> {
        let (node, step) = (self.node()?, || scope(keyspace, session, Instant::now() + TIME_LIMIT));
        let is_raft = self.setup(keyspace).contract.replication == Replication::Raft;
        // A weaker read could lack keys from before the command.
        let read = is_raft.then_some(Read::Strong);
        let options = Options { session: session.clone(), shard, read, ..Options::default() };
        // Only a program can note that its deletions have no events. It must name each of its keys, as must a
        // transaction with several shards.
        let is_noted = is_raft && self.event_classes().is_on();
        let names_keys = is_noted || self.setup(keyspace).contract.shards > 1;
        let (mut rest, mut first_revision) = (Some(Vec::new()), None);
        while let Some(start) = rest {
            // This read never degrades: an old replica without keys does not prove that the keyspace is empty.
            let query = Query::Range {
                range: KeyRange { start, end: None },
                limit: RANGE_ITEMS_MAX,
                keys_only: true,
                descending: false,
            };
            let of_shard = Scope::new(keyspace, TIME_LIMIT).with(options.clone());
            let (QueryAnswer::Range { mut items, next, revision }, _) = node.query(of_shard, query).await?
            else {
                return Err(unexpected());
            };
            // A page of newer keys needs no write, so the steps overtake a client that writes ascending keys.
            let began = *first_revision.get_or_insert(revision);
            let is_newer = |item: &&Item| is_raft && began > 0 && item.row.create_revision > began;
            items.drain(..items.iter().take_while(is_newer).count());
            let (mut bytes, mut key_bytes) = (0, 0);
            let fits = |item: &&Item| {
                bytes += item.value_bytes;
                key_bytes += if names_keys { item.key.len() } else { 0 };
                bytes <= FLUSH_BYTES_MAX && key_bytes <= FLUSH_KEY_BYTES_MAX
            };
            let some = items.iter().take_while(fits).count().max(1);
            rest = items.get(some).map(|item| item.key.clone()).or(next);
            let Some(last) = items.get(some - 1) else { continue };
            if is_noted {
                let keys = || items[..some].iter().map(|item| Bytes::from(item.key.clone()));
                let program = || Program {
                    commands: vec![["del".into()].into_iter().chain(keys()).collect()],
                    is_part_of_flush: true,
                    ..Program::default()
                };
                self.send_program(KeyspaceSession { keyspace, token: session }, &program, None).await?;
                has_deleted.store(true, Ordering::Relaxed);
                continue;
            }
            let range =
                KeyRange { start: items[0].key.clone(), end: Some([last.key.as_slice(), &[0]].concat()) };
            let then = match names_keys {
                true => items.into_iter().take(some).map(|item| TxnOp::delete(Keys::One(item.key))).collect(),
                false => vec![TxnOp::delete(Keys::Range(range))],
            };
            let txn = Txn { then, ..Txn::default() };
            let (deleted, _) = node.txn(step(), txn).await?;
            deleted.map_err(|outcome| redis::refused(&outcome).unwrap_or_else(unexpected))?;
            has_deleted.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn page(
        &self,
        session: KeyspaceSession<'_>,
        shard: Option<u32>,
        range: &KeyRange,
        limit: u32,
        keys_only: bool,
        revision: Option<u64>,
    ) -> Result<Page, Failure> {
        // The keys of one tag can be listed while other shards are down.
        let sharding = self.setup(session.keyspace).contract.sharding();
        let shard = shard.or(range.tagged_shard(sharding).filter(|_| sharding.shards > 1));
        let query = Query::Range { range: range.clone(), limit, keys_only, descending: false };
        match self.question(session, shard, query, revision).await? {
            QueryAnswer::Range { revision, items, next } => {
                Ok(Page { items, next, revision: Some(revision).filter(|revision| *revision > 0) })
            }
            _ => Err(Failure::from(&unexpected())),
        }
    }

    async fn question(
        &self,
        session: KeyspaceSession<'_>,
        shard: Option<u32>,
        query: Query,
        at: Option<u64>,
    ) -> Result<QueryAnswer, Failure> {
        self.pace().await?;
        let query = match at.filter(|_| self.setup(session.keyspace).contract.shards == 1) {
            Some(revision) => Query::At { revision, query: Box::new(query) },
            None => query,
        };
        let mut request = request(session.keyspace, Op::Query(query), session.token);
        (request.options.shard, request.options.may_degrade) = (shard, self.may_degrade());
        let answered =
            self.node().map_err(|problem| Failure::from(&problem))?.request(request, TIME_LIMIT).await;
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
            body => body.into_answer().map_err(|problem| Failure::from(&problem)),
        }
    }
}
