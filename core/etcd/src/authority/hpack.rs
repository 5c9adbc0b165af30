//! Finds `:authority` in a block of compressed headers (RFC 7541), without the connection's dynamic table.

use std::ops::Range;

/// Index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
/// Bit in the first byte of a string that marks Huffman's code.
pub(super) const HUFFMAN: u8 = 0x80;
/// The symbols with codes of 1 to 15 bits, in the order of their codes (appendix B). The code is canonical, so this
/// order defines it. All printable ASCII characters except the backslash are here.
const SYMBOLS: [&str; 15] = [
    "",
    "",
    "",
    "",
    "012aceiost",
    " %-./3456789=A_bdfghlmnpru",
    ":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    "&*,;XZ",
    "",
    "!\"()?",
    "'+|",
    "#>",
    "\0$@[]~",
    "^}",
    "<`{",
];

/// The position of a string in a block.
pub(super) struct Literal {
    /// The byte with the bit [`HUFFMAN`].
    pub first: usize,
    pub content: Range<usize>,
}

impl Literal {
    /// The decoded string; `None` if it has a longer code than those of [`SYMBOLS`].
    pub fn text(&self, block: &[u8]) -> Option<Vec<u8>> {
        let content = &block[self.content.clone()];
        if block[self.first] & HUFFMAN == 0 {
            return Some(content.to_vec());
        }
        // `rank` is the distance of the bits so far from the first code of their length.
        let (mut text, mut bits, mut rank) = (Vec::new(), 0, 0);
        for bit in content.iter().flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1)) {
            let symbols = SYMBOLS.get(bits)?.as_bytes();
            rank = 2 * rank + usize::from(bit);
            (bits, rank) = match symbols.get(rank) {
                Some(symbol) => {
                    text.push(*symbol);
                    (0, 0)
                }
                None => (bits + 1, rank - symbols.len()),
            };
        }
        Some(text)
    }
}

/// The value of `:authority`, if the block has it as a string.
pub(super) fn authority(block: &[u8]) -> Option<Literal> {
    let mut reader = BlockReader { block, at: 0 };
    loop {
        // An indexed field, a field that enters the table, a new size of the table, or another field.
        let (prefix_mask, has_value) = match block.get(reader.at)? {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let index = reader.integer(prefix_mask)?;
        if has_value {
            let is_authority = match index {
                0 => reader.literal()?.text(block)? == b":authority",
                _ => index == AUTHORITY_INDEX,
            };
            let value = reader.literal()?;
            if is_authority {
                return Some(value);
            }
        }
    }
}

struct BlockReader<'a> {
    block: &'a [u8],
    at: usize,
}

impl BlockReader<'_> {
    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.block.get(self.at - 1).map(|byte| usize::from(*byte))
    }

    fn integer(&mut self, prefix_mask: usize) -> Option<usize> {
        let mut number = self.byte()? & prefix_mask;
        if number < prefix_mask {
            return Some(number);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn literal(&mut self) -> Option<Literal> {
        let (first, length) = (self.at, self.integer(0x7f)?);
        let content = self.at..self.at + length;
        self.at = content.end;
        (self.at <= self.block.len()).then_some(Literal { first, content })
    }
}
