//! The service `KV` of the etcd API, called by an etcd client.

use etcd::pb::{etcdserverpb as pb, mvccpb::KeyValue};
use etcd_rpc::etcdserverpb::kv_client::KvClient;
use pb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use crate::support::{Running, config, start};

struct Door {
    kv: KvClient<Channel>,
    node: Running,
    _directory: tempfile::TempDir,
}

impl Door {
    async fn open() -> Door {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config(directory.path());
        config.etcd = Some("127.0.0.1:0".to_owned());
        let node = start(config).await.unwrap();
        let address = node.ready.etcd.expect("the door is open");
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let kv = KvClient::new(endpoint.connect().await.unwrap());
        let kv = kv.max_decoding_message_size(usize::MAX);
        Door { kv, node, _directory: directory }
    }

    async fn put(&mut self, key: &str, value: &str) -> i64 {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        revision(self.kv.put(request).await.unwrap().into_inner().header)
    }

    async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        Ok(self.kv.range(request).await?.into_inner())
    }

    async fn txn(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        Ok(self.kv.txn(request).await?.into_inner())
    }

    async fn stop(self) {
        drop(self.kv);
        self.node.stop().await;
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("every answer has a head").revision
}

fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() }
}

fn put(key: &str, value: &str) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    })
}

fn delete(key: &str, range_end: &str) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        prev_kv: true,
    })
}

fn ops(requests: Vec<Request>) -> Vec<pb::RequestOp> {
    requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect()
}

fn compare(key: &str, target: CompareTarget, result: CompareResult, union: TargetUnion) -> pb::Compare {
    pb::Compare {
        result: result.into(),
        target: target.into(),
        key: key.to_owned().into(),
        range_end: Default::default(),
        target_union: Some(union),
    }
}

/// Key, value, creation revision, modification revision and version.
fn seen(kvs: &[KeyValue]) -> Vec<(String, String, i64, i64, i64)> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let one =
        |kv: &KeyValue| (text(&kv.key), text(&kv.value), kv.create_revision, kv.mod_revision, kv.version);
    kvs.iter().map(one).collect()
}

fn keys(kvs: &[KeyValue]) -> Vec<String> {
    seen(kvs).into_iter().map(|(key, ..)| key).collect()
}

fn refused<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("refused");
    (status.code(), status.message().to_owned())
}

