//! Transactions and deletions that read more than the node reads in one step: their [`outline`] runs first, and their
//! results are then read in pages.

use etcd::{
    kv::{
        outline,
        range::{Range, ResponseBuilder},
        txn,
    },
    pb::etcdserverpb::{self as pb, request_op::Request, response_op::Response},
    revision::shown,
};
use keyspace::{Outcome, QueryAnswer, TxnOutcome, TxnRefusal};
use node::{Reply, ReplyBody};
use prost::Message;
use tonic::Status;
use types::Receipt;

use super::{CallResult, Kv, RangeReader};
use crate::{
    api::{mismatch, refused},
    call::Call,
    memory::{MemoryReservation, ReadError},
    receipt::ResponseExtras,
};

/// Whether the node has refused a transaction because it reads too much. Such a transaction has had no effect.
pub(super) fn is_needed(call: &Call, reply: &Reply) -> bool {
    let outcome = match &reply.body {
        ReplyBody::Answer(QueryAnswer::Txn(outcome)) => outcome,
        ReplyBody::Outcome(Outcome::Txn(outcome)) if !call.has_idempotency_key() => outcome,
        _ => return false,
    };
    matches!(outcome, TxnOutcome::Refused { refusal: TxnRefusal::TooManyBytes | TxnRefusal::TooManyKeys, .. })
}

impl Kv {
    pub(super) async fn large_deletion(
        &self,
        call: &Call,
        delete: pb::DeleteRangeRequest,
    ) -> CallResult<pb::DeleteRangeResponse> {
        let success = vec![pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) }];
        let (mut whole, extras) =
            self.large_txn(call, &pb::TxnRequest { success, ..Default::default() }).await?;
        match whole.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseDeleteRange(own)) => {
                Ok((pb::DeleteRangeResponse { header: whole.header, ..own }, extras))
            }
            _ => Err(mismatch()),
        }
    }

    pub(super) async fn large_txn(
        &self,
        call: &Call,
        message: &pb::TxnRequest,
    ) -> CallResult<pb::TxnResponse> {
        let mut reduced = txn::txn(message).map_err(refused)?;
        outline::reduce(&mut reduced);
        let writes = !reduced.is_read_only();
        let (done, receipt) = self.change(call, call.txn(reduced), message.encoded_len()).await?;
        let Some(Outcome::Txn(TxnOutcome::Done { revision, succeeded, results })) = done else {
            return Err(mismatch());
        };
        let header = Some(self.api.header(&receipt));
        let outlined = txn::response(message, header, (revision, succeeded), results).ok_or_else(mismatch)?;
        let mut room = self.rooms.open(call.time_limit);
        loop {
            let mut response = outlined.clone();
            let reads = outline::omitted_reads(message, &mut response, revision);
            let Err(error) = self.read_omitted(call, &receipt, reads, &mut room).await else {
                return Ok((response, ResponseExtras::new(receipt).with_room(room)));
            };
            drop(response);
            let failed = |status| if writes { applied_without_results(revision, &status) } else { status };
            room.prepare_retry(error).await.map_err(failed)?;
        }
    }

    async fn read_omitted(
        &self,
        call: &Call,
        receipt: &Receipt,
        reads: Vec<outline::OmittedRead<'_>>,
        room: &mut MemoryReservation,
    ) -> Result<(), ReadError> {
        let (mut keys, mut bytes) = (0, 0);
        for read in reads {
            let (mut filling, mut count) =
                (ResponseBuilder::new(Range::of(&read.request).map_err(refused)?), 0);
            for (part, revision) in read.parts() {
                let range = Range::of(&part).map_err(refused)?;
                let mut reading = RangeReader::after(&self.api, call.clone(), range, receipt.clone());
                reading.first_in_history(revision).await?;
                loop {
                    filling.take(reading.take_page());
                    room.fit(keys + filling.keys(), bytes + filling.bytes())?;
                    if reading.is_at_end() {
                        break;
                    }
                    reading.turn_page().await?;
                }
                count += reading.count().await?;
            }
            (keys, bytes) = (keys + filling.keys(), bytes + filling.bytes());
            read.complete(filling.finish(None, count));
        }
        Ok(())
    }
}

/// The error after the changes are made. Clients do not retry its code.
fn applied_without_results(revision: u64, cause: &Status) -> Status {
    Status::unknown(format!(
        "quorate: the call was applied at revision {}, so do not repeat it; its results could not be read: {}",
        shown(revision),
        cause.message()
    ))
}
