//! A replica's part in anti-entropy ([`crate::exchange`]): when it compares values, and how it responds to a peer.

use types::{NodeId, Now};

use super::Replica;
use crate::{
    api::{MessageError, Output},
    conditions::DiskAllowance,
    exchange::{self, Exchange, InvalidResponse, NextStep},
    message::{LeafFingerprints, Message},
    record::Record,
    rows::{ReplicaFailure, Rows},
};

/// Shortest pause between two exchanges that only remove keys, in milliseconds.
const REMOVALS_PAUSE_MS: u64 = 10_000;
/// Ratio of that pause to the duration of the last such exchange. The replica stays behind, so each exchange receives
/// the same values again.
const REMOVALS_PAUSE_TIMES: u64 = 10;

/// Result of a peer's message. The inner error rejects the message, and the outer error stops the replica.
pub(super) type MessageResult<E> = Result<Result<(), MessageError>, ReplicaFailure<E>>;

impl Replica {
    /// Repeats the request of the exchange, or begins an exchange if one is due.
    pub(super) fn tick_exchange<R: Rows>(
        &mut self,
        now: Now,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        self.long_responses.tick(now.mono_ms);
        self.end_exchange_without_room(now);
        let question = self.next_question();
        if let Some(exchange) = &mut self.exchange {
            let next = exchange.ask_again(now.mono_ms, question, &self.state, rows)?;
            self.do_next(now, next, rows)?;
        }
        let room = self.conditions.room;
        let may_begin = room == DiskAllowance::Everything
            || room == DiskAllowance::Removals && now.mono_ms >= self.removals_at_ms;
        if self.exchange.is_none() && may_begin {
            let with = self.lag.repair(now.mono_ms, &self.state, &self.outbox);
            self.exchange = with.map(|with| Exchange::begin(now.mono_ms, with, room));
            self.ask_first(now, rows)?;
        }
        Ok(())
    }

    /// Sends the first request of a new exchange, once no change of another replica is waiting to be written to the
    /// log.
    pub(super) fn ask_first<R: Rows>(&mut self, now: Now, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        let is_others = |(record, _): &(Record, _)| matches!(record, Record::Others { .. });
        if self.exchange.as_ref().is_some_and(Exchange::is_new) && !self.unwritten.iter().any(is_others) {
            self.proceed(now, rows)?;
        }
        Ok(())
    }

    /// Takes the next step of the exchange. The exchange exists until its last record is written.
    pub(super) fn proceed<R: Rows>(&mut self, now: Now, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        let question = self.next_question();
        let exchange = self.exchange.as_mut().expect("whoever calls has one");
        let next = exchange.proceed(now.mono_ms, question, &self.state, rows)?;
        self.do_next(now, next, rows)
    }

    fn do_next<R: Rows>(
        &mut self,
        now: Now,
        next: NextStep,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        match next {
            NextStep::Ask(message) => {
                let with = self.exchange.as_ref().expect("the step is of the exchange").with;
                self.send(with, &message);
            }
            NextStep::Log(record) => self.log(record, None),
            NextStep::Proceed => self.proceed(now, rows)?,
            NextStep::End => self.end_exchange(now),
            NextStep::Nothing => {}
        }
        Ok(())
    }

    /// Ends the exchange without a claim.
    pub(super) fn end_exchange(&mut self, now: Now) {
        if let Some(exchange) =
            self.exchange.take().filter(|exchange| exchange.room == DiskAllowance::Removals)
        {
            let pause_ms = REMOVALS_PAUSE_TIMES * (now.mono_ms - exchange.begun_ms);
            self.removals_at_ms = now.mono_ms + pause_ms.max(REMOVALS_PAUSE_MS);
        }
        self.take_waiting(now);
    }

    /// Ends an exchange that began with other room than the disk has now.
    fn end_exchange_without_room(&mut self, now: Now) {
        let is_over = |exchange: &Exchange| exchange.room != self.conditions.room && !exchange.awaits_log();
        if self.exchange.as_ref().is_some_and(is_over) {
            self.end_exchange(now);
        }
    }

    /// Takes a peer's response to a request of the exchange.
    pub(super) fn on_response<R: Rows>(
        &mut self,
        now: Now,
        from: NodeId,
        response: Message,
        rows: &R,
    ) -> MessageResult<R::Error> {
        self.end_exchange_without_room(now);
        let Some(exchange) = self.exchange.as_mut().filter(|exchange| exchange.with == from) else {
            return Ok(Ok(()));
        };
        let next = match response {
            Message::Digests { question, known, digests } => {
                exchange.digests(question, known, &digests, &self.state)
            }
            Message::Leaves { question, known, leaves } => exchange.leaves(question, known, leaves),
            Message::Chunk { question, position, is_last, bytes } => {
                let next = exchange.chunk(now.mono_ms, (question, position), &bytes);
                if is_last && matches!(next, Ok(NextStep::Ask(_))) {
                    return match Message::decode(&exchange.take_chunks(), self.kind) {
                        Ok(leaves @ Message::Leaves { .. }) => self.message(now, from, leaves, 0, rows),
                        Ok(_) => Ok(Err(MessageError::Unfit)),
                        Err(error) => Ok(Err(error.into())),
                    };
                }
                next
            }
            _ => Ok(NextStep::Nothing),
        };
        match next {
            Ok(next) => self.do_next(now, next, rows)?,
            Err(InvalidResponse) => return Ok(Err(MessageError::Unfit)),
        }
        // Changes outside the claim may now be accepted.
        self.take_waiting(now);
        Ok(Ok(()))
    }

    /// Sends a peer the values that it lacks under these leaves, or their first chunk.
    pub(super) fn on_fetch<R: Rows>(
        &mut self,
        now: Now,
        (to, question): (NodeId, u64),
        leaves: Vec<LeafFingerprints>,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        if self.send_chunk(now, (to, question), 0) {
            return Ok(());
        }
        let bytes = exchange::fetch(question, leaves, self.limits.answer_bytes, &self.state, rows)?.encode();
        match self.conditions.chunk_bytes(bytes.len()) {
            Some(_) if types::has_bug!(self.state.planted == Some(types::Planted::LongValueDropped)) => {}
            Some(chunk_bytes) => {
                self.long_responses.insert(now.mono_ms, to, question, bytes, chunk_bytes);
                self.send_chunk(now, (to, question), 0);
            }
            None => self.outputs.push(Output::Send { to, bytes }),
        }
        Ok(())
    }

    /// Sends a chunk of a long response. Returns false if there is no such chunk.
    pub(super) fn send_chunk(&mut self, now: Now, (to, question): (NodeId, u64), position: u64) -> bool {
        let chunk = self.long_responses.chunk(now.mono_ms, to, question, position);
        chunk.map(|chunk| self.send(to, &chunk)).is_some()
    }
}
