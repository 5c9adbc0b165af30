//! Reservations: parts of a counter that this node may spend without a majority.

use axum::{
    body::Body,
    http::{HeaderMap, Uri},
    response::Response,
};
use gateway::unexpected;
use keyspace::{
    Outcome,
    provisional::{ProvisionalCommand, ProvisionalOutcome, RESERVATIONS_MAX},
};
use node::{
    Reply, ReplyBody,
    degrade::{Lookup, LookupAnswer},
};
use serde::Deserialize;
use serde_json::{Value, json};
use types::{ErrorCode, Problem};

use super::{accepted, call::Call, ok};
use crate::{
    HttpProblem, RequestState, idempotency, keys, params, path,
    txn::{given, whole},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default, deserialize_with = "given")]
    reserve: Option<Amount>,
    #[serde(default, deserialize_with = "given")]
    spend: Option<Amount>,
    #[serde(default, deserialize_with = "given")]
    release: Option<bool>,
}

#[derive(Deserialize)]
struct Amount(#[serde(deserialize_with = "whole")] u64);

fn counter(uri: &Uri) -> Result<Vec<u8>, HttpProblem> {
    path::decode(path::rest(uri, "reservations/").unwrap_or_default())
}

/// `GET reservations/{key}`.
pub(super) async fn show(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    params::Query::of(&uri)?.end("none; a '?' that belongs to the key is %3F")?;
    let call = Call::reading(&state, &uri, &headers)?;
    let (answer, receipt) = call.look_up(Lookup::Reservations { key: counter(&uri)? }).await?;
    let LookupAnswer::Reservations { reservations, available } = answer else {
        return Err(unexpected().into());
    };
    let reservations: Value = reservations
        .iter()
        .map(|part| json!({"node": part.holder.node, "remaining": part.remaining}))
        .collect();
    Ok(ok(json!({"reservations": reservations, "available": available}), &receipt))
}

/// `POST reservations/{key}`.
pub(super) async fn change(
    state: RequestState,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    const FORM: &str = r#"send one of {"reserve": 40}, {"spend": 3} and {"release": true}"#;
    let (key, idempotency_key) = (counter(&uri)?, idempotency::key(&headers)?);
    let mut call = Call::new(&state, &uri, &headers, keys::write_options(&uri, &headers)?)?;
    let Document { reserve, spend, release } = call.document(&state, &headers, body, FORM).await?;
    let command = match (reserve, spend, release) {
        (Some(Amount(amount)), None, None) => ProvisionalCommand::Reserve { key, amount, holder: None },
        (None, Some(Amount(amount)), None) => ProvisionalCommand::Spend { key, amount },
        (None, None, Some(true)) => ProvisionalCommand::Release { key },
        _ => return Err(HttpProblem::invalid("the document must name exactly one action", FORM)),
    };
    let Reply { body, receipt } = call.command(idempotency_key, command).await?;
    match body {
        ReplyBody::Provisional(write) => {
            let (amount, remaining) = write.drawn.ok_or_else(unexpected)?;
            Ok(accepted(
                &write,
                json!({"reserved": true, "amount": amount, "remaining": remaining}),
                &receipt,
            ))
        }
        ReplyBody::Outcome(Outcome::Provisional {
            revision,
            outcome: ProvisionalOutcome::Reserved { remaining },
        }) => {
            Ok(ok(json!({"node": state.node_id(), "remaining": remaining, "revision": revision}), &receipt))
        }
        ReplyBody::Outcome(Outcome::Provisional {
            outcome: ProvisionalOutcome::TooManyReservations, ..
        }) => {
            let problem = Problem::not_applied(
                ErrorCode::QuotaExceeded,
                format!("the counter's shard has reached the limit of {RESERVATIONS_MAX} reservations"),
                "release reservations that are no longer needed",
            );
            Err(HttpProblem::from(problem).with_receipt(receipt))
        }
        body => Err(keys::refused(body, receipt)),
    }
}
