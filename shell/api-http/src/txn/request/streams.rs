//! Separates the compares and operations on streams from those on keys.

use serde::Deserialize;
use stream::{OffsetCompare, Partition, Relation, TxnPart, TxnStep};

use super::{Comparison, Condition, NumberOrText, integer, invalid_field};
use crate::{HttpProblem, streams::Whole};

/// The part of a transaction that concerns streams.
#[derive(Debug, Default)]
pub(in crate::txn) struct StreamPart {
    pub(super) compares: Vec<OffsetCompare>,
    pub(super) then: Steps,
    pub(super) otherwise: Steps,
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

    pub(in crate::txn) fn branch(self, succeeded: bool) -> Steps {
        if succeeded { self.then } else { self.otherwise }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CommittedOffset {
    group: String,
    stream: String,
    partition: Whole<u32>,
}

impl CommittedOffset {
    pub(super) fn compare(self, condition: Condition, path: &str) -> Result<OffsetCompare, HttpProblem> {
        let Condition {
            key,
            key_base64,
            range_end,
            range_end_base64,
            prefix,
            prefix_base64,
            value_base64,
            ..
        } = condition;
        let of_keys = [key, key_base64, range_end, range_end_base64, prefix, prefix_base64, value_base64];
        if condition.target.is_some() || of_keys.iter().any(Option::is_some) {
            return Err(invalid_field(path, "committed_offset goes only with result and value"));
        }
        let value = match condition.value {
            Some(NumberOrText::Number(number)) => integer(&number),
            _ => None,
        };
        let value = value
            .ok_or_else(|| invalid_field(&format!("{path}.value"), "it must be a whole number from 0"))?;
        let relation = match condition.result {
            Comparison::Equal => Relation::Equal,
            Comparison::NotEqual => Relation::NotEqual,
            Comparison::Greater => Relation::Greater,
            Comparison::Less => Relation::Less,
        };
        Ok(OffsetCompare {
            group: self.group,
            at: Partition::new(self.stream, self.partition.get()),
            relation,
            value,
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CommitOffset {
    group: String,
    stream: String,
    partition: Whole<u32>,
    next: Whole<u64>,
}

impl From<CommitOffset> for TxnStep {
    fn from(CommitOffset { group, stream, partition, next }: CommitOffset) -> TxnStep {
        TxnStep::CommitOffset { group, at: Partition::new(stream, partition.get()), next: next.get() }
    }
}
