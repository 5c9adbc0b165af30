//! The Rust client's server for tests, which needs this package's binary.

use std::{future::ready, time::Duration};

use quorate::{
    Client, Code,
    jobs::{Job, JobRate, Limits},
    streams::{Contract, IfWaiting, NewRecord},
    testing::Server,
    txn,
};

#[tokio::test]
async fn a_test_runs_its_workers_and_skips_their_waits() {
    let server = Server::start_binary(env!("CARGO_BIN_EXE_quorate")).unwrap();
    let (shop, brief) = (server.keyspace().await.unwrap(), Duration::from_millis(1));
    for name in ["orders", "mails"] {
        shop.stream(name).create(&Contract::new().backoff(brief, brief)).await.unwrap();
    }
    let worker = |name: &str| shop.group(name).worker([name]);
    let later = || NewRecord::new("17").delay(Duration::from_secs(3_600));
    shop.stream("orders").append(later()).await.unwrap();
    shop.stream("orders").put_delayed("named", later(), IfWaiting::Replace).await.unwrap();
    let send = |job: Job| ready(if job.attempt() == 1 { Err("no route") } else { Ok(()) });
    let confirm = |job: Job| async move {
        job.finish([], [txn::append("mails", NewRecord::new("ok"))]).await.map(drop)
    };
    // The first worker gets its jobs from the second.
    let workers = server.workers().with(worker("mails"), send).with(worker("orders"), confirm);
    for (errors, waits) in [(0, 2), (2, 2), (0, 0)] {
        assert_eq!(workers.run_until_idle().await.unwrap().len(), errors);
        assert_eq!(server.skip_waits(&shop).await.unwrap(), waits);
    }

    let elsewhere =
        Client::new(["127.0.0.1:1"]).unwrap().keyspace(shop.name()).group("mails").worker(["mails"]);
    let refusal = server.workers().with(elsewhere, send).run_until_idle().await.unwrap_err();
    assert_eq!(refusal.code(), Code::InvalidArgument);

    shop.stream("mails").append(NewRecord::new("unexpected")).await.unwrap();
    let check = |job: Job| async move {
        assert_eq!(job.text(), Some("ok"));
        job.ack().await
    };
    let checking = server.workers().with(worker("mails"), check);
    assert!(tokio::spawn(async move { checking.run_until_idle().await }).await.unwrap_err().is_panic());
}

#[tokio::test]
async fn a_test_skips_the_snooze_of_a_key() {
    let server = Server::start_binary(env!("CARGO_BIN_EXE_quorate")).unwrap();
    let shop = server.keyspace().await.unwrap();
    shop.stream("hooks").create(&Contract::new()).await.unwrap();
    shop.stream("hooks").append(NewRecord::new("17").key("acme")).await.unwrap();
    let snooze = |job: Job| async move { job.snooze_key(Duration::from_secs(3_600)).await };
    let worker = || shop.group("senders").worker(["hooks"]);
    assert!(server.workers().with(worker(), snooze).run_until_idle().await.unwrap().is_empty());
    assert_eq!(server.skip_waits(&shop).await.unwrap(), 1);
    let fail = |_: Job| ready(Err::<(), _>("it has run"));
    assert_eq!(server.workers().with(worker(), fail).run_until_idle().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_test_waits_for_the_jobs_behind_a_rate() {
    let server = Server::start_binary(env!("CARGO_BIN_EXE_quorate")).unwrap();
    let rate = JobRate::new(1, 1);
    for limits in [Limits::new().rate(rate), Limits::new().key_rate(rate)] {
        let shop = server.keyspace().await.unwrap();
        let (hooks, senders) = (shop.stream("hooks"), shop.group("senders"));
        hooks.create(&Contract::new().set("groups", ["senders"].as_slice())).await.unwrap();
        senders.limit("hooks", limits).await.unwrap();
        for _ in 0..3 {
            hooks.append(NewRecord::new("17").key("acme")).await.unwrap();
        }
        let fail = |_: Job| ready(Err::<(), _>("it has run"));
        let workers = server.workers().with(senders.worker(["hooks"]), fail);
        assert_eq!(workers.run_until_idle().await.unwrap().len(), 3);
    }
}

#[tokio::test]
async fn each_keyspace_is_empty_and_the_node_ends_with_its_handle() {
    let server = Server::start_binary(env!("CARGO_BIN_EXE_quorate")).unwrap();
    for _ in 0..2 {
        server.keyspace().await.unwrap().put("a", "1").if_revision(0).await.unwrap();
    }
    let address = server.endpoint().trim_start_matches("http://").to_owned();
    drop(server);
    assert!(std::net::TcpStream::connect(address).is_err());
    assert!(Server::start_binary("false").unwrap_err().detail().contains("did not become ready"));
}
