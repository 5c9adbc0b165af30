//! Limits of one stream: the number of its watches, and their flow-control credit.
//!
//! The first watches each have a whole buffer, so that they receive many changes at once; later watches have less.
//! So the node sends a stream at most [`STREAM_BYTES_MAX`] that it has not taken. Beyond that, as always, each
//! watch may receive one whole revision.

use types::limits::WATCH_BUFFER_BYTES_MAX;

/// Maximum number of watches in a stream. etcd's Go client puts all its watches on one stream. This is half of a
/// node's default limit, so that a client that leaks watches leaves room for others.
pub(super) const WATCHES_MAX: usize = 32_768;
/// Watches of a stream that have a whole buffer.
const WIDE_MAX: usize = 16;
/// Buffer of each further watch.
const NARROW_BYTES: u64 = 1024;
/// Maximum number of bytes that the node sends to one stream before the stream takes it.
pub(super) const STREAM_BYTES_MAX: u64 =
    WIDE_MAX as u64 * WATCH_BUFFER_BYTES_MAX + (WATCHES_MAX - WIDE_MAX) as u64 * NARROW_BYTES;

const _: () = assert!(STREAM_BYTES_MAX < 33 * 1024 * 1024);

/// The buffers of a stream's watches.
#[derive(Debug, Default)]
pub(super) struct WatchBuffers {
    wide: usize,
}

impl WatchBuffers {
    /// The buffer of a new watch.
    pub fn take(&mut self) -> u64 {
        if self.wide == WIDE_MAX {
            return NARROW_BYTES;
        }
        self.wide += 1;
        WATCH_BUFFER_BYTES_MAX
    }

    /// Releases the buffer of a watch that has ended.
    pub fn give_back(&mut self, buffer_bytes: u64) {
        self.wide -= usize::from(buffer_bytes == WATCH_BUFFER_BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_have_more_room_than_the_others() {
        let mut room = WatchBuffers::default();
        let taken: Vec<u64> = (0..WIDE_MAX + 2).map(|_| room.take()).collect();
        assert_eq!(taken[..WIDE_MAX], [WATCH_BUFFER_BYTES_MAX; WIDE_MAX]);
        assert_eq!(taken[WIDE_MAX..], [NARROW_BYTES; 2]);
        room.give_back(NARROW_BYTES);
        assert_eq!(room.take(), NARROW_BYTES);
        room.give_back(WATCH_BUFFER_BYTES_MAX);
        assert_eq!([room.take(), room.take()], [WATCH_BUFFER_BYTES_MAX, NARROW_BYTES]);
    }
}
