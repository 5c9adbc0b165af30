//! One machine's clocks: a monotonic clock that runs slightly fast or slow, and a wall clock that may be set, be
//! wrong, jump, and run at any rate.
//!
//! The monotonic clock never goes back, whatever happens to either.

use types::Now;

use crate::world::{dice::Dice, plan::SECOND};

/// Start of all virtual worlds on the wall clock: 1 January 2026, in Unix milliseconds.
const WALL_START_MS: u64 = 1_767_225_600_000;
const PPM: u64 = 1_000_000;

/// A clock reading and the rate since then.
#[derive(Clone, Copy, Debug)]
struct ClockReading {
    /// Virtual time of the reading.
    at_us: u64,
    /// The reading.
    said_us: u64,
    /// Rate since then: microseconds that the clock advances in a second of virtual time.
    rate_ppm: u64,
}

impl ClockReading {
    fn said_us(&self, now_us: u64) -> u64 {
        let since_us = u128::from(now_us.saturating_sub(self.at_us));
        self.said_us + (since_us * u128::from(self.rate_ppm) / u128::from(PPM)) as u64
    }

    fn set_rate(&mut self, now_us: u64, rate_ppm: u64) {
        *self = ClockReading { at_us: now_us, said_us: self.said_us(now_us), rate_ppm };
    }
}

/// A wall clock that jumps forth and back.
#[derive(Clone, Copy, Debug)]
struct Strobe {
    since_us: u64,
    every_us: u64,
    by_ms: i64,
}

/// The monotonic clock and the wall clock of one machine.
#[derive(Clone, Debug)]
pub struct Clock {
    /// Rate of the monotonic clock without faults, in parts per million of virtual time.
    usual_ppm: u64,
    /// Slowest rate of the monotonic clock so far.
    slowest_ppm: u64,
    mono: ClockReading,
    wall: ClockReading,
    /// Permanent offset of the wall clock after somebody set it wrong.
    set_ms: i64,
    /// Temporary offset of the wall clock.
    skew_ms: i64,
    strobe: Option<Strobe>,
}

impl Clock {
    /// Draws a clock with a random offset and a drift of at most `drift_ppm_max` parts per million.
    pub fn draw(dice: &mut Dice, drift_ppm_max: u64) -> Clock {
        let usual_ppm = match dice.below(4) {
            0 => PPM - drift_ppm_max,
            1 => PPM + drift_ppm_max,
            _ => PPM - drift_ppm_max + dice.below(2 * drift_ppm_max + 1),
        };
        let running = |said_us, rate_ppm| ClockReading { at_us: 0, said_us, rate_ppm };
        Clock {
            usual_ppm,
            slowest_ppm: usual_ppm,
            mono: running(dice.below(1_000 * SECOND), usual_ppm),
            wall: running(0, PPM),
            set_ms: 0,
            skew_ms: 0,
            strobe: None,
        }
    }

    /// Returns the readings of both clocks at a virtual time.
    pub fn now(&self, now_us: u64) -> Now {
        let strobe_ms = self.strobe.map_or(0, |strobe| {
            let away = now_us.saturating_sub(strobe.since_us) / strobe.every_us % 2 == 1;
            if away { strobe.by_ms } else { 0 }
        });
        let wall_ms = WALL_START_MS + self.wall.said_us(now_us) / 1_000;
        let wall_ms = wall_ms.saturating_add_signed(self.set_ms + self.skew_ms + strobe_ms);
        Now { mono_ms: self.mono.said_us(now_us) / 1_000, wall_ms }
    }

    /// Returns the virtual time in which the monotonic clock advances by `span_us` at its present rate, rounded up.
    pub fn virtual_us(&self, span_us: u64) -> u64 {
        (u128::from(span_us) * u128::from(PPM)).div_ceil(u128::from(self.mono.rate_ppm)) as u64
    }

    /// Returns the longest virtual time in which the monotonic clock can have advanced by `span_us`, at any of its
    /// rates so far.
    pub fn virtual_us_max(&self, span_us: u64) -> u64 {
        (u128::from(span_us) * u128::from(PPM)).div_ceil(u128::from(self.slowest_ppm)) as u64
    }

    /// Moves both clocks ahead, as if the machine had slept.
    pub fn leap(&mut self, by_us: u64) {
        self.mono.said_us += by_us;
        self.wall.said_us += by_us;
    }

    /// Sets the wall clock to true time plus `to_ms`.
    pub fn set_wall(&mut self, to_ms: i64) {
        self.set_ms = to_ms;
    }

    /// Moves the wall clock by `by_ms`. A call with the opposite value ends the fault.
    pub fn skew(&mut self, by_ms: i64) {
        self.skew_ms += by_ms;
    }

    /// Makes the wall clock jump by `by_ms` and back, with `every_us` between two jumps, until [`Clock::steady`].
    pub fn strobe(&mut self, now_us: u64, every_us: u64, by_ms: i64) {
        self.strobe = Some(Strobe { since_us: now_us, every_us, by_ms });
    }

    /// Stops the wall clock's jumps.
    pub fn steady(&mut self) {
        self.strobe = None;
    }

    /// Sets other rates for both clocks, until [`Clock::undrift`].
    pub fn drift(&mut self, now_us: u64, mono_ppm: u64, wall_ppm: u64) {
        self.slowest_ppm = self.slowest_ppm.min(mono_ppm);
        self.mono.set_rate(now_us, mono_ppm);
        self.wall.set_rate(now_us, wall_ppm);
    }

    /// Sets the usual rates of both clocks. The clocks continue from their present readings.
    pub fn undrift(&mut self, now_us: u64) {
        self.drift(now_us, self.usual_ppm, PPM);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_monotonic_clock_never_goes_back_and_keeps_its_bound_whatever_happens_to_either() {
        for seed in 0..100 {
            let (mut dice, drift_ppm) = (Dice::new(seed), 10_000);
            let mut clock = Clock::draw(&mut dice, drift_ppm);
            let (mut now_us, mut wall_went_back) = (0, false);
            let (first, mut last) = (clock.now(0), clock.now(0));
            for _ in 0..1_000 {
                match dice.below(5) {
                    0 => clock.set_wall(dice.below(200_000) as i64 - 100_000),
                    1 => clock.skew(dice.below(200_000) as i64 - 100_000),
                    2 => clock.strobe(now_us, dice.between(1, 90_000), -50_000),
                    3 => clock.drift(
                        now_us,
                        dice.between(PPM - drift_ppm, PPM + drift_ppm),
                        dice.below(9 * PPM),
                    ),
                    _ => {
                        clock.undrift(now_us);
                        clock.steady();
                    }
                }
                now_us += dice.below(50_000);
                let now = clock.now(now_us);
                assert!(now.mono_ms >= last.mono_ms, "seed {seed} at {now_us}: {last:?}, then {now:?}");
                wall_went_back |= now.wall_ms < last.wall_ms;
                last = now;
            }
            let (reported_ms, true_ms) = (last.mono_ms - first.mono_ms, now_us / 1_000);
            assert!(
                reported_ms.abs_diff(true_ms) <= true_ms / 100 + 2,
                "seed {seed}: {reported_ms} of {true_ms}"
            );
            assert!(wall_went_back, "seed {seed}");
        }
    }
}
