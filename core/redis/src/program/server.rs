//! Server commands in transactions and scripts. Outside of these, the API runs them itself.

use bytes::Bytes;

use crate::{
    Answer, Command, Failure, Kind, Publication, Reply, Run, ServerCommand, View, arguments::is,
    collection::SCANNED_DEFAULT, number::whole,
};

impl Command {
    /// The command's function in a program; `None` if only the server can run the command.
    pub fn in_program(&self) -> Option<Run> {
        match self.kind {
            Kind::Data(run) => Some(run),
            Kind::Server(ServerCommand::DbSize) => Some(dbsize),
            Kind::Server(ServerCommand::FlushAll | ServerCommand::FlushDb) => Some(flush),
            Kind::Server(ServerCommand::Keys) => Some(keys),
            Kind::Server(ServerCommand::Publish | ServerCommand::SPublish) => Some(publish),
            Kind::Server(ServerCommand::RandomKey) => Some(|view, _| view.random_key().map(Reply::maybe)),
            Kind::Server(ServerCommand::Scan) => Some(scan),
            Kind::Server(ServerCommand::Time) => Some(time),
            Kind::Server(ServerCommand::Unwatch) => Some(|_, _| Ok(Reply::OK)),
            Kind::Server(_) => None,
        }
    }
}

/// `TIME`
fn time(view: &mut View<'_>, _: &[Bytes]) -> Answer {
    let time_us = view.time_us();
    let parts = [time_us / 1_000_000, time_us % 1_000_000];
    Ok(Reply::Array(parts.map(|part| Reply::text(part.to_string())).into()))
}

/// `PUBLISH` and `SPUBLISH`: the message is sent after the commit. The server replaces the count of recipients.
fn publish(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    view.publish(Publication::of(arguments).ok_or(Failure::SYNTAX)?)?;
    Ok(Reply::Int(0))
}

/// `DBSIZE`
fn dbsize(view: &mut View<'_>, _: &[Bytes]) -> Answer {
    Ok(Reply::Int(view.key_count()? as i64))
}

/// `FLUSHDB [ASYNC | SYNC]`, `FLUSHALL [ASYNC | SYNC]`
fn flush(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    if arguments.len() > 2 || !arguments[1..].iter().all(|mode| is(mode, "async") || is(mode, "sync")) {
        return Err(Failure::SYNTAX);
    }
    view.remove_all().map(|()| Reply::OK)
}

/// `KEYS pattern`
fn keys(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Array(view.matching_keys(&arguments[1])?.into_iter().map(Reply::Bulk).collect()))
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`. A transaction gets all matches at once, since its client
/// may continue outside of a program, where cursors have another meaning.
fn scan(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let cursor = std::str::from_utf8(&arguments[1]).ok().and_then(|text| text.parse::<u64>().ok());
    let cursor = cursor.ok_or(Failure::known("ERR invalid cursor"))?;
    let (mut pattern, mut wanted, mut count): (&[u8], _, _) = (b"*", None, SCANNED_DEFAULT);
    for option in arguments[2..].chunks(2) {
        match option {
            [name, value] if is(name, "match") => pattern = value,
            [name, value] if is(name, "type") => wanted = Some(value),
            [name, value] if is(name, "count") && whole(value)? > 0 => count = whole(value)? as usize,
            _ => return Err(Failure::SYNTAX),
        }
    }
    let (keys, next) = if view.is_in_script() {
        view.scan_keys(pattern, cursor, count)?
    } else {
        (view.matching_keys(pattern)?, 0)
    };
    let mut found = Vec::new();
    for key in keys {
        let is_wanted = match wanted {
            Some(wanted) => view.value(&key)?.is_some_and(|value| is(wanted, value.type_name())),
            None => true,
        };
        found.extend(is_wanted.then_some(Reply::Bulk(key)));
    }
    Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(found)]))
}
