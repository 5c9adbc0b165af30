//! Commands at the ends of lists: pushes, pops and moves, with their blocking forms.

use bytes::Bytes;

use super::{End, List, natural};
use crate::{
    Answer, Failure, Reply, View, Wait,
    arguments::{is, multi_pop, timeout_ms},
};

impl End {
    fn parse(word: &[u8]) -> Result<End, Failure> {
        match word {
            _ if is(word, "left") => Ok(End::Left),
            _ if is(word, "right") => Ok(End::Right),
            _ => Err(Failure::SYNTAX),
        }
    }
}

impl List {
    fn push(&mut self, view: &mut View<'_>, end: End, elements: &[Bytes]) -> Result<(), Failure> {
        match end {
            End::Left => self.insert(view, 0, elements.iter().rev()),
            End::Right => self.insert(view, self.len(), elements),
        }
    }

    /// Removes up to `count` elements, and returns them from the outermost on.
    fn pop(&mut self, view: &mut View<'_>, end: End, count: u64) -> Result<Vec<Bytes>, Failure> {
        let positions = self.outermost(end, count);
        let items = self.tree().range(view, positions.clone(), end == End::Right)?;
        self.remove(view, positions)?;
        Ok(items.into_iter().map(|item| item.value).collect())
    }
}

/// `LPUSH key element...`
pub(crate) fn lpush(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    push(view, arguments, End::Left)
}

/// `RPUSH key element...`
pub(crate) fn rpush(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    push(view, arguments, End::Right)
}

/// `LPUSHX key element...`
pub(crate) fn lpushx(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    List::open(view, &arguments[1])?.map_or(Ok(Reply::Int(0)), |_| lpush(view, arguments))
}

/// `RPUSHX key element...`
pub(crate) fn rpushx(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    List::open(view, &arguments[1])?.map_or(Ok(Reply::Int(0)), |_| rpush(view, arguments))
}

fn push(view: &mut View<'_>, arguments: &[Bytes], end: End) -> Answer {
    let mut list = List::open_or_create(view, &arguments[1])?;
    list.push(view, end, &arguments[2..])?;
    list.save(view, &arguments[1])?;
    Ok(Reply::Int(list.len() as i64))
}

/// `LPOP key [count]`
pub(crate) fn lpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    pop(view, arguments, End::Left, "lpop")
}

/// `RPOP key [count]`
pub(crate) fn rpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    pop(view, arguments, End::Right, "rpop")
}

fn pop(view: &mut View<'_>, arguments: &[Bytes], end: End, command: &str) -> Answer {
    let (key, count) = arguments[1..].split_at(1);
    match count {
        [] => Ok(Reply::maybe(pop_first(view, key, end, 1)?.and_then(|(_, mut elements)| elements.pop()))),
        [count] => {
            let count = natural(count, "ERR value is out of range, must be positive")?;
            Ok(pop_first(view, key, end, count)?.map_or(Reply::NullArray, |(_, elements)| array(elements)))
        }
        _ => Err(Failure::wrong_count(command)),
    }
}

/// `BLPOP key... timeout`
pub(crate) fn blpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    pop_or_block(view, arguments, End::Left)
}

/// `BRPOP key... timeout`
pub(crate) fn brpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    pop_or_block(view, arguments, End::Right)
}

fn pop_or_block(view: &mut View<'_>, arguments: &[Bytes], end: End) -> Answer {
    let last = arguments.len() - 1;
    let timeout_ms = timeout_ms(view, &arguments[last])?;
    Ok(match pop_first(view, &arguments[1..last], end, 1)? {
        Some((key, elements)) => array([key].into_iter().chain(elements)),
        None => block(view, arguments, timeout_ms),
    })
}

/// `LMPOP numkeys key... LEFT|RIGHT [COUNT count]`
pub(crate) fn lmpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (keys, end, count) = pop_options(&arguments[1..])?;
    Ok(pop_first(view, keys, end, count)?.map_or(Reply::NullArray, key_and_elements))
}

/// `BLMPOP timeout numkeys key... LEFT|RIGHT [COUNT count]`
pub(crate) fn blmpop(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (keys, end, count) = pop_options(&arguments[2..])?;
    let timeout_ms = timeout_ms(view, &arguments[1])?;
    Ok(pop_first(view, keys, end, count)?
        .map_or_else(|| block(view, arguments, timeout_ms), key_and_elements))
}

fn pop_options(arguments: &[Bytes]) -> Result<(&[Bytes], End, u64), Failure> {
    let (keys, is_right, count) = multi_pop(arguments, ["left", "right"])?;
    Ok((keys, if is_right { End::Right } else { End::Left }, count))
}

/// Pops from the first list that exists, and returns its key with the elements.
fn pop_first(
    view: &mut View<'_>,
    keys: &[Bytes],
    end: End,
    count: u64,
) -> Result<Option<(Bytes, Vec<Bytes>)>, Failure> {
    for key in keys {
        let Some(mut list) = List::open(view, key)? else { continue };
        let elements = list.pop(view, end, count)?;
        if !elements.is_empty() {
            list.save(view, key)?;
        }
        return Ok(Some((key.clone(), elements)));
    }
    Ok(None)
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`
pub(crate) fn lmove(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    move_element(view, arguments, End::parse(&arguments[3])?, End::parse(&arguments[4])?).map(Reply::maybe)
}

/// `RPOPLPUSH source destination`
pub(crate) fn rpoplpush(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    move_element(view, arguments, End::Right, End::Left).map(Reply::maybe)
}

/// `BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout`
pub(crate) fn blmove(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    move_or_block(view, arguments, End::parse(&arguments[3])?, End::parse(&arguments[4])?)
}

/// `BRPOPLPUSH source destination timeout`
pub(crate) fn brpoplpush(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    move_or_block(view, arguments, End::Right, End::Left)
}

fn move_or_block(view: &mut View<'_>, arguments: &[Bytes], from: End, to: End) -> Answer {
    let timeout_ms = timeout_ms(view, &arguments[arguments.len() - 1])?;
    Ok(match move_element(view, arguments, from, to)? {
        None if view.may_block() => block(view, arguments, timeout_ms),
        element => Reply::maybe(element),
    })
}

fn move_element(
    view: &mut View<'_>,
    arguments: &[Bytes],
    from: End,
    to: End,
) -> Result<Option<Bytes>, Failure> {
    let (source_key, destination_key) = (&arguments[1], &arguments[2]);
    let Some(mut source) = List::open(view, source_key)? else { return Ok(None) };
    let mut destination = List::open_or_create(view, destination_key)?;
    let mut moved = source.pop(view, from, 1)?;
    if source_key == destination_key {
        // A list of one element must not be saved while it is empty, or its key would lose the expiry.
        destination = source;
    } else {
        source.save(view, source_key)?;
    }
    destination.push(view, to, &moved)?;
    destination.save(view, destination_key)?;
    Ok(moved.pop())
}

/// Requests a wait, and returns the reply for its timeout.
fn block(view: &mut View<'_>, arguments: &[Bytes], timeout_ms: Option<u64>) -> Reply {
    view.block(Wait { arguments: arguments.to_vec(), timeout_ms });
    Reply::NullArray
}

fn key_and_elements((key, elements): (Bytes, Vec<Bytes>)) -> Reply {
    Reply::Array(vec![Reply::Bulk(key), array(elements)])
}

fn array(elements: impl IntoIterator<Item = Bytes>) -> Reply {
    Reply::Array(elements.into_iter().map(Reply::Bulk).collect())
}
