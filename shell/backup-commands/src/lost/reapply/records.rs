//! Appends the lost records of each partition in their old order.

use std::collections::{BTreeMap, BTreeSet};

use cli_support::{
    client::Call,
    failure::{Exit, Failure},
};
use futures_util::{TryStreamExt, stream};
use quorate::{api::streams as api, streams::NewRecord, txn};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    AT_ONCE, Outcome, Target, in_batches,
    lists::{Partitions, RecordId, RecordWrite},
    receipts::Receipts,
    since::{self, LaterRecords},
};
use crate::lost::lines::doubt_text;

/// Number of consecutive offsets whose receipts share a sheet. Each batch rewrites its sheet of up to 40 kB.
const OFFSETS_PER_SHEET: u64 = 1_024;

type Listed<'a> = (&'a RecordId, &'a RecordWrite);

impl RecordId {
    fn receipt_name(&self) -> String {
        format!("{}{}:{:x}", if self.is_delayed { "d" } else { "" }, self.number, self.content_hash)
    }

    fn of_receipt(name: &str) -> Option<RecordId> {
        let (number, hash) = name.trim_start_matches('d').split_once(':')?;
        let content_hash = u64::from_str_radix(hash, 16).ok()?;
        Some(RecordId { is_delayed: name.starts_with('d'), number: number.parse().ok()?, content_hash })
    }

    fn sheet(&self) -> String {
        format!("{}{}", if self.is_delayed { "d" } else { "" }, self.number / OFFSETS_PER_SHEET)
    }
}

impl RecordWrite {
    fn record(&self) -> NewRecord {
        NewRecord::from(api::NewRecord {
            key_base64: self.key_base64.clone(),
            value_base64: Some(self.value_base64.clone()),
            headers: self.headers.clone(),
            partition: Some(self.partition),
            timestamp_ms: self.timestamp_ms.try_into().ok(),
            deliver_at_ms: self.deliver_at_ms,
            ..api::NewRecord::default()
        })
    }

    /// An upper bound, since it counts base64.
    fn bytes(&self) -> usize {
        let headers = self.headers.iter().flat_map(|header| [&header.name_base64, &header.value_base64]);
        headers.chain([&self.key_base64, &self.value_base64]).flatten().map(String::len).sum()
    }
}

pub(super) async fn reapply(target: &Target<'_>, partitions: &Partitions) -> Result<(), Failure> {
    let mut live = BTreeMap::new();
    for name in BTreeSet::from_iter(partitions.keys().map(|(name, ..)| name)) {
        match target.keyspace.stream(name).describe().partial().send().await.map_err(Failure::from) {
            Err(failure) if failure.exit == Exit::NotFound => None,
            found => live.insert(name, found?.into_result().stream),
        };
    }
    let of_partition =
        async |((stream, id, partition), records): (&(String, u64, u32), &BTreeMap<_, RecordWrite>)| {
            let sheets = format!("records/{stream}/{id}/{partition}/");
            let is_named = target.args.stream.contains(stream);
            append_all(target, &sheets, records, obstacle(live.get(stream), *id, *partition, is_named)).await
        };
    stream::iter(partitions.iter().map(Ok)).try_for_each_concurrent(AT_ONCE, &of_partition).await
}

/// The reason why the live stream takes no records of a listed partition. An operator who names it takes the risks.
fn obstacle(
    live: Option<&api::StreamSummary>,
    id: u64,
    partition: u32,
    is_named: bool,
) -> Option<&'static str> {
    let count = |live: &api::StreamSummary| live.contract.get("partitions").as_u64().unwrap_or(1);
    match live.filter(|live| u64::from(partition) < count(live)) {
        None => Some("the stream or the partition does not exist; create it, and name it with --stream"),
        Some(_) if is_named => None,
        Some(live) if live.id != id => {
            Some("another stream has this name now; to append to that stream, name it with --stream")
        }
        Some(live) if live.contract.get("cleanup").to_string().contains("compact") => Some(
            "the stream is compacted, so the record would replace a newer one with its key; to append all the same, \
             name the stream with --stream",
        ),
        Some(_) => None,
    }
}

