//! A cache that a watch keeps fresh never reports an age that is too low.

use std::time::Duration;

use fastrand::Rng;
use quorate::policy::{Watched, WatchedSettings};

const KEYS: u8 = 5;
const ENTRIES_MAX: usize = 3;
const BYTES_MAX: usize = 40;

/// Committed changes with their times: revision `n` is at index `n - 1`. All times are different.
#[derive(Default)]
struct History(Vec<(u64, u8)>);

impl History {
    fn head(&self, at_ms: u64) -> u64 {
        self.0.iter().filter(|(time_ms, _)| *time_ms <= at_ms).count() as u64
    }

    /// Revision of the key's last change up to this revision, which is also its value; 0 if there is none.
    fn value(&self, key: u8, revision: u64) -> u64 {
        let until = self.0.iter().zip(1..).take(revision as usize);
        until
            .filter(|((_, changed), _)| *changed == key)
            .map(|(_, changed_at)| changed_at)
            .last()
            .unwrap_or(0)
    }
}

/// Runs writes, a watch with random lag, and reads of random duration, in random order.
fn life(seed: u64) -> (usize, usize) {
    let mut dice = Rng::with_seed(seed);
    let mut settings = WatchedSettings::default();
    (settings.entries_max, settings.bytes_max) = (ENTRIES_MAX, BYTES_MAX);
    let (mut history, mut delivered) = (History::default(), 0);
    let mut cache: Watched<u64> = Watched::new(settings, delivered);
    let mut reads: Vec<(u64, u8)> = Vec::new();
    let (mut hits, mut young) = (0, 0);
    for now_ms in 1..400 {
        let (now, key) = (Duration::from_millis(now_ms), dice.u8(..KEYS));
        let head = history.head(now_ms);
        match dice.u8(..10) {
            // The last key is not watched, but its changes count as revisions.
            0..2 => history.0.push((now_ms, dice.u8(..=KEYS))),
            2..5 if delivered < head => {
                let first = delivered + 1;
                delivered = dice.u64(first..=head);
                for revision in first..=delivered {
                    let (_, changed) = history.0[revision as usize - 1];
                    if changed < KEYS {
                        cache.on_change(&[changed], revision, revision, dice.usize(..20));
                    }
                    cache.on_told(revision);
                }
            }
            5..7 => {
                cache.on_read(&[key]);
                reads.push((now_ms, key));
            }
            7 if !reads.is_empty() => {
                let (began_ms, key) = reads.swap_remove(dice.usize(..reads.len()));
                let revision = dice.u64(history.head(began_ms)..=head);
                let began = Duration::from_millis(began_ms);
                cache.on_answer(began, &[key], revision, history.value(key, revision), dice.usize(..20));
            }
            _ => {
                if let Some((value, age)) = cache.get(now, &[key]) {
                    let as_of_ms = (now - age).as_millis() as u64;
                    let mut since = history.head(as_of_ms)..=head;
                    assert!(
                        since.any(|revision| history.value(key, revision) == value),
                        "seed {seed}, {now_ms} ms: key {key} was not {value} since {as_of_ms} ms"
                    );
                    (hits, young) = (hits + 1, young + usize::from(age < Duration::from_millis(50)));
                }
            }
        }
        assert!(cache.len() <= ENTRIES_MAX && cache.bytes() <= BYTES_MAX, "seed {seed}: {cache:?}");
    }
    (hits, young)
}

#[test]
fn answers_are_no_older_than_they_say() {
    let (mut hits, mut young) = (0, 0);
    for seed in 0..500 {
        let seen = life(seed);
        (hits, young) = (hits + seen.0, young + seen.1);
    }
    // The cache must also be useful.
    assert!(hits > 5_000 && young > hits / 4, "{hits} answers, {young} of them young");
}