fn row(key: &str, value: &str, create: i64, modified: i64, version: i64) -> (String, String, i64, i64, i64) {
    (key.to_owned(), value.to_owned(), create, modified, version)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_store_is_at_revision_1_and_its_first_change_is_2() {
    let mut door = Door::open().await;
    let empty = door.range(get("a")).await.unwrap();
    assert_eq!((revision(empty.header), empty.count, empty.kvs.len()), (1, 0, 0));
    assert_eq!(door.put("a", "1").await, 2);
    assert_eq!(door.put("a", "2").await, 3);
    let found = door.range(get("a")).await.unwrap();
    assert_eq!((revision(found.header), found.count, found.more), (3, 1, false));
    assert_eq!(seen(&found.kvs), [row("a", "2", 2, 3, 2)]);

    let response = door.kv.range(get("a")).await.unwrap();
    // The trailers follow the message.
    let receipt: serde_json::Value =
        serde_json::from_slice(response.metadata().get("quorate-receipt").expect("a receipt").as_bytes())
            .unwrap();
    assert_eq!(receipt["delivered"], "linearizable");
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_keep_and_show_what_was_there() {
    let mut door = Door::open().await;
    let ask = |key: &str| pb::PutRequest { key: key.to_owned().into(), prev_kv: true, ..Default::default() };
    let first = pb::PutRequest { value: "one".into(), ..ask("k") };
    assert_eq!(door.kv.put(first).await.unwrap().into_inner().prev_kv, None);
    let second = pb::PutRequest { value: "two".into(), ..ask("k") };
    let before = door.kv.put(second).await.unwrap().into_inner().prev_kv.unwrap();
    assert_eq!(seen(&[before]), [row("k", "one", 2, 2, 1)]);
    let kept = pb::PutRequest { ignore_value: true, ..ask("k") };
    assert_eq!(revision(door.kv.put(kept).await.unwrap().into_inner().header), 4);
    assert_eq!(seen(&door.range(get("k")).await.unwrap().kvs), [row("k", "two", 2, 4, 3)]);

    let missing = (Code::InvalidArgument, "etcdserver: key not found".to_owned());
    let keep = pb::PutRequest { ignore_value: true, ..ask("none") };
    assert_eq!(refused(door.kv.put(keep).await), missing);
    let keep = pb::PutRequest { ignore_lease: true, value: "v".into(), ..ask("none") };
    assert_eq!(refused(door.kv.put(keep).await), missing);
    let both = pb::PutRequest { ignore_value: true, value: "v".into(), ..ask("k") };
    assert_eq!(refused(door.kv.put(both).await).1, "etcdserver: value is provided");
    let both = pb::PutRequest { ignore_lease: true, lease: 7, ..ask("k") };
    assert_eq!(refused(door.kv.put(both).await).1, "etcdserver: lease is provided");
    assert_eq!(refused(door.kv.put(ask("")).await).1, "etcdserver: key is not provided");
    for lease in [7, -7] {
        let leased = pb::PutRequest { lease, ..ask("k") };
        let wanted = (Code::NotFound, "etcdserver: requested lease not found".to_owned());
        assert_eq!(refused(door.kv.put(leased).await), wanted);
    }
    let large = pb::PutRequest { value: vec![0; 1_536 * 1024].into(), ..ask("k") };
    assert_eq!(refused(door.kv.put(large).await).1, "etcdserver: request is too large");
    assert_eq!(revision(door.range(get("k")).await.unwrap().header), 4, "nothing of it was done");
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranges_are_sorted_cut_filtered_and_counted() {
    let mut door = Door::open().await;
    for (key, value) in [("a", "3"), ("c", "1"), ("b", "2"), ("a", "0"), ("d", "9")] {
        door.put(key, value).await;
    }
    let range = |change: fn(&mut pb::RangeRequest)| {
        let mut request = all();
        change(&mut request);
        request
    };
    let mut asked = async |change: fn(&mut pb::RangeRequest)| {
        let answer = door.range(range(change)).await.unwrap();
        (keys(&answer.kvs).concat(), answer.more, answer.count)
    };
    let is = |keys: &str, more: bool| (keys.to_owned(), more, 4);
    assert_eq!(asked(|_| ()).await, is("abcd", false));
    assert_eq!(asked(|range| range.limit = 4).await, is("abcd", false));
    assert_eq!(asked(|range| range.limit = 2).await, is("ab", true));
    assert_eq!(asked(|range| range.limit = -2).await, is("abcd", false));
    assert_eq!(asked(|range| range.count_only = true).await, is("", false));
    assert_eq!(asked(|range| range.set_sort_order(SortOrder::Descend)).await, is("dcba", false));
    let by_value = |range: &mut pb::RangeRequest| range.set_sort_target(SortTarget::Value);
    assert_eq!(asked(by_value).await, is("acbd", false));
    // Without an order, etcd sorts only the first keys.
    let first_by_value = |range: &mut pb::RangeRequest| {
        range.set_sort_target(SortTarget::Version);
        range.limit = 1;
    };
    assert_eq!(asked(first_by_value).await, is("b", true));
    let newest = |range: &mut pb::RangeRequest| {
        range.set_sort_target(SortTarget::Mod);
        range.set_sort_order(SortOrder::Descend);
        range.limit = 2;
    };
    assert_eq!(asked(newest).await, is("da", true));
    assert_eq!(asked(|range| range.min_mod_revision = 4).await, is("abd", false));
    assert_eq!(asked(|range| range.max_create_revision = 3).await, is("ac", false));
    let bounded = |range: &mut pb::RangeRequest| {
        (range.min_create_revision, range.max_mod_revision, range.limit) = (2, 4, 1);
    };
    assert_eq!(asked(bounded).await, is("b", true));

    let bare = door.range(pb::RangeRequest { keys_only: true, ..all() }).await.unwrap();
    assert_eq!(seen(&bare.kvs)[0], row("a", "", 2, 5, 2));
    let old = door.range(pb::RangeRequest { revision: 3, ..all() }).await.unwrap();
    assert_eq!(
        (seen(&old.kvs), revision(old.header)),
        (vec![row("a", "3", 2, 2, 1), row("c", "1", 3, 3, 1)], 6)
    );
    let old = door.range(pb::RangeRequest { revision: 4, ..get("a") }).await.unwrap();
    assert_eq!((seen(&old.kvs), revision(old.header)), (vec![row("a", "3", 2, 2, 1)], 6));
    let none = door.range(pb::RangeRequest { revision: 1, ..all() }).await.unwrap();
    assert_eq!((none.count, revision(none.header)), (0, 6));
    let stale = door.range(pb::RangeRequest { serializable: true, ..all() }).await.unwrap();
    assert_eq!(keys(&stale.kvs).concat(), "abcd");
    let ahead = refused(door.range(pb::RangeRequest { revision: 7, ..all() }).await);
    let future = "etcdserver: mvcc: required revision is a future revision";
    assert_eq!(ahead, (Code::OutOfRange, future.to_owned()));
    assert_eq!(refused(door.range(pb::RangeRequest { revision: 7, ..get("a") }).await).1, future);
    assert_eq!(refused(door.range(get("")).await).1, "etcdserver: key is not provided");
    for (sort_order, sort_target) in [(3, 0), (0, 5), (-1, 0)] {
        let sorted = pb::RangeRequest { sort_order, sort_target, ..all() };
        let wanted = (Code::InvalidArgument, "etcdserver: invalid sort option".to_owned());
        assert_eq!(refused(door.range(sorted).await), wanted);
    }
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranges_of_many_pages_are_of_one_revision_in_one_message_or_in_a_stream() {
    let mut door = Door::open().await;
    let keys_of = |part: usize| (0..125).map(move |at| format!("k{:05}", part * 125 + at));
    for part in 0..20 {
        let puts = keys_of(part).map(|key| put(&key, "value")).collect();
        door.txn(pb::TxnRequest { success: ops(puts), ..Default::default() }).await.unwrap();
    }
    let wanted: Vec<String> = (0..20).flat_map(keys_of).collect();
    for revision in [0, 21] {
        let whole = door.range(pb::RangeRequest { revision, ..all() }).await.unwrap();
        assert_eq!((keys(&whole.kvs), whole.count, whole.more), (wanted.clone(), 2_500, false));
        let limited = door.range(pb::RangeRequest { revision, limit: 1_500, ..all() }).await.unwrap();
        assert_eq!(
            (keys(&limited.kvs), limited.count, limited.more),
            (wanted[..1_500].to_vec(), 2_500, true)
        );
        let counted = door.range(pb::RangeRequest { revision, count_only: true, ..all() }).await.unwrap();
        assert_eq!(counted.count, 2_500);
    }
    let old = door.range(pb::RangeRequest { revision: 12, ..all() }).await.unwrap();
    assert_eq!((keys(&old.kvs), old.count), (wanted[..1_375].to_vec(), 1_375));

    for limit in [0, 1_500] {
        let request = pb::RangeRequest { limit, ..all() };
        let mut stream = door.kv.range_stream(request.clone()).await.unwrap().into_inner();
        let (mut merged, mut pieces) = (pb::RangeResponse::default(), 0);
        while let Some(piece) = stream.message().await.unwrap() {
            let piece = piece.range_response.unwrap();
            assert_eq!(merged.header, None, "the head is in the last");
            merged.kvs.extend(piece.kvs);
            (merged.header, merged.more, merged.count) = (piece.header, piece.more, piece.count);
            pieces += 1;
        }
        assert!(pieces > 1);
        assert_eq!(merged, door.range(request).await.unwrap());
    }
    let sorted = pb::RangeRequest { sort_order: SortOrder::Descend.into(), ..all() };
    assert_eq!(door.kv.range_stream(sorted).await.unwrap_err().code(), Code::Unimplemented);
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_count_and_show_what_was_there() {
    let mut door = Door::open().await;
    for key in ["a", "b", "c"] {
        door.put(key, key).await;
    }
    let ask = |key: &str, range_end: &str, prev_kv: bool| pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        prev_kv,
    };
    let one = door.kv.delete_range(ask("a", "", false)).await.unwrap().into_inner();
    assert_eq!((revision(one.header), one.deleted, one.prev_kvs.len()), (5, 1, 0));
    let none = door.kv.delete_range(ask("a", "", true)).await.unwrap().into_inner();
    assert_eq!((revision(none.header), none.deleted, none.prev_kvs.len()), (5, 0, 0));
    let rest = door.kv.delete_range(ask("b", "\0", true)).await.unwrap().into_inner();
    assert_eq!((revision(rest.header), rest.deleted), (6, 2));
    assert_eq!(seen(&rest.prev_kvs), [row("b", "b", 3, 3, 1), row("c", "c", 4, 4, 1)]);
    let empty = refused(door.kv.delete_range(ask("", "", false)).await);
    assert_eq!(empty.1, "etcdserver: key is not provided");
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_compare_nest_and_answer_in_order() {
    let mut door = Door::open().await;
    let absent = compare("k", CompareTarget::Create, CompareResult::Equal, TargetUnion::CreateRevision(0));
    let nested = pb::TxnRequest {
        compare: vec![absent.clone()],
        success: ops(vec![put("n", "1")]),
        ..Default::default()
    };
    let request = pb::TxnRequest {
        compare: vec![absent.clone()],
        success: ops(vec![
            Request::RequestRange(all()),
            put("k", "v"),
            Request::RequestRange(get("k")),
            Request::RequestTxn(nested),
            delete("x", "z"),
        ]),
        failure: ops(vec![Request::RequestRange(get("k"))]),
    };
    let done = door.txn(request.clone()).await.unwrap();
    assert_eq!((revision(done.header), done.succeeded), (2, true));
    let heads: Vec<i64> = done
        .responses
        .iter()
        .map(|op| match op.response.as_ref().unwrap() {
            Response::ResponseRange(range) => revision(range.header),
            Response::ResponsePut(put) => revision(put.header),
            Response::ResponseDeleteRange(delete) => revision(delete.header),
            Response::ResponseTxn(txn) => revision(txn.header),
        })
        .collect();
    assert_eq!(heads, [1, 2, 2, 0, 2]);
    let again = door.txn(request).await.unwrap();
    assert_eq!((revision(again.header), again.succeeded), (2, false));
    let [pb::ResponseOp { response: Some(Response::ResponseRange(found)) }] = again.responses.as_slice()
    else {
        panic!("one range: {again:?}")
    };
    assert_eq!(seen(&found.kvs), [row("k", "v", 2, 2, 1)]);

    let stale = Request::RequestRange(pb::RangeRequest { serializable: true, ..get("k") });
    let stale =
        pb::TxnRequest { failure: ops(vec![stale.clone()]), success: ops(vec![stale]), ..Default::default() };
    let response = door.kv.txn(stale).await.unwrap();
    let receipt: serde_json::Value =
        serde_json::from_slice(response.metadata().get("quorate-receipt").unwrap().as_bytes()).unwrap();
    assert_eq!(receipt["requested"], "eventual");

    let mut holds = async |result: CompareResult, target: CompareTarget, union: TargetUnion| {
        let compare = vec![compare("k", target, result, union)];
        door.txn(pb::TxnRequest { compare, ..Default::default() }).await.unwrap().succeeded
    };
    for (result, given, wanted) in [
        (CompareResult::Equal, 2, true),
        (CompareResult::Equal, 1, false),
        (CompareResult::Greater, 1, true),
        (CompareResult::Less, 1, false),
        (CompareResult::Less, 3, true),
        (CompareResult::NotEqual, -1, true),
        (CompareResult::Greater, -1, true),
    ] {
        let union = TargetUnion::ModRevision(given);
        assert_eq!(holds(result, CompareTarget::Mod, union).await, wanted, "{result:?} {given}");
    }
    assert!(holds(CompareResult::Greater, CompareTarget::Value, TargetUnion::Value("u".into())).await);
    assert!(holds(CompareResult::Equal, CompareTarget::Lease, TargetUnion::Lease(0)).await);
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_that_make_no_sense_are_refused_as_in_etcd() {
    let mut door = Door::open().await;
    let duplicate = "etcdserver: duplicate key given in txn request";
    let twice = |requests| pb::TxnRequest { failure: ops(requests), ..Default::default() };
    let mut refused_txn = async |request: pb::TxnRequest| refused(door.txn(request).await);
    let invalid = |message: &str| (Code::InvalidArgument, message.to_owned());
    assert_eq!(refused_txn(twice(vec![put("a", ""), put("a", "")])).await, invalid(duplicate));
    assert_eq!(refused_txn(twice(vec![put("b", ""), delete("a", "c")])).await, invalid(duplicate));
    assert_eq!(refused_txn(twice(vec![put("b", ""), delete("a", "\0")])).await, invalid(duplicate));
    let nested =
        Request::RequestTxn(pb::TxnRequest { success: ops(vec![put("b", "")]), ..Default::default() });
    assert_eq!(refused_txn(twice(vec![nested, delete("b", "")])).await, invalid(duplicate));
    assert_eq!(refused_txn(twice(vec![put("", "")])).await, invalid("etcdserver: key is not provided"));
    let empty = pb::TxnRequest { success: vec![pb::RequestOp { request: None }], ..Default::default() };
    assert_eq!(refused_txn(empty).await, invalid("etcdserver: key not found"));
    let many = twice((0..129).map(|at| put(&format!("k{at}"), "")).collect());
    assert_eq!(refused_txn(many).await, invalid("etcdserver: too many operations in txn request"));
    let inner = pb::TxnRequest {
        success: ops((0..128).map(|at| put(&format!("k{at}"), "")).collect()),
        ..Default::default()
    };
    let outer = pb::TxnRequest { success: ops(vec![Request::RequestTxn(inner)]), ..Default::default() };
    assert_eq!(refused_txn(outer).await, invalid("etcdserver: too many operations in txn request"));
    assert_eq!(revision(door.range(all()).await.unwrap().header), 1, "nothing of it was done");
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compactions_refuse_what_is_gone_and_what_is_ahead() {
    let mut door = Door::open().await;
    for value in ["1", "2", "3"] {
        door.put("a", value).await;
    }
    let mut compact = async |revision: i64, physical: bool| {
        let answer = door.kv.compact(pb::CompactionRequest { revision, physical }).await?;
        Ok(answer.into_inner().header.unwrap().revision)
    };
    let compacted = (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted".to_owned());
    assert_eq!(compact(1, false).await.unwrap(), 4);
    assert_eq!(compact(3, true).await.unwrap(), 4);
    for gone in [3, 2, 1, 0, -1] {
        assert_eq!(refused(compact(gone, false).await), compacted, "{gone}");
    }
    let (code, message) = refused(compact(5, false).await);
    assert_eq!((code, message.contains("future revision")), (Code::OutOfRange, true));
    let old = door.range(pb::RangeRequest { revision: 3, ..get("a") }).await.unwrap();
    assert_eq!(seen(&old.kvs), [row("a", "2", 2, 3, 2)]);
    for older in [get("a"), all()] {
        assert_eq!(refused(door.range(pb::RangeRequest { revision: 2, ..older }).await), compacted);
    }
    let inside = Request::RequestRange(pb::RangeRequest { revision: 2, ..get("a") });
    let inside = pb::TxnRequest { success: ops(vec![put("b", ""), inside]), ..Default::default() };
    assert_eq!(refused(door.txn(inside).await), compacted);
    assert_eq!(door.range(get("b")).await.unwrap().count, 0);
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_is_read_twice_is_whole() {
    let mut door = Door::open().await;
    let value = |at: usize| vec![b'a' + at as u8; 500 * 1024 + at];
    for at in 0..24 {
        let key = format!("k{at:02}").into();
        let request = pb::PutRequest { key, value: value(at).into(), ..Default::default() };
        door.kv.put(request).await.unwrap();
    }
    // Writes after the first page are not in the response.
    for limit in [0, 20, 24, 30] {
        let response = door.kv.range(pb::RangeRequest { limit, revision: 25, ..all() }).await.unwrap();
        assert!(response.metadata().contains_key("quorate-receipt"));
        let whole = response.into_inner();
        let wanted = if limit == 20 { 20 } else { 24 };
        assert_eq!((whole.kvs.len(), whole.count, whole.more), (wanted, 24, limit == 20));
        assert_eq!(revision(whole.header), 25 + i64::from(limit > 0));
        for (at, kv) in whole.kvs.iter().enumerate() {
            assert!(kv.key == format!("k{at:02}") && kv.value == value(at), "{at}");
        }
        if limit == 0 {
            door.put("k", "new").await;
        }
    }
    let bounded = pb::RangeRequest { min_mod_revision: 5, revision: 25, ..all() };
    let bounded = door.range(bounded).await.unwrap();
    assert_eq!((bounded.kvs.len(), bounded.count, bounded.kvs[0].mod_revision), (21, 24, 5));
    let newest_first = pb::RangeRequest { sort_order: SortOrder::Descend.into(), ..all() };
    let sorted = door.range(newest_first).await.unwrap();
    assert_eq!(
        (sorted.kvs.len(), &sorted.kvs[0].key[..], &sorted.kvs[24].key[..]),
        (25, &b"k23"[..], &b"k"[..])
    );
    door.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_early_acknowledgement_tells_no_revision() {
    let mut door = Door::open().await;
    let mut early =
        tonic::Request::new(pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() });
    early.metadata_mut().insert("quorate-ack", "none".parse().unwrap());
    assert_eq!(revision(door.kv.put(early).await.unwrap().into_inner().header), 0);
    let delete = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    let mut early = tonic::Request::new(delete);
    early.metadata_mut().insert("quorate-ack", "none".parse().unwrap());
    let answer = door.kv.delete_range(early).await.unwrap().into_inner();
    assert_eq!((revision(answer.header), answer.deleted), (0, 0));
    // The result of a transaction is unknown before it was applied.
    let txn = pb::TxnRequest { success: ops(vec![put("l", "v")]), ..Default::default() };
    let mut early = tonic::Request::new(txn);
    early.metadata_mut().insert("quorate-ack", "none".parse().unwrap());
    assert_eq!(door.kv.txn(early).await.unwrap_err().code(), Code::InvalidArgument);
    // A write that a majority acknowledges comes after both early ones.
    assert_eq!(door.put("m", "v").await, 4);
    let mut nonsense = tonic::Request::new(get("k"));
    nonsense.metadata_mut().insert("quorate-read", "sometimes".parse().unwrap());
    assert_eq!(door.kv.range(nonsense).await.unwrap_err().code(), Code::InvalidArgument);
    door.stop().await;
}
