//! Rejected watches of callers without permission. Each gets etcd's response, created and canceled at once. The
//! service never sees them, and the other watches of the stream continue.

use std::task::{Context, Poll};

use axum::{
    body::Body,
    http::{HeaderMap, Request},
};
use bytes::{Buf, Bytes, BytesMut};
use etcd::{
    auth::{Access, Needs},
    error::{AUTH_OLD_REVISION, INVALID_AUTH_TOKEN, PERMISSION_DENIED, Refused, USER_EMPTY},
    pb::etcdserverpb::{self as pb, watch_request::RequestUnion},
};
use futures_util::{StreamExt, stream};
use gateway::{Caller, seldom::Seldom};
use http_body_util::BodyExt;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use super::{
    super::messages::{self, PREFIX_BYTES},
    Keeper,
};
use crate::call::caller_of;

/// Rejections of one stream that its client has not received yet. At the limit nothing more is read from the
/// client.
const REFUSALS_MAX: usize = 16;
/// Id that stands for "no watch" (clientv3's `InvalidWatchID`).
const NO_WATCH: i64 = -1;
/// The reasons that etcd reports. Every other reason is reported as [`PERMISSION_DENIED`].
const REASONS: [Refused; 3] = [INVALID_AUTH_TOKEN, AUTH_OLD_REVISION, USER_EMPTY];

/// The requests of one stream that are permitted.
struct PermittedRequests {
    body: Body,
    buffer: BytesMut,
    keeper: Keeper,
    /// Headers that identify the caller.
    headers: HeaderMap,
    caller: Caller,
    refusals: mpsc::Sender<Bytes>,
}

/// Responses to the rejected watches.
pub(crate) struct Refusals(Seldom<Bytes>);

/// The request without the watches that its caller may not create, and the responses to those. Each watch is
/// checked when it is requested, since checks may be switched on during a stream.
pub(super) fn checked(keeper: Keeper, request: Request<Body>) -> (Request<Body>, Refusals) {
    let (parts, body) = request.into_parts();
    let (headers, caller) = (parts.headers.clone(), caller_of(&parts.extensions));
    let (refusals, mut receiver) = mpsc::channel(REFUSALS_MAX);
    let asked = PermittedRequests { body, buffer: BytesMut::new(), keeper, headers, caller, refusals };
    let admitted = stream::unfold(asked, |mut asked| async {
        let next = asked.next().await?;
        Some((next, asked))
    });
    (
        Request::from_parts(parts, Body::from_stream(admitted)),
        Refusals(Seldom::new(stream::poll_fn(move |context| receiver.poll_recv(context)))),
    )
}

impl PermittedRequests {
    /// The next message for the service, with its prefix; `None` at the end.
    async fn next(&mut self) -> Option<Result<Bytes, axum::Error>> {
        loop {
            match self.message() {
                Ok(Some(framed)) => {
                    let Err(refused) = self.may(&framed[PREFIX_BYTES..]).await else {
                        return Some(Ok(framed));
                    };
                    let sent = self.refusals.send(denied(&refused)).await;
                    // The client has disconnected.
                    sent.ok()?;
                    continue;
                }
                Ok(None) => {}
                Err(error) => return Some(Err(error)),
            }
            match self.body.frame().await? {
                Ok(frame) => self.buffer.extend(frame.into_data().ok()),
                Err(error) => return Some(Err(error)),
            }
        }
    }

    /// The next complete message in the received bytes.
    fn message(&mut self) -> Result<Option<Bytes>, axum::Error> {
        let Some(mut prefix) = self.buffer.get(..PREFIX_BYTES) else { return Ok(None) };
        let (compressed, length) = (prefix.get_u8() != 0, prefix.get_u32() as usize);
        if compressed || length > ETCD_REQUEST_BYTES_MAX {
            return Err(axum::Error::new("a message of a watch is compressed, or too large"));
        }
        let whole = PREFIX_BYTES + length;
        Ok((self.buffer.len() >= whole).then(|| self.buffer.split_to(whole).freeze()))
    }

    async fn may(&mut self, message: &[u8]) -> Result<(), Status> {
        // The service rejects an invalid message itself, with the same decoder.
        let Ok(request) = pb::WatchRequest::decode(message) else { return Ok(()) };
        let Some(RequestUnion::CreateRequest(create)) = request.request_union else { return Ok(()) };
        // An empty key stands for the smallest one.
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key };
        let access = Access::Read { key, range_end: create.range_end };
        let needs = Needs::Keys { accesses: vec![access], lease: None, local: false };
        self.keeper.admit(&needs, &self.headers, &self.caller).await
    }
}

fn denied(refused: &Status) -> Bytes {
    let reason = REASONS.into_iter().find(|reason| reason.message == refused.message());
    let Refused { code, message } = reason.unwrap_or(PERMISSION_DENIED);
    let response = pb::WatchResponse {
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        // The format in which Go prints a status.
        cancel_reason: format!("rpc error: code = {code:?} desc = {message}"),
        header: Some(pb::ResponseHeader::default()),
        ..pb::WatchResponse::default()
    };
    messages::with_prefix(&response)
}

impl Refusals {
    /// The next response, with its prefix.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_next_unpin(context)
    }
}
