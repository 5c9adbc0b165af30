//! The search for runs whose wakeups are lost. An operator may have removed their jobs, or a recovery may have kept only
//! one shard's part of a transaction.
//!
//! A search notes the runs that need a job, strikes out those with an unfinished job, and wakes the rest unless they have
//! changed meanwhile. It thus appends nothing behind a backlog, however long that is. A job that changes its state during
//! the search can cause one surplus wakeup.

use std::collections::{BTreeMap, VecDeque};

use keyspace::{Item, KeyRange, prefix_range};
use stream::JobState;
use stream::consume::jobs::{JobCursor, list_jobs, queue_counts};
use stream::consume::{PageLimits, Streams};
use types::Problem;
use types::limits::RANGE_ITEMS_MAX;
use xxhash_rust::xxh3::xxh3_64;

use crate::batches::{Guess, apply_all};
use crate::inspect::overdue;
use crate::keys::{RunKeys, by_state, digest_in, digest_of};
use crate::queue::{queue_name, remind};
use crate::store::{Listing, page};
use crate::{State, Store};

/// Most pages of runs or jobs in one call, which bounds its cost however many runs there are.
const PAGES_MAX: usize = 100;
/// Most jobs of a page.
const PAGE_JOBS: usize = 1_000;
/// The order in which a job passes the states while its run stays as it is, so that no list misses it.
const JOB_STATES: [JobState; 5] =
    [JobState::Waiting, JobState::Retrying, JobState::Running, JobState::Dying, JobState::Dead];

/// The progress of the search in one function. It takes about 30 bytes for each run that needs a job.
#[derive(Debug, Default)]
pub struct Search {
    /// The runs without a known job: the hash of each digest, and the revision of its key in the index.
    suspects: BTreeMap<u64, u64>,
    stages: VecDeque<Stage>,
}

#[derive(Clone, Debug)]
enum Stage {
    /// Notes the runs in a part of the index.
    Note(KeyRange),
    /// Counts the jobs. The count ends each list, which new jobs could otherwise prolong for ever.
    Count,
    /// Strikes out the runs of the jobs in a state.
    Strike { state: JobState, cursor: JobCursor, jobs_left: u64 },
    /// Wakes the remaining suspects in a part of the index.
    Wake(KeyRange),
}

impl Search {
    /// Whether no search is under way. The next call then begins one.
    pub fn is_over(&self) -> bool {
        self.stages.is_empty()
    }

    /// Does a bounded part of the search, and returns the number of runs that it has woken.
    ///
    /// # Errors
    /// Those of the store. The next call continues.
    pub async fn advance<S: Store, Q: Streams<Error = Problem>>(
        &mut self,
        store: &S,
        streams: &Q,
        function: &str,
    ) -> Result<u64, Problem> {
        if self.is_over() {
            let [queued, running] =
                [State::Queued, State::Running].map(|state| prefix_range(&by_state(function, Some(state))));
            let ranges = [queued, running, overdue(function, store.wall_ms())];
            self.stages.extend(ranges.clone().map(Stage::Note));
            self.stages.push_back(Stage::Count);
            self.stages.extend(ranges.map(Stage::Wake));
        }
        let (queue, mut woken) = (queue_name(function), 0);
        for _ in 0..PAGES_MAX {
            let Some(stage) = self.stages.front().cloned() else { break };
            let next_stages = match stage {
                Stage::Note(range) => {
                    let (items, rest) = backwards(store, range).await?;
                    self.suspects.extend(items.iter().filter_map(suspect_of));
                    Vec::from_iter(rest.map(Stage::Note))
                }
                Stage::Count => {
                    let (jobs, unavailable) = queue_counts(streams, &queue, &queue).await?;
                    if !unavailable.is_empty() {
                        return Ok(woken);
                    }
                    // New jobs can get their turns before older ones, so each list has room for as many again.
                    let (cursor, jobs_left) = (JobCursor::default(), 2 * jobs.counts.sum());
                    JOB_STATES.map(|state| Stage::Strike { state, cursor, jobs_left }).to_vec()
                }
                Stage::Strike { state, cursor, jobs_left } => {
                    let wanted =
                        PageLimits { records: PAGE_JOBS, bytes: stream::limits::PAGE_BYTES_MAX, wait_ms: 0 };
                    let listed =
                        list_jobs(streams, (queue.as_str(), queue.as_str()), state, cursor, wanted).await?;
                    for job in &listed.jobs {
                        let id = String::from_utf8_lossy(job.record.value.as_deref().unwrap_or_default());
                        self.suspects.remove(&xxh3_64(digest_of(function, &id).as_bytes()));
                    }
                    let jobs_left = jobs_left.saturating_sub(listed.jobs.len() as u64);
                    let next = listed.next.filter(|_| jobs_left > 0);
                    Vec::from_iter(next.map(|cursor| Stage::Strike { state, cursor, jobs_left }))
                }
                Stage::Wake(range) => {
                    let (mut items, rest) = backwards(store, range).await?;
                    items.retain(|item| {
                        suspect_of(item)
                            .is_some_and(|(hash, revision)| self.suspects.get(&hash) == Some(&revision))
                    });
                    let runs = RunKeys::of_index(&items);
                    let reminded = apply_all(store, &runs, remind, Guess::Nothing).await?;
                    woken += reminded.into_iter().map(u64::from).sum::<u64>();
                    Vec::from_iter(rest.map(Stage::Wake))
                }
            };
            self.stages.pop_front();
            for stage in next_stages.into_iter().rev() {
                self.stages.push_front(stage);
            }
            let has_noted_all = !matches!(self.stages.front(), Some(Stage::Note(_)));
            if self.is_over() || has_noted_all && self.suspects.is_empty() {
                *self = Search::default();
            }
        }
        Ok(woken)
    }
}

fn suspect_of(item: &Item) -> Option<(u64, u64)> {
    Some((xxh3_64(digest_in(&item.key)?.as_bytes()), item.row.mod_revision))
}

/// The last page of a part of the index, and the rest of that part. New runs thus do not prolong a search.
async fn backwards<S: Store>(store: &S, range: KeyRange) -> Result<(Vec<Item>, Option<KeyRange>), Problem> {
    let (items, next) = page(store, range.clone(), RANGE_ITEMS_MAX, Listing::KeysBackwards).await?;
    Ok((items, next.map(|end| KeyRange { start: range.start, end: Some(end) })))
}
