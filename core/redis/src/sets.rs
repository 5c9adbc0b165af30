//! Commands on sets. A set is one value; its members are ordered by their bytes.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    Answer, Failure,
    arguments::{is, picked, scanned},
    content::Content,
    number::whole,
    reply::Reply,
    view::{Expiry, View},
};

/// `SADD key member ...`
pub(super) fn sadd(view: &mut View, arguments: &[Bytes]) -> Answer {
    let mut members = view.members(&arguments[1])?;
    let before = members.len();
    members.extend(arguments[2..].iter().cloned());
    let new = members.len() - before;
    if new > 0 {
        view.update(&arguments[1], Content::Set(members));
    }
    Ok(Reply::count(new))
}

/// `SREM key member ...`
pub(super) fn srem(view: &mut View, arguments: &[Bytes]) -> Answer {
    let mut members = view.members(&arguments[1])?;
    let removed = arguments[2..].iter().filter(|member| members.remove(*member)).count();
    if removed > 0 {
        view.update(&arguments[1], Content::Set(members));
    }
    Ok(Reply::count(removed))
}

/// `SMEMBERS key`
pub(super) fn smembers(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Set(view.members(&arguments[1])?.into_iter().map(Reply::Bulk).collect()))
}

/// `SCARD key`
pub(super) fn scard(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::count(view.members(&arguments[1])?.len()))
}

/// `SISMEMBER key member`
pub(super) fn sismember(view: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::yes(view.members(&arguments[1])?.contains(&arguments[2])))
}

/// `SMISMEMBER key member ...`
pub(super) fn smismember(view: &mut View, arguments: &[Bytes]) -> Answer {
    let members = view.members(&arguments[1])?;
    Ok(Reply::Array(arguments[2..].iter().map(|member| Reply::yes(members.contains(member))).collect()))
}

/// `SMOVE source destination member`
pub(super) fn smove(view: &mut View, arguments: &[Bytes]) -> Answer {
    let (from, to, member) = (&arguments[1], &arguments[2], &arguments[3]);
    if !view.exists(from) {
        return Ok(Reply::Int(0));
    }
    let (mut source, mut destination) = (view.members(from)?, view.members(to)?);
    if from == to || !source.contains(member) {
        return Ok(Reply::yes(source.contains(member)));
    }
    source.remove(member);
    view.update(from, Content::Set(source));
    if destination.insert(member.clone()) {
        view.update(to, Content::Set(destination));
    }
    Ok(Reply::Int(1))
}

/// `SPOP key [count]`
pub(super) fn spop(view: &mut View, arguments: &[Bytes]) -> Answer {
    let count = match &arguments[2..] {
        [] => None,
        [count] => Some(whole(count).ok().filter(|count| *count >= 0).ok_or(NOT_POSITIVE)?),
        _ => return Err(Failure::SYNTAX),
    };
    let mut members = view.members(&arguments[1])?;
    let all: Vec<Bytes> = members.iter().cloned().collect();
    let drawn = picked(view, &all, count.unwrap_or(1))?;
    for member in &drawn {
        members.remove(member);
    }
    if !drawn.is_empty() {
        view.update(&arguments[1], Content::Set(members));
    }
    Ok(match count {
        None => Reply::maybe(drawn.into_iter().next()),
        Some(_) => Reply::Set(drawn.into_iter().map(Reply::Bulk).collect()),
    })
}

const NOT_POSITIVE: Failure = Failure::known("ERR value is out of range, must be positive");

/// `SRANDMEMBER key [count]`
pub(super) fn srandmember(view: &mut View, arguments: &[Bytes]) -> Answer {
    let count = match &arguments[2..] {
        [] => None,
        [count] => Some(whole(count)?),
        _ => return Err(Failure::SYNTAX),
    };
    let all: Vec<Bytes> = view.members(&arguments[1])?.into_iter().collect();
    let drawn = picked(view, &all, count.unwrap_or(1))?.into_iter();
    Ok(match count {
        None => Reply::maybe(drawn.into_iter().next()),
        Some(_) => Reply::Array(drawn.map(Reply::Bulk).collect()),
    })
}

/// Operation that combines sets.
#[derive(Clone, Copy)]
enum Combine {
    Inter,
    Union,
    Diff,
}

impl Combine {
    fn of(self, view: &View, keys: &[Bytes]) -> Result<BTreeSet<Bytes>, Failure> {
        let all: Result<Vec<_>, Failure> = keys.iter().map(|key| view.members(key)).collect();
        let combined = all?.into_iter().reduce(|one, other| match self {
            Combine::Inter => &one & &other,
            Combine::Union => &one | &other,
            Combine::Diff => &one - &other,
        });
        Ok(combined.unwrap_or_default())
    }

    fn answered(self, view: &View, arguments: &[Bytes]) -> Answer {
        Ok(Reply::Set(self.of(view, &arguments[1..])?.into_iter().map(Reply::Bulk).collect()))
    }

    fn stored(self, view: &mut View, arguments: &[Bytes]) -> Answer {
        let members = self.of(view, &arguments[2..])?;
        let count = members.len();
        if count > 0 || view.exists(&arguments[1]) {
            view.set(&arguments[1], Content::Set(members), Expiry::Never);
        }
        Ok(Reply::count(count))
    }
}

/// `SINTER key ...`
pub(super) fn sinter(view: &mut View, arguments: &[Bytes]) -> Answer {
    Combine::Inter.answered(view, arguments)
}

/// `SUNION key ...`
pub(super) fn sunion(view: &mut View, arguments: &[Bytes]) -> Answer {
    Combine::Union.answered(view, arguments)
}

/// `SDIFF key ...`
pub(super) fn sdiff(view: &mut View, arguments: &[Bytes]) -> Answer {
    Combine::Diff.answered(view, arguments)
}

/// `SINTERSTORE destination key ...`
pub(super) fn sinterstore(view: &mut View, arguments: &[Bytes]) -> Answer {
    Combine::Inter.stored(view, arguments)
}

/// `SUNIONSTORE destination key ...`
pub(super) fn sunionstore(view: &mut View, arguments: &[Bytes]) -> Answer {
    Combine::Union.stored(view, arguments)
}

/// `SDIFFSTORE destination key ...`
pub(super) fn sdiffstore(view: &mut View, arguments: &[Bytes]) -> Answer {
    Combine::Diff.stored(view, arguments)
}

/// `SINTERCARD count key ... [LIMIT limit]`
pub(super) fn sintercard(view: &mut View, arguments: &[Bytes]) -> Answer {
    let count =
        whole(&arguments[1]).ok().and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0);
    let count = count.ok_or(Failure::known("ERR numkeys should be greater than 0"))?;
    if count > arguments.len() - 2 {
        return Err(Failure::known("ERR Number of keys can't be greater than number of args"));
    }
    let (keys, options) = arguments[2..].split_at(count);
    let limit = match options {
        [] => 0,
        [option, limit] if is(option, "limit") => {
            let limit = whole(limit).ok().and_then(|limit| usize::try_from(limit).ok());
            limit.ok_or(Failure::known("ERR LIMIT can't be negative"))?
        }
        _ => return Err(Failure::SYNTAX),
    };
    let count = Combine::Inter.of(view, keys)?.len();
    Ok(Reply::count(if limit == 0 { count } else { count.min(limit) }))
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`: returns all members at once.
pub(super) fn sscan(view: &mut View, arguments: &[Bytes]) -> Answer {
    let members = view.members(&arguments[1])?;
    scanned(arguments, members.into_iter().map(|member| (member, ())), |()| None)
}
