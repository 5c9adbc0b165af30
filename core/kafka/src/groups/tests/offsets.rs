//! Answers to commits and fetches of offsets.

use stream::{CommittedOffset, GroupOffset, Partition, Refusal, limits::METADATA_BYTES_MAX};

use super::*;
use crate::groups::offsets::{Verdicts, answer, fetched};

#[test]
fn each_partition_of_a_commit_has_its_own_code() {
    let offsets = [(3, 7, 0), (9, 7, 0), (1, 7, METADATA_BYTES_MAX + 1), (0, 7, 0), (2, -1, 0)];
    let partitions = offsets.map(|(partition_index, committed_offset, bytes)| NewOffset {
        partition_index,
        committed_offset,
        committed_metadata: "m".repeat(bytes),
        ..Default::default()
    });
    let (request, mut verdicts) =
        ([Topic { name: "a".into(), partitions: partitions.into() }], Verdicts::default());
    let (commits, cleared) = verdicts.sort(&request, &topics(1, [4, 0, 0]));
    assert_eq!(cleared, [Partition::new("a", 2)]);
    let sent = commits.into_iter().map(|commit| commit.at).chain(cleared).collect();
    verdicts.record(sent, vec![Ok(()), Err(Refusal::NeedsTransaction), Ok(())]);
    let answered = answer(&request, |new| new.partition_index, &Ok(verdicts)).remove(0);
    assert_eq!(
        answered.map(|partition| partition.error_code).partitions,
        [
            Code::POLICY_VIOLATION,
            Code::UNKNOWN_TOPIC_OR_PARTITION,
            Code::OFFSET_METADATA_TOO_LARGE,
            Code::NONE,
            Code::NONE
        ]
    );
}

#[test]
fn a_fetch_reports_no_offset_only_if_none_is_committed() {
    let stored = [(0, Some(5), false), (1, Some(6), true), (2, None, true)].map(|(index, next, staged)| {
        let committed = next.map(|next| CommittedOffset { next, ..Default::default() });
        let (bounds, committed_ms, owner, attempts, lag, oldest_ms) = Default::default();
        let at = Partition::new("a", index);
        GroupOffset { at, bounds, committed, committed_ms, staged, owner, attempts, lag, oldest_ms }
    });
    let fetch = |partitions: Option<Vec<i32>>, stable, stored| {
        let topics = partitions.map(|partitions| vec![Topic { name: "a".into(), partitions }]);
        let answered = fetched(WantedOffsets { topics, ..Default::default() }, stable, stored);
        answered.topics[0].map(|offset| (offset.committed_offset, offset.error_code)).partitions
    };
    let unstable = (-1, Code::UNSTABLE_OFFSET_COMMIT);
    assert_eq!(fetch(None, false, Ok(stored.to_vec())), [(5, Code::NONE), (6, Code::NONE)]);
    assert_eq!(
        fetch(Some(vec![0, 0, 1, 2, 3]), true, Ok(stored.to_vec())),
        [(5, Code::NONE), unstable, unstable, (-1, Code::NONE)]
    );
    assert_eq!(fetch(Some(vec![0]), false, Err(Refusal::OtherTerm.into())), [(-1, Code::NOT_COORDINATOR)]);
}
