//! Parsing of arguments that several commands share.

use bytes::Bytes;

use super::{
    Failure,
    number::{fraction, whole},
    view::{Expiry, View},
};

/// Unit and reference point of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Time {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl Time {
    /// `EX`, `PX`, `EXAT` or `PXAT`.
    pub(super) fn of_option(word: &[u8]) -> Option<Time> {
        match word.to_ascii_uppercase().as_slice() {
            b"EX" => Some(Time::Seconds),
            b"PX" => Some(Time::Millis),
            b"EXAT" => Some(Time::UnixSeconds),
            b"PXAT" => Some(Time::UnixMillis),
            _ => None,
        }
    }

    /// Whether the time counts from the Unix epoch.
    pub(super) fn is_absolute(self) -> bool {
        matches!(self, Time::UnixSeconds | Time::UnixMillis)
    }

    /// Milliseconds from now until a time; 0 or less if it has passed.
    pub(super) fn left_ms(self, view: &View<'_>, text: &[u8], command: &str) -> Result<i64, Failure> {
        let given = whole(text)?;
        let invalid = || Failure::new(format!("ERR invalid expire time in '{command}' command"));
        let seconds = matches!(self, Time::Seconds | Time::UnixSeconds);
        let given = if seconds { given.checked_mul(1_000).ok_or_else(invalid)? } else { given };
        let now_ms = view.now_ms() as i64;
        if matches!(self, Time::Seconds | Time::Millis) {
            given.checked_add(now_ms).ok_or_else(invalid)?;
            return Ok(given);
        }
        Ok(given.saturating_sub(now_ms))
    }

    /// Like [`Time::left_ms`], but a relative time of 0 or less is an error.
    pub(super) fn expiry(self, view: &View<'_>, text: &[u8], command: &str) -> Result<Expiry, Failure> {
        let left_ms = self.left_ms(view, text, command)?;
        if whole(text)? <= 0 {
            return Err(Failure::new(format!("ERR invalid expire time in '{command}' command")));
        }
        Ok(lives_for(left_ms))
    }
}

/// An expiry after this number of milliseconds.
pub(super) fn lives_for(left_ms: i64) -> Expiry {
    Expiry::In(u64::try_from(left_ms).unwrap_or(0))
}

/// Whether an argument is this word, in upper or lower case.
pub(super) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// The part of a list of this length between two indexes, clamped to the list. Negative indexes count from the end.
/// `None` if the part is empty.
pub(super) fn span(start: i64, end: i64, length: usize) -> Option<std::ops::Range<usize>> {
    let length = length as i64;
    let from_start = |index: i64| if index < 0 { (index.saturating_add(length)).max(0) } else { index };
    let (start, end) = (from_start(start), if end < -length { return None } else { from_start(end) });
    let end = end.min(length - 1);
    (start <= end).then(|| start as usize..end as usize + 1)
}

/// Splits arguments into pairs. An odd number is reported as a wrong number of arguments for the command.
pub(super) fn pairs<'a>(
    arguments: &'a [Bytes],
    command: &str,
) -> Result<impl Iterator<Item = (&'a Bytes, &'a Bytes)>, Failure> {
    if arguments.is_empty() || !arguments.len().is_multiple_of(2) {
        return Err(Failure::wrong_count(command));
    }
    Ok(arguments.as_chunks::<2>().0.iter().map(|pair| (&pair[0], &pair[1])))
}

/// Keys that follow their number, and the remaining arguments. Errors have the messages of commands on sorted sets.
pub(super) fn counted_keys<'a>(
    arguments: &'a [Bytes],
    command: &str,
) -> Result<(&'a [Bytes], &'a [Bytes]), Failure> {
    let count = usize::try_from(whole(&arguments[0])?).unwrap_or(0);
    if count == 0 {
        return Err(Failure::new(format!("ERR at least 1 input key is needed for '{command}' command")));
    }
    if count > arguments.len() - 1 {
        return Err(Failure::SYNTAX);
    }
    Ok(arguments[1..].split_at(count))
}

/// Parses an integer above 0.
pub(super) fn positive(text: &[u8]) -> Option<usize> {
    whole(text).ok().and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0)
}

/// Parses `count key ... END [COUNT count]`: the keys, whether the end is the second of `ends`, and the count.
pub(super) fn multi_pop<'a>(
    arguments: &'a [Bytes],
    ends: [&str; 2],
) -> Result<(&'a [Bytes], bool, u64), Failure> {
    let keys = positive(&arguments[0]).ok_or(Failure::known("ERR numkeys should be greater than 0"))?;
    let Some((keys, [end, options @ ..])) = arguments[1..].split_at_checked(keys) else {
        return Err(Failure::SYNTAX);
    };
    let end = ends.iter().position(|word| is(end, word)).ok_or(Failure::SYNTAX)?;
    let (count, rest) = match options {
        [option, count, rest @ ..] if is(option, "count") => {
            (positive(count).ok_or(Failure::known("ERR count should be greater than 0"))?, rest)
        }
        _ => (1, options),
    };
    if rest.is_empty() { Ok((keys, end == 1, count as u64)) } else { Err(Failure::SYNTAX) }
}

/// Parses `[LIMIT limit]` of the commands that count an intersection. The limit 0 means no limit.
pub(super) fn count_limit(options: &[Bytes]) -> Result<u64, Failure> {
    match options {
        [] => Ok(u64::MAX),
        [option, limit] if is(option, "limit") => match whole(limit) {
            Ok(0) => Ok(u64::MAX),
            Ok(limit @ 1..) => Ok(limit as u64),
            _ => Err(Failure::known("ERR LIMIT can't be negative")),
        },
        _ => Err(Failure::SYNTAX),
    }
}

/// Parses the timeout of a blocking command, in seconds; `None` waits forever.
pub(super) fn timeout_ms(view: &View<'_>, text: &[u8]) -> Result<Option<u64>, Failure> {
    let seconds = fraction(text).ok_or(Failure::known("ERR timeout is not a float or out of range"))?;
    let timeout_ms = (seconds * 1_000.0).ceil();
    if timeout_ms < 0.0 {
        return Err(Failure::known("ERR timeout is negative"));
    }
    if timeout_ms + view.now_ms() as f64 >= i64::MAX as f64 {
        return Err(Failure::known("ERR timeout is out of range"));
    }
    Ok((timeout_ms > 0.0).then_some(timeout_ms as u64))
}
