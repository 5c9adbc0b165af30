//! The streams' part of a transaction on keys, or one shard's share of that part.

use storage::{STATE_FILE, StoreError};

use super::{
    Machine, OffsetLimit, Step, Writes,
    append::{check_key, partition_by_lot},
    catalog::place_of,
    require,
    schema::key,
    split,
};
use crate::{
    EarlierRoute, JobToken, NewRecord, OffsetCompare, PartitionAction, Purpose, RecordPosition, Refusal,
    Relation, RoutedStep, RuleSet, TxnPart, TxnStep,
};

/// The result of [`Machine::transact`].
#[derive(Debug)]
pub struct TxnEffects {
    /// Whether all compares held.
    pub succeeded: bool,
    /// Positions of the appends of the branch that ran.
    pub appended: Vec<RecordPosition>,
    /// Changes that the transaction made.
    pub writes: Writes,
}

impl Machine<'_> {
    /// Refuses a part whose sender has used an outdated route in either branch. The routes select the shard that
    /// remembers the idempotency key, so this check precedes every outcome that uses the key.
    pub fn check_routes(&self, part: &TxnPart) -> Result<Result<(), Refusal>, StoreError> {
        split(part.steps().try_for_each(|step| self.check_route(step)))
    }

    fn check_route(&self, step: &TxnStep) -> Step {
        match step {
            TxnStep::Routed(RoutedStep { at, route, .. }) => {
                self.rows.routed(&at.stream, (route.id, route.partitions)).map(drop)
            }
            step if step.needs_route() && self.needs_routes()? => {
                require(self.rows.get(&key::stream(step.stream()))?.is_none(), Refusal::OtherShard)
            }
            _ => Ok(()),
        }
    }

    /// Whether only a step for a missing stream may lack a route.
    fn needs_routes(&self) -> Step<bool> {
        Ok(self.rules >= RuleSet::Third && self.rows.shard_row()?.shards > 1)
    }

    /// Runs the streams' part of a transaction, given whether the compares of keys hold.
    pub fn transact(
        mut self,
        part: TxnPart,
        keys_hold: bool,
    ) -> Result<Result<TxnEffects, Refusal>, StoreError> {
        let mut succeeded = keys_hold;
        let run = || -> Step<_> {
            self.check_routes(&part)??;
            // The other branch may succeed here. Its retry must look here, also after the stream was created.
            if let Some(TxnStep::Append { stream, .. }) = part.leading_append()
                && self.needs_routes()?
            {
                self.note_route(stream, EarlierRoute::Shard(0))?;
            }
            for compare in &part.compares {
                succeeded &= self.offset_holds(compare)?;
            }
            if succeeded {
                self.run_steps(part.then, &part.compares)
            } else {
                self.run_steps(part.otherwise, &[])
            }
        };
        Ok(split(run())?.map(|appended| TxnEffects { succeeded, appended, writes: self.finish() }))
    }

    /// Runs the decided branch of a prepared part. Its holds have kept the streams, and no limit applies any more.
    pub fn finish_part(mut self, steps: Vec<TxnStep>) -> Result<TxnEffects, StoreError> {
        self.is_decided = true;
        let appended = split(self.run_steps(steps, &[]))?.map_err(|refusal| StoreError::Corrupt {
            file: STATE_FILE.to_owned(),
            reason: format!("a prepared part does not fit its streams: {refusal}"),
        })?;
        if !appended.is_empty() {
            types::mark!("part_appended");
        }
        Ok(TxnEffects { succeeded: true, appended, writes: self.finish() })
    }

    /// `held` are compares that hold.
    fn run_steps(&mut self, steps: Vec<TxnStep>, held: &[OffsetCompare]) -> Step<Vec<RecordPosition>> {
        let part = TxnPart::from(steps);
        if part.as_batch().is_some() {
            return self.append_share_of_batch(&part.then);
        }
        self.is_consuming = part.consumes();
        let (mut appended, mut first_lot) = (Vec::new(), None);
        for step in part.then {
            let is_polled = matches!(step, TxnStep::CommitPolled { .. });
            match step {
                TxnStep::Append { stream, record } => {
                    let stream = self.rows.stream(&stream)?;
                    self.check_spread(&stream, "an append in a transaction")?;
                    let own_lot = self.next_id();
                    let lot = if self.rules >= RuleSet::Fifth {
                        *first_lot.get_or_insert(own_lot)
                    } else {
                        own_lot
                    };
                    let any = partition_by_lot(lot, stream.contract.partitions);
                    appended.extend(self.append_to(&stream, &[record], Some(any))?);
                }
                TxnStep::CommitPolled { at, stream_id, .. }
                    if self.rows.stream(&at.stream)?.id != stream_id =>
                {
                    return Err(Refusal::Recreated(at.stream).into());
                }
                TxnStep::CommitOffset { group, at, next } | TxnStep::CommitPolled { group, at, next, .. } => {
                    let guards = |compare: &OffsetCompare| {
                        (&compare.group, &compare.at, compare.relation) == (&group, &at, Relation::Equal)
                    };
                    let limit = if is_polled { OffsetLimit::CheckedEnd } else { OffsetLimit::End };
                    self.commit_in_transaction(&group, &at, (next, limit), held.iter().any(guards))?;
                }
                TxnStep::Ack { group, job } => self.ack_in_transaction(&group, &job)?,
                TxnStep::Cancel { group, at, stream_id, offset } => {
                    require(self.cancel_job(&group, &at, stream_id, offset)?, Refusal::Taken)?;
                }
                TxnStep::Delayed { stream, change } => {
                    appended.push(self.change_delayed(&self.rows.stream(&stream)?, change)?);
                }
                TxnStep::Routed(step) => appended.extend(self.run_routed(step)?),
            }
        }
        Ok(appended)
    }

    fn run_routed(&mut self, RoutedStep { at, action, .. }: RoutedStep) -> Step<Vec<RecordPosition>> {
        let stream = self.rows.stream(&at.stream)?;
        // An ID may name a partition that does not exist. Its record is then not found.
        let place = match action {
            PartitionAction::Delayed(_) => (stream.id, at.partition),
            _ => place_of(&stream, at.partition)?,
        };
        match action {
            PartitionAction::Delayed(change) => return Ok(vec![self.change_delayed(&stream, change)?]),
            PartitionAction::Dispatch(dispatch) => self.dispatch(&stream, at.partition, dispatch)?,
            PartitionAction::AppendDue(record) => {
                self.append_accepted(&stream, record, Some(at.partition))?
            }
            PartitionAction::AppendUnique { name, record, untaken_from } => {
                return Ok(vec![self.append_unique(&stream, at.partition, &name, record, untaken_from)?]);
            }
            PartitionAction::Append(record) | PartitionAction::AppendInBatch(_, record) => {
                return self.append_to(&stream, &[record], Some(at.partition));
            }
            PartitionAction::AppendOfConsumer(record) => {
                self.is_consuming = true;
                return self.append_to(&stream, &[record], Some(at.partition));
            }
            PartitionAction::CheckFinished(proof) => self.check_finished(&stream, place, &proof)?,
            PartitionAction::RemoveFinished(removal) => self.remove_finished(place, &removal)?,
            PartitionAction::NoteFull(is_full) | PartitionAction::NoteFullCentrally(is_full) => {
                self.note_full(place, is_full);
            }
            PartitionAction::AppendDeadLetter(record) => {
                self.append_dead_letter(&stream, record, Some(at.partition))?;
            }
            PartitionAction::Trim { before } => self.trim_consumed(place, before)?,
            PartitionAction::ClaimDeadLetter { group, token, until, target } => {
                require(stream.contract.dead_letter == Some(target), Refusal::Taken)?;
                self.claim(&group, &at, token, until, Purpose::Skip)?;
            }
            PartitionAction::FinishDying { group, offset, token, target } => {
                require(stream.contract.dead_letter == Some(target), Refusal::Taken)?;
                self.finish_dying(&group, &JobToken { at, offset, token })?;
            }
            PartitionAction::CheckConsumed { before } => self.check_consumed(&stream, place, before)?,
        }
        Ok(Vec::new())
    }

    /// Appends this shard's records of a batch together, so that each partition gets one batch.
    fn append_share_of_batch(&mut self, steps: &[TxnStep]) -> Step<Vec<RecordPosition>> {
        let (stream, mut records) = (self.rows.stream(steps[0].stream())?, Vec::new());
        for step in steps {
            let TxnStep::Routed(RoutedStep {
                at, action: PartitionAction::AppendInBatch(index, record), ..
            }) = step
            else {
                return Err(Refusal::Invalid("a batch can have only records".to_owned()).into());
            };
            check_key(&stream, record, Some(*index))?;
            records.push(NewRecord { partition: Some(at.partition), ..record.clone() });
        }
        self.append_of_client(&stream, &records, None)
    }
}
