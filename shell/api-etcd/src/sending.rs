//! The body of a gRPC response: the service's messages, with everything that the server adds to them.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, HeaderValue, Response},
};
use bytes::Bytes;
use hyper::body::Frame;
use tonic::{Code, Status};

use super::{
    leader::LeaderLost,
    receipt::{ReceiptTrailers, ResponseExtras},
};
use crate::metrics::GrpcCall;

type FramePoll = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// The part of a response that is not sent yet.
pub(super) enum Content {
    /// One message with its prefix. The call has succeeded.
    Message(Bytes),
    /// The status of a call that has succeeded.
    Success,
    /// Frames of whole messages, then the status.
    Frames(Body),
    Nothing,
}

/// A response on its way. The call ends when the response has been sent, or when the client disconnects.
pub(super) struct OutgoingResponse {
    content: Content,
    call: GrpcCall,
    wanted: ReceiptTrailers,
    trailing: Option<ResponseExtras>,
    leader_lost: Option<LeaderLost>,
}

impl OutgoingResponse {
    pub fn new(call: GrpcCall, wanted: ReceiptTrailers) -> OutgoingResponse {
        OutgoingResponse { content: Content::Nothing, call, wanted, trailing: None, leader_lost: None }
    }

    /// Ends the response with an error if the leader is lost before its end.
    pub fn end_on(&mut self, leader_lost: Option<LeaderLost>) {
        self.leader_lost = leader_lost;
    }

    /// Adds a receipt to the status.
    pub fn end_with(&mut self, trailing: Option<ResponseExtras>) {
        self.trailing = trailing;
    }

    /// The response with this body.
    pub fn begin(mut self, response: Response<Content>) -> Response<OutgoingResponse> {
        // A call that fails immediately has its status in the headers.
        self.call.ended(code(response.headers()));
        response.map(|content| OutgoingResponse { content, ..self })
    }

    fn poll_content(&mut self, context: &mut Context<'_>) -> FramePoll {
        let (frame, rest) = match &mut self.content {
            Content::Message(message) => (Frame::data(std::mem::take(message)), Content::Success),
            Content::Success => (Frame::trailers(success()), Content::Nothing),
            Content::Frames(body) => match (Pin::new(body).poll_frame(context), &mut self.leader_lost) {
                (Poll::Pending, Some(lost)) => {
                    (Frame::trailers(std::task::ready!(lost.poll(context))), Content::Nothing)
                }
                (polled, _) => return polled,
            },
            Content::Nothing => return Poll::Ready(None),
        };
        // Dropping a body ends its watches.
        self.content = rest;
        Poll::Ready(Some(Ok(frame)))
    }
}

impl HttpBody for OutgoingResponse {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> FramePoll {
        let this = self.get_mut();
        let mut polled = this.poll_content(context);
        if let Poll::Ready(Some(Ok(frame))) = &mut polled {
            if let Some(data) = frame.data_ref() {
                this.call.sent(data.len());
            }
            if let Some(trailers) = frame.trailers_mut() {
                this.call.ended(code(trailers));
                if let Some(trailing) = &this.trailing {
                    trailing.add_to(trailers, this.wanted);
                }
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.content, Content::Frames(body) if body.is_end_stream())
    }
}

/// Trailers of a call that has succeeded, with room for a receipt.
fn success() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(3);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

fn code(headers: &HeaderMap) -> Option<Code> {
    // There are few headers, so comparing their names costs less than hashing this one.
    let (_, code) = headers.iter().find(|(name, _)| **name == Status::GRPC_STATUS)?;
    Some(Code::from_bytes(code.as_bytes()))
}
