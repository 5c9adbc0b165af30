//! Watches, as server-sent events (WHATWG HTML, section 9.2): one event for each revision, with the revision as its
//! id, so that a client that reconnects continues at its position.
//!
//! The bytes on their way to a client are bounded: the node sends a watch no more than its credit, which is renewed
//! only when the connection takes the next bytes.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::Extension,
    http::{HeaderMap, Method, Uri},
    response::Response,
};
use futures_util::stream;
use gateway::connections::Stopped;
use keyspace::{
    KeyRange, Keys,
    history::{KeyEvent, Revision, Version},
};
use node::{WatchEvent, WatchRequest};
use quorate_api::{
    keys::Version as KeyVersion,
    watch::{self as api, Change, KeyEventKind, WatchProgress, WatchStart},
};
use serde_json::json;
use tokio::time::timeout;
use types::limits::WATCH_BUFFER_BYTES_MAX;

use super::{
    HttpProblem, RequestState,
    events::{self, EventStream, Frames, LAST_EVENT_ID, frame, stopping},
    list, options, params, path, receipt,
};
use crate::route::{
    Content, Parameter, Route,
    parameters::{END, FOR_MS, KEYSPACE, PREFIX, SESSION, SHARD, START, flag, positive},
};

/// Time for which the response's headers wait for the watch to begin, so that a rejected watch gets an error
/// status.
const BEGIN_TIMEOUT: Duration = Duration::from_millis(500);
const PARAMETERS: &str = "key, or prefix, start and end; from_revision, prev, shard, for_ms";

const KEY: Parameter = Parameter::query(
    "key",
    || json!({"type": "string", "minLength": 1}),
    "Watch only this key. This parameter cannot be combined with `prefix`, `start` or `end`.",
);

const FROM: Parameter = Parameter::query(
    "from_revision",
    positive,
    "First revision to receive; default: the node's last applied revision plus one.",
);

const PREV: Parameter =
    Parameter::query("prev", flag, "Include the key's previous version with each change.");

const OF_SHARD: Parameter = SHARD.described(
    "Shard to watch. With several shards, a key range needs this parameter unless its prefix has a whole tag.",
);

const LAST_REVISION: Parameter = Parameter::header(
    "Last-Event-ID",
    || json!({"type": "string", "pattern": "^[0-9]{1,18}$"}),
    "ID of the last event that the client received, which is a revision. The watch continues after that revision, and \
     `from_revision` is ignored.",
);

pub(super) fn routes() -> Vec<Route> {
    let summary = "Stream every change to the selected keys in order, as server-sent events. The ID of each event is \
        a revision";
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
    query.end(PARAMETERS)?;
    let from = match last_event(&headers)? {
        Some(seen) => Some(seen.saturating_add(1)),
        None => from,
    };
    let buffer_bytes = WATCH_BUFFER_BYTES_MAX;
    let request = WatchRequest { keyspace, keys, shard, from, prev, session, buffer_bytes };
    request.validate()?;
    let node = state.node()?;
    let keyspace = request.keyspace.clone();
    let shard = node.contract(&keyspace).and_then(|contract| request.shard(contract.sharding()).ok());
    let mut watching = node.watch(request).await?;
    let stream = EventStream::open(&node, &keyspace, shard, stopped, duration)?;
    let first = match timeout(BEGIN_TIMEOUT, watching.next()).await {
        Ok(Some(event)) => Some(event),
        Ok(None) => return Err(stopping().into()),
        // The replica has to catch up first.
        Err(_) => None,
    };
    let receipt = match &first {
        Some(WatchEvent::Started { receipt, .. }) => Some(receipt.clone()),
        _ => None,
    };
    let untaken = first.as_ref().map_or(0, WatchEvent::bytes);
    let changes = stream::unfold((watching, untaken), async |(mut watching, untaken)| {
        // The connection asks for more, so it has taken the previous event.
        if untaken > 0 {
            watching.taken(untaken);
        }
        let event = watching.next().await.unwrap_or_else(|| WatchEvent::Ended(stopping()));
        let untaken = event.bytes();
        Some((framed(event), (watching, untaken)))
    });
    Ok(stream.respond(first.map(framed).transpose()?, changes, receipt.as_deref()))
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

/// The revision of the last event that the client received.
fn last_event(headers: &HeaderMap) -> Result<Option<u64>, HttpProblem> {
    let Some(value) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    let revision = value.to_str().ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    match revision.and_then(|text| text.parse().ok()) {
        Some(revision) => Ok(Some(revision)),
        None => Err(HttpProblem::invalid(
            format!("the header {LAST_EVENT_ID} is not a revision"),
            "send the id of the last event, or omit the header",
        )),
    }
}

fn framed(event: WatchEvent) -> Frames {
    let id = |revision: u64| Some(revision.to_string());
    Ok(match event {
        WatchEvent::Started { from, receipt } => {
            let start = WatchStart { from_revision: from, receipt: receipt::in_body(&receipt) };
            frame("started", id(from.saturating_sub(1)), &start)
        }
        WatchEvent::Changed(changes) => {
            let Revision { revision, events, .. } = Arc::unwrap_or_clone(changes);
            let events = events.into_iter().map(change).collect();
            frame("changes", id(revision), &Change { revision, events })
        }
        WatchEvent::Progress(revision) | WatchEvent::Reached(revision) => {
            frame("progress", id(revision), &WatchProgress { revision })
        }
        WatchEvent::Ended(problem) => return Err(problem),
    })
}

fn change(event: KeyEvent) -> api::KeyEvent {
    api::KeyEvent {
        kind: if event.put.is_some() { KeyEventKind::Put } else { KeyEventKind::Delete },
        key_encoded: path::encode(&event.key),
        key: event.key,
        now: event.put.map(version),
        prev_revision: event.prev_revision,
        before: event.prev.map(version),
    }
}

fn version(Version { create_revision, mod_revision, version, value, .. }: Version) -> KeyVersion {
    KeyVersion { create_revision, mod_revision, version, value }
}
