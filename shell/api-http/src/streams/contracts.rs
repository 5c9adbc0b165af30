//! Streams and their contracts: list, show, create, alter, delete and trim. A contract's entity tag is its version.

use axum::{body::Body, http::StatusCode, response::Response};
use gateway::unexpected;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use stream::{
    Answer, Bounds, Change, Changed, Contract, Partition, Query, Refusal, Stream, consume::Streams,
};
use types::{ErrorCode, Problem, Receipt};

use super::{
    call::{self, Call, DOCUMENT_BYTES_MAX, WithQuery, refused},
    json::{Whole, respond},
};
use crate::{HttpProblem, conditions, receipt, txn};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Trim {
    partition: Whole<u32>,
    before: Whole<u64>,
}

/// `GET streams`.
pub(super) async fn list(WithQuery(call, query): WithQuery) -> Result<Response, HttpProblem> {
    let access = call.streams()?;
    let Answer::Streams { streams, more } =
        access.query(Query::Streams { after: call::after(query)? }).await?
    else {
        return Err(unexpected().into());
    };
    let next = streams.last().filter(|_| more).map(|last| &last.name);
    Ok(respond(json!({"streams": streams, "next": next}), &access.receipt()?, None))
}

/// `GET streams/{stream}`.
pub(super) async fn show(call: Call) -> Result<Response, HttpProblem> {
    let (stream, partitions, receipt) = look_up(&call).await?;
    let partitions = partitions.into_iter().enumerate().map(|(partition, Bounds { start, stable, end, bytes })| {
        json!({"partition": partition, "start": start, "stable": stable, "high_watermark": end, "bytes": bytes})
    });
    let mut fields = json!(stream);
    fields["partitions"] = partitions.collect();
    let mut response = respond(fields, &receipt, None);
    receipt::insert_etag(response.headers_mut(), stream.version);
    Ok(response)
}

/// `PUT streams/{stream}`.
pub(super) async fn create(call: Call, body: Body) -> Result<Response, HttpProblem> {
    if conditions::of_contract(call.headers())?.is_some() {
        return Err(HttpProblem::invalid(
            "PUT only creates a stream, so it has no If-Match",
            "alter it with PATCH",
        ));
    }
    let document = call.body(body, DOCUMENT_BYTES_MAX).await?.bytes;
    let contract = if document.is_empty() { Contract::default() } else { parse(&document)? };
    match call
        .try_change(Change::Create { stream: call.name(), contract: Box::new(contract.clone()) }, 0)
        .await?
    {
        (Ok(Changed::Stream(stream)), receipt) => {
            let mut response = respond(stream, &receipt, None);
            *response.status_mut() = StatusCode::CREATED;
            Ok(response)
        }
        (Ok(_), _) => Err(unexpected().into()),
        (Err(Refusal::Exists(name)), _) => {
            let (stream, _, receipt) = look_up(&call.strong()).await?;
            if stream.contract == contract {
                return Ok(respond(stream, &receipt, None));
            }
            let message = format!("stream {name:?} exists with another contract");
            let problem =
                Problem::not_applied(ErrorCode::Conflict, message, "alter the stream, or use another name");
            Err(HttpProblem::from(problem).with_status(StatusCode::CONFLICT).with_receipt(receipt))
        }
        (Err(refusal), receipt) => Err(refused(refusal, receipt)),
    }
}

/// `PATCH streams/{stream}`.
pub(super) async fn alter(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let call = call.strong();
    let expected = conditions::of_contract(call.headers())?.flatten();
    let changes = call.document(body).await?;
    let (stream, _, receipt) = look_up(&call).await?;
    let (contract, version) = (patched(&stream.contract, changes)?, expected.unwrap_or(stream.version));
    if contract == stream.contract && version == stream.version {
        return Ok(respond(stream, &receipt, None));
    }
    let change = Change::Alter { stream: stream.name, id: stream.id, version, contract: Box::new(contract) };
    let (Changed::Stream(stream), receipt) = call.change(change, 0).await? else {
        return Err(unexpected().into());
    };
    Ok(respond(stream, &receipt, None))
}

/// `DELETE streams/{stream}`.
pub(super) async fn delete(call: Call) -> Result<Response, HttpProblem> {
    let version = conditions::of_contract(call.headers())?.flatten();
    let (_, receipt) = call.change(Change::Delete { stream: call.name(), version }, 0).await?;
    Ok(respond((), &receipt, None))
}

/// `POST streams/{stream}/trim`.
pub(super) async fn trim(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let Trim { partition, before } = call.document(body).await?;
    let change =
        Change::Trim { at: Partition::new(call.name(), partition.get()), before: Some(before.get()) };
    let (Changed::Trimmed { start }, receipt) = call.change(change, 0).await? else {
        return Err(unexpected().into());
    };
    Ok(respond(json!({"start": start}), &receipt, None))
}

async fn look_up(call: &Call) -> Result<(Stream, Vec<Bounds>, Receipt), Problem> {
    let access = call.streams()?;
    match access.query(Query::Stream { stream: call.name() }).await? {
        Answer::Stream { stream, partitions } => Ok((*stream, partitions, access.receipt()?)),
        _ => Err(unexpected()),
    }
}

fn patched(contract: &Contract, changes: Map<String, Value>) -> Result<Contract, HttpProblem> {
    let mut fields = json!(contract);
    for (name, value) in changes {
        fields[name] = value;
    }
    parse(fields.to_string().as_bytes())
}

fn parse(document: &[u8]) -> Result<Contract, HttpProblem> {
    let contract: Contract = txn::parse_object(document)?;
    let impossible =
        |refusal| HttpProblem::from(Problem::from(refusal)).with_status(StatusCode::UNPROCESSABLE_ENTITY);
    contract.validate().map_err(impossible)?;
    Ok(contract)
}
