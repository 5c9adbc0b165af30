//! Reminders that their clients cancel, move or replace just when they are due, unique jobs that no worker takes, and two
//! schedules on the same stream. `checks/schedules.rs` judges their history.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use keyspace::{Command, Outcome, Txn, TxnOp, TxnOutcome};
use node::{Op, ReplyBody};
use scenario::swarm::Feature;
use stream::{
    Answer, Change, Cleanup, Contract, DelayResult, DelayedAnswer, DelayedChange, DelayedItem, DelayedQuery,
    Due, NewRecord, Partition, Query, RecordPosition, Timing, TxnStep,
    consume::{self, PageLimits, Streams},
    limits::{DELAYED_PAGE_MAX, SCHEDULE_EVERY_MS_MIN},
};
use types::Applied;

use super::{
    Customer,
    consumer::Connection,
    jobs::may_have_shards,
    request,
    users::{PARTITIONS, number_in},
};
use crate::{
    checks::schedules::{AppendedRecords, Reminder, ScheduleChecker},
    world::{World, plan::MS},
};

const STREAM: &str = "reminders";
const SCHEDULES: [&str; 2] = ["report", "sweep"];
/// The beginning of the names of unique jobs.
const UNIQUE: &str = "unique/";
const REMINDING_CLIENTS: u32 = 2;
/// The shortest and the longest delay of a reminder.
const DELAYS_MS: (u64, u64) = (50, 400);
/// A change is sent at most this long before or after the due time. It is about one round of the leader's dispatch.
const NEAR_MS: u64 = 60;

type Reminders = Rc<RefCell<BTreeMap<i64, Reminder>>>;

impl World {
    pub(super) fn spawn_schedule_clients(&mut self) {
        let reminders = Reminders::default();
        for number in 0..REMINDING_CLIENTS {
            let reminders = reminders.clone();
            self.spawn_feature(Feature::Schedules, number, async move |client| {
                while client.begin_round().await {
                    if client.chance(200) {
                        put_twice(&client, &reminders, number).await;
                    } else {
                        remind(&client, &reminders, number).await;
                    }
                    client.think().await;
                }
            });
        }
        self.spawn_feature(Feature::Schedules, REMINDING_CLIENTS, move |client| operate(client, reminders));
    }
}

/// The result of a step, which is sent once.
#[derive(Clone, Copy)]
enum StepResult {
    Done(RecordPosition),
    Refused,
    Unknown,
}

/// Sends a step in a transaction that may also write a key, which may lie in another shard.
async fn send(client: &Customer, step: TxnStep) -> StepResult {
    let key = format!("reminded/{}", client.below(8)).into();
    let then = Vec::from_iter(client.chance(500).then_some(TxnOp::Increment { key, by: 1 }));
    let command = Command::StreamTxn { txn: Txn { then, ..Txn::default() }, streams: vec![step].into() };
    client.choose_node();
    match client.attempt(request(Op::Command(command))).await.map(|reply| reply.body) {
        Ok(ReplyBody::Outcome(
            Outcome::StreamTxn { txn: TxnOutcome::Done { .. }, appended }
            | Outcome::Across { txn: TxnOutcome::Done { .. }, appended, .. },
        )) => StepResult::Done(appended[0]),
        Err(problem) if problem.applied != Applied::NotApplied => StepResult::Unknown,
        Ok(_) | Err(_) => StepResult::Refused,
    }
}

async fn change(client: &Customer, change: DelayedChange) -> StepResult {
    send(client, TxnStep::Delayed { stream: STREAM.into(), change }).await
}

