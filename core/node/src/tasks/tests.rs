//! Tests of the runner. The test takes the part of the node: it answers steps, advances time and gives turns.

use std::sync::Arc;

use keyspace::Query;
use storage::{MemFiles, StoreOptions};
use types::{Acks, ClusterId, Contract, GroupId, Guarantee, Hlc, NodeId, Phase, SessionToken};

use super::*;
use crate::{
    api::{Op, ReplyBody, Request},
    directory::Keyspace,
    engine::ReceiptFacts,
    raft::reads::Replicas,
};

const CLIENT: (u64, u64) = (7, 10_000);

struct Bench {
    config: NodeConfig,
    directory: Directory,
    store: Store,
    raft: RaftGroups,
    tasks: Tasks,
}

impl Bench {
    fn new() -> Bench {
        let options = StoreOptions { cache_bytes: 1 << 20 };
        Bench {
            config: NodeConfig::new(ClusterId(Default::default()), NodeId(0), vec![NodeId(0)], 1),
            directory: Directory::default(),
            store: Store::open(Arc::new(MemFiles::new()), options).expect("the store opens"),
            raft: RaftGroups::new(Now::default(), BTreeMap::new()),
            tasks: Tasks::default(),
        }
    }

    fn start<F>(&mut self, kind: TaskKind, work: impl FnOnce(Task) -> F) -> Vec<Submission>
    where
        F: Future<Output = Result<Reply, Problem>> + Send + Sync + 'static,
    {
        let id = self.tasks.begin(&self.config, kind, CLIENT, work).expect("there is room");
        self.resume(id, None).submissions
    }

    fn resume(&mut self, id: TaskId, turn: Option<Turn>) -> TaskEffects {
        let Bench { config, directory, store, raft, tasks } = self;
        tasks.resume(id, turn, &LocalState { config, directory, cluster_version: 3, store, raft })
    }

    /// Ends a step after `time_us`. The receipt of a success names the step's keyspace.
    fn end(&mut self, submission: &Submission, result: Result<(), Problem>, time_us: u64) -> TaskEffects {
        let Origin::Task { id, step } = submission.origin else { panic!("the request is no step") };
        let Bench { config, directory, store, raft, tasks } = self;
        let acks = Acks { required: 0, got: 0, of: 1, durable: 0 };
        let facts = ReceiptFacts::new(Guarantee::Eventual, Guarantee::Eventual, acks);
        let (name, session) = (&submission.request.keyspace, SessionToken::default());
        let receipt =
            Replicas { config, directory, store, raft }.receipt(Hlc::ZERO, name, &session, 1, facts);
        let mut journey = Journey::default();
        journey.phases.add_us(Phase::Quorum, time_us);
        tasks.on_result(id, step, result.map(|()| Reply { body: ReplyBody::Accepted, receipt }), journey);
        self.resume(id, None)
    }

    fn turn(&mut self, turn: Turn, mono_ms: u64) -> Vec<Submission> {
        self.tasks.set_time(Now { mono_ms, wall_ms: 0 });
        self.tasks.due(turn).into_iter().flat_map(|id| self.resume(id, Some(turn)).submissions).collect()
    }
}

fn get(keyspace: &str) -> Request {
    Request::new(keyspace, Op::Query(Query::Get { key: b"key".to_vec() }))
}

fn names(submissions: &[Submission]) -> Vec<&str> {
    submissions.iter().map(|submission| submission.request.keyspace.as_str()).collect()
}

/// The keyspace in the client's receipt, and the time of its phases.
fn response(effects: TaskEffects) -> (Result<String, Problem>, u64) {
    let Some(Output::Reply { token, result, journey }) = effects.reply else { panic!("the task still runs") };
    assert_eq!(token, CLIENT.0);
    (result.map(|reply| reply.receipt.keyspace), journey.phases.total_us())
}

async fn two_steps(mut task: Task) -> Result<Reply, Problem> {
    task.call(get("a")).await?;
    task.call(get("b")).await
}

/// Answers with the keyspaces of all three responses.
async fn three_shards(mut task: Task) -> Result<Reply, Problem> {
    let mut replies =
        task.call_all(vec![(GroupId(1), get("a")), (GroupId(2), get("b")), (GroupId(3), get("c"))]).await?;
    replies[0].receipt.keyspace = replies.iter().map(|reply| reply.receipt.keyspace.as_str()).collect();
    Ok(replies.remove(0))
}

#[test]
fn steps_have_the_deadline_of_the_client_and_their_phases_add_up() {
    let mut bench = Bench::new();
    let first = bench.start(TaskKind::Catalog, two_steps);
    let second = bench.end(&first[0], Ok(()), 10).submissions;
    assert_eq!((names(&first), names(&second), second[0].deadline_ms), (vec!["a"], vec!["b"], CLIENT.1));
    assert_eq!(response(bench.end(&second[0], Ok(()), 5)), (Ok("b".into()), 15));
}

#[test]
fn concurrent_steps_keep_their_order_and_the_last_determines_the_time() {
    let mut bench = Bench::new();
    let steps = bench.start(TaskKind::Range, three_shards);
    assert_eq!(steps[1].group, Some(GroupId(2)));
    assert!(bench.end(&steps[2], Ok(()), 1).reply.is_none());
    assert!(bench.end(&steps[0], Ok(()), 2).reply.is_none());
    assert_eq!(response(bench.end(&steps[1], Ok(()), 4)), (Ok("abc".into()), 4));
}

