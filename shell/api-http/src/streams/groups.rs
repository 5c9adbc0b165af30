//! Consumer groups of all APIs: list, show with lag, set offsets, and delete.

use axum::{body::Body, response::Response};
use gateway::{streams::age_ms, unexpected};
use serde::Deserialize;
use serde_json::{Value, json};
use stream::{Answer, Change, GroupOffset, GroupSummary, Partition, Query, consume::Streams};

use super::{
    call::{self, Call, WithQuery},
    json::{Whole, respond},
};
use crate::{HttpProblem, txn::Object};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    offsets: Vec<Object<Offset>>,
    #[serde(default)]
    backwards: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offset {
    stream: String,
    partition: Whole<u32>,
    next: Whole<u64>,
}

/// `GET groups`.
pub(super) async fn list(WithQuery(call, query): WithQuery) -> Result<Response, HttpProblem> {
    let access = call.streams()?;
    let Answer::Groups { groups, more } = access.query(Query::Groups { after: call::after(query)? }).await?
    else {
        return Err(unexpected().into());
    };
    let next = groups.last().filter(|_| more).map(|(name, _)| name);
    let groups: Value = groups.iter().map(|(name, summary)| group(name, summary)).collect();
    Ok(respond(json!({"groups": groups, "next": next}), &access.receipt()?, None))
}

/// `GET groups/{group}`.
pub(super) async fn show(call: Call) -> Result<Response, HttpProblem> {
    let (access, name) = (call.streams()?, call.name());
    let Answer::Group { summary, .. } = access.query(Query::Group { group: name.clone() }).await? else {
        return Err(unexpected().into());
    };
    let mut fields = group(&name, &summary);
    fields["partitions"] = access.offsets(&name).await?.into_iter().map(progress).collect();
    Ok(respond(fields, &access.receipt()?, None))
}

/// `PUT groups/{group}/offsets`.
pub(super) async fn reset(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let Reset { offsets, backwards } = call.document(body).await?;
    let offsets =
        offsets.into_iter().map(|Object(to)| (Partition::new(to.stream, to.partition.get()), to.next.get()));
    let change = Change::Reset { group: call.name(), offsets: offsets.collect(), backwards };
    let (_, receipt) = call.change(change, 0).await?;
    Ok(respond((), &receipt, None))
}

/// `DELETE groups/{group}`.
pub(super) async fn delete(call: Call) -> Result<Response, HttpProblem> {
    let (_, receipt) = call.change(Change::DeleteGroup { group: call.name() }, 0).await?;
    Ok(respond((), &receipt, None))
}

fn group(name: &str, summary: &GroupSummary) -> Value {
    let kind = if summary.kind.is_empty() { "native" } else { &summary.kind };
    json!({"name": name, "kind": kind, "generation": summary.generation, "members": summary.members})
}

fn progress(offset: GroupOffset) -> Value {
    json!({
        "stream": offset.at.stream,
        "partition": offset.at.partition,
        "committed": offset.committed.map(|committed| committed.next),
        "start": offset.bounds.start,
        "high_watermark": offset.bounds.end,
        "lag": offset.lag,
        "lag_ms": age_ms(offset.oldest_ms),
        "owner": offset.owner,
        "attempts": offset.attempts,
        "committed_at_ms": offset.committed_ms,
    })
}
