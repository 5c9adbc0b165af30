//! The check before all services: determines the permission that a call requires, and rejects the call if its user
//! lacks it.

use axum::{
    body::Body,
    http::{Request, request::Parts},
};
use bytes::Bytes;
use etcd::auth::Needs;
use gateway::Caller;
use http_body_util::{BodyExt, Limited};
use tonic::Status;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use super::{
    super::{
        call::caller_of,
        messages::{self, PREFIX_BYTES},
    },
    Keeper, Refusals, refusals,
};

const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// Calls whose body lasts as long as the call, and which need no permission.
const OPEN_STREAMS: [&str; 1] = ["/etcdserverpb.Lease/LeaseKeepAlive"];

/// The request, if its caller has the permission. A stream of watches is checked watch by watch, and comes with the
/// responses to the rejected watches.
pub(crate) async fn check(
    keeper: &Keeper,
    request: Request<Body>,
) -> Result<(Request<Body>, Option<Refusals>), Status> {
    let (is_enabled, path) = (keeper.is_enabled()?, request.uri().path());
    if path == WATCH {
        let (request, refusals) = refusals::checked(keeper.clone(), request);
        return Ok((request, Some(refusals)));
    }
    if !is_enabled || OPEN_STREAMS.contains(&path) {
        return Ok((request, None));
    }
    let (parts, body) = request.into_parts();
    let limited = Limited::new(body, ETCD_REQUEST_BYTES_MAX + PREFIX_BYTES).collect().await;
    let bytes = limited.map_err(Status::from_error)?.to_bytes();
    check_message(
        keeper,
        &caller_of(&parts.extensions),
        &parts,
        messages::single(&bytes).ok_or_else(not_understood)?,
    )
    .await?;
    Ok((Request::from_parts(parts, Body::from(bytes)), None))
}

/// Checks the permission for the message of a unary call.
pub(crate) async fn check_message(
    keeper: &Keeper,
    caller: &Caller,
    parts: &Parts,
    message: Bytes,
) -> Result<(), Status> {
    let needs = Needs::of(parts.uri.path(), message).map_err(|_| not_understood())?;
    if needs != Needs::Nothing {
        keeper.admit(&needs, &parts.headers, caller).await?;
    }
    Ok(())
}

fn not_understood() -> Status {
    Status::invalid_argument(
        "quorate: the call's message is not one of its method, uncompressed; send it as such",
    )
}
