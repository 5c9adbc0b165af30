//! Makes the keyspace equal to the source at one revision: reads both in key order, and writes the differences.

use bytes::Bytes;
use cli_support::failure::Failure;
use etcd::pb::{etcdserverpb::RangeRequest, mvccpb::KeyValue};
use tonic::{Code, Status};
use xxhash_rust::xxh3::Xxh3;

use super::{
    order::Queues,
    pages::{Keys, Pages},
    report::Report,
    target::{SOURCE, TARGET, Target},
};
use crate::{
    copies::NAMED_KEPT_MAX,
    etcd_client::{Etcd, failed},
};

/// Reason why a pass ended early.
pub enum PassError {
    /// The source has compacted the pass's revision: the pass must start again at a newer revision.
    Compacted,
    /// The migration cannot continue.
    Failed(Failure),
}

impl From<Failure> for PassError {
    fn from(failure: Failure) -> PassError {
        PassError::Failed(failure)
    }
}

/// Totals of one side of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SideTotals {
    pub keys: u64,
    /// Number of the keys without a lease, which only a client removes.
    pub permanent_keys: u64,
    pub bytes: u64,
    /// Hash of all keys, values and leases in key order.
    pub hash: u64,
}

/// Result of a pass over both sides.
#[derive(Debug)]
pub struct Pass {
    pub source: SideTotals,
    /// The target before the pass changed it.
    pub target: SideTotals,
    pub differences: u64,
    /// Number of keys that only the target has, and that are no copies. The totals omit them.
    pub kept: u64,
    pub first_kept: Vec<Bytes>,
}

/// Returns the source's newest revision and its number of keys.
///
/// # Errors
/// If the source does not answer.
pub async fn newest(source: &Etcd, keys: &Keys) -> Result<(i64, u64), Failure> {
    let request = RangeRequest {
        key: keys.start.clone(),
        range_end: keys.end.clone(),
        count_only: true,
        ..RangeRequest::default()
    };
    let answer = source.call(async |etcd| etcd.kv().range(request.clone()).await).await;
    let answer = answer.map_err(|refused| failed(SOURCE, &refused))?.into_inner();
    let revision = answer.header.map(|header| header.revision).ok_or_else(|| {
        Failure::error("a response of etcd has no revision").next("check that --from-etcd names etcd")
    })?;
    Ok((revision, u64::try_from(answer.count).unwrap_or_default()))
}

/// Whether a client has changed one of the source's keys since the revision that has these totals. The end of a key with
/// a lease does not count, since the copy's lease ends too.
///
/// # Errors
/// If the source does not answer.
pub async fn has_changed(
    source: &Etcd,
    keys: &Keys,
    revision: i64,
    totals: SideTotals,
) -> Result<bool, Failure> {
    let (mut pages, mut permanent_keys) = (Pages::of(source, keys, 0), 0);
    while let Some(kv) = pages.next().await.map_err(|refused| failed(SOURCE, &refused))? {
        if kv.mod_revision > revision {
            return Ok(true);
        }
        permanent_keys += u64::from(kv.lease == 0);
    }
    Ok(permanent_keys != totals.permanent_keys)
}

/// Compares both sides at one revision of the source, and makes the target equal.
///
/// # Errors
/// If the source has compacted the revision, or a side does not answer or rejects a request.
pub async fn pass(
    source: &Etcd,
    to: &Etcd,
    target: &mut Target,
    keys: &Keys,
    revision: i64,
    report: &Report,
) -> Result<Pass, PassError> {
    // A pass that a compaction has ended leaves changes behind.
    target.flush().await?;
    target.undo.close();
    let mut queues = Queues::default();
    let mut ours = Pages::of(to, keys, 0);
    let mut theirs = Pages::of(source, keys, revision);
    let (mut source_sum, mut target_sum, mut differences) = (Sum::default(), Sum::default(), 0);
    let (mut kept, mut first_kept) = (0, Vec::new());
    loop {
        let has = ours.peek().await.map_err(|refused| failed(TARGET, &refused))?;
        let wanted = theirs.peek().await.map_err(refused_by_source)?;
        let order = match (has, wanted) {
            (None, None) => break,
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (Some(has), Some(wanted)) => has.key.cmp(&wanted.key),
        };
        let has = if order.is_le() { ours.take() } else { None };
        let wanted = if order.is_ge() { theirs.take() } else { None };
        if let Some(other) = has.as_ref().filter(|has| wanted.is_none() && !target.may_delete(has)) {
            kept += 1;
            first_kept.extend((kept <= NAMED_KEPT_MAX).then(|| other.key.clone()));
            continue;
        }
        has.iter().for_each(|kv| target_sum.add(kv));
        if let Some(kv) = &wanted {
            if target.note_original(kv) {
                // One request then lists the keys of many transactions.
                for next in theirs.loaded() {
                    target.note_original(next);
                }
            }
            if kv.lease != 0 {
                queues.add(kv, has.as_ref());
            }
            source_sum.add(kv);
            report.key(kv.key.len() + kv.value.len());
        }
        match (has, wanted) {
            (Some(has), Some(wanted)) if has.value == wanted.value && has.lease == wanted.lease => {}
            // Its queue creates the key.
            (None, Some(wanted)) if wanted.lease != 0 => {}
            (has, Some(wanted)) => {
                if let Some(old) = &has {
                    target.preserve(old).await?;
                }
                differences += 1;
                target.put(wanted).await?;
            }
            (Some(has), None) => {
                differences += 1;
                target.preserve(&has).await?;
                target.delete(has.key).await?;
            }
            (None, None) => {}
        }
    }
    target.flush().await?;
    differences += queues.write(source, to, target, keys, revision, report).await?;
    Ok(Pass { source: source_sum.side(), target: target_sum.side(), differences, kept, first_kept })
}

/// `OutOfRange` also stands for a future revision, which the next pass recognizes as a loss, and for a backlog of events
/// that exceeds one message, which the next pass skips.
pub fn refused_by_source(refused: Status) -> PassError {
    match refused.code() {
        Code::OutOfRange => PassError::Compacted,
        _ => PassError::Failed(failed(SOURCE, &refused)),
    }
}

#[derive(Default)]
struct Sum {
    side: SideTotals,
    hash: Xxh3,
}

impl Sum {
    fn add(&mut self, kv: &KeyValue) {
        self.side.keys += 1;
        self.side.permanent_keys += u64::from(kv.lease == 0);
        self.side.bytes += (kv.key.len() + kv.value.len()) as u64;
        for number in [kv.key.len() as u64, kv.value.len() as u64, kv.lease.cast_unsigned()] {
            self.hash.update(&number.to_le_bytes());
        }
        self.hash.update(&kv.key);
        self.hash.update(&kv.value);
    }

    fn side(&self) -> SideTotals {
        SideTotals { hash: self.hash.digest(), ..self.side }
    }
}
