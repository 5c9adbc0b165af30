//! Tests streams and consumer groups against real nodes in this process, with cut connections and a stopped leader.

use std::{collections::BTreeMap, time::Duration};

use futures_util::TryStreamExt;
use quorate::{
    Applied, Client, Code, Keyspace,
    streams::{Contract, Delivery, NewRecord, Reader, Record, Start},
    txn::{self, Done},
};

use crate::{nodes::cluster, proxy::Proxy, support::Running};

const RECORDS: u32 = 60;
/// Time limit of the whole test.
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_keep_order_and_delivery() {
    let directory = tempfile::tempdir().unwrap();
    let (nodes, client) = cluster(directory.path()).await;
    let shop = client.keyspace("default");
    let all = async {
        records_keep_their_bytes(&shop).await;
        a_lease_fences_its_former_owner(&shop).await;
        effects_happen_once(&shop).await;
        a_recreated_stream_rejects_an_old_batch(&shop).await;
        limits_shorten_responses(&shop).await;
        a_transaction_reports_a_truncated_list(&shop).await;
        a_reader_follows_many_and_new_partitions(&shop).await;
        a_failover_neither_loses_nor_repeats(nodes).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
}

async fn drained(reader: Reader) -> Vec<Record> {
    reader.map_ok(|page| page.records).try_concat().await.unwrap()
}

async fn records_keep_their_bytes(shop: &Keyspace) {
    let stream = shop.stream("bytes");
    assert_eq!(stream.describe().await.unwrap_err().code(), Code::StreamNotFound);
    assert!(stream.create(&Contract::new()).await.unwrap().created);
    let record = NewRecord::new(b"\xff\0").key(b"\xfe").header("a", "1").header("a", "").timestamp_ms(7);
    for repeated in [false, true] {
        let appended = stream.append(record.clone()).idempotency_key("first").await.unwrap();
        assert_eq!((appended.offset, appended.receipt.deduplicated), (Some(0), repeated));
        assert_eq!(appended.receipt.stream.unwrap().offset, Some(0));
    }
    stream.append_all([NewRecord::new(""), NewRecord::tombstone("k")]).await.unwrap();
    let records = drained(stream.read(Start::Earliest).await.unwrap()).await;
    let [binary, empty, tombstone] = &records[..] else { panic!("{records:?}") };
    assert_eq!((binary.key.as_deref(), binary.value.as_deref()), (Some(&b"\xfe"[..]), Some(&b"\xff\0"[..])));
    assert_eq!((binary.timestamp_ms, binary.headers.len()), (7, 2));
    assert_eq!((&empty.key, empty.text(), &tombstone.value), (&None, Some(""), &None));
    assert_eq!(stream.fetch(0, Start::TimeMs(8)).await.unwrap().records, records[1..]);

    stream.trim(0, 2).await.unwrap();
    let mut late = stream.follow(Start::Offset(1)).await.unwrap();
    let error = late.next().await.unwrap().unwrap_err();
    assert_eq!((error.code(), error.applied()), (Code::Compacted, Applied::NotApplied));
    assert!(late.next().await.is_none());
}

async fn a_lease_fences_its_former_owner(shop: &Keyspace) {
    let (stream, group) = (shop.stream("jobs"), shop.group("night/shift"));
    stream.create(&Contract::new()).await.unwrap();
    stream.append_all(["a", "b"].map(NewRecord::new)).await.unwrap();
    let first = group.poll("jobs", "ann").await.unwrap().batch.unwrap();
    group.renew(&first).await.unwrap();
    group.commit_before(&first, 1).await.unwrap();
    assert_eq!(group.poll("jobs", "bob").await.unwrap().batch, None);
    group.retry(&first, Duration::ZERO).await.unwrap();
    let second = group.poll("jobs", "bob").wait(PATIENCE / 4).await.unwrap().batch.unwrap();
    assert_eq!((second.records[0].text(), second.attempt), (Some("b"), 2));
    assert_eq!(group.commit(&first).await.unwrap_err().code(), Code::Fenced);
    assert_eq!(group.describe().await.unwrap().lag(), 1);
    group.commit(&second).await.unwrap();
    assert_eq!(group.describe().await.unwrap().lag(), 0);
}

async fn effects_happen_once(shop: &Keyspace) {
    let (orders, group) = (shop.stream("orders"), shop.group("billing"));
    orders.create(&Contract::new().delivery(Delivery::ExactlyOnce)).await.unwrap();
    shop.stream("invoices").create(&Contract::new()).await.unwrap();
    orders.append(NewRecord::new("30")).await.unwrap();
    let batch = group.poll("orders", "ann").await.unwrap().batch.unwrap();
    assert_eq!(group.commit(&batch).await.unwrap_err().applied(), Applied::NotApplied);
    let effects = [txn::append("invoices", NewRecord::new("30")), txn::increment("due", 30)];
    let done = group.transact(&batch, effects.clone()).await.unwrap().done;
    assert!(matches!(done[..], [Done::Append(_), Done::Increment { value: 30 }, Done::CommitOffset {}]));
    assert!(!group.transact(&batch, effects).await.unwrap().succeeded);
    assert_eq!(shop.get("due").await.unwrap().text(), Some("30"));
    assert_eq!(shop.stream("invoices").fetch(0, Start::Earliest).await.unwrap().next, 1);
}

async fn a_recreated_stream_rejects_an_old_batch(shop: &Keyspace) {
    let (stream, group) = (shop.stream("refunds"), shop.group("refunding"));
    let poll_new_stream = async || {
        stream.create(&Contract::new()).await.unwrap();
        stream.append(NewRecord::new("30")).await.unwrap();
        group.poll("refunds", "ann").await.unwrap().batch.unwrap()
    };
    let old = poll_new_stream().await;
    stream.delete(None).await.unwrap();
    let new = poll_new_stream().await;
    let refund = || [txn::increment("refunded", 30)];
    assert_eq!(group.transact(&old, refund()).await.unwrap_err().code(), Code::Fenced);
    assert_eq!(group.commit(&old).await.unwrap_err().code(), Code::Fenced);
    assert!(group.transact(&new, refund()).await.unwrap().succeeded);
    for (least, holds) in [(4, true), (30, true), (31, false), (100, false)] {
        assert_eq!(shop.transact([txn::at_least("refunded", least)], [], []).await.unwrap().succeeded, holds);
    }
}

async fn a_transaction_reports_a_truncated_list(shop: &Keyspace) {
    for hundred in 0..11 {
        shop.transact([], (0..100).map(|key| txn::put(format!("many/{hundred}/{key}"), "")), [])
            .await
            .unwrap();
        let listed = shop.transact([], [txn::nested([], [txn::list("many/")], [])], []).await.unwrap();
        assert_eq!(listed.is_truncated, hundred == 10);
    }
}

async fn limits_shorten_responses(shop: &Keyspace) {
    let (stream, group) = (shop.stream("skewed"), shop.group("slow"));
    stream.create(&Contract::new().partitions(4)).await.unwrap();
    stream.append_all([1, 3, 3].map(|partition| NewRecord::new("x").partition(partition))).await.unwrap();
    group.advance("skewed", [(0, 0)]).await.unwrap();
    let shown = stream.describe().partitions(1, 2).await.unwrap();
    assert_eq!(shown.partitions.iter().map(|bounds| bounds.partition).collect::<Vec<_>>(), [1, 2]);
    let state = group.describe().limit(1).await.unwrap();
    assert_eq!(state.partitions.iter().map(|at| (at.partition, at.lag)).collect::<Vec<_>>(), [(3, 2)]);
    assert_eq!((state.lag(), state.streams[0].partitions), (3, 4));

    let all = shop.streams(None).await.unwrap().items;
    let first = shop.streams(None).limit(2).await.unwrap();
    let rest = shop.streams(first.next.as_deref()).limit(all.len() as u32 - 2).await.unwrap();
    assert_eq!(([first.items, rest.items].concat(), rest.next), (all, None));
    let groups = shop.groups(None).limit(1).await.unwrap();
    assert_eq!((groups.items.len(), groups.next.as_deref()), (1, Some("billing")));
}

async fn a_reader_follows_many_and_new_partitions(shop: &Keyspace) {
    let stream = shop.stream("wide");
    stream.create(&Contract::new().partitions(20)).await.unwrap();
    stream.append(NewRecord::new("old").partition(19)).await.unwrap();
    let mut reader = stream.follow(Start::Latest).await.unwrap();
    stream.alter(&Contract::new().partitions(21), Some(1)).await.unwrap();
    for partition in [20, 19] {
        stream.append(NewRecord::new("new").partition(partition)).await.unwrap();
        let page = reader.next().await.unwrap().unwrap();
        assert_eq!((page.records[0].partition, page.records[0].text()), (partition, Some("new")));
    }
    stream.delete(None).await.unwrap();
    stream.create(&Contract::new().partitions(21)).await.unwrap();
    assert_eq!(reader.next().await.unwrap().unwrap_err().code(), Code::StreamNotFound);
}

async fn a_failover_neither_loses_nor_repeats(mut nodes: Vec<Running>) {
    let mut ways = Vec::new();
    for node in &nodes {
        ways.push(Proxy::to(node.http()).await);
    }
    let client = Client::new(ways.iter().map(|way| &way.url)).unwrap();
    let stream = client.keyspace("default").stream("numbers");
    let leader = stream.create(&Contract::new().partitions(2)).await.unwrap().receipt.served_by;
    let mut reader = stream.follow(Start::Latest).await.unwrap();
    let writing = async {
        for number in 0..RECORDS {
            if number == RECORDS / 2 {
                nodes.remove(leader as usize).stop().await;
            }
            stream.append(NewRecord::new(number.to_string()).partition(number % 2)).await.unwrap();
        }
    };
    let reading = async {
        let mut expected = [0, 1];
        while expected.iter().any(|number| *number < RECORDS) {
            for record in reader.next().await.unwrap().unwrap().records {
                let number = &mut expected[record.partition as usize];
                assert_eq!(record.text(), Some(&*number.to_string()));
                *number += 2;
                if *number % 20 == 0 {
                    ways.iter().for_each(Proxy::cut);
                }
            }
        }
    };
    tokio::join!(writing, reading);
    let end = Start::Offset(u64::from(RECORDS / 2));
    assert_eq!(reader.positions(), BTreeMap::from([(0, end), (1, end)]));
    stream.append(NewRecord::new("last")).await.unwrap();
    let rest = drained(stream.read(Start::Earliest).resume(reader.positions()).await.unwrap()).await;
    assert_eq!(rest.iter().map(Record::text).collect::<Vec<_>>(), [Some("last")]);
    drop(reader);
    for node in nodes {
        node.stop().await;
    }
}
