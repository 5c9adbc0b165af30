//! Settings that count in one unit, which their name states: `--timeout-ms 5s`, or `quota_bytes = "1GiB"`.

use std::{fmt, ops::Range, time::Duration};

use toml::de::{DeTable, DeValue};

use crate::{QuantityError, duration, printable, size};

/// The unit in which a setting counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Names with `us`.
    Microseconds,
    /// Names with `ms`.
    Milliseconds,
    /// Names with `s`.
    Seconds,
    /// Names with `bytes`.
    Bytes,
    /// Names with `kib`.
    Kibibytes,
}

/// Why a text is no value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountError {
    /// The text is no duration or size.
    Quantity(QuantityError),
    /// The text has a fraction of the setting's unit.
    Fraction(String, Unit),
}

/// An invalid duration or size in a TOML text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingError {
    /// Line of the value, from 1.
    pub line: usize,
    /// The key whose name states the unit.
    pub key: String,
    /// The cause.
    pub error: CountError,
}

impl Unit {
    /// The unit that a key's name states. A rate such as `requests_per_s` is no duration.
    fn of_key(key: &str) -> Option<Unit> {
        match key.rsplit('_').collect::<Vec<_>>()[..] {
            ref words if words.contains(&"bytes") => Some(Unit::Bytes),
            [_, "per", ..] => None,
            ["us", ..] => Some(Unit::Microseconds),
            ["ms", ..] => Some(Unit::Milliseconds),
            ["s", ..] => Some(Unit::Seconds),
            ["kib", ..] => Some(Unit::Kibibytes),
            _ => None,
        }
    }

    /// Parses a whole number of this unit, or a duration or size that equals such a number.
    pub fn count(self, text: &str) -> Result<u64, CountError> {
        if let Ok(count) = text.trim().parse() {
            return Ok(count);
        }
        let nanoseconds =
            |unit: Duration| duration(text, unit).map(|time| (time.as_nanos(), unit.as_nanos()));
        let parsed = match self {
            Unit::Microseconds => nanoseconds(Duration::from_micros(1)),
            Unit::Milliseconds => nanoseconds(Duration::from_millis(1)),
            Unit::Seconds => nanoseconds(Duration::from_secs(1)),
            Unit::Bytes => size(text).map(|bytes| (bytes.into(), 1)),
            Unit::Kibibytes => size(text).map(|bytes| (bytes.into(), 1_024)),
        };
        let (amount, unit) = parsed.map_err(CountError::Quantity)?;
        // `1.000` may be meant as a thousand.
        let is_bare_fraction = text.contains('.') && !text.contains(char::is_alphabetic);
        if is_bare_fraction || !amount.is_multiple_of(unit) {
            return Err(CountError::Fraction(text.to_owned(), self));
        }
        u64::try_from(amount / unit)
            .map_err(|_| CountError::Quantity(QuantityError::TooLarge(text.to_owned())))
    }
}

/// Replaces the durations and sizes in a TOML text with numbers in the units of their keys. The unit of a key also
/// applies to the items of its list, and to `from` and `to` in its table. Invalid TOML is returned unchanged, so that
/// its reader reports the error.
pub fn with_numbers(text: &str) -> Result<String, SettingError> {
    let Ok(table) = DeTable::parse(text) else { return Ok(text.to_owned()) };
    let mut values: Vec<_> = table.get_ref().iter().map(|(key, value)| (&**key.get_ref(), value)).collect();
    let mut numbers: Vec<(Range<usize>, u64)> = Vec::new();
    while let Some((key, value)) = values.pop() {
        match (value.get_ref(), Unit::of_key(key)) {
            (DeValue::Array(items), _) => values.extend(items.iter().map(|item| (key, item))),
            (DeValue::Table(inner), _) => values.extend(inner.iter().map(|(name, value)| {
                (Some(&**name.get_ref()).filter(|name| !["from", "to"].contains(name)).unwrap_or(key), value)
            })),
            (DeValue::String(quantity), Some(unit)) => {
                let count = unit.count(quantity).map_err(|error| {
                    let line = 1 + text[..value.span().start].matches('\n').count();
                    SettingError { line, key: key.to_owned(), error }
                })?;
                numbers.push((value.span(), count));
            }
            _ => {}
        }
    }
    numbers.sort_by_key(|(span, _)| span.start);
    let (mut replaced, mut copied) = (String::with_capacity(text.len()), 0);
    for (span, number) in numbers {
        replaced += &format!("{}{number}", &text[copied..span.start]);
        copied = span.end;
    }
    Ok(replaced + &text[copied..])
}

impl fmt::Display for Unit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Unit::Microseconds => "microseconds",
            Unit::Milliseconds => "milliseconds",
            Unit::Seconds => "seconds",
            Unit::Bytes => "bytes",
            Unit::Kibibytes => "KiB",
        })
    }
}

impl fmt::Display for CountError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CountError::Quantity(error) => error.fmt(out),
            CountError::Fraction(text, unit) => {
                write!(out, "\"{}\" has a fraction; write whole {unit}", printable(text))
            }
        }
    }
}

impl fmt::Display for SettingError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "line {}: {}: {}", self.line, printable(&self.key), self.error)
    }
}

impl std::error::Error for CountError {}

impl std::error::Error for SettingError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_gives_its_unit_to_lists_and_ranges() {
        let text = "[a_s]\nttl_s = '7d'\nname = '7d'\nrequests_per_s = '1m'\nbytes_per_s = ['1kB', 2]\n\
                    think_ms = { from = '1.5s', to = '1m' }\nlog_kib = '1MiB'\n";
        let numbers = "[a_s]\nttl_s = 604800\nname = '7d'\nrequests_per_s = '1m'\nbytes_per_s = [1000, 2]\n\
                       think_ms = { from = 1500, to = 60000 }\nlog_kib = 1024\n";
        assert_eq!(with_numbers(text).as_deref(), Ok(numbers));
    }

    #[test]
    fn an_error_names_the_line_and_the_key() {
        let error = with_numbers("a = 1\nttl_s = '1500ms'").unwrap_err();
        assert_eq!(error.to_string(), "line 2: ttl_s: \"1500ms\" has a fraction; write whole seconds");
    }
}
