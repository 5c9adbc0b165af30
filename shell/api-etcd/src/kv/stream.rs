//! `RangeStream`: a range in pieces. Each piece is read when the client has taken the previous one, so at most two
//! are in memory, however long the range is.

use std::pin::Pin;

use etcd::{
    kv::range::{Range, ResponseBuilder},
    pb::etcdserverpb::{RangeResponse, RangeStreamResponse, ResponseHeader},
};
use futures_util::stream;
use tokio_stream::Stream;
use tonic::Status;
use types::Receipt;

use super::{super::call::Call, EtcdApi, MemoryReservation, RangeReader, ReadError};

/// The pieces of one response.
pub(super) type Pieces = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

/// The remaining part of the range.
struct Remainder {
    reading: RangeReader,
    filling: ResponseBuilder,
    header: ResponseHeader,
    room: MemoryReservation,
}

/// Reads the first piece, and returns a stream of all pieces.
pub(super) async fn begin(
    api: &EtcdApi,
    call: Call,
    range: Range,
    mut room: MemoryReservation,
) -> Result<(Pieces, Receipt), Status> {
    if !range.is_in_key_order() {
        return Err(Status::unimplemented(
            "quorate: RangeStream supports only key order; sort the keys in the client, or use Range",
        ));
    }
    let reading = loop {
        match reserved(RangeReader::begin(api, call.clone(), range.clone()).await?, &mut room) {
            Ok(reading) => break reading,
            Err(error) => room.prepare_retry(error).await?,
        }
    };
    let receipt = reading.receipt().clone();
    let header = api.header(&receipt);
    let left = Remainder { reading, filling: ResponseBuilder::new(range), header, room };
    let pieces = stream::try_unfold(Some(left), |left| async {
        match left {
            Some(left) => left.next().await.map(Some),
            None => Ok(None),
        }
    });
    Ok((Box::pin(pieces), receipt))
}

impl Remainder {
    /// The next piece, and the rest after it.
    async fn next(mut self) -> Result<(RangeStreamResponse, Option<Remainder>), Status> {
        loop {
            self.filling.take(self.reading.take_page());
            if self.reading.is_at_end() {
                let count = self.reading.count().await?;
                return Ok((piece(self.filling.finish(Some(self.header), count)), None));
            }
            let kvs = self.filling.piece();
            if !kvs.is_empty() {
                return Ok((piece(RangeResponse { kvs, ..RangeResponse::default() }), Some(self)));
            }
            // A copy reads the page, so that the same page can be read again after a wait for memory.
            let mut ahead = self.reading.clone();
            ahead.turn_page().await?;
            match reserved(ahead, &mut self.room) {
                Ok(ahead) => self.reading = ahead,
                Err(error) => self.room.prepare_retry(error).await?,
            }
        }
    }
}

/// Reserves the memory for a reader's page, or drops the reader.
fn reserved(reading: RangeReader, room: &mut MemoryReservation) -> Result<RangeReader, ReadError> {
    let page = reading.page();
    room.fit(page.len(), page.iter().map(|item| item.key.len() + item.row.value.len()).sum())?;
    Ok(reading)
}

fn piece(response: RangeResponse) -> RangeStreamResponse {
    RangeStreamResponse { range_response: Some(response) }
}
