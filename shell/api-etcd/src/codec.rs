//! One codec for the messages of all methods, so that tonic's server and client are compiled once.

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// An outgoing message of any type. It is encoded directly into tonic's buffer.
pub(super) struct AnyMessage(Box<dyn FnOnce(&mut EncodeBuf<'_>) + Send + Sync>);

impl AnyMessage {
    pub fn new<M: Message + 'static>(message: M) -> AnyMessage {
        AnyMessage(Box::new(move |buffer| message.encode(buffer).expect("the buffer grows")))
    }
}

/// Decodes an incoming message. gRPC's code for a malformed message is `INTERNAL`.
pub(super) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// Encodes an [`AnyMessage`], and leaves incoming messages to [`decode`] without copying them.
pub(super) struct AnyCodec;

impl Codec for AnyCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = AnyCodec;
    type Decoder = AnyCodec;

    fn encoder(&mut self) -> AnyCodec {
        AnyCodec
    }

    fn decoder(&mut self) -> AnyCodec {
        AnyCodec
    }
}

impl Encoder for AnyCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0(buffer);
        Ok(())
    }
}

impl Decoder for AnyCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
