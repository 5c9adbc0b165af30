//! One replica of a group: [`Replica::handle`] takes inputs, [`Replica::poll`] returns outputs.

mod answering;
mod counting;
mod expiring;
mod freshness;
mod meeting;
mod moving;
mod parting;
pub(crate) mod reading;
mod repair;
mod reports;
mod sessions;

use std::collections::{BTreeSet, VecDeque};

use types::{
    NodeId, Now,
    clock::{HybridClock, VersionVector},
};
use values::Kind;

use crate::{
    api::{Config, Input, Limits, Output, Status},
    causal_buffer::CausalBuffer,
    conditions::{Conditions, DiskAllowance},
    convergence::{self, Convergence, ConvergenceTimer, PeerStatus},
    exchange::{self, Exchange},
    expiry::CATCH_UP_MS,
    lag::Lag,
    long::{LongResponses, LongValue},
    message::Message,
    outbox::Outbox,
    record::{Record, Write},
    requests::{CopiesWait, PendingChange, ReplicatingChange, Reply, Request, RequestError, Requests},
    rows::{ReplicaFailure, Rows},
    state::{Effect, State, follows},
    superseded::{self, Page},
};

/// Interval of progress reports, in milliseconds.
const HAVE_EVERY_MS: u64 = 500;
/// Shortest interval between requests for another replica's list of superseded writes, in milliseconds.
const ASK_LIST_MS: u64 = 400;

/// One replica of a group.
#[derive(Clone, Debug)]
pub struct Replica {
    limits: Limits,
    kind: Kind,
    conditions: Conditions,
    state: State,
    clock: HybridClock,
    /// Changes that were appended to the log. The state includes them once they are on disk.
    logged: VersionVector,
    /// All changes that this replica has ever heard of. They must fit in one version vector.
    met: VersionVector,
    /// Records that are not yet on disk, with the requests they came from.
    unwritten: VecDeque<(Record, Option<PendingChange>)>,
    waiting: CausalBuffer,
    outbox: Outbox,
    requests: Requests,
    /// Number of the last request to a peer. It starts at random, so responses from before a restart match nothing.
    question: u64,
    exchange: Option<Exchange>,
    /// Earliest start of an exchange that only removes keys.
    removals_at_ms: u64,
    long_responses: LongResponses,
    lag: Lag,
    meetings: ConvergenceTimer,
    /// Peers that wait for a progress report.
    owed: BTreeSet<NodeId>,
    /// Time of the first tick.
    started_ms: Option<u64>,
    have_ms: Option<u64>,
    asked_list_ms: Option<u64>,
    fresh: freshness::Freshness,
    /// Row at which the deletion of expired keys continues; `None`: the first row.
    ended_to: Option<Vec<u8>>,
    /// The changes that a majority of the new holders must have before a move ends.
    handover: Option<VersionVector>,
    /// The changes that all holders must have before this replica is removed.
    drain: Option<VersionVector>,
    outputs: Vec<Output>,
    /// Planted bug: number of records that were applied before they were on disk.
    #[cfg(feature = "planted")]
    early: usize,
}

impl Replica {
    /// A replica with the rows of its last checkpoint. Give it the records after that with [`Replica::replay`], then
    /// [`Replica::start`].
    ///
    /// # Errors
    /// When a row cannot be read or understood.
    pub fn open<R: Rows>(config: &Config, rows: &R) -> Result<Replica, ReplicaFailure<R::Error>> {
        let limits = config.limits;
        Ok(Replica {
            limits,
            kind: config.kind,
            conditions: Conditions::default(),
            state: State::open(config.kind, rows)?,
            clock: HybridClock::default(),
            logged: VersionVector::default(),
            met: VersionVector::default(),
            unwritten: VecDeque::new(),
            ended_to: None,
            waiting: CausalBuffer::new(limits.waiting_bytes_max),
            outbox: Outbox::new(&config.peers, limits.outbox_bytes_max, limits.window_bytes),
            requests: Requests::default(),
            question: config.new_actor.rotate_left(32),
            exchange: None,
            removals_at_ms: 0,
            long_responses: LongResponses::default(),
            lag: Lag::default(),
            meetings: ConvergenceTimer::default(),
            owed: BTreeSet::new(),
            started_ms: None,
            have_ms: None,
            asked_list_ms: None,
            fresh: freshness::Freshness::default(),
            handover: None,
            drain: None,
            outputs: Vec::new(),
            #[cfg(feature = "planted")]
            early: 0,
        })
    }

