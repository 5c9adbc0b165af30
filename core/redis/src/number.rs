//! Parsing and formatting of numbers with Redis' rules.

use std::cmp::Ordering;

use super::{Failure, request::number};

/// Decimal places of a floating-point sum in Redis.
const PLACES: u32 = 17;

/// Parses a 64-bit integer.
pub(super) fn whole(text: &[u8]) -> Result<i64, Failure> {
    number(text).ok_or(Failure::known("ERR value is not an integer or out of range"))
}

/// Parses a floating-point number, including named infinities. As in Redis, a number outside the range of 64 bits
/// is invalid, not infinite or zero.
pub(super) fn fraction(text: &[u8]) -> Option<f64> {
    let is_infinite = text.iter().any(|byte| matches!(byte, b'i' | b'I'));
    let mantissa = text.split(|byte| matches!(byte, b'e' | b'E')).next()?;
    let is_zero = !mantissa.iter().any(|byte| matches!(byte, b'1'..=b'9'));
    bound(text).filter(|number| number.is_infinite() == is_infinite && (*number != 0.0 || is_zero))
}

/// Parses a bound of a range of scores. A number outside the range of 64 bits becomes infinite or zero.
pub(super) fn bound(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok().filter(|text| !text.is_empty())?;
    text.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// The shortest digits that identify this number.
pub fn shortest(number: f64) -> String {
    let size = number.abs();
    if !number.is_finite() || size == 0.0 || (1e-5..1e17).contains(&size) {
        return number.to_string();
    }
    let text = format!("{number:e}");
    if text.contains("e-") { text } else { text.replace('e', "e+") }
}

/// The sum of two floating-point numbers, exact to [`PLACES`] places unless it is too large. An error if one is
/// invalid, or the sum is infinite.
pub(super) fn sum(one: &[u8], other: &[u8]) -> Result<String, Failure> {
    let floats = bound(one).zip(bound(other));
    let (one_float, other_float) = floats.ok_or(Failure::known("ERR value is not a valid float"))?;
    if let Some(sum) = fixed(one).zip(fixed(other)).and_then(|(one, other)| one.checked_add(other)) {
        return Ok(fixed_text(sum));
    }
    let sum = one_float + other_float;
    if !sum.is_finite() {
        return Err(Failure::known("ERR increment would produce NaN or Infinity"));
    }
    Ok(sum.to_string())
}

/// The number in units of the last of [`PLACES`] places, if it fits and has no more places.
fn fixed(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok()?;
    let (text, exponent) = match text.split_once(['e', 'E']) {
        Some((text, exponent)) => (text, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let negative = text.starts_with('-');
    let text = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (whole, places) = text.split_once('.').unwrap_or((text, ""));
    let digits: i128 = format!("0{whole}{places}").parse().ok()?;
    let shift = exponent.checked_add(PLACES as i32)?.checked_sub(i32::try_from(places.len()).ok()?)?;
    let scale = 10_i128.checked_pow(shift.unsigned_abs())?;
    let number = match shift.cmp(&0) {
        Ordering::Less if digits % scale != 0 => return None,
        Ordering::Less => digits / scale,
        _ => digits.checked_mul(scale)?,
    };
    Some(if negative { -number } else { number })
}

fn fixed_text(number: i128) -> String {
    let scale = 10_u128.pow(PLACES);
    let (whole, places) = (number.unsigned_abs() / scale, number.unsigned_abs() % scale);
    let sign = if number < 0 { "-" } else { "" };
    let places = format!("{places:0width$}", width = PLACES as usize);
    match places.trim_end_matches('0') {
        "" => format!("{sign}{whole}"),
        places => format!("{sign}{whole}.{places}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_have_one_spelling() {
        for (text, number) in [("0", 0), ("-1", -1), ("9223372036854775807", i64::MAX)] {
            assert_eq!(whole(text.as_bytes()), Ok(number));
        }
        for text in ["", "-", "-0", "01", "+1", " 1", "1 ", "9223372036854775808", "1.0", "x"] {
            assert!(whole(text.as_bytes()).is_err(), "{text:?}");
        }
    }

    #[test]
    fn sums_are_exact_decimals() {
        for (one, other, total) in [
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("-1", "0.25", "-0.75"),
            ("1", "-1", "0"),
            ("1e30", "1", "1000000000000000000000000000000"),
        ] {
            assert_eq!(sum(one.as_bytes(), other.as_bytes()), Ok(total.to_owned()));
        }
        assert!(sum(b"1", b"inf").is_err());
        assert!(sum(b"1", b"nan").is_err());
        assert!(sum(b"", b"1").is_err());
    }

    #[test]
    fn fractions_are_short_and_come_back() {
        for (number, text) in
            [(0.1, "0.1"), (3.0, "3"), (1e20, "1e+20"), (-2.5e-9, "-2.5e-9"), (f64::INFINITY, "inf")]
        {
            assert_eq!(shortest(number), text);
            assert_eq!(fraction(text.as_bytes()), Some(number));
        }
    }

    #[test]
    fn numbers_out_of_range_are_none() {
        for text in ["1e400", "-1e400", "1e-400", "0.01e-400", "nan", "", " 1"] {
            assert_eq!(fraction(text.as_bytes()), None, "{text:?}");
        }
        for (text, number) in [("1e400", f64::INFINITY), ("-1e400", f64::NEG_INFINITY), ("1e-400", 0.0)] {
            assert_eq!(bound(text.as_bytes()), Some(number));
        }
        for (text, number) in [("0e9", 0.0), ("-0.0", 0.0), ("INF", f64::INFINITY), ("+5", 5.0), ("5.", 5.0)]
        {
            assert_eq!(fraction(text.as_bytes()), Some(number), "{text}");
        }
    }
}
