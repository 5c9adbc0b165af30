//! Polls and commits by the members of a native group.

use axum::{body::Body, response::Response};
use serde::{Deserialize, Serialize};
use stream::{
    Change, Delivery, Partition,
    consume::{self, Claim, Poll, Polled},
    limits::LEASE_MS_MAX,
};
use types::{Applied, Problem};

use super::{
    call::Call,
    json::{Position, RecordJson, Whole, respond},
    read,
};
use crate::{HttpProblem, idempotency, txn::invalid_field};

/// Lease of a poll that states none, in milliseconds.
pub(crate) const LEASE_MS_DEFAULT: u64 = 30_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PollJson {
    member: String,
    stream: String,
    max: Option<Whole<u64>>,
    wait_ms: Option<Whole<u64>>,
    lease_ms: Option<Whole<u64>>,
}

#[derive(Serialize)]
struct PolledJson {
    stream: String,
    delivery: Delivery,
    more: bool,
    #[serde(flatten)]
    claim: ClaimJson,
}

#[derive(Default, Serialize)]
struct ClaimJson {
    partition: Option<u32>,
    attempt: Option<u32>,
    token: Option<u64>,
    committed: Option<u64>,
    next: Option<u64>,
    records: Vec<RecordJson>,
}

impl From<Claim> for ClaimJson {
    fn from(claim: Claim) -> ClaimJson {
        ClaimJson {
            partition: Some(claim.partition),
            attempt: Some(claim.attempt),
            token: Some(claim.token),
            committed: Some(claim.committed),
            next: Some(claim.page.next),
            records: RecordJson::all(claim.partition, claim.page),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommitJson {
    stream: String,
    partition: Whole<u32>,
    token: Whole<u64>,
    next: Option<Whole<u64>>,
    retry_in_ms: Option<Whole<u64>>,
}

/// `POST groups/{group}/poll`.
pub(super) async fn poll(call: Call, body: Body) -> Result<Response, HttpProblem> {
    idempotency::none(call.headers(), "each poll is a delivery of its own", "omit the header")?;
    if call.is_fenced() {
        return Err(HttpProblem::invalid(
            "a poll does not accept Quorate-Fence",
            "send the fence with the commit",
        ));
    }
    let PollJson { member, stream, max, wait_ms, lease_ms } = call.document(body).await?;
    let wanted = read::wanted(max.map(Whole::get), wait_ms.map(Whole::get))?;
    let lease_ms @ 1..=LEASE_MS_MAX = lease_ms.map_or(LEASE_MS_DEFAULT, Whole::get) else {
        return Err(invalid_field("lease_ms", format!("it must be within 1 to {LEASE_MS_MAX}")));
    };
    let call = call.strong().waiting(wanted.wait_ms);
    let (access, poll) = (call.streams()?, Poll { group: call.name(), stream, member, lease_ms, wanted });
    let Polled { delivery, claim, more } = tokio::select! {
        polled = consume::poll(&access, &poll) => polled?,
        // The poll may already have proposed a claim, so its outcome is unknown.
        problem = call.stopped(), if wanted.wait_ms > 0 => {
            return Err(Problem { applied: Applied::Unknown, ..problem }.into());
        }
    };
    let position = match &claim {
        Some(claim) => Position::of_page(poll.stream.clone(), claim.partition, &claim.page),
        None => Position::unknown(poll.stream.clone()),
    };
    let polled = PolledJson {
        stream: poll.stream,
        delivery,
        more,
        claim: claim.map(ClaimJson::from).unwrap_or_default(),
    };
    Ok(respond(polled, &access.receipt()?, Some(position)))
}

/// `POST groups/{group}/commit`.
pub(super) async fn commit(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let CommitJson { stream, partition, token, next, retry_in_ms } = call.document(body).await?;
    let change = Change::Settle {
        group: call.name(),
        at: Partition::new(stream, partition.get()),
        token: token.get(),
        next: next.map(Whole::get),
        retry_in_ms: retry_in_ms.map(Whole::get),
    };
    // The token makes a repetition safe, as an idempotency key does.
    let (_, receipt) = call.change(change, 0).await.map_err(HttpProblem::under_key)?;
    Ok(respond((), &receipt, None))
}
