//! Any sequence of entries, checkpoints, installs and crashes leaves the same rows as a plain table.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;
use storage::{CheckpointDone, CheckpointJob, InstallDone, InstallJob, MemFiles, ReadRows, RowMeta, Store};
use types::{GroupId, LogPosition};

use super::support::{
    AFTER_ALL, GroupModel, Model, change, checkpoint, fill, open, random, read, read_back, snapshot, value,
};

#[derive(Clone, Debug)]
enum Op {
    Put { group: u64, key: Vec<u8>, bytes: usize, keep: bool },
    Delete { group: u64, key: Vec<u8>, keep: bool },
    BeginCheckpoint,
    BeginInstall { group: u64 },
    RunJob,
    FinishJob,
    AbortCheckpoint,
    Crash { seed: u64 },
    Page { group: u64, start: Vec<u8>, end: Option<Vec<u8>>, limit: usize },
    Check,
}

/// Few and short keys, so that operations meet on the same ones.
fn key() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(b'a'), Just(255)], 0..4)
}

/// Neighbouring groups, and the last possible one.
fn group() -> impl Strategy<Value = u64> {
    prop_oneof![Just(1), Just(2), Just(u64::MAX)]
}

fn op() -> impl Strategy<Value = Op> {
    let bytes = prop_oneof![Just(0usize), Just(64), Just(65), 0..6_000usize];
    prop_oneof![
        12 => (group(), key(), bytes, any::<bool>())
            .prop_map(|(group, key, bytes, keep)| Op::Put { group, key, bytes, keep }),
        4 => (group(), key(), any::<bool>()).prop_map(|(group, key, keep)| Op::Delete { group, key, keep }),
        4 => Just(Op::BeginCheckpoint),
        1 => group().prop_map(|group| Op::BeginInstall { group }),
        4 => Just(Op::RunJob),
        4 => Just(Op::FinishJob),
        1 => Just(Op::AbortCheckpoint),
        1 => any::<u64>().prop_map(|seed| Op::Crash { seed }),
        3 => (group(), key(), proptest::option::of(key()), 1..4usize)
            .prop_map(|(group, start, end, limit)| Op::Page { group, start, end, limit }),
        2 => Just(Op::Check),
    ]
}

enum Job {
    Checkpoint(CheckpointJob, Model),
    Install(Box<InstallJob>, GroupModel),
}

enum JobResult {
    Checkpoint(CheckpointDone),
    Install(InstallDone, GroupModel),
}

struct World {
    files: MemFiles,
    store: Store,
    donor: Store,
    donor_model: Model,
    /// The applied state.
    current: Model,
    /// State on disk after the last finished job.
    viewed: Model,
    /// State on disk after the last job that ran.
    durable: Model,
    installing: BTreeSet<GroupId>,
    jobs: VecDeque<Job>,
    done: VecDeque<(JobResult, Model)>,
    salt: u64,
}

impl World {
    fn new() -> World {
        let files = MemFiles::new();
        let mut donor = open(&MemFiles::new()).unwrap();
        let groups = [GroupId(1), GroupId(2), GroupId(u64::MAX)];
        let donor_model = groups.map(|group| (group, fill(&mut donor, group, 12, group.0)));
        checkpoint(&mut donor).unwrap();
        World {
            store: open(&files).unwrap(),
            files,
            donor,
            donor_model: BTreeMap::from(donor_model),
            current: Model::new(),
            viewed: Model::new(),
            durable: Model::new(),
            installing: BTreeSet::new(),
            jobs: VecDeque::new(),
            done: VecDeque::new(),
            salt: 0,
        }
    }

    fn expected(&self, group: GroupId) -> GroupModel {
        let model = if self.installing.contains(&group) { &self.viewed } else { &self.current };
        model.get(&group).cloned().unwrap_or_default()
    }

    fn apply(&mut self, group: u64, key: &[u8], bytes: Option<usize>, keep: bool) {
        let group = GroupId(group);
        if self.installing.contains(&group) {
            return;
        }
        self.salt += 1;
        let value = bytes.map(|bytes| value(bytes, self.salt));
        change(&mut self.store, self.current.entry(group).or_default(), group, key, value, keep);
    }

