//! The registers of a HyperLogLog, and their encoding.
//!
//! The header is `HYLL`, the form, three zeros, and a cached count of 8 bytes whose last bit marks it as outdated. The
//! dense form packs 6 bits for each register, from the lowest bit on. The sparse form has runs of registers:
//!
//! | bits | run |
//! |---|---|
//! | `00nnnnnn` | `n + 1` empty registers |
//! | `01nnnnnn nnnnnnnn` | `n + 1` empty registers |
//! | `1rrrrrnn` | `n + 1` registers with the rank `r + 1` |

use bytes::Bytes;

use crate::Failure;

pub(super) const INDEX_BITS: u32 = 14;
/// Number of registers.
pub(super) const COUNT: usize = 1 << INDEX_BITS;

const MAGIC: &[u8] = b"HYLL";
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const HEADER_BYTES: usize = 16;
/// Largest size of the sparse form, as in Redis by default.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_RANK_MAX: u8 = 32;

const OTHER_STRING: Failure = Failure::known("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPTED: Failure = Failure::known("INVALIDOBJ Corrupted HLL object detected");

/// A register with a rank from 1 to 63.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Register {
    pub index: u16,
    pub rank: u8,
}

/// All registers.
#[derive(Clone, Debug)]
pub(super) enum Registers {
    /// The registers above 0 by their index. No rank exceeds [`SPARSE_RANK_MAX`].
    Sparse(Vec<Register>),
    /// Four registers in each group of three bytes.
    Dense(Vec<[u8; 3]>),
}

impl Default for Registers {
    fn default() -> Registers {
        Registers::Sparse(Vec::new())
    }
}

impl Registers {
    pub fn decode(string: &[u8]) -> Result<Registers, Failure> {
        let (header, body) = string.split_at_checked(HEADER_BYTES).ok_or(OTHER_STRING)?;
        match header.strip_prefix(MAGIC) {
            Some([DENSE, ..]) if body.len() == COUNT / 4 * 3 => {
                Ok(Registers::Dense(body.as_chunks().0.to_vec()))
            }
            Some([SPARSE, ..]) => decode_runs(body).map(Registers::Sparse).ok_or(CORRUPTED),
            _ => Err(OTHER_STRING),
        }
    }

    pub fn encode(&self) -> Bytes {
        let with_header = |form: u8, body: &[u8]| [MAGIC, &[form], &[0; 10], &[0x80], body].concat().into();
        match self {
            Registers::Dense(groups) => with_header(DENSE, groups.as_flattened()),
            Registers::Sparse(list) => match encode_runs(list) {
                runs if HEADER_BYTES + runs.len() <= SPARSE_BYTES_MAX => with_header(SPARSE, &runs),
                _ => self.to_dense().encode(),
            },
        }
    }

    /// Raises a register to at least this rank, and returns whether it has changed.
    pub fn raise(&mut self, new: Register) -> bool {
        match self {
            // An insertion moves the later registers, so the list must stay short.
            Registers::Sparse(list) if new.rank > SPARSE_RANK_MAX || list.len() > SPARSE_BYTES_MAX => {
                *self = self.to_dense();
                return self.raise(new);
            }
            Registers::Sparse(list) => match list.binary_search_by_key(&new.index, |old| old.index) {
                Ok(at) if list[at].rank >= new.rank => return false,
                Ok(at) => list[at] = new,
                Err(at) => list.insert(at, new),
            },
            Registers::Dense(groups) => {
                let (group, at) = (&mut groups[usize::from(new.index / 4)], usize::from(new.index % 4));
                let mut ranks = unpack(*group);
                if ranks[at] >= new.rank {
                    return false;
                }
                ranks[at] = new.rank;
                *group = pack(ranks);
            }
        }
        true
    }

    pub fn merge(&mut self, other: &Registers) {
        for register in other.to_list() {
            self.raise(register);
        }
    }

    /// The registers above 0.
    pub fn to_list(&self) -> Vec<Register> {
        match self {
            Registers::Sparse(list) => list.clone(),
            Registers::Dense(groups) => (0..)
                .zip(groups.iter().copied().flat_map(unpack))
                .filter_map(|(index, rank)| (rank > 0).then_some(Register { index, rank }))
                .collect(),
        }
    }

    fn to_dense(&self) -> Registers {
        let mut dense = Registers::Dense(vec![[0; 3]; COUNT / 4]);
        dense.merge(self);
        dense
    }
}

fn unpack([low, middle, high]: [u8; 3]) -> [u8; 4] {
    [low & 0x3f, (low >> 6 | middle << 2) & 0x3f, (middle >> 4 | high << 4) & 0x3f, high >> 2]
}

fn pack([first, second, third, fourth]: [u8; 4]) -> [u8; 3] {
    [first | second << 6, second >> 2 | third << 4, third >> 4 | fourth << 2]
}

/// `None` unless the runs cover exactly all registers.
fn decode_runs(runs: &[u8]) -> Option<Vec<Register>> {
    let (mut list, mut next, mut bytes) = (Vec::new(), 0_u16, runs.iter().copied());
    while usize::from(next) < COUNT {
        next += 1 + match bytes.next()? {
            short @ ..0x40 => u16::from(short),
            long @ 0x40..0x80 => u16::from_be_bytes([long & 0x3f, bytes.next()?]),
            filled => {
                let (rank, further) = ((filled >> 2 & 0x1f) + 1, u16::from(filled & 3));
                list.extend((next..=next + further).map(|index| Register { index, rank }));
                further
            }
        };
    }
    (usize::from(next) == COUNT && bytes.next().is_none()).then_some(list)
}

fn encode_runs(list: &[Register]) -> Vec<u8> {
    let skip = |runs: &mut Vec<u8>, empty: u16| match empty {
        0 => {}
        1..=0x40 => runs.push(empty as u8 - 1),
        _ => runs.extend((0x4000 | (empty - 1)).to_be_bytes()),
    };
    let (mut runs, mut next) = (Vec::new(), 0);
    let alike = list.chunk_by(|one, other| one.index + 1 == other.index && one.rank == other.rank);
    for run in alike.flat_map(|alike| alike.chunks(4)) {
        skip(&mut runs, run[0].index - next);
        runs.push(0x80 | (run[0].rank - 1) << 2 | (run.len() as u8 - 1));
        next = run[0].index + run.len() as u16;
    }
    skip(&mut runs, COUNT as u16 - next);
    runs
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn both_forms_keep_the_registers(
            ranks in btree_map(prop_oneof![0..20_u16, 0..16_384_u16], prop_oneof![9 => 1..3_u8, 1 => 1..64_u8], 0..40),
        ) {
            let list = Vec::from_iter(ranks.into_iter().map(|(index, rank)| Register { index, rank }));
            let mut registers = Registers::default();
            for register in list.iter().rev() {
                prop_assert!(registers.raise(*register) && !registers.raise(*register));
            }
            for string in [registers.encode(), registers.to_dense().encode()] {
                prop_assert_eq!(&Registers::decode(&string).unwrap().to_list(), &list);
                prop_assert!(Registers::decode(&string[..string.len() - 1]).is_err());
            }
        }
    }
}
