//! Other replicas' changes that arrived before their dependencies. The buffer is bounded in bytes. A change that does
//! not fit, or has waited too long, is dropped, and its writer sends it again.

use std::collections::BTreeMap;

use types::clock::{Dot, VersionVector};

use crate::{record::Write, state::follows};

/// Longest wait, in milliseconds. Changes that a replica sent before its disk was lost are therefore dropped everywhere
/// long before they are given up ([`crate::lag`]).
const WAIT_MS: u64 = 10_000;

/// Changes that came before their causes.
#[derive(Clone, Debug)]
pub(crate) struct CausalBuffer {
    /// Writes with their length in bytes and time of arrival.
    writes: BTreeMap<Dot, (usize, u64, Write)>,
    bytes: usize,
    bytes_max: usize,
}

impl CausalBuffer {
    pub fn new(bytes_max: usize) -> CausalBuffer {
        CausalBuffer { writes: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// Buffers a change of `bytes` bytes, unless it is already buffered or does not fit.
    pub fn push(&mut self, now_ms: u64, bytes: usize, write: Write) {
        if self.bytes + bytes <= self.bytes_max && !self.writes.contains_key(&write.dot) {
            self.bytes += bytes;
            self.writes.insert(write.dot, (bytes, now_ms, write));
        }
    }

    /// Removes and returns the next change whose causes are all in `seen`, and that `may` allows.
    pub fn next(&mut self, seen: &VersionVector, may: impl Fn(Dot) -> bool) -> Option<Write> {
        let mut from = Dot { actor: 0, counter: 0 };
        while let Some((Dot { actor, .. }, _)) = self.writes.range(from..).next() {
            let dot = Dot { actor: *actor, counter: seen.get(*actor).saturating_add(1) };
            if self.writes.get(&dot).is_some_and(|(_, _, write)| follows(write, seen) && may(dot)) {
                return self.remove(dot);
            }
            from = Dot { actor: actor.checked_add(1)?, counter: 0 };
        }
        None
    }

    /// The buffered changes.
    pub fn dots(&self) -> impl Iterator<Item = Dot> {
        self.writes.keys().copied()
    }

    /// Drops the changes that are in `seen`.
    pub fn forget(&mut self, seen: &VersionVector) {
        let old: Vec<Dot> = self.writes.keys().copied().filter(|dot| seen.contains(*dot)).collect();
        old.into_iter().for_each(|dot| drop(self.remove(dot)));
    }

    /// Drops the changes that have waited too long.
    pub fn tick(&mut self, now_ms: u64) {
        let old = self.writes.iter().filter(|(_, (_, came_ms, _))| now_ms - came_ms >= WAIT_MS);
        let old: Vec<Dot> = old.map(|(dot, _)| *dot).collect();
        old.into_iter().for_each(|dot| drop(self.remove(dot)));
    }

    fn remove(&mut self, dot: Dot) -> Option<Write> {
        let (bytes, _, write) = self.writes.remove(&dot)?;
        self.bytes -= bytes;
        Some(write)
    }
}
