//! Durations and sizes with units, such as `5s`, `1h30m` and `1.5GiB`.

use std::fmt;
use std::time::Duration;

use crate::printable;

const SECOND_NS: u128 = 1_000_000_000;

/// Units of time, in nanoseconds. They are lower case, since `M` could be a month.
const TIME_UNITS: [(&str, u128); 8] = [
    ("us", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND_NS),
    ("m", 60 * SECOND_NS),
    ("min", 60 * SECOND_NS),
    ("h", 3_600 * SECOND_NS),
    ("d", 86_400 * SECOND_NS),
    ("w", 604_800 * SECOND_NS),
];

/// Units of size, in bytes. `K`, `M` and `G` are missing, since programs disagree on their meaning.
const SIZE_UNITS: [(&str, u128); 10] = [
    ("", 1),
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Why a text is no duration or size. Each variant holds the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuantityError {
    /// The text is not a number with a unit of time.
    NotDuration(String),
    /// The text is not a number with a unit of size.
    NotSize(String),
    /// The value needs more than 64 bits of seconds or bytes.
    TooLarge(String),
}

impl fmt::Display for QuantityError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (text, problem) = match self {
            Self::NotDuration(text) => {
                (text, "is not a duration; write a number with us, ms, s, m, h, d or w, such as 500ms or 7d")
            }
            Self::NotSize(text) => (
                text,
                "is not a size; write a number with B, KiB, MiB, GiB, TiB, kB, MB, GB or TB, such as 64MiB",
            ),
            Self::TooLarge(text) => (text, "is too large; write a smaller value"),
        };
        write!(out, "\"{}\" {problem}", printable(text))
    }
}

impl std::error::Error for QuantityError {}

/// Parses a duration such as `500ms`, `1.5s`, `7d` or `1h30m`. A number without a unit counts in `bare_unit`.
/// Fractions of a nanosecond are dropped.
pub fn duration(text: &str, bare_unit: Duration) -> Result<Duration, QuantityError> {
    let malformed = || QuantityError::NotDuration(text.to_owned());
    let too_large = || QuantityError::TooLarge(text.to_owned());
    let (mut rest, mut total_ns, mut is_first) = (text.trim(), 0_u128, true);
    while is_first || !rest.is_empty() {
        let (number, unit, after) = first_term(rest).ok_or_else(malformed)?;
        let unit_ns = match TIME_UNITS.iter().find(|(name, _)| *name == unit) {
            Some((_, unit_ns)) => *unit_ns,
            None if is_first && unit.is_empty() && after.is_empty() => bare_unit.as_nanos(),
            None => return Err(malformed()),
        };
        total_ns = number.times(unit_ns).and_then(|term| total_ns.checked_add(term)).ok_or_else(too_large)?;
        (rest, is_first) = (after, false);
    }
    let seconds = u64::try_from(total_ns / SECOND_NS).map_err(|_| too_large())?;
    Ok(Duration::new(seconds, (total_ns % SECOND_NS) as u32))
}

/// Parses a size such as `4096`, `64MiB` or `1.5 GB` into bytes. Units may have any case. Fractions of a byte are
/// dropped, but a number of bytes must be whole: `1.000` may be meant as a thousand.
pub fn size(text: &str) -> Result<u64, QuantityError> {
    let malformed = || QuantityError::NotSize(text.to_owned());
    let Some((number, unit, "")) = first_term(text.trim()) else { return Err(malformed()) };
    let known = SIZE_UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
    let (_, unit_bytes) =
        known.filter(|(_, bytes)| *bytes > 1 || number.fraction.is_empty()).ok_or_else(malformed)?;
    let bytes = number.times(*unit_bytes).and_then(|bytes| u64::try_from(bytes).ok());
    bytes.ok_or_else(|| QuantityError::TooLarge(text.to_owned()))
}

/// The digits before and after a decimal point.
struct Decimal<'a> {
    whole: &'a str,
    fraction: &'a str,
}

impl Decimal<'_> {
    /// The product, rounded down; `None` on overflow.
    fn times(&self, unit: u128) -> Option<u128> {
        let digits = self.fraction.bytes().rev().map(|digit| u128::from(digit - b'0'));
        let fraction = digits.fold(0, |carry, digit| (digit * unit + carry) / 10);
        self.whole.parse::<u128>().ok()?.checked_mul(unit)?.checked_add(fraction)
    }
}

/// Splits a text into its first number, the letters after the number, and the rest.
fn first_term(text: &str) -> Option<(Decimal<'_>, &str, &str)> {
    let (whole, rest) = digits(text)?;
    let (fraction, rest) = rest.strip_prefix('.').map_or(Some(("", rest)), digits)?;
    let (unit, rest) = split_while(rest.trim_start(), char::is_ascii_alphabetic);
    Some((Decimal { whole, fraction }, unit, rest.trim_start()))
}

fn digits(text: &str) -> Option<(&str, &str)> {
    Some(split_while(text, char::is_ascii_digit)).filter(|(digits, _)| !digits.is_empty())
}

fn split_while(text: &str, belongs: fn(&char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|character: char| !belongs(&character)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn durations_have_a_unit_or_count_in_the_bare_unit() {
        let cases = [
            ("5", 5_000),
            ("0.25", 250),
            ("500ms", 500),
            (" 1.5 s ", 1_500),
            ("2min", 120_000),
            ("1h30m", 5_400_000),
            ("7d", 604_800_000),
        ];
        for (text, ms) in cases {
            assert_eq!(duration(text, SECOND), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "s", "-1s", "1,5s", "1.s", "1h30", "1 2", "1M", "5 parsecs", "1e3"] {
            assert_eq!(duration(text, SECOND), Err(QuantityError::NotDuration(text.to_owned())));
        }
        assert!(matches!(duration("99999999999999999w", SECOND), Err(QuantityError::TooLarge(_))));
    }

    #[test]
    fn sizes_have_binary_or_decimal_units() {
        let cases =
            [("4096", 4_096), ("1GiB", 1 << 30), ("1.5 kib", 1_536), ("2MB", 2_000_000), ("0.1KiB", 102)];
        for (text, bytes) in cases {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "GiB", "1G", "1.000", "1,000", "-1", "1GiB2MiB"] {
            assert_eq!(size(text), Err(QuantityError::NotSize(text.to_owned())));
        }
        assert_eq!(size("18446744073709551615"), Ok(u64::MAX));
        assert!(matches!(size("16777216TiB"), Err(QuantityError::TooLarge(_))));
    }
}