    /// Replays a record of the log.
    ///
    /// # Errors
    /// When the bytes are not a record, or rows cannot be read.
    pub fn replay<R: Rows>(&mut self, rows: &mut R, record: &[u8]) -> Result<(), ReplicaFailure<R::Error>> {
        let record = Record::decode(record, self.kind).map_err(|error| ReplicaFailure::Corrupt {
            what: "a record of the log",
            reason: error.to_string(),
        })?;
        self.state.apply(rows, &record)?;
        self.state.write_own(rows);
        Ok(())
    }

    /// Starts the replica after its log was replayed.
    pub fn start(&mut self, config: &Config) {
        types::planted!(self.state.planted = config.planted);
        let last = self.state.clock;
        self.clock.observe(last, last.wall_ms()).expect("it is not ahead of its own time");
        self.logged = self.state.seen.clone();
        self.met = self.state.context();
        match self.state.actor {
            Some(actor) => self.outbox.begin(actor, self.state.seen.get(actor)),
            None => {
                self.outbox.begin(config.new_actor, 0);
                self.log(Record::Began { actor: config.new_actor }, None);
            }
        }
    }

    /// Sets the conditions for the following inputs.
    pub fn follow(&mut self, conditions: &Conditions) {
        self.conditions.clone_from(conditions);
    }

    /// Number of values that merging has made longer than a client may write them, and the longest of them.
    pub fn long_values(&self) -> Option<(u64, LongValue)> {
        self.state.long.longest()
    }

    /// Status of this replica.
    pub fn status(&self) -> Status {
        Status {
            seen: self.state.seen.clone(),
            missing: self.state.after.clone(),
            hash: self.state.tree.hash(),
            parts: self.state.keeps_parts(),
            keys: self.state.keys(),
            listed: self.state.list.digest,
            siblings: self.state.siblings,
        }
    }

    /// Status of every other replica, as this one knows it.
    pub fn peers(&self, now_ms: u64) -> Vec<PeerStatus> {
        convergence::peers(now_ms, &self.state, &self.outbox)
    }

    /// Progress of replicas that converge after they could not reach each other.
    pub fn convergence(&self, now_ms: u64) -> Convergence {
        self.meetings.status(now_ms)
    }

    /// Superseded writes that follow position `after` on the list, in up to about `bytes_max` bytes.
    ///
    /// # Errors
    /// When rows cannot be read.
    pub fn superseded<R: Rows>(
        &self,
        rows: &R,
        after: &[u8],
        bytes_max: usize,
    ) -> Result<Page, ReplicaFailure<R::Error>> {
        superseded::page(rows, &self.state.list, after, bytes_max)
    }

    /// Number of listed superseded writes.
    pub fn superseded_count(&self) -> u64 {
        self.state.list.len
    }

    /// Node whose replica has this actor id, as far as this replica, on node `own`, knows.
    pub fn node_of(&self, own: NodeId, actor: u64) -> Option<NodeId> {
        if self.state.actor == Some(actor) { Some(own) } else { self.outbox.node_of(actor) }
    }

