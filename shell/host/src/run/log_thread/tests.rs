//! The log thread with a simulated disk: it reports no batch before it is durable, and loses nothing on a full
//! disk.

use std::{
    cell::RefCell,
    sync::Arc,
    time::{Duration, Instant},
};

use storage::{Files, Identity, MemFiles, wal::WalOptions};
use types::{ClusterId, Entry, GroupId, GroupWrite, HardState, NodeId, WriteBatch, WriteSeq};

use super::*;
use crate::run::{
    inbox::{Inbox, NodeMessage},
    shared::Shared,
};

const SEGMENT_BYTES: u64 = 64 * 1024;
/// Time limit of a test that would otherwise wait forever.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn open(files: &MemFiles) -> (Wal, storage::wal::RecoveredWal) {
    let identity = Identity { cluster: ClusterId([7; 16]), node: NodeId(0) };
    let options = WalOptions::new(SEGMENT_BYTES, 8 * 1024, 1);
    Wal::open(Arc::new(files.clone()), &identity, options).unwrap()
}

struct Fixture {
    files: MemFiles,
    inbox: Arc<Inbox>,
    /// Reports taken from the inbox and not yet checked.
    taken: RefCell<VecDeque<NodeMessage>>,
    jobs: mpsc::Sender<LogJob>,
    thread: thread::JoinHandle<()>,
}

fn fixture(files: MemFiles) -> Fixture {
    let inbox = Arc::new(Inbox::new(1, Arc::new(Metrics::default())));
    let (jobs, thread) = start(LogThread {
        wal: open(&files).0,
        files: Arc::new(files.clone()),
        node: Runner::new(Arc::new(Shared::new(1)), inbox.clone(), None),
        metrics: Arc::new(Metrics::default()),
        progress: crate::liveness::Liveness::new(Duration::ZERO).log,
    });
    Fixture { files, inbox, taken: RefCell::default(), jobs, thread }
}

fn batch(index: u64, data_bytes: usize) -> WriteBatch {
    let entries = vec![Entry { index, term: 1, data: vec![index as u8; data_bytes].into() }];
    let write = GroupWrite { group: GroupId(2), reset: None, entries, hard_state: None };
    WriteBatch { seq: WriteSeq(index), groups: vec![write] }
}

fn vote(seq: u64, term: u64) -> WriteBatch {
    let hard_state = Some(HardState { term, vote: 1, commit: 0 });
    let write = GroupWrite { group: GroupId(2), reset: None, entries: Vec::new(), hard_state };
    WriteBatch { seq: WriteSeq(seq), groups: vec![write] }
}

impl Fixture {
    fn write(&self, batch: WriteBatch) {
        self.jobs.send(LogJob::Write(batch)).unwrap();
    }

    /// Takes reports until `last` matches one, and returns all of them.
    fn until(&self, last: impl Fn(&Input) -> bool) -> Vec<Input> {
        let end = Instant::now() + TEST_TIMEOUT;
        let mut reports = Vec::new();
        loop {
            assert!(Instant::now() < end, "still waiting after {reports:?}");
            let Some(message) = self.next(end) else { continue };
            let NodeMessage::Input(input) = message else { panic!("{message:?}") };
            let done = last(&input);
            reports.push(*input);
            if done {
                return reports;
            }
        }
    }

    fn next(&self, end: Instant) -> Option<NodeMessage> {
        let mut taken = self.taken.borrow_mut();
        if taken.is_empty() {
            let mut batch = Vec::new();
            self.inbox.set_deadline(end);
            self.inbox.wait();
            self.inbox.take(&mut batch);
            taken.extend(batch);
        }
        taken.pop_front()
    }

    fn until_written(&self, seq: u64) -> Vec<Input> {
        self.until(|input| matches!(input, Input::Written { seq: WriteSeq(written), .. } if *written == seq))
    }

    fn stop(self) -> MemFiles {
        drop(self.jobs);
        self.thread.join().unwrap();
        self.files
    }
}

#[test]
fn batches_are_reported_in_order_and_survive_a_crash_from_then_on() {
    let fixture = fixture(MemFiles::new());
    for index in 1..=100 {
        fixture.write(batch(index, 3_000));
    }
    let written = fixture.until_written(100);
    let seqs: Vec<u64> = written
        .iter()
        .filter_map(|input| match input {
            Input::Written { seq, .. } => Some(seq.0),
            Input::Space { .. } => None,
            other => panic!("{other:?}"),
        })
        .collect();
    assert!(seqs.is_sorted(), "{seqs:?}");
    // The disk as a crash at this moment would leave it.
    let disk = fixture.files.copy();
    disk.crash(&mut || 0);
    assert_eq!(open(&disk).1.groups[&GroupId(2)].entries.len(), 100);
    fixture.stop();
}

#[test]
fn a_full_disk_keeps_batches_in_order_and_resumes_when_there_is_space() {
    let files = MemFiles::new();
    let fixture = fixture(files.clone());
    fixture.write(batch(1, 100));
    fixture.until_written(1);
    files.set_capacity(Some(files.used_bytes()));
    // More data than the existing segments can take.
    for index in 2..=200 {
        fixture.write(batch(index, 3_000));
    }
    fixture.until(|input| matches!(input, Input::Space { log_is_full: true, .. }));
    files.set_capacity(None);
    let reports = fixture.until_written(200);
    let reported = reports.iter().any(|input| matches!(input, Input::Space { log_is_full: false, .. }));
    if !reported {
        fixture.until(|input| matches!(input, Input::Space { log_is_full: false, .. }));
    }
    let files = fixture.stop();
    assert_eq!(open(&files).1.groups[&GroupId(2)].entries.len(), 200);
}

#[test]
fn free_space_is_reported_while_votes_are_written() {
    let files = MemFiles::new();
    drop(open(&files));
    files.set_capacity(Some(files.used_bytes() + 1_000));
    let fixture = fixture(files);
    fixture.until(|input| matches!(input, Input::Space { free_bytes: 1_000, .. }));
    fixture.write(vote(1, 5));
    fixture.until_written(1);
    fixture.files.set_capacity(None);
    fixture.until(|input| matches!(input, Input::Space { free_bytes: u64::MAX, log_is_full: false, .. }));
    let files = fixture.stop();
    assert_eq!(open(&files).1.groups[&GroupId(2)].hard_state.term, 5);
}

#[test]
fn obsolete_log_files_are_freed() {
    let fixture = fixture(MemFiles::new());
    for index in 1..=200 {
        fixture.write(batch(index, 3_000));
    }
    fixture.until_written(200);
    let before = fixture.files.list().unwrap().len();
    fixture.jobs.send(LogJob::Retain([(GroupId(2), 200)].into())).unwrap();
    fixture.write(vote(201, 1));
    fixture.until_written(201);
    let files = fixture.stop();
    let after = files.list().unwrap().len();
    assert!(after < before, "{before} files, then {after}");
    assert_eq!(open(&files).1.groups[&GroupId(2)].entries.last().unwrap().index, 200);
}
