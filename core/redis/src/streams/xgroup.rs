//! `XGROUP`: creation and removal of groups and consumers.

use bytes::Bytes;

use super::{
    group::{Group, consumer_name, no_group},
    id::EntryId,
    stream::Stream,
    subcommands::{Subcommand, dispatch, unknown_options},
};
use crate::{Answer, Failure, Reply, View, arguments::is, number::whole};

const NO_STREAM: Failure = Failure::known(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
     MKSTREAM option to create an empty stream automatically.",
);

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        syntax: "CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]",
        arity: 5..=usize::MAX,
        run: create,
    },
    Subcommand { syntax: "CREATECONSUMER key group consumer", arity: 5..=5, run: create_consumer },
    Subcommand { syntax: "DELCONSUMER key group consumer", arity: 5..=5, run: delete_consumer },
    Subcommand { syntax: "DESTROY key group", arity: 4..=4, run: destroy },
    Subcommand { syntax: "SETID key group id|$ [ENTRIESREAD count]", arity: 5..=usize::MAX, run: set_id },
];

/// `XGROUP subcommand key group ...`
pub(crate) fn xgroup(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    dispatch(view, arguments, SUBCOMMANDS)
}

/// Options of `CREATE` and `SETID`.
#[derive(Default)]
struct Options {
    creates_stream: bool,
    entries_read: Option<i64>,
}

impl Options {
    fn parse(arguments: &[Bytes]) -> Result<Options, Failure> {
        let (mut options, mut words) = (Options::default(), arguments[5..].iter());
        while let Some(name) = words.next() {
            if is(name, "mkstream") && is(&arguments[1], "create") {
                options.creates_stream = true;
                continue;
            }
            let value = words.next().filter(|_| is(name, "entriesread"));
            options.entries_read = match whole(value.ok_or_else(|| unknown_options(arguments))?)? {
                -1 => None,
                count @ 0.. => Some(count),
                _ => return Err(Failure::known("ERR value for ENTRIESREAD must be positive or -1")),
            };
        }
        Ok(options)
    }
}

fn create(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (key, name, id, options) = (&arguments[2], &arguments[3], &arguments[4], Options::parse(arguments)?);
    let stream = Stream::open(view, key)?;
    if stream.is_none() && !options.creates_stream {
        return Err(NO_STREAM);
    }
    let position = (id != "$").then(|| EntryId::parse(id)).transpose()?;
    let stream = stream.map_or_else(|| Stream::create(view), Ok)?;
    if Group::find(view, &stream, name)?.is_some() {
        return Err(Failure::known("BUSYGROUP Consumer Group name already exists"));
    }
    let mut group = Group::new(view, &stream, name)?;
    group.last_delivered_id = position.unwrap_or(stream.last_id);
    group.entries_read = options.entries_read;
    group.save(view, &stream)?;
    stream.save(view, key)?;
    Ok(Reply::OK)
}

fn set_id(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (id, options) = (&arguments[4], Options::parse(arguments)?);
    let (stream, mut group) = existing(view, arguments)?;
    group.last_delivered_id = if id == "$" { stream.last_id } else { EntryId::parse_bound(id, 0)? };
    group.entries_read = options.entries_read;
    group.save(view, &stream)?;
    stream.save(view, &arguments[2])?;
    Ok(Reply::OK)
}

fn destroy(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let stream = Stream::open(view, &arguments[2])?.ok_or(NO_STREAM)?;
    let Some(group) = Group::find(view, &stream, &arguments[3])? else { return Ok(Reply::Int(0)) };
    group.destroy(view, &stream)?;
    stream.save(view, &arguments[2])?;
    Ok(Reply::Int(1))
}

fn create_consumer(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (stream, group) = existing(view, arguments)?;
    let name = consumer_name(&arguments[4])?;
    let is_new = group.consumer(view, name)?.is_none();
    if is_new {
        group.touch_consumer(view, name)?;
        stream.save(view, &arguments[2])?;
    }
    Ok(Reply::yes(is_new))
}

fn delete_consumer(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (stream, group) = existing(view, arguments)?;
    let Some(consumer) = group.consumer(view, &arguments[4])? else { return Ok(Reply::Int(0)) };
    let pending = group.remove_consumer(view, &consumer)?;
    stream.save(view, &arguments[2])?;
    Ok(Reply::count(pending))
}

fn existing(view: &mut View<'_>, arguments: &[Bytes]) -> Result<(Stream, Group), Failure> {
    let (key, name) = (&arguments[2], &arguments[3]);
    let stream = Stream::open(view, key)?.ok_or(NO_STREAM)?;
    let group = Group::find(view, &stream, name)?.ok_or_else(|| no_group(key, name))?;
    Ok((stream, group))
}