/// Stores a reminder, under a name or with an assigned ID. Returns its number, and its ID if that is known.
async fn put(
    client: &Customer,
    reminders: &Reminders,
    name: Option<String>,
    due: Due,
) -> (i64, StepResult, Option<String>) {
    let (number, sent_us) = (client.unique() as i64, client.now_us());
    let partition = client.below(PARTITIONS as u64) as u32;
    let record = NewRecord {
        partition: Some(partition),
        value: Some(number.to_string().into()),
        due,
        ..NewRecord::default()
    };
    let result = match name.clone() {
        Some(name) if name.starts_with(UNIQUE) => {
            change(client, DelayedChange::Put { name, record, replaces: false }).await
        }
        Some(name) if due.is_relative() => {
            change(client, DelayedChange::Debounce { name, record, delay_max_ms: DELAYS_MS.1 }).await
        }
        Some(name) => change(client, DelayedChange::Put { name, record, replaces: true }).await,
        None => send(client, TxnStep::Append { stream: STREAM.into(), record }).await,
    };
    let (end_us, id) = match result {
        StepResult::Done(RecordPosition {
            partition, delay: Some(DelayResult::Assigned(number)), ..
        }) => (client.now_us(), Some(stream::assigned_id(partition, number))),
        StepResult::Done(_) => (client.now_us(), name.clone()),
        StepResult::Refused | StepResult::Unknown => (u64::MAX, None),
    };
    let reminder =
        Reminder { is_named: name.is_some(), partition, put_us: sent_us..end_us, ..Reminder::default() };
    reminders.borrow_mut().insert(number, reminder);
    (number, result, id)
}

async fn remind(client: &Customer, reminders: &Reminders, own: u32) -> Option<()> {
    client.choose_node();
    let (now_ms, begun_us) = (client.inspect(|_, now| now.wall_ms).await?, client.now_us());
    let delay_ms = DELAYS_MS.0 + client.below(DELAYS_MS.1 - DELAYS_MS.0);
    let name = client.chance(500).then(|| format!("remind/{own}/{}", client.unique()));
    // A cluster before its upgrade refuses the delays.
    let is_relative = client.chance(300);
    let due_in =
        |delay_ms| if is_relative { Due::of(None, Some(delay_ms)) } else { Due::At(now_ms + delay_ms) };
    let (number, _, id) = put(client, reminders, name.clone(), due_in(delay_ms)).await;
    let (id, _open) = (id?, client.enter(Feature::Schedules));
    let near_us = begun_us + (delay_ms + client.below(2 * NEAR_MS)).saturating_sub(NEAR_MS) * MS;
    client.pause(near_us.saturating_sub(client.now_us())).await;
    if client.chance(300) {
        change(client, DelayedChange::Move { id: id.clone(), due_ms: now_ms + delay_ms + NEAR_MS }).await;
    }
    let sent_us = client.now_us();
    let result = match client.below(4) {
        0 => return None,
        1 if name.is_some() => put(client, reminders, name, due_in(2 * delay_ms)).await.1,
        _ => change(client, DelayedChange::Cancel { id }).await,
    };
    let end_us = match result {
        StepResult::Done(result) if result.is_found() => client.now_us(),
        StepResult::Unknown => u64::MAX,
        StepResult::Done(_) | StepResult::Refused => return None,
    };
    reminders.borrow_mut().get_mut(&number)?.cancels_us.push(sent_us..end_us);
    Some(())
}

/// Puts a unique job, and again before or after its append. Only a cluster with unique jobs accepts the delays.
async fn put_twice(client: &Customer, reminders: &Reminders, own: u32) -> Option<()> {
    let name = format!("{UNIQUE}{own}/{}", client.unique());
    let due = || Due::of(None, Some(client.below(2) * DELAYS_MS.0));
    let (first, _, id) = put(client, reminders, Some(name), due()).await;
    let id = id?;
    client.pause(client.below(DELAYS_MS.1) * MS).await;
    let (number, ..) = put(client, reminders, Some(id), due()).await;
    reminders.borrow_mut().get_mut(&number)?.repeats = Some(first);
    Some(())
}

