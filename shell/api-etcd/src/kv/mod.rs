//! The service `KV`.

mod large_txn;
mod long;
mod reading;
mod stream;

use access::Need;
use etcd::{
    error::Refused,
    kv::{
        change::{self, Compaction},
        outcome,
        range::{Range, ResponseBuilder},
        touched::KeyRequest,
        txn,
    },
    pb::{etcdserverpb as pb, mvccpb::KeyValue},
};
use etcd_rpc::COPIES_REQUEST;
use futures_util::future::BoxFuture;
use gateway::{BehindHead, HeadRead};
use keyspace::{Item, Keys, Outcome, QueryAnswer, RedisOnly, TxnOutcome, is_notice};
use node::{Op, Reply, ReplyBody};
use prost::Message;
use tonic::{Request, Response, Status};
use types::{Receipt, limits::REDIS_VALUE_BYTES_MAX};

use self::{long::KEPT_BYTES, reading::RangeReader, stream::Pieces};
use super::{
    api::{EtcdApi, is_denial, mismatch, refused},
    call::Call,
    memory::{MemoryReservation, ReadError, ResponseMemory},
    receipt::{ResponseExtras, answer},
};

/// The service `KV`.
#[derive(Debug)]
pub(super) struct Kv {
    api: EtcdApi,
    rooms: ResponseMemory,
}

/// Longest response that is compressed, for clients that request it. Compressing it takes some 30 ms.
const COMPRESSED_BYTES_MAX: usize = 1024 * 1024;

/// Outcome of a command; `None` if it was acknowledged before it was applied.
type CommandOutcome = Option<Outcome>;
/// The response to a unary call.
type CallResult<T> = Result<(T, ResponseExtras), Status>;

impl Kv {
    pub fn new(api: EtcdApi) -> Kv {
        Kv { api, rooms: ResponseMemory::new() }
    }

