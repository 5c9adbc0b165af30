//! The service `Watch` of the etcd API, called by an etcd client.

use etcd::pb::{
    etcdserverpb as pb,
    mvccpb::{Event, event::EventType},
};
use etcd_rpc::etcdserverpb::{
    kv_client::KvClient, maintenance_client::MaintenanceClient, watch_client::WatchClient,
};
use pb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_create_request::FilterType, watch_request::RequestUnion,
};
use reqwest::Client;
use server::ServerConfig;
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt};
use tonic::{Code, Streaming, codec::CompressionEncoding::Gzip, transport::Channel};

use crate::support::{Running, config, start};

struct Door {
    kv: KvClient<Channel>,
    channel: Channel,
    node: Running,
    _directory: tempfile::TempDir,
}

impl Door {
    async fn open() -> Door {
        Door::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut ServerConfig)) -> Door {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config(directory.path());
        config.etcd = Some("127.0.0.1:0".to_owned());
        change(&mut config);
        let node = start(config).await.unwrap();
        let address = node.ready.etcd.expect("the door is open");
        let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
        Door { kv: KvClient::new(channel.clone()), channel, node, _directory: directory }
    }

    async fn put(&mut self, key: &str, value: &str) -> i64 {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        revision(self.kv.put(request).await.unwrap().into_inner().header)
    }

    async fn delete(&mut self, key: &str) -> i64 {
        let request = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
        revision(self.kv.delete_range(request).await.unwrap().into_inner().header)
    }

    async fn compact(&mut self, revision: i64) {
        let request = pb::CompactionRequest { revision, ..Default::default() };
        self.kv.compact(request).await.unwrap();
    }

    async fn stream(&self) -> Watches {
        let (asked, requests) = mpsc::unbounded_channel();
        let mut client = WatchClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let answers = client.watch(Requests(requests)).await.unwrap().into_inner();
        Watches { asked, answers }
    }

    async fn stop(self) {
        self.node.stop().await;
    }
}

/// Requests of the client, as a stream.
struct Requests(mpsc::UnboundedReceiver<WatchRequest>);

impl Stream for Requests {
    type Item = WatchRequest;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<WatchRequest>> {
        self.0.poll_recv(context)
    }
}

struct Watches {
    asked: mpsc::UnboundedSender<WatchRequest>,
    answers: Streaming<WatchResponse>,
}

impl Watches {
    fn ask(&self, request: RequestUnion) {
        self.asked.send(WatchRequest { request_union: Some(request) }).unwrap();
    }

    fn create(&self, create: WatchCreateRequest) {
        self.ask(RequestUnion::CreateRequest(create));
    }

