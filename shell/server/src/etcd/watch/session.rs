//! One stream of watches: a state machine that returns the next response on request.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use doors::etcd::{
    error,
    pb::etcdserverpb::{
        ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    },
    revision::shown,
    watch::{self, DUPLICATE_ID, Ids, NO_WATCH, Telling},
};
use futures_util::{StreamExt, stream};
use keyspace::{Query, history::Revision};
use node::{Op, WatchEvent};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::{Status, Streaming};
use types::{ErrorCode, Problem, Receipt, limits::ETCD_REQUEST_BYTES_MAX};

use super::{
    super::{
        call::Call,
        door::{Door, refused, status},
        seldom::Seldom,
    },
    encoding::{Answer, Encodings},
    limits::{Room, WATCHES_MAX},
    progress::{OfStream, OfWatch, Who},
};
use crate::{connections::Stopped, run::ManyWatching};

/// Approximate size of one response, which combines all available changes of a watch.
const ANSWER_BYTES: u64 = 64 * 1024;

/// The watches of one stream.
pub(super) struct Session {
    door: Door,
    encodings: Arc<Encodings>,
    call: Call,
    signals: Seldom<Signal>,
    /// The client's requests; empty after the last one. The watches continue after it.
    requests: Seldom<Result<WatchRequest, Status>>,
    watching: ManyWatching,
    ids: Ids,
    watches: BTreeMap<i64, Watch>,
    by_token: BTreeMap<u64, i64>,
    /// The watch that was created last and has not begun. No request is read until it has begun, so that responses
    /// keep the order of the requests.
    beginning: Option<i64>,
    progress: OfStream,
    room: Room,
    /// An event that did not fit into the previous response.
    ahead: Option<(u64, WatchEvent)>,
    /// Finished responses.
    answers: VecDeque<Answer>,
    /// Bytes of these responses by watch token. Credit is returned once the stream asks for the next response.
    untaken: BTreeMap<u64, u64>,
    /// The newest known revision and term.
    revision: u64,
    term: u64,
    over: bool,
}

enum Signal {
    ProgressDue,
    Stopped,
}

struct Watch {
    token: u64,
    telling: Telling,
    buffer_bytes: u64,
    progress: OfWatch,
}

impl Session {
    pub fn new(
        door: Door,
        encodings: Arc<Encodings>,
        call: Call,
        mut stopped: Stopped,
        requests: Streaming<WatchRequest>,
    ) -> Result<Session, Status> {
        let every = door.progress_every();
        let mut clock = interval_at(Instant::now() + every, every);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let ticks =
            stream::poll_fn(move |context| clock.poll_tick(context).map(|_| Some(Signal::ProgressDue)));
        let stop = stream::once(async move { stopped.wait().await }).map(|()| Signal::Stopped);
        Ok(Session {
            watching: door.node()?.watch_many(),
            door,
            encodings,
            call,
            signals: Seldom::new(stream::select(ticks, stop)),
            requests: Seldom::new(requests),
            ids: Ids::default(),
            watches: BTreeMap::new(),
            by_token: BTreeMap::new(),
            beginning: None,
            progress: OfStream::default(),
            room: Room::default(),
            ahead: None,
            answers: VecDeque::new(),
            untaken: BTreeMap::new(),
            revision: 0,
            term: 0,
            over: false,
        })
    }

    /// The next response. It is called when the stream has taken the previous one.
    pub async fn next(mut self: Box<Session>) -> Option<(Result<Answer, Status>, Box<Session>)> {
        if self.over {
            return None;
        }
        loop {
            if let Some(answer) = self.answers.pop_front() {
                return Some((Ok(answer), self));
            }
            self.return_credit();
            if let Err(status) = self.step().await {
                self.over = true;
                return Some((Err(status), self));
            }
            self.ask_progress().await;
        }
    }

    /// The stream has taken all responses.
    fn return_credit(&mut self) {
        while let Some((token, bytes)) = self.untaken.pop_first() {
            self.watching.taken(token, bytes);
        }
    }

    /// Waits for the next event, and handles it.
    async fn step(&mut self) -> Result<(), Status> {
        if let Some((token, event)) = self.ahead.take() {
            return self.tell(token, event).await;
        }
        let asks = self.beginning.is_none();
        // The rare cases are boxed, since the future of `next` is moved for each response.
        tokio::select! {
            event = self.watching.next(), if !self.watches.is_empty() => match event {
                Some((token, event)) => self.tell(token, event).await?,
                None => return Err(refused(error::STOPPED)),
            },
            Some(request) = self.requests.next(), if asks => Box::pin(self.obey(request?)).await,
            signal = self.signals.next() => match signal {
                Some(Signal::ProgressDue) => {
                    for watch in self.watches.values_mut() {
                        if watch.progress.turn() {
                            self.watching.ask(watch.token);
                        }
                    }
                }
                Some(Signal::Stopped) | None => return Err(refused(error::STOPPED)),
            },
        }
        Ok(())
    }

