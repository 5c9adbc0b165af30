//! Delivers records to a member of a native group: asks for an offer, reads its records, and claims them.

use std::ops::Range;

use bytes::Bytes;

use super::read::read_within;
use super::{Page, PageLimits, Streams, mismatch};
use crate::batch::Record;
use crate::{
    Answer, Change, ChangeResult, Cleanup, Contract, Delivery, Fetch, FetchPart, NewRecord, Offer, Partition,
    Purpose, Query, Refusal, encoded_bytes, limits::COMMAND_BYTES_MAX,
};

/// Most offers of one poll that end without a delivery: lost to another member, skipped, or dead letters.
const OFFERS_MAX: usize = 64;
/// Longest time for such offers after a poll's wait, in milliseconds. A dead letter across shards takes three log
/// commits, and a poll that passed its deadline would be repeated without making dead letters.
const OFFERS_MS_MAX: u64 = 1_000;
/// Longest wait while a partition is leased or paused, in milliseconds. The end of a lease wakes no fetch.
const BUSY_WAIT_MS: u64 = 100;
/// Longest wait otherwise, in milliseconds. New partitions and reset offsets wake no fetch either.
const IDLE_WAIT_MS: u64 = 2_000;
/// Largest encoded dead letter, in bytes. The rest of its command has the names of the group and the stream.
const DEAD_LETTER_BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * 1024;

/// A member's request for records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Poll {
    /// The group, which the first claim creates.
    pub group: String,
    /// The stream to read.
    pub stream: String,
    /// A name that no other running member of the group has.
    pub member: String,
    /// Time after which other members can get the records, in milliseconds.
    pub lease_ms: u64,
    /// Limits of the page.
    pub wanted: PageLimits,
    /// Whether the member missed the response to its previous poll. That poll may have used a record's last attempt, so
    /// this poll makes no dead letter.
    pub is_repeated: bool,
}

/// The result of a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PollResult {
    /// The stream's rule for commits.
    pub delivery: Delivery,
    /// `None` if no records were available.
    pub claim: Option<Claim>,
    /// Whether the poll ended without records at a limit on its offers, so that the next poll may find some.
    pub more: bool,
    /// Number of offsets that the poll passed because retention or a trim had removed them before their commit.
    pub skipped: u64,
}

/// Records of one partition that a member has claimed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The partition.
    pub partition: u32,
    /// Fencing token for the commit.
    pub token: u64,
    /// Number of this delivery of the records, from 1.
    pub attempt: u32,
    /// The group's committed offset before the claim.
    pub committed: u64,
    /// At least one record. The member commits `page.next` after the last.
    pub page: Page,
}

/// Claims the next records of one partition. It may return without records before its wait is over.
pub async fn poll<S: Streams>(streams: &S, poll: &Poll) -> Result<PollResult, S::Error> {
    let until_ms = streams.now_ms().saturating_add(poll.wanted.wait_ms);
    let query =
        Query::Offer { group: poll.group.clone(), stream: poll.stream.clone(), member: poll.member.clone() };
    let (mut offers, mut skipped) = (0, 0);
    loop {
        let Answer::Offer { contract, offer, idle } = streams.query(query.clone()).await? else {
            return Err(mismatch());
        };
        let left_ms = until_ms.saturating_sub(streams.now_ms());
        if let Some(offer) = offer {
            let claim = claim(streams, poll, &contract, offer, &mut skipped).await?;
            offers += 1;
            let is_late = streams.now_ms().saturating_sub(until_ms) >= OFFERS_MS_MAX;
            if claim.is_some() || offers == OFFERS_MAX || is_late {
                return Ok(PollResult { delivery: contract.delivery, more: claim.is_none(), claim, skipped });
            }
        } else if left_ms == 0 {
            return Ok(PollResult { delivery: contract.delivery, claim: None, more: false, skipped });
        } else {
            let wait_ms = if idle.len() < contract.partitions as usize { BUSY_WAIT_MS } else { IDLE_WAIT_MS };
            // The next offer reports any refusal.
            streams.fetch(wait_for(&poll.stream, idle, wait_ms.min(left_ms))).await?;
        }
    }
}

fn wait_for(stream: &str, idle: Vec<(u32, u64)>, wait_ms: u64) -> Fetch {
    let part =
        |(partition, offset)| FetchPart { at: Partition::new(stream, partition), offset, max_bytes: 1 };
    Fetch {
        parts: idle.into_iter().map(part).collect(),
        min_bytes: 1,
        wait_ms,
        max_bytes: 1,
        committed: true,
    }
}

