//! One shard with a clock, and the requests of a worker.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use futures_util::FutureExt;
use keyspace::{Command, Effect, Outcome, Query, QueryAnswer, Terms, Txn, TxnOp, entry::encode_entry};
use runs::{
    Action, Claim, Commit, NewRun, NewStep, Operation, Reply, State, Status, Step, StepKind, Swept, Verdict,
};
use storage::{MemFiles, Store, StoreOptions};
use stream::{
    Answer, Change, ChangeResult, DelayedChange, DelayedQuery, DispatchPage, Fetch, FetchResults, JobAction,
    JobHolder, JobToken, Partition, Refusal, RuleSet, TxnStep,
    consume::{Streams, jobs},
};
use types::{ErrorCode, GroupId, LogPosition, Now, Problem, Sharding};

const GROUP: GroupId = GroupId(64);
pub const LEASE_MS: u64 = 30_000;
pub const HOUR_MS: u64 = 3_600_000;
pub const DAY_MS: u64 = 24 * HOUR_MS;

type Interference = Box<dyn FnOnce(&World)>;

pub struct World {
    store: RefCell<Store>,
    now: Cell<Now>,
    /// Number of log entries.
    pub entries: Cell<u64>,
    /// The time by which the clock of the runs' node is behind the leader's.
    pub lag_ms: Cell<u64>,
    /// The functions and the final states of the runs that have ended.
    pub ends: RefCell<Vec<(String, State)>>,
    pub quota_bytes: Cell<Option<u64>>,
    /// Whether the keyspace has reached its limit of named delayed records.
    pub is_out_of_timers: Cell<bool>,
    /// The most keys of a count's page.
    pub count_keys_max: Cell<u32>,
    sweep_cursor: RefCell<runs::SweepCursor>,
    interference: RefCell<Option<Interference>>,
}

/// The outcome of a request. Nothing here waits.
pub fn done<T>(request: impl Future<Output = T>) -> T {
    request.now_or_never().expect("no request waits")
}

pub fn code<T: std::fmt::Debug>(result: Result<T, Problem>) -> ErrorCode {
    result.unwrap_err().code
}

impl runs::Store for World {
    fn keyspace(&self) -> &str {
        "shop"
    }

    fn sharding(&self) -> Sharding {
        Sharding::ONE
    }

    fn wall_ms(&self) -> u64 {
        self.now.get().wall_ms - self.lag_ms.get()
    }

    fn note_end(&self, function: &str, state: State) {
        self.ends.borrow_mut().push((function.to_owned(), state));
    }

    async fn read(&self, mut query: Query) -> Result<QueryAnswer, Problem> {
        if let Query::Count { limit, .. } = &mut query {
            *limit = self.count_keys_max.get().min(*limit);
        }
        query.validate()?;
        Ok(self.answer(&query))
    }

    async fn write(&self, command: Command) -> Result<Outcome, Problem> {
        command.validate()?;
        let is_timer =
            |step: &TxnStep| matches!(step, TxnStep::Delayed { change: DelayedChange::Put { .. }, .. });
        if self.is_out_of_timers.get()
            && matches!(&command, Command::StreamTxn { streams, .. } if streams.steps().any(is_timer))
        {
            let refusal = Refusal::Limit { what: "named records".to_owned(), limit: 0 };
            return Ok(Outcome::Stream { revision: 0, result: Err(refusal) });
        }
        if let Some(interfere) = self.interference.take() {
            interfere(self);
        }
        Ok(self.apply(&command))
    }
}

impl Streams for World {
    type Error = Problem;

    async fn command(&self, command: stream::Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
        let Outcome::Stream { result, .. } = self.apply(&Command::Stream(command)) else {
            panic!("another outcome")
        };
        Ok(result)
    }

    async fn query(&self, query: stream::Query) -> Result<Answer, Problem> {
        let QueryAnswer::Stream { result, .. } = self.answer(&Query::Stream(query)) else {
            panic!("another answer")
        };
        Ok(result?)
    }

