//! The response of `COMMAND`. Clients use it to find the keys among a command's arguments.

use bytes::Bytes;

use super::{
    Answer, COMMANDS, Command, Failure,
    arguments::is,
    command::{Kind, find},
    reply::Reply,
};

/// `COMMAND`, with its subcommands and their arguments.
pub fn describe(arguments: &[Bytes]) -> Answer {
    let known = || arguments[2..].iter().map(|name| find(name));
    match arguments.get(1) {
        None => Ok(Reply::Array(COMMANDS.iter().map(info).collect())),
        Some(what) if is(what, "count") => Ok(Reply::count(COMMANDS.len())),
        Some(what) if is(what, "list") && arguments.len() == 2 => {
            Ok(Reply::Array(COMMANDS.iter().map(|command| Reply::text(command.name)).collect()))
        }
        Some(what) if is(what, "info") && arguments.len() > 2 => {
            Ok(Reply::Array(known().map(|command| command.map_or(Reply::NullArray, info)).collect()))
        }
        Some(what) if is(what, "info") => Ok(Reply::Array(COMMANDS.iter().map(info).collect())),
        Some(what) if is(what, "docs") && arguments.len() > 2 => {
            Ok(Reply::Map(known().flatten().map(docs).collect()))
        }
        Some(what) if is(what, "docs") => Ok(Reply::Map(COMMANDS.iter().map(docs).collect())),
        Some(what) if is(what, "getkeys") && arguments.len() > 2 => keys(&arguments[2..]),
        Some(what) => Err(Failure::unknown_subcommand("COMMAND", what)),
    }
}

fn keys(arguments: &[Bytes]) -> Answer {
    let command = find(&arguments[0]).ok_or(Failure::known("ERR Invalid command specified"))?;
    if !command.takes(arguments.len()) {
        return Err(Failure::known("ERR Invalid number of arguments specified for command"));
    }
    let keys: Vec<Reply> = command.keys_of(arguments).map(|key| Reply::Bulk(key.clone())).collect();
    if keys.is_empty() {
        return Err(Failure::known("ERR The command has no key arguments"));
    }
    Ok(Reply::Array(keys))
}

fn info(command: &Command) -> Reply {
    let (first, last, step) = command.keys;
    let flag = match command.kind {
        Kind::Data(_) if command.writes => "write",
        Kind::Data(_) => "readonly",
        Kind::Server(_) => "loading",
    };
    let flags = [
        Some(flag),
        (command.group == "pubsub").then_some("pubsub"),
        command.blocks.then_some("blocking"),
        command.has_movable_keys().then_some("movablekeys"),
    ];
    let number = |number: i32| Reply::Int(i64::from(number));
    Reply::Array(vec![
        Reply::text(command.name),
        number(command.arity),
        Reply::Set(flags.into_iter().flatten().map(Reply::Simple).collect()),
        number(first),
        number(last),
        number(step),
        Reply::Set(vec![]),
        Reply::Array(vec![]),
        Reply::Array(vec![]),
        Reply::Array(vec![]),
    ])
}

fn docs(command: &Command) -> (Reply, Reply) {
    let group = (Reply::text("group"), Reply::text(command.group));
    (Reply::text(command.name), Reply::Map(vec![group]))
}
