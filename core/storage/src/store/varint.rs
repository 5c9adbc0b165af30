//! Numbers of variable length, as in protobuf. Blocks have several in each row, so the short ones are decoded in place.

use prost::encoding::decode_varint;

#[inline(always)]
pub(super) fn put_numbers<const N: usize>(bytes: &mut Vec<u8>, numbers: [u64; N]) {
    for mut number in numbers {
        while number >= 0x80 {
            bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        bytes.push(number as u8);
    }
}

/// Takes a varint. Most have at most three bytes.
#[inline(always)]
pub(super) fn number(rest: &mut &[u8]) -> Option<u64> {
    let bits = |byte: &u8, place: u32| u64::from(byte & 0x7f) << (7 * place);
    let (number, after) = match *rest {
        [low @ ..0x80, after @ ..] => (bits(low, 0), after),
        [low, high @ ..0x80, after @ ..] => (bits(low, 0) | bits(high, 1), after),
        [low, middle, high @ ..0x80, after @ ..] => (bits(low, 0) | bits(middle, 1) | bits(high, 2), after),
        mut long => (decode_varint(&mut long).ok()?, long),
    };
    *rest = after;
    Some(number)
}

#[inline(always)]
pub(super) fn length(rest: &mut &[u8]) -> Option<usize> {
    usize::try_from(number(rest)?).ok()
}
