//! Translation between the offset requests of Kafka and those of the state machine.

use std::collections::{BTreeMap, BTreeSet};

use stream::{Commit, CommittedOffset, GroupOffset, Partition, Refusal, limits::METADATA_BYTES_MAX};

use super::messages::{FetchedOffset, FetchedOffsets, NewOffset, PartitionCode, WantedOffsets};
use crate::{Code, Failure, Role, Topics, codec::Topic};

/// The code for each partition of a request. A partition that the request repeats gets any of its errors.
#[derive(Debug, Default)]
pub struct Verdicts {
    partitions: BTreeMap<Partition, Code>,
    topics: BTreeMap<String, Code>,
}

impl Verdicts {
    /// Refuses a partition that exists.
    pub fn refuse(&mut self, at: Partition, code: Code) {
        self.partitions.insert(at, code);
    }

    /// Refuses all partitions of a topic, whether they exist or not.
    pub fn refuse_topic(&mut self, name: &str, code: Code) {
        self.topics.insert(name.to_owned(), code);
    }

    /// Records the results of a change of these partitions.
    pub fn record(&mut self, partitions: Vec<Partition>, results: Vec<Result<(), Refusal>>) {
        for (at, result) in partitions.into_iter().zip(results) {
            let code = self.partitions.entry(at).or_default();
            if let Err(refusal) = result {
                *code = Failure::from(refusal).code(Role::Coordinator);
            }
        }
    }

    /// The offsets to commit, and the partitions with a negative offset, which stands for none.
    pub fn sort(&mut self, request: &[Topic<NewOffset>], topics: &Topics) -> (Vec<Commit>, Vec<Partition>) {
        let mut last = BTreeMap::new();
        for topic in request {
            let existing = |new: &NewOffset| topics.partition(&topic.name, new.partition_index).ok();
            last.extend(topic.partitions.iter().filter_map(|new| Some((existing(new)?, new))));
        }
        let (mut commits, mut cleared) = (Vec::new(), Vec::new());
        for (at, new) in last {
            if new.committed_metadata.len() > METADATA_BYTES_MAX {
                self.refuse(at, Code::OFFSET_METADATA_TOO_LARGE);
            } else if let Ok(next) = u64::try_from(new.committed_offset) {
                let leader_epoch = (new.committed_leader_epoch >= 0).then_some(new.committed_leader_epoch);
                let offset = CommittedOffset { next, leader_epoch, metadata: new.committed_metadata.clone() };
                commits.push(Commit { at, offset });
            } else {
                cleared.push(at);
            }
        }
        (commits, cleared)
    }
}

/// The answer for each partition of a request. A partition without a verdict does not exist.
pub fn answer<P>(
    request: &[Topic<P>],
    index: fn(&P) -> i32,
    result: &Result<Verdicts, Failure>,
) -> Vec<Topic<PartitionCode>> {
    let answer = |topic: &Topic<P>| {
        let mut at = Partition::new(&topic.name, 0);
        topic.map(|partition| {
            at.partition = index(partition).cast_unsigned();
            let error_code = match result {
                Ok(Verdicts { partitions, topics }) => {
                    let code = topics.get(&at.stream).or(partitions.get(&at));
                    code.copied().unwrap_or(Code::UNKNOWN_TOPIC_OR_PARTITION)
                }
                Err(failure) => failure.code(Role::Coordinator),
            };
            PartitionCode { partition_index: index(partition), error_code }
        })
    };
    request.iter().map(answer).collect()
}

/// The answer to an OffsetFetch for one group. A failure is also set on each partition: old clients look only there,
/// and would take the offset -1 for a reason to start over.
pub fn fetched(
    wanted: WantedOffsets,
    stable: bool,
    stored: Result<Vec<GroupOffset>, Failure>,
) -> FetchedOffsets {
    let (error_code, _) = Role::Coordinator.report(&stored);
    let mut known = BTreeMap::<String, BTreeMap<i32, FetchedOffset>>::new();
    for GroupOffset { at, committed, staged, .. } in stored.unwrap_or_default() {
        let blank = FetchedOffset { partition_index: at.partition.cast_signed(), ..Default::default() };
        let offset = match committed {
            _ if staged && stable => FetchedOffset { error_code: Code::UNSTABLE_OFFSET_COMMIT, ..blank },
            Some(CommittedOffset { next, leader_epoch, metadata }) => FetchedOffset {
                committed_offset: next.cast_signed(),
                committed_leader_epoch: leader_epoch.unwrap_or(-1),
                metadata,
                ..blank
            },
            None => continue,
        };
        known.entry(at.stream).or_default().insert(offset.partition_index, offset);
    }
    let Some(named) = wanted.topics else {
        let topics =
            known.into_iter().map(|(name, all)| Topic { name, partitions: all.into_values().collect() });
        return FetchedOffsets { group_id: wanted.group_id, topics: topics.collect(), error_code };
    };
    // A repeated partition is answered once, so that a small request cannot multiply stored metadata.
    let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
    let topics = named.into_iter().map(|mut topic| {
        let (seen, known) = (seen.entry(topic.name.clone()).or_default(), known.get(&topic.name));
        topic.partitions.retain(|index| seen.insert(*index));
        topic.map(|&partition_index| {
            let offset = known.and_then(|known| known.get(&partition_index)).cloned();
            offset.unwrap_or(FetchedOffset { partition_index, error_code, ..Default::default() })
        })
    });
    FetchedOffsets { group_id: wanted.group_id, topics: topics.collect(), error_code }
}