    /// Returns the outputs since the last call, in order.
    pub fn poll(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Handles an input.
    ///
    /// # Errors
    /// The replica cannot continue: stop it.
    pub fn handle<R: Rows>(
        &mut self,
        now: Now,
        input: Input<'_>,
        rows: &mut R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        match input {
            Input::Tick { away } => {
                self.follow_links(now, away);
                self.tick(now, rows)?
            }
            Input::Placement(placement) => self.place(now, placement, rows)?,
            // The sender is lost, or newer than the placement.
            Input::Message { from, .. } if !self.outbox.peers.contains_key(&from) => {}
            Input::Message { from, bytes } => {
                let result = match Message::decode(bytes, self.kind) {
                    Ok(message) => self.message(now, from, message, bytes.len(), rows)?,
                    Err(error) => Err(error.into()),
                };
                self.outputs.extend(result.err().map(|error| Output::BadMessage { from, error }));
            }
            Input::Request { id, request, deadline_ms } => {
                self.request(now, id, request, deadline_ms, rows)?
            }
            #[cfg(feature = "planted")]
            Input::Written { records } if self.early > 0 => {
                let early = records.min(self.early);
                self.early -= early;
                self.written(now, records - early, rows)?;
            }
            Input::Written { records } => self.written(now, records, rows)?,
        }
        types::planted!(if self.state.planted == Some(types::Planted::DotReused) {
            let records = self.unwritten.len();
            self.early += records;
            self.written(now, records, rows)?;
        });
        self.note_filled();
        let sends = self.outbox.messages(now.mono_ms, &self.conditions.short_peers);
        self.outputs.extend(sends.into_iter().map(|(to, bytes)| Output::Send { to, bytes }));
        if self.unwritten.is_empty() {
            for to in std::mem::take(&mut self.owed) {
                self.tell(to, false);
            }
        }
        Ok(())
    }

    fn log(&mut self, record: Record, pending: Option<PendingChange>) {
        if let Record::Claimed { seen, .. } = &record {
            self.logged.join(seen).expect("it was met");
        }
        let mut encoded = record.encode();
        if let Some(chunk_bytes) = self.conditions.chunk_bytes(encoded.len()) {
            for (number, bytes) in encoded.chunks(chunk_bytes).enumerate() {
                let piece = Record::Piece { is_first: number == 0, bytes: bytes.to_vec() };
                self.outputs.push(Output::Log(piece.encode()));
                self.unwritten.push_back((piece, None));
            }
            encoded = Record::Joined.encode();
        }
        self.outputs.push(Output::Log(encoded));
        self.unwritten.push_back((record, pending));
    }

    fn next_question(&mut self) -> u64 {
        self.question = self.question.wrapping_add(1);
        self.question
    }

    fn send(&mut self, to: NodeId, message: &Message) {
        self.outputs.push(Output::Send { to, bytes: message.encode() });
    }

    fn reply(&mut self, id: u64, reply: Result<Reply, RequestError>) {
        self.outputs.push(Output::Reply { id, reply });
    }

    fn has_seen(&self, after: &VersionVector) -> bool {
        after.dots().all(|dot| self.state.seen.contains(dot))
    }

    fn request<R: Rows>(
        &mut self,
        now: Now,
        id: u64,
        request: Request,
        deadline_ms: u64,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let has_causes =
            self.has_seen(request.after()) && (self.state.after.is_empty() || !request.is_causal_list());
        let waits = !has_causes || request.waits_for_others();
        if waits && self.requests.len() >= self.limits.requests_max {
            let waiting = self.requests.len();
            self.reply(id, Err(RequestError::Overloaded { waiting }));
            return Ok(());
        }
        if !has_causes {
            self.requests.causes.push((id, deadline_ms, request));
            return Ok(());
        }
        let age_ms = self.age_ms(now.mono_ms);
        if request.age_ms_max().is_some_and(|max_ms| age_ms.is_none_or(|age_ms| age_ms > max_ms)) {
            self.requests.causes.push((id, deadline_ms, request));
            self.ask_for_news(now);
            return Ok(());
        }
        match request {
            Request::Read { key, copies, .. } if !self.outbox.placement.needs_peer(copies) => {
                let (value, context) = (self.state.value(rows, &key)?, self.state.context());
                self.reply(id, Ok(Reply::Value { value, copies: 1, age_ms, context }));
            }
            Request::Read { key, copies, age_ms_max, .. } => {
                self.read_copies(now, (id, key, copies, age_ms_max), deadline_ms, rows)?
            }
            Request::ReadPart { key, name, .. } => {
                let value = self.state.part(rows, &key, &BTreeSet::from([name]))?;
                let context = self.state.context();
                self.reply(id, Ok(Reply::Value { value, copies: 1, age_ms, context }));
            }
            Request::List { span, keys_max, descending, .. } => {
                let (items, next) = self.state.list(rows, &span, keys_max, descending)?;
                self.reply(id, Ok(Reply::Listed { items, next, context: self.state.context() }));
            }
            Request::Count { span, keys_max, .. } => {
                let (count, next) = self.state.count(rows, &span, keys_max)?;
                self.reply(id, Ok(Reply::Counted { count, next, context: self.state.context() }));
            }
            Request::Change { key, change, copies, .. } => {
                if let Some(refusal) = self.state.refuse_growth(rows, &key, &change)? {
                    self.reply(id, Err(RequestError::Operation(refusal)));
                    return Ok(());
                }
                let record = self.own_record(now, key, change, rows)?;
                self.requests.logging += 1;
                self.log(record, Some(PendingChange { id, copies, deadline_ms }));
            }
            Request::Spread { after, copies } => {
                let pending = PendingChange { id, copies, deadline_ms };
                self.requests.counting.push(CopiesWait { pending, after });
                self.count(None);
            }
            Request::Relist { writes, .. } => {
                self.requests.logging += 1;
                self.log(Record::Listed { writes }, Some(PendingChange { id, copies: 1, deadline_ms }));
            }
        }
        Ok(())
    }

    fn written<R: Rows>(
        &mut self,
        now: Now,
        records: usize,
        rows: &mut R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let (before, mut writers) = (self.state.seen.clone(), BTreeSet::new());
        for _ in 0..records {
            let (record, pending) = self.unwritten.pop_front().expect("no more is written than was given");
            let effect = self.state.apply(rows, &record)?;
            match effect {
                Effect::Ahead(after) => self.put_off(pending, &record, after),
                effect => self.done(pending, effect),
            }
            match &record {
                Record::Merged { .. } => self.proceed(now, rows)?,
                Record::Others { write, .. } => writers.extend(self.outbox.node_of(write.dot.actor)),
                // A claim can include changes of any peer.
                Record::Claimed { .. } => writers.extend(self.outbox.peers.keys()),
                _ => {}
            }
            let is_over =
                |exchange: &mut Exchange| exchange.claims() && matches!(record, Record::Claimed { .. });
            if let Some(exchange) = self.exchange.take_if(is_over) {
                self.lag.fetched(exchange.with, exchange.begun_ms);
            }
        }
        if records > 0 {
            self.state.write_own(rows);
        }
        if self.state.seen != before {
            self.logged.join(&self.state.seen).expect("it was met");
            self.fresh.seen(&self.state.seen);
            self.waiting.forget(&self.logged);
            self.take_waiting(now);
            self.causes_came(now, rows)?;
        }
        self.acknowledge(writers);
        self.ask_first(now, rows)
    }

    /// Completes an applied record: queues its change for the peers, and responds to the waiting client now or once
    /// there are enough copies.
    fn done(&mut self, pending: Option<PendingChange>, effect: Effect) {
        self.requests.logging -= usize::from(pending.is_some());
        let (id, reply) = match (effect, pending) {
            (Effect::Changed { answers, dot, write }, pending) => {
                self.outbox.push(dot.counter, write, self.conditions.bytes_max);
                let Some(pending) = pending else { return };
                let context = self.state.context();
                if self.outbox.placement.needs_peer(pending.copies) {
                    self.requests
                        .copying
                        .insert(dot.counter, ReplicatingChange { pending, answers, context });
                    return;
                }
                (pending.id, Ok(Reply::Changed { answers, changed: true, copies: 1, context }))
            }
            (Effect::Unchanged, Some(PendingChange { id, .. })) => {
                let context = self.state.context();
                (id, Ok(Reply::Changed { answers: Vec::new(), changed: false, copies: 1, context }))
            }
            (Effect::Refused(refusal), Some(PendingChange { id, .. })) => {
                (id, Err(RequestError::Operation(refusal)))
            }
            (Effect::Silent | Effect::Ahead(_), _) | (_, None) => return,
        };
        self.reply(id, reply);
    }

    /// Carries out the waiting requests whose causes have arrived.
    fn causes_came<R: Rows>(&mut self, now: Now, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        for (id, deadline_ms, request) in std::mem::take(&mut self.requests.causes) {
            self.request(now, id, request, deadline_ms, rows)?;
        }
        Ok(())
    }

    fn message<R: Rows>(
        &mut self,
        now: Now,
        from: NodeId,
        message: Message,
        bytes: usize,
        rows: &R,
    ) -> repair::MessageResult<R::Error> {
        if let Err(error) = self.meet(&message) {
            return Ok(Err(error));
        }
        match message {
            Message::Writes(writes) => {
                self.owed.insert(from);
                self.take(now, writes, bytes);
            }
            Message::Have(have) => {
                let lists_differ = have.listed != self.state.list.digest;
                if have.is_urgent || self.outbox.was_away(from) {
                    self.owed.insert(from);
                }
                types::planted!(if self.state.planted == Some(types::Planted::AgeByArrival) {
                    self.fresh.was_asked(now.mono_ms, have.answers);
                });
                self.fresh.heard(from, &have, self.outbox.generation());
                self.fresh.seen(&self.state.seen);
                self.outbox.heard(now.mono_ms, from, have);
                self.copies_came();
                if lists_differ && self.asked_list_ms.is_none_or(|ms| now.mono_ms - ms >= ASK_LIST_MS) {
                    self.asked_list_ms = Some(now.mono_ms);
                    self.send(from, &Message::List(superseded::listing(rows)?));
                }
                self.news_came(now, rows)?;
            }
            Message::List(listing) => {
                let writes = superseded::others(rows, listing, self.limits.answer_bytes)?;
                self.send(from, &Message::Listed(writes));
            }
            Message::Listed(writes) => {
                if !writes.is_empty() && self.conditions.room == DiskAllowance::Everything {
                    self.log(Record::Listed { writes }, None);
                }
            }
            Message::Compare { question, nodes } => {
                self.send(from, &exchange::compare(question, &nodes, &self.state));
            }
            Message::Fetch { question, leaves } => self.on_fetch(now, (from, question), leaves, rows)?,
            Message::More { question, position } => {
                self.send_chunk(now, (from, question), position);
            }
            Message::Read { generation, .. } if generation < self.outbox.generation() => {}
            Message::Read { question, key, .. } => {
                let (known, value) = (self.state.known(), self.state.copy(rows, &key)?);
                self.send(from, &Message::Copy { question, known, value });
            }
            Message::Copy { question, known, value } => {
                self.lag.found(now.mono_ms, &known.seen, &self.state.seen, &self.outbox);
                let own = self.own_copy(question, rows)?;
                let copied =
                    self.copy_came(now.mono_ms, (from, question), own.as_ref(), &known, value.as_ref());
                if let Err(error) = copied {
                    return Ok(Err(error.into()));
                }
            }
            response @ (Message::Digests { .. } | Message::Leaves { .. } | Message::Chunk { .. }) => {
                return self.on_response(now, from, response, rows);
            }
        }
        Ok(Ok(()))
    }

    /// Accepts other replicas' changes: at once, or when their causes have arrived. A change that the disk has no room
    /// for is dropped, and its writer sends it again.
    fn take(&mut self, now: Now, writes: Vec<Write>, bytes: usize) {
        let each = bytes / writes.len().max(1);
        let room = self.conditions.room;
        for write in writes.into_iter().filter(|write| room.suffices_for(write)) {
            types::planted!(let write = self.planted_write(write));
            let may = self.exchange.as_ref().is_none_or(|exchange| exchange.may_take(write.dot));
            if may && follows(&write, &self.logged) {
                self.take_one(now, write);
            } else if !self.logged.contains(write.dot) {
                self.waiting.push(now.mono_ms, each, write);
            }
        }
        self.take_waiting(now);
    }

    #[cfg(feature = "planted")]
    fn planted_write(&self, mut write: Write) -> Write {
        if self.state.planted == Some(types::Planted::CausesIgnored) {
            let own = types::clock::Dot { counter: write.dot.counter - 1, ..write.dot };
            write.after = VersionVector::default();
            write.after.add(own).expect("it is one actor");
        }
        write
    }

    fn take_waiting(&mut self, now: Now) {
        loop {
            let exchange = &self.exchange;
            let may = |dot| exchange.as_ref().is_none_or(|exchange| exchange.may_take(dot));
            let Some(write) = self.waiting.next(&self.logged, may) else { return };
            self.take_one(now, write);
        }
    }

    fn take_one(&mut self, now: Now, write: Write) {
        self.logged.add(write.dot).expect("it was met");
        // The local clock ignores a timestamp that is far ahead, but the change itself is accepted.
        let at = self.clock.observe(write.at, now.wall_ms).unwrap_or_else(|_| self.clock.tick(now.wall_ms));
        self.log(Record::Others { at, write }, None);
    }

    fn tick<R: Rows>(&mut self, now: Now, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        self.waiting.tick(now.mono_ms);
        if self.have_ms.is_none_or(|have_ms| now.mono_ms - have_ms >= HAVE_EVERY_MS) {
            self.have_ms = Some(now.mono_ms);
            self.ask_all(now, false);
        }
        self.tick_exchange(now, rows)?;
        let lost = self.lag.lost(now.mono_ms, &self.state, &self.outbox);
        if let Some(seen) =
            lost.filter(|_| self.exchange.is_none() && self.conditions.room > DiskAllowance::Nothing)
        {
            self.log(Record::Claimed { seen, after: VersionVector::default() }, None);
        }
        let started_ms = *self.started_ms.get_or_insert(now.mono_ms);
        if self.age_ms(now.mono_ms).is_some() || now.mono_ms - started_ms >= CATCH_UP_MS {
            self.end_keys(now, rows)?;
        }
        self.drop_floors(now, rows)?;
        self.meetings.tick(now.mono_ms, &self.state, &self.outbox);
        self.ask_for_copies(now.mono_ms);
        self.news_came(now, rows)?;
        self.drop_impossible_causes(now, rows)?;
        self.end_late(now.mono_ms);
        Ok(())
    }
}
