//! Gives each key its last lost value, unless the key has changed since the recovery.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use cli_support::{
    client::Call,
    failure::{Exit, Failure},
};
use futures_util::{TryStreamExt, stream};
use offline::content_hash;
use quorate::{
    Condition, Read,
    txn::{self, Done},
};
use serde_json::Value;
use types::limits::LEASE_TTL_MS_MIN;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    AT_ONCE, Outcome, Target, in_batches, lists::KeyWrite, read_entry, receipts::Receipts, since, typed,
};
use crate::lost::lines::doubt_text;

/// Number of sheets of receipts in a keyspace. A sheet's value has room for the receipts of 20,000 keys.
const SHEETS: u64 = 256;

/// A key of the recovered cluster.
#[derive(Default)]
struct LiveKey {
    /// 0 if the key does not exist.
    revision: u64,
    /// The bytes, or the JSON of a typed value.
    content: Option<Bytes>,
}

/// A lost change, with its effect at this time.
struct Change<'a> {
    write: &'a KeyWrite,
    /// As in [`LiveKey`]. A value that has expired is a deletion.
    content: Option<Bytes>,
    ttl: Option<Duration>,
    /// Whether a client has deleted the key since the recovery.
    was_deleted: bool,
}

impl<'a> Change<'a> {
    fn of(write: &'a KeyWrite, deleted: &BTreeSet<Bytes>) -> Change<'a> {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let typed = write.decoded.as_ref().filter(|decoded| typed::is_typed(&decoded.kind));
        let content = typed.map(|decoded| typed::canonical(&decoded.value)).or_else(|| write.value.clone());
        let left_ms = write.expires_ms.map(|at_ms| at_ms.saturating_sub(now_ms));
        let ttl = left_ms.map(|left_ms| Duration::from_millis(left_ms.max(LEASE_TTL_MS_MIN)));
        Change {
            write,
            content: content.filter(|_| left_ms != Some(0)),
            ttl,
            was_deleted: deleted.contains(&write.key),
        }
    }

    /// The receipt has the change's order, and the hash of the content that it has left.
    fn receipt(&self) -> (String, Vec<u64>) {
        let [term, revision] = self.write.order();
        (
            format!("{:x}", xxh3_64(&self.write.key)),
            vec![term, revision, content_hash(self.content.as_deref())],
        )
    }

    /// The outcome, and whether the change needs a receipt.
    fn judge(&self, target: &Target<'_>, live: &LiveKey, receipts: &Receipts) -> (Outcome, bool) {
        let (write, live_hash) = (self.write, content_hash(live.content.as_deref()));
        let is_unchanged = match receipts.get(&self.receipt().0).map(Vec::as_slice) {
            Some(&[term, revision, _]) if [term, revision] >= write.order() => return (Outcome::Done, false),
            // The list of another disk had an earlier change.
            Some(&[_, _, hash]) => hash == live_hash,
            _ if write.finished_hash.is_some() => write.finished_hash == Some(format!("{live_hash:x}")),
            _ if live.content.is_none() => !write.existed && !self.was_deleted,
            _ => live.revision <= write.recovered_revision,
        };
        // The lost change of an unchanged key may be that of its expiry.
        let may_expire_otherwise = is_unchanged && live.content.is_some() && write.place.doubt.is_none();
        let kind = write.decoded.as_ref().map(|it| it.kind.as_str()).filter(|kind| typed::is_typed(kind));
        let outcome = if self.content.as_deref().is_some_and(redis::is_head) && is_unchanged {
            Outcome::manual("only Redis' RESTORE writes a key with pages; its payload is in dump_base64")
        } else if live.content == self.content && !may_expire_otherwise {
            Outcome::Done
        } else if !is_unchanged {
            Outcome::Changed
        } else if write.lease.is_some() {
            Outcome::manual("the key belongs to the holder of a lease or a lock")
        } else if self.content.is_some() && target.contract.values.as_deref() != kind.or(Some("register")) {
            Outcome::manual("the keyspace now has another kind of values")
        } else if let Some(outcome) = target.repeats.of_step(&write.key) {
            outcome
        } else {
            target.unless_doubtful(write.place.doubt.map(doubt_text).or(target.repeats.doubt_of_key()))
        };
        let needs_receipt = matches!(outcome, Outcome::Write | Outcome::Done);
        (outcome, needs_receipt)
    }
}

pub(super) async fn reapply(target: &Target<'_>, keys: &BTreeMap<Bytes, KeyWrite>) -> Result<(), Failure> {
    let deleted = since::deleted_keys(target, keys).await?;
    if deleted.is_none() && keys.values().any(KeyWrite::is_of_new_key) {
        target.report.add_blind_spot(format!(
            "no history of keyspace {} reaches back to the recovery, so a key that was created and deleted since counts \
             as unchanged",
            target.keyspace.name()
        ));
    }
    let (deleted, mut sheets) = (&deleted.unwrap_or_default(), BTreeMap::<u64, Vec<&KeyWrite>>::new());
    keys.values().for_each(|write| sheets.entry(xxh3_64(&write.key) % SHEETS).or_default().push(write));
    let of_sheet = async |(number, writes): (u64, Vec<&KeyWrite>)| {
        let sheet = format!("keys/{number}");
        if !target.is_transactional {
            return one_by_one(target, &sheet, &writes, deleted).await;
        }
        let bytes = |write: &&KeyWrite| 2 * write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
        let rejected =
            |write: &&KeyWrite, outcome| target.report.add(target.keyspace.name(), &write.name(), &outcome);
        in_batches(&writes, bytes, async |batch| together(target, &sheet, batch, deleted).await, rejected)
            .await
    };
    stream::iter(sheets.into_iter().map(Ok)).try_for_each_concurrent(AT_ONCE, &of_sheet).await
}

/// Writes keys in one transaction. A key that changes meanwhile is left out of the next attempt.
async fn together(
    target: &Target<'_>,
    sheet: &str,
    batch: &[&KeyWrite],
    deleted: &BTreeSet<Bytes>,
) -> Result<(), Failure> {
    loop {
        let sheet = target.sheet(sheet).await?;
        let reads = target.keyspace.transact([], batch.iter().map(|write| txn::get(&write.key)), []);
        let read = reads.repeatable().send().await?.into_result();
        let (mut outcomes, mut added, mut compares, mut writes) =
            (Vec::new(), Receipts::new(), Vec::new(), Vec::new());
        for (write, found) in batch.iter().zip(read.done) {
            let live = match found {
                Done::Get { item: Some(item) } => {
                    LiveKey { revision: item.mod_revision, content: Some(item.value) }
                }
                _ => LiveKey::default(),
            };
            let change = Change::of(write, deleted);
            let (outcome, needs_receipt) = change.judge(target, &live, &sheet.receipts);
            added.extend(needs_receipt.then(|| change.receipt()));
            if outcome == Outcome::Write {
                compares.push(txn::unchanged(&write.key, live.revision));
                writes.push(match (&change.content, change.ttl) {
                    (None, _) => txn::delete(&write.key),
                    (Some(value), None) => txn::put(&write.key, value),
                    (Some(value), Some(ttl)) => txn::put_for(&write.key, value, ttl),
                });
            }
            outcomes.push((write, outcome));
        }
        if !target.args.yes || target.commit(sheet, added, compares, writes).await? {
            outcomes
                .iter()
                .for_each(|(write, it)| target.report.add(target.keyspace.name(), &write.name(), it));
            return Ok(());
        }
    }
}

/// Writes the keys of a keyspace without transactions.
async fn one_by_one(
    target: &Target<'_>,
    sheet: &str,
    writes: &[&KeyWrite],
    deleted: &BTreeSet<Bytes>,
) -> Result<(), Failure> {
    let (receipts, mut added) = (target.sheet(sheet).await?.receipts, Receipts::new());
    for write in writes {
        let (change, mut live) = (Change::of(write, deleted), read_key(target, &write.key).await?);
        let (mut outcome, mut needs_receipt) = change.judge(target, &live, &receipts);
        if outcome == Outcome::Write
            && target.args.yes
            && let Err(failure) = write_key(target, &change, &live).await
        {
            if failure.exit != Exit::Conflict && !failure.is_unsupported() {
                return Err(failure);
            }
            live = read_key(target, &write.key).await?;
            (outcome, needs_receipt) = match change.judge(target, &live, &receipts) {
                (Outcome::Write, _) => (Outcome::Manual(failure.message), false),
                judged => judged,
            };
        }
        added.extend((needs_receipt && target.args.yes).then(|| change.receipt()));
        target.report.add(target.keyspace.name(), &write.name(), &outcome);
    }
    target.add_receipts(sheet, added).await
}

fn typed_kind<'a>(target: &Target<'a>) -> Option<&'a str> {
    target.contract.values.as_deref().filter(|kind| typed::is_typed(kind))
}

