//! Commands that move pending entries to another consumer.

use bytes::Bytes;

use super::{
    clamped,
    group::{Consumer, Group, PendingEntry, consumer_name},
    id::EntryId,
    stream::{Stream, entry_reply},
};
use crate::{Answer, Failure, Reply, View, arguments::is, request::number};

/// `COUNT` of `XAUTOCLAIM`: the default, and the largest that Redis accepts.
const DEFAULT_COUNT: u64 = 100;
const COUNT_MAX: u64 = i64::MAX as u64 / 16;

/// Pending entries that `XAUTOCLAIM` examines for each entry that it may claim.
const EXAMINED_PER_CLAIM: u64 = 10;

/// The options of one command, and its results so far.
#[derive(Default)]
struct Claim {
    consumer_name: Bytes,
    /// The consumer is created only once it receives an entry.
    consumer: Option<Consumer>,
    min_idle_ms: u64,
    delivered_ms: Option<u64>,
    deliveries: Option<i64>,
    is_forced: bool,
    is_just_id: bool,
    claimed: Vec<Reply>,
    /// IDs that were pending, although their entries are deleted.
    deleted: Vec<Reply>,
}

impl Claim {
    fn new(arguments: &[Bytes], command: &str) -> Result<Claim, Failure> {
        let min_idle_ms = clamped(&arguments[4]).map_err(|_| invalid("min-idle-time", command))?;
        Ok(Claim { consumer_name: consumer_name(&arguments[3])?.clone(), min_idle_ms, ..Claim::default() })
    }

    /// Parses the options of `XCLAIM`, and returns the ID of `LASTID`.
    fn parse_options(&mut self, options: &[Bytes], now_ms: u64) -> Result<EntryId, Failure> {
        let natural = |text: &[u8], what| {
            number(text).map(|n| u64::try_from(n).ok()).ok_or_else(|| invalid(what, "XCLAIM"))
        };
        let (mut words, mut last_id) = (options.iter(), EntryId::ZERO);
        while let Some(name) = words.next() {
            let unknown = || {
                Failure::new(format!("ERR Unrecognized XCLAIM option '{}'", String::from_utf8_lossy(name)))
            };
            let mut value = || words.next().ok_or_else(unknown);
            match name.to_ascii_lowercase().as_slice() {
                b"force" => self.is_forced = true,
                b"justid" => self.is_just_id = true,
                b"idle" => {
                    self.delivered_ms =
                        natural(value()?, "IDLE option")?.and_then(|ms| now_ms.checked_sub(ms))
                }
                b"time" => self.delivered_ms = natural(value()?, "TIME option")?.filter(|ms| *ms <= now_ms),
                b"retrycount" => {
                    self.deliveries = natural(value()?, "RETRYCOUNT option")?.map(|count| count as i64)
                }
                b"lastid" => last_id = EntryId::parse(value()?)?,
                _ => return Err(unknown()),
            }
        }
        Ok(last_id)
    }

    /// Claims one entry, if the options permit it.
    fn examine(
        &mut self,
        view: &mut View<'_>,
        stream: &Stream,
        group: &Group,
        id: EntryId,
    ) -> Result<(), Failure> {
        let Some(entry) = id.find_in(view, stream.entries())? else {
            self.deleted.extend(group.acknowledge(view, id)?.then(|| id.into()));
            return Ok(());
        };
        let mut pending = match group.pending_entry(view, id)? {
            Some(pending) if pending.idle_ms(view) >= self.min_idle_ms => pending,
            None if self.is_forced => PendingEntry::new(id, &self.consumer_name, view.now_ms()),
            _ => return Ok(()),
        };
        pending.delivered_ms = self.delivered_ms.unwrap_or(view.now_ms());
        pending.deliveries =
            self.deliveries.unwrap_or(pending.deliveries.saturating_add(i64::from(!self.is_just_id)));
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            none => none.insert(group.touch_consumer(view, &self.consumer_name)?),
        };
        group.assign(view, consumer, pending)?;
        self.claimed.push(if self.is_just_id { id.into() } else { entry_reply(view, entry)? });
        Ok(())
    }

    fn changes(&self) -> u64 {
        (self.claimed.len() + self.deleted.len()) as u64
    }
}

fn invalid(what: &str, command: &str) -> Failure {
    Failure::new(format!("ERR Invalid {what} argument for {command}"))
}

/// `XCLAIM key group consumer min-idle-time id... [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
pub(crate) fn xclaim(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (stream, mut group) = Group::require(view, &arguments[1], &arguments[2])?;
    let mut claim = Claim::new(arguments, "XCLAIM")?;
    let ids: Vec<EntryId> = arguments[5..].iter().map_while(|text| EntryId::parse(text).ok()).collect();
    let last_id = claim.parse_options(&arguments[5 + ids.len()..], view.now_ms())?;
    let advances = last_id > group.last_delivered_id;
    if advances {
        group.last_delivered_id = last_id;
        group.save(view, &stream)?;
    }
    for id in ids {
        claim.examine(view, &stream, &group, id)?;
    }
    if advances || claim.changes() > 0 {
        stream.save(view, &arguments[1])?;
    }
    Ok(Reply::Array(claim.claimed))
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`
pub(crate) fn xautoclaim(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let mut claim = Claim::new(arguments, "XAUTOCLAIM")?;
    let start = EntryId::parse_start(&arguments[5])?;
    let (mut count, mut words) = (DEFAULT_COUNT, arguments[6..].iter());
    while let Some(name) = words.next() {
        if is(name, "justid") {
            claim.is_just_id = true;
            continue;
        }
        let value = words.next().filter(|_| is(name, "count")).ok_or(Failure::SYNTAX)?;
        let value = clamped(value).ok().filter(|count| (1..=COUNT_MAX).contains(count));
        count = value.ok_or(Failure::known("ERR COUNT must be > 0"))?;
    }
    let (stream, group) = Group::require(view, &arguments[1], &arguments[2])?;
    let (first, end) = (start.rank_in(view, group.pending)?, group.pending.len(view)?);
    let mut next = EntryId::ZERO;
    for rank in first..end {
        let id = EntryId::of(&group.pending.get(view, rank - claim.deleted.len() as u64)?)?;
        if claim.changes() == count || rank - first == count * EXAMINED_PER_CLAIM {
            next = id;
            break;
        }
        claim.examine(view, &stream, &group, id)?;
    }
    if claim.changes() > 0 {
        stream.save(view, &arguments[1])?;
    }
    Ok(Reply::Array(vec![next.into(), Reply::Array(claim.claimed), Reply::Array(claim.deleted)]))
}
