//! The functions and constants of the table `redis` that run no command.

use mlua::{BorrowedBytes, Result, Value};
use redis::Protocol;

use super::Library;
use crate::{arguments::Arguments, budget::Vm, errors::coded};

/// Maximum length of a message of `redis.log`.
const LOGGED_BYTES_MAX: usize = 1_024;
const REPL_ALL: i64 = 3;

pub(super) fn install(library: &Library<'_>) -> Result<()> {
    let version =
        redis::VERSION.split('.').flat_map(str::parse::<i64>).fold(0, |all, part| (all << 8) | part);
    for (name, number) in [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", REPL_ALL),
        ("REDIS_VERSION_NUM", version),
    ] {
        library.table.raw_set(name, number)?;
    }
    library.table.raw_set("REDIS_VERSION", redis::VERSION)?;
    library.define("error_reply", error_reply)?;
    library.define("status_reply", |vm, arguments| match only_string(arguments) {
        Some(text) => vm.tagged("ok", vm.string(&text)?),
        None => misused(vm),
    })?;
    library.define("sha1hex", sha1hex)?;
    library.define("log", log)?;
    library.define("setresp", setresp)?;
    library.define("replicate_commands", |_, _| Ok(true))?;
    library.define("set_repl", set_repl)
}

fn only_string(arguments: &Arguments<'_>) -> Option<BorrowedBytes> {
    Some(arguments.get(1).filter(|_| arguments.count() == 1)?.as_string()?.as_bytes())
}

fn misused(vm: Vm<'_>) -> Result<Value> {
    vm.tagged("err", vm.string(b"ERR wrong number or type of arguments")?)
}

/// The first word of the text is its code. A single word gets the code `ERR`.
fn error_reply(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<Value> {
    let Some(text) = only_string(arguments) else { return misused(vm) };
    let mut text = text.strip_prefix(b"-").unwrap_or(&text);
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    let code = if text.contains(&b' ') { "" } else { "ERR " };
    vm.tagged("err", vm.string(&[code.as_bytes(), text].concat())?)
}

fn sha1hex(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<Value> {
    if arguments.count() != 1 {
        return Err(coded("ERR wrong number of arguments"));
    }
    let text = arguments.bytes(1);
    let text = text.as_deref().unwrap_or_default();
    vm.charge(text.len() as u64)?;
    vm.string(&crate::sha1(text))
}

/// Logs at the level `debug` only, so that a client cannot fill a node's log.
fn log(_: Vm<'_>, arguments: &Arguments<'_>) -> Result<()> {
    if arguments.count() < 2 {
        return Err(coded("ERR redis.log() requires two arguments or more."));
    }
    let level =
        arguments.integer(1).map_err(|_| coded("ERR First argument must be a number (log level)."))?;
    if !(0..=3).contains(&level) {
        return Err(coded("ERR Invalid debug level."));
    }
    let mut text = Vec::new();
    for word in (2..=arguments.count()).flat_map(|position| arguments.bytes(position)) {
        text.extend(word.iter().chain(b" ").take(LOGGED_BYTES_MAX - text.len()));
    }
    tracing::debug!(redis_level = level, text = %text.trim_ascii_end().escape_ascii(), "a script logged a message");
    Ok(())
}

fn setresp(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<()> {
    vm.settings().protocol = match (arguments.count(), arguments.integer(1)) {
        (1, Ok(2)) => Protocol::Two,
        (1, Ok(3)) => Protocol::Three,
        (1, _) => return Err(coded("ERR RESP version must be 2 or 3.")),
        _ => return Err(coded("ERR redis.setresp() requires one argument.")),
    };
    Ok(())
}

fn set_repl(_: Vm<'_>, arguments: &Arguments<'_>) -> Result<()> {
    match arguments.integer(1) {
        Ok(REPL_ALL) => Ok(()),
        _ => Err(coded("ERR Invalid replication flags: every write is replicated; use redis.REPL_ALL")),
    }
}
