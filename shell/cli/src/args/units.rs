//! Parsers of flags that take a duration or a size. A number without a unit counts in the unit of the flag's name.

use std::{ops::RangeInclusive, time::Duration};

use spelling::Unit;
use types::contract::Read;

/// The range of a flag whose limits the cluster checks, or that has none.
pub const ANY: RangeInclusive<u64> = 0..=u64::MAX;

/// A parser of a flag's value.
pub trait NumberParser: Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {}

impl<F: Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static> NumberParser for F {}

/// Parses a duration into milliseconds.
pub fn milliseconds(range: RangeInclusive<u64>) -> impl NumberParser {
    within(Unit::Milliseconds, range)
}

/// Parses a duration into seconds.
pub fn seconds(range: RangeInclusive<u64>) -> impl NumberParser {
    within(Unit::Seconds, range)
}

/// Parses a size into bytes.
pub fn bytes(range: RangeInclusive<u64>) -> impl NumberParser {
    within(Unit::Bytes, range)
}

fn within(unit: Unit, range: RangeInclusive<u64>) -> impl NumberParser {
    move |text: &str| match unit.count(text).map_err(|error| error.to_string())? {
        count if range.contains(&count) => Ok(count),
        count => Err(format!("{count} is not from {} to {} {unit}", range.start(), range.end())),
    }
}

/// Parses a consistency level, whose bound may have any unit of time.
pub fn read_level(text: &str) -> Result<Read, String> {
    let bound = text.strip_prefix("bounded(").and_then(|rest| rest.strip_suffix(')'));
    match bound.and_then(duration_ms) {
        Some(ms) => format!("bounded({ms}ms)").parse(),
        None => text.parse(),
    }
}

/// The milliseconds of a duration where no name implies a unit; `None` unless the text ends with a unit.
pub fn duration_ms(text: &str) -> Option<u64> {
    Unit::Milliseconds.count(text).ok().filter(|_| text.ends_with(char::is_alphabetic))
}

/// Parses a duration into minutes, which may have a fraction.
pub fn minutes(text: &str) -> Result<f64, String> {
    let with_unit = |_| spelling::duration(text, Duration::ZERO).map(|time| time.as_secs_f64() / 60.0);
    text.parse().or_else(with_unit).map_err(|error| error.to_string())
}
