//! A hybrid logical clock (Kulkarni, Demirbas, Madappa, Avva and Leone 2014, "Logical physical clocks").
//!
//! Guarantee: each timestamp is greater than all that the clock returned or accepted before, unless these are more
//! than [`HLC_RETURN_MS`] ahead of the wall clock. The clock is never further ahead of its wall clock than that.
//!
//! When the wall clock jumps back a little, the clock continues from its own value and counts events, until the wall
//! clock has caught up. After a longer jump it returns to the wall clock, so a wall clock that was far ahead leaves no
//! trace.
//!
//! A greater timestamp is not necessarily later in real time, and its event need not know of the smaller one's.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// Largest accepted difference between a received timestamp and the clock's own wall clock, in milliseconds. Wall
/// clocks that NTP synchronizes differ by less than a second. A difference of a minute is an error, and accepting
/// it would spread the error to every node permanently.
pub const HLC_DRIFT_MS_MAX: u64 = 60_000;
/// Lead over the wall clock beyond which a clock returns to it, in milliseconds. It exceeds [`HLC_DRIFT_MS_MAX`], so
/// that an accepted timestamp is not forgotten at the next event.
pub const HLC_RETURN_MS: u64 = HLC_DRIFT_MS_MAX + 1_000;
/// Largest wall clock reading in a timestamp: 48 bits of milliseconds, until the year 10889. Greater readings are
/// reduced to it.
pub const HLC_WALL_MS_MAX: u64 = (1 << 48) - 1;

const COUNTER_BITS: u32 = 16;

/// A timestamp: milliseconds since the Unix epoch in the upper 48 bits, a counter in the lower 16. Its text form is
/// `1763990000123.00007`, which sorts like the numbers between the years 2001 and 2286.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hlc(pub u64);

impl Hlc {
    /// The timestamp before every event.
    pub const ZERO: Hlc = Hlc(0);

    /// The first timestamp of a millisecond. A time beyond the maximum counts as the maximum.
    pub fn at_ms(wall_ms: u64) -> Hlc {
        Hlc(wall_ms.min(HLC_WALL_MS_MAX) << COUNTER_BITS)
    }

    /// The milliseconds.
    pub fn wall_ms(self) -> u64 {
        self.0 >> COUNTER_BITS
    }

    /// The counter.
    pub fn counter(self) -> u16 {
        self.0 as u16
    }

    /// The next timestamp: a full counter carries into the milliseconds.
    fn next(self) -> Hlc {
        Hlc(self.0.saturating_add(1))
    }
}

impl fmt::Display for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:05}", self.wall_ms(), self.counter())
    }
}

/// Error for text that is not a timestamp.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a timestamp is milliseconds and a counter of five digits, as in 1763990000123.00007")]
pub struct HlcTextError;

impl FromStr for Hlc {
    type Err = HlcTextError;

    fn from_str(text: &str) -> Result<Hlc, HlcTextError> {
        let (wall_ms, counter) = text.split_once('.').ok_or(HlcTextError)?;
        let wall_ms: u64 = wall_ms.parse().map_err(|_| HlcTextError)?;
        let counter: u16 = counter.parse().map_err(|_| HlcTextError)?;
        let hlc = Hlc(Hlc::at_ms(wall_ms).0 | u64::from(counter));
        // Each timestamp has only one valid text.
        if hlc.to_string() == text { Ok(hlc) } else { Err(HlcTextError) }
    }
}

impl Serialize for Hlc {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Hlc {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Hlc, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// Reasons why a clock rejected a timestamp. The clock is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HlcError {
    /// One of the two wall clocks is wrong and must be corrected, for example by NTP.
    #[error(
        "timestamp {remote} is {ahead_ms} ms ahead of the local wall clock, and the limit is {HLC_DRIFT_MS_MAX} ms; \
         correct the wall clocks of both nodes"
    )]
    TooFarAhead {
        /// The rejected timestamp.
        remote: Hlc,
        /// Difference to the wall clock.
        ahead_ms: u64,
    },
}

/// A hybrid logical clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HybridClock {
    last: Hlc,
}

impl HybridClock {
    /// Timestamp for a local event, such as sending a message.
    pub fn tick(&mut self, wall_ms: u64) -> Hlc {
        self.last = Hlc::at_ms(wall_ms).max(self.last_near(wall_ms).next());
        self.last
    }

    /// Timestamp for the receipt of a message with the timestamp `remote`. It is greater than `remote`.
    ///
    /// # Errors
    /// [`HlcError::TooFarAhead`]: the clock ignored the timestamp.
    pub fn observe(&mut self, remote: Hlc, wall_ms: u64) -> Result<Hlc, HlcError> {
        let (last, ahead_ms) = (self.last_near(wall_ms), remote.wall_ms().saturating_sub(wall_ms));
        // A timestamp that the clock has already reached is harmless.
        if remote > last && ahead_ms > HLC_DRIFT_MS_MAX {
            return Err(HlcError::TooFarAhead { remote, ahead_ms });
        }
        self.last = Hlc::at_ms(wall_ms).max(last.max(remote).next());
        Ok(self.last)
    }

    /// The timestamp of the last event.
    pub fn last(&self) -> Hlc {
        self.last
    }

    /// The last timestamp, or [`Hlc::ZERO`] if it is too far ahead of the wall clock.
    fn last_near(&self, wall_ms: u64) -> Hlc {
        if self.last.wall_ms().saturating_sub(wall_ms) > HLC_RETURN_MS { Hlc::ZERO } else { self.last }
    }
}
