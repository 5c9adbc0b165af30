//! The service `Watch`: many watches on one stream. Each receives every change of its keys (guarantee G-WATCH).
//!
//! A response is built when the stream has taken the previous one, and only then does the node get credit for more, a
//! quarter of a watch's buffer at a time. So a client that does not read costs no more than the bytes on their way to
//! it (see [`limits`]), and its watches keep their positions in the history. All watches of a stream share
//! this flow control; a client that needs independent watches opens a stream for each.

mod encoding;
mod limits;
mod progress;
mod session;

use std::{future::ready, sync::Arc};

use axum::{
    body::Body,
    extract::Request,
    routing::{MethodRouter, any},
};
use futures_util::stream;
use tonic::{Response, Streaming, codec::CompressionEncoding, server::Grpc};
use tower::service_fn;
use types::limits::ETCD_REQUEST_BYTES_MAX;

use super::{call::Call, door::Door};
use crate::connections::Stopped;
use encoding::{Encodings, WatchCodec};
use session::Session;

/// Path of the service's only method.
pub(super) const PATH: &str = "/etcdserverpb.Watch/Watch";

/// The route of the method. tonic's generated service is not used, because it cannot send encoded events.
pub(super) fn route(door: Door) -> MethodRouter {
    let encodings = Arc::new(Encodings::new());
    let watch = service_fn(move |request: tonic::Request<Streaming<_>>| {
        ready(Call::of(request.metadata()).and_then(|call| {
            let stopped = Stopped::of(request.extensions());
            let session = Session::new(door.clone(), encodings.clone(), call, stopped, request.into_inner())?;
            Ok(Response::new(stream::unfold(Box::new(session), Session::next)))
        }))
    });
    any(move |request: Request| async move {
        let mut grpc = Grpc::new(WatchCodec)
            .max_decoding_message_size(ETCD_REQUEST_BYTES_MAX)
            .max_encoding_message_size(usize::MAX)
            .send_compressed(CompressionEncoding::Gzip);
        grpc.streaming(watch, request).await.map(Body::new)
    })
}