#[test]
fn the_first_failure_ends_concurrent_steps_with_one_response() {
    let mut bench = Bench::new();
    let steps = bench.start(TaskKind::Range, three_shards);
    let effects = bench.end(&steps[1], Err(problems::deadline_unknown()), 3);
    assert!(effects.has_abandoned_steps);
    assert_eq!(response(effects), (Err(problems::deadline_unknown()), 3));
    assert!(bench.end(&steps[0], Err(problems::deadline_unknown()), 4).reply.is_none());
}

#[test]
fn calls_ignore_the_results_of_earlier_steps() {
    let mut bench = Bench::new();
    let steps = bench.start(TaskKind::Stream, |mut task| async move {
        task.send(get("early"));
        task.send(get("early"));
        task.call(get("awaited")).await?;
        three_shards(task).await
    });
    assert!(bench.end(&steps[0], Err(problems::deadline_unknown()), 0).reply.is_none());
    assert_eq!(names(&bench.end(&steps[2], Ok(()), 0).submissions), ["a", "b", "c"]);
    assert!(bench.end(&steps[1], Err(problems::deadline_unknown()), 0).reply.is_none());
}

#[test]
fn a_pause_survives_an_early_round_and_ends_before_the_deadline() {
    let mut bench = Bench::new();
    for (name, time_ms) in [("long", u64::MAX), ("short", 50)] {
        bench.start(TaskKind::Stream, |mut task| async move {
            task.pause(time_ms).await;
            task.call(get(name)).await
        });
    }
    bench.tasks.defer(TaskId { number: 2, kind: TaskKind::Stream });
    assert!(bench.turn(Turn::Round, 49).is_empty());
    assert_eq!(names(&bench.turn(Turn::Round, 50)), ["short"]);
    let last_ms = CLIENT.1 - bench.config.late_ms(Now::default());
    assert!(bench.turn(Turn::Round, last_ms - 1).is_empty());
    assert_eq!(names(&bench.turn(Turn::Round, last_ms)), ["long"]);
    assert!(bench.tasks.wakes.is_empty());
}

#[test]
fn a_turn_ends_one_wait_and_a_read_needs_no_turn() {
    let mut bench = Bench::new();
    bench.start(TaskKind::Catalog, |mut task| async move {
        task.end_of_poll().await;
        task.end_of_poll().await;
        let version = task.read(|local| local.cluster_version.to_string()).await;
        task.call(get(&version)).await
    });
    for turn in [Turn::PollEnd, Turn::Round, Turn::Tick] {
        assert!(bench.turn(turn, 1).is_empty());
    }
    assert_eq!(names(&bench.turn(Turn::PollEnd, 1)), ["3"]);
}

#[test]
fn only_detached_requests_outlive_their_task() {
    let mut bench = Bench::new();
    let steps = bench.start(TaskKind::Lock, |mut task| async move {
        task.send(get("wait"));
        while task.receive_until_tick(task.now_ms() + 100).await.is_none() {
            task.detach(get("renew"), 1);
        }
        task.send(get("dropped"));
        task.detach(get("undo"), 20_000);
        Err(problems::deadline_unknown())
    });
    assert!(bench.turn(Turn::Tick, 99).is_empty() && bench.turn(Turn::Round, 100).is_empty());
    assert_eq!(names(&bench.turn(Turn::Tick, 100)), ["renew"]);
    let last = bench.end(&steps[0], Ok(()), 0).submissions;
    assert_eq!((names(&last), last[0].origin, last[0].deadline_ms), (vec!["undo"], Origin::Nobody, 20_000));
    assert!(bench.tasks.wakes.is_empty() && bench.tasks.running.is_empty());
}

#[test]
fn each_kind_has_its_own_limit() {
    let mut bench = Bench::new();
    bench.config.limits.pending_requests_max = 1;
    let steps = bench.start(TaskKind::Lock, two_steps);
    let refusal = bench.tasks.begin(&bench.config, TaskKind::Lock, CLIENT, two_steps).unwrap_err();
    assert_eq!(refusal.code, types::ErrorCode::Overloaded);
    assert_eq!(names(&bench.start(TaskKind::Catalog, two_steps)), ["a"]);
    assert!(bench.end(&steps[0], Err(problems::deadline_unknown()), 0).reply.is_some());
    assert_eq!(names(&bench.start(TaskKind::Lock, two_steps)), ["a"]);
}

#[test]
fn a_bound_task_never_reaches_a_later_keyspace_of_the_same_name() {
    let keyspace = |revision| Keyspace {
        group: GroupId::of_keyspace(revision),
        version: 1,
        contract: Contract::default(),
        fixed_replicas: None,
        revisions_from: 0,
        first_term: 0,
        lineage: None,
    };
    let mut bench = Bench::new();
    bench.directory.insert("a".into(), keyspace(1));
    let steps = bench.start(TaskKind::Stream, |mut task| async move {
        task.bind(GroupId::of_keyspace(1));
        task.call(get("a")).await?;
        task.call(get("a")).await
    });
    bench.directory.insert("a".into(), keyspace(2));
    let effects = bench.end(&steps[0], Ok(()), 0);
    assert!(effects.submissions.is_empty());
    assert_eq!(response(effects).0, Err(problems::keyspace_deleted("a", Applied::NotApplied)));
}
