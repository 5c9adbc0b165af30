//! The keys of runs and of their indexes. They are stored, so their layout never changes.
//!
//! The first braces of a key are its tag, so no text of a user precedes a run's digest, apart from a function's name.

use keyspace::{KeyRange, prefix_range};
use types::{Problem, limits::RUN_KEY_PREFIX};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::limits::{SEPARATOR, invalid};
use crate::{RunName, State};

/// Length of a digest: a tag of four digits in braces, and 32 digits.
const DIGEST_BYTES: usize = 38;

/// The kinds of a run's keys, with the letters that follow its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Part {
    /// The number of ended children at which the run is woken. It exists only during a gather.
    Alarm = b'a',
    /// A counter of the bytes of the children's results.
    ChildBytes = b'b',
    /// A counter of the ended children.
    Ended = b'e',
    /// A counter of the failed and cancelled children.
    Failed = b'f',
    /// A signal, by its name.
    Signal = b'g',
    Header = b'h',
    /// An input that is too long for the header.
    Input = b'i',
    /// A result that is too long for the header.
    Output = b'o',
    /// A child that is not completed, by the name of its step. The value says whether it has failed.
    Open = b'p',
    /// A step, by its name.
    Step = b's',
}

/// The place of a run.
#[derive(Clone, Debug)]
pub(crate) struct RunKeys {
    pub digest: String,
    /// The name that the header must have, since a client can choose IDs with equal digests. An index has no names.
    pub name: Option<RunName>,
}

impl RunKeys {
    pub fn of(function: &str, id: &str) -> RunKeys {
        let name = RunName { function: function.to_owned(), id: id.to_owned() };
        RunKeys { digest: digest_of(function, id), name: Some(name) }
    }

    /// The runs of some keys of an index.
    pub fn of_index(items: &[keyspace::Item]) -> Vec<(RunKeys, ())> {
        let digests = items.iter().filter_map(|item| digest_in(&item.key));
        digests.map(|digest| (RunKeys { digest, name: None }, ())).collect()
    }

    pub fn all(&self) -> KeyRange {
        prefix_range(&key(b'r', &[self.digest.as_bytes()]))
    }

    pub fn part(&self, part: Part) -> Vec<u8> {
        self.named(part, "")
    }

    pub fn named(&self, part: Part, name: &str) -> Vec<u8> {
        key(b'r', &[self.digest.as_bytes(), &[part as u8], name.as_bytes()])
    }
}

fn key(letter: u8, parts: &[&[u8]]) -> Vec<u8> {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let mut key = Vec::with_capacity(RUN_KEY_PREFIX.len() + 1 + bytes);
    key.extend_from_slice(&RUN_KEY_PREFIX);
    key.push(letter);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}

/// The tag, with its braces, of the keys of a run and of all its descendants.
pub fn tag_of(id: &str) -> String {
    let root = id.split(SEPARATOR).next().unwrap_or(id);
    format!("{{{:04x}}}", xxh3_64(root.as_bytes()) >> 48)
}

/// The text by which keys name a run. Its length is fixed, so the keys of 10,000 children fit into one read.
pub fn digest_of(function: &str, id: &str) -> String {
    format!("{}{}", tag_of(id), hash_of(&[function, id]))
}

/// The digest in a key of an index.
pub fn digest_in(key: &[u8]) -> Option<String> {
    String::from_utf8(key.get(key.len().checked_sub(DIGEST_BYTES)?..)?.to_vec()).ok()
}

/// Whether a key is that of a step.
pub(crate) fn is_of_step(key: &[u8]) -> bool {
    let rest = key.strip_prefix(&RUN_KEY_PREFIX[..]).and_then(|rest| rest.strip_prefix(b"r"));
    rest.and_then(|rest| rest.get(DIGEST_BYTES)) == Some(&(Part::Step as u8))
}

/// A hash of some texts, in 32 digits.
pub(crate) fn hash_of(texts: &[&str]) -> String {
    format!("{:032x}", xxh3_128(texts.join("\0").as_bytes()))
}

/// A list runs backwards, and so begins with the running runs. The states of ended runs are neighbours.
fn letter_of(state: State) -> u8 {
    match state {
        State::Completed => b'a',
        State::Cancelled => b'b',
        State::Failed => b'c',
        State::Waiting => b'd',
        State::Queued => b'e',
        State::Running => b'f',
    }
}

/// The beginning of the index of a function's runs, or of those in one state.
pub(crate) fn by_state(function: &str, state: Option<State>) -> Vec<u8> {
    key(b's', &[function.as_bytes(), b"\0", state.map(letter_of).as_slice()])
}

/// The indexes by state of all functions, or of those after a name.
pub(crate) fn of_functions(after: Option<&str>) -> KeyRange {
    let all = prefix_range(&key(b's', &[]));
    after.map_or(all.clone(), |name| KeyRange { start: key(b's', &[name.as_bytes(), b"\x01"]), ..all })
}

/// The function in a key of the index by state.
pub(crate) fn function_in(key: &[u8]) -> String {
    let name = key.iter().skip(RUN_KEY_PREFIX.len() + 1).take_while(|byte| **byte != 0);
    name.map(|byte| char::from(*byte)).collect()
}

/// The beginning of the index of a function's runs with one key.
pub(crate) fn by_key(function: &str, run_key: &str) -> Vec<u8> {
    key(b'k', &[function.as_bytes(), b"\0", hash_of(&[run_key]).as_bytes()])
}

/// A key of the index with this beginning.
pub(crate) fn in_index(mut prefix: Vec<u8>, time_ms: u64, digest: &str) -> Vec<u8> {
    prefix.extend_from_slice(format!("{time_ms:016x}{digest}").as_bytes());
    prefix
}

/// The index of the runs in a state whose time there is below a bound.
pub(crate) fn in_state_before(function: &str, state: State, time_ms: u64) -> KeyRange {
    let start = by_state(function, Some(state));
    KeyRange { end: Some(in_index(start.clone(), time_ms, "")), start }
}

/// The range in which the end of a function's run puts a key with the run's [digest](digest_in).
pub fn ended_range(function: &str) -> KeyRange {
    let [start, end] = [State::Completed, State::Waiting].map(|state| by_state(function, Some(state)));
    KeyRange { start, end: Some(end) }
}

/// A bound within an index, as a text for clients.
pub(crate) fn cursor_of(bound: &[u8]) -> String {
    bound.iter().skip(RUN_KEY_PREFIX.len()).fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

/// The part of an index below a cursor. No cursor leads out of the index.
pub(crate) fn below_cursor(index: KeyRange, cursor: &str) -> Result<KeyRange, Problem> {
    let mut end = RUN_KEY_PREFIX.to_vec();
    for at in (0..cursor.len()).step_by(2) {
        let byte = cursor.get(at..at + 2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        end.push(byte.ok_or_else(foreign_cursor)?);
    }
    if end < index.start || index.end.as_ref().is_some_and(|last| end > *last) {
        return Err(foreign_cursor());
    }
    Ok(KeyRange { start: index.start, end: Some(end) })
}

fn foreign_cursor() -> Problem {
    invalid(
        "`after` does not belong to this list",
        "send the `next` of the previous page, with the same filter",
    )
}
