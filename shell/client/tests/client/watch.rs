//! Tests watches, and the cache that a watch keeps fresh, against real nodes that stop, in this process.

use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use quorate::{Client, Code, Settings, policy::WatchedSettings, txn};

use crate::{nodes::cluster, proxy::Proxy};

const WRITES: usize = 300;
/// Time limit for events that happen by themselves.
const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_misses_and_repeats_nothing_while_nodes_go() {
    let directory = tempfile::tempdir().unwrap();
    let (mut nodes, writer) = cluster(directory.path()).await;
    let mut ways = Vec::new();
    for node in &nodes {
        ways.push(Proxy::to(node.http()).await);
    }
    let watcher = Client::new(ways.iter().map(|way| &way.url)).unwrap().keyspace("default");
    let shop = writer.keyspace("default");
    let before = shop.put("price/0", "before").await.unwrap();
    let mut watch = watcher.watch_prefix("price/").from_revision(before.revision.unwrap() + 1).await.unwrap();
    let first = watch.next_revision();

    let writing = tokio::spawn(async move {
        for number in 0..WRITES {
            let (one, other) = (format!("price/{}", number % 7), format!("price/x{}", number % 5));
            let both = [txn::put(one, number.to_string()), txn::put(other, number.to_string())];
            shop.transact([], both, []).await.unwrap();
            shop.put("stock/pen", "1").await.unwrap();
        }
        shop
    });
    for number in 0..WRITES {
        // If the writer fails, no further change arrives.
        let change = tokio::time::timeout(PATIENCE, watch.next()).await.expect("a change").unwrap().unwrap();
        let texts: Vec<_> = change.events.iter().map(|event| event.text().unwrap().to_owned()).collect();
        assert_eq!(texts, [number.to_string(), number.to_string()], "revision {}", change.revision);
        assert_eq!(watch.next_revision(), change.revision + 1);
        if number % 20 == 10 {
            ways.iter().for_each(Proxy::cut);
        }
        if number == WRITES / 2 {
            // The node that serves the watch stops permanently.
            let serves = watch.receipt().unwrap().served_by as usize;
            nodes.remove(serves).stop().await;
        }
    }
    let shop = writing.await.unwrap();

    // The same events as a stream from the past, for one key with its previous versions.
    let mut again = watcher.watch("price/1").from_revision(first).with_previous().await.unwrap();
    let mut last = None;
    for _ in (1..WRITES).step_by(7) {
        let change = again.try_next().await.unwrap().unwrap();
        let [event] = &change.events[..] else { panic!("one key: {change:?}") };
        assert_eq!(event.before.as_ref().map(|version| version.value.clone()), last);
        last = event.now.as_ref().map(|version| version.value.clone());
    }
    shop.delete("price/1").await.unwrap();
    let removed = again.try_next().await.unwrap().unwrap();
    assert!(removed.events[0].now.is_none() && removed.events[0].prev_revision > 0, "{removed:?}");

    // A watch of compacted history reports that.
    let compact = reqwest::Client::new().post(nodes[0].url("/v1/keyspaces/default/compact"));
    let compacted = compact.body(format!("{{\"revision\":{first}}}")).send().await.unwrap();
    assert_eq!(compacted.status(), 200);
    let gone = loop {
        match watcher.watch_prefix("price/").from_revision(first).await {
            Err(error) => break error,
            // This node has not applied the compaction yet.
            Ok(mut early) => {
                if let Err(error) = early.next().await.unwrap() {
                    break error;
                }
            }
        }
    };
    assert_eq!((gone.code(), gone.oldest_revision()), (Code::Compacted, Some(first + 1)), "{gone}");

    // The last node has no leader, so the watch ends with an error after its patience.
    let mut last = watcher.watch("price/1").patience(Duration::from_secs(2)).await.unwrap();
    let alone = nodes.pop().unwrap();
    for node in nodes {
        node.stop().await;
    }
    assert!(last.next().await.unwrap().unwrap_err().is_temporary());
    assert!(last.next().await.is_none());
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watched_cache_is_fresh_or_says_that_it_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let (nodes, writer) = cluster(directory.path()).await;
    let mut ways = Vec::new();
    for node in &nodes {
        ways.push(Proxy::to(node.http()).await);
    }
    let mut settings = Settings::default();
    settings.deadline = Duration::from_secs(1);
    let reader = Client::with(ways.iter().map(|way| &way.url), settings).unwrap();
    let mut settings = WatchedSettings::default();
    settings.age_max = Duration::from_secs(2);
    let shop = writer.keyspace("default");
    shop.put("price/a", "1").await.unwrap();
    let prices = reader.keyspace("default").watched("price/", settings).await.unwrap();
    assert_eq!(prices.get("price/a").await.unwrap().text(), Some("1"));
    assert!(prices.get("price/b").await.unwrap().now.is_none());
    assert_eq!(prices.get("stock/a").await.unwrap_err().code(), Code::InvalidArgument);

    let before = reader.counters();
    for _ in 0..1_000 {
        assert_eq!(prices.get("price/a").await.unwrap().text(), Some("1"));
    }
    let requests = reader.counters().requests - before.requests;
    assert!(requests < 50, "{requests} requests for 1000 reads");

    // Writes of other clients arrive by themselves.
    let begun = Instant::now();
    let until = async |key: &str, text: Option<&str>| loop {
        let kept = prices.get(key).await.unwrap();
        assert!(kept.degraded.is_none(), "{kept:?}");
        if kept.text() == text {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{key} is still {kept:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    shop.put("price/a", "2").await.unwrap();
    shop.put("price/b", "3").await.unwrap();
    until("price/a", Some("2")).await;
    until("price/b", Some("3")).await;
    shop.delete("price/b").await.unwrap();
    until("price/b", None).await;

    // A cache that is cut off first returns its content as before, and later reports why there is nothing newer.
    ways.iter().for_each(|way| way.close(true));
    let old = loop {
        let kept = prices.get("price/a").await.unwrap();
        assert_eq!(kept.text(), Some("2"));
        if kept.degraded.is_some() {
            break kept;
        }
        assert!(kept.age <= settings.age_max, "{kept:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    assert!(old.age > settings.age_max, "{old:?}");
    shop.put("price/a", "4").await.unwrap();
    ways.iter().for_each(|way| way.close(false));
    let begun = Instant::now();
    while prices.get("price/a").await.unwrap().text() != Some("4") {
        assert!(begun.elapsed() < PATIENCE, "it does not become fresh again");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for node in nodes {
        node.stop().await;
    }
}
