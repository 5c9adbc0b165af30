//! The single watch stream of a system during a run: its watches, and the events of each.
//!
//! Systems may group events as they like, so the comparison uses the sequence of events of each watch.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use etcd::pb::{etcdserverpb as pb, mvccpb};
use etcd_rpc::etcdserverpb::{kv_client::KvClient, watch_client::WatchClient};
use pb::watch_request::RequestUnion;
use tokio::{
    sync::{Notify, mpsc},
    task::JoinHandle,
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::{
    allowed::KnownDifference,
    caller::Transport,
    operation::{key_values, relative},
};

/// Longest time until an expected message arrives on a stream.
const PATIENCE: Duration = Duration::from_secs(10);
/// Largest number of requests on their way.
const REQUESTS_MAX: usize = 16;
const NO_PUT: i32 = 0;
const NO_DELETE: i32 = 1;

/// A stream of watches, with the task that reads it.
pub struct WatchStream {
    ask: mpsc::Sender<pb::WatchRequest>,
    shared: Arc<WatchInbox>,
    reader: JoinHandle<()>,
    /// Active watches by ID.
    live: BTreeMap<i64, pb::WatchCreateRequest>,
    /// IDs of watches that a compaction ended. etcd does not allow these IDs again.
    spent: BTreeSet<i64>,
}

#[derive(Default)]
struct WatchInbox {
    received: Mutex<ReceivedEvents>,
    more: Notify,
}

#[derive(Default)]
struct ReceivedEvents {
    /// Formatted events of each watch.
    lines: BTreeMap<i64, Vec<String>>,
    /// The newest event of each watch: key, revision, and whether it is a deletion.
    newest: BTreeMap<i64, (Bytes, i64, bool)>,
    /// The revision of the last compaction before each watch began.
    compacted: BTreeMap<i64, i64>,
    /// IDs of watches that have ended.
    ended: Vec<i64>,
    /// Number of responses to requests for a watch.
    created: usize,
    /// Reason for the end of the whole stream, if it has ended.
    over: Option<String>,
}

impl WatchStream {
    /// Opens the stream. `base` is the system's revision at the start of the run.
    pub async fn open(transport: Transport, base: i64) -> Result<WatchStream, Status> {
        let (ask, asked) = mpsc::channel(REQUESTS_MAX);
        // etcd sends the response header with the first message. This request leads to a message that is not
        // compared.
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        ask.try_send(pb::WatchRequest { request_union: Some(progress) }).expect("it is empty");
        let shared = Arc::new(WatchInbox::default());
        let reading = Arc::clone(&shared);
        let reader = tokio::spawn(async move {
            match WatchClient::new(transport).watch(ReceiverStream::new(asked)).await {
                Ok(answers) => reading.read(answers.into_inner(), base).await,
                Err(status) => reading.over(&status),
            }
        });
        Ok(WatchStream { ask, shared, reader, live: BTreeMap::new(), spent: BTreeSet::new() })
    }

    /// Requests a watch and waits for the response. `compacted` is the revision of the last compaction.
    pub async fn create(&mut self, request: pb::WatchCreateRequest, compacted: i64) -> Result<(), Status> {
        if !self.live.contains_key(&request.watch_id) {
            self.shared.received.lock().expect("not poisoned").compacted.insert(request.watch_id, compacted);
        }
        let before = self.shared.received.lock().expect("not poisoned").created;
        let refused = self.refused().len();
        self.send(RequestUnion::CreateRequest(request.clone())).await?;
        self.until(|received| received.created > before).await?;
        if self.refused().len() == refused {
            self.live.insert(request.watch_id, request);
        }
        Ok(())
    }

    /// Ends a watch and waits for the response.
    pub async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        if self.live.remove(&id).is_none() {
            return Ok(());
        }
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: id })).await?;
        self.until(|received| received.ended.contains(&id)).await?;
        self.shared.received.lock().expect("not poisoned").ended.retain(|ended| *ended != id);
        Ok(())
    }

    /// Whether a compaction ended the watch with this ID.
    pub fn is_spent(&self, id: i64) -> bool {
        self.spent.contains(&id)
    }

    /// Returns the IDs of the active watches.
    pub fn ids(&self) -> Vec<i64> {
        self.live.keys().copied().collect()
    }

    /// Changes the first key of a watch and waits until the watch has received that change, and thus all earlier
    /// ones. Returns all events of the watch.
    pub async fn catch_up(&mut self, kv: &mut KvClient<Transport>, id: i64) -> Result<Vec<String>, Status> {
        if let Some(watch) = self.live.get(&id).cloned() {
            let key = if watch.key.is_empty() { Bytes::from_static(b"\0") } else { watch.key.clone() };
            let put = pb::PutRequest { key: key.clone(), value: "told".into(), ..Default::default() };
            let put = revision(&kv.put(put).await?.into_inner().header);
            let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
            let delete = revision(&kv.delete_range(delete).await?.into_inner().header);
            let last =
                if watch.filters.contains(&NO_DELETE) { (key, put, false) } else { (key, delete, true) };
            let nothing = watch.filters.contains(&NO_PUT) && watch.filters.contains(&NO_DELETE);
            if !nothing && watch.start_revision <= last.1 {
                self.until(|received| {
                    received.ended.contains(&id) || received.newest.get(&id) == Some(&last)
                })
                .await?;
            }
        }
        let mut received = self.shared.received.lock().expect("not poisoned");
        if received.ended.contains(&id) {
            received.ended.retain(|ended| *ended != id);
            self.live.remove(&id);
            self.spent.insert(id);
        }
        Ok(received.lines.get(&id).cloned().unwrap_or_default())
    }

    /// Returns the responses to requests for watches that got no ID.
    pub fn refused(&self) -> Vec<String> {
        self.shared.received.lock().expect("not poisoned").lines.get(&-1).cloned().unwrap_or_default()
    }

    async fn send(&self, request: RequestUnion) -> Result<(), Status> {
        let sent = self.ask.send(pb::WatchRequest { request_union: Some(request) }).await;
        sent.map_err(|_| Status::unavailable("the watch stream is closed"))
    }

    async fn until(&self, reached: impl Fn(&ReceivedEvents) -> bool) -> Result<(), Status> {
        let waiting = async {
            loop {
                let more = self.shared.more.notified();
                {
                    let received = self.shared.received.lock().expect("not poisoned");
                    if reached(&received) {
                        return Ok(());
                    }
                    if let Some(reason) = &received.over {
                        return Err(Status::unavailable(reason.clone()));
                    }
                }
                more.await;
            }
        };
        timeout(PATIENCE, waiting).await.unwrap_or_else(|_| {
            let received = self.shared.received.lock().expect("not poisoned");
            let newest = &received.newest;
            Err(Status::deadline_exceeded(format!(
                "a watch was not told in 10 s; newest of each: {newest:?}"
            )))
        })
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl WatchInbox {
    async fn read(&self, mut answers: Streaming<pb::WatchResponse>, base: i64) {
        loop {
            match answers.message().await {
                Ok(Some(answer)) => {
                    self.received.lock().expect("not poisoned").add(answer, base);
                    self.more.notify_one();
                }
                Ok(None) => return self.over(&Status::unavailable("the watch stream has ended")),
                Err(status) => return self.over(&status),
            }
        }
    }

    fn over(&self, status: &Status) {
        let reason = format!("{:?}: {}", status.code(), status.message());
        self.received.lock().expect("not poisoned").over = Some(reason);
        self.more.notify_one();
    }
}

impl ReceivedEvents {
    fn add(&mut self, mut answer: pb::WatchResponse, base: i64) {
        let id = answer.watch_id;
        let lines = self.lines.entry(id).or_default();
        if answer.created {
            self.created += 1;
            lines.push(format!("created at {}", relative(revision(&answer.header), base)));
        }
        if !answer.events.is_empty() && !KnownDifference::WatchHeader.is_allowed() {
            lines.push(format!("sent at {}", relative(revision(&answer.header), base)));
        }
        let place = |event: &mvccpb::Event| event.kv.as_ref().map(|kv| (kv.mod_revision, kv.key.clone()));
        if KnownDifference::EventOrder.is_allowed() {
            answer.events.sort_by_key(place);
        }
        for mut event in answer.events {
            let deleted = event.r#type == mvccpb::event::EventType::Delete as i32;
            if let Some(kv) = &event.kv {
                self.newest.insert(id, (kv.key.clone(), kv.mod_revision, deleted));
                let is_compacted = self.compacted.get(&id) == Some(&kv.mod_revision);
                event.prev_kv.take_if(|_| is_compacted && KnownDifference::CompactedPrevious.is_allowed());
            }
            key_values(event.kv.iter_mut().chain(&mut event.prev_kv), base);
            lines.push(format!("{event:?}"));
        }
        if answer.canceled {
            let compacted = relative(answer.compact_revision, base);
            lines.push(format!("canceled: {:?}, compacted at {compacted}", answer.cancel_reason));
            if id >= 0 {
                self.ended.push(id);
            }
        }
    }
}

fn revision(header: &Option<pb::ResponseHeader>) -> i64 {
    header.as_ref().map_or(0, |header| header.revision)
}
