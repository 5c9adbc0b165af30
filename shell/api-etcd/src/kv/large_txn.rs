//! Transactions without writes that read more than the node reads in one step.
//!
//! The transaction's [outline](txn::outline) evaluates the compares, and fixes the revision. The ranges of the chosen
//! branches are then read in pages at that revision, so the response is the same as that of one step.

use etcd::{
    kv::{
        range::{Range, ResponseBuilder},
        txn,
    },
    pb::etcdserverpb as pb,
};
use keyspace::{Outcome, QueryAnswer, TxnOutcome, TxnRefusal};
use node::{Reply, ReplyBody};
use prost::Message;

use super::{CallResult, Kv, RangeReader};
use crate::{
    api::{mismatch, refused},
    call::Call,
    memory::{MemoryReservation, ReadError},
    receipt::ResponseExtras,
};

/// Whether the node has refused a transaction without writes because of its size.
pub(super) fn is_needed(reply: &Reply) -> bool {
    matches!(
        reply.body,
        ReplyBody::Answer(QueryAnswer::Txn(TxnOutcome::Refused {
            refusal: TxnRefusal::TooManyBytes | TxnRefusal::TooManyKeys,
            ..
        }))
    )
}

impl Kv {
    pub(super) async fn large_txn(
        &self,
        call: &Call,
        message: &pb::TxnRequest,
    ) -> CallResult<pb::TxnResponse> {
        let mut room = self.rooms.open(call.time_limit);
        loop {
            match self.try_large_txn(call, message, &mut room).await {
                Ok((response, extras)) => return Ok((response, extras.with_room(room))),
                Err(error) => room.prepare_retry(error).await?,
            }
        }
    }

    async fn try_large_txn(
        &self,
        call: &Call,
        message: &pb::TxnRequest,
        room: &mut MemoryReservation,
    ) -> Result<(pb::TxnResponse, ResponseExtras), ReadError> {
        let mut outline = txn::txn(message).map_err(refused)?;
        assert!(outline.is_read_only(), "only a transaction without writes may be repeated");
        txn::outline(&mut outline);
        let (done, receipt) = self.change(call, call.txn(outline), message.encoded_len()).await?;
        let Some(Outcome::Txn(TxnOutcome::Done { revision, succeeded, results })) = done else {
            return Err(mismatch().into());
        };
        let header = Some(self.api.header(&receipt));
        let mut response =
            txn::response(message, header, (revision, succeeded), results).ok_or_else(mismatch)?;
        let (mut keys, mut bytes) = (0, 0);
        for (request, result) in txn::ranges(message, &mut response) {
            let range = Range::of(request).map_err(refused)?;
            let mut filling = ResponseBuilder::new(range.clone());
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
            (keys, bytes) = (keys + filling.keys(), bytes + filling.bytes());
            *result = filling.finish(result.header, reading.count().await?);
        }
        Ok((response, ResponseExtras::new(receipt)))
    }
}
