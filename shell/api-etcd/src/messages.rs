//! Decodes messages of gRPC calls before they reach the services: checks the length of each, and decompresses it.
//! The services see plain messages only.
//!
//! As in etcd, gzip is the only compression, and a compressed request gets a compressed response.

use std::{
    io::Read,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    http::{
        HeaderMap, HeaderValue, Request, Response,
        header::{CONTENT_TYPE, HeaderName},
    },
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::read::GzDecoder;
use hyper::body::Frame;
use prometheus_client::metrics::counter::Counter;
use prost::Message;
use tonic::{Status, metadata::GRPC_CONTENT_TYPE};
use types::limits::ETCD_REQUEST_BYTES_MAX;

/// Length of the prefix of each message: a flag for compression, and the message's length.
pub(super) const PREFIX_BYTES: usize = 5;
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// Header with the compression that the services support.
const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// Returns whether a request is compressed, and changes its headers so that the response is compressed in that case.
///
/// # Errors
/// If the compression is not supported.
pub(super) fn negotiate(headers: &mut HeaderMap) -> Result<bool, Status> {
    headers.remove(ACCEPT_ENCODING);
    Ok(match headers.remove(ENCODING) {
        None => false,
        Some(encoding) if encoding == "identity" => false,
        Some(encoding) if encoding == "gzip" => {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
            true
        }
        Some(encoding) => {
            let encoding = String::from_utf8_lossy(encoding.as_bytes());
            let message = format!("grpc: Decompressor is not installed for grpc-encoding {encoding:?}");
            return Err(Status::unimplemented(message));
        }
    })
}

/// Whether the response to a request must be compressed, after [`negotiate`] has changed its headers.
pub(super) fn wants_compression(headers: &HeaderMap) -> bool {
    headers.contains_key(ACCEPT_ENCODING)
}

/// A response whose messages are encoded without tonic.
pub(super) fn response<B>(body: B, is_compressed: bool) -> Response<B> {
    let mut response = Response::new(body);
    *response.headers_mut() = HeaderMap::with_capacity(1);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    if is_compressed {
        response.headers_mut().insert(ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Appends the prefix of a message with `length` bytes.
pub(super) fn put_prefix(buffer: &mut impl BufMut, is_compressed: bool, length: u32) {
    buffer.put_u8(is_compressed.into());
    buffer.put_u32(length);
}

/// An uncompressed message with its prefix.
pub(super) fn with_prefix(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    put_prefix(&mut bytes, false, length.try_into().expect("the memory of a response is limited"));
    message.encode(&mut bytes).expect("a vector grows");
    bytes.into()
}

/// The request with decompressed messages. `received` counts the bytes of its body.
pub(super) fn plain(request: Request<Body>, is_compressed: bool, received: Counter) -> Request<Body> {
    let messages = if is_compressed {
        Messages::Compressed(BytesMut::new())
    } else {
        Messages::Plain(MessageBounds::default())
    };
    request.map(|body| Body::new(IncomingBody { body, messages, received }))
}

struct IncomingBody {
    body: Body,
    messages: Messages,
    received: Counter,
}

enum Messages {
    /// Uncompressed messages, which pass unchanged.
    Plain(MessageBounds),
    /// The received part of an incomplete compressed message.
    Compressed(BytesMut),
}

impl HttpBody for IncomingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        loop {
            let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(context)).transpose()? else {
                return Poll::Ready(None);
            };
            let data = match frame.into_data() {
                Ok(data) => data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            };
            this.received.inc_by(data.len() as u64);
            let messages = match &mut this.messages {
                Messages::Plain(ends) => ends.pass(&data).map(|()| data),
                Messages::Compressed(buffer) => decompressed(buffer, &data),
            };
            let messages = messages.map_err(axum::Error::new)?;
            if !messages.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(messages))));
            }
        }
    }
}

/// Tracks where messages begin and end in the passing data.
#[derive(Default)]
struct MessageBounds {
    prefix: BytesMut,
    /// Bytes of the current message that have not passed yet.
    left: usize,
}

impl MessageBounds {
    fn pass(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while !data.is_empty() {
            if self.left == 0 {
                let missing = (PREFIX_BYTES - self.prefix.len()).min(data.len());
                self.prefix.extend_from_slice(&data[..missing]);
                data.advance(missing);
                let Some(length) = length(&self.prefix) else { return Ok(()) };
                self.prefix.clear();
                self.left = fitting(length, "")?;
            }
            let passed = self.left.min(data.len());
            data.advance(passed);
            self.left -= passed;
        }
        Ok(())
    }
}

/// Length of the message that begins here, once its prefix is complete.
fn length(bytes: &[u8]) -> Option<usize> {
    let length = bytes.get(1..PREFIX_BYTES)?;
    Some(u32::from_be_bytes(length.try_into().expect("four bytes")) as usize)
}

/// The message in these bytes, if they are exactly one uncompressed message within the limit.
pub(super) fn single(bytes: &Bytes) -> Option<Bytes> {
    let length = length(bytes).filter(|length| *length <= ETCD_REQUEST_BYTES_MAX)?;
    (length == bytes.len() - PREFIX_BYTES && bytes[0] == 0).then(|| bytes.slice(PREFIX_BYTES..))
}

