//! Direct calls: unary calls of `KV` whose message arrives in one piece, uncompressed.
//!
//! Most calls are direct. They are decoded and encoded here, without tonic's two buffers of 8 KiB. tonic gets
//! every other call, and so reports all errors of the protocol.

use axum::{body::Body, http::Request};
use bytes::Bytes;
use etcd::pb::etcdserverpb as pb;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use prost::Message;
use tonic::Status;

use super::{call::Call, kv::Kv, messages, receipt::ResponseExtras, sending::Content};

/// The message of a direct call.
pub(super) enum Direct {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Txn(pb::TxnRequest),
    DeleteRange(pb::DeleteRangeRequest),
}

type Decode = fn(Bytes) -> Option<Direct>;

/// The message of a direct call, with its length in bytes. The body of any other call keeps its content.
pub(super) async fn take(request: &mut Request<Body>) -> Option<(Direct, usize)> {
    let decode: Decode = match request.uri().path().strip_prefix("/etcdserverpb.KV/")? {
        "Range" => |bytes| Message::decode(bytes).ok().map(Direct::Range),
        "Put" => |bytes| Message::decode(bytes).ok().map(Direct::Put),
        "Txn" => |bytes| Message::decode(bytes).ok().map(Direct::Txn),
        "DeleteRange" => |bytes| Message::decode(bytes).ok().map(Direct::DeleteRange),
        _ => return None,
    };
    let body = request.body_mut();
    let (first, mut second) = (next_frame(body).await?, None);
    if let Some(bytes) = first.as_ref().ok().and_then(Frame::data_ref).and_then(messages::single)
        && let Some(direct) = decode(bytes.clone())
    {
        second = next_frame(body).await;
        if second.is_none() {
            return Some((direct, bytes.len()));
        }
    }
    let taken = stream::iter([first].into_iter().chain(second));
    *body = Body::new(StreamBody::new(taken.chain(BodyStream::new(std::mem::take(body)))));
    None
}

/// The next frame that is not empty. Some clients end each request with an empty frame.
async fn next_frame(body: &mut Body) -> Option<Result<Frame<Bytes>, axum::Error>> {
    loop {
        match body.frame().await? {
            Ok(frame) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            frame => return Some(frame),
        }
    }
}

impl Direct {
    /// Carries out the call.
    pub async fn answer(self, kv: &Kv, call: Call) -> Result<(Content, ResponseExtras), Status> {
        Ok(match self {
            Direct::Range(range) => encode(kv.range(call, range).await?),
            Direct::Put(put) => encode(kv.put(call, put).await?),
            // Boxed, so that the future of the other calls stays small.
            Direct::Txn(txn) => encode(Box::pin(kv.txn(call, txn)).await?),
            Direct::DeleteRange(delete) => encode(kv.delete_range(call, delete).await?),
        })
    }
}

fn encode((message, mut trailing): (impl Message, ResponseExtras)) -> (Content, ResponseExtras) {
    if let Some(body) = trailing.take_long_body() {
        return (Content::Frames(body), trailing);
    }
    (Content::Message(messages::with_prefix(&message)), trailing)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test]
    async fn a_body_is_one_whole_message_or_keeps_its_content() {
        const WHOLE: &[u8] = b"\0\0\0\0\x03\x0a\x01k";
        let request = |pieces: Vec<&'static [u8]>| {
            let body = Body::from_stream(stream::iter(pieces).map(Ok::<_, Infallible>));
            Request::post("/etcdserverpb.KV/Range").body(body).unwrap()
        };
        for pieces in [vec![WHOLE], vec![b"", WHOLE, b""]] {
            let taken = take(&mut request(pieces)).await;
            assert!(matches!(taken, Some((Direct::Range(range), _)) if range.key == b"k"[..]));
        }
        for pieces in [vec![], vec![&WHOLE[..6], &WHOLE[6..]], vec![WHOLE; 3], vec![b"\0\0\0\0\x01\xff"]] {
            let mut request = request(pieces.clone());
            assert!(take(&mut request).await.is_none());
            assert_eq!(request.into_body().collect().await.unwrap().to_bytes(), pieces.concat());
        }
    }
}