async fn claim<S: Streams>(
    streams: &S,
    poll: &Poll,
    contract: &Contract,
    offer: Offer,
    skipped: &mut u64,
) -> Result<Option<Claim>, S::Error> {
    let Offer { partition, token, committed, from, until, attempts } = offer;
    let at = Partition::new(&poll.stream, partition);
    // A retry or a last attempt delivers a single record, so that a poison record does not turn its neighbours into
    // dead letters.
    let is_single = contract.attempts_max.is_some_and(|max| attempts > 0 || max == 1);
    let records = if is_single { 1 } else { poll.wanted.records };
    let wanted = PageLimits { records, wait_ms: 0, ..poll.wanted };
    let Some(page) = read_offered(streams, &at, from..until, wanted).await? else { return Ok(None) };
    let mut is_dead = !poll.is_repeated && contract.attempts_max.is_some_and(|max| attempts >= max);
    if is_dead && page.next < until {
        // A whole batch may have used up its attempts before the stream had a limit. These attempts do not show which
        // record fails, so only a single offered record becomes a dead letter.
        let Some(rest) = read_offered(streams, &at, page.next..until, wanted).await? else { return Ok(None) };
        is_dead = rest.records.is_empty() && rest.next >= until;
    }
    let dead = page.records.first().filter(|_| is_dead);
    let purpose = match dead.and_then(|record| dead_letter(record.clone(), poll, contract, &offer)) {
        Some(letter) => Purpose::DeadLetter(Box::new(letter)),
        None if page.records.is_empty() => Purpose::Skip,
        None => Purpose::Deliver { member: poll.member.clone(), lease_ms: poll.lease_ms },
    };
    let delivers = matches!(purpose, Purpose::Deliver { .. });
    let change = Change::Claim { group: poll.group.clone(), at, token, until: page.next, purpose };
    match streams.command(change.into()).await? {
        Ok(ChangeResult::Claimed { token }) => {
            *skipped += from.saturating_sub(committed);
            Ok(delivers.then_some(Claim {
                partition,
                token,
                attempt: attempts.saturating_add(1),
                committed,
                page,
            }))
        }
        Ok(_) => Err(mismatch()),
        Err(Refusal::Taken) => Ok(None),
        Err(refusal) => Err(refusal.into()),
    }
}

/// Reads offered records. Returns `None` if retention has overtaken the offer.
async fn read_offered<S: Streams>(
    streams: &S,
    at: &Partition,
    offsets: Range<u64>,
    wanted: PageLimits,
) -> Result<Option<Page>, S::Error> {
    match read_within(streams, at, offsets, wanted).await? {
        Err(Refusal::OutOfRange { .. }) => Ok(None),
        page => Ok(Some(page?)),
    }
}

/// The record with headers that name its origin. A record that a producer compressed may not fit into a command. Its
/// dead letter then only refers to it, and a header names the omitted parts. `None` if the commit would remove such a
/// record, which therefore needs further deliveries.
fn dead_letter(record: Record, poll: &Poll, contract: &Contract, offer: &Offer) -> Option<NewRecord> {
    let Record { offset, timestamp_ms, key, value, headers } = record;
    let origin = [
        ("quorate-stream", poll.stream.clone()),
        ("quorate-partition", offer.partition.to_string()),
        ("quorate-offset", offset.to_string()),
        ("quorate-group", poll.group.clone()),
        ("quorate-attempts", offer.attempts.to_string()),
    ];
    let origin = origin.map(|(name, value)| (Bytes::from(name), Some(Bytes::from(value))));
    let letter = |key, value, mut headers: Vec<_>, omitted: Option<&'static str>| {
        headers.extend(origin.clone());
        headers.extend(omitted.map(|parts| (Bytes::from("quorate-omitted"), Some(Bytes::from(parts)))));
        let timestamp_ms = timestamp_ms.try_into().ok();
        let letter = NewRecord { key, value, headers, timestamp_ms, ..NewRecord::default() };
        (encoded_bytes(&letter) <= DEAD_LETTER_BYTES_MAX).then_some(letter)
    };
    let whole = letter(key.clone(), value, headers.clone(), None);
    if whole.is_some() || contract.cleanup.contains(&Cleanup::Consumed) {
        return whole;
    }
    // The value is empty, since a record without a value would be a tombstone.
    letter(key, Some(Bytes::new()), headers, Some("value"))
        .or_else(|| letter(None, Some(Bytes::new()), Vec::new(), Some("key,value,headers")))
}
