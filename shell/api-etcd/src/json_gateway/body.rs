//! Messages in a request's body: consecutive JSON values. Each is limited in size and in the time from its first
//! byte to its last, and all bodies of the server share a memory limit.

use std::{sync::Arc, time::Duration};

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use etcd::{error::Refused, json::EndOfObject};
use futures_util::FutureExt;
use gateway::rejected_body::discard;
use http_body_util::BodyExt;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::{Code, Status};
use types::limits::ETCD_REQUEST_BYTES_MAX;

use crate::api::refused;

/// Largest message as JSON: base64 turns three bytes into four, and field names need space too.
const MESSAGE_BYTES_MAX: usize = ETCD_REQUEST_BYTES_MAX / 3 * 4 + 64 * 1024;
/// Time limit from a message's first byte to its last.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Decodes a message from JSON.
pub(super) type Decode<T> = fn(&[u8]) -> Result<T, Refused>;

/// The messages of one body.
#[derive(Debug)]
pub(super) struct Messages {
    body: Body,
    buffer: BytesMut,
    end: EndOfObject,
    room: Arc<Semaphore>,
    taken: Option<OwnedSemaphorePermit>,
}

impl Messages {
    pub(super) fn new(body: Body, room: Arc<Semaphore>) -> Messages {
        Messages { body, buffer: BytesMut::new(), end: EndOfObject::default(), room, taken: None }
    }

    /// The single message of a call, which must arrive at once; `None` for an empty body.
    pub(super) async fn only<T>(mut self, decode: Decode<T>) -> Result<Option<T>, Status> {
        timeout(MESSAGE_TIMEOUT, self.first(decode)).await.unwrap_or_else(|_| Err(too_slow()))
    }

    /// Like [`Messages::next`], for a message whose error becomes the response. The rest of a rejected body is
    /// [discarded](gateway::rejected_body).
    pub(super) async fn first<T>(&mut self, decode: Decode<T>) -> Result<Option<T>, Status> {
        let message = self.next(decode).await;
        if message.as_ref().is_err_and(|status| status.code() != Code::DeadlineExceeded) {
            let rest = discard(std::mem::take(&mut self.body), MESSAGE_BYTES_MAX);
            gateway::tasks::spawn(timeout(MESSAGE_TIMEOUT, rest).map(drop));
        }
        message
    }

    /// The next message, which may begin at any time; `None` at the end of the body.
    pub(super) async fn next<T>(&mut self, decode: Decode<T>) -> Result<Option<T>, Status> {
        self.skip_blanks();
        while self.buffer.is_empty() {
            if !self.receive().await? {
                return Ok(None);
            }
            self.skip_blanks();
        }
        let message = timeout(MESSAGE_TIMEOUT, self.begun()).await;
        let message = message.unwrap_or_else(|_| Err(too_slow()))?;
        let decoded = decode(&message).map_err(refused)?;
        self.taken = None;
        Ok(Some(decoded))
    }

    /// The message whose first byte has arrived.
    async fn begun(&mut self) -> Result<Bytes, Status> {
        loop {
            if let Some(length) = self.end.find(&self.buffer).map_err(refused)? {
                self.end = EndOfObject::default();
                return Ok(self.buffer.split_to(length).freeze());
            }
            if self.buffer.len() > MESSAGE_BYTES_MAX {
                let (length, most) = (self.buffer.len(), MESSAGE_BYTES_MAX);
                let message = format!("grpc: received message larger than max ({length} vs. {most})");
                return Err(Status::resource_exhausted(message));
            }
            if !self.receive().await? {
                return Err(Status::invalid_argument("unexpected EOF"));
            }
        }
    }

    /// Receives more data; false at the end.
    async fn receive(&mut self) -> Result<bool, Status> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|error| {
                Status::invalid_argument(format!("quorate: the request's body is incomplete: {error}"))
            })?;
            // Trailers are ignored.
            let Ok(data) = frame.into_data() else { continue };
            let bytes = u32::try_from(data.len()).unwrap_or(u32::MAX);
            let more = self.room.clone().try_acquire_many_owned(bytes);
            let more = more.map_err(|_| Status::resource_exhausted("etcdserver: too many requests"))?;
            match &mut self.taken {
                Some(taken) => taken.merge(more),
                None => self.taken = Some(more),
            }
            self.buffer.extend_from_slice(&data);
            return Ok(true);
        }
        Ok(false)
    }

    fn skip_blanks(&mut self) {
        let blanks = self.buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        drop(self.buffer.split_to(blanks));
    }
}

fn too_slow() -> Status {
    Status::deadline_exceeded("quorate: the request's body did not arrive in time; send it again")
}
