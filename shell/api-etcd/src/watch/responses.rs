//! The finished responses of a stream, as gRPC messages.
//!
//! They are framed here, because tonic's encoder needs a buffer of 8 KiB for each stream and a future for each event.

use std::io::Write;

use bytes::Bytes;
use etcd::pb::etcdserverpb::WatchResponse;
use flate2::{Compression, write::GzEncoder};
use prost::Message;
use tonic::Status;

use super::super::messages::{PREFIX_BYTES, put_prefix};

/// Size at which the responses are sent, even if the stream has further events.
const FULL_BYTES: usize = 32 * 1024;

/// Responses that leave together. An idle stream has no buffer.
pub(super) struct Responses {
    messages: Vec<u8>,
    is_compressed: bool,
}

impl Responses {
    pub fn new(is_compressed: bool) -> Responses {
        Responses { messages: Vec::new(), is_compressed }
    }

    pub fn is_full(&self) -> bool {
        self.messages.len() >= FULL_BYTES
    }

    /// Adds a response, with further `events` from [`Encodings::of`](super::encoding::Encodings::of).
    ///
    /// # Errors
    /// If the response exceeds gRPC's limit of 4 GiB.
    pub fn push<'a>(
        &mut self,
        response: &WatchResponse,
        events: impl Iterator<Item = &'a Bytes> + Clone,
    ) -> Result<(), Status> {
        let length = response.encoded_len() + events.clone().map(Bytes::len).sum::<usize>();
        let encode = |buffer: &mut Vec<u8>| {
            response.encode(buffer).expect("a vector grows");
            events.for_each(|events| buffer.extend_from_slice(events));
        };
        if !self.is_compressed {
            self.begin(length)?;
            encode(&mut self.messages);
            return Ok(());
        }
        let (mut plain, mut encoder) =
            (Vec::with_capacity(length), GzEncoder::new(Vec::new(), Compression::default()));
        encode(&mut plain);
        encoder.write_all(&plain)?;
        let zipped = encoder.finish()?;
        self.begin(zipped.len())?;
        self.messages.extend_from_slice(&zipped);
        Ok(())
    }

    /// Adds the prefix of a message, and reserves the memory for its `length` bytes.
    fn begin(&mut self, length: usize) -> Result<(), Status> {
        let prefix = u32::try_from(length).map_err(|_| {
            Status::resource_exhausted(format!(
                "quorate: a response has {length} bytes, and gRPC's limit is 4 GiB; watch with `fragment`"
            ))
        })?;
        self.messages.reserve(PREFIX_BYTES + length);
        put_prefix(&mut self.messages, self.is_compressed, prefix);
        Ok(())
    }

    /// Takes all responses; `None` if there are none.
    pub fn take(&mut self) -> Option<Bytes> {
        (!self.messages.is_empty()).then(|| std::mem::take(&mut self.messages).into())
    }
}
