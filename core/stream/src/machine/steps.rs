//! The dispatch of the streams' part of a transaction on keys, or of one shard's share of that part.

use super::base::{Entry, Read, Step, invalid, require};
use super::groups::{self, GroupCache, OffsetLimit, OrderedGroup};
use super::jobs::{self, SharedGroup};
use super::{catalog, delayed, partitions, workflows::appends};
use crate::{EarlierRoute, JobToken, NewRecord, OffsetCompare, PartitionAction, Purpose, RecordPosition};
use crate::{Refusal, Relation, RoutedStep, RuleSet, TxnPart, TxnStep};

const ONLY_RECORDS: &str = "a batch can have only records";

type Appended = Vec<RecordPosition>;

pub fn check_routes(entry: &Entry<'_>, part: &TxnPart) -> Step {
    part.steps().try_for_each(|step| match step {
        TxnStep::Routed(RoutedStep { at, route, .. }) => {
            catalog::routed(entry, &at.stream, (route.id, route.partitions)).map(drop)
        }
        step if step.needs_route() && needs_routes(entry)? => {
            require(catalog::find(entry, step.stream())?.is_none(), Refusal::OtherShard)
        }
        _ => Ok(()),
    })
}

/// Whether only a step for a missing stream may lack a route.
fn needs_routes(entry: &Entry<'_>) -> Read<bool> {
    Ok(entry.rules >= RuleSet::Third && catalog::shard_count(entry)? > 1)
}

/// Runs the branch that the compares select. Returns whether all of them held.
pub fn transact(
    entry: &mut Entry<'_>,
    cache: &mut GroupCache,
    part: TxnPart,
    keys_hold: bool,
) -> Step<(bool, Appended)> {
    check_routes(entry, &part)?;
    // The other branch may succeed here. Its retry must look here, also after the stream was created.
    if let Some(TxnStep::Append { stream, .. }) = part.leading_append()
        && needs_routes(entry)?
    {
        catalog::add_earlier_route(entry, stream, EarlierRoute::Shard(0))?;
    }
    let mut succeeded = keys_hold;
    // Every compare runs, so a missing stream is refused whatever the others say.
    for compare in &part.compares {
        succeeded &= groups::offset_holds(entry, compare)?;
    }
    let (steps, held) = if succeeded { (part.then, &part.compares[..]) } else { (part.otherwise, &[][..]) };
    Ok((succeeded, run(entry, cache, steps, held)?))
}

/// `held` are compares that hold.
pub fn run(
    entry: &mut Entry<'_>,
    cache: &mut GroupCache,
    steps: Vec<TxnStep>,
    held: &[OffsetCompare],
) -> Step<Appended> {
    let part = TxnPart::from(steps);
    if part.as_batch().is_some() {
        return append_share_of_batch(entry, &part.then);
    }
    entry.is_consuming = part.consumes();
    let mut appended = Vec::new();
    let mut first_id = None;
    for step in part.then {
        let is_polled = matches!(step, TxnStep::CommitPolled { .. });
        match step {
            TxnStep::Append { stream, record } => {
                let stream = catalog::stream(entry, &stream)?;
                catalog::check_spread(entry, &stream, "an append in a transaction")?;
                // The records without a key share a partition, and so keep their order. Each still takes an ID.
                let own_id = entry.next_id();
                let id = if entry.rules >= RuleSet::Fifth { *first_id.get_or_insert(own_id) } else { own_id };
                let any = partitions::draw_partition(id, &stream);
                appended.extend(appends::append_to(entry, &stream, &[record], Some(any))?);
            }
            TxnStep::CommitPolled { at, stream_id, .. }
                if catalog::stream(entry, &at.stream)?.id != stream_id =>
            {
                return Err(Refusal::Recreated(at.stream).into());
            }
            TxnStep::CommitOffset { group, at, next } | TxnStep::CommitPolled { group, at, next, .. } => {
                let is_guarded =
                    held.iter().any(|it| (&it.group, &it.at, it.relation) == (&group, &at, Relation::Equal));
                let limit = if is_polled { OffsetLimit::CheckedEnd } else { OffsetLimit::End };
                OrderedGroup { entry, cache, name: &group }
                    .commit_in_transaction(&at, next, limit, is_guarded)?;
            }
            TxnStep::Ack { group, job } => {
                SharedGroup { entry, cache, name: &group }.ack_in_transaction(&job)?
            }
            TxnStep::Cancel { group, at, stream_id, offset } => {
                require(
                    SharedGroup { entry, cache, name: &group }.cancel(&at, stream_id, offset)?,
                    Refusal::Taken,
                )?;
            }
            TxnStep::Delayed { stream, change } => {
                appended.push(delayed::change(entry, &catalog::stream(entry, &stream)?, change)?)
            }
            TxnStep::Routed(step) => appended.extend(run_routed(entry, cache, step)?),
        }
    }
    Ok(appended)
}

