//! Passes a client's bytes through the [`AuthorityFilter`].

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::http::uri::Authority;
use etcd::authority::AuthorityFilter;
use tokio::io::{AsyncRead, ReadBuf};

/// The bytes from a client, with valid authorities.
pub(super) struct FilteredStream<S> {
    stream: S,
    filter: AuthorityFilter,
}

impl<S> FilteredStream<S> {
    pub fn new(stream: S) -> FilteredStream<S> {
        FilteredStream { stream, filter: AuthorityFilter::new(|text| Authority::try_from(text).is_ok()) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FilteredStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.filter.is_done() {
            return Pin::new(&mut this.stream).poll_read(context, buffer);
        }
        loop {
            if let Some(passed) = this.filter.pass(buffer.remaining()) {
                buffer.put_slice(&passed);
                return Poll::Ready(Ok(()));
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            if buffer.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            this.filter.receive(&buffer.filled()[before..]);
            buffer.set_filled(before);
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd::authority::PREFACE;
    use futures_util::FutureExt;
    use proptest::{collection::vec, prelude::*};
    use tokio::io::AsyncReadExt;

    use super::*;

    const HEADERS: u8 = 1;
    const PADDED: u8 = 0x08;
    const PRIORITY: u8 = 0x20;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// The frames as h2 receives them, in reads of this length.
    fn filtered(frames: &[u8], read_bytes: usize) -> Vec<u8> {
        let sent = [&PREFACE[..], frames].concat();
        let (mut filter, mut piece, mut all) =
            (FilteredStream::new(&sent[..]), vec![0; read_bytes], Vec::new());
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
