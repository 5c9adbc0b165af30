//! The list of differences: provisional writes that were not simply applied. Clients undo or acknowledge them.

use axum::{
    http::{HeaderMap, StatusCode, Uri},
    response::Response,
};
use gateway::unexpected;
use keyspace::{
    Outcome, Query, QueryAnswer,
    provisional::{Difference, Found, ProvisionalCommand, ProvisionalId, ProvisionalOutcome, Verdict},
};
use node::{
    Op, Reply, ReplyBody,
    degrade::{Lookup, LookupAnswer, WriteState},
};
use serde_json::{Value, json};
use types::{ErrorCode, Problem, Receipt};

use super::{
    answer,
    call::{Call, id_in, receipt_of_all},
    cursor::{Cursor, OLDEST},
    ok,
    writes::{is_full, wrong_state},
};
use crate::{HttpProblem, RequestState, idempotency, keys, options, params, values::text};

/// Longest excerpt of a value in an error message, in characters.
const EXCERPT_CHARS: usize = 120;

/// `GET differences`. A page ends with the shard in which it reaches the limits of a listing.
pub(super) async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let after = query.bytes("after");
    query.end("after")?;
    let call = Call::reading(&state, &uri, &headers)?;
    let contract = call.contract().await?;
    let mut cursor = Cursor::parse(after.as_deref().unwrap_or(OLDEST), contract.shards)?;
    let (mut page, mut bytes, mut has_more) = (Vec::new(), 0, false);
    let (mut total, mut held, mut pending, mut away, mut receipts) = (0, 0, 0, Vec::new(), Vec::new());
    for (shard, position) in (0..).zip(&mut cursor.0) {
        // Once the page is full, the remaining shards only add to the counts.
        let is_beyond = is_full(page.len(), bytes);
        let after = if is_beyond { u64::MAX } else { *position };
        let (answer, receipt) = call.look_up(Lookup::Differences { shard, after }).await?;
        let LookupAnswer::Differences { differences, more, status, absent } = answer else {
            return Err(unexpected().into());
        };
        for difference in &differences {
            *position = difference.decision.number;
            bytes += difference.write.encode().len();
            bytes += difference.found.as_ref().map_or(0, |found| found.value_bytes as usize);
            page.push(answer::difference(difference, contract.values));
        }
        has_more |= more || is_beyond && status.differences > 0;
        (total, held, pending) = (total + status.differences, held + status.held, pending + status.pending);
        away = absent;
        receipts.push(receipt);
    }
    let through = cursor.to_string();
    let fields = json!({
        "differences": page,
        "next": has_more.then_some(&through),
        "through": through,
        "total": total,
        "held": held,
        "pending": pending,
        "absent": away,
    });
    Ok(ok(fields, &receipt_of_all(receipts)?))
}

/// `DELETE differences`.
pub(super) async fn acknowledge_all(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let through = query.bytes("through");
    let mut call = Call::new(&state, &uri, &headers, options::of_write(&mut query, &headers)?)?;
    query.end("through, ack")?;
    idempotency::key(&headers)?;
    let shards = call.contract().await?.shards;
    let Cursor(ends) = match through {
        Some(through) => Cursor::parse(&through, shards)?,
        None => {
            let next_step = "omit the header, or add the parameter `through` from a listing";
            idempotency::none(&headers, "a repetition would acknowledge newer differences too", next_step)?;
            Cursor(vec![u64::MAX; shards as usize])
        }
    };
    let (mut acknowledged, mut receipts) = (0, Vec::new());
    for (shard, last) in (0..).zip(ends) {
        let receipt = acknowledge_range(&mut call, shard, (1, last), &mut acknowledged).await;
        receipts.push(receipt.map_err(|problem| match acknowledged {
            0 => problem,
            _ => interrupted(problem.code(), acknowledged).into(),
        })?);
    }
    Ok(ok(json!({"acknowledged": acknowledged}), &receipt_of_all(receipts)?))
}

fn interrupted(code: ErrorCode, acknowledged: u64) -> Problem {
    let message = format!("the request failed after it had acknowledged at least {acknowledged} differences");
    Problem::unknown(code, message, "list the differences, and acknowledge the rest")
}

/// `DELETE differences/{id}`. A repetition succeeds, and counts 0.
pub(super) async fn acknowledge(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    let id = id_in(&uri, "differences/")?;
    idempotency::key(&headers)?;
    let mut call = Call::new(&state, &uri, &headers, keys::write_options(&uri, &headers)?)?;
    let mut acknowledged = 0;
    let receipt = match final_state(&mut call, id).await? {
        (WriteState::Decided(decision, _), _) => {
            let range = (decision.number, decision.number);
            acknowledge_range(&mut call, id.shard, range, &mut acknowledged)
                .await
                .map_err(HttpProblem::under_key)?
        }
        (_, receipt) => receipt,
    };
    Ok(ok(json!({"acknowledged": acknowledged}), &receipt))
}

/// Acknowledges the differences in a range of decisions. `count` includes those before a failure.
async fn acknowledge_range(
    call: &mut Call,
    shard: u32,
    (first, last): (u64, u64),
    count: &mut u64,
) -> Result<Receipt, HttpProblem> {
    loop {
        let Reply { body, receipt } =
            call.command(None, ProvisionalCommand::Acknowledge { shard, first, last }).await?;
        let ReplyBody::Outcome(Outcome::Provisional {
            outcome: ProvisionalOutcome::Acknowledged { differences, more },
            ..
        }) = body
        else {
            return Err(keys::refused(body, receipt));
        };
        *count += differences;
        if !more {
            return Ok(receipt);
        }
    }
}

