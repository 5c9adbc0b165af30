//! Transactions of the etcd API that nest as deeply as etcd's limit of operations allows, and deeper.

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::kv_client::KvClient;
use pb::{request_op::Request, response_op::Response};
use tonic::{Code, codec::CompressionEncoding::Gzip};

use crate::{
    etcd_failover::{configs, door},
    support::{config, start},
    three::start_all,
};

const TOO_MANY: &str = "etcdserver: too many operations in txn request";

/// A transaction of `depth` levels, each with one operation. The innermost level has `last`.
fn nested(depth: usize, last: Request) -> pb::TxnRequest {
    let level = |request| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request) }],
        ..Default::default()
    };
    (1..depth).fold(level(last), |inner, _| level(Request::RequestTxn(inner)))
}

/// The number of levels in a response to [`nested`], and the response of the innermost operation.
fn innermost(mut response: pb::TxnResponse) -> (usize, Option<Response>) {
    let mut depth = 1;
    loop {
        assert!(response.succeeded);
        match response.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseTxn(inner)) => (response, depth) = (inner, depth + 1),
            last => return (depth, last),
        }
    }
}

fn put(value: String) -> Request {
    Request::RequestPut(pb::PutRequest { key: "k".into(), value: value.into(), ..Default::default() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_the_deepest_transactions_of_etcd() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = start_all(&configs(directory.path())).await;
    for (number, node) in nodes.iter().enumerate() {
        let plain = KvClient::new(door(node).await);
        // Compressed calls take another path through the server.
        for mut kv in [plain.clone(), plain.send_compressed(Gzip).accept_compressed(Gzip)] {
            let value = format!("through node {number}");
            let written = kv.txn(nested(128, put(value.clone()))).await.unwrap().into_inner();
            assert!(matches!(innermost(written), (128, Some(Response::ResponsePut(_)))));
            let get = Request::RequestRange(pb::RangeRequest { key: "k".into(), ..Default::default() });
            let read = kv.txn(nested(128, get)).await.unwrap().into_inner();
            let (128, Some(Response::ResponseRange(read))) = innermost(read) else { panic!("a range") };
            assert_eq!(read.kvs[0].value, value);
            let empty = kv.txn(nested(128, Request::RequestTxn(Default::default()))).await.unwrap();
            assert_eq!(innermost(empty.into_inner()), (129, None));
            for depth in [129, 130, 200] {
                let refused = kv.txn(nested(depth, put(String::new()))).await.unwrap_err();
                assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, TOO_MANY), "{depth}");
            }
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_as_json_has_up_to_42_levels() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.etcd = Some("127.0.0.1:0".to_owned());
    let node = start(config).await.unwrap();
    let url = format!("http://{}/v3/kv/txn", node.ready.etcd.unwrap());
    for (depth, status, text) in [(42, 200, "response_put"), (43, 400, "recursion limit")] {
        let body = serde_json::to_vec(&nested(depth, put("v".to_owned()))).unwrap();
        let response = reqwest::Client::new().post(&url).body(body).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert!(response.text().await.unwrap().contains(text), "{depth}");
    }
    node.stop().await;
}
