//! The events of each command, with Redis' names and in Redis' order.

use bytes::Bytes;

use crate::{Command, arguments::is};

/// A key that a command has written.
#[derive(Debug)]
pub(crate) struct WrittenKey {
    pub key: Bytes,
    pub existed: bool,
    pub exists: bool,
    /// A further event that only the command itself can know.
    pub side_event: Option<&'static str>,
}

/// Whether a command on an existing key has its event even if it changes nothing.
pub(crate) fn is_unconditional(command: &Command) -> bool {
    matches!(
        command.name,
        "append" | "hincrby" | "hincrbyfloat" | "hmset" | "hset" | "lset" | "ltrim" | "pfmerge"
    )
}

/// Passes the class, name and key of each event to `emit`.
pub(crate) fn visit(
    command: &Command,
    arguments: &[Bytes],
    written: &[WrittenKey],
    emit: &mut dyn FnMut(u8, &'static str, &Bytes),
) {
    let class = match command.group {
        _ if command.name == "sort" => b'l',
        "generic" => b'g',
        "hash" => b'h',
        "list" => b'l',
        "set" => b's',
        "geo" | "sorted-set" => b'z',
        "stream" => b't',
        _ => b'$',
    };
    let moved = names_of_move(command, arguments);
    for one @ WrittenKey { key, existed, exists, side_event } in written {
        let replaces = matches!(command.name, "copy" | "rename" | "renamenx" | "restore");
        // With a time that has passed, `HSETEX` creates its key and then deletes it.
        let was_set = *exists || command.name == "hsetex";
        if was_set && (!existed || replaces) {
            emit(b'n', "new", key);
        }
        if moved.is_some() || !existed && !was_set {
            continue;
        }
        // An emptied collection has its command's event first. Any other removal is only a deletion.
        if *exists || !b"g$".contains(&class) && command.destination.is_none() {
            for name in name_of(command, arguments, one).into_iter().chain(*side_event) {
                emit(if command.name == "getex" { b'g' } else { class }, name, key);
            }
        }
        if !exists {
            emit(b'g', "del", key);
        } else if sets_with_expiry(command, arguments) {
            emit(b'g', "expire", key);
        }
    }
    if let Some(names) = moved.filter(|_| !written.is_empty()) {
        names.into_iter().for_each(|(name, at)| emit(class, name, &arguments[at]));
        if class == b'l' && written.iter().any(|one| !one.exists) {
            emit(b'g', "del", &arguments[1]);
        }
    }
}

/// The events of a command that moves a value, each with the position of its key.
fn names_of_move(command: &Command, arguments: &[Bytes]) -> Option<[(&'static str, usize); 2]> {
    let is_left = |at: usize| is(&arguments[at], "left");
    Some(match command.name {
        "rename" | "renamenx" => [("rename_from", 1), ("rename_to", 2)],
        "brpoplpush" | "rpoplpush" => [("lpush", 2), ("rpop", 1)],
        "blmove" | "lmove" => {
            [(if is_left(4) { "lpush" } else { "rpush" }, 2), (if is_left(3) { "lpop" } else { "rpop" }, 1)]
        }
        _ => return None,
    })
}

fn name_of(command: &Command, arguments: &[Bytes], written: &WrittenKey) -> Option<&'static str> {
    let has = |at: usize, word: &str| arguments.get(at).is_some_and(|given| is(given, word));
    let after_keys = || command.counted_at + 1 + command.movable_keys(arguments).len();
    // The options of `ZADD` precede its first score.
    let is_option = |at: &usize| ["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|word| has(*at, word));
    Some(match command.name {
        "bitop" | "getset" | "mset" | "msetnx" | "psetex" | "setex" | "setnx" => "set",
        "decr" | "decrby" | "incr" => "incrby",
        "bitfield" => "setbit",
        "pfmerge" => "pfadd",
        "getex" if has(2, "persist") => "persist",
        "expireat" | "getex" | "pexpire" | "pexpireat" => "expire",
        "copy" => "copy_to",
        "sort" => "sortstore",
        "geoadd" => "zadd",
        "georadius" | "georadiusbymember" => "georadiusstore",
        "hmset" | "hsetex" | "hsetnx" => "hset",
        "hgetdel" => "hdel",
        // The side event tells whether the fields got a deadline, lost one, or were deleted.
        "hexpire" | "hexpireat" | "hgetex" | "hpersist" | "hpexpire" | "hpexpireat" => return None,
        "lpushx" => "lpush",
        "rpushx" => "rpush",
        "blmpop" | "lmpop" if has(after_keys(), "left") => "lpop",
        "blpop" => "lpop",
        "blmpop" | "brpop" | "lmpop" => "rpop",
        "smove" if written.key == arguments[1] => "srem",
        "smove" => "sadd",
        "zadd" if (2..arguments.len()).take_while(is_option).any(|at| has(at, "incr")) => "zincr",
        "zincrby" => "zincr",
        "bzmpop" | "zmpop" if has(after_keys(), "min") => "zpopmin",
        "bzpopmin" => "zpopmin",
        "bzmpop" | "bzpopmax" | "zmpop" => "zpopmax",
        // The creation of a consumer is a side event.
        "xgroup" => ["xgroup-create", "xgroup-delconsumer", "xgroup-destroy", "xgroup-setid"]
            .into_iter()
            .find(|name| has(1, name.trim_start_matches("xgroup-")))?,
        "xack" | "xautoclaim" | "xclaim" | "xreadgroup" => return None,
        name => name,
    })
}

fn sets_with_expiry(command: &Command, arguments: &[Bytes]) -> bool {
    let is_time = |option: &Bytes| ["ex", "exat", "px", "pxat"].iter().any(|word| is(option, word));
    matches!(command.name, "psetex" | "setex") || command.name == "set" && arguments[3..].iter().any(is_time)
}
