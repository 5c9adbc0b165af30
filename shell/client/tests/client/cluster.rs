//! Tests the client against real nodes in this process.

use std::{process::Command, time::Duration};

use quorate::{
    Applied, Client, Code, Read, Settings,
    policy::{CacheSettings, GatherSettings},
    txn,
};

use crate::{
    nodes::cluster,
    support::{config, start},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_say_what_they_did_also_while_nodes_go() {
    let directory = tempfile::tempdir().unwrap();
    let (mut nodes, client) = cluster(directory.path()).await;
    let shop = client.keyspace("default");

    // The example on the first page of the documentation.
    let this_test = std::env::current_exe().unwrap();
    let mut places = this_test.ancestors().map(|folder| folder.join("examples/first_call"));
    let example = places.find(|place| place.exists()).expect("`cargo build --examples` built it");
    let endpoints = nodes.iter().map(|node| node.url("")).collect::<Vec<_>>().join(",");
    let said = tokio::task::spawn_blocking(move || {
        Command::new(example).env("QUORATE_ENDPOINTS", endpoints).output().unwrap()
    });
    let said = String::from_utf8(said.await.unwrap().stdout).unwrap();
    assert!(said.ends_with("Some(\"1.0842\") at revision 1\n"), "{said}");

    // Binary keys, conditions, transactions, pages.
    let pen = shop.put("stock/pen", "10").if_revision(0).await.unwrap();
    assert!(pen.receipt.acks.durable >= 2);
    let conflict = shop.put("stock/pen", "11").if_revision(0).await.unwrap_err();
    assert_eq!((conflict.code(), conflict.applied()), (Code::Conflict, Applied::NotApplied));
    assert_eq!(conflict.current_revision(), pen.revision);
    let sell = || {
        let done = [txn::increment("stock/pen", -1), txn::put("order/17", "pen"), txn::get("stock/pen")];
        shop.transact([txn::exists("stock/pen")], done, []).idempotency_key("order-17")
    };
    let (sold, again) = (sell().await.unwrap(), sell().await.unwrap());
    assert!(sold.succeeded && again.receipt.deduplicated && again.done == sold.done, "{again:?}");
    assert!(matches!(&sold.done[2], txn::Done::Get { item: Some(found) } if found.value == "9"), "{sold:?}");
    for number in 0..5u8 {
        shop.put([b'b', b'/', 0xff, number], [number]).await.unwrap();
    }
    let first = shop.list("b/").limit(3).await.unwrap();
    let rest = shop.list("b/").limit(3).after(&first.next.unwrap()).read(Read::Causal).await.unwrap();
    assert_eq!((first.items.len(), rest.items.len(), rest.next), (3, 2, None));
    assert_eq!(rest.items[1].value.as_deref(), Some(&[4][..]));
    assert_eq!(shop.delete("order/17").await.unwrap().existed, Some(true));
    let absent = shop.get("order/17").read(Read::Causal).await.unwrap();
    assert_eq!((absent.value, absent.version), (None, 0));
    let bad = shop.put("k", "v").idempotency_key("no\nkey").await.unwrap_err();
    assert_eq!((bad.code(), bad.attempts()), (Code::InvalidArgument, 0));

    // Fifty concurrent reads need few requests.
    let before = client.counters();
    let reads: Vec<_> =
        (0..50).map(|_| tokio::spawn(shop.get("stock/pen").coalesced().into_future())).collect();
    for read in reads {
        assert_eq!(read.await.unwrap().unwrap().text(), Some("9"));
    }
    let requests = client.counters().requests - before.requests;
    assert!(requests < 20, "{requests} requests for 50 reads");

    // Readers use the node in their own zone once they know it.
    let mut settings = Settings::default();
    settings.hedge = None;
    // No node may be ejected because the test machine is busy.
    settings.outlier.floor = Duration::from_secs(60);
    let near = Client::with(nodes.iter().map(|node| node.url("")), settings).unwrap().in_zone("zone-2");
    let mut served = Vec::new();
    for _ in 0..60 {
        let read = near.keyspace("default").get("stock/pen").read(Read::Eventual).await.unwrap();
        served.push(read.receipt.served_by);
    }
    assert!(served[30..].iter().filter(|node| **node == 2).count() > 20, "{served:?}");

    // Concurrent writes need few requests too, and each has its own outcome.
    let mut settings = Settings::default();
    settings.gather = Some(GatherSettings::default());
    let busy = Client::with(nodes.iter().map(|node| node.url("")), settings).unwrap();
    let together = busy.keyspace("default");
    let pen = shop.get("stock/pen").await.unwrap().mod_revision;
    let writes: Vec<_> = (0..100u8)
        .map(|number| {
            let write = together.put([b't', b'/', number], [0xff, number]);
            let write = if number % 10 == 7 { write.if_revision(pen) } else { write };
            tokio::spawn(write.idempotency_key(format!("together-{}", number / 2 * 2)).into_future())
        })
        .collect();
    for (number, write) in (0..).zip(writes) {
        let outcome = write.await.unwrap();
        match outcome {
            // Two writes of each key have the same idempotency key, and one of them differs.
            Err(error) if error.code() == Code::IdempotencyKeyReused => {
                let key = format!("together-{}", number / 2 * 2);
                assert_eq!((error.applied(), error.idempotency_key()), (Applied::NotApplied, Some(&key[..])));
            }
            Err(error) => assert_eq!((error.code(), number % 10), (Code::Conflict, 7), "{error}"),
            Ok(written) => assert!(written.receipt.acks.durable >= 2 && written.revision.is_some()),
        }
    }
    let written = shop.list("t/").await.unwrap().items;
    assert!(
        written.len() >= 40 && written.iter().all(|item| item.value.as_deref() == Some(&[0xff, item.key[2]]))
    );
    let counters = busy.counters();
    assert!(counters.requests < 40 && counters.calls_saved > 60, "{counters:?}");

    // One node stops, which only the counters show.
    let cached = shop.cached(CacheSettings::default());
    assert!(cached.get("stock/pen").await.unwrap().degraded.is_none());
    nodes.remove(0).stop().await;
    for number in 0..50 {
        shop.put(format!("n/{number}"), "v").await.unwrap();
        assert_eq!(shop.get(format!("n/{number}")).await.unwrap().text(), Some("v"));
    }
    // A second node stops, so no majority remains. Writes report whether they were applied, and reads return an old
    // value that is marked as degraded.
    nodes.remove(0).stop().await;
    let refused = shop.put("stock/pen", "0").deadline(Duration::from_secs(4)).await.unwrap_err();
    assert!(refused.is_temporary(), "{refused}");
    assert!(refused.applied() == Applied::NotApplied || refused.idempotency_key().is_some(), "{refused}");
    let old = cached.get("stock/pen").await.unwrap();
    assert_eq!(old.entry.text(), Some("9"));
    assert!(old.degraded.is_some() && old.age.is_some_and(|age| age > Duration::ZERO), "{old:?}");
    assert!(client.counters().degraded == 1);
    nodes.remove(0).stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_leases_and_locks_on_one_node() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(&directory.path().join("node"))).await.unwrap();
    let client = Client::new([node.url("")]).unwrap();
    for values in ["counter", "set", "map", "sorted_set"] {
        assert!(client.create_keyspace(values, [("values", values)]).await.unwrap().created);
    }
    assert!(!client.create_keyspace("set", [("values", "set")]).await.unwrap().created);
    let other = client.create_keyspace("set", [("values", "map")]).await.unwrap_err();
    assert_eq!(other.code(), Code::Conflict);

    let likes = client.keyspace("counter").counter("post/1");
    assert_eq!(likes.get().await.unwrap().value, 0);
    assert_eq!(likes.increment(5).await.unwrap().value, 5);
    let tags = client.keyspace("set").set("post/1");
    assert_eq!(tags.add(["new", "blue", "new"]).await.unwrap().value, 2);
    assert_eq!(tags.remove(["blue"]).await.unwrap().value, 1);
    assert_eq!(tags.get().await.unwrap().value.len(), 1);
    let ann = client.keyspace("map").map("ann");
    assert!(!ann.put("name", "Ann").await.unwrap().value);
    assert_eq!(ann.increment("visits", 2).await.unwrap().value, 2);
    assert_eq!(ann.get().await.unwrap().value[&b"visits"[..]], quorate::Field::Counter(2));
    // As a JSON string, this value would exceed the limit of a request.
    assert!(!ann.put("photo", vec![0; 400_000]).await.unwrap().value);
    let scores = client.keyspace("sorted_set").sorted_set("game");
    scores.score("ann", 2.0).await.unwrap();
    scores.score("bob", 1.5).await.unwrap();
    let ranking: Vec<_> = scores.get().await.unwrap().value.into_iter().map(|(name, _)| name).collect();
    assert_eq!(ranking, ["bob", "ann"]);
    // The cluster rejects a method that the contract does not allow.
    let refused = client.keyspace("set").counter("post/1").increment(1).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.applied()),
        (Code::InvalidArgument, Applied::NotApplied),
        "{refused}"
    );

    // A client that has lost its lock can no longer write under it.
    let jobs = client.keyspace("default");
    let lock = jobs.lock("nightly").ttl(Duration::from_secs(5)).await.unwrap();
    lock.keyspace().put("report", "done").await.unwrap();
    let busy = jobs.lock("nightly").wait(Duration::from_millis(300)).await.unwrap_err();
    assert_eq!(busy.code(), Code::DeadlineExceeded, "{busy}");
    let late = lock.keyspace().clone();
    let token = lock.token();
    lock.release().await.unwrap();
    let next = jobs.lock("nightly").await.unwrap();
    assert!(next.token() > token);
    assert_eq!(late.put("report", "late").await.unwrap_err().code(), Code::Fenced);
    assert_eq!(late.lease(Duration::from_secs(5)).await.unwrap_err().code(), Code::Fenced);
    assert_eq!(next.keyspace().lock("inner").await.unwrap_err().code(), Code::InvalidArgument);
    assert!(next.left() > Duration::ZERO);
    next.release().await.unwrap();

    let session = client.session().to_string();
    let friend = Client::new([node.url("")]).unwrap();
    friend.join_session(&session.parse().unwrap());
    assert_eq!(
        friend.keyspace("default").get("report").read(Read::Causal).await.unwrap().text(),
        Some("done")
    );
    node.stop().await;
}

/// The example in the README equals the program.
#[test]
fn the_readme_shows_the_example() {
    let example = include_str!("../../examples/first_call.rs").split_once("\n\n").unwrap().1;
    assert!(std::fs::read_to_string("README.md").unwrap().contains(example));
    assert!(example.lines().count() < 20);
}