/// The state of a write with a final outcome; an error for any other write.
async fn final_state(call: &mut Call, id: ProvisionalId) -> Result<(WriteState, Receipt), HttpProblem> {
    let is_final = |state: &WriteState| match state {
        WriteState::Decided(decision, _) => decision.verdict != Verdict::Held,
        state => *state == WriteState::Expired,
    };
    let (mut state, mut receipt) = call.state_of(id).await?;
    if !is_final(&state) {
        // This replica may lag. No decision has the number 0, so this command only moves the session to the log's end.
        acknowledge_range(call, id.shard, (0, 0), &mut 0).await.map_err(HttpProblem::under_key)?;
        (state, receipt) = call.state_of(id).await?;
    }
    if is_final(&state) { Ok((state, receipt)) } else { Err(wrong_state(id, &state, receipt)) }
}

/// `POST differences/{id}/undo`.
pub(super) async fn undo(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let id = id_in(&uri, "differences/")?;
    let idempotency_key = idempotency::key(&headers)?;
    let mut call = Call::new(&state, &uri, &headers, keys::write_options(&uri, &headers)?)?;
    let (write, _) = final_state(&mut call, id).await?;
    // The repetition of a successful undo finds no difference, and gets the remembered outcome.
    let listed = if let WriteState::Decided(_, listed) = &write { listed.as_deref() } else { None };
    // Only the holder may lower its reservation: it may have spent the amount since.
    if listed.is_some_and(|listed| listed.write.draw.is_some()) {
        let message =
            format!("{id} is a spend or a release, which only the node with the reservation can make");
        let next_step = "send the request to that node again, then acknowledge the difference";
        return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step).into());
    }
    let Reply { body, receipt } = call.command(idempotency_key, ProvisionalCommand::Undo { id }).await?;
    let ReplyBody::Outcome(outcome) = body else { return Err(unexpected().into()) };
    match (outcome, listed) {
        (
            Outcome::Put { revision, .. }
            | Outcome::Deleted { revision, .. }
            | Outcome::Operated { revision, .. },
            _,
        ) => Ok(ok(
            json!({"key": listed.map(|listed| text(listed.write.key())), "revision": revision}),
            &receipt,
        )),
        (Outcome::Provisional { outcome: ProvisionalOutcome::ValueCompacted, .. }, _) => {
            let problem = Problem::not_applied(
                ErrorCode::Compacted,
                format!("the value that {id} replaced was too long to keep, and its revision is compacted"),
                "write the value from a backup, then acknowledge the difference",
            );
            Err(HttpProblem::from(problem).with_receipt(receipt))
        }
        (Outcome::Conflict { .. }, Some(listed)) => Err(changed(&call, listed, receipt).await?),
        (Outcome::Provisional { .. } | Outcome::Conflict { .. }, _) => Err(wrong_state(id, &write, receipt)),
        (outcome, _) => Err(keys::refused(ReplyBody::Outcome(outcome), receipt)),
    }
}

/// Error for an undo whose key has changed since reconciliation. It shows all three values.
async fn changed(call: &Call, difference: &Difference, receipt: Receipt) -> Result<HttpProblem, Problem> {
    let kind = call.contract().await?.values;
    let reply = call.read(Op::Query(Query::Get { key: difference.write.key().to_vec() })).await?;
    let ReplyBody::Answer(QueryAnswer::Get { row, .. }) = reply.body else { return Err(unexpected()) };
    let revision = row.as_ref().map_or(0, |row| row.mod_revision);
    let current = row.map(|row| Found {
        revision,
        value_bytes: row.value.len() as u64,
        value: Some(row.value),
        lease: row.lease,
    });
    let (listed, current) = (answer::difference(difference, kind), answer::version(current.as_ref(), kind));
    let version = |version: &Value| match version {
        Value::Null => "no key".to_owned(),
        _ => format!("{} at revision {}", excerpt(&version["value"]), version["revision"]),
    };
    let change = answer::change(&difference.write);
    let message = format!(
        "the key has changed since reconciliation; provisional: {}, found: {}, current: {}",
        excerpt(change.get("value").unwrap_or(&change)),
        version(&listed["found"]),
        version(&current),
    );
    let next_step = "write the value that the key should have, then acknowledge the difference";
    let mut problem = Problem::not_applied(ErrorCode::Conflict, message, next_step);
    problem.current_revision = Some(revision);
    let (listed, current) =
        serde_json::from_value(json!([listed, current])).map_err(|_| gateway::unexpected())?;
    Ok(HttpProblem::from(problem)
        .with_status(StatusCode::CONFLICT)
        .with_receipt(receipt)
        .with_difference(listed, current))
}

/// The beginning of a value's JSON, without the control characters that JSON allows.
fn excerpt(value: &Value) -> String {
    let json = value.to_string();
    let mut chars =
        json.chars().map(|char| if char.is_control() { char::REPLACEMENT_CHARACTER } else { char });
    let excerpt: String = chars.by_ref().take(EXCERPT_CHARS).collect();
    if chars.next().is_some() { excerpt + "..." } else { excerpt }
}
