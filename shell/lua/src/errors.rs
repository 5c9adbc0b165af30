//! Errors as scripts and clients see them.
//!
//! `mlua` raises an error of Rust code as a userdata value. Every place that catches errors calls [`Vm::caught`], so a
//! script sees only strings and tables, and never sees the error that stops it.

use std::fmt::{self, Display};

use mlua::{Error, Result, Value};
use redis::{Reply, ScriptCall};

use crate::{
    arguments::type_name,
    budget::{Vm, stop_failure},
    source::{LIBRARY_CHUNK, SCRIPT_CHUNK},
};

/// Maximum length of an error's text in a reply.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// Innermost calls that are searched for the script's line.
const LEVELS_MAX: usize = 12;

/// An error with a code of Redis, which scripts see as the table `{err = text}`.
#[derive(Debug)]
struct CodedError(String);

impl Display for CodedError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for CodedError {}

pub(crate) fn coded(text: impl Into<String>) -> Error {
    Error::external(CodedError(text.into()))
}

/// The text of an error reply.
pub(crate) fn error_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned()
}

impl Vm<'_> {
    fn place_at(self, level: usize) -> Option<(&'static str, usize)> {
        self.lua.inspect_stack(level, |call| {
            let source = call.source().source;
            [SCRIPT_CHUNK, LIBRARY_CHUNK]
                .into_iter()
                .find(|chunk| source.as_deref() == Some(chunk))
                .zip(call.current_line())
        })?
    }

    /// The chunk and the line that the script runs. A tail call of a Lua function leaves no line.
    pub(crate) fn place(self) -> Option<(&'static str, usize)> {
        (1..=LEVELS_MAX).find_map(|level| self.place_at(level))
    }

    /// An error of a library function, with the position of its caller.
    pub(crate) fn error(self, text: impl Display) -> Error {
        Error::runtime(format!("{}{text}", position(self.place_at(1))))
    }

    /// Returns the value that a script sees for an error. Fails if the error stops the script.
    pub(crate) fn caught(self, error: Value) -> Result<Value> {
        self.charge_value()?;
        match &error {
            Value::Error(error) => self.caught_in_rust(error),
            Value::String(text) => {
                let text = text.as_bytes();
                if *text == *b"not enough memory" {
                    return Err(self.budget.stop_for_memory());
                }
                // A position in `sandbox.lua` means nothing to the script's author.
                let inner = text.strip_prefix(b"sandbox:");
                match inner.and_then(|rest| rest.splitn(2, |byte| *byte == b' ').nth(1)) {
                    Some(text) => self.string(&[position(self.place()).as_bytes(), text].concat()),
                    None => Ok(error),
                }
            }
            _ => Ok(error),
        }
    }

    pub(crate) fn caught_in_rust(self, error: &Error) -> Result<Value> {
        match error {
            Error::CallbackError { cause, .. } => self.caught_in_rust(cause),
            Error::MemoryError(_) => Err(self.budget.stop_for_memory()),
            Error::ExternalError(text) => self.tagged("err", self.string(text.to_string().as_bytes())?),
            Error::RuntimeError(text) => {
                let text = text.split_once("\nstack traceback:").map_or(&**text, |(text, _)| text);
                self.string(text.as_bytes())
            }
            Error::StackError => {
                Err(self.budget.stop(stop_failure("one call has too many arguments or results")))
            }
            other => Err(self.budget.stop(stop_failure(&other.to_string()))),
        }
    }

    /// The text of the error with which a script has ended.
    pub(crate) fn text_of_error(self, error: Value) -> Result<String> {
        Ok(match self.caught(error)? {
            Value::Table(table) => match self.lua.coerce_string(table.raw_get("err")?)? {
                Some(text) => error_text(&text.as_bytes()),
                None => "ERR unknown error".to_owned(),
            },
            Value::Boolean(value) => format!("ERR {value}"),
            other => match self.lua.coerce_string(other.clone())? {
                Some(text) => format!("ERR {}", error_text(&text.as_bytes())),
                None => format!("ERR {}", type_name(&other)),
            },
        })
    }

    /// The reply of a script or function that ended with an error.
    pub(crate) fn error_reply(
        self,
        error: Value,
        call: &ScriptCall<'_>,
        line: Option<usize>,
    ) -> Result<Reply> {
        let text = self.text_of_error(error)?;
        let (name, chunk) = call
            .function
            .map_or((&call.script.sha[..], SCRIPT_CHUNK), |function| (function.name, LIBRARY_CHUNK));
        let line = line.map_or("?".to_owned(), |line| line.to_string());
        Ok(Reply::Error(format!("{text} script: {}, on {chunk}:{line}.", name.escape_ascii()).into()))
    }
}

fn position(place: Option<(&str, usize)>) -> String {
    place.map(|(chunk, line)| format!("{}:{line}: ", &chunk[1..])).unwrap_or_default()
}
