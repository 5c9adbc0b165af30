//! Tests `finish`, the turns of streams, and the errors that cost no attempt.

use std::{future::pending, time::Duration};

use quorate::{
    Client, Error, Keyspace, Settings,
    jobs::{Job, JobState, WorkerError},
    streams::Contract,
    txn,
};
use tokio::sync::mpsc;

use crate::{
    jobs::{HOUR, PATIENCE, listed, queue, worker},
    proxy::Proxy,
    support::{Running, config, start},
};

#[tokio::test]
async fn only_a_fault_of_the_job_costs_an_attempt() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let shop = Client::new([node.url("")]).unwrap().keyspace("default");
    let all = async {
        a_snoozed_job_leaves_the_later_streams_a_turn(&shop).await;
        otherwise_finishes_unless_it_only_reads(&shop).await;
        an_outage_snoozes_the_job(&shop, &node).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
    node.stop().await;
}

async fn a_snoozed_job_leaves_the_later_streams_a_turn(shop: &Keyspace) {
    let group = queue(shop, "first", Contract::new(), &["snoozes"]).await;
    queue(shop, "second", Contract::new(), &["waits"]).await;
    let (turns, mut seen) = mpsc::unbounded_channel();
    let handle = move |job: Job| {
        let turns = turns.clone();
        async move {
            match job.stream.as_str() {
                "first" => job.snooze(Duration::ZERO).await?,
                _ => turns.send(()).unwrap(),
            }
            Ok::<_, Error>(())
        }
    };
    group.worker(["first", "second"]).run(handle, seen.recv()).await.unwrap();
}

async fn otherwise_finishes_unless_it_only_reads(shop: &Keyspace) {
    async fn handle(job: Job) -> Result<(), Error> {
        let finish = job.finish([txn::exists("none")], [txn::put("then", "")]);
        let done = match job.text().unwrap() {
            "empty" => finish.otherwise([]).await?,
            "reads" => finish.otherwise([txn::get("none")]).await?,
            "writes" => finish.otherwise([txn::increment("otherwise", 1)]).await?,
            _ => return Ok(()),
        };
        assert!(!done.succeeded);
        Ok(())
    }
    let values = ["empty", "not awaited", "reads", "writes"];
    let group = queue(shop, "branches", Contract::new().backoff(HOUR, HOUR), &values).await;
    // A backoff that panics leaves that of the contract.
    let worker = worker(&group).backoff(|_| panic!("on purpose"));
    worker.until_idle().run(handle, pending::<()>()).await.unwrap();
    let unfinished: Vec<_> = listed(&group, JobState::Retrying).await.into_iter().map(|job| job.0).collect();
    assert_eq!(unfinished, ["not awaited", "reads"]);
    assert_eq!(shop.get("otherwise").await.unwrap().text(), Some("1"));
}

async fn an_outage_snoozes_the_job(shop: &Keyspace, node: &Running) {
    #[derive(Debug, thiserror::Error)]
    #[error("the prices are missing")]
    struct Wrapped(#[source] Error);

    let group = queue(shop, "outage", Contract::new(), &["a"]).await;
    let (proxy, mut settings) = (Proxy::to(node.http()).await, Settings::default());
    proxy.close(true);
    settings.deadline = Duration::from_secs(1);
    let prices = Client::with([&proxy.url], settings).unwrap().keyspace("default");
    let handle = move |_: Job| {
        let read = prices.get("price");
        async move { read.await.map(drop).map_err(Wrapped) }
    };
    let (errors, mut reported) = mpsc::unbounded_channel();
    let worker = worker(&group).on_error(move |error| errors.send(error.clone()).unwrap());
    worker.until_idle().run(handle, pending::<()>()).await.unwrap();
    let error = reported.try_recv().unwrap();
    assert!(matches!(error, WorkerError::Postponed { .. }), "{error}");
    assert_eq!(listed(&group, JobState::Retrying).await, [("a".to_owned(), 0, String::new())]);
}
