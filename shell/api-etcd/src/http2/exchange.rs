//! The request body and the response of one HTTP/2 stream.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    http::Response,
};
use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use hyper::body::Frame;
use tonic::Status;

/// Bytes that a response may add to h2's queue between two checks of the flow control. Most responses are shorter,
/// and so avoid the locks of a check.
const UNCHECKED_BYTES_MAX: usize = 2 * 1024;

/// The body of a request. Its trailers are ignored, since gRPC requests have none.
pub(super) fn request_body(stream: RecvStream) -> Body {
    Body::new(RequestBody(stream))
}

struct RequestBody(RecvStream);

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match ready!(self.0.poll_data(context)) {
            Some(Ok(data)) => {
                // This fails only for more bytes than were received.
                let _ = self.0.flow_control().release_capacity(data.len());
                Some(Ok(Frame::data(data)))
            }
            Some(Err(error)) if error.reason() != Some(Reason::NO_ERROR) => Some(Err(error.into())),
            Some(Err(_)) | None => None,
        })
    }
}

/// Sends the response of one stream.
pub(crate) struct Responder(SendResponse<Bytes>);

impl Responder {
    pub(super) fn new(respond: SendResponse<Bytes>) -> Responder {
        Responder(respond)
    }

    /// Waits for a response, and sends it. Returns early if the client cancels the request.
    pub fn send<B>(
        mut self,
        mut response: Pin<&mut impl Future<Output = Response<B>>>,
    ) -> impl Future<Output = ()>
    where
        B: HttpBody<Data = Bytes> + Unpin,
    {
        let mut sending: Option<BodySender<B>> = None;
        poll_fn(move |context| {
            if let Some(sending) = &mut sending {
                // The reset comes first. The service would mistake it for the end of its requests, and succeed.
                if sending.stream.poll_reset(context).is_ready() {
                    return Poll::Ready(());
                }
                return sending.poll(context).map(drop);
            }
            let Poll::Ready(response) = response.as_mut().poll(context) else {
                return self.0.poll_reset(context).map(drop);
            };
            let (head, body) = response.into_parts();
            let is_empty = body.is_end_stream();
            match self.0.send_response(Response::from_parts(head, ()), is_empty) {
                Ok(stream) if !is_empty => {
                    let sending =
                        sending.insert(BodySender { stream, body, waiting: None, unchecked_bytes: 0 });
                    match sending.poll(context) {
                        Poll::Ready(_) => Poll::Ready(()),
                        Poll::Pending => sending.stream.poll_reset(context).map(drop),
                    }
                }
                _ => Poll::Ready(()),
            }
        })
    }
}

/// A response body on its way.
struct BodySender<B> {
    stream: SendStream<Bytes>,
    body: B,
    /// Data that waits until the client has received earlier data.
    waiting: Option<Bytes>,
    unchecked_bytes: usize,
}

impl<B: HttpBody<Data = Bytes> + Unpin> BodySender<B> {
    /// Sends frames until the body ends or waits.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        loop {
            if self.waiting.is_some() {
                while self.stream.capacity() == 0 {
                    ready!(self.stream.poll_capacity(context)).ok_or(Reason::STREAM_CLOSED)??;
                }
                self.stream.send_data(self.waiting.take().unwrap_or_default(), false)?;
            }
            let data = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => frame.into_data(),
                Some(Err(_)) => {
                    self.stream.send_reset(Reason::INTERNAL_ERROR);
                    return Poll::Ready(Err(Reason::INTERNAL_ERROR.into()));
                }
                None => return Poll::Ready(self.stream.send_data(Bytes::new(), true)),
            };
            match data.map_err(Frame::into_trailers) {
                Ok(data) => self.send(data)?,
                Err(trailers) => return Poll::Ready(self.stream.send_trailers(trailers.unwrap_or_default())),
            }
        }
    }

    fn send(&mut self, data: Bytes) -> Result<(), h2::Error> {
        self.unchecked_bytes += data.len();
        if self.unchecked_bytes <= UNCHECKED_BYTES_MAX {
            return self.stream.send_data(data, false);
        }
        // Only one byte is reserved, so that a waiting stream takes almost none of the connection's window.
        self.stream.reserve_capacity(1);
        (self.waiting, self.unchecked_bytes) = (Some(data), 0);
        Ok(())
    }
}