/// `sheets` is the beginning of the names of the partition's sheets.
async fn append_all(
    target: &Target<'_>,
    sheets: &str,
    records: &BTreeMap<RecordId, RecordWrite>,
    obstacle: Option<&str>,
) -> Result<(), Failure> {
    let report =
        |(_, write): &Listed<'_>, outcome| target.report.add(target.keyspace.name(), &write.name(), &outcome);
    let receipts = target.receipts_below(sheets).await?;
    let twins = twins(records, &receipts);
    let (covered, listed): (Vec<Listed<'_>>, Vec<_>) = records.iter().partition(|(id, _)| twins.contains(id));
    covered.iter().for_each(|record| report(record, Outcome::Done));
    if let Some(reason) = obstacle {
        for record @ (id, _) in &listed {
            let is_done = receipts.contains_key(&id.receipt_name());
            report(record, if is_done { Outcome::Done } else { Outcome::manual(reason) });
        }
        return Ok(());
    }
    let repeated = repeated(target, &listed, &receipts).await?;
    let (covered, listed): (Vec<Listed<'_>>, Vec<_>) =
        listed.into_iter().partition(|(id, _)| repeated.contains_key(id));
    covered.iter().for_each(|record| report(record, repeated[record.0].clone()));
    for run in listed.chunk_by(|one, next| one.0.sheet() == next.0.sheet()) {
        let sheet = format!("{sheets}{}", run[0].0.sheet());
        if target.is_transactional {
            let attempt = async |batch: &[Listed<'_>]| together(target, &sheet, batch).await;
            in_batches(run, |(_, write)| write.bytes(), attempt, report).await?;
        } else {
            one_by_one(target, &sheet, run).await?;
        }
    }
    Ok(())
}

/// The outcomes of the records that the partition has got again without this command, such as by a producer's retry.
async fn repeated(
    target: &Target<'_>,
    listed: &[Listed<'_>],
    receipts: &Receipts,
) -> Result<BTreeMap<RecordId, Outcome>, Failure> {
    let open = || listed.iter().filter(|(id, _)| !receipts.contains_key(&id.receipt_name()));
    let start = |(id, write): &Listed<'_>| if id.is_delayed { write.partition_end } else { id.number };
    let Some((from, (_, first))) = open().map(|record| (start(record), record)).min_by_key(|(from, _)| *from)
    else {
        return Ok(BTreeMap::new());
    };
    let wanted = open().map(|(id, _)| id.content_hash).collect();
    let LaterRecords { timestamps, is_complete } =
        since::later_records(target, (&first.stream, first.partition), from, &wanted).await?;
    if !is_complete {
        target.report.add_blind_spot(format!(
            "partition {} of stream {:?} in keyspace {} does not show all records since the recovery, so a producer's \
             repetition can go unnoticed",
            first.partition,
            first.stream,
            target.keyspace.name()
        ));
    }
    let mut outcomes = pair(listed, receipts, timestamps);
    outcomes.retain(|_, outcome| *outcome == Outcome::Done || !target.args.include_doubtful);
    Ok(outcomes)
}

/// Pairs listed records with later records of the same content, of which `later` has the timestamps. Each later record
/// stands for one listed record. An equal timestamp shows that it is the same record.
fn pair(
    listed: &[Listed<'_>],
    receipts: &Receipts,
    later: BTreeMap<u64, Vec<i64>>,
) -> BTreeMap<RecordId, Outcome> {
    let (mut exact, mut equal) = (BTreeMap::<(u64, i64), u64>::new(), BTreeMap::new());
    for (hash, timestamps) in later {
        equal.insert(hash, timestamps.len() as u64);
        timestamps.into_iter().for_each(|timestamp| *exact.entry((hash, timestamp)).or_default() += 1);
    }
    fn take<K: Ord>(counts: &mut BTreeMap<K, u64>, key: K) -> bool {
        counts.get_mut(&key).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }
    // The command's own records stand for nothing else, also those of other lists.
    for id in receipts.keys().filter_map(|name| RecordId::of_receipt(name)) {
        take(&mut equal, id.content_hash);
    }
    let (written, open): (Vec<&Listed<'_>>, Vec<_>) =
        listed.iter().partition(|(id, _)| receipts.contains_key(&id.receipt_name()));
    for (id, write) in written {
        take(&mut exact, (id.content_hash, write.timestamp_ms));
    }
    let mut outcomes = BTreeMap::new();
    for (id, write) in &open {
        if take(&mut exact, (id.content_hash, write.timestamp_ms)) && take(&mut equal, id.content_hash) {
            outcomes.insert(**id, Outcome::Done);
        }
    }
    for (id, _) in open {
        if !outcomes.contains_key(id) && take(&mut equal, id.content_hash) {
            outcomes.insert(**id, Outcome::Doubtful("an equal record was appended since the recovery"));
        }
    }
    outcomes
}

/// One disk can list a record as delayed, and another disk with its offset. Returns the form of each such record that
/// must not be written, because the other form is.
fn twins(records: &BTreeMap<RecordId, RecordWrite>, receipts: &Receipts) -> BTreeSet<RecordId> {
    let written =
        receipts.iter().filter_map(|(name, it)| Some((RecordId::of_receipt(name)?, it.first().copied())));
    let mut all = BTreeMap::from_iter(written.map(|(id, end)| (id, end.unwrap_or(0))));
    for (id, write) in records {
        all.entry(*id).and_modify(|end| *end = write.partition_end.max(*end)).or_insert(write.partition_end);
    }
    let mut appended =
        BTreeSet::from_iter(all.keys().filter(|id| !id.is_delayed).map(|id| (id.content_hash, id.number)));
    let mut twins = BTreeSet::new();
    for (delayed, end) in all.into_iter().filter(|(id, _)| id.is_delayed) {
        let hash = delayed.content_hash;
        if let Some(&(_, number)) = appended.range((hash, end)..=(hash, u64::MAX)).next() {
            appended.remove(&(hash, number));
            let is_written = receipts.contains_key(&delayed.receipt_name());
            twins.insert(if is_written {
                RecordId { is_delayed: false, number, content_hash: hash }
            } else {
                delayed
            });
        }
    }
    twins
}

fn judge(target: &Target<'_>, (id, write): &Listed<'_>, receipts: &Receipts) -> Outcome {
    if receipts.contains_key(&id.receipt_name()) {
        Outcome::Done
    } else {
        target.unless_doubtful(write.place.doubt.map(doubt_text).or(target.repeats.doubt_of_record()))
    }
}

/// A delayed record's receipt has the lowest offset at which another disk may list the record.
fn receipt((id, write): &Listed<'_>) -> (String, Vec<u64>) {
    (id.receipt_name(), Vec::from_iter(id.is_delayed.then_some(write.partition_end)))
}

async fn together(target: &Target<'_>, sheet: &str, batch: &[Listed<'_>]) -> Result<(), Failure> {
    loop {
        let sheet = target.sheet(sheet).await?;
        let outcomes =
            Vec::from_iter(batch.iter().map(|record| (record, judge(target, record, &sheet.receipts))));
        let wanted =
            || outcomes.iter().filter(|(_, outcome)| *outcome == Outcome::Write).map(|(record, _)| *record);
        let appends = || wanted().map(|(_, write)| txn::append(&write.stream, write.record())).collect();
        if !target.args.yes
            || target.commit(sheet, wanted().map(receipt).collect(), Vec::new(), appends()).await?
        {
            outcomes
                .iter()
                .for_each(|((_, write), it)| target.report.add(target.keyspace.name(), &write.name(), it));
            return Ok(());
        }
    }
}

/// Appends to a keyspace whose transactions cannot write receipts.
async fn one_by_one(target: &Target<'_>, sheet: &str, records: &[Listed<'_>]) -> Result<(), Failure> {
    let (receipts, mut added) = (target.sheet(sheet).await?.receipts, Receipts::new());
    for record @ (id, write) in records {
        let mut outcome = judge(target, record, &receipts);
        if outcome == Outcome::Write && target.args.yes {
            let name = format!("{}{sheet}/{}", target.receipts.1, id.receipt_name());
            let append = target.keyspace.stream(&write.stream).append(write.record());
            match target
                .send(append.idempotency_key(format!("reapply-{:x}", xxh3_128(name.as_bytes()))))
                .await
            {
                Ok(_) => added.extend([receipt(record)]),
                Err(failure) if failure.is_unsupported() => outcome = Outcome::Manual(failure.message),
                Err(failure) => return Err(failure),
            }
        }
        target.report.add(target.keyspace.name(), &write.name(), &outcome);
    }
    target.add_receipts(sheet, added).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listed(is_delayed: bool, number: u64) -> (RecordId, RecordWrite) {
        let line = json!({
            "keyspace": "shop", "shard": 0, "term": 1, "stream": "orders", "stream_id": 1, "partition": 0,
            "number": number, "partition_end": 5, "timestamp_ms": 0, "value_base64": "", "headers": [],
        });
        (RecordId { is_delayed, number, content_hash: 0xd7 }, serde_json::from_value(line).unwrap())
    }

    #[test]
    fn each_later_record_stands_for_one_listed_record() {
        let records = [listed(false, 4), listed(false, 5), listed(false, 6), listed(false, 7)];
        let all = Vec::from_iter(records.iter().map(|(id, write)| (id, write)));
        let paired = pair(&all, &Receipts::from([receipt(&all[0])]), [(0xd7, vec![0, 0, 99])].into());
        let paired =
            Vec::from_iter(paired.iter().map(|(id, outcome)| (id.number, *outcome == Outcome::Done)));
        assert_eq!(paired, [(5, true), (6, false)]);
    }

    #[test]
    fn a_record_that_fell_due_between_two_disks_is_written_in_one_form() {
        let (delayed, appended, earlier) = (|| listed(true, 90), || listed(false, 6), || listed(false, 4));
        let written = |(id, write): (RecordId, RecordWrite)| Receipts::from([receipt(&(&id, &write))]);
        assert_eq!(twins(&[delayed(), appended()].into(), &Receipts::new()), [delayed().0].into());
        assert_eq!(twins(&[delayed()].into(), &written(appended())), [delayed().0].into());
        assert_eq!(twins(&[appended()].into(), &written(delayed())), [appended().0].into());
        assert_eq!(twins(&[delayed(), earlier()].into(), &Receipts::new()), [].into());
    }
}
