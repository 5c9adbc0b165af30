//! From elements to registers, and from registers to a count.

use super::registers::{COUNT, INDEX_BITS, Register};

/// The rank of a hash whose bits above the index are all 0.
const RANK_MAX: usize = (u64::BITS - INDEX_BITS) as usize + 1;

/// The register that an element selects, with the position of the first 1 in the rest of its hash.
pub(super) fn register_of(element: &[u8]) -> Register {
    let hash = murmur64a(element);
    let rank = ((hash >> INDEX_BITS).trailing_zeros() as usize + 1).min(RANK_MAX);
    Register { index: (hash % COUNT as u64) as u16, rank: rank as u8 }
}

/// MurmurHash64A, with the seed that the format prescribes.
fn murmur64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let scramble = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |word: u64| word ^ (word >> 47);
    let (words, tail) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| scramble(fold(scramble(u64::from_le_bytes(*word)))));
    let tail = tail.iter().rev().map(|byte| u64::from(*byte)).reduce(|word, byte| word << 8 | byte);
    let hash =
        words.chain(tail).fold(SEED ^ scramble(bytes.len() as u64), |hash, word| scramble(hash ^ word));
    fold(scramble(fold(hash)))
}

/// The number of distinct elements by Ertl's improved estimator, given the registers above 0. It corrects the harmonic
/// mean for empty and for saturated registers, and so needs no table of biases.
pub(super) fn cardinality(registers: Vec<Register>) -> i64 {
    let all = COUNT as f64;
    let empty = all - registers.len() as f64;
    let mut with_rank = [0_u32; RANK_MAX + 1];
    for Register { rank, .. } in registers {
        with_rank[usize::from(rank).min(RANK_MAX)] += 1;
    }
    let saturated = all * tau(1.0 - f64::from(with_rank[RANK_MAX]) / all);
    let filled = with_rank[1..RANK_MAX].iter().rfold(saturated, |sum, count| (sum + f64::from(*count)) / 2.0);
    (all * all * std::f64::consts::LOG2_E / 2.0 / (filled + all * sigma(empty / all))).round() as i64
}

/// Terms after which both series have converged for every share of the registers below 1.
const TERMS: usize = 64;

/// `x + sum of x^(2^k) * 2^(k-1)` for `k` from 1. At 1 it is large enough for the count 0.
fn sigma(x: f64) -> f64 {
    let terms =
        std::iter::successors(Some((x * x, 1.0_f64)), |(power, weight)| Some((power * power, weight * 2.0)));
    terms.take(TERMS).fold(x, |sum, (power, weight)| sum + power * weight)
}

/// `(1 - x - sum of (1 - x^(2^-k))^2 * 2^-k) / 3` for `k` from 1.
fn tau(x: f64) -> f64 {
    let terms =
        std::iter::successors(Some((x.sqrt(), 0.5_f64)), |(root, weight)| Some((root.sqrt(), weight / 2.0)));
    terms.take(TERMS).fold(1.0 - x, |rest, (root, weight)| rest - (1.0 - root) * (1.0 - root) * weight) / 3.0
}
