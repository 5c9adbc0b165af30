//! One stream of watches: a state machine that returns the next responses on request.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll, ready},
    vec,
};

use access::Need;
use bytes::Bytes;
use etcd::{
    error,
    pb::etcdserverpb::{
        ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    },
    revision::shown,
    watch::{self, DUPLICATE_ID, EventOptions, Ids, NO_WATCH},
};
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use gateway::{WatchSet, connections::Stopped, seldom::Seldom};
use keyspace::{Query, history::Revision};
use node::WatchEvent;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::{Code, Status, Streaming};
use types::{ErrorCode, Problem, Receipt, limits::ETCD_REQUEST_BYTES_MAX};

use super::{
    super::{
        api::{EtcdApi, is_denial, refused, status, status_as},
        call::Call,
        memory::{ANSWERS_BYTES_MAX, MemoryReservation},
    },
    admission::{AdmittedWatch, StreamLogin, admit, cancel_reason},
    encoding::Encodings,
    limits::{WATCHES_MAX, WatchBuffers},
    previous::{self, Completion},
    progress::{ProgressOrigin, StreamProgress, WatchProgress},
    responses::Responses,
};

/// Approximate size of one response, which combines all available changes of a watch.
const ANSWER_BYTES: u64 = 64 * 1024;

/// The check of a requested watch. It also returns the call with the user who has logged in.
type Admission = BoxFuture<'static, (Call, Result<AdmittedWatch, Status>)>;

/// The watches of one stream.
pub(super) struct Session {
    api: EtcdApi,
    encodings: Arc<Encodings>,
    /// The stream's options, with the caller of its last login.
    call: Call,
    login: StreamLogin,
    /// The check of a requested watch, with the watch's buffer size. No request is read meanwhile.
    admitting: Option<(Admission, u64)>,
    signals: Seldom<Signal>,
    /// The client's requests; empty after the last one. The watches continue after it.
    requests: Seldom<Result<WatchRequest, Status>>,
    watching: WatchSet,
    ids: Ids,
    /// Watches by their token.
    watches: BTreeMap<u64, Watch>,
    /// Tokens by the client's id of the watch.
    tokens: BTreeMap<i64, u64>,
    /// The watch that was created last and has not begun. No request is read until it has begun, so that responses
    /// keep the order of the requests.
    beginning: Option<i64>,
    progress: StreamProgress,
    room: WatchBuffers,
    responses: Responses,
    /// The rest of a fragmented response. Each fragment is encoded only when the stream has room for it.
    fragments: vec::IntoIter<WatchResponse>,
    /// A read of previous versions, with the token of their watch. The stream does nothing else meanwhile.
    completing: Option<(u64, BoxFuture<'static, Result<Completion, Status>>)>,
    /// The memory of these versions, until the stream has taken them.
    previous_memory: Option<MemoryReservation>,
    /// Whether the last input was a request. Requests and events take turns, so that neither starves.
    had_request: bool,
    /// Token and bytes of the last events. Their credit is returned once there is room for further responses.
    untaken: Option<(u64, u64)>,
    /// A read of the replica's revision, with the response that needs it. The stream does nothing else meanwhile.
    reading: Option<(BoxFuture<'static, Option<Receipt>>, AfterRead)>,
    /// The newest known revision and term.
    revision: u64,
    term: u64,
    /// The error that ends the stream after the finished responses.
    failed: Option<Status>,
}

enum Signal {
    ProgressDue,
    Stopped,
}

/// A response whose header needs the current revision.
enum AfterRead {
    /// A requested watch is rejected for this reason.
    Rejected(String),
    /// A requested watch begins before the oldest revision.
    Compacted { id: i64, oldest: u64 },
    /// The client has requested the progress of a stream without watches.
    Progress,
}

struct Watch {
    id: i64,
    telling: EventOptions,
    buffer_bytes: u64,
    progress: WatchProgress,
    /// The revision before the start. Clients resume from a reported revision, so no earlier progress is reported.
    after: u64,
}

impl Session {
    pub fn new(
        api: EtcdApi,
        encodings: Arc<Encodings>,
        call: Call,
        login: StreamLogin,
        mut stopped: Stopped,
        requests: Streaming<WatchRequest>,
        responses: Responses,
    ) -> Result<Session, Status> {
        let every = api.progress_every();
        let mut clock = interval_at(Instant::now() + every, every);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let ticks =
            stream::poll_fn(move |context| clock.poll_tick(context).map(|_| Some(Signal::ProgressDue)));
        let stop = stream::once(async move { stopped.wait().await }).map(|()| Signal::Stopped);
        Ok(Session {
            watching: api.node(&call.caller)?.watch_many(),
            api,
            encodings,
            call,
            login,
            admitting: None,
            signals: Seldom::new(stream::select(ticks, stop)),
            requests: Seldom::new(requests),
            ids: Ids::default(),
            watches: BTreeMap::new(),
            tokens: BTreeMap::new(),
            beginning: None,
            progress: StreamProgress::default(),
            room: WatchBuffers::default(),
            responses,
            fragments: vec::IntoIter::default(),
            completing: None,
            previous_memory: None,
            had_request: false,
            untaken: None,
            reading: None,
            revision: 0,
            term: 0,
            failed: None,
        })
    }

    /// The next responses, as gRPC messages. Call it when the stream has taken the previous responses. An error ends
    /// the stream.
    pub fn poll_responses(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        while self.failed.is_none() && !self.responses.is_full() {
            match self.poll_step(context) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(status)) => self.failed = Some(status),
                Poll::Pending => break,
            }
        }
        match self.responses.take() {
            Some(responses) => Poll::Ready(Ok(responses)),
            None => self.failed.take().map_or(Poll::Pending, |status| Poll::Ready(Err(status))),
        }
    }