    fn begin_install(&mut self, group: GroupId) {
        if !self.installing.insert(group) {
            return;
        }
        let mut staging = self.store.begin_staging(group).unwrap();
        for piece in snapshot(&self.donor, group).unwrap() {
            staging.append(&piece.data).unwrap();
        }
        let model = self.donor_model[&group].clone();
        let position = LogPosition { index: model.state.applied_index, term: model.state.applied_term };
        let job = self.store.begin_install(group, staging, position).unwrap();
        self.jobs.push_back(Job::Install(Box::new(job), model));
    }

    fn run_job(&mut self) {
        let done = match self.jobs.pop_front() {
            Some(Job::Checkpoint(job, model)) => {
                self.durable.extend(model);
                JobResult::Checkpoint(job.run().unwrap())
            }
            Some(Job::Install(job, model)) => {
                self.durable.insert(job.group(), model.clone());
                JobResult::Install(job.run().unwrap(), model)
            }
            None => return,
        };
        self.done.push_back((done, self.durable.clone()));
    }

    fn finish_job(&mut self) {
        match self.done.pop_front() {
            Some((JobResult::Checkpoint(done), durable)) => {
                self.store.finish_checkpoint(done);
                self.viewed = durable;
            }
            Some((JobResult::Install(done, model), durable)) => {
                self.installing.remove(&done.group());
                self.current.insert(done.group(), model);
                self.store.finish_install(done);
                self.viewed = durable;
            }
            None => {}
        }
    }

    fn crash(&mut self, seed: u64) {
        self.files.crash(&mut random(seed));
        self.jobs.clear();
        self.done.clear();
        self.installing.clear();
        self.store = open(&self.files).unwrap();
        self.viewed = self.durable.clone();
        self.current = self.durable.clone();
        assert_eq!(self.store.memtable_bytes(), 0);
    }

    fn step(&mut self, op: Op) {
        match op {
            Op::Put { group, key, bytes, keep } => self.apply(group, &key, Some(bytes), keep),
            Op::Delete { group, key, keep } => self.apply(group, &key, None, keep),
            Op::BeginCheckpoint => {
                if let Some(job) = self.store.begin_checkpoint() {
                    let mut model = self.current.clone();
                    model.retain(|group, _| !self.installing.contains(group));
                    self.jobs.push_back(Job::Checkpoint(job, model));
                    assert!(self.store.begin_checkpoint().is_none(), "one at a time");
                }
            }
            Op::BeginInstall { group } => self.begin_install(GroupId(group)),
            Op::RunJob => self.run_job(),
            Op::FinishJob => self.finish_job(),
            Op::AbortCheckpoint => {
                if let Some(Job::Checkpoint(..)) = self.jobs.front() {
                    self.jobs.pop_front();
                    self.store.abort_checkpoint();
                }
            }
            Op::Crash { seed } => self.crash(seed),
            Op::Page { group, start, end, limit } => self.page(GroupId(group), start, end, limit),
            Op::Check => self.check(),
        }
    }

    fn page(&self, group: GroupId, start: Vec<u8>, end: Option<Vec<u8>>, limit: usize) {
        let mut found = Vec::new();
        let mut visit = |key: &[u8], row| {
            found.push((key.to_vec(), row));
            found.len() < limit
        };
        self.store.scan(group, &start, end.as_deref(), &mut visit).unwrap();
        let mut metas = Vec::new();
        let mut visit = |key: &[u8], meta| {
            metas.push((key.to_vec(), meta));
            metas.len() < limit
        };
        self.store.scan_meta(group, &start, end.as_deref(), &mut visit).unwrap();
        let described: Vec<_> = found.iter().map(|(key, row)| (key.clone(), RowMeta::of(row))).collect();
        assert_eq!(metas, described);
        let rows = self.expected(group).rows.into_iter();
        let rows = rows.filter(|(key, _)| *key >= start && end.as_ref().is_none_or(|end| key < end));
        let rows = Vec::from_iter(rows);
        assert_eq!(found, rows[..limit.min(rows.len())]);
        let highest = rows.into_iter().rev().take(limit).map(|(key, row)| (key, RowMeta::of(&row)));
        let end = end.as_deref().unwrap_or(&AFTER_ALL);
        assert_eq!(read_back(&self.store, group, &start, end, limit).unwrap(), Vec::from_iter(highest));
    }

