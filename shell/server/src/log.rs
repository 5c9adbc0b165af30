//! The log of `quorate server`. Every line passes the queue of [`stderr`], so no thread waits for a reader.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt,
    io::{self, IsTerminal},
    panic::{self, PanicHookInfo},
    thread,
};

use host::stderr::{self, QueuedStderr};
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    filter::{LevelFilter, ParseError},
    fmt::format::{DefaultFields, FormatFields, Writer},
};

use crate::log_targets::log_directives;

/// Starts the log with the filter of `--log`.
///
/// # Errors
/// If the filter is invalid.
pub fn start(filter: &str) -> Result<(), ParseError> {
    tracing_subscriber::fmt()
        .with_ansi(io::stderr().is_terminal())
        .with_env_filter(parse_filter(filter)?)
        .with_writer(QueuedStderr::default)
        .fmt_fields(PrintableFields)
        .init();
    panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Parses `--log`. A single word that is no level names a module, which hides the rest of the log.
fn parse_filter(text: &str) -> Result<EnvFilter, ParseError> {
    let text = if text.eq_ignore_ascii_case("warning") { "warn" } else { text };
    if text.bytes().all(|byte| byte.is_ascii_alphabetic()) && text.parse::<LevelFilter>().is_err() {
        let levels = "the levels are off, error, warn, info, debug and trace";
        stderr::write_line(&format!("quorate: --log {text} shows only the module `{text}`; {levels}"));
    }
    EnvFilter::try_new(log_directives(text))
}

/// Replaces the default hook, which would wait for the reader before the panic could end the process.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let (thread, text) = (thread::current(), panic.to_string().replacen('\n', " ", 1));
    let name = thread.name().unwrap_or("<unnamed>");
    stderr::write_line(&spelling::printable(&format!("thread '{name}' {text}")));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        stderr::write_line(&backtrace.to_string());
    }
    stderr::flush();
}

/// Formats messages and fields without control characters, since they may contain a client's text.
struct PrintableFields;

impl<'writer> FormatFields<'writer> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&spelling::printable(&text))
    }
}
