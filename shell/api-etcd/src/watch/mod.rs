//! The service `Watch`: many watches on one stream. Each receives every change of its keys (guarantee G-WATCH).
//!
//! Responses are built when the stream has taken the previous responses. Only then does the node get credit for more, a
//! quarter of a watch's buffer at a time. So a client that does not read costs no more than the bytes on their way to
//! it (see [`limits`]), and its watches keep their positions in the history. All watches of a stream share this flow
//! control, so a client that needs independent watches opens a stream for each.

mod admission;
mod encoding;
mod limits;
mod previous;
mod progress;
mod responses;
mod session;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::{HeaderMap, Response},
};
use bytes::Bytes;
use gateway::connections::Stopped;
use hyper::body::Frame;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use super::{
    api::EtcdApi,
    auth::Connection,
    call::{Call, caller_of},
    messages,
    methods::Method,
};
use admission::StreamLogin;
use encoding::Encodings;
use responses::Responses;
use session::Session;

/// Path of the service's only method.
pub(super) const PATH: &str = "/etcdserverpb.Watch/Watch";

/// The method. tonic only decodes the requests: it cannot send encoded events, and its encoder would keep
/// a buffer for each stream.
pub(super) fn method(api: EtcdApi) -> Method {
    let encodings = Arc::new(Encodings::new());
    Box::new(move |request| {
        let response = respond(api.clone(), encodings.clone(), request).unwrap_or_else(Status::into_http);
        Box::pin(async { response })
    })
}

fn respond(api: EtcdApi, encodings: Arc<Encodings>, request: Request) -> Result<Response<Body>, Status> {
    let (parts, body) = request.into_parts();
    let is_compressed = messages::wants_compression(&parts.headers);
    let call = Call::new(caller_of(&parts.extensions), &parts.headers)?;
    let requests = Streaming::new_request(ProstDecoder::default(), body, None, Some(ETCD_REQUEST_BYTES_MAX));
    let (stopped, responses) = (Stopped::of(&parts.extensions), Responses::new(is_compressed));
    let login =
        StreamLogin { connection: Connection::of(&parts.extensions), headers: Arc::new(parts.headers) };
    let session = Session::new(api, encodings, call, login, stopped, requests, responses)?;
    Ok(messages::response(Body::new(WatchBody(Some(session))), is_compressed))
}

/// The responses of a stream, and then the status that has ended it.
struct WatchBody(Option<Session>);

impl HttpBody for WatchBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(session) = &mut self.0 else { return Poll::Ready(None) };
        Poll::Ready(Some(ready!(session.poll_responses(context)).map(Frame::data).or_else(|status| {
            self.0 = None;
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        })))
    }
}
