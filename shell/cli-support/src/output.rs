//! Printing to standard output, whose reader may have closed it, and the formats that commands share.
//!
//! Guarantee: [`say!`] and [`tell!`] print no control character except line feeds and tabs. A caller escapes those two
//! in users' text, where they could forge a line or a column.

use std::{
    borrow::Cow,
    fmt::Arguments,
    io::{ErrorKind, Write},
    sync::atomic::{AtomicBool, Ordering},
};

use comfy_table::{Table, presets};
use quorate::{Receipt, Response};
use serde::Serialize;
use serde_json::{Value, json};

static IS_INCOMPLETE: AtomicBool = AtomicBool::new(false);

/// Escapes the control characters that a terminal obeys. The escapes are those of JSON, which allows DEL and the C1
/// controls in its strings, so a JSON document keeps its meaning.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let is_obeyed = |char: char| char.is_control() && !matches!(char, '\n' | '\t');
    if !text.contains(is_obeyed) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match is_obeyed(char) {
            true => escaped += &format!("\\u{:04x}", u32::from(char)),
            false => escaped.push(char),
        }
    }
    Cow::Owned(escaped)
}

/// Prints a line to standard output.
pub fn line(text: Arguments<'_>) {
    coloured_line(&escaped(&text.to_string()));
}

/// Prints a line to standard error, whose failure cannot be reported.
pub fn error_line(text: Arguments<'_>) {
    let _ = writeln!(std::io::stderr().lock(), "{}", escaped(&text.to_string()));
}

/// Prints a line whose users' text is escaped already, with colours only on a terminal. A closed pipe (`| head`) is not
/// a failure: a cluster started by `quorate dev` must not end because its events are no longer read.
pub fn coloured_line(text: &str) {
    let mut out = anstream::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            IS_INCOMPLETE.store(true, Ordering::Relaxed);
            error_line(format_args!("cannot write to standard output: {error}"));
        }
        _ => {}
    }
}

/// Whether [`line()`] lost a line.
pub fn is_incomplete() -> bool {
    IS_INCOMPLETE.load(Ordering::Relaxed)
}

/// Works like `println!`, but prints through [`line()`].
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => {
        $crate::output::line(format_args!($($text)*))
    };
}

/// Works like `eprintln!`, but prints through [`error_line`].
#[macro_export]
macro_rules! tell {
    ($($text:tt)*) => {
        $crate::output::error_line(format_args!($($text)*))
    };
}

/// Prints a result: the document if `json` is true, otherwise the text. The other form is not evaluated.
#[macro_export]
macro_rules! say_result {
    ($json:expr, $document:expr, $($text:tt)*) => {
        if $json { $crate::say!("{}", $document) } else { $crate::say!($($text)*) }
    };
}

pub use crate::{say, say_result, tell};

/// A field of a response as the node sent it, so that `--json` shows the fields of any release.
pub fn verbatim<T>(response: &Response<T>, field: &str) -> Value {
    response.json().get_mut(field).map(Value::take).unwrap_or_default()
}

/// The elements of an array in a response, like [`verbatim`].
pub fn verbatim_items<T>(response: &Response<T>, field: &str) -> Vec<Value> {
    match verbatim(response, field) {
        Value::Array(items) => items,
        _ => Vec::new(),
    }
}

/// A response as the node sent it, with the call's number of attempts.
pub fn with_attempts<T>(response: &Response<T>) -> Value {
    with_fields(response.json(), [("attempts", json!(response.attempts()))])
}

/// An object with these further fields.
pub fn with_fields<const N: usize>(mut object: Value, fields: [(&str, Value); N]) -> Value {
    if let Value::Object(known) = &mut object {
        known.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    }
    object
}

/// A result of a command about streams or provisional writes, with a [`full_receipt`] if it has a receipt.
pub fn document(result: &impl Serialize) -> Value {
    let mut document = json!(result);
    if let Some(receipt) = document.get_mut("receipt") {
        add_nulls(receipt);
    }
    document
}

/// Prints the result of a command: its [`document`] with `--json`, otherwise the text.
pub fn print_result(json: bool, result: &impl Serialize, text: String) {
    say!("{}", if json { document(result).to_string() } else { text });
}

/// A receipt as the commands about streams and provisional writes print it: with nulls for some of the fields that
/// nodes omit.
pub fn full_receipt(receipt: &Receipt) -> Value {
    let mut receipt = json!(receipt);
    add_nulls(&mut receipt);
    receipt
}

fn add_nulls(receipt: &mut Value) {
    if let Value::Object(fields) = receipt {
        for field in ["shards", "siblings", "read_lease", "hint"] {
            fields.entry(field).or_insert(Value::Null);
        }
    }
}

/// Formats a table without borders.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    Table::new().load_style(presets::NOTHING).set_header(header).add_rows(rows).trim_fmt()
}

/// Formats an optional value for a table.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a key or path for people: printable UTF-8 as it is, other bytes as `\xNN`.
pub fn readable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '\\' => text.push_str("\\\\"),
                char if char.is_control() => {
                    let mut buffer = [0; 4];
                    let encoded = char.encode_utf8(&mut buffer).bytes();
                    encoded.for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
                }
                char => text.push(char),
            }
        }
        chunk.invalid().iter().for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
    }
    text
}

/// Formats a number of bytes with a suitable unit.
pub fn readable_bytes(bytes: u64) -> String {
    for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
        if bytes >> shift > 0 {
            return format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64);
        }
    }
    format!("{bytes} bytes")
}

/// Formats a number of seconds with suitable units.
pub fn readable_seconds(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds.div_ceil(60)),
        _ => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_readable_and_never_drive_a_terminal() {
        assert_eq!(readable("grüße/a\\b".as_bytes()), "grüße/a\\\\b");
        assert_eq!(readable(b"a\0part00000001\x1b[2J\xff"), "a\\x00part00000001\\x1b[2J\\xff");
    }
}