    fn cancel(&self, watch_id: i64) {
        self.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    fn progress(&self) {
        self.ask(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    async fn next(&mut self) -> WatchResponse {
        self.answers.next().await.expect("the stream goes on").unwrap()
    }

    /// Creates a watch that must succeed. Returns its id and the header's revision.
    async fn begin(&mut self, create: WatchCreateRequest) -> (i64, i64) {
        self.create(create);
        let created = self.next().await;
        assert!(created.created && !created.canceled && created.events.is_empty(), "{created:?}");
        (created.watch_id, revision(created.header))
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("every answer has a head").revision
}

fn of(key: &str) -> WatchCreateRequest {
    WatchCreateRequest { key: key.to_owned().into(), ..Default::default() }
}

fn prefix(key: &str, end: &str) -> WatchCreateRequest {
    WatchCreateRequest { range_end: end.to_owned().into(), ..of(key) }
}

/// Kind, key, value and modification revision of each event.
fn summarize(events: &[Event]) -> Vec<(EventType, String, String, i64)> {
    let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
    let summaries = events.iter().map(|event| {
        let kv = event.kv.as_ref().expect("an event has a key");
        (event.r#type(), text(&kv.key), text(&kv.value), kv.mod_revision)
    });
    summaries.collect()
}

fn put(key: &str, value: &str, revision: i64) -> (EventType, String, String, i64) {
    (EventType::Put, key.to_owned(), value.to_owned(), revision)
}

#[tokio::test]
async fn one_stream_carries_many_watches() {
    let mut door = Door::open().await;
    let mut watches = door.stream().await;
    assert_eq!(watches.begin(of("a")).await, (0, 1), "the store of a new keyspace is at revision 1");
    assert_eq!(watches.begin(WatchCreateRequest { watch_id: 7, ..prefix("b", "c") }).await, (7, 1));
    assert_eq!(watches.begin(WatchCreateRequest { prev_kv: true, ..prefix("", "\0") }).await, (1, 1));
    assert_eq!(door.put("a", "1").await, 2);
    let mut answers = [watches.next().await, watches.next().await];
    answers.sort_by_key(|answer| answer.watch_id);
    assert_eq!(answers.each_ref().map(|answer| answer.watch_id), [0, 1]);
    for answer in answers {
        assert_eq!((revision(answer.header), summarize(&answer.events)), (2, vec![put("a", "1", 2)]));
    }
    watches.cancel(0);
    let canceled = watches.next().await;
    assert!(canceled.canceled && canceled.watch_id == 0 && canceled.cancel_reason.is_empty(), "{canceled:?}");
    // Canceling an unknown watch has no response.
    watches.cancel(99);
    door.put("a", "2").await;
    let answer = watches.next().await;
    assert_eq!((answer.watch_id, summarize(&answer.events)), (1, vec![put("a", "2", 3)]));
    assert_eq!(answer.events[0].prev_kv.as_ref().unwrap().value, "1");
    door.delete("a").await;
    let answer = watches.next().await;
    assert_eq!(summarize(&answer.events), [(EventType::Delete, "a".to_owned(), String::new(), 4)]);
    assert_eq!(answer.events[0].prev_kv.as_ref().unwrap().value, "2");
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn watches_of_the_same_change_keep_their_own_options() {
    let mut door = Door::open().await;
    let mut client = WatchClient::new(door.channel.clone()).send_compressed(Gzip).accept_compressed(Gzip);
    let (asked, requests) = mpsc::unbounded_channel();
    let (metadata, answers, _) = client.watch(Requests(requests)).await.unwrap().into_parts();
    assert_eq!(metadata.get("grpc-encoding").unwrap(), "gzip");
    let mut compressed = Watches { asked, answers };
    let (mut plain, mut only_deletes) = (door.stream().await, door.stream().await);
    compressed.begin(of("a")).await;
    plain.begin(WatchCreateRequest { watch_id: 7, ..of("a") }).await;
    only_deletes.begin(WatchCreateRequest { filters: vec![FilterType::Noput as i32], ..of("a") }).await;
    door.put("a", "1").await;
    for (watches, id) in [(&mut compressed, 0), (&mut plain, 7)] {
        let answer = watches.next().await;
        assert_eq!((answer.watch_id, summarize(&answer.events)), (id, vec![put("a", "1", 2)]));
    }
    door.delete("a").await;
    for watches in [&mut compressed, &mut plain, &mut only_deletes] {
        assert_eq!(summarize(&watches.next().await.events), [(EventType::Delete, "a".into(), "".into(), 3)]);
    }
    drop((compressed, plain, only_deletes));
    door.stop().await;
}

#[tokio::test]
async fn refused_watches_are_created_and_canceled_at_once() {
    let door = Door::open().await;
    let mut watches = door.stream().await;
    watches.begin(WatchCreateRequest { watch_id: 7, ..of("a") }).await;
    let refused = [
        (
            WatchCreateRequest { watch_id: 7, ..of("b") },
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
        (prefix("b", "a"), "mvcc: watcher range is empty"),
    ];
    for (create, reason) in refused {
        watches.create(create);
        let answer = watches.next().await;
        assert_eq!((answer.created, answer.canceled, answer.watch_id), (true, true, -1));
        assert_eq!((answer.cancel_reason.as_str(), revision(answer.header)), (reason, 1));
    }
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn history_is_sent_from_the_requested_revision_and_filtered() {
    let mut door = Door::open().await;
    for value in ["1", "2", "3"] {
        door.put("a", value).await;
    }
    door.delete("a").await;
    let mut watches = door.stream().await;
    assert_eq!(watches.begin(WatchCreateRequest { start_revision: 3, ..of("a") }).await, (0, 5));
    let mut events = Vec::new();
    while events.len() < 3 {
        events.extend(watches.next().await.events);
    }
    let gone = (EventType::Delete, "a".to_owned(), String::new(), 5);
    assert_eq!(summarize(&events), [put("a", "2", 3), put("a", "3", 4), gone.clone()]);
    let filters = vec![FilterType::Noput as i32];
    watches.begin(WatchCreateRequest { start_revision: 1, filters, ..of("a") }).await;
    assert_eq!(summarize(&watches.next().await.events), [gone]);
    let filters = vec![FilterType::Nodelete as i32];
    watches.begin(WatchCreateRequest { start_revision: 5, filters, watch_id: 20, ..of("a") }).await;
    let (future, _) = watches.begin(WatchCreateRequest { start_revision: 8, ..of("b") }).await;
    door.put("b", "at 6").await;
    door.put("b", "at 7").await;
    door.put("b", "at 8").await;
    let answer = watches.next().await;
    assert_eq!((answer.watch_id, summarize(&answer.events)), (future, vec![put("b", "at 8", 8)]));
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn the_revision_of_a_compaction_is_the_oldest_that_can_be_watched() {
    let mut door = Door::open().await;
    for value in ["1", "2", "3", "4"] {
        door.put("a", value).await;
    }
    door.compact(4).await;
    let mut watches = door.stream().await;
    for start_revision in [2, 3] {
        let (id, at) = watches.begin(WatchCreateRequest { start_revision, ..of("a") }).await;
        let answer = watches.next().await;
        assert_eq!((at, answer.watch_id, answer.canceled, answer.created), (5, id, true, false));
        assert_eq!((answer.compact_revision, revision(answer.header)), (4, 0));
    }
    watches.begin(WatchCreateRequest { start_revision: 4, ..of("a") }).await;
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(watches.next().await.events);
    }
    assert_eq!(summarize(&events), [put("a", "3", 4), put("a", "4", 5)]);

    drop(watches);
    let deleted = door.delete("a").await;
    door.compact(deleted).await;
    let mut watches = door.stream().await;
    watches.begin(WatchCreateRequest { start_revision: deleted, ..of("a") }).await;
    let [event] = &watches.next().await.events[..] else { panic!("the deletion is the only change") };
    assert_eq!((event.r#type(), event.kv.as_ref().unwrap().mod_revision), (EventType::Delete, deleted));
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn a_stream_hears_how_far_all_of_its_watches_are() {
    let mut door = Door::open().await;
    door.put("x", "1").await;
    let mut watches = door.stream().await;
    watches.progress();
    let answer = watches.next().await;
    assert_eq!((answer.watch_id, revision(answer.header)), (-1, 2), "who watches nothing hears the present");
    watches.begin(of("a")).await;
    watches.begin(WatchCreateRequest { start_revision: 5, ..of("b") }).await;
    door.put("a", "1").await;
    assert_eq!(door.put("x", "2").await, 4);
    watches.progress();
    watches.progress();
    assert_eq!(summarize(&watches.next().await.events), [put("a", "1", 3)]);
    for _ in 0..2 {
        let answer = watches.next().await;
        assert_eq!((answer.watch_id, revision(answer.header)), (-1, 4));
        assert!(answer.events.is_empty() && !answer.created && !answer.canceled);
    }
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn no_progress_is_reported_before_the_start_of_a_watch() {
    let mut door = Door::open().await;
    let mut watches = door.stream().await;
    watches.begin(WatchCreateRequest { start_revision: 4, ..of("a") }).await;
    watches.progress();
    // The next watch begins after the node has received the request for progress.
    watches.begin(of("b")).await;
    for value in ["1", "2", "3"] {
        door.put("a", value).await;
    }
    assert_eq!(summarize(&watches.next().await.events), [put("a", "3", 4)]);
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn a_quiet_watch_receives_periodic_progress_notifications() {
    let mut door = Door::with(|config| config.etcd_progress_ms = 100).await;
    let mut watches = door.stream().await;
    watches.begin(of("silent")).await;
    let (id, _) = watches.begin(WatchCreateRequest { progress_notify: true, ..of("a") }).await;
    assert_eq!(door.put("b", "1").await, 2);
    loop {
        let answer = watches.next().await;
        assert!(answer.watch_id == id && answer.events.is_empty(), "{answer:?}");
        if revision(answer.header) == 2 {
            break;
        }
    }
    drop(watches);
    door.stop().await;
}

#[tokio::test]
async fn a_large_revision_comes_in_parts_to_whoever_asks_for_that() {
    let mut door = Door::open().await;
    let (mut whole, mut parts) = (door.stream().await, door.stream().await);
    whole.begin(WatchCreateRequest { prev_kv: true, ..prefix("k", "l") }).await;
    parts.begin(WatchCreateRequest { prev_kv: true, fragment: true, ..prefix("k", "l") }).await;
    // Two revisions of the largest size that a transaction allows. With the previous versions, the second exceeds
    // the limit of a fragment.
    for value in *b"ab" {
        let puts = (0..10).map(|number| {
            let put = pb::PutRequest {
                key: format!("k{number}").into(),
                value: vec![value; 140 * 1024].into(),
                ..Default::default()
            };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        });
        door.kv.txn(pb::TxnRequest { success: puts.collect(), ..Default::default() }).await.unwrap();
    }
    for _ in 0..2 {
        let answer = whole.next().await;
        assert!(!answer.fragment && answer.events.len() == 10);
    }
    let first = parts.next().await;
    assert!(!first.fragment && first.events.len() == 10);
    let (one, two) = (parts.next().await, parts.next().await);
    assert_eq!((one.fragment, two.fragment), (true, false));
    let keys: Vec<String> =
        summarize(&[one.events, two.events].concat()).into_iter().map(|(_, key, ..)| key).collect();
    assert_eq!(keys, (0..10).map(|number| format!("k{number}")).collect::<Vec<_>>());
    drop((whole, parts));
    door.stop().await;
}

#[tokio::test]
async fn a_client_that_does_not_read_loses_nothing_and_holds_up_nobody() {
    const CHANGES: i64 = 150;
    let mut door = Door::open().await;
    let (mut slow, mut quick) = (door.stream().await, door.stream().await);
    slow.begin(of("a")).await;
    quick.begin(of("a")).await;
    // More data than all buffers of a stream hold together.
    let value = "v".repeat(64 * 1024);
    for _ in 0..CHANGES {
        door.put("a", &value).await;
    }
    for watches in [&mut quick, &mut slow] {
        let mut next = 2;
        while next < CHANGES + 2 {
            for event in watches.next().await.events {
                assert_eq!(event.kv.unwrap().mod_revision, next);
                next += 1;
            }
        }
    }
    drop((slow, quick));
    door.stop().await;
}

#[tokio::test]
async fn watches_end_with_their_keyspace_and_streams_with_their_server() {
    let mut door = Door::with(|config| config.etcd_keyspace = "passing".to_owned()).await;
    let url = door.node.url("/v1/keyspaces/passing");
    let created = Client::new().put(&url).body("{}").send().await.unwrap();
    assert!(created.status().is_success(), "{}", created.text().await.unwrap());
    let mut watches = door.stream().await;
    let (id, _) = watches.begin(of("a")).await;
    door.put("a", "1").await;
    watches.next().await;
    let deleted = Client::new().delete(url).send().await.unwrap();
    assert!(deleted.status().is_success(), "{}", deleted.text().await.unwrap());
    let answer = watches.next().await;
    assert!(answer.canceled && answer.watch_id == id && answer.compact_revision == 0, "{answer:?}");
    assert!(answer.cancel_reason.contains("passing"), "{}", answer.cancel_reason);
    watches.create(of("a"));
    let answer = watches.next().await;
    assert!(answer.created && answer.canceled && answer.watch_id == -1, "{answer:?}");
    door.stop().await;
    let ended = watches.answers.next().await.expect("it says why").unwrap_err();
    assert_eq!(ended.message(), "etcdserver: server stopped");
}

/// The grouping of events does not depend on thread timing.
#[tokio::test]
async fn changes_that_are_there_come_in_one_answer() {
    let mut door = Door::open().await;
    for number in 0..40 {
        door.put("a", &number.to_string()).await;
    }
    for _ in 0..10 {
        let mut watches = door.stream().await;
        watches.begin(WatchCreateRequest { start_revision: 2, ..of("a") }).await;
        assert_eq!(watches.next().await.events.len(), 40);
    }
    door.stop().await;
}

/// The revisions of several shards would go backwards, so no call may succeed after the switch.
#[tokio::test]
async fn a_reshard_to_several_shards_ends_watches_and_waiters_and_later_calls_are_refused() {
    const REFUSAL: &str = "quorate: nothing was applied: keyspace default has 4 shards with separate revisions, and \
        the etcd API needs one shard; run `quorate keyspace reshard default --shards 1`, or set `etcd_keyspace` to a \
        keyspace with one shard";
    const LOCK: &str = r#"{"name": "bA=="}"#;
    let door = Door::open().await;
    let (json, mut watches) = (crate::etcd_auth::Door::of(&door.node), door.stream().await);
    json.ask("lock/lock", LOCK).await.unwrap();
    let (id, _) = watches.begin(prefix("l/", "l0")).await;
    let reshard = async {
        assert_eq!(watches.next().await.events.len(), 1, "the waiter has its place");
        let start = Client::new().post(door.node.url("/v1/keyspaces/default/reshard/start"));
        let started = start.body(r#"{"shards": 4, "force": true}"#).send().await.unwrap();
        assert!(started.status().is_success(), "{}", started.text().await.unwrap());
        watches.next().await
    };
    let (waited, ended) = tokio::join!(json.ask("lock/lock", LOCK), reshard);
    assert_eq!(waited, Err((Code::Unknown as i64, REFUSAL.to_owned())));
    assert_eq!((ended.watch_id, ended.canceled, ended.compact_revision), (id, true, 0));
    assert_eq!(ended.cancel_reason, REFUSAL);

    watches.create(of("a"));
    assert_eq!(watches.next().await.cancel_reason, REFUSAL);
    for (path, body) in [
        ("kv/put", r#"{"key": "YQ=="}"#),
        ("kv/range", r#"{"key": "YQ==", "serializable": true}"#),
        ("kv/txn", "{}"),
        ("lease/grant", r#"{"TTL": 60}"#),
        ("lease/leases", "{}"),
        ("maintenance/hash", "{}"),
    ] {
        let refusal = Err((Code::FailedPrecondition as i64, REFUSAL.to_owned()));
        assert_eq!(json.ask(path, body).await, refusal, "{path}");
    }
    let read = reqwest::get(door.node.url("/v1/keyspaces/default/keys/a")).await.unwrap();
    assert_eq!(read.status(), 404, "the put was not applied");

    let status = MaintenanceClient::new(door.channel.clone()).status(pb::StatusRequest {}).await;
    assert_eq!(revision(status.unwrap().into_inner().header), 0);
    json.ask("cluster/member/list", r#"{"linearizable": true}"#).await.unwrap();
    json.enable().await;
    json.login("bob", "bobpw").await;
    drop(watches);
    door.stop().await;
}