async fn read_key(target: &Target<'_>, key: &[u8]) -> Result<LiveKey, Failure> {
    if typed_kind(target).is_none() {
        let entry = read_entry(&target.keyspace, key).await?;
        return Ok(LiveKey { revision: entry.mod_revision, content: entry.value });
    }
    match target.keyspace.value(key).read(Read::Strong).send().await {
        Err(error) if error.code() == Some("KEY_NOT_FOUND") => Ok(LiveKey::default()),
        found => {
            let found = found?.into_result();
            Ok(LiveKey {
                revision: found.mod_revision,
                content: found.part.value.as_ref().map(typed::canonical),
            })
        }
    }
}

async fn write_key(target: &Target<'_>, change: &Change<'_>, live: &LiveKey) -> Result<(), Failure> {
    let (keyspace, key) = (&target.keyspace, &change.write.key);
    let unchanged =
        if live.content.is_some() { Condition::Matches(live.revision) } else { Condition::Absent };
    match (&change.content, typed_kind(target)) {
        (None, _) => target.send(keyspace.delete(key).only_if(unchanged)).await.map(drop),
        (Some(value), None) => target.send(keyspace.put(key, value).only_if(unchanged)).await.map(drop),
        (Some(value), Some(kind)) => {
            let json =
                |content: &Bytes| serde_json::from_slice::<Value>(content).expect("the content was JSON");
            let operations = typed::operations(kind, live.content.as_ref().map(json), json(value))
                .ok_or_else(|| {
                    Failure::new(Exit::Conflict, format!("no operations turn the key into the listed {kind}"))
                })?;
            if operations.is_empty() {
                return Ok(());
            }
            target.send(keyspace.operate(key, operations).only_if(unchanged)).await.map(drop)
        }
    }
}
