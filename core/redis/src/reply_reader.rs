//! Decoding of a server's replies in RESP2, for the migration from Redis.

use bytes::{Buf, Bytes, BytesMut};

use crate::{LINE_BYTES_MAX, Reply, request::number};

/// Deepest nesting of arrays.
const DEPTH_MAX: usize = 16;
/// Longest string, as in Redis.
const STRING_BYTES_MAX: i64 = 512 * 1024 * 1024;

/// Bytes that no reply begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the reply is not in Redis' protocol")]
pub struct MalformedReply;

/// The replies on one connection. An element is decoded once, however its bytes arrive.
#[derive(Debug, Default)]
pub struct ReplyReader {
    buffer: BytesMut,
    /// The incomplete arrays with their lengths, outermost first.
    open: Vec<(Vec<Reply>, i64)>,
}

impl ReplyReader {
    /// The buffer to which received bytes are appended.
    pub fn buffer(&mut self) -> &mut BytesMut {
        self.buffer.reserve(LINE_BYTES_MAX);
        &mut self.buffer
    }

    /// The next reply; `None` until it is complete.
    ///
    /// # Errors
    /// If the bytes are not RESP2. The connection is then unusable.
    pub fn take(&mut self) -> Result<Option<Reply>, MalformedReply> {
        loop {
            let Some(end) = self.buffer.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
                return if self.buffer.len() < LINE_BYTES_MAX { Ok(None) } else { Err(MalformedReply) };
            };
            let [kind, line @ .., b'\r'] = &self.buffer[..end] else { return Err(MalformedReply) };
            let mut used = end + 1;
            let element = match (kind, number(line)) {
                (b'+', _) => Some(Reply::Status(Bytes::copy_from_slice(line))),
                (b'-', _) => Some(Reply::Error(String::from_utf8_lossy(line).into_owned().into())),
                (b':', Some(number)) => Some(Reply::Int(number)),
                (b'$' | b'*', Some(-1)) => Some(Reply::Null),
                (b'$', Some(length @ 0..=STRING_BYTES_MAX)) => {
                    used += length as usize + 2;
                    let Some(text) = self.buffer.get(end + 1..used) else { return Ok(None) };
                    Some(Reply::Bulk(Bytes::copy_from_slice(
                        text.strip_suffix(b"\r\n").ok_or(MalformedReply)?,
                    )))
                }
                (b'*', Some(0)) => Some(Reply::Array(Vec::new())),
                (b'*', Some(length @ 1..)) if self.open.len() < DEPTH_MAX => {
                    self.open.push((Vec::new(), length));
                    None
                }
                _ => return Err(MalformedReply),
            };
            self.buffer.advance(used);
            if let Some(reply) = element.and_then(|element| self.add(element)) {
                return Ok(Some(reply));
            }
        }
    }

    /// Adds an element to the innermost array. Returns the reply that the element completes.
    fn add(&mut self, mut element: Reply) -> Option<Reply> {
        while let Some((items, length)) = self.open.last_mut() {
            items.push(element);
            if (items.len() as i64) < *length {
                return None;
            }
            element = Reply::Array(self.open.pop()?.0);
        }
        Some(element)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Protocol;

    #[test]
    fn a_reply_is_complete_with_its_last_byte() {
        let inner = Reply::Array(vec![Reply::text("a\r\nb"), Reply::Null, Reply::Array(Vec::new())]);
        let reply = Reply::Array(vec![Reply::Int(-7), Reply::Error("ERR no".into()), inner]);
        let (bytes, mut reader) = (reply.encoded(Protocol::Two), ReplyReader::default());
        for byte in bytes {
            assert_eq!(reader.take(), Ok(None));
            reader.buffer().extend([byte]);
        }
        assert_eq!(reader.take(), Ok(Some(reply)));
    }

    #[test]
    fn other_bytes_are_an_error() {
        let (deep, long) = ("*1\r\n".repeat(DEPTH_MAX + 1), "+".repeat(LINE_BYTES_MAX));
        for text in ["HTTP/1.1 400\r\n", "\n", "$1\r\nabc", "$-2\r\n", "$99999999999\r\n", &deep, &long] {
            let mut reader = ReplyReader::default();
            reader.buffer().extend(text.bytes());
            assert_eq!(reader.take(), Err(MalformedReply), "{text:.20}");
        }
    }
}
