//! Replies that a connection has not sent yet.
//!
//! Replies can share one long value, but their encodings each copy it. The replies to a pipeline are therefore encoded
//! piece by piece, as the client accepts them. A long encoded reply is a piece of its own, and is not copied.

use std::{collections::VecDeque, mem};

use bytes::Bytes;
use redis::{Failure, Protocol, Reply};

/// Size at which a piece is full. Its last reply may exceed it.
pub(super) const PIECE_BYTES: usize = 256 * 1024;

/// Replies in the order of their requests.
#[derive(Debug)]
pub(super) struct Replies {
    piece: Vec<u8>,
    /// Replies that follow the piece.
    later: VecDeque<(Reply, Protocol)>,
    /// Whether errors keep [`Failure::OUTAGE_PREFIX`].
    has_outage_prefix: bool,
}

impl Replies {
    pub(super) fn new(has_outage_prefix: bool) -> Replies {
        Replies { piece: Vec::new(), later: VecDeque::new(), has_outage_prefix }
    }

    pub(super) fn push(&mut self, mut reply: Reply, protocol: Protocol) {
        if !self.has_outage_prefix {
            remove_outage_prefix(&mut reply);
        }
        if self.is_due() || is_piece(&reply) {
            self.later.push_back((reply, protocol));
        } else {
            reply.encode(protocol, &mut self.piece);
        }
    }

    /// Whether replies should be sent before more commands run.
    pub(super) fn is_due(&self) -> bool {
        self.piece.len() >= PIECE_BYTES || !self.later.is_empty()
    }

    /// The next bytes to send; `None` if all replies were taken.
    pub(super) fn take_piece(&mut self) -> Option<Bytes> {
        while self.piece.len() < PIECE_BYTES
            && let Some((reply, protocol)) =
                self.later.pop_front_if(|(reply, _)| self.piece.is_empty() || !is_piece(reply))
        {
            match reply {
                Reply::Encoded(piece) if is_piece(&reply) => return Some(piece),
                reply => reply.encode(protocol, &mut self.piece),
            }
        }
        Some(mem::take(&mut self.piece).into()).filter(|piece: &Bytes| !piece.is_empty())
    }
}

fn is_piece(reply: &Reply) -> bool {
    matches!(reply, Reply::Encoded(bytes) if bytes.len() >= PIECE_BYTES)
}

/// A script's own errors are encoded already, and stay as they are.
pub(super) fn remove_outage_prefix(reply: &mut Reply) {
    match reply {
        Reply::Error(text) => {
            if let Some(rest) = text.strip_prefix(Failure::OUTAGE_PREFIX) {
                *text = rest.to_owned().into();
            }
        }
        Reply::Array(items) | Reply::Several(items) => items.iter_mut().for_each(remove_outage_prefix),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_replies_are_encoded_one_by_one_in_their_own_protocol() {
        let (mut replies, long) = (Replies::new(true), Reply::text("x".repeat(PIECE_BYTES)));
        for protocol in [Protocol::Two, Protocol::Three] {
            replies.push(long.clone(), protocol);
            replies.push(Reply::Null, protocol);
        }
        let pieces: Vec<Bytes> = std::iter::from_fn(|| replies.take_piece()).collect();
        let [first, second, third] = &pieces[..] else { panic!("{} pieces", pieces.len()) };
        assert_eq!(*second, [b"$-1\r\n", &first[..]].concat());
        assert_eq!(third, "_\r\n");
    }

    #[test]
    fn a_long_encoded_reply_keeps_its_place_and_its_memory() {
        let (mut replies, long) = (Replies::new(true), Bytes::from(vec![b'x'; PIECE_BYTES]));
        for reply in [Reply::OK, Reply::Encoded(long.clone()), Reply::Int(1)] {
            replies.push(reply, Protocol::Two);
        }
        let pieces: Vec<Bytes> = std::iter::from_fn(|| replies.take_piece()).collect();
        assert_eq!(pieces, [&b"+OK\r\n"[..], &long, b":1\r\n"]);
        assert_eq!(pieces[1].as_ptr(), long.as_ptr());
    }
}
