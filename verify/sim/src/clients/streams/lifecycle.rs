//! The client that creates, grows and deletes one spread stream again and again, and compares the shards each time.

use keyspace::{Command, IdempotencyKey, Txn, TxnOp};
use node::Op;
use stream::{
    Answer, Change, ChangeResult, Contract, NewRecord, Query, Stream, StreamCopy, TxnStep, consume::Streams,
};

use super::{
    client::{Client, RequestError},
    operator::describe,
};
use crate::{
    checks::invariants::CheckOutcome,
    world::{failure::Violation, plan::MS},
};

const NAME: &str = "brief";

pub async fn run(client: Client) -> Result<(), Violation> {
    let mut last_append = None;
    while client.think().await {
        let contract = Contract { partitions: 1 + client.below(2) as u32, ..Contract::default() };
        let stream =
            listed(&client, Change::Create { stream: NAME.into(), contract: contract.into() }).await?;
        let Ok(Answer::Version(version)) =
            persist(&client, async || client.query(Query::Version).await).await
        else {
            unreachable!("a list has a version")
        };
        // The repetition of an append to the deleted stream must add no record to this stream.
        if let Some(append) = &last_append {
            apply(&client, append).await?;
        }
        last_append = Some(append_while_growing(&client, &stream).await?);
        apply(&client, &once(&client, Change::Delete { stream: NAME.into(), version: None })).await?;

        // A deposed leader of shard 0 sends the stream that it still knows.
        let changed = vec![StreamCopy { stream, continues_below: 0, is_confirmed: false }];
        let shard = 1 + client.below(u64::from(client.setup.shards) - 1) as u32;
        _ = client.change_in(shard, Change::Copy { version, removed: Vec::new(), changed }).await;
        compare_shards(&client, None).await?;
    }
    Ok(())
}

/// Repeats an append after the stream has got more partitions, so that its key may select another shard. Returns
/// the append.
async fn append_while_growing(client: &Client, stream: &Stream) -> Result<Op, Violation> {
    let record = NewRecord {
        key: client.chance(700).then(|| client.unique().to_string().into()),
        ..NewRecord::default()
    };
    let append = match client.setup.is_across {
        true => counted_appends(client, NAME, vec![record]),
        false => once(client, Change::Append { stream: NAME.into(), records: vec![record] }),
    };
    let first = apply(client, &append).await?;
    let contract = Contract { partitions: 3 + client.below(3) as u32, ..Contract::default() }.into();
    listed(client, Change::Alter { stream: NAME.into(), id: stream.id, version: stream.version, contract })
        .await?;
    let second = apply(client, &append).await?;
    let described = persist(client, async || describe(client, NAME).await).await;
    let records = described.map(|(_, bounds)| bounds.iter().map(|bounds| bounds.end).sum::<u64>());
    if first == second && records == Ok(1) {
        return Ok(append);
    }
    let message =
        format!("an append got {first:?} and then {second:?}, and its stream has {records:?} records");
    Err(Violation::safety("stream_once", message)).unless_left_out().map(|()| append)
}

/// Creates or alters the stream.
async fn listed(client: &Client, change: Change) -> Result<Stream, Violation> {
    let ChangeResult::Stream(stream) = apply(client, &once(client, change)).await? else {
        unreachable!("the result is the stream")
    };
    compare_shards(client, Some(&*stream)).await?;
    Ok(*stream)
}

async fn compare_shards(client: &Client, expected: Option<&Stream>) -> Result<(), Violation> {
    for shard in 0..client.setup.shards {
        client.shard.set(Some(shard));
        let found =
            persist(client, async || describe(client, NAME).await).await.ok().map(|(stream, _)| stream);
        if found.as_deref() != expected {
            Err(disagreement(format!(
                "shard {shard} has {found:?} after the acknowledgement of {expected:?}"
            )))
            .unless_left_out()?;
        }
    }
    client.shard.set(None);
    Ok(())
}

fn disagreement(message: String) -> Violation {
    Violation::safety("shards_know_their_streams", message)
}

fn new_key(client: &Client) -> IdempotencyKey {
    IdempotencyKey::new(format!("brief-{}", client.unique()).into()).expect("it is short")
}

pub fn once(client: &Client, change: Change) -> Op {
    Op::Once(new_key(client), Command::Stream(change.into()))
}

/// A transaction that appends records, and adds 1 to the key with their stream's name.
pub fn counted_appends(client: &Client, stream: &str, records: Vec<NewRecord>) -> Op {
    let txn = Txn { then: vec![TxnOp::Increment { key: stream.into(), by: 1 }], ..Txn::default() };
    let steps =
        Vec::from_iter(records.into_iter().map(|record| TxnStep::Append { stream: stream.into(), record }));
    Op::Once(new_key(client), Command::StreamTxn { txn, streams: steps.into() })
}

/// Applies a command that no shard has a reason to refuse.
pub async fn apply(client: &Client, op: &Op) -> Result<ChangeResult, Violation> {
    let result = persist(client, async || client.apply(op.clone()).await).await;
    result.map_err(|error| disagreement(format!("{op:?} got {error:?}")))
}

/// Repeats a request at any node until it has a result or a refusal.
pub async fn persist<T>(
    client: &Client,
    request: impl AsyncFn() -> Result<T, RequestError>,
) -> Result<T, RequestError> {
    loop {
        client.choose_node();
        match request().await {
            Err(RequestError::Lost(_)) => client.pause(50 * MS).await,
            result => return result,
        }
    }
}