    async fn fetch(&self, fetch: Fetch) -> Result<FetchResults, Problem> {
        let results = stream::locate(&self.store.borrow(), GROUP, &fetch).unwrap().load();
        Ok(results)
    }

    fn now_ms(&self) -> u64 {
        self.now.get().mono_ms
    }
}

impl World {
    pub fn new() -> World {
        let store = Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 }).unwrap();
        World {
            store: RefCell::new(store),
            now: Cell::new(Now { mono_ms: 0, wall_ms: 1_800_000_000_000 }),
            entries: Cell::new(0),
            lag_ms: Cell::new(0),
            ends: RefCell::default(),
            quota_bytes: Cell::new(None),
            is_out_of_timers: Cell::new(false),
            count_keys_max: Cell::new(keyspace::COUNT_UNLIMITED),
            sweep_cursor: RefCell::default(),
            interference: RefCell::new(None),
        }
    }

    pub fn apply(&self, command: &Command) -> Outcome {
        self.entries.set(self.entries.get() + 1);
        let position = LogPosition { index: self.entries.get(), term: 1 };
        let terms = Terms {
            now: Some(self.now.get()),
            quota_bytes: self.quota_bytes.get(),
            stream_rules: RuleSet::Sixth,
            ..Terms::default()
        };
        let entry = encode_entry(&terms, command);
        let effect = keyspace::apply(&mut *self.store.borrow_mut(), GROUP, position, &entry).unwrap();
        let Some(Effect::Done { outcome, .. }) = effect else { panic!("{effect:?}") };
        outcome
    }

    pub fn answer(&self, query: &Query) -> QueryAnswer {
        keyspace::answer(&*self.store.borrow(), GROUP, query).unwrap()
    }

    /// Lets something happen between the next operation's reads and its write.
    pub fn before_write(&self, interfere: impl FnOnce(&World) + 'static) {
        self.interference.replace(Some(Box::new(interfere)));
    }

    /// Lets time pass, and does all that a leader would do then.
    pub fn pass(&self, ms: u64) {
        let Now { mono_ms, wall_ms } = self.now.get();
        let now = Now { mono_ms: mono_ms + ms, wall_ms: wall_ms + ms };
        self.now.set(now);
        self.apply(&Command::Stream(Change::Tick.into()));
        loop {
            let wants_tick = stream::wants_tick(&*self.store.borrow(), GROUP, 1, now).unwrap();
            let page = DispatchPage { shard: 0, now_ms: now.wall_ms, rows_max: 256 };
            let steps = stream::dispatch_page(&*self.store.borrow(), GROUP, page).unwrap();
            if wants_tick {
                self.apply(&Command::Stream(Change::Tick.into()));
            } else if !steps.is_empty() {
                let outcome = self.apply(&Command::StreamTxn { txn: Txn::default(), streams: steps.into() });
                assert!(outcome.txn().is_some(), "{outcome:?}");
            } else {
                return;
            }
        }
    }

    pub fn has_timer(&self) -> bool {
        let query = stream::Query::Delayed { stream: runs::queue_name("order"), query: DelayedQuery::Counts };
        done(self.query(query)).unwrap().into_delayed_counts().unwrap().unwrap().records > 0
    }

    /// The value of a user's key.
    pub fn value(&self, key: &str) -> Option<String> {
        let QueryAnswer::Get { row, .. } = self.answer(&Query::Get { key: key.into() }) else {
            panic!("no row")
        };
        row.map(|row| String::from_utf8(row.value).unwrap())
    }

    /// The number of all keys, with those of runs.
    pub fn keys(&self) -> u64 {
        let query = Query::Count { range: keyspace::KeyRange::default(), limit: 16_384 };
        let QueryAnswer::Count { count, .. } = self.answer(&query) else { panic!("no count") };
        count
    }

    /// Starts a run, and returns whether it is new.
    pub fn start(&self, function: &str, id: &str) -> bool {
        done(runs::start(self, function, vec![new_run(id)])).unwrap()[0].0
    }

    pub fn status(&self, function: &str, id: &str) -> Status {
        done(runs::show(self, function, id, None)).unwrap().run
    }

    pub fn state(&self, function: &str, id: &str) -> State {
        self.status(function, id).state
    }

    pub fn signal(&self, id: &str, name: &str, value: &str) -> bool {
        done(runs::signal(self, "order", id, name, Some(value.to_owned()))).unwrap().0
    }

    pub fn sweep(&self, function: &str) -> Swept {
        let all = done(runs::functions(self)).unwrap();
        let function = all.iter().find(|one| one.name == function).unwrap();
        done(runs::sweep(self, self, function, &mut self.sweep_cursor.borrow_mut())).unwrap()
    }

    /// Searches for lost wakeups from the beginning to the end, and returns the number of woken runs.
    pub fn wake_lost(&self) -> u64 {
        let mut search = runs::Search::default();
        let woken = done(search.advance(self, self, "order")).unwrap();
        assert!(search.is_over());
        woken
    }

    fn work_on_jobs(&self, function: &str, results: Vec<(JobToken, JobAction)>, max: u64) -> Vec<jobs::Job> {
        let queue = runs::queue_name(function);
        let work = jobs::Work {
            group: queue.clone(),
            results,
            has_transactions: false,
            streams: vec![queue],
            holder: JobHolder { member: "worker".to_owned(), take_id: None },
            is_repeated: false,
            max,
            bytes: 1 << 20,
            wait_ms: 0,
            lease_ms: LEASE_MS,
            is_sharded: false,
        };
        done(jobs::work(self, &work, || async {})).unwrap().jobs
    }

    /// Takes all ready wakeups of a function.
    pub fn take(&self, function: &'static str) -> Vec<Job> {
        let of_job = |job: jobs::Job| Job {
            function,
            id: String::from_utf8(job.record.value.unwrap().to_vec()).unwrap(),
            offset: job.record.offset,
            token: job.span.token,
            attempt: job.span.attempts,
            sequence: Cell::new(0),
            applied: Cell::new(0),
        };
        self.work_on_jobs(function, Vec::new(), 1_000).into_iter().map(of_job).collect()
    }

    /// Takes the only ready wakeup.
    pub fn take_one(&self, function: &'static str) -> Job {
        let mut jobs = self.take(function);
        assert_eq!(jobs.len(), 1, "{jobs:?}");
        jobs.remove(0)
    }

    /// Takes the only ready wakeup, whose claim must succeed.
    pub fn begin(&self, function: &'static str) -> (Job, Reply) {
        let job = self.take_one(function);
        let reply = self.send(&job, job.claim()).unwrap();
        assert_eq!(reply.verdict, Verdict::Continue, "{reply:?}");
        (job, reply)
    }

    pub fn report(&self, job: &Job, action: JobAction) {
        let at = Partition::new(runs::queue_name(job.function), 0);
        self.work_on_jobs(
            job.function,
            vec![(JobToken { at, offset: job.offset, token: job.token }, action)],
            0,
        );
    }

    /// Sends an operation, and gives its job the result that the verdict names.
    pub fn send(&self, job: &Job, operation: Operation) -> Result<Reply, Problem> {
        let sequence =
            if let Action::Commit(commit) = &operation.action { Some(commit.sequence) } else { None };
        let reply = done(runs::work(self, job.function, vec![operation]))?.remove(0)?;
        match reply.verdict {
            Verdict::Continue => job.applied.set(sequence.unwrap_or(job.applied.get())),
            Verdict::Conflict => {}
            Verdict::Ack => self.report(job, JobAction::Ack),
            Verdict::Snooze { delay_ms } => self.report(job, JobAction::Snooze { delay_ms }),
            Verdict::Fail { delay_ms } => {
                self.report(
                    job,
                    JobAction::Fail { error: "a step failed".to_owned(), delay_ms: Some(delay_ms) },
                );
            }
        }
        Ok(reply)
    }

    pub fn commit(&self, job: &Job, commit: Commit) -> Reply {
        self.send(job, job.commit(commit)).unwrap()
    }

    /// Sends a commit after which the worker's part is over.
    pub fn leave(&self, job: &Job, commit: Commit) -> Reply {
        let reply = self.commit(job, commit);
        assert_eq!(reply.verdict, Verdict::Ack, "{reply:?}");
        reply
    }
}

