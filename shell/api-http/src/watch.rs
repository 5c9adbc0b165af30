//! Watches, as server-sent events (WHATWG HTML, section 9.2): one event for each revision, with the revision as its
//! id, so that a client that reconnects continues at its position.
//!
//! The bytes on their way to a client are bounded: the node sends a watch no more than its credit, which is renewed
//! only when the connection takes the next bytes.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::Extension,
    http::{HeaderMap, Uri},
    response::Response,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::stream;
use gateway::connections::Stopped;
use keyspace::{
    KeyRange, Keys,
    history::{KeyEvent, Revision, Version},
};
use node::{WatchEvent, WatchRequest};
use serde::Serialize;
use tokio::time::timeout;
use types::{Receipt, limits::WATCH_BUFFER_BYTES_MAX};

use super::{
    HttpProblem, RequestState,
    events::{self, EventStream, Frames, LAST_EVENT_ID, frame, stopping},
    list, options, params, path,
};

/// Time for which the response's headers wait for the watch to begin, so that a rejected watch gets an error
/// status.
const BEGIN_TIMEOUT: Duration = Duration::from_millis(500);
const PARAMETERS: &str = "key, or prefix, start and end; from_revision, prev, shard, for_ms";

#[derive(Serialize)]
struct Started<'a> {
    from_revision: u64,
    receipt: &'a Receipt,
}

#[derive(Serialize)]
struct Changes {
    revision: u64,
    events: Vec<Change>,
}

#[derive(Serialize)]
struct Change {
    r#type: &'static str,
    key: String,
    key_base64: String,
    #[serde(flatten)]
    version: Option<Shown>,
    prev_revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev: Option<Shown>,
}

#[derive(Serialize)]
struct Shown {
    create_revision: u64,
    mod_revision: u64,
    version: u64,
    value_base64: String,
}

#[derive(Serialize)]
struct Progress {
    revision: u64,
}

/// `GET`.
pub(super) async fn watch(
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
    let stream = EventStream::open(&node, &request.keyspace, stopped, duration)?;
    let mut watching = node.watch(request)?;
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
            frame("started", id(from.saturating_sub(1)), &Started { from_revision: from, receipt: &receipt })
        }
        WatchEvent::Changed(changes) => {
            let Revision { revision, events, .. } = Arc::unwrap_or_clone(changes);
            let events = events.into_iter().map(change).collect();
            frame("changes", id(revision), &Changes { revision, events })
        }
        WatchEvent::Progress(revision) | WatchEvent::Reached(revision) => {
            frame("progress", id(revision), &Progress { revision })
        }
        WatchEvent::Ended(problem) => return Err(problem),
    })
}

fn change(event: KeyEvent) -> Change {
    Change {
        r#type: if event.put.is_some() { "put" } else { "delete" },
        key: path::encode(&event.key),
        key_base64: STANDARD.encode(&event.key),
        version: event.put.map(shown),
        prev_revision: event.prev_revision,
        prev: event.prev.map(shown),
    }
}

fn shown(version: Version) -> Shown {
    let Version { create_revision, mod_revision, version, value, .. } = version;
    Shown { create_revision, mod_revision, version, value_base64: STANDARD.encode(value) }
}
