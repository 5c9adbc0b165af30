//! Replaces an `:authority` that is not a host and a port, before h2 reads it.
//!
//! gRPC's clients send lists of addresses, or whole URLs. etcd ignores the header, but h2 resets such a call and has
//! no option against that. The replacement is a name of dashes, which no list of allowed hosts contains. A client
//! keeps its authority, so a connection is no longer examined once it has sent a valid one.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::http::uri::Authority;
use bytes::BytesMut;
use tokio::io::{AsyncRead, ReadBuf};

use super::hpack;
use crate::opening::PREFACE;

/// Length of a frame's header (RFC 9113, 4.1).
const FRAME_HEAD_BYTES: usize = 9;
/// Longest payload that h2 accepts.
const PAYLOAD_BYTES: usize = 16 * 1024;
/// Type of a frame with headers, and its flags for fields before the headers.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The bytes from a client, with valid authorities.
pub(super) struct AuthorityFilter<S> {
    stream: S,
    /// Bytes that h2 has not read yet: at most one frame of headers and one read.
    received: BytesMut,
    /// Number of the next bytes that need no further examination. They may not have arrived yet.
    cleared: usize,
    has_valid_authority: bool,
}

impl<S> AuthorityFilter<S> {
    pub fn new(stream: S) -> AuthorityFilter<S> {
        AuthorityFilter {
            stream,
            received: BytesMut::new(),
            cleared: PREFACE.len(),
            has_valid_authority: false,
        }
    }

    /// Examines the next frame, and returns its length; `None` if too little of it has arrived.
    fn clear_frame(&mut self) -> Option<usize> {
        let (head, rest) =
            self.received.get_mut(self.cleared..)?.split_first_chunk_mut::<FRAME_HEAD_BYTES>()?;
        let [high, middle, low, kind, flags, ..] = *head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == HEADERS && length <= PAYLOAD_BYTES {
            let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
            self.has_valid_authority |=
                rest.get_mut(..length)?.get_mut(start..).is_some_and(check_or_replace);
        }
        Some(FRAME_HEAD_BYTES + length)
    }
}

/// Returns whether a block of headers has a valid authority, and overwrites an invalid authority.
fn check_or_replace(block: &mut [u8]) -> bool {
    let Some(literal) = hpack::authority(block) else { return false };
    let Some(text) = literal.text(block) else { return false };
    let is_valid = Authority::try_from(text.as_slice()).is_ok();
    // The replacement is not longer than the text, so h2's dynamic table evicts no entry before the client's table
    // does. Indexes count from the newest entry, and therefore keep their meaning.
    if !is_valid && literal.content.len() <= text.len() {
        block[literal.first] &= !hpack::HUFFMAN;
        block[literal.content].fill(b'-');
    }
    is_valid
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityFilter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.has_valid_authority {
                if this.received.is_empty() {
                    return Pin::new(&mut this.stream).poll_read(context, buffer);
                }
                this.cleared = this.received.len();
            }
            while let Some(length) = this.clear_frame() {
                this.cleared += length;
            }
            if let available @ 1.. = this.cleared.min(this.received.len()) {
                let passed = this.received.split_to(available.min(buffer.remaining()));
                buffer.put_slice(&passed);
                this.cleared -= passed.len();
                if this.received.is_empty() {
                    this.received = BytesMut::new();
                }
                return Poll::Ready(Ok(()));
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            this.received.extend_from_slice(&buffer.filled()[before..]);
            buffer.set_filled(before);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::{collection::vec, prelude::*};
    use tokio::io::AsyncReadExt;

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// The frames as h2 receives them, in reads of this length.
    fn filtered(frames: &[u8], read_bytes: usize) -> Vec<u8> {
        let sent = [&PREFACE[..], frames].concat();
        let (mut filter, mut piece, mut all) =
            (AuthorityFilter::new(&sent[..]), vec![0; read_bytes], Vec::new());
        while let length @ 1.. = filter.read(&mut piece).now_or_never().unwrap().unwrap() {
            all.extend_from_slice(&piece[..length]);
        }
        all.split_off(PREFACE.len())
    }

    #[test]
    fn only_invalid_authorities_change_however_the_bytes_arrive() {
        let frames = |plain: &[u8], coded: &[u8]| {
            [
                frame(0, 0, b"\x41\x03a/b"),
                frame(HEADERS, 0, &[b"\x3f\xe1\x1f\x83\x44\x02/a\x41", plain].concat()),
                frame(
                    HEADERS,
                    PADDED | PRIORITY,
                    &[b"\x01\0\0\0\0\x10\0\x0a:authority", plain, b"\0"].concat(),
                ),
                frame(HEADERS, 0, &[b"\x01", coded].concat()),
                // "a:1" in Huffman's code.
                frame(HEADERS, 0, b"\x41\x83\x1d\xc0\xff"),
                frame(0, 0, b"the rest"),
            ]
            .concat()
        };
        // The coded text is "a/a".
        let (sent, expected) = (frames(b"\x07a:1,b:2", b"\x82\x1b\x03"), frames(b"\x07-------", b"\x02--"));
        for read_bytes in 1..=sent.len() + PREFACE.len() {
            assert_eq!(filtered(&sent, read_bytes), expected, "reads of {read_bytes} bytes");
        }
    }

    proptest! {
        #[test]
        fn any_frames_keep_their_length(
            frames in vec((0..2_u8, any::<u8>(), vec(prop_oneof![0..4_u8, 0x80..0x84_u8, any::<u8>()], 0..40)), 0..9),
            read_bytes in 1..99_usize,
        ) {
            let sent: Vec<u8> = frames.iter().flat_map(|(kind, flags, bytes)| frame(*kind, *flags, bytes)).collect();
            prop_assert_eq!(filtered(&sent, read_bytes).len(), sent.len());
        }
    }
}
