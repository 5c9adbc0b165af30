//! The Rust client's durable functions, with the helpers of its test server.

use std::{
    future::pending,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use futures_util::future::{join, join_all};
use quorate::{
    Client, Code, Error, Keyspace, Settings,
    jobs::Job,
    runs::{Function, NewRun, ResultError, Run, RunError, RunState},
    testing::Server,
    txn::{self, Done},
};
use tokio::sync::Notify;

const HOUR: Duration = Duration::from_secs(3_600);
/// Time limit of the whole test.
const PATIENCE: Duration = Duration::from_secs(120);

/// The effects of steps outside the keyspace.
#[derive(Clone, Default)]
struct Effects(Arc<Mutex<Vec<String>>>);

impl Effects {
    fn add(&self, effect: impl Into<String>) {
        self.0.lock().unwrap().push(effect.into());
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap())
    }
}

#[tokio::test]
async fn runs_continue_and_repeat_no_recorded_step() {
    let server = Server::start_binary(env!("CARGO_BIN_EXE_quorate")).unwrap();
    let shop = server.keyspace_with([("shards", 3)]).await.unwrap();
    let all = async {
        an_order_is_retried_and_undone(&server, &shop).await;
        a_transaction_runs_again_after_a_conflict(&server, &shop).await;
        children_are_gathered(&server, &shop).await;
        a_mistake_fails_the_run_although_it_is_ignored(&server, &shop).await;
        a_refused_child_hides_neither_the_error_nor_an_undo(&server, &shop).await;
        a_stale_job_fails_its_step(&server, &shop).await;
        a_cancellation_reaches_a_running_step(&shop).await;
        waits_for_results_starve_no_worker(&server, &shop).await;
        simultaneous_waits_share_polls(&server, &shop).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
}

async fn start(function: &Function, id: &str, input: impl serde::Serialize) {
    assert!(function.start(NewRun::new(id, input).unwrap()).await.unwrap().created);
}

async fn failure(function: &Function, id: &str) -> (Option<String>, String) {
    match function.result::<serde_json::Value>(id).await {
        Err(ResultError::Failed(run)) => (run.failed_step.clone(), run.error.clone().unwrap()),
        other => panic!("{other:?}"),
    }
}

async fn order(run: Run, effects: Effects) -> Result<String, RunError> {
    let (of_charge, of_refund) = (effects.clone(), effects);
    run.transaction("reserve", |tx| async move { Ok(tx.increment("stock", -1)?) })
        .undo_in_transaction(|tx, ()| async move { Ok(tx.increment("stock", 1)?) })
        .await?;
    let payment = run
        .step("charge", |step| async move {
            of_charge.add(format!("charge {}", step.attempt()));
            if step.attempt() == 1 { Err(RunError::from("no route")) } else { Ok(7_u32) }
        })
        .backoff(HOUR)
        .undo(|_, payment| async move {
            of_refund.add(format!("refund {payment}"));
            Ok(())
        })
        .await?;
    run.progress("paid")?;
    let address: String = run.wait("address", Some(100 * HOUR)).await?;
    Ok(format!("{payment} to {address} in version {}", run.version()))
}

async fn an_order_is_retried_and_undone(server: &Server, shop: &Keyspace) {
    let (orders, effects) = (shop.function("order").version(3), Effects::default());
    let shared = effects.clone();
    let workers = server
        .workers()
        .with(orders.worker(), orders.handler(move |run, _: String| order(run, shared.clone())));
    let new_run = |id: &str| NewRun::new(id, "tea").unwrap();
    for is_new in [true, false] {
        let done = shop.transact([], [txn::start("order", new_run("shipped"))], []).await.unwrap().done;
        assert!(matches!(done[..], [Done::Start { created, .. }] if created == is_new), "{done:?}");
    }
    shop.transaction(|tx| std::future::ready(tx.start(&orders, new_run("late")))).await.unwrap();
    start(&orders, "cancelled", "tea").await;

    assert_eq!(workers.run_until_idle().await.unwrap().len(), 3, "each first charge fails");
    assert_eq!(effects.take(), ["charge 1"; 3]);
    assert!(orders.signal("shipped", "address", "Oslo").await.unwrap().changed);
    workers.run_until_idle().await.unwrap();
    assert!(effects.take().is_empty(), "a signal shortens no backoff");
    server.advance_time(shop, 10 * HOUR).await.unwrap();
    assert!(workers.run_until_idle().await.unwrap().is_empty());
    assert_eq!(effects.take(), ["charge 2"; 3]);
    assert_eq!(orders.result::<String>("shipped").await.unwrap(), "7 to Oslo in version 3");
    assert_eq!(shop.get("stock").await.unwrap().text(), Some("-3"));
    let late = orders.status("late").await.unwrap();
    assert_eq!((late.state, late.progress.as_deref()), (RunState::Waiting, Some("\"paid\"")));

    orders.cancel("cancelled").await.unwrap();
    server.skip_waits(shop).await.unwrap();
    workers.run_until_idle().await.unwrap();
    assert_eq!(effects.take(), ["refund 7"; 2]);
    assert_eq!(shop.get("stock").await.unwrap().text(), Some("-1"));
    assert!(matches!(orders.result::<String>("cancelled").await, Err(ResultError::Cancelled(_))));
    assert_eq!(failure(&orders, "late").await.0.as_deref(), Some("address"));
    let steps = Vec::from_iter(orders.show("late").await.unwrap().steps.into_iter().map(|step| step.name));
    assert_eq!(steps, ["reserve", "charge", "address", "undo:charge", "undo:reserve"]);
}

async fn a_transaction_runs_again_after_a_conflict(server: &Server, shop: &Keyspace) {
    async fn claim(run: Run, rival: Keyspace) -> Result<bool, RunError> {
        run.transaction("claim", move |tx| {
            let rival = rival.clone();
            async move {
                let was_taken = tx.get("seat").await?.is_some();
                if !was_taken {
                    rival.put("seat", "rival").await?;
                }
                tx.increment("claims", 1)?;
                Ok(was_taken)
            }
        })
        .await
    }
    let (claims, rival) = (shop.function("claim"), shop.clone());
    start(&claims, "1", ()).await;
    let handler = claims.handler(move |run, (): ()| claim(run, rival.clone()));
    assert!(server.workers().with(claims.worker(), handler).run_until_idle().await.unwrap().is_empty());
    assert!(claims.result::<bool>("1").await.unwrap());
    assert_eq!(shop.get("claims").await.unwrap().text(), Some("1"));
}

async fn children_are_gathered(server: &Server, shop: &Keyspace) {
    async fn square(run: Run, number: i64) -> Result<i64, RunError> {
        let step = run.step("square", |_| async move {
            if number < 0 { Err(RunError::Rejected("negative".to_owned())) } else { Ok(number * number) }
        });
        step.await
    }
    async fn sum(run: Run, numbers: Vec<i64>) -> Result<Vec<i64>, RunError> {
        let mut children = Vec::new();
        for number in numbers {
            children.push(run.start(&format!("of {number}"), "square", number, None).await?);
        }
        run.gather("all", &children).await
    }
    let (sums, squares) = (shop.function("sum"), shop.function("square"));
    // The children need two commits.
    start(&sums, "many", Vec::from_iter(0..150_i64)).await;
    start(&sums, "wrong", [2, -1]).await;
    let workers = server.workers().with(squares.worker().concurrency(50), squares.handler(square));
    let errors = workers.with(sums.worker(), sums.handler(sum)).run_until_idle().await.unwrap();
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert_eq!(
        sums.result::<Vec<i64>>("many").await.unwrap(),
        Vec::from_iter((0..150_i64).map(|it| it * it))
    );
    assert_eq!(squares.result::<i64>("wrong~sum~of 2").await.unwrap(), 4);
    let (step, error) = failure(&sums, "wrong").await;
    assert!(step.as_deref() == Some("all") && error.contains("negative"), "{step:?}: {error}");
}

async fn a_mistake_fails_the_run_although_it_is_ignored(server: &Server, shop: &Keyspace) {
    async fn careless(run: Run, mistake: String) -> Result<(), RunError> {
        run.step("first", |_| async { Ok(()) }).await?;
        let inner = run.clone();
        drop(match mistake.as_str() {
            "twice" => run.step("first", |_| async { Ok(()) }).await,
            "within" => run.step("outer", |_| async move { inner.sleep("inner", HOUR).await }).await,
            "exceeds" => {
                let large = run.step("large", |_| async { Ok("x".repeat(1 << 20)) }).await;
                assert!(matches!(large, Err(RunError::StepFailed { .. })), "the step is not rejected");
                return large.map(drop);
            }
            "dropped" => {
                let has_begun = Arc::new(Notify::new());
                let shared = Arc::clone(&has_begun);
                let slow = run.step("slow", |_| async move {
                    shared.notify_one();
                    pending::<Result<(), RunError>>().await
                });
                tokio::select! {
                    result = slow.into_future() => result,
                    () = has_begun.notified() => Ok(()),
                }
            }
            _ => panic!("on purpose"),
        });
        Ok(())
    }
    let function = shop.function("careless");
    for mistake in ["twice", "within", "exceeds", "dropped", "panic"] {
        start(&function, mistake, mistake).await;
    }
    start(&function, "type", 5).await;
    let worker = function.worker().concurrency(5);
    server.workers().with(worker, function.handler(careless)).run_until_idle().await.unwrap();
    let expected = [
        ("twice", "used twice"),
        ("within", "within another step"),
        ("exceeds", "too large"),
        ("dropped", "returned during a step"),
        ("panic", "on purpose"),
        ("type", "another type"),
    ];
    for (id, text) in expected {
        let (_, error) = failure(&function, id).await;
        assert!(error.contains(text), "{id}: {error}");
    }
}

async fn a_refused_child_hides_neither_the_error_nor_an_undo(server: &Server, shop: &Keyspace) {
    async fn trip(run: Run, (): ()) -> Result<(), RunError> {
        run.step("book", |_| async { Ok(()) }).undo(|_, ()| async { Ok(()) }).await?;
        if run.id() == "name" {
            return run.step("undo:book", |_| async { Ok(()) }).await;
        }
        run.start("child", "no such name", (), None).await?;
        if run.id() == "error" {
            Err(RunError::from("an error of its own"))
        } else {
            run.sleep("rest", HOUR).await
        }
    }
    let trips = shop.function("trip");
    for (id, cause) in [("error", "of its own"), ("name", "valid name"), ("wait", "no such name")] {
        start(&trips, id, ()).await;
        server.workers().with(trips.worker(), trips.handler(trip)).run_until_idle().await.unwrap();
        let (_, error) = failure(&trips, id).await;
        assert!(error.contains(cause), "{id}: {error}");
        let steps = Vec::from_iter(trips.show(id).await.unwrap().steps.into_iter().map(|step| step.name));
        assert_eq!(steps, ["book", "undo:book"], "{id}");
    }
}

async fn a_stale_job_fails_its_step(server: &Server, shop: &Keyspace) {
    async fn finish(run: Run, job: Job) -> Result<(), RunError> {
        if run.id() == "first" {
            return Ok(());
        }
        let step =
            run.transaction("finish", move |tx| std::future::ready(tx.ack(&job).map_err(RunError::from)));
        step.attempts(1).await
    }
    let (function, first_job) = (shop.function("finish"), Arc::new(OnceLock::<Job>::new()));
    let stale = Arc::clone(&first_job);
    let replay = function.handler(move |run, (): ()| finish(run, stale.get().unwrap().clone()));
    let handler = move |job: Job| {
        first_job.get_or_init(|| job.clone());
        replay(job)
    };
    for id in ["first", "second"] {
        start(&function, id, ()).await;
        server.workers().with(function.worker(), handler.clone()).run_until_idle().await.unwrap();
    }
    let (step, error) = failure(&function, "second").await;
    assert!(step.as_deref() == Some("finish") && error.contains("FENCED"), "{step:?}: {error}");
}

async fn a_cancellation_reaches_a_running_step(shop: &Keyspace) {
    async fn render(run: Run, has_begun: Arc<Notify>) -> Result<(), RunError> {
        let step = run.step("render", |step| async move {
            has_begun.notify_one();
            step.cancelled().await;
            Err(RunError::Cancelled)
        });
        step.await
    }
    let (renders, has_begun) = (shop.function("render"), Arc::new(Notify::new()));
    start(&renders, "1", ()).await;
    let shared = Arc::clone(&has_begun);
    let handler = renders.handler(move |run, (): ()| render(run, Arc::clone(&shared)));
    let cancel = async {
        has_begun.notified().await;
        renders.cancel("1").await.unwrap();
        renders.result::<()>("1").await
    };
    // The first renewal of this lease comes after the test's time limit, so it cannot bring the cancellation.
    let working = renders.worker().lease(4 * PATIENCE).until_idle().run(handler, pending::<()>());
    let (worked, result): (Result<(), Error>, _) = tokio::join!(working, cancel);
    assert!(worked.is_ok() && matches!(result, Err(ResultError::Cancelled(_))), "{worked:?}, {result:?}");
}

async fn echo(_: Run, id: String) -> Result<String, RunError> {
    Ok(id)
}

async fn waits_for_results_starve_no_worker(server: &Server, shop: &Keyspace) {
    let (ids, mut settings) = (["a", "b", "c", "d"], Settings::default());
    (settings.bulkhead.max, settings.bulkhead.waiting_max) = (4, 0);
    let client = Client::with([server.endpoint()], settings).unwrap();
    let echoes = client.keyspace(shop.name()).function("echo");
    for id in ids {
        start(&echoes, id, id).await;
    }
    // Clients with different names share no poll.
    let named = ids.map(|id| (client.named(id).unwrap().keyspace(shop.name()).function("echo"), id));
    let waits = join_all(named.iter().map(|(function, id)| function.result::<String>(id)));
    let working = async {
        // The waits yield once before they send their polls.
        tokio::task::yield_now().await;
        assert!(echoes.results(&["a"], Duration::ZERO).await.is_err(), "the waits fill their bulkhead");
        echoes.worker().until_idle().run(echoes.handler(echo), pending::<()>()).await.unwrap();
    };
    let (results, ()) = join(waits, working).await;
    assert_eq!(Vec::from_iter(results.into_iter().map(Result::unwrap)), ids);
    assert_eq!(client.counters().crowded_out, 1);
}

async fn simultaneous_waits_share_polls(server: &Server, shop: &Keyspace) {
    let (ids, echoes) =
        (Vec::from_iter((0..2_000).map(|number| format!("run-{number}"))), shop.function("echoes"));
    for some in ids.chunks(100) {
        echoes.start_many(some.iter().map(|id| NewRun::new(id, id).unwrap())).await.unwrap();
    }
    // The bulkhead has no room for a poll for each wait.
    let mut settings = Settings::default();
    (settings.bulkhead.max, settings.bulkhead.waiting_max) = (500, 0);
    let client = Client::with([server.endpoint()], settings).unwrap();
    let awaited = client.keyspace(shop.name()).function("echoes");
    let waits = join_all(ids.iter().map(|id| awaited.result::<String>(id)));
    let working = echoes.worker().concurrency(200).until_idle().run(echoes.handler(echo), pending::<()>());
    let (missing, (results, worked)) = join(awaited.result::<String>("absent"), join(waits, working)).await;
    worked.unwrap();
    assert!(
        matches!(&missing, Err(ResultError::Call(error)) if error.code() == Code::KeyNotFound),
        "{missing:?}"
    );
    assert_eq!(Vec::from_iter(results.into_iter().map(Result::unwrap)), ids);
    assert_eq!(client.counters().crowded_out, 0);
}
