//! Durations and sizes with units, such as `tick_ms = "20ms"` and `segment_bytes = "64MiB"`.
//!
//! A key's name states its unit, so the name also decides which units its value may have.

use std::{ops::Range, time::Duration};

use toml::de::{DeTable, DeValue};

use super::ConfigError;

const MILLISECOND: Duration = Duration::from_millis(1);

/// Replaces each such string in a TOML text with its number. Later errors then still name the right line.
pub(super) fn replace_with_numbers(text: &str) -> Result<String, ConfigError> {
    let mut numbers = Vec::new();
    collect("", DeTable::parse(text)?.get_ref(), &mut numbers)?;
    numbers.sort_by_key(|(span, _)| span.start);
    let mut text = text.to_owned();
    for (span, number) in numbers.into_iter().rev() {
        text.replace_range(span, &number.to_string());
    }
    Ok(text)
}

fn collect(
    prefix: &str,
    table: &DeTable<'_>,
    numbers: &mut Vec<(Range<usize>, i64)>,
) -> Result<(), ConfigError> {
    for (name, value) in table {
        let key = format!("{prefix}{}", name.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => collect(&format!("{key}."), inner, numbers)?,
            DeValue::String(text) => {
                let number = match name.get_ref() {
                    name if name.ends_with("_ms") => milliseconds(text),
                    name if name.contains("_bytes") => bytes(text),
                    _ => continue,
                };
                numbers.push((value.span(), number.map_err(|reason| ConfigError::Quantity { key, reason })?));
            }
            _ => {}
        }
    }
    Ok(())
}

fn milliseconds(text: &str) -> Result<i64, String> {
    let time = spelling::duration(text, MILLISECOND).map_err(|error| error.to_string())?;
    if !time.as_nanos().is_multiple_of(MILLISECOND.as_nanos()) {
        return Err(format!("{text:?} has a fraction of a millisecond; write whole milliseconds"));
    }
    integer(text, time.as_millis())
}

fn bytes(text: &str) -> Result<i64, String> {
    integer(text, spelling::size(text).map_err(|error| error.to_string())?.into())
}

/// The number as one of TOML's integers.
fn integer(text: &str, number: u128) -> Result<i64, String> {
    i64::try_from(number).map_err(|_| spelling::QuantityError::TooLarge(text.to_owned()).to_string())
}
