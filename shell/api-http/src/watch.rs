//! Watches, as server-sent events (WHATWG HTML, section 9.2): one event for each revision, with a position as its
//! id, so that a client that reconnects continues there.
//!
//! The bytes on their way to a client are bounded: the node sends a watch no more than its credit, which is renewed
//! only when the connection takes the next bytes.

mod merged;

use std::time::Duration;

use axum::{
    extract::Extension,
    http::{HeaderMap, Method, Uri},
    response::Response,
};
use futures_util::stream;
use gateway::{Scope, bound_clients::BoundKind, connections::Stopped};
use keyspace::{KeyRange, Keys, commit::check_revision};
use node::{WatchRequest, cuts::Position};
use serde_json::json;
use tokio::time::timeout;
use types::{
    ErrorCode, Problem, Sharding,
    contract::Replication,
    limits::{SHARDS_MAX, WATCH_BUFFER_BYTES_MAX},
};

use self::merged::MergedWatch;
use super::{
    HttpProblem, RequestState,
    events::{self, EventStream, LAST_EVENT_ID},
    list, options, params, path, positions,
};
use crate::route::{
    Content, Parameter, Route,
    parameters::{END, FOR_MS, KEYSPACE, PREFIX, SESSION, SHARD, START, flag, positive},
};

/// Time for which the response's headers wait for the watch to begin, so that a rejected watch gets an error
/// status.
const BEGIN_TIMEOUT: Duration = Duration::from_millis(500);
const PARAMETERS: &str = "key, or prefix, start and end; after, from_revision, prev, shard, for_ms";

const KEY: Parameter = Parameter::query(
    "key",
    || json!({"type": "string", "minLength": 1}),
    "Watch only this key. This parameter cannot be combined with `prefix`, `start` or `end`.",
);

const AFTER: Parameter = Parameter::query(
    "after",
    || json!({"type": "string", "pattern": format!("^(now|{})$", positions::pattern())}),
    "The `position` of a list, the ID of an event, or `now`. The watch reports all later changes, in every shard of its \
     keys. This parameter cannot be combined with `from_revision`.",
);

const FROM: Parameter = Parameter::query(
    "from_revision",
    positive,
    "First revision to receive; default: the node's last applied revision plus one.",
);

const PREV: Parameter =
    Parameter::query("prev", flag, "Include the key's previous version with each change.");

const OF_SHARD: Parameter = SHARD.described(
    "Watch only this shard. With several shards, `from_revision` needs this parameter for a range without a whole tag.",
);

const LAST_REVISION: Parameter = Parameter::header(
    "Last-Event-ID",
    positions::schema,
    "ID of the last event that the client received. The watch continues after that position, whatever `after` or \
     `from_revision` says.",
);

pub(super) fn routes() -> Vec<Route> {
    let summary = "Stream every change to the selected keys in order, as server-sent events. The ID of each event is \
        a position";
    let events = "Events: `started`, then `changes` (all changes of one revision) and `progress` (everything up to a \
        revision was sent), `degraded` and `restored` (the node serves without a majority, or no longer does), and at \
        the end `error` with a problem. Comments keep a quiet connection open.";
    vec![
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/watch", watch, "watchKeys", summary)
            .description(events)
            .parameters(&[
                KEYSPACE,
                KEY,
                PREFIX,
                START,
                END,
                FROM,
                PREV,
                OF_SHARD,
                FOR_MS,
                SESSION,
                LAST_REVISION,
                AFTER,
            ])
            .response(200, Content::events("The stream."))
            .errors(&[400, 404, 410, 429, 503])
            .not_in_batches(),
    ]
}