/// A taken wakeup, with the worker's numbers of its commits.
#[derive(Debug)]
pub struct Job {
    pub function: &'static str,
    pub id: String,
    offset: u64,
    token: u64,
    attempt: u32,
    sequence: Cell<u32>,
    pub applied: Cell<u32>,
}

impl Job {
    pub fn operation(&self, action: Action) -> Operation {
        Operation { id: self.id.clone(), offset: self.offset, token: self.token, action }
    }

    pub fn claim(&self) -> Operation {
        self.operation(Action::Claim(Claim { version: 7, attempt: self.attempt, timestamp_ms: 1_000 }))
    }

    pub fn commit(&self, commit: Commit) -> Operation {
        self.sequence.set(self.sequence.get() + 1);
        let commit = Commit { after: self.applied.get(), sequence: self.sequence.get(), ..commit };
        self.operation(Action::Commit(Box::new(commit)))
    }

    /// The commit that only asks whether the run should stop.
    pub fn check(&self) -> Operation {
        let commit = Commit { after: self.applied.get(), sequence: self.applied.get(), ..Commit::default() };
        self.operation(Action::Commit(Box::new(commit)))
    }
}

/// A world whose run `1` is claimed.
pub fn begun() -> (World, Job) {
    let world = World::new();
    assert!(world.start("order", "1"));
    let (job, _) = world.begin("order");
    (world, job)
}

