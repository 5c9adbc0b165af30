//! The text of a script: its hash, its first line with flags, and its compilation.

use bytes::Bytes;
use mlua::{Error, Function, Lua, LuaOptions, StdLib, chunk::ChunkMode};
use redis::Failure;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::errors::error_text;

/// Names of every script, and of every library of functions, in Lua's messages.
pub(crate) const SCRIPT_CHUNK: &str = "@user_script";
pub(crate) const LIBRARY_CHUNK: &str = "@user_function";
/// Maximum length of a script. The compiler cannot be interrupted.
const TEXT_BYTES_MAX: usize = 512 << 10;
/// Maximum number of the words that extend a list of jumps. The compiler's time is quadratic in such a list.
const JUMPS_MAX: usize = 2_500;

/// The SHA-1 hash that names a script, as 40 lowercase hexadecimal digits.
pub fn sha1(text: &[u8]) -> Bytes {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, text);
    let halves = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    halves.map(|half| b"0123456789abcdef"[usize::from(half)]).collect()
}

/// Checks that a script compiles, without running it.
pub fn check(text: &[u8]) -> Result<(), Failure> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::new())
        .map_err(|error| not_compiled(SCRIPT_CHUNK, &error.to_string()))?;
    Source::parse(text)?.compile(&lua).map(drop)
}

fn not_compiled(chunk: &str, reason: &str) -> Failure {
    let subject = if chunk == LIBRARY_CHUNK { "function" } else { "script (new function)" };
    Failure::new(format!("ERR Error compiling {subject}: {}", error_text(reason.as_bytes())))
}

/// A script whose line `#!lua flags=…` has been read.
pub(crate) struct Source<'a> {
    code: &'a [u8],
    chunk: &'static str,
    pub(crate) is_read_only: bool,
}

impl Source<'_> {
    pub(crate) fn parse(text: &[u8]) -> Result<Source<'_>, Failure> {
        if !text.starts_with(b"#!") {
            return Ok(Source { code: text, chunk: SCRIPT_CHUNK, is_read_only: false });
        }
        let invalid = |what: &str, word: &[u8]| Failure::new(format!("ERR {what}: {}", error_text(word)));
        // The code keeps the line break, so that its lines keep their numbers.
        let end = memchr::memchr(b'\n', text).ok_or(Failure::known("ERR Invalid script shebang"))?;
        let (line, code) = text.split_at(end);
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        if let Some(engine) = words.next().filter(|engine| *engine != b"#!lua") {
            return Err(invalid("Unexpected engine in script shebang", engine));
        }
        let mut is_read_only = false;
        for word in words {
            let flags =
                word.strip_prefix(b"flags=").ok_or_else(|| invalid("Unknown lua shebang option", word))?;
            for flag in flags.split(|byte| *byte == b',') {
                match flag {
                    b"no-writes" => is_read_only = true,
                    b"" | b"allow-oom" | b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                    _ => return Err(invalid("Unexpected flag in script shebang", flag)),
                }
            }
        }
        Ok(Source { code, chunk: SCRIPT_CHUNK, is_read_only })
    }

    /// The code after a library's first line.
    pub(crate) fn of_library(text: &[u8]) -> Source<'_> {
        Source {
            code: &text[memchr::memchr(b'\n', text).unwrap_or(text.len())..],
            chunk: LIBRARY_CHUNK,
            is_read_only: false,
        }
    }

    pub(crate) fn compile(&self, lua: &Lua) -> Result<Function, Failure> {
        let not_compiled = |reason: &str| not_compiled(self.chunk, reason);
        let within = |count: usize, limit: usize, what: &str| {
            if count <= limit {
                return Ok(());
            }
            Err(not_compiled(&format!("it has {count} {what}, and the limit is {limit}; split the script")))
        };
        within(self.code.len(), TEXT_BYTES_MAX, "bytes")?;
        let words = self.code.split(|byte| !byte.is_ascii_alphabetic());
        let jumps = words.filter(|word| matches!(*word, b"and" | b"or" | b"elseif" | b"break")).count();
        within(jumps, JUMPS_MAX, "of the words 'and', 'or', 'elseif' and 'break'")?;
        // The parser of Lua 5.1.5 does not protect the chunk's name from the collector (CVE-2025-49844).
        lua.gc_stop();
        let compiled = lua.load(self.code).set_name(self.chunk).set_mode(ChunkMode::Text).into_function();
        lua.gc_restart();
        compiled.map_err(|error| match error {
            Error::SyntaxError { message, .. } => not_compiled(&message),
            other => not_compiled(&other.to_string()),
        })
    }
}
