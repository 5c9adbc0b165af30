//! The keys of the jobs, and an operator who limits, pauses and cancels them. `checks/flow_control.rs` judges the history.

use std::rc::Rc;

use scenario::swarm::Feature;
use stream::{
    Answer, FlowChange, JobAnswer, JobChange, JobKey, JobQuery, JobRate, JobState, KeyState, Partition,
    Query, WaitReason,
    consume::{
        Streams,
        jobs::{cancel_key, change_jobs},
    },
};

use super::{GROUP, JOBS_MAX, Queue, STREAMS, times_of_change};
use crate::{
    checks::flow_control::{Key, Setting},
    clients::shared::{Customer, consumer::Connection},
};

/// Number of the keys that return. Each other key has a single job.
const TENANTS: u64 = 5;
/// The key with the most jobs.
const FLOODING: Key = Some(0);
/// The key whose jobs nearly always fail.
pub(super) const DOWN: Key = Some(1);
/// Rates that the workers would exceed: of a key, and of a queue.
const KEY_RATES: [JobRate; 4] = [rate(1, 2), rate(1, 1), rate(2, 1), rate(8, 1)];
const RATES: [JobRate; 2] = [rate(5, 1), rate(25, 2)];

const fn rate(jobs: u32, per_s: u32) -> JobRate {
    JobRate { jobs, per_s }
}

pub(super) fn draw_key(client: &Customer, number: i64) -> Key {
    match client.below(10) {
        0 => None,
        1..3 => Some(TENANTS + number.cast_unsigned()),
        3..5 => FLOODING,
        5 => DOWN,
        _ => Some(client.below(TENANTS)),
    }
}

fn job_key(key: u64) -> JobKey {
    JobKey::of(Some(key.to_string().as_bytes()))
}

/// One limit of each kind. The first four fit a key.
fn draw_limits(client: &Customer) -> [FlowChange; 6] {
    [
        FlowChange::KeyConcurrency(Some(client.pick(&[1, 1, 2, 3]))),
        FlowChange::KeyOrder(Some(true)),
        FlowChange::KeyRate(Some(client.pick(&KEY_RATES))),
        FlowChange::KeyBreaker(Some(client.pick(&[1, 2, 3]))),
        FlowChange::Concurrency(Some(client.pick(&[2, 3, 6]))),
        FlowChange::Rate(Some(client.pick(&RATES))),
    ]
}

/// The change that removes a limit or a pause.
fn removal(change: FlowChange) -> FlowChange {
    match change {
        FlowChange::Fair(_) => FlowChange::Fair(true),
        FlowChange::Paused(_) => FlowChange::Paused(false),
        FlowChange::Concurrency(_) => FlowChange::Concurrency(None),
        FlowChange::Rate(_) => FlowChange::Rate(None),
        FlowChange::KeyConcurrency(_) => FlowChange::KeyConcurrency(None),
        FlowChange::KeyRate(_) => FlowChange::KeyRate(None),
        FlowChange::KeyOrder(_) => FlowChange::KeyOrder(None),
        FlowChange::KeyBreaker(_) => FlowChange::KeyBreaker(None),
    }
}

/// Sets some limits as early as possible, and then changes them seldom, since the checks need times without changes.
pub(super) async fn run(client: Customer, queue: Rc<Queue>) {
    let mut first = Vec::from_iter(draw_limits(&client).into_iter().filter(|_| client.chance(300)));
    if first.contains(&FlowChange::KeyOrder(Some(true))) {
        // Order refuses a concurrency above 1.
        first.retain(|change| !matches!(change, FlowChange::KeyConcurrency(_)));
    }
    let mut paused = None;
    while client.begin_round().await {
        let _open = client.enter(Feature::FlowControl);
        if let Some(&change) = first.last() {
            if queue.set(&client, STREAMS[0], None, change).await {
                first.pop();
            } else {
                client.back_off().await;
            }
            continue;
        }
        // The stream with several partitions refuses the settings of keys.
        let (stream, tenant) = (STREAMS[usize::from(client.chance(250))], client.below(TENANTS));
        let key = client.chance(500).then_some(tenant);
        match (client.below(100), paused) {
            (0..30, Some((stream, key))) => {
                if queue.set(&client, stream, key, FlowChange::Paused(false)).await {
                    paused = None;
                }
            }
            (0..6, None) => {
                queue.set(&client, stream, key, FlowChange::Paused(true)).await;
                paused = Some((stream, key));
            }
            (30..42, _) => {
                let limit = client.pick(&draw_limits(&client)[..if key.is_some() { 4 } else { 6 }]);
                queue
                    .set(&client, stream, key, if client.chance(300) { removal(limit) } else { limit })
                    .await;
            }
            (42..45, _) => _ = queue.set(&client, stream, None, FlowChange::Fair(client.chance(600))).await,
            (45..48, _) => queue.cancel_backlog(&client, stream, tenant).await,
            (48..60, _) => queue.repeat_labels(&client).await,
            _ => {}
        }
        queue.note_ready_keys(&client, stream).await;
        client.think().await;
    }
}

