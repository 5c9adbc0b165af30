//! Printing to standard output, whose reader may have closed it.

use std::{
    fmt::Arguments,
    io::{ErrorKind, Write},
    sync::atomic::{AtomicBool, Ordering},
};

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