/// Creates the stream and the schedules, as a program does at each start.
async fn declare(client: &Customer) -> Option<()> {
    let connection = Connection::new(client);
    if connection.query(Query::Stream { stream: STREAM.into() }).await.is_err() {
        let contract = Box::new(Contract {
            partitions: PARTITIONS as u32,
            cleanup: vec![Cleanup::Consumed],
            groups: vec!["absent".into()],
            ..Contract::default()
        });
        connection.command(Change::Create { stream: STREAM.into(), contract }.into()).await.ok()?.ok()?;
    }
    for name in SCHEDULES {
        let record = NewRecord { value: Some(name.into()), ..NewRecord::default() };
        let timing = Timing::Every(SCHEDULE_EVERY_MS_MIN);
        let StepResult::Done(_) =
            change(client, DelayedChange::PutSchedule { name: name.into(), timing, record }).await
        else {
            return None;
        };
    }
    Some(())
}

/// Keeps the schedules during the faults. Then waits for all records, and checks the history.
async fn operate(client: Customer, reminders: Reminders) {
    while client.begin_round().await {
        if declare(&client).await.is_some() && client.chance(300) {
            let pause = DelayedChange::Pause { name: SCHEDULES[1].into(), is_paused: client.chance(300) };
            change(&client, pause).await;
        }
        client.pause(client.below(SCHEDULE_EVERY_MS_MIN) * MS).await;
    }
    while Rc::strong_count(&reminders) > 1 {
        client.back_off().await;
    }
    loop {
        client.begin_round().await;
        if declare(&client).await.is_some()
            && drain(&client).await.is_some()
            && let Some(appended) = read_all(&client).await.filter(|_| !client.is_cut())
            // A clock that stays behind makes a schedule wait.
            && (client.plan.has(Feature::WrongClocks) || appended.runs.keys().any(|(name, _)| name == SCHEDULES[0]))
        {
            let checker = ScheduleChecker {
                reminders: &reminders.borrow(),
                every_ms: SCHEDULE_EVERY_MS_MIN,
                eras: &client.shop.eras.borrow(),
                may_have_shards: client.plan.swarm.as_ref().is_some_and(may_have_shards),
                may_reshard: client.plan.has(Feature::Reshard),
                had_far_clock: client.shop.had_far_clock.get(),
            };
            return checker
                .violations(&appended)
                .into_iter()
                .for_each(|violation| client.require(Err(violation)));
        }
        client.back_off().await;
    }
}

/// Makes all waiting records due, since a wrong clock may have given them far times. Returns `None` unless none waits.
async fn drain(client: &Customer) -> Option<()> {
    let query = DelayedQuery::Records { after: None, limit: DELAYED_PAGE_MAX };
    let Answer::Delayed(DelayedAnswer::Page { items, .. }) =
        Connection::new(client).query(Query::Delayed { stream: STREAM.into(), query }).await.ok()?
    else {
        return None;
    };
    for DelayedItem { id, .. } in items.iter().filter(|_| client.plan.has(Feature::WrongClocks)) {
        change(client, DelayedChange::Move { id: id.clone(), due_ms: 0 }).await;
    }
    items.is_empty().then_some(())
}

async fn read_all(client: &Customer) -> Option<AppendedRecords> {
    let (connection, mut appended) = (Connection::new(client), AppendedRecords::default());
    let Answer::Stream { partitions, .. } =
        connection.query(Query::Stream { stream: STREAM.into() }).await.ok()?
    else {
        return None;
    };
    for (partition, bounds) in (0..).zip(partitions) {
        let (at, mut next) = (Partition::new(STREAM, partition), bounds.start);
        while next < bounds.end {
            let wanted = PageLimits { records: 1_000, bytes: 1 << 20, wait_ms: 0 };
            let page = consume::read(&connection, &at, next, wanted).await.ok()?;
            for record in page.records {
                let value = record.value.expect("each record has a value");
                let count = match number_in(&value) {
                    Some(number) => appended.reminders.entry(number).or_default(),
                    None => {
                        let name = String::from_utf8_lossy(&value).into_owned();
                        appended.runs.entry((name, record.timestamp_ms as u64)).or_default()
                    }
                };
                *count += 1;
            }
            next = page.next;
        }
    }
    Some(appended)
}
