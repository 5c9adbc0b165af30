//! Long responses to ranges: each is one message, but is never completely in memory.
//!
//! gRPC sends a message's length first, so a long range is read twice at its revision. The first pass keeps as much
//! of the response as its memory allows, and measures the rest without reading its values. The second pass reads the
//! rest, one page ahead of the client. The history at a revision does not change, so both passes give the same length.
//! If the revision is compacted in between, the call is aborted.

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue},
};
use bytes::{Bytes, BytesMut};
use etcd::{
    error::STOPPED,
    kv::range::ResponseBuilder,
    pb::{
        etcdserverpb::{RangeResponse, ResponseHeader},
        mvccpb::KeyValue,
    },
};
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tokio::task::JoinHandle;
use tonic::Status;

use super::{
    super::{
        api::refused,
        messages::{PREFIX_BYTES, put_prefix},
    },
    RangeReader,
};

/// Size of keys and values from which a response counts as long. This much of it is kept in memory between the two
/// passes.
pub(super) const KEPT_BYTES: usize = 8 * 1024 * 1024;
/// Longest message that gRPC's length prefix can express.
const MESSAGE_BYTES_MAX: usize = u32::MAX as usize;

type NextPage = JoinHandle<Result<RangeReader, Status>>;

/// The remaining part of a response.
struct Remainder {
    /// Data that is ready to be sent first.
    ready: Option<Bytes>,
    /// The reader with its next page; `None` after the last page.
    ahead: Option<NextPage>,
    filling: ResponseBuilder,
    /// Bytes of the message that must still be read.
    bytes: usize,
    ended: bool,
}

/// Measures the rest of a response whose beginning is in `filling`, and returns the whole response as a body.
pub(super) async fn body(
    mut reading: RangeReader,
    mut filling: ResponseBuilder,
    header: ResponseHeader,
) -> Result<Body, Status> {
    let kept = pairs(filling.piece());
    let (again, unfilled) = (reading.clone(), filling.clone());
    let mut rest = 0;
    reading.skip_values();
    while !reading.is_at_end() {
        reading.turn_page().await?;
        rest += filling.measure(reading.take_page());
    }
    let count = reading.count().await?;
    // The parts besides the keys: the header, `more`, and the count.
    let about = filling.finish(Some(header), count);
    let bytes = about.encoded_len() + kept.encoded_len() + rest;
    if bytes > MESSAGE_BYTES_MAX {
        return Err(Status::resource_exhausted(format!(
            "quorate: the response has {bytes} bytes, and the limit of a gRPC message is {MESSAGE_BYTES_MAX}; set a \
             limit and read the range in parts, or use RangeStream"
        )));
    }
    let mut ready = BytesMut::with_capacity(PREFIX_BYTES + bytes - rest);
    put_prefix(&mut ready, false, u32::try_from(bytes).expect("just compared"));
    about.encode(&mut ready).expect("it has room");
    kept.encode(&mut ready).expect("it has room");
    let ready = Some(ready.freeze());
    let left = Remainder { ready, ahead: read_ahead(again), filling: unfilled, bytes: rest, ended: false };
    let frames = stream::try_unfold(left, |mut left| async {
        let frame = left.next().await?;
        Ok::<_, Status>(frame.map(|frame| (frame, left)))
    });
    Ok(Body::new(StreamBody::new(frames)))
}

impl Remainder {
    /// The next frame: data, then the trailers, then `None`.
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, Status> {
        if let Some(ready) = self.ready.take() {
            return Ok(Some(Frame::data(ready)));
        }
        while let Some(ahead) = self.ahead.take() {
            let mut reading = ahead.await.map_err(|_| refused(STOPPED))??;
            let page = reading.take_page();
            self.ahead = read_ahead(reading);
            self.filling.take(page);
            let piece = pairs(self.filling.piece()).encode_to_vec();
            if !piece.is_empty() {
                self.bytes = self.bytes.checked_sub(piece.len()).ok_or_else(changed)?;
                return Ok(Some(Frame::data(piece.into())));
            }
        }
        if self.bytes > 0 {
            return Err(changed());
        }
        if std::mem::replace(&mut self.ended, true) {
            return Ok(None);
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Ok(Some(Frame::trailers(trailers)))
    }
}

/// Lets the node read the next page while this task encodes and sends the previous one.
fn read_ahead(mut reading: RangeReader) -> Option<NextPage> {
    (!reading.is_at_end()).then(|| tokio::spawn(async move { reading.turn_page().await.map(|()| reading) }))
}

/// A part of the message. Concatenated Protocol Buffers messages form one message.
fn pairs(kvs: Vec<KeyValue>) -> RangeResponse {
    RangeResponse { kvs, ..RangeResponse::default() }
}

fn changed() -> Status {
    tracing::error!("a range at one revision changed between two reads");
    Status::data_loss("quorate: the range at one revision changed between two reads; please report this")
}