/// Lists all keys that a stream's queues know.
pub(super) async fn read_keys(connection: &Connection<'_>, stream: &str) -> Option<Vec<KeyState>> {
    let (from, limit) = ((0, JobKey::default()), JOBS_MAX as u32);
    let query = JobQuery::Keys { stream: stream.into(), from, reason: None, limit };
    match connection.query(Query::Jobs { group: GROUP.into(), query }).await.ok()? {
        Answer::Jobs(JobAnswer::Keys { keys, .. }) => Some(keys),
        _ => None,
    }
}

impl Queue {
    /// Changes one setting, and returns whether that is known to have succeeded.
    async fn set(&self, client: &Customer, stream: &'static str, key: Key, change: FlowChange) -> bool {
        let sent_us = client.now_us();
        let set = JobChange::SetFlow { stream: stream.into(), key: key.map(job_key), changes: vec![change] };
        let is_set = change_jobs(&Connection::new(client), GROUP, set).await.map(|result| result.is_ok());
        let has_succeeded = matches!(is_set, Ok(true));
        if let Some(times_us) = times_of_change(client, sent_us, is_set) {
            self.history.borrow_mut().flow.settings.push(Setting { stream, key, change, times_us });
        }
        has_succeeded
    }

    /// Removes the settings under which the last jobs might never finish, or too late. A late request or an era may bring
    /// them back. The other limits stay, so a key that nothing wakes keeps the world from its end.
    pub(super) async fn lift_stops(&self, client: &Customer) {
        use FlowChange::{KeyOrder, KeyRate, Paused, Rate};
        let mut removals = Vec::new();
        for Setting { stream, key, change, .. } in &self.history.borrow().flow.settings {
            let lifted = (*stream, *key, removal(*change));
            if matches!(change, Paused(true) | Rate(Some(_)) | KeyRate(Some(_)) | KeyOrder(Some(true)))
                && !removals.contains(&lifted)
            {
                removals.push(lifted);
            }
        }
        for (stream, key, change) in removals {
            self.set(client, stream, key, change).await;
        }
    }

    async fn cancel_backlog(&self, client: &Customer, stream: &'static str, key: u64) {
        let sent_us = client.now_us();
        let times_us = match cancel_key(&Connection::new(client), (GROUP, stream), &job_key(key), None).await
        {
            Ok(cancelled) if cancelled.count == 0 => return,
            Ok(_) => sent_us..client.now_us(),
            // Any failure may follow some cancellations.
            Err(_) => sent_us..u64::MAX,
        };
        self.history.borrow_mut().flow.cancels.push((stream, Some(key), times_us));
    }

    /// Sends some earlier labels again, as a slow node would.
    async fn repeat_labels(&self, client: &Customer) {
        let place = client.below(self.sent_labels.borrow().len() as u64) as usize;
        let Some(labels) = self.sent_labels.borrow().get(place).cloned() else { return };
        // No outcome may change any job.
        drop(change_jobs(&Connection::new(client), GROUP, JobChange::Label(Box::new(labels))).await);
    }

    async fn note_ready_keys(&self, client: &Customer, stream: &str) {
        let sent_us = client.now_us();
        let keys = read_keys(&Connection::new(client), stream).await.unwrap_or_default();
        for KeyState { partition, counts, oldest, reason, .. } in keys {
            if reason == WaitReason::Worker
                && counts.sum() == counts[JobState::Waiting]
                && let Some(offset) = oldest
            {
                let ready = (Partition::new(stream, partition), offset, sent_us..client.now_us());
                self.history.borrow_mut().flow.ready.push(ready);
            }
        }
    }
}
