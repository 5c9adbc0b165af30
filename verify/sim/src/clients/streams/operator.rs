//! The client that creates the streams, compacts and trims them, watches and resets offsets, and reads everything last.

use check::LogForm;
use node::{CatalogOp, Op};
use stream::{
    Answer, Bounds, Change, Contract, Partition, Query, Refusal, Stream, compact, consume::Streams,
};

use super::{
    client::{Client, RequestError},
    consumers::assign,
    finale,
    setup::{DEAD, INVOICES, ORDERS, READERS, WORKERS, log},
};
use crate::world::{failure::Violation, plan::MS};

pub async fn run(client: Client) -> Result<(), Violation> {
    let mut plain = Contract::default();
    if client.setup.is_spread() {
        plain.set_spread(client.setup.is_across);
        let contract = types::Contract { shards: client.setup.shards, ..types::Contract::default() };
        while client.call(Op::Catalog(CatalogOp::Show)).await.is_err() {
            _ = client.call(Op::Catalog(CatalogOp::Create(contract))).await;
            client.pause(50 * MS).await;
        }
    }
    for stream in [DEAD, INVOICES, ORDERS] {
        let contract = if stream == ORDERS { client.setup.contract.clone() } else { plain.clone() };
        let create = Change::Create { stream: stream.into(), contract: contract.into() };
        while !matches!(
            client.change(create.clone()).await,
            Ok(_) | Err(RequestError::Refused(Refusal::Exists(_)))
        ) {
            client.pause(50 * MS).await;
        }
    }
    client.shared.borrow_mut().is_created = true;
    while client.think().await {
        _ = maintain(&client).await;
    }
    finale::run(&client).await
}

/// Returns a stream with the bounds of its partitions. The client's session then includes all committed entries.
pub async fn describe(client: &Client, stream: &str) -> Result<(Box<Stream>, Vec<Bounds>), RequestError> {
    match client.query(Query::Stream { stream: stream.into() }).await? {
        Answer::Stream { stream, partitions } => Ok((stream, partitions)),
        answer => unreachable!("a query of a stream got {answer:?}"),
    }
}

async fn maintain(client: &Client) -> Result<(), RequestError> {
    let at = Partition::new(ORDERS, client.below(client.setup.contract.partitions.into()) as u32);
    let committed = assign(client, WORKERS, &at).await?;
    if client.setup.compacts() {
        let keys_max = if client.chance(200) { 3 } else { 100 };
        compact::compact(client, &describe(client, ORDERS).await?.0, at.partition, keys_max).await?;
    }
    let (log, offset) = (log(&at), client.below(committed + 10));
    let (form, change) = if client.setup.trims && client.chance(300) {
        (LogForm::Trim { log, before: offset }, Change::Trim { at, before: Some(offset) })
    } else if client.chance(30) {
        let form = LogForm::Commit { group: READERS.into(), log, offset, transaction: None, backwards: true };
        (form, Change::Reset { group: READERS.into(), offsets: vec![(at, offset)], backwards: true })
    } else {
        return Ok(());
    };
    client.record(vec![form], client.change(change), |_, _| ()).await.map(drop)
}
