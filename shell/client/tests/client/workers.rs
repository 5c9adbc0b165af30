//! Tests `finish`, the errors that cost no attempt, and the helpers for an application's tests.

use std::{future::ready, time::Duration};

use quorate::{
    Client, Error, Keyspace, Settings,
    jobs::{Job, JobState, WorkerError},
    streams::{Contract, IfWaiting, NewRecord},
    testing::{Workers, skip_waits},
    txn,
};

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
        a_test_skips_delays_and_backoffs(&shop).await;
        otherwise_finishes_unless_it_only_reads(&shop).await;
        an_outage_snoozes_the_job(&shop, &node).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
    node.stop().await;
}

async fn a_test_skips_delays_and_backoffs(shop: &Keyspace) {
    let orders = queue(shop, "orders", Contract::new(), &[]).await;
    let mails = queue(shop, "mails", Contract::new().backoff(HOUR, HOUR), &[]).await;
    let later = || NewRecord::new("17").delay(HOUR);
    shop.stream("orders").append(later()).await.unwrap();
    shop.stream("orders").put_delayed("named", later(), IfWaiting::Replace).await.unwrap();
    let send = |job: Job| ready(if job.attempt() == 1 { Err("no route") } else { Ok(()) });
    let confirm = |job: Job| async move {
        job.finish([], [txn::append("mails", NewRecord::new("ok"))]).await.map(drop)
    };
    // The first worker gets its jobs from the second.
    let workers = Workers::new().with(worker(&mails), send).with(worker(&orders), confirm);

    assert!(workers.run_until_idle().await.unwrap().is_empty());
    assert_eq!(skip_waits(shop).await.unwrap(), 2);
    assert_eq!(workers.run_until_idle().await.unwrap().len(), 2);
    assert_eq!(skip_waits(shop).await.unwrap(), 2);
    assert!(workers.run_until_idle().await.unwrap().is_empty());
    assert_eq!((skip_waits(shop).await.unwrap(), mails.describe().await.unwrap().lag()), (0, 0));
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
    assert_eq!(Workers::new().with(worker, handle).run_until_idle().await.unwrap().len(), 2);
    let unfinished: Vec<_> = listed(&group, JobState::Retrying).await.into_iter().map(|job| job.0).collect();
    assert_eq!(unfinished, ["not awaited", "reads"]);
    assert_eq!(shop.get("otherwise").await.unwrap().text(), Some("1"));
}

async fn an_outage_snoozes_the_job(shop: &Keyspace, node: &Running) {
    #[derive(Debug, thiserror::Error)]
    #[error("the prices are missing: {0}")]
    struct Wrapped(Error);

    let group = queue(shop, "outage", Contract::new(), &["a"]).await;
    let (proxy, mut settings) = (Proxy::to(node.http()).await, Settings::default());
    proxy.close(true);
    settings.deadline = Duration::from_secs(1);
    let prices = Client::with([&proxy.url], settings).unwrap().keyspace("default");
    let handle = move |_: Job| {
        let read = prices.get("price");
        async move { read.await.map(drop).map_err(Wrapped) }
    };
    let errors = Workers::new().with(worker(&group), handle).run_until_idle().await.unwrap();
    assert!(matches!(errors[..], [WorkerError::Postponed { .. }]), "{errors:?}");
    assert_eq!(listed(&group, JobState::Retrying).await, [("a".to_owned(), 0, String::new())]);
}
