//! Reads a value as the commands that create it. Equal values give equal commands, whichever server has them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cli_support::failure::Failure;
use redis::{Reply, shortest};
use types::limits::{REDIS_STRING_BYTES_MAX, REDIS_VALUE_BYTES_MAX};

use super::{
    field_deadlines::{self, FieldDeadlines},
    server::{Server, Words, all_words, error, items, parsed, tuple, word, words},
    streams,
};
use crate::copies::hash_of;

/// Elements of a first page. The first pages of many keys are read together.
const FIRST_PAGE: usize = 32;
/// Most elements of a later page, and their divisor after a refusal.
const PAGE_MAX: usize = 1_000;
const PAGE_DIVISOR: usize = 8;
/// Size at which a command takes no further element, with an overhead for each argument.
const COMMAND_BYTES: usize = 256 * 1024;
const ARGUMENT_BYTES: usize = 64;

/// The reason why a key has no commands.
pub(super) enum ReadError {
    /// The server refused a read, usually since a client has just replaced the key.
    Refused(String),
    /// Quorate cannot store the value.
    Unsupported(String),
    Failed(Failure),
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> ReadError {
        ReadError::Failed(failure)
    }
}

/// The beginning of a key at one server.
pub(super) struct KeyStart {
    key: Bytes,
    kind: String,
    /// The expiry in milliseconds since the Unix epoch.
    pub(super) ends_ms: Option<i64>,
    first_page: Reply,
    /// The question for the deadlines of a hash with only one page, and its reply.
    deadlines: Option<(Words, Reply)>,
}

/// Reads the beginnings of keys. `is_recent`: the server has the commands of Redis 7.
pub(super) async fn start(
    server: &mut Server,
    keys: &[Bytes],
    is_recent: bool,
) -> Result<Vec<KeyStart>, Failure> {
    let (expiry, base_ms) = if is_recent { ("PEXPIRETIME", 0) } else { ("PTTL", server.now_ms().await?) };
    let asked = keys.iter().flat_map(|key| [words!["TYPE", key], words![expiry, key]]).collect();
    let mut starts = Vec::new();
    for (key, replies) in keys.iter().zip(server.ask_all(asked).await?.as_chunks::<2>().0) {
        let time_ms: i64 = parsed(&replies[1])?;
        let kind = if time_ms == -2 { "none".to_owned() } else { parsed(&replies[0])? };
        let ends_ms = (time_ms >= 0).then(|| time_ms.saturating_add(base_ms));
        starts.push(KeyStart { key: key.clone(), kind, ends_ms, first_page: Reply::Null, deadlines: None });
    }
    let pages = server.pipeline(starts.iter().map(|start| start.page(0, FIRST_PAGE)).collect()).await?;
    starts.iter_mut().zip(pages).for_each(|(start, page)| start.first_page = page);
    let mut hashes =
        Vec::from_iter(starts.iter_mut().filter_map(|start| Some((start.question_of_page()?, start))));
    if let Some((_, first)) = hashes.first()
        && server.field_deadlines(&first.key).await? == FieldDeadlines::Told
    {
        let replies = server.pipeline(hashes.iter().map(|(question, _)| question.clone()).collect()).await?;
        hashes
            .drain(..)
            .zip(replies)
            .for_each(|((question, start), reply)| start.deadlines = Some((question, reply)));
    }
    Ok(starts)
}

impl KeyStart {
    pub(super) fn exists(&self) -> bool {
        self.kind != "none"
    }

    pub(super) fn is_stream(&self) -> bool {
        self.kind == "stream"
    }

    /// The question for the deadlines of a hash whose first page has all fields.
    fn question_of_page(&self) -> Option<Words> {
        let Reply::Array(page) = &self.first_page else { return None };
        let [Reply::Bulk(cursor), Reply::Array(pairs)] = &page[..] else { return None };
        let fields = BTreeSet::from_iter(pairs.iter().step_by(2).filter_map(|field| word(field).ok()));
        let is_whole = self.kind == "hash" && cursor == "0" && !fields.is_empty();
        is_whole.then(|| field_deadlines::question(&self.key, fields))
    }

