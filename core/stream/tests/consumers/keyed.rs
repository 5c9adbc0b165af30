//! A queue for the tests of flow control. Each letter of a text stands for a job with that key, and `-` for a job without
//! a key.

use stream::batch::Codec;
use stream::consume::Streams;
use stream::consume::jobs::{self, CancelledJobs, Job, QueueCounts, Work};
use stream::*;

use super::{
    jobs::{request, take},
    queues::{describe, with},
    replica::{Replica, at, done, record},
};

pub fn contract() -> Contract {
    Contract { groups: vec!["g".into()], ..Contract::default() }
}

/// A queue with these settings.
pub fn queue(changes: &[FlowChange]) -> Replica {
    let replica = with(contract());
    if !changes.is_empty() {
        set(&replica, None, changes);
    }
    replica
}

pub fn key(letter: char) -> JobKey {
    JobKey((letter != '-').then(|| letter.to_string().into()))
}

pub fn records(keys: &str) -> Vec<NewRecord> {
    keys.chars().map(|letter| NewRecord { key: key(letter).0, ..record("", Some("v")) }).collect()
}

pub fn add(replica: &Replica, keys: &str) {
    replica.append(&records(keys), Codec::None);
}

pub fn keys(jobs: &[Job]) -> String {
    jobs.iter().map(|job| job.record.key.as_ref().map_or('-', |key| char::from(key[0]))).collect()
}

/// Applies a change, which must survive its encoding, as must its result.
pub fn change(replica: &Replica, change: JobChange) -> Result<ChangeResult, Refusal> {
    let command = Command::from(Change::Jobs { group: "g".into(), change });
    assert_eq!(decode(&encode(&command, Vec::new())), Ok(command.clone()));
    let result = done(replica.command(command))??;
    assert_eq!(decode(&encode(&result, Vec::new())), Ok(result.clone()));
    Ok(result)
}

/// Like [`change`], for a query.
pub fn ask(replica: &Replica, query: JobQuery) -> Answer {
    let query = Query::Jobs { group: "g".into(), query };
    assert_eq!((query.validate(), decode(&encode(&query, Vec::new()))), (Ok(()), Ok(query.clone())));
    let answer = done(replica.query(query)).unwrap();
    assert_eq!(decode(&encode(&answer, Vec::new())), Ok(answer.clone()));
    answer
}

pub fn setting(of: Option<char>, changes: &[FlowChange]) -> JobChange {
    JobChange::SetFlow { stream: at().stream, key: of.map(key), changes: changes.to_vec() }
}

pub fn set(replica: &Replica, of: Option<char>, changes: &[FlowChange]) {
    change(replica, setting(of, changes)).unwrap();
}

pub fn token(job: &Job) -> JobToken {
    JobToken { at: job.at.clone(), offset: job.record.offset, token: job.span.token }
}

pub fn report(replica: &Replica, taken: &[Job], action: JobAction) -> Vec<JobOutcome> {
    let results = taken.iter().map(|job| (token(job), action.clone())).collect();
    done(jobs::work(replica, &Work { results, ..request(0) }, || std::future::ready(()))).unwrap().outcomes
}

/// Takes and finishes jobs, and returns their keys.
pub fn finish(replica: &Replica, max: u64) -> String {
    let taken = take(replica, max);
    report(replica, &taken, JobAction::Ack);
    keys(&taken)
}

pub fn fail(delay_ms: u64) -> JobAction {
    JobAction::Fail { error: "no".into(), delay_ms: Some(delay_ms) }
}

pub fn rate(jobs: u32, per_s: u32) -> Option<JobRate> {
    Some(JobRate { jobs, per_s })
}

pub fn counts(replica: &Replica) -> QueueCounts {
    done(jobs::job_counts(replica, "g")).unwrap().0.remove(0)
}

pub fn listed(replica: &Replica) -> Vec<KeyState> {
    let (page, next) = done(jobs::list_keys(replica, ("g", "s"), None, KeyCursor::default(), 100)).unwrap();
    assert_eq!(next, None);
    assert!(page.iter().all(|key| key.oldest_ms.is_some() == key.state.oldest.is_some()));
    page.into_iter().map(|key| key.state).collect()
}

pub fn cancel(replica: &Replica, letter: char) -> u64 {
    let CancelledJobs { count, next } =
        done(jobs::cancel_key(replica, ("g", "s"), &key(letter), None)).unwrap();
    assert!(next.is_none(), "no time has passed");
    count
}

/// The number of log entries that some requests cause.
pub fn entries(replica: &Replica, requests: impl FnOnce()) -> u64 {
    let before_ms = replica.now_ms();
    replica.command_ms.set(1);
    requests();
    replica.command_ms.set(0);
    replica.now_ms() - before_ms
}

/// Labels for the jobs from the queue's cursor on.
pub fn labels(replica: &Replica, keys: &str) -> JobChange {
    let unknown = LabelCursor { at: at(), stream_id: describe(replica).0.id, first_token: 0, offset: 0 };
    let Ok(ChangeResult::Labelled(from)) = change(replica, JobChange::Label(Labels::none(unknown).into()))
    else {
        panic!("no cursor")
    };
    let run = |(offset, letter): (u64, char)| KeyRun { offsets: offset..offset + 1, key: key(letter) };
    let runs = (from.offset..).zip(keys.chars()).map(run).collect();
    let end = from.offset + keys.len() as u64;
    JobChange::Label(Labels { from, start: 0, end, runs, continues: false }.into())
}
