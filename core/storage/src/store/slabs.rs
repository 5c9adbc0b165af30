//! Memory for the short values of a memtable.
//!
//! A value with an allocation of its own keeps that allocation until the checkpoint. The allocator must then serve the
//! next request from memory that is not in the CPU's cache. Values in shared slabs leave the same few allocations to
//! all requests, lie in the order in which the checkpoint reads them, and are freed together.

use bytes::{Bytes, BytesMut};

/// Longest value that is copied into a slab, in bytes.
const VALUE_BYTES_MAX: usize = 512;
/// Largest slab, in bytes.
const SLAB_BYTES_MAX: u64 = 32 * 1024;

/// The slabs of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct Slabs {
    /// Unused rest of the newest slab.
    free: BytesMut,
    /// Size of all slabs so far, in bytes.
    bytes: u64,
}

impl Slabs {
    /// Returns the value, in a slab if possible.
    ///
    /// A replaced value occupies memory as long as its slab does, and the memtable does not count that memory. The
    /// slabs are therefore limited to half of `counted_bytes`, the group's size in the memtable.
    pub fn keep(&mut self, value: Vec<u8>, counted_bytes: u64) -> Bytes {
        if value.len() > VALUE_BYTES_MAX {
            return value.into();
        }
        if self.free.capacity() < value.len() {
            let slab_bytes = (counted_bytes / 16).min(SLAB_BYTES_MAX);
            if slab_bytes < 4 * value.len() as u64 || self.bytes + slab_bytes > counted_bytes / 2 {
                return value.into();
            }
            self.free = BytesMut::with_capacity(slab_bytes as usize);
            self.bytes += slab_bytes;
        }
        self.free.extend_from_slice(&value);
        self.free.split().freeze()
    }
}

/// Returns a value that is in no slab.
pub(super) fn apart(value: &Bytes) -> Bytes {
    if value.len() > VALUE_BYTES_MAX { value.clone() } else { Bytes::copy_from_slice(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_share_slabs_up_to_half_of_the_counted_size() {
        let (mut slabs, counted_bytes) = (Slabs::default(), 64_000);
        let kept: Vec<_> =
            (0..1_000).map(|number| slabs.keep(vec![number as u8; 100], counted_bytes)).collect();
        assert!(kept.iter().enumerate().all(|(number, value)| value[..] == [number as u8; 100]));
        assert_eq!(kept[0].as_ptr_range().end, kept[1].as_ptr());
        let shared = kept.iter().filter(|value| !value.is_unique()).count();
        assert_eq!(shared * 100, counted_bytes as usize / 2);
    }
}
