//! Printing to standard output, whose reader may have closed it, and the formats that commands share.

use std::{
    fmt::Arguments,
    io::{ErrorKind, Write},
    sync::atomic::{AtomicBool, Ordering},
};

use quorate::{Receipt, Response};
use serde::Serialize;
use serde_json::{Value, json};

static IS_INCOMPLETE: AtomicBool = AtomicBool::new(false);

/// Prints a line, with colours only on a terminal. A closed pipe (`| head`) is not a failure: a cluster started by
/// `quorate dev` must not end because its events are no longer read.
pub fn line(text: Arguments<'_>) {
    let mut out = anstream::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            IS_INCOMPLETE.store(true, Ordering::Relaxed);
            eprintln!("cannot write to standard output: {error}");
        }
        _ => {}
    }
}

/// Whether [`line()`] lost a line.
pub fn is_incomplete() -> bool {
    IS_INCOMPLETE.load(Ordering::Relaxed)
}

/// Works like `println!`, but prints through [`line()`].
macro_rules! say {
    ($($text:tt)*) => {
        crate::output::line(format_args!($($text)*))
    };
}

pub(crate) use say;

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

/// Formats an optional value for a table.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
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
