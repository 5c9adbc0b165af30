//! Separates the compares and operations on streams from those on keys.

use quorate_api::{
    streams as records,
    strict::integer,
    txn::{self as api, GroupPartition, NumberOrText, TxnAck, TxnCommitOffset, TxnCompare},
};
use stream::{JobToken, NewRecord, OffsetCompare, Partition, Relation, TxnPart, TxnStep};

use super::invalid_field;
use crate::{HttpProblem, streams::new_record, txn::starts::Start};

/// The part of a transaction that concerns streams.
#[derive(Debug, Default)]
pub(in crate::txn) struct StreamPart {
    pub(super) compares: Vec<OffsetCompare>,
    pub(super) then: Steps,
    pub(in crate::txn) otherwise: Steps,
    /// The starts of runs, whose appends are among the steps.
    pub(in crate::txn) starts: Vec<Start>,
}

/// Operations, each with its position in the branch.
pub(in crate::txn) type Steps = Vec<(usize, TxnStep)>;

impl StreamPart {
    /// The part for the command; `None` if the transaction has only keys.
    pub(in crate::txn) fn command(&self) -> Option<TxnPart> {
        let steps = |steps: &Steps| steps.iter().map(|(_, step)| step.clone()).collect();
        let part = TxnPart {
            compares: self.compares.clone(),
            then: steps(&self.then),
            otherwise: steps(&self.otherwise),
        };
        (part != TxnPart::default()).then_some(part)
    }

    /// Refuses a commit that does not name its stream's ID. It could skip the records of a later stream of that name.
    pub(in crate::txn) fn check_commits(&self) -> Result<(), HttpProblem> {
        for (branch, steps) in [("then", &self.then), ("else", &self.otherwise)] {
            let unnamed = steps.iter().find(|(_, step)| matches!(step, TxnStep::CommitOffset { .. }));
            if let Some((at, _)) = unnamed {
                let reason =
                    "it is missing; send the stream_id of the poll or the read that gave the records";
                return Err(invalid_field(&format!("{branch}[{at}].commit_offset.stream_id"), reason));
            }
        }
        Ok(())
    }

    pub(in crate::txn) fn finishes_job(&self) -> bool {
        self.then.iter().any(|(_, step)| matches!(step, TxnStep::Ack { .. }))
    }

    pub(in crate::txn) fn branch(self, succeeded: bool) -> Steps {
        if succeeded { self.then } else { self.otherwise }
    }
}

/// The compare of a committed offset.
pub(super) fn compare(
    offset: GroupPartition,
    condition: TxnCompare,
    path: &str,
) -> Result<OffsetCompare, HttpProblem> {
    let TxnCompare {
        key, key_base64, range_end, range_end_base64, prefix, prefix_base64, value_base64, ..
    } = condition;
    let of_keys = [key, key_base64, range_end, range_end_base64, prefix, prefix_base64, value_base64];
    if condition.target.is_some() || of_keys.iter().any(Option::is_some) {
        return Err(invalid_field(path, "committed_offset goes only with result and value"));
    }
    let value = match condition.value {
        Some(NumberOrText::Number(number)) => integer(&number),
        _ => None,
    };
    let value =
        value.ok_or_else(|| invalid_field(&format!("{path}.value"), "it must be a whole number from 0"))?;
    let relation = match condition.result {
        api::Relation::Equal => Relation::Equal,
        api::Relation::NotEqual => Relation::NotEqual,
        api::Relation::Greater => Relation::Greater,
        api::Relation::Less => Relation::Less,
    };
    Ok(OffsetCompare {
        group: offset.group,
        at: Partition::new(offset.stream, offset.partition),
        relation,
        value,
    })
}

/// The stream and the record of the append at `path`.
pub(super) fn append(mut record: records::NewRecord, path: &str) -> Result<(String, NewRecord), HttpProblem> {
    let stream =
        record.stream.take().ok_or_else(|| invalid_field(&format!("{path}.stream"), "it is missing"))?;
    Ok((stream, new_record(record, path)?))
}

pub(super) fn commit(
    TxnCommitOffset { group, stream, partition, next, stream_id }: TxnCommitOffset,
) -> TxnStep {
    let at = Partition::new(stream, partition);
    match stream_id {
        Some(stream_id) => TxnStep::CommitPolled { group, at, next, stream_id },
        None => TxnStep::CommitOffset { group, at, next },
    }
}

pub(super) fn ack(TxnAck { group, stream, partition, offset, token }: TxnAck) -> TxnStep {
    TxnStep::Ack { group, job: JobToken { at: Partition::new(stream, partition), offset, token } }
}