fn fitting(length: usize, state: &str) -> Result<usize, Status> {
    if length <= ETCD_REQUEST_BYTES_MAX {
        return Ok(length);
    }
    Err(Status::resource_exhausted(format!(
        "grpc: received message {state}larger than max ({length} vs. {ETCD_REQUEST_BYTES_MAX})"
    )))
}

/// The messages that this data completes, decompressed. The rest stays in the buffer.
fn decompressed(buffer: &mut BytesMut, data: &[u8]) -> Result<Bytes, Status> {
    buffer.extend_from_slice(data);
    let mut plain = BytesMut::new();
    while let Some(length) = length(buffer) {
        let whole = PREFIX_BYTES + fitting(length, "")?;
        if buffer.len() < whole {
            break;
        }
        let message = buffer.split_to(whole);
        if message[0] == 0 {
            plain.unsplit(message);
            continue;
        }
        let message = unzipped(&message[PREFIX_BYTES..])?;
        put_prefix(&mut plain, false, message.len() as u32);
        plain.extend_from_slice(&message);
    }
    Ok(plain.freeze())
}

fn unzipped(zipped: &[u8]) -> Result<Vec<u8>, Status> {
    const STATE: &str = "after decompression ";
    // gzip data ends with its uncompressed length, which avoids work for messages that are too long. The length may
    // be false.
    if let Some(length) = zipped.last_chunk() {
        fitting(u32::from_le_bytes(*length) as usize, STATE)?;
    }
    let mut message = Vec::new();
    let read = GzDecoder::new(zipped).take(ETCD_REQUEST_BYTES_MAX as u64 + 1).read_to_end(&mut message);
    read.map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the received message: {error}"))
    })?;
    fitting(message.len(), STATE)?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};
    use futures_util::stream;
    use http_body_util::BodyExt;
    use tonic::Code;

    use super::*;

    fn framed(is_compressed: bool, message: &[u8]) -> Vec<u8> {
        let mut framed = vec![is_compressed.into()];
        framed.put_u32(message.len() as u32);
        framed.extend_from_slice(message);
        framed
    }

    fn zipped(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(message).unwrap();
        encoder.finish().unwrap()
    }

    /// The data that the services receive of a body that arrives in pieces of this length.
    async fn got(encoding: &str, body: &[u8], piece_bytes: usize) -> Result<Vec<u8>, Status> {
        let pieces: Vec<_> =
            body.chunks(piece_bytes).map(|piece| Ok::<_, Status>(Bytes::copy_from_slice(piece))).collect();
        let body = Body::from_stream(stream::iter(pieces));
        let mut request = Request::builder().header(ENCODING, encoding).body(body).unwrap();
        let is_compressed = negotiate(request.headers_mut())?;
        let request = plain(request, is_compressed, Counter::default());
        assert!(request.headers().get(ENCODING).is_none());
        let collected = request.into_body().collect().await;
        collected.map(|body| body.to_bytes().to_vec()).map_err(|error| Status::from_error(error.into()))
    }

    #[tokio::test]
    async fn messages_arrive_plain_however_they_are_cut() {
        let messages: [&[u8]; 4] = [b"one", b"", &[7; 3_000], b"four"];
        let plain: Vec<u8> = messages.iter().flat_map(|message| framed(false, message)).collect();
        let mixed: Vec<u8> = (0..)
            .zip(messages)
            .flat_map(|(at, message)| match at {
                1 => framed(false, message),
                _ => framed(true, &zipped(message)),
            })
            .collect();
        for piece_bytes in [1, 2, 5, 6, 64, 1_000_000] {
            assert_eq!(got("identity", &plain, piece_bytes).await.unwrap(), plain, "{piece_bytes}");
            assert_eq!(got("gzip", &mixed, piece_bytes).await.unwrap(), plain, "{piece_bytes}");
        }
    }

    #[tokio::test]
    async fn a_message_beyond_the_limit_is_refused_before_it_is_there() {
        let large = vec![0; ETCD_REQUEST_BYTES_MAX + 1];
        let mut liar = zipped(&large);
        let length_at = liar.len() - 4;
        liar[length_at..].copy_from_slice(&7_u32.to_le_bytes());
        for (encoding, body, words) in [
            ("identity", framed(false, &large)[..PREFIX_BYTES].to_vec(), "received message larger"),
            ("gzip", framed(true, &large)[..PREFIX_BYTES].to_vec(), "received message larger"),
            ("gzip", framed(true, &zipped(&large)), "received message after decompression larger"),
            ("gzip", framed(true, &liar), "received message after decompression larger"),
        ] {
            let refused = got(encoding, &body, 100).await.unwrap_err();
            assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
            assert!(refused.message().contains(words), "{refused}");
            assert!(refused.message().ends_with("than max (2097153 vs. 2097152)"), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_message_that_cannot_be_decompressed_is_refused() {
        let refused = got("gzip", &framed(true, b"no gzip\0\0\0\0"), 100).await.unwrap_err();
        assert_eq!(refused.code(), Code::Internal);
        let refused = got("deflate", b"", 100).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unimplemented);
        assert_eq!(refused.message(), "grpc: Decompressor is not installed for grpc-encoding \"deflate\"");
    }
}
