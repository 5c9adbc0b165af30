//! Libraries of functions, as `FUNCTION LOAD` reads them.
//!
//! Each call runs its library again, so a function leaves nothing behind for the next call.

use std::fmt::Display;

use bytes::Bytes;
use mlua::{LuaString, Table};
use redis::{Failure, Function, Library};

use crate::{Limits, budget::Vm, errors::error_text, sandbox::Sandbox, source::Source};

/// Time limit of a library's own code, as in Redis.
const LOAD_CPU_MS: u64 = 500;
/// The flags, in the order of `FUNCTION LIST`.
const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
const INVALID_NAME: Failure = Failure::known(
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
);

/// Runs a library, and describes the functions that it registers.
pub fn load_library(text: &[u8]) -> Result<Library, Failure> {
    let name = library_name(text)?;
    let sandbox = Sandbox::new(Limits::with_cpu_ms(LOAD_CPU_MS)).map_err(not_registered)?;
    let vm = sandbox.vm();
    let failed = |error: mlua::Error| {
        vm.budget.stopped().map_or_else(|| not_registered(error), |stopped| not_registered(stopped.0))
    };
    vm.start().map_err(failed)?;
    let code = Source::of_library(text).compile(vm.lua)?;
    let registered = sandbox.confine(&code).and_then(|()| sandbox.register(code)).map_err(failed)??;
    let functions =
        registered.pairs().map(|pair| pair.and_then(|(name, fields)| describe(vm, &name, &fields)));
    let mut functions = functions.collect::<mlua::Result<Vec<_>>>().map_err(failed)?;
    if functions.is_empty() {
        return Err(Failure::known("ERR No functions registered"));
    }
    if !functions.iter().all(|function| is_name(&function.name)) {
        return Err(not_registered(INVALID_NAME));
    }
    functions.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Library { name, text: Bytes::copy_from_slice(text), functions })
}

pub(crate) fn not_registered(reason: impl Display) -> Failure {
    Failure::new(format!("ERR Error registering functions: {reason}"))
}

fn describe(vm: Vm<'_>, name: &LuaString, fields: &Table) -> mlua::Result<Function> {
    let description =
        fields.raw_get::<Option<LuaString>>("description")?.map(|text| vm.copy(&text)).transpose()?;
    let mut flags = Vec::new();
    for flag in FLAGS {
        flags.extend(fields.raw_get::<bool>(flag)?.then(|| flag.to_owned()));
    }
    Ok(Function { name: name.to_string_lossy(), description, flags })
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Reads the first line, `#!lua name=…`.
fn library_name(text: &[u8]) -> Result<String, Failure> {
    let text = text.strip_prefix(b"#!").ok_or(Failure::known("ERR Missing library metadata"))?;
    let line = error_text(
        &text[..memchr::memchr(b'\n', text).ok_or(Failure::known("ERR Invalid library metadata"))?],
    );
    let (engine, options) = line.split_once([' ', '\t']).unwrap_or((&line, ""));
    let mut name = None;
    for option in options.split_ascii_whitespace() {
        let Some((_, value)) = option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"))
        else {
            return Err(Failure::new(format!("ERR Invalid metadata value given: {option}")));
        };
        if name.replace(value.trim_matches(['"', '\''])).is_some() {
            return Err(Failure::known("ERR Invalid metadata value, name argument was given multiple times"));
        }
    }
    let name = name.ok_or(Failure::known("ERR Library name was not given"))?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(Failure::new(format!("ERR Engine '{engine}' not found")));
    }
    is_name(name).then(|| name.to_owned()).ok_or(INVALID_NAME)
}