    /// The error for an invalid request. A caller without permission for its keys is denied instead.
    fn invalid<'a>(
        &'a self,
        call: &'a Call,
        request: &impl KeyRequest,
        error: Refused,
    ) -> BoxFuture<'a, Status> {
        let needs = request.needs(self.api.keyspace());
        Box::pin(async move {
            let checked = if needs.is_empty() { Ok(()) } else { self.api.check(call, &needs).await };
            checked.err().filter(is_denial).unwrap_or_else(|| refused(error))
        })
    }

    /// Decodes a range. The first query of a range at a revision reads no key, so the permission is checked before.
    async fn decode(&self, call: &Call, request: &pb::RangeRequest) -> Result<Range, Status> {
        match Range::of(request) {
            Ok(range) if range.revision().is_some() => {
                Box::pin(self.api.check(call, &request.needs(self.api.keyspace()))).await?;
                Ok(range)
            }
            Ok(range) => Ok(range),
            Err(error) => Err(self.invalid(call, request, error).await),
        }
    }

    /// Sends a change to the node. `bytes` is the length of its message.
    async fn change(&self, call: &Call, op: Op, bytes: usize) -> Result<(CommandOutcome, Receipt), Status> {
        outcome_of(self.api.ask(call, op, bytes).await?)
    }

    pub async fn range(&self, call: Call, request: pb::RangeRequest) -> CallResult<pb::RangeResponse> {
        let range = self.decode(&call, &request).await?;
        let (Keys::One(key), None) = (range.keys(), range.revision()) else {
            // Boxed, so that the future of a read of one key stays small.
            return Box::pin(self.read_pages(call, range)).await;
        };
        let call = if range.serializable() { call.serializable() } else { call };
        let (node, scope) = self.api.target(&call)?;
        let (row, receipt) = node.get(scope, key).await.map_err(|problem| call.status(&problem))?;
        let head_range = row.as_ref().and_then(|row| RedisOnly::of(&row.value)).map(|_| range.clone());
        let (count, mut filling, mut room) =
            (row.is_some().into(), ResponseBuilder::new(range), self.rooms.open(call.time_limit));
        filling.take(row.map(|row| Item::of(request.key.to_vec(), row)));
        if room.fit(filling.keys(), filling.bytes()).is_err() {
            return Box::pin(self.read_pages(call, filling.into_range())).await;
        }
        let response = filling.finish(Some(self.api.header(&receipt)), count);
        if let Some(range) = head_range {
            return Box::pin(self.replace_notice(
                &call,
                range,
                (response, ResponseExtras::new(receipt)),
                room,
            ))
            .await;
        }
        Ok((response, ResponseExtras::new(receipt).with_room(room)))
    }

    async fn read_pages(&self, call: Call, range: Range) -> CallResult<pb::RangeResponse> {
        let mut room = self.rooms.open(call.time_limit);
        loop {
            match self.try_read_pages(call.clone(), range.clone(), &mut room).await {
                Ok(read) if matches!(range.keys(), Keys::One(_)) => {
                    return self.replace_notice(&call, range, read, room).await;
                }
                Ok((response, extras)) => return Ok((response, extras.with_room(room))),
                Err(error) => room.prepare_retry(error).await?,
            }
        }
    }

    /// Completes the read of one key: it gets a long string or an error, where a range has a notice.
    async fn replace_notice(
        &self,
        call: &Call,
        range: Range,
        (mut response, mut extras): (pb::RangeResponse, ResponseExtras),
        mut room: MemoryReservation,
    ) -> CallResult<pb::RangeResponse> {
        if let Some(found) = response.kvs.first_mut().filter(|found| is_notice(&found.value)) {
            while let Err(error) = room.fit(1, REDIS_VALUE_BYTES_MAX) {
                room.prepare_retry(error).await?;
            }
            let mod_revision = etcd::revision::asked(found.mod_revision).unwrap_or(0);
            let (key, is_past) = (found.key.clone(), range.revision().is_some());
            let head = HeadRead { key: key.clone(), mod_revision, is_past, receipt: extras.receipt() };
            let behind = self.api.handle(call)?.long_string(head, call.time_limit).await;
            match behind.map_err(|problem| call.status(&problem))? {
                BehindHead::Nothing => {}
                BehindHead::String(string) => found.value = string,
                BehindHead::Newer(row, receipt) => {
                    let (count, mut filling) = (row.is_some().into(), ResponseBuilder::new(range));
                    filling.take(row.map(|row| Item::of(key.into(), row)));
                    response = filling.finish(Some(self.api.header(&receipt)), count);
                    extras = ResponseExtras::new(*receipt);
                }
            }
        }
        Ok((response, extras.with_room(room)))
    }

    async fn try_read_pages(
        &self,
        call: Call,
        mut range: Range,
        room: &mut MemoryReservation,
    ) -> Result<(pb::RangeResponse, ResponseExtras), ReadError> {
        range.allow_backward_reads();
        let mut reading = RangeReader::begin(&self.api, call, range.clone()).await?;
        let in_key_order = range.is_in_key_order();
        let mut filling = ResponseBuilder::new(range);
        fill(&mut filling, &mut reading, room)?;
        while !reading.is_at_end() {
            // Boxed, so that the future of a call with one page stays small.
            Box::pin(reading.turn_page()).await?;
            fill(&mut filling, &mut reading, room)?;
            if in_key_order && filling.bytes() > KEPT_BYTES && !reading.is_at_end() {
                let receipt = reading.receipt().clone();
                let body = Box::pin(long::body(reading, filling, self.api.header(&receipt))).await?;
                return Ok((pb::RangeResponse::default(), ResponseExtras::new(receipt).with_long_body(body)));
            }
        }
        let count = reading.count().await?;
        let receipt = reading.receipt().clone();
        Ok((filling.finish(Some(self.api.header(&receipt)), count), ResponseExtras::new(receipt)))
    }

    pub async fn put(&self, call: Call, put: pb::PutRequest) -> CallResult<pb::PutResponse> {
        let command = match change::put(&put) {
            Ok(command) => command,
            Err(_) if put.key.is_empty() && put.value.starts_with(COPIES_REQUEST) => {
                return Box::pin(self.copy_list(&call, &put.value[COPIES_REQUEST.len()..])).await;
            }
            Err(error) => return Err(self.invalid(&call, &put, error).await),
        };
        let (done, receipt) = self.change(&call, call.command(command), put.encoded_len()).await?;
        let header = Some(self.api.header(&receipt));
        let response = match done {
            None => Some(pb::PutResponse { header, prev_kv: None }),
            Some(outcome) => change::put_response(&put, header, outcome),
        };
        Ok((response.ok_or_else(mismatch)?, ResponseExtras::new(receipt)))
    }

    /// Serves a [`COPIES_REQUEST`].
    async fn copy_list(&self, call: &Call, request: &[u8]) -> CallResult<pb::PutResponse> {
        let verb = request.split(|byte| *byte == b' ').next().unwrap_or_default();
        let (node, argument) =
            (self.api.node(&call.caller)?, request.get(verb.len() + 1..).unwrap_or_default());
        let (value, receipt) = node
            .copy_list(self.api.keyspace(), verb, argument)
            .await
            .map_err(|problem| call.status(&problem))?;
        let prev_kv = Some(KeyValue { value: value.into(), ..KeyValue::default() });
        Ok((pb::PutResponse { header: None, prev_kv }, ResponseExtras::new(receipt)))
    }

    pub async fn delete_range(
        &self,
        call: Call,
        delete: pb::DeleteRangeRequest,
    ) -> CallResult<pb::DeleteRangeResponse> {
        let command = match change::delete(&delete) {
            Ok(command) => command,
            Err(error) => return Err(self.invalid(&call, &delete, error).await),
        };
        let reply = self.api.ask(&call, call.command(command), delete.encoded_len()).await?;
        if delete.prev_kv && large_txn::is_needed(&call, &reply) {
            return Box::pin(self.large_deletion(&call, delete)).await;
        }
        let (done, receipt) = outcome_of(reply)?;
        let header = Some(self.api.header(&receipt));
        let response = match done {
            None => Some(pb::DeleteRangeResponse { header, ..pb::DeleteRangeResponse::default() }),
            Some(outcome) => change::delete_response(header, outcome),
        };
        Ok((response.ok_or_else(mismatch)?, ResponseExtras::new(receipt)))
    }

    pub async fn txn(&self, call: Call, message: pb::TxnRequest) -> CallResult<pb::TxnResponse> {
        let txn = match txn::txn(&message) {
            Ok(txn) => txn,
            Err(error) => return Err(self.invalid(&call, &message, error).await),
        };
        let call = if txn::is_serializable(&message) { call.serializable() } else { call };
        let reply = self.api.ask(&call, call.txn(txn), message.encoded_len()).await?;
        if large_txn::is_needed(&call, &reply) {
            return Box::pin(self.large_txn(&call, &message)).await;
        }
        let (done, receipt) = outcome_of(reply)?;
        let header = Some(self.api.header(&receipt));
        let response = match done {
            None => Some(pb::TxnResponse { header, ..pb::TxnResponse::default() }),
            Some(Outcome::Txn(TxnOutcome::Done { revision, succeeded, results })) => {
                txn::response(&message, header, (revision, succeeded), results)
            }
            Some(_) => None,
        };
        Ok((response.ok_or_else(mismatch)?, ResponseExtras::new(receipt)))
    }
}