/// `GET`.
async fn watch(
    state: RequestState,
    Extension(stopped): Extension<Stopped>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let mut query = params::Query::of(&uri)?;
    let keys = keys(&mut query)?;
    let from = query.revision("from_revision")?;
    let (prev, shard) = (query.flag("prev")?, query.shard_named()?);
    let duration = events::duration(&mut query)?;
    let session = options::of_read(&mut query, &headers)?.session;
    let after = query.bytes("after");
    query.end(PARAMETERS)?;
    let has_after = after.is_some();
    if has_after && from.is_some() {
        return Err(params::malformed("after", "given without from_revision"));
    }
    let after = after.filter(|text| text != b"now").map(|text| positions::parse(&text)).transpose()?;
    let after = headers.get(LAST_EVENT_ID).map(|id| positions::parse(id.as_bytes())).transpose()?.or(after);
    let buffer_bytes = WATCH_BUFFER_BYTES_MAX;
    let request = WatchRequest { keyspace, keys, shard, from, prev, outline: false, session, buffer_bytes };
    request.validate()?;
    let (node, keyspace) = (state.node()?, &request.keyspace);
    let permitted = node.permit_watch(request.clone()).await?;
    let contract = match node.contract(keyspace) {
        // This node may not have learned of a new keyspace yet.
        None if from.is_none() => {
            Some(node.keyspace(Scope::new(keyspace, params::time_limit(&headers)?)).await?.0.contract)
        }
        known => known,
    };
    let starts = match contract.filter(|contract| contract.replication == Replication::Raft) {
        Some(contract) => starts(&request, contract.sharding(), after.as_ref())?,
        None => {
            vec![(shard, after.map(|position| position.of_shard(0, 1)).transpose()?.map(following).or(from))]
        }
    };
    let shows_positions = has_after || starts.len() > 1;
    let mut watching = MergedWatch::begin(node.watch_many(), &permitted, &starts, shows_positions)?;
    let only_shard = starts[0].0.filter(|_| starts.len() == 1);
    let stream = EventStream::open(&state, &node, keyspace, only_shard, stopped, duration)?;
    // Without a first event, a replica has to catch up.
    let first = timeout(BEGIN_TIMEOUT, watching.next_frame()).await.ok().transpose()?;
    if contract.zip(node.contract(keyspace)).is_some_and(|(before, now)| before.sharding() != now.sharding())
    {
        let message = "the keyspace's shards changed while the watch began";
        return Err(Problem::not_applied(ErrorCode::Unavailable, message, "watch again").into());
    }
    let receipt = watching.receipt.clone();
    let has_own_shard =
        WatchRequest { shard: None, ..request.clone() }.shard(Sharding::xxh3(SHARDS_MAX)).is_ok();
    let is_bound = shard.is_some() || !shows_positions && !has_own_shard;
    let bound = is_bound.then(|| state.bound_clients().add(keyspace, BoundKind::Watch));
    let changes = stream::unfold((watching, bound), async |mut open| Some((open.0.next_frame().await, open)));
    Ok(stream.respond(first, changes, receipt.as_ref()))
}

/// A shard to watch, and its first revision. The node chooses those that are `None`.
type ShardStart = (Option<u32>, Option<u64>);

/// The shards of a watch in a Raft keyspace.
fn starts(
    request: &WatchRequest,
    sharding: Sharding,
    after: Option<&Position>,
) -> Result<Vec<ShardStart>, Problem> {
    let shards = sharding.shards;
    request.from.filter(|_| shards > 1).map_or(Ok(()), check_revision)?;
    match request.shard(sharding) {
        Ok(shard) => {
            let after = after.map(|position| position.of_shard(shard, shards)).transpose()?;
            Ok(vec![(Some(shard), after.map(following).or(request.from))])
        }
        Err(problem) if request.shard.is_some() => Err(problem),
        Err(_) if request.from.is_none() => {
            let after = after.map(|position| position.of_all(shards)).transpose()?;
            Ok((0..shards)
                .map(|shard| (Some(shard), after.map(|all| following(all[shard as usize]))))
                .collect())
        }
        Err(problem) => {
            let next_step =
                "a revision belongs to one shard: send after=POSITION of a list instead, or name the shard";
            Err(Problem { next_step: next_step.into(), ..problem })
        }
    }
}

fn following(revision: u64) -> u64 {
    revision.saturating_add(1)
}

fn keys(query: &mut params::Query) -> Result<Keys, HttpProblem> {
    let Some(key) = query.bytes("key") else { return Ok(Keys::Range(list::range(query)?)) };
    if list::range(query)? != KeyRange::default() {
        return Err(HttpProblem::invalid(
            "both a key and a range of keys are given",
            "watch a single key, or the keys of a prefix or range",
        ));
    }
    Ok(Keys::One(key))
}
