//! The parts of streams that need a newer cluster version than the first with streams.

use types::{ClusterVersion, Feature};

use crate::{
    Change, Command, Contract, MAX_COMPACTION_LAG, MIN_COMPACTION_LAG, Query, TxnPart, TxnStep,
    limits::{PARTITIONS_MAX, TRANSACTION_PARTS_MAX, YEAR_S},
};

/// The rules under which an entry is applied. The entry names them, so it has the same effect in every release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleSet {
    /// The rules of an entry that names none.
    #[default]
    First,
    /// A transaction may span all partitions of a keyspace. The active segment is also closed for the deadlines of
    /// retention and compaction. The refusal of a record without a key names the record.
    Second,
    /// A spread stream has every feature. With several shards, the sender chooses the partition of each record.
    Third,
}

impl RuleSet {
    /// The rules for the new entries of a cluster at this version.
    pub fn of_cluster(version: u32) -> RuleSet {
        if version.has(Feature::ThirdStreamRules) {
            RuleSet::Third
        } else if version.has(Feature::SecondStreamRules) {
            RuleSet::Second
        } else {
            RuleSet::First
        }
    }

    /// Most partitions, and most offsets, of a producer's transaction.
    pub(crate) fn transaction_parts_max(self) -> u64 {
        match self {
            RuleSet::First => TRANSACTION_PARTS_MAX as u64,
            RuleSet::Second | RuleSet::Third => PARTITIONS_MAX,
        }
    }
}

impl Contract {
    /// Kafka's name of a setting that releases before cluster version 7 would ignore or reject with this value.
    pub fn setting_of_second_rules(&self) -> Option<&'static str> {
        let settings = [
            (MIN_COMPACTION_LAG, self.min_compaction_lag_ms() > 0),
            (MAX_COMPACTION_LAG, self.max_compaction_lag_ms().is_some()),
            ("delete.retention.ms", self.tombstone_retention_s > YEAR_S),
            ("max.message.bytes", self.batch_bytes_max < 1_024),
        ];
        settings.into_iter().find_map(|(name, is_used)| is_used.then_some(name))
    }
}

impl Command {
    /// The first cluster version whose releases can all carry out the command.
    pub fn cluster_version(&self) -> u32 {
        match &self.change {
            Change::Create { contract, .. } | Change::Alter { contract, .. }
                if contract.setting_of_second_rules().is_some() =>
            {
                Feature::SecondStreamRules.since()
            }
            Change::CommitAhead { .. } | Change::StageAhead { .. } => Feature::OffsetsAhead.since(),
            Change::AppendRouted { .. }
            | Change::Copy { .. }
            | Change::Copied { .. }
            | Change::NoteStarts { .. } => Feature::SpreadStreams.since(),
            Change::NoteEnds { .. }
            | Change::Recall { .. }
            | Change::Enlist { .. }
            | Change::Admit(_)
            | Change::Mark(_) => Feature::ThirdStreamRules.since(),
            Change::Restore { step: crate::RestoreStep::KeptStream(_), .. } => Feature::Reshard.since(),
            Change::Restore { .. } => Feature::CompleteRestores.since(),
            _ => Feature::Streams.since(),
        }
    }
}

impl TxnPart {
    /// The first cluster version whose releases can all carry out this part.
    pub fn cluster_version(&self) -> u32 {
        if self.is_routed() {
            return Feature::ThirdStreamRules.since();
        }
        let has_id = self.steps().any(|step| matches!(step, TxnStep::CommitPolled { .. }));
        if has_id { Feature::CommitStreamIds.since() } else { Feature::Streams.since() }
    }
}

impl Query {
    /// The first cluster version whose releases can all answer the query.
    pub fn cluster_version(&self) -> u32 {
        match self {
            Query::SegmentAge { .. }
            | Query::Transactions { .. }
            | Query::Transaction { .. }
            | Query::Producers { .. } => Feature::StreamInspection.since(),
            Query::Bounds { .. }
            | Query::Names { .. }
            | Query::Backlogs { .. }
            | Query::OfferWithin { .. }
            | Query::Copies { .. }
            | Query::RestoredId { .. } => Feature::SpreadStreams.since(),
            Query::Admitted { .. } | Query::Stranded => Feature::ThirdStreamRules.since(),
            Query::Restored { .. } => Feature::CompleteRestores.since(),
            _ => Feature::Streams.since(),
        }
    }
}