    fn check(&self) {
        for group in [GroupId(1), GroupId(2), GroupId(3), GroupId(u64::MAX)] {
            let expected = self.expected(group);
            assert_eq!(read(&self.store, group).unwrap(), expected);
            for (key, row) in &expected.rows {
                assert_eq!(self.store.get(group, key).unwrap().as_ref(), Some(row));
                assert_eq!(self.store.meta(group, key).unwrap(), Some(RowMeta::of(row)));
            }
            assert_eq!(self.store.get(group, b"absent").unwrap(), None);
            assert_eq!(self.store.meta(group, b"absent").unwrap(), None);
            let viewed = self.viewed.get(&group).cloned().unwrap_or_default();
            assert_eq!(self.store.checkpointed(group), viewed.state);
            assert_eq!(self.store.scrub(group).unwrap(), viewed.state.state_hash);
        }
        let mut groups: BTreeSet<GroupId> = self.viewed.keys().copied().collect();
        groups.extend(self.current.keys().filter(|group| !self.installing.contains(group)));
        assert_eq!(self.store.groups(), Vec::from_iter(groups));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn the_store_equals_a_plain_table(ops in proptest::collection::vec(op(), 1..80)) {
        let mut world = World::new();
        for op in ops {
            world.step(op);
        }
        world.check();
        while !world.jobs.is_empty() || !world.done.is_empty() {
            world.run_job();
            world.finish_job();
        }
        world.check();
        world.crash(1);
        world.check();
    }
}

/// Two runs of the same history leave the same bytes on disk.
#[test]
fn equal_calls_give_equal_bytes() {
    let run = || {
        let files = MemFiles::new();
        let mut store = open(&files).unwrap();
        for seed in 0..4 {
            fill(&mut store, GroupId(seed + 1), 40, seed);
            checkpoint(&mut store).unwrap();
        }
        let pieces = snapshot(&store, GroupId(2)).unwrap();
        drop(store);
        (files.contents("state.redb"), pieces)
    };
    assert!(run() == run(), "equal bytes");
}

/// Deleting long values takes almost no space, although the history keeps them.
#[test]
fn a_value_that_moves_to_the_history_is_not_written_again() {
    const GROUP: GroupId = GroupId(1);
    let files = MemFiles::new();
    let (mut store, mut model) = (open(&files).unwrap(), GroupModel::default());
    let keys: Vec<Vec<u8>> = (0..20).map(|number: u8| vec![b'k', number]).collect();
    for (key, salt) in keys.iter().zip(0..) {
        change(&mut store, &mut model, GROUP, key, Some(value(500_000, salt)), true);
    }
    checkpoint(&mut store).unwrap();
    let before = files.used_bytes();
    files.set_capacity(Some(before + store.checkpoint_bytes_least() + (1 << 20)));
    for key in &keys {
        change(&mut store, &mut model, GROUP, key, None, true);
    }
    assert!(store.memtable_bytes() < 20_000, "{} bytes in memory", store.memtable_bytes());
    checkpoint(&mut store).unwrap();
    assert_eq!(read(&store, GROUP).unwrap(), model);
    assert_eq!(store.scrub(GROUP).unwrap(), model.state.state_hash);
    assert!(files.used_bytes() < before + (1 << 20));
}

/// Long runs of new keys end at an old key, at a changed or deleted key, and at the rows of the next group.
#[test]
fn many_new_keys_between_old_ones_are_all_stored() {
    const GROUP: GroupId = GroupId(1);
    let files = MemFiles::new();
    let (mut store, mut model) = (open(&files).unwrap(), GroupModel::default());
    fill(&mut store, GroupId(2), 10, 0);
    for (step, untouched) in [(100, 1), (1, 200), (1, 500)] {
        for number in (0..700_u64).step_by(step).filter(|number| *number != untouched) {
            let value = (number % 250 != 150).then(|| value(number as usize % 3 * 60, number));
            change(&mut store, &mut model, GROUP, &number.to_be_bytes(), value, true);
        }
        checkpoint(&mut store).unwrap();
        assert_eq!(read(&store, GROUP).unwrap(), model);
        assert_eq!(store.scrub(GROUP).unwrap(), model.state.state_hash);
        store.scrub(GroupId(2)).unwrap();
    }
}
