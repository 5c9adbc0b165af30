//! Paged lists of the etcd API, as Kubernetes reads them.

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::kv_client::KvClient;
use pb::request_op::Request;

use crate::{
    etcd_failover::{configs, door},
    three::start_all,
};

const KEYS: usize = 2_000;
const PAGE_KEYS: usize = 150;

fn key(number: usize) -> String {
    format!("pods/{number:05}")
}

fn put(key: String) -> Request {
    Request::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() })
}

fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_from_all_nodes_have_exact_counts_while_keys_change() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = start_all(&configs(directory.path())).await;
    let mut clients = Vec::new();
    for node in &nodes {
        clients.push(KvClient::new(door(node).await));
    }
    for first in (0..KEYS).step_by(100) {
        clients[0].txn(txn((first..first + 100).map(key).map(put))).await.unwrap();
    }
    let all = pb::RangeRequest { key: "pods/".into(), range_end: "pods0".into(), ..Default::default() };
    let mut request = pb::RangeRequest { limit: PAGE_KEYS as i64, ..all.clone() };
    let mut newest = 0;
    for (turn, first) in (0..KEYS).step_by(PAGE_KEYS).enumerate() {
        let kv = &mut clients[turn % 3];
        let page = kv.range(request.clone()).await.unwrap().into_inner();
        assert_eq!((page.count, page.more), ((KEYS - first) as i64, first + PAGE_KEYS < KEYS), "page {turn}");
        let expected = (first..KEYS.min(first + PAGE_KEYS)).map(key);
        assert!(page.kvs.iter().map(|kv| kv.key.clone()).eq(expected), "page {turn}");
        let revision = page.header.unwrap().revision;
        if turn == 0 {
            request.revision = revision;
        } else {
            assert_eq!(revision, newest, "the header has the newest revision");
        }
        request.key = [&page.kvs.last().unwrap().key[..], b"\0"].concat().into();

        let deleted = pb::DeleteRangeRequest { key: key(KEYS - 1 - turn).into(), ..Default::default() };
        let created = ["a", "b"].map(|suffix| put(key(KEYS - 300 - turn) + suffix));
        let changes = txn(created.into_iter().chain([Request::RequestDeleteRange(deleted)]));
        newest = kv.txn(changes).await.unwrap().into_inner().header.unwrap().revision;
        let count = kv.range(pb::RangeRequest { count_only: true, ..all.clone() }).await.unwrap();
        assert_eq!(count.into_inner().count, (KEYS + turn + 1) as i64);
    }
    drop(clients);
    for node in nodes {
        node.stop().await;
    }
}
