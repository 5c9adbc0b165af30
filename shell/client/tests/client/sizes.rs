//! Calls with no items and with more than a request holds, in one shard and in several.

use std::collections::BTreeSet;

use quorate::{
    Client, Code, Entry, Keyspace, Page, Read,
    streams::{Contract, NewRecord},
    txn,
};
use serde_json::json;

use crate::support::{config, start};

/// More than two pages of a list, and more than two steps of a pipeline.
const KEYS: usize = 2_100;

fn key(number: usize) -> String {
    format!("k/{number:04}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_behave_alike_for_any_number_of_items_and_shards() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let client = Client::new([node.url("")]).unwrap();
    client.create_keyspace("sharded", [("shards", 4)]).await.unwrap();
    for keys in ["default", "sharded"].map(|name| client.keyspace(name)) {
        for numbers in Vec::from_iter(0..KEYS).chunks(100) {
            keys.transact([], numbers.iter().map(|number| txn::put(key(*number), key(*number))), [])
                .await
                .unwrap();
        }
        many_keys_are_read(&keys).await;
        a_long_list_is_one_page(&keys).await;
        a_prefix_is_watched_without_a_position(&keys).await;
        appends_take_no_records_and_keep_keyless_records_together(&keys).await;
        a_word_stands_for_a_list(&keys).await;
    }
    client.create_keyspace("feed", [("replication", "leaderless"), ("read", "causal")]).await.unwrap();
    let feed = client.leaderless("feed");
    feed.put("a", "1").await.unwrap();
    assert_eq!(texts(&feed.get_many(["b", "a"]).await.unwrap()), [None, Some("1")]);
    node.stop().await;
}

fn texts(entries: &[Entry]) -> Vec<Option<&str>> {
    entries.iter().map(Entry::text).collect()
}

async fn many_keys_are_read(keys: &Keyspace) {
    assert_eq!(keys.get_many([""; 0]).await.unwrap(), []);
    let numbers = Vec::from_iter((0..=KEYS).rev().chain([7]));
    let entries = keys.get_many(numbers.iter().copied().map(key)).await.unwrap();
    let expected = Vec::from_iter(numbers.iter().map(|number| (*number < KEYS).then(|| key(*number))));
    assert_eq!(texts(&entries), Vec::from_iter(expected.iter().map(Option::as_deref)));
    assert_eq!(entries[0].mod_revision, 0);
    assert_eq!(entries[1].mod_revision, keys.get(key(KEYS - 1)).await.unwrap().mod_revision);

    // Together, these values exceed a response, and these names a request.
    let (value, large) = ("v".repeat(1 << 20), Vec::from_iter((0..5).map(|number| [0xff, number])));
    for key in &large {
        keys.put(key, &value).await.unwrap();
    }
    let entries = keys.get_many(&large).read(Read::Causal).await.unwrap();
    assert!(texts(&entries) == [Some(value.as_str()); 5]);
    let long = (0..1_000).map(|number| key(number).repeat(200));
    assert_eq!(texts(&keys.get_many(long).await.unwrap()), [None; 1_000]);
    assert_eq!(keys.get_many(["a", ""]).await.unwrap_err().code(), Code::InvalidArgument);
}

async fn a_long_list_is_one_page(keys: &Keyspace) {
    let names = |page: &Page| Vec::from_iter(page.items.iter().map(|item| item.key.clone()));
    let all = Vec::from_iter((0..KEYS).map(key));
    let first = keys.list("k/").limit(2_050).await.unwrap();
    assert_eq!(names(&first), all[..2_050]);
    let rest = keys.list("k/").limit(5_000).after(first.next.as_ref().unwrap()).await.unwrap();
    assert_eq!(names(&rest), all[2_050..]);
    assert_eq!(rest.next, None);
    let newest = keys.list("k/").descending().limit(1_001).read(Read::Causal).await.unwrap();
    assert_eq!(names(&newest), Vec::from_iter(all.iter().rev().take(1_001).cloned()));
    keys.delete(key(2_000)).await.unwrap();
    let earlier = keys.list("k/").at(first.position.as_ref().unwrap()).limit(u32::MAX).await.unwrap();
    assert_eq!(names(&earlier), all);
}

async fn a_prefix_is_watched_without_a_position(keys: &Keyspace) {
    keys.put("w/before", "1").await.unwrap();
    let mut watch = keys.watch_prefix("w/").await.unwrap();
    let mut unseen = BTreeSet::from_iter((0..20).map(|number| format!("w/{number}").into_bytes()));
    for key in &unseen {
        keys.put(key, "1").await.unwrap();
    }
    while !unseen.is_empty() {
        let change = watch.next().await.unwrap().unwrap();
        assert!(unseen.remove(&change.events[0].key[..]), "{change:?}");
    }
}

async fn appends_take_no_records_and_keep_keyless_records_together(keys: &Keyspace) {
    let stream = keys.stream("orders");
    stream.create(&Contract::new().partitions(8)).await.unwrap();
    let nothing = stream.append_all([]).response().await.unwrap();
    assert_eq!((nothing.records.len(), nothing.attempts()), (0, 0));
    assert_eq!(stream.append_all([]).await.unwrap().records, []);

    keys.transact([], (0..20).map(|_| txn::append("orders", NewRecord::new("x"))), []).await.unwrap();
    let state = stream.describe().await.unwrap();
    assert_eq!(
        state.partitions.iter().map(|partition| partition.high_watermark).max(),
        Some(20),
        "{state:?}"
    );
}

async fn a_word_stands_for_a_list(keys: &Keyspace) {
    let stream = keys.stream("mails");
    stream.create(&Contract::new().set("cleanup", "consumed").set("groups", "billing")).await.unwrap();
    stream.alter(&Contract::new().set("groups", "senders"), Some(1)).await.unwrap();
    let contract = stream.describe().await.unwrap().stream.contract;
    assert_eq!(
        [contract.get("cleanup"), contract.get("groups")],
        [&json!(["consumed"]), &json!(["senders"])]
    );
    let refusal = stream.alter(&Contract::new().set("cleanup", "never"), None).await.unwrap_err();
    assert_eq!(refusal.code(), Code::InvalidArgument);
}