    /// Handles the next input.
    fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if let Some(fragment) = self.fragments.next() {
            return Poll::Ready(self.send(&fragment));
        }
        drop(self.previous_memory.take());
        if let Some((token, completing)) = &mut self.completing {
            let (token, completed) = (*token, ready!(completing.poll_unpin(context)));
            self.completing = None;
            return Poll::Ready(self.send_completed(token, completed?));
        }
        if let Some((token, bytes)) = self.untaken.take() {
            self.watching.taken(token, bytes);
        }
        if let Some((reading, _)) = &mut self.reading {
            if let Some(receipt) = ready!(reading.poll_unpin(context)) {
                self.note(&receipt);
            }
            let (_, after) = self.reading.take().expect("the read was just polled");
            self.after_read(after)?;
        } else if let Poll::Ready(signal) = self.signals.poll_next_unpin(context) {
            let Some(Signal::ProgressDue) = signal else { return Poll::Ready(Err(refused(error::STOPPED))) };
            for (token, watch) in &mut self.watches {
                if watch.progress.turn() {
                    self.watching.ask(*token);
                }
            }
        } else if std::mem::take(&mut self.had_request)
            && let Poll::Ready(told) = self.poll_event(context)
        {
            told?;
        } else if let Some((admission, buffer_bytes)) = &mut self.admitting
            && let Poll::Ready((call, admitted)) = admission.poll_unpin(context)
        {
            let buffer_bytes = *buffer_bytes;
            (self.call, self.admitting) = (call, None);
            if let Err(status) = admitted.and_then(|watch| self.create(watch, buffer_bytes)) {
                self.room.give_back(buffer_bytes);
                // Another node may accept the watch, and clients restart their watches after an error of the stream.
                if status.code() == Code::Unavailable {
                    return Poll::Ready(Err(status));
                }
                self.reject(&status)?;
            }
        } else if self.beginning.is_none()
            && self.admitting.is_none()
            && let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(context)
        {
            self.had_request = true;
            self.obey(request?)?;
        } else {
            ready!(self.poll_event(context))?;
        }
        Poll::Ready(self.ask_progress())
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if self.watches.is_empty() {
            return Poll::Pending;
        }
        let (token, event) =
            ready!(self.watching.poll_next(context)).ok_or_else(|| refused(error::STOPPED))?;
        Poll::Ready(self.tell(token, event))
    }

    fn obey(&mut self, request: WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.begin_admission(create),
            Some(RequestUnion::CancelRequest(cancel)) => {
                // Canceling an unknown watch has no response, as in etcd.
                if let Some(token) = self.forget(cancel.watch_id) {
                    self.watching.end(token);
                    self.send(&WatchResponse { canceled: true, ..self.about(cancel.watch_id) })?;
                }
            }
            Some(RequestUnion::ProgressRequest(_)) => self.progress.ask(),
            None => {}
        }
        Ok(())
    }

    fn begin_admission(&mut self, create: WatchCreateRequest) {
        let (api, login, call) = (self.api.clone(), self.login.clone(), self.call.clone());
        let buffer_bytes = self.room.take();
        let admission = async move {
            match login.log_in(&api, call.clone()).await {
                Ok(call) => {
                    let admitted = admit(&api, &call, &create, buffer_bytes).await;
                    (call, admitted)
                }
                Err(status) => (call, Err(status)),
            }
        };
        self.admitting = Some((admission.boxed(), buffer_bytes));
    }

    /// Begins a watch. An error's message is the reason for its rejection.
    fn create(&mut self, admitted: AdmittedWatch, buffer_bytes: u64) -> Result<(), Status> {
        if self.watches.len() >= WATCHES_MAX {
            return Err(Status::resource_exhausted(format!(
                "quorate: the limit of {WATCHES_MAX} watches per stream is reached; open another stream"
            )));
        }
        let AdmittedWatch { watch, id, telling, has_progress, after } = admitted;
        let id = self.ids.choose(id, |id| self.tokens.contains_key(&id));
        let id = id.ok_or_else(|| Status::invalid_argument(DUPLICATE_ID))?;
        let token = self.watching.begin_permitted(watch).map_err(|problem| status(&problem))?;
        self.watches.insert(
            token,
            Watch { id, telling, buffer_bytes, progress: WatchProgress::of(has_progress), after },
        );
        self.tokens.insert(id, token);
        self.beginning = Some(id);
        Ok(())
    }

    /// Responds to a requested watch that cannot begin.
    fn reject(&mut self, status: &Status) -> Result<(), Status> {
        if is_denial(status) {
            return self.send_denied(status);
        }
        self.read_revision(AfterRead::Rejected(status.message().to_owned()));
        Ok(())
    }

    /// Rejects a watch of a caller who may not learn the revision.
    fn send_denied(&mut self, denial: &Status) -> Result<(), Status> {
        self.send(&WatchResponse {
            header: Some(ResponseHeader::default()),
            watch_id: NO_WATCH,
            created: true,
            canceled: true,
            cancel_reason: cancel_reason(denial),
            ..WatchResponse::default()
        })
    }

    fn tell(&mut self, token: u64, event: WatchEvent) -> Result<(), Status> {
        let Some(watch) = self.watches.get_mut(&token) else { return Ok(()) };
        let (id, bytes) = (watch.id, event.bytes());
        self.untaken = Some((token, bytes));
        // A reshard ends open watches as compacted, and a watch that was permitted before it can begin after it.
        if matches!(event, WatchEvent::Started { .. } | WatchEvent::Ended(_))
            && let Some(refusal) = self.api.shards_refusal()
        {
            self.watching.end(token);
            return self.end(id, &refusal);
        }
        match event {
            WatchEvent::Started { receipt, .. } => {
                self.note(&receipt);
                self.beginning = None;
                // A client resumes from this revision, so it must not be the later revision of another watch.
                let revision = receipt.revision.unwrap_or(self.revision);
                self.send(&WatchResponse { created: true, ..self.at(id, revision) })?;
            }
            WatchEvent::Changed(changes) => self.tell_changes(token, changes, bytes)?,
            WatchEvent::Progress(revision) => self.revision = self.revision.max(revision),
            WatchEvent::Reached(revision) => {
                self.revision = self.revision.max(revision);
                match watch.progress.answered() {
                    Some(ProgressOrigin::Stream) => self.progress.reached(token, revision),
                    Some(ProgressOrigin::Clock) if revision < watch.after => {}
                    Some(ProgressOrigin::Clock) => self.send(&self.at(id, revision))?,
                    None => {}
                }
            }
            // Clients treat a cancellation as final, but restart their watches after an error of the stream.
            WatchEvent::Ended(problem) if is_passing(&problem) => return Err(status(&problem)),
            WatchEvent::Ended(problem) => self.end(id, &problem)?,
        }
        Ok(())
    }

    /// Sends a revision of `bytes` bytes, and the later ones that are already available.
    fn tell_changes(&mut self, token: u64, first: Arc<Revision>, mut bytes: u64) -> Result<(), Status> {
        let mut later = Vec::new();
        while bytes < ANSWER_BYTES
            && let Some((changes, more_bytes)) = self.watching.next_changes(token)
        {
            later.push(changes);
            bytes += more_bytes;
        }
        self.untaken = Some((token, bytes));
        let telling = self.watches[&token].telling;
        if [&first].into_iter().chain(&later).any(|changes| previous::are_missing(changes, telling)) {
            later.insert(0, first);
            let completing = previous::complete(self.api.clone(), self.call.clone(), later, telling);
            self.completing = Some((token, completing.boxed()));
            return Ok(());
        }
        self.send_changes(token, first, later)
    }

    fn send_completed(&mut self, token: u64, completion: Completion) -> Result<(), Status> {
        match completion {
            Completion::Complete(mut revisions, memory) => {
                self.previous_memory = Some(memory);
                self.send_changes(token, revisions.remove(0), revisions)
            }
            // etcd's Go client reports a cancellation only if it names a compaction. Programs then list the keys again.
            Completion::TooLarge { next } => {
                let id = self.watches[&token].id;
                self.forget(id);
                self.watching.end(token);
                self.send(&WatchResponse {
                    canceled: true,
                    compact_revision: shown(next),
                    cancel_reason: format!(
                        "quorate: the previous values of one revision need more than {ANSWERS_BYTES_MAX} bytes of \
                         memory; read the keys again, or watch without prev_kv"
                    ),
                    ..self.about(id)
                })
            }
        }
    }

    fn send_changes(
        &mut self,
        token: u64,
        first: Arc<Revision>,
        later: Vec<Arc<Revision>>,
    ) -> Result<(), Status> {
        let last = later.last().unwrap_or(&first).revision;
        self.revision = self.revision.max(last);
        let header = Some(self.header(last));
        let Some(watch) = self.watches.get_mut(&token) else { return Ok(()) };
        let response = WatchResponse { header, watch_id: watch.id, ..WatchResponse::default() };
        let telling = watch.telling;
        if telling.fragment {
            // A fragment can end within a revision, so these events are encoded for each watch.
            let revisions = [first].into_iter().chain(later);
            let events = revisions.flat_map(|changes| watch::events(Arc::unwrap_or_clone(changes), telling));
            let response = WatchResponse { events: events.collect(), ..response };
            if !response.events.is_empty() {
                watch.progress.had_event = true;
                self.fragments = watch::fragments(response, ETCD_REQUEST_BYTES_MAX).into_iter();
            }
            return Ok(());
        }
        let first = self.encodings.of(first, telling);
        let later: Vec<Bytes> =
            later.into_iter().map(|changes| self.encodings.of(changes, telling)).collect();
        let events = [&first].into_iter().chain(&later);
        if events.clone().all(Bytes::is_empty) {
            return Ok(());
        }
        watch.progress.had_event = true;
        self.responses.push(&response, events)
    }

    /// The node ended a watch.
    fn end(&mut self, id: i64, problem: &Problem) -> Result<(), Status> {
        let is_new = self.beginning == Some(id);
        self.forget(id);
        match (problem.oldest_revision.filter(|_| problem.code == ErrorCode::Compacted), is_new) {
            (Some(oldest), true) => self.read_revision(AfterRead::Compacted { id, oldest }),
            (Some(oldest), false) => self.send_compacted(id, oldest)?,
            (None, true) => self.reject(&self.call.status(problem))?,
            // The login of the whole stream has ended. After a cancellation, etcd's Go client would close the watch
            // without an error. After this code, it logs in again and resumes, or reports the failed login.
            (None, false)
                if problem.code == ErrorCode::Unauthenticated && self.call.caller.user().is_some() =>
            {
                let ended = error::Refused::new(error::Code::Unavailable, error::INVALID_AUTH_TOKEN.message);
                return Err(status_as(ended, problem));
            }
            // After `UNAVAILABLE`, the client requests all its watches again, and reports those that are denied. Another
            // cause could end the new watch too, so the client gets an error that it reports at once.
            (None, false) if self.login.hides_cancellations() => {
                let status = self.call.status(problem);
                let resumes = is_denial(&status);
                return Err(if resumes { Status::unavailable(cancel_reason(&status)) } else { status });
            }
            (None, false) => {
                let status = self.call.status(problem);
                self.send(&WatchResponse {
                    canceled: true,
                    cancel_reason: if is_denial(&status) {
                        cancel_reason(&status)
                    } else {
                        status.message().to_owned()
                    },
                    ..self.about(id)
                })?;
            }
        }
        Ok(())
    }

    /// Cancels a watch whose next revision is compacted. Clients resume from `oldest`.
    fn send_compacted(&mut self, id: i64, oldest: u64) -> Result<(), Status> {
        let header = Some(ResponseHeader { revision: 0, ..self.header(0) });
        self.send(&WatchResponse {
            header,
            canceled: true,
            compact_revision: shown(oldest),
            ..self.about(id)
        })
    }

    /// Removes a watch, and returns its token.
    fn forget(&mut self, id: i64) -> Option<u64> {
        let token = self.tokens.remove(&id)?;
        let watch = self.watches.remove(&token)?;
        self.progress.ended(token);
        self.room.give_back(watch.buffer_bytes);
        if self.beginning == Some(id) {
            self.beginning = None;
        }
        Some(token)
    }

    /// Continues the client's progress requests.
    fn ask_progress(&mut self) -> Result<(), Status> {
        while self.reading.is_none() {
            self.begin_progress();
            match self.progress.answer() {
                Some(Some(revision)) if self.watches.values().any(|watch| revision < watch.after) => {}
                Some(Some(revision)) => self.send(&self.at(NO_WATCH, revision))?,
                Some(None) => self.read_revision(AfterRead::Progress),
                None => break,
            }
        }
        Ok(())
    }

    fn begin_progress(&mut self) {
        if self.progress.begin(self.watches.keys().copied()) {
            for (token, watch) in &mut self.watches {
                if watch.progress.ask(ProgressOrigin::Stream) {
                    self.watching.ask(*token);
                }
            }
        }
    }

    /// Begins to read the revision of this node's replica. After an error the last known revision is used.
    fn read_revision(&mut self, after: AfterRead) {
        let visible = Need::Visible(self.api.keyspace().to_owned().into());
        let (api, mut call) = (self.api.clone(), self.call.clone().serializable().under(visible));
        let login = self.login.clone();
        let read = async move {
            // A stream can request progress before its first watch, and so before any login.
            if call.caller.user().is_none() && api.gateway().is_enforced() {
                call = login.log_in(&api, call).await.ok()?;
            }
            Some(api.query(&call, Query::Get { key: vec![0] }).await.ok()?.1)
        };
        self.reading = Some((read.boxed(), after));
    }

    fn after_read(&mut self, after: AfterRead) -> Result<(), Status> {
        match after {
            AfterRead::Rejected(cancel_reason) => self.send(&WatchResponse {
                created: true,
                canceled: true,
                cancel_reason,
                ..self.about(NO_WATCH)
            }),
            AfterRead::Compacted { id, oldest } => {
                self.send(&WatchResponse { created: true, ..self.about(id) })?;
                self.send_compacted(id, oldest)
            }
            AfterRead::Progress => self.send(&self.about(NO_WATCH)),
        }
    }

    fn send(&mut self, response: &WatchResponse) -> Result<(), Status> {
        self.responses.push(response, [].iter())
    }

    fn note(&mut self, receipt: &Receipt) {
        self.revision = self.revision.max(receipt.revision.unwrap_or(0));
        self.term = self.term.max(receipt.term);
    }

    fn header(&self, revision: u64) -> ResponseHeader {
        ResponseHeader { revision: shown(revision), raft_term: self.term, ..self.api.plain_header() }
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