    /// Whether a stream remembers the IDs of idempotent producers.
    pub(super) fn has_producers(&self) -> bool {
        self.is_stream() && streams::field(&self.first_page, "iids-tracked").is_ok_and(|count| count != "0")
    }

    /// The command that reads elements from an index or a cursor on.
    fn page(&self, from: u64, count: usize) -> Words {
        let (key, last) = (&self.key, from.saturating_add(count as u64 - 1).to_string());
        let (from, count) = (from.to_string(), count.to_string());
        match self.kind.as_str() {
            "string" => string_piece(key, 0),
            "hash" => words!["HSCAN", key, from, "COUNT", count],
            "set" => words!["SSCAN", key, from, "COUNT", count],
            "list" => words!["LRANGE", key, from, last],
            "zset" => words!["ZRANGE", key, from, last, "WITHSCORES"],
            "stream" => words!["XINFO", "STREAM", key],
            _ => words!["PING"],
        }
    }

    /// Reads the rest of the value. A missing key has no commands. `has_counters`: see [`streams::read`].
    pub(super) async fn finish(
        mut self,
        server: &mut Server,
        has_counters: bool,
    ) -> Result<Vec<Words>, ReadError> {
        let first_page = std::mem::replace(&mut self.first_page, Reply::Null);
        let (name, elements) = match self.kind.as_str() {
            "none" => return Ok(Vec::new()),
            "string" => return string(server, &self.key, word(&accepted(first_page)?)?).await,
            "stream" => return streams::read(server, &self.key, accepted(first_page)?, has_counters).await,
            "hash" => ("HSET", self.scanned(server, first_page, 2).await?),
            "set" => ("SADD", self.scanned(server, first_page, 1).await?),
            "list" => ("RPUSH", self.ranged(server, first_page, 1).await?),
            "zset" => ("ZADD", by_member(self.ranged(server, first_page, 2).await?)),
            other => return Err(ReadError::Unsupported(format!("the type {other} is not supported"))),
        };
        let (mut commands, mut bytes) = (Vec::<Words>::new(), 0);
        for element in elements {
            let added: usize = element.iter().map(|word| word.len() + ARGUMENT_BYTES).sum();
            bytes += added;
            if let Some(command) = commands.last_mut().filter(|_| bytes <= COMMAND_BYTES) {
                command.extend(element);
            } else {
                commands.push([words![name, self.key], element].concat());
                bytes = added;
            }
        }
        if let Some((question, reply)) = self.deadlines {
            commands.extend(field_deadlines::commands(&question, reply)?);
        } else if self.kind == "hash" && server.field_deadlines(&self.key).await? == FieldDeadlines::Told {
            for index in 0..commands.len() {
                let question =
                    field_deadlines::question(&self.key, commands[index].iter().skip(2).step_by(2).cloned());
                commands
                    .extend(field_deadlines::commands(&question, server.attempt(question.clone()).await?)?);
            }
        }
        Ok(commands)
    }

    /// The elements of a hash or set in byte order, each with `width` words. A scan may repeat an element.
    async fn scanned(
        &self,
        server: &mut Server,
        first_page: Reply,
        width: usize,
    ) -> Result<Vec<Words>, ReadError> {
        let (mut elements, mut from, mut page) = (BTreeMap::new(), 0, accepted(first_page).ok());
        let mut pager = Pager::new();
        loop {
            let [cursor, found] = tuple(match page.take() {
                Some(page) => page,
                None => pager.read(server, |count| self.page(from, count)).await?.0,
            })?;
            elements.extend(
                all_words(found)?.chunks_exact(width).map(|words| (words[0].clone(), words.to_vec())),
            );
            from = parsed(&cursor)?;
            if from == 0 {
                return Ok(elements.into_values().collect());
            }
        }
    }

