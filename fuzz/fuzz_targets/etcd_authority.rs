//! Passes any bytes through the filter of `:authority`. The result does not depend on how the bytes arrive, and the
//! filter only writes dashes, clears the bit of Huffman's code, and holds back at most one frame.
#![no_main]

use etcd::authority::{AuthorityFilter, PREFACE};

const FRAME_BYTES_MAX: usize = 9 + 16 * 1024;

fn filtered(sent: &[u8], piece_bytes: usize) -> Vec<u8> {
    let mut filter = AuthorityFilter::new(|text| !text.is_empty() && text.iter().all(u8::is_ascii_lowercase));
    let mut passed = Vec::new();
    for piece in sent.chunks(piece_bytes) {
        filter.receive(piece);
        while let Some(bytes) = filter.pass(piece_bytes) {
            passed.extend_from_slice(&bytes);
        }
    }
    passed
}

// The first byte is the length of the pieces in which the frames arrive.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [piece, frames @ ..] = input else { return };
    let sent = [&PREFACE[..], frames].concat();
    let whole = filtered(&sent, sent.len());
    assert_eq!(filtered(&sent, usize::from(*piece) + 1), whole);
    assert!(sent.len() - whole.len() < FRAME_BYTES_MAX);
    assert!(sent.iter().zip(&whole).all(|(sent, passed)| [*sent, sent & 0x7f, b'-'].contains(passed)));
});
