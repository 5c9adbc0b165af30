//! Passes each call to its service, behind all layers.
//!
//! Most calls are unary calls of `KV` whose message arrives in one piece, uncompressed. They are decoded and encoded
//! here, without the router and without tonic's two buffers of 8 KiB. tonic gets every other call, and so reports all
//! errors of the protocol.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use bytes::{BufMut, Bytes};
use etcd_rpc::etcdserverpb::kv_server::Kv as _;
use futures_util::{StreamExt, future::BoxFuture, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use prost::Message;
use tonic::{Status, metadata::GRPC_CONTENT_TYPE};
use tower::Service;

use super::{
    kv::Kv,
    messages::{self, ACCEPT_ENCODING, PREFIX_BYTES},
};

/// A unary method of `KV`.
type Method<Q, A> = fn(&Kv, tonic::Request<Q>) -> BoxFuture<'_, Result<tonic::Response<A>, Status>>;

/// All services. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Dispatch {
    pub kv: Arc<Kv>,
    /// Routes of all services, `KV` included.
    pub router: Router,
}

impl Service<Request> for Dispatch {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let is_plain = !request.headers().contains_key(ACCEPT_ENCODING);
        match request.uri().path().strip_prefix("/etcdserverpb.KV/").filter(|_| is_plain) {
            Some("Range") => Box::pin(self.clone().unary(request, |kv, call| kv.range(call))),
            Some("Put") => Box::pin(self.clone().unary(request, |kv, call| kv.put(call))),
            Some("Txn") => Box::pin(self.clone().unary(request, |kv, call| kv.txn(call))),
            Some("DeleteRange") => Box::pin(self.clone().unary(request, |kv, call| kv.delete_range(call))),
            _ => Box::pin(self.router.call(request)),
        }
    }
}

impl Dispatch {
    async fn unary<Q: Message + Default, A: Message>(
        mut self,
        mut request: Request,
        method: Method<Q, A>,
    ) -> Result<Response, Infallible> {
        let Some(message) = take_message(request.body_mut()).await else {
            return Box::pin(self.router.call(request)).await;
        };
        let answering = method(&self.kv, tonic::Request::from_http(request.map(|_| message)));
        Ok(answering.await.map_or_else(Status::into_http, encode))
    }
}

/// The message of a body that is one piece with one valid message. Any other body keeps its content.
async fn take_message<Q: Message + Default>(body: &mut Body) -> Option<Q> {
    let (first, mut second) = (body.frame().await?, None);
    let bytes = first.as_ref().ok().and_then(Frame::data_ref).and_then(messages::single);
    if let Some(message) = bytes.and_then(|bytes| Q::decode(bytes).ok()) {
        second = body.frame().await;
        if second.is_none() {
            return Some(message);
        }
    }
    let taken = stream::iter([first].into_iter().chain(second));
    *body = Body::new(StreamBody::new(taken.chain(BodyStream::new(std::mem::take(body)))));
    None
}

fn encode(answer: tonic::Response<impl Message>) -> Response {
    let (metadata, message, extensions) = answer.into_parts();
    let length = message.encoded_len();
    let mut data = Vec::with_capacity(PREFIX_BYTES + length);
    data.put_u8(0);
    data.put_u32(length.try_into().expect("the memory of a response is limited"));
    message.encode(&mut data).expect("a vector grows");
    let mut trailers = HeaderMap::new();
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(data)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::new(StreamBody::new(stream::iter(frames))));
    (*response.headers_mut(), *response.extensions_mut()) = (metadata.into_headers(), extensions);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

#[cfg(test)]
mod tests {
    use doors::etcd::pb::etcdserverpb::RangeRequest;

    use super::*;

    #[tokio::test]
    async fn a_body_is_one_whole_message_or_keeps_its_content() {
        const WHOLE: &[u8] = b"\0\0\0\0\x03\x0a\x01k";
        let body =
            |pieces: Vec<&'static [u8]>| Body::from_stream(stream::iter(pieces).map(Ok::<_, Infallible>));
        let message: RangeRequest = take_message(&mut body(vec![WHOLE])).await.unwrap();
        assert_eq!(message.key, &b"k"[..]);
        for pieces in [vec![], vec![&WHOLE[..6], &WHOLE[6..]], vec![WHOLE; 3], vec![b"\0\0\0\0\x01\xff"]] {
            let mut body = body(pieces.clone());
            assert_eq!(take_message::<RangeRequest>(&mut body).await, None);
            assert_eq!(body.collect().await.unwrap().to_bytes(), pieces.concat());
        }
    }
}