    /// The elements of a list or sorted set, each with `width` words.
    async fn ranged(
        &self,
        server: &mut Server,
        first_page: Reply,
        width: usize,
    ) -> Result<Vec<Words>, ReadError> {
        let (mut elements, mut page) = (Vec::new(), accepted(first_page).ok());
        let mut pager = Pager::new();
        loop {
            let (found, count) = match page.take() {
                Some(page) => (page, FIRST_PAGE),
                None => pager.read(server, |count| self.page(elements.len() as u64, count)).await?,
            };
            let found = items(found)?;
            for element in found.chunks_exact(width) {
                elements.push(match element {
                    // Servers print scores with different digits. The addition turns -0 into 0.
                    [member, score] => vec![shortest(parsed::<f64>(score)? + 0.0).into(), word(member)?],
                    _ => vec![word(&element[0])?],
                });
            }
            if found.len() < count * width {
                return Ok(elements);
            }
        }
    }
}

/// Orders pairs of a score and a member as a read of their copy will. Writers can make pages overlap.
fn by_member(mut pairs: Vec<Words>) -> Vec<Words> {
    pairs.sort_by(|one, other| one[1].cmp(&other[1]));
    pairs.dedup_by(|one, other| one[1] == other[1]);
    pairs
}

/// The command that reads as many bytes of a string as one command can write.
fn string_piece(key: &Bytes, from: usize) -> Words {
    words!["GETRANGE", key, from.to_string(), (from + REDIS_VALUE_BYTES_MAX - 1).to_string()]
}

async fn string(server: &mut Server, key: &Bytes, first: Bytes) -> Result<Vec<Words>, ReadError> {
    let mut length = first.len();
    if length == REDIS_VALUE_BYTES_MAX
        && parsed::<usize>(&accepted(server.attempt(words!["STRLEN", key]).await?)?)? > REDIS_STRING_BYTES_MAX
    {
        return Err(ReadError::Unsupported(format!(
            "the string has more than {REDIS_STRING_BYTES_MAX} bytes"
        )));
    }
    let mut commands = vec![vec!["SET".into(), key.clone(), first]];
    while length == commands.len() * REDIS_VALUE_BYTES_MAX {
        let piece = word(&accepted(server.attempt(string_piece(key, length)).await?)?)?;
        if piece.is_empty() {
            break;
        }
        let at = length.to_string().into();
        length += piece.len();
        commands.push(vec!["SETRANGE".into(), key.clone(), at, piece]);
    }
    Ok(commands)
}

/// Adapts the pages of one collection to the largest reply that its server sends.
pub(super) struct Pager {
    count: usize,
}

impl Pager {
    pub(super) fn new() -> Pager {
        Pager { count: PAGE_MAX }
    }

    /// Reads a page, and returns it with the number of requested elements.
    pub(super) async fn read(
        &mut self,
        server: &mut Server,
        page: impl Fn(usize) -> Words,
    ) -> Result<(Reply, usize), ReadError> {
        loop {
            let count = self.count;
            match server.attempt(page(count)).await? {
                Reply::Error(_) if count > 1 => self.count = count.div_ceil(PAGE_DIVISOR),
                reply => {
                    self.count = PAGE_MAX.min(count + count.div_ceil(PAGE_DIVISOR));
                    return Ok((accepted(reply)?, count));
                }
            }
        }
    }
}

pub(super) fn accepted(reply: Reply) -> Result<Reply, ReadError> {
    match error(&reply) {
        Some(text) => Err(ReadError::Refused(text.to_owned())),
        None => Ok(reply),
    }
}

/// Whether two values are equal, apart from the idle times of pending entries.
pub(super) fn are_equal(one: &[Words], other: &[Words]) -> bool {
    one.iter().map(lasting).eq(other.iter().map(lasting))
}

fn lasting(command: &Words) -> &[Bytes] {
    &command[..command.len() - usize::from(command[0] == "XCLAIM")]
}

/// The hashes of a value while it is written, since a run can end after any command. The last is that of the whole.
///
/// A part of a stream does not read back as its commands, so only the whole counts.
pub(super) fn hashes(commands: &[Words]) -> impl Iterator<Item = u64> {
    let is_stream = commands.first().is_some_and(|first| first[0] == "XGROUP");
    let all = commands.iter().scan(0, |hash, command| {
        *hash = hash_of(*hash, lasting(command));
        Some(*hash)
    });
    all.skip(if is_stream { commands.len() - 1 } else { 0 })
}