    async fn obey(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(&create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                // Canceling an unknown watch has no response, as in etcd.
                if let Some(watch) = self.forget(cancel.watch_id) {
                    self.watching.end(watch.token);
                    let canceled = WatchResponse { canceled: true, ..self.about(cancel.watch_id) };
                    self.answers.push_back(canceled.into());
                }
            }
            Some(RequestUnion::ProgressRequest(_)) => self.progress.ask(),
            None => {}
        }
    }

    async fn create(&mut self, create: &WatchCreateRequest) {
        if self.watches.len() >= WATCHES_MAX {
            let reason = format!(
                "quorate: the limit of {WATCHES_MAX} watches per stream is reached; open another stream"
            );
            return self.refuse(reason).await;
        }
        let asked = match watch::asked(create) {
            Ok(asked) => asked,
            Err(reason) => return self.refuse(reason).await,
        };
        let Some(id) = self.ids.choose(create.watch_id, |id| self.watches.contains_key(&id)) else {
            return self.refuse(DUPLICATE_ID).await;
        };
        let buffer_bytes = self.room.take();
        let begun = self.watching.begin(node::WatchRequest {
            keyspace: self.door.keyspace().to_owned(),
            keys: asked.keys,
            shard: None,
            from: asked.from,
            prev: asked.telling.prev,
            session: self.call.options.session.clone(),
            buffer_bytes,
        });
        match begun {
            Ok(token) => {
                let progress = OfWatch::of(asked.progress);
                let watch = Watch { token, telling: asked.telling, buffer_bytes, progress };
                self.watches.insert(id, watch);
                self.by_token.insert(token, id);
                self.beginning = Some(id);
            }
            Err(problem) => {
                self.room.give_back(buffer_bytes);
                self.refuse(in_words(&problem)).await;
            }
        }
    }

    /// Rejects a requested watch.
    async fn refuse(&mut self, reason: impl Into<String>) {
        self.look().await;
        let refused = WatchResponse {
            created: true,
            canceled: true,
            cancel_reason: reason.into(),
            ..self.about(NO_WATCH)
        };
        self.answers.push_back(refused.into());
    }

    async fn tell(&mut self, token: u64, event: WatchEvent) -> Result<(), Status> {
        let Some(id) = self.by_token.get(&token).copied() else { return Ok(()) };
        *self.untaken.entry(token).or_default() += event.bytes();
        match event {
            WatchEvent::Started { receipt, .. } => {
                self.note(&receipt);
                self.beginning = None;
                // The revision of the watch's own shard. A client that resumed from another shard's revision would
                // miss changes.
                let revision = receipt.revision.unwrap_or(self.revision);
                let created = WatchResponse { created: true, ..self.at(id, revision) };
                self.answers.push_back(created.into());
            }
            WatchEvent::Changed(revision) => self.tell_changes(id, token, revision),
            WatchEvent::Progress(revision) => self.revision = self.revision.max(revision),
            WatchEvent::Reached(revision) => {
                self.revision = self.revision.max(revision);
                match self.watches.get_mut(&id).and_then(|watch| watch.progress.answered()) {
                    Some(Who::Stream) => self.progress.reached(token, revision),
                    Some(Who::Clock) => self.answers.push_back(self.at(id, revision).into()),
                    None => {}
                }
            }
            // Clients treat a cancellation as final, but restart their watches after an error of the stream.
            WatchEvent::Ended(problem) if is_passing(&problem) => return Err(status(&problem)),
            WatchEvent::Ended(problem) => Box::pin(self.end(id, &problem)).await,
        }
        Ok(())
    }

    /// Sends a revision, and the later ones that are already available.
    fn tell_changes(&mut self, id: i64, token: u64, first: Arc<Revision>) {
        let (mut last, mut revisions) = (first.revision, vec![first]);
        while self.untaken.get(&token).is_none_or(|bytes| *bytes < ANSWER_BYTES) {
            match self.watching.ready() {
                Some((other, event)) if other == token && matches!(event, WatchEvent::Changed(_)) => {
                    *self.untaken.entry(token).or_default() += event.bytes();
                    let WatchEvent::Changed(next) = event else { unreachable!("it was looked at") };
                    last = next.revision;
                    revisions.push(next);
                }
                ahead => {
                    self.ahead = ahead;
                    break;
                }
            }
        }
        self.revision = self.revision.max(last);
        let response = self.at(id, last);
        let Some(watch) = self.watches.get_mut(&id) else { return };
        let (telling, revisions) = (watch.telling, revisions.into_iter());
        if telling.fragment {
            // A fragment can end within a revision, so these events are encoded for each watch.
            let events = revisions.flat_map(|changes| watch::events(Arc::unwrap_or_clone(changes), telling));
            let response = WatchResponse { events: events.collect(), ..response };
            if !response.events.is_empty() {
                watch.progress.had_event = true;
                let fragments = watch::fragments(response, ETCD_REQUEST_BYTES_MAX);
                self.answers.extend(fragments.into_iter().map(Answer::from));
            }
            return;
        }
        let encoded_events: Vec<_> = revisions.map(|changes| self.encodings.of(changes, telling)).collect();
        if encoded_events.iter().any(|events| !events.is_empty()) {
            watch.progress.had_event = true;
            self.answers.push_back(Answer { response, encoded_events });
        }
    }

    /// The node ended a watch.
    async fn end(&mut self, id: i64, problem: &Problem) {
        let fresh = self.beginning == Some(id);
        if self.forget(id).is_none() {
            return;
        }
        let Some(oldest) = problem.oldest_revision.filter(|_| problem.code == ErrorCode::Compacted) else {
            if fresh {
                return self.refuse(in_words(problem)).await;
            }
            let cancel_reason = in_words(problem);
            let canceled = WatchResponse { canceled: true, cancel_reason, ..self.about(id) };
            return self.answers.push_back(canceled.into());
        };
        if fresh {
            self.look().await;
            let created = WatchResponse { created: true, ..self.about(id) };
            self.answers.push_back(created.into());
        }
        let header = ResponseHeader { revision: 0, ..self.header(0) };
        // The oldest revision that can be watched. Clients resume from it.
        let compact_revision = shown(oldest);
        let canceled = WatchResponse {
            header: Some(header),
            watch_id: id,
            canceled: true,
            compact_revision,
            ..WatchResponse::default()
        };
        self.answers.push_back(canceled.into());
    }

    fn forget(&mut self, id: i64) -> Option<Watch> {
        let watch = self.watches.remove(&id)?;
        self.by_token.remove(&watch.token);
        self.untaken.remove(&watch.token);
        self.progress.ended(watch.token);
        self.room.give_back(watch.buffer_bytes);
        if self.beginning == Some(id) {
            self.beginning = None;
        }
        Some(watch)
    }

    /// Continues the client's progress requests.
    async fn ask_progress(&mut self) {
        self.begin_progress();
        while let Some(answer) = self.progress.answer() {
            if answer.is_none() {
                Box::pin(self.look()).await;
            }
            let revision = answer.unwrap_or(self.revision);
            self.answers.push_back(self.at(NO_WATCH, revision).into());
            self.begin_progress();
        }
    }

    fn begin_progress(&mut self) {
        if self.progress.begin(self.by_token.keys().copied()) {
            for token in self.progress.open() {
                let id = self.by_token.get(&token);
                let watch = id.and_then(|id| self.watches.get_mut(id));
                if watch.is_some_and(|watch| watch.progress.ask(Who::Stream)) {
                    self.watching.ask(token);
                }
            }
        }
    }

    /// Reads the revision of this node's replica. After an error the last known revision is used.
    async fn look(&mut self) {
        let call = self.call.clone().serializable();
        if let Ok(reply) = self.door.ask(&call, Op::Query(Query::Get { key: vec![0] })).await {
            self.note(&reply.receipt);
        }
    }

    fn note(&mut self, receipt: &Receipt) {
        self.revision = self.revision.max(receipt.revision.unwrap_or(0));
        self.term = self.term.max(receipt.term);
    }

    fn header(&self, revision: u64) -> ResponseHeader {
        ResponseHeader { revision: shown(revision), raft_term: self.term, ..self.door.plain_header() }
    }

    /// A response about a watch, at the newest known revision.
    fn about(&self, id: i64) -> WatchResponse {
        self.at(id, self.revision)
    }

    fn at(&self, id: i64, revision: u64) -> WatchResponse {
        WatchResponse { header: Some(self.header(revision)), watch_id: id, ..WatchResponse::default() }
    }
}

/// Whether the same watch may succeed later, or at another node.
fn is_passing(problem: &Problem) -> bool {
    let Problem { code, .. } = problem;
    matches!(
        code,
        ErrorCode::NoQuorum | ErrorCode::NotLeader | ErrorCode::Unavailable | ErrorCode::DeadlineExceeded
    )
}

fn in_words(problem: &Problem) -> String {
    error::Refused::from(problem).message.into_owned()
}