pub fn new_run(id: &str) -> NewRun {
    NewRun { id: id.to_owned(), input: Some("\"tea\"".to_owned()), ..NewRun::default() }
}

pub fn step(kind: StepKind, name: &str) -> NewStep {
    NewStep { name: name.to_owned(), kind, ..NewStep::default() }
}

pub fn with(step: NewStep) -> Commit {
    Commit { steps: vec![step], ..Commit::default() }
}

pub fn value(name: &str, value: &str) -> Commit {
    with(NewStep { value: Some(value.to_owned()), ..step(StepKind::Step, name) })
}

pub fn delayed(kind: StepKind, name: &str, delay_ms: u64) -> Commit {
    with(NewStep { delay_ms: Some(delay_ms), ..step(kind, name) })
}

pub fn attempt_failed(kind: StepKind, name: &str, attempts_max: u32) -> Commit {
    with(NewStep { error: Some("no route".to_owned()), attempts_max: Some(attempts_max), ..step(kind, name) })
}

/// A step that adds to a user's key.
pub fn adding(kind: StepKind, name: &str, key: &str, by: i64) -> Commit {
    let txn = Txn { then: vec![TxnOp::Increment { key: key.into(), by }], ..Txn::default() };
    Commit { txn: Some((txn, stream::TxnPart::default())), ..with(step(kind, name)) }
}

pub fn returning(result: &str) -> Commit {
    Commit { end: true, result: Some(result.to_owned()), ..Commit::default() }
}

pub fn raising(error: &str, failed_step: Option<&str>) -> Commit {
    Commit { error: Some(error.to_owned()), failed_step: failed_step.map(str::to_owned), ..Commit::default() }
}

pub fn ending(commit: Commit) -> Commit {
    Commit { end: true, ..commit }
}

pub fn recorded<'a>(reply: &'a Reply, name: &str) -> &'a Step {
    reply.steps.iter().find(|step| step.name == name).unwrap_or_else(|| panic!("no step {name} in {reply:?}"))
}