fn run_routed(entry: &mut Entry<'_>, cache: &mut GroupCache, step: RoutedStep) -> Step<Appended> {
    use PartitionAction::*;
    let RoutedStep { at, action, .. } = step;
    let stream = &catalog::stream(entry, &at.stream)?;
    // An ID may name a partition that does not exist. Its record is then not found.
    let place = if let Delayed(_) = action {
        (stream.id, at.partition)
    } else {
        catalog::place_of(stream, at.partition)?
    };
    let partition = Some(at.partition);
    entry.is_consuming |= matches!(action, AppendOfConsumer(_));
    match action {
        Append(record) | AppendInBatch(_, record) | AppendOfConsumer(record) => {
            return appends::append_to(entry, stream, &[record], partition);
        }
        AppendUnique { name, record, taken } => {
            return Ok(vec![delayed::append_unique(entry, (stream, place), &name, record, taken)?]);
        }
        Delayed(change) => return Ok(vec![delayed::change(entry, stream, change)?]),
        Dispatch(dispatch) => delayed::dispatch(entry, stream, at.partition, dispatch)?,
        AppendDue(record) => partitions::append_accepted(entry, stream, record, partition)?,
        AppendDeadLetter(record) => partitions::append_dead_letter(entry, stream, record, partition)?,
        // The letter goes to another shard, and must go where the contract says now.
        ClaimDeadLetter { target, .. } | FinishDying { target, .. }
            if stream.contract.dead_letter.as_ref() != Some(&target) =>
        {
            return Err(Refusal::Taken.into());
        }
        ClaimDeadLetter { group, token, until, .. } => {
            OrderedGroup { entry, cache, name: &group }.claim(&at, token, until, Purpose::Skip)?;
        }
        FinishDying { group, offset, token, .. } => {
            SharedGroup { entry, cache, name: &group }.finish_dying(&JobToken { at, offset, token })?;
        }
        CheckFinished(proof) => jobs::check_finished(entry, stream, place, &proof)?,
        RemoveFinished(removal) => partitions::remove_finished(entry, place, &removal)?,
        SetFull(is_full) | SetFullCentrally(is_full) => partitions::set_full(entry, place, is_full),
        CheckConsumed { before } => groups::check_consumed(entry, stream, place, before)?,
        Trim { before } => partitions::trim_consumed(entry, place, before)?,
    }
    Ok(Vec::new())
}

/// Appends this shard's records of a batch together, so that each partition gets one batch.
fn append_share_of_batch(entry: &mut Entry<'_>, steps: &[TxnStep]) -> Step<Appended> {
    let stream = catalog::stream(entry, steps[0].stream())?;
    let mut records = Vec::new();
    for step in steps {
        let TxnStep::Routed(RoutedStep { at, action, .. }) = step else { return invalid(ONLY_RECORDS) };
        let PartitionAction::AppendInBatch(index, record) = action else { return invalid(ONLY_RECORDS) };
        partitions::check_key(&stream, record, Some(*index))?;
        records.push(NewRecord { partition: Some(at.partition), ..record.clone() });
    }
    appends::append_checked(entry, &stream, &records, None)
}