/// Calls that are not [direct](super::direct).
impl Kv {
    pub async fn serve_range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        self.range(Call::of(&request)?, request.into_inner()).await.map(for_tonic)
    }

    pub async fn range_stream(&self, request: Request<pb::RangeRequest>) -> Result<Response<Pieces>, Status> {
        let call = Call::of(&request)?;
        let range = self.decode(&call, request.get_ref()).await?;
        let room = self.rooms.open(call.time_limit);
        let (pieces, receipt) = stream::begin(&self.api, call, range, room).await?;
        Ok(answer(pieces, receipt))
    }

    pub async fn serve_put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        self.put(Call::of(&request)?, request.into_inner()).await.map(for_tonic)
    }

    pub async fn serve_delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        self.delete_range(Call::of(&request)?, request.into_inner()).await.map(for_tonic)
    }

    pub async fn serve_txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        self.txn(Call::of(&request)?, request.into_inner()).await.map(for_tonic)
    }

    pub async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let call = Call::of(&request)?;
        self.api.check_role(&call, Need::Admin(self.api.keyspace().into())).await?;
        let compaction = change::compact(request.get_ref().revision);
        let receipt = match compaction.map_err(refused)? {
            Compaction::To(command) => self.change(&call, call.command(command), 0).await?.1,
            Compaction::ToTheBeginning(txn) => self.change(&call, Op::from(txn), 0).await?.1,
        };
        let header = Some(self.api.header(&receipt));
        Ok(answer(pb::CompactionResponse { header }, receipt))
    }
}

/// The outcome in the node's reply to a change or a transaction.
fn outcome_of(Reply { body, receipt }: Reply) -> Result<(CommandOutcome, Receipt), Status> {
    let outcome = match body {
        ReplyBody::Accepted => return Ok((None, receipt)),
        ReplyBody::Outcome(outcome) => outcome,
        ReplyBody::Answer(QueryAnswer::Txn(outcome)) => Outcome::Txn(outcome),
        _ => return Err(mismatch()),
    };
    match outcome::refusal(&outcome) {
        Some(refusal) => Err(refused(refusal)),
        None => Ok((Some(outcome), receipt)),
    }
}

/// A response for tonic. A long one stays uncompressed, since compressing it would delay the connection's other calls.
fn for_tonic<T: Message>((message, trailing): (T, ResponseExtras)) -> Response<T> {
    let mut response = trailing.attach(message);
    if response.get_ref().encoded_len() > COMPRESSED_BYTES_MAX {
        response.disable_compression();
    }
    response
}

/// Adds the last page to the response.
fn fill(
    filling: &mut ResponseBuilder,
    reading: &mut RangeReader,
    room: &mut MemoryReservation,
) -> Result<(), ReadError> {
    filling.take(reading.take_page());
    room.fit(filling.keys(), filling.bytes())
}
