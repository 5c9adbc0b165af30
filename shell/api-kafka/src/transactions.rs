//! Producer IDs and transactions. One log entry of the first shard decides each request.

use std::collections::BTreeSet;

use kafka::{
    Api, Code, Failure, Role,
    messages::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
        AddPartitionsToTxnResponse, AddedPartition, AddedPartitions, EndTxnRequest, EndTxnResponse,
        InitProducerIdRequest, InitProducerIdResponse, PartitionsToAdd,
    },
};
use stream::{Change, ChangeResult, Partition, Producer, Refusal, Transactional};

use super::{Call, Close, Response, inspection, interrupted, topics::each};

/// The first version of EndTxn that raises the producer's epoch.
pub(super) const BUMPS_FROM: i16 = 5;
/// The first version of AddPartitionsToTxn that has a list of transactions.
const BATCHED_FROM: i16 = 4;
/// The first release of librdkafka that can complete an abort by asking for a new epoch.
const RENEWS_IN_ABORT_FROM: [u32; 2] = [2, 0];

pub(super) async fn init_producer(call: &Call) -> Result<Response, Close> {
    let (error_code, producer_id, producer_epoch) = outcome(call, init(call, call.decode()?).await);
    Ok(call.respond(&InitProducerIdResponse { throttle_time_ms: 0, error_code, producer_id, producer_epoch }))
}

async fn init(call: &Call, request: InitProducerIdRequest) -> Result<ChangeResult, Failure> {
    let Some(id) = request.transactional_id else {
        // A producer without a transactional ID asks any broker, and has no coordinator to look for.
        return call.kafka_api().keyspace().change(Change::NewProducer).await.map_err(
            |failure| match failure.code(Role::Coordinator) {
                Code::NOT_COORDINATOR | Code::COORDINATOR_NOT_AVAILABLE => {
                    Code::COORDINATOR_LOAD_IN_PROGRESS.because(failure.to_string())
                }
                _ => failure.denied_with(Code::CLUSTER_AUTHORIZATION_FAILED),
            },
        );
    };
    call.transactions().check_write(&id).await?;
    let timeout_ms = u64::from(request.transaction_timeout_ms.cast_unsigned());
    let longest_ms = call.kafka_api().config().transaction_max_timeout_ms;
    if !(1..=longest_ms).contains(&timeout_ms) {
        let failure = Code::INVALID_TRANSACTION_TIMEOUT.because(format!(
            "transaction.timeout.ms is {timeout_ms}; use 1 to {longest_ms}, or raise \
             transaction_max_timeout_ms in [kafka]"
        ));
        call.kafka_api().keyspace().log_refusal("transaction", &failure);
        return Err(failure);
    }
    let current = (request.producer_id >= 0)
        .then_some(Producer { id: request.producer_id, epoch: request.producer_epoch });
    call.leader().await?.change(Change::InitTransactions { id, timeout_ms, current }).await
}

pub(super) async fn add_partitions(call: &Call) -> Result<Response, Close> {
    let AddPartitionsToTxnRequest { transactions, transactional_id, producer_id, producer_epoch, topics } =
        call.decode()?;
    let mut response = AddPartitionsToTxnResponse::default();
    if call.version() < BATCHED_FROM {
        let only =
            PartitionsToAdd { transactional_id, producer_id, producer_epoch, verify_only: false, topics };
        response.topics = add(call, only).await?.topics;
    }
    let results = each(transactions, |one| add(call, one)).await?;
    response.results_by_transaction = results.into_iter().collect::<Result<_, _>>()?;
    Ok(call.respond(&response))
}

async fn add(call: &Call, request: PartitionsToAdd) -> Result<AddedPartitions, Close> {
    let PartitionsToAdd { transactional_id, producer_id, producer_epoch, verify_only, topics } = request;
    let respond = |code: &dyn Fn(&str, i32) -> Code| {
        let topics = topics.iter().map(|topic| {
            topic.map(|&index| AddedPartition {
                partition_index: index,
                partition_error_code: code(&topic.name, index),
            })
        });
        Ok(AddedPartitions { transactional_id: transactional_id.clone(), topics: topics.collect() })
    };
    let known = async {
        call.transactions().precheck(&transactional_id).await?;
        call.leader().await?.topics().await
    };
    let known = match known.await {
        Ok(known) => known,
        Err(failure) => return respond(&|_, _| failure.code(Role::Coordinator)),
    };
    let writable = call.topics();
    writable.prepare(topics.iter().map(|topic| topic.name.as_str())).await;
    if !topics.iter().all(|topic| writable.allows(&topic.name)) {
        return respond(&|name, _| writable.code(name).err().unwrap_or(Code::OPERATION_NOT_ATTEMPTED));
    }
    let partitions: Result<Vec<_>, _> = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| known.partition(&topic.name, *index)))
        .collect();
    let Ok(partitions) = partitions else {
        return respond(&|name, index| {
            known
                .partition(name, index)
                .map_or(Code::UNKNOWN_TOPIC_OR_PARTITION, |_| Code::OPERATION_NOT_ATTEMPTED)
        });
    };
    if verify_only {
        let added = added(call, &transactional_id, Producer { id: producer_id, epoch: producer_epoch }).await;
        return respond(&|name, index| match &added {
            Ok(added) if added.contains(&Partition::new(name, index.cast_unsigned())) => Code::NONE,
            Ok(_) => Code::INVALID_TXN_STATE,
            Err(failure) => failure.code(Role::Coordinator),
        });
    }
    let join = |by| Change::Join { by, partitions };
    let (code, ..) = apply(call, transactional_id.clone(), producer_id, producer_epoch, join).await?;
    respond(&|_, _| code)
}

/// The partitions of a producer's open transaction.
async fn added(call: &Call, id: &str, producer: Producer) -> Result<BTreeSet<Partition>, Failure> {
    match inspection::transaction(&call.leader().await?, id).await? {
        Some((info, partitions)) if info.producer == producer => Ok(BTreeSet::from_iter(partitions)),
        Some((info, _)) if info.producer.id == producer.id => {
            Err(Code::PRODUCER_FENCED.because(Refusal::ProducerFenced.to_string()))
        }
        _ => Err(Refusal::UnknownProducer.into()),
    }
}

/// Opens the transaction. The group needs no record, since its offsets are in the same state.
pub(super) async fn add_offsets(call: &Call) -> Result<Response, Close> {
    let AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id } = call.decode()?;
    let permitted = async {
        call.transactions().precheck(&transactional_id).await?;
        call.groups().precheck(&group_id).await
    };
    if let Err(failure) = permitted.await {
        let error_code = failure.code(Role::Coordinator);
        return Ok(call.respond(&AddOffsetsToTxnResponse { throttle_time_ms: 0, error_code }));
    }
    let open = |by| Change::Join { by, partitions: Vec::new() };
    let (error_code, ..) = apply(call, transactional_id, producer_id, producer_epoch, open).await?;
    Ok(call.respond(&AddOffsetsToTxnResponse { throttle_time_ms: 0, error_code }))
}

pub(super) async fn end(call: &Call) -> Result<Response, Close> {
    let EndTxnRequest { transactional_id, producer_id, producer_epoch, committed } = call.decode()?;
    let end = |by| Change::End { by, commit: committed, bumps: call.version() >= BUMPS_FROM };
    let (error_code, producer_id, producer_epoch) = if committed {
        apply(call, transactional_id, producer_id, producer_epoch, end).await?
    } else {
        let producer = Producer { id: producer_id, epoch: producer_epoch };
        let result = submit(call, &transactional_id, producer, end).await?;
        outcome(call, complete_abort(call, transactional_id, producer, result).await)
    };
    Ok(call.respond(&EndTxnResponse { throttle_time_ms: 0, error_code, producer_id, producer_epoch }))
}

/// Lets a client abort a transaction that has ended without it, or has never begun.
async fn complete_abort(
    call: &Call,
    id: String,
    producer: Producer,
    result: Result<ChangeResult, Failure>,
) -> Result<ChangeResult, Failure> {
    let (is_librdkafka, bumps) = (call.librdkafka_release().is_some(), call.version() >= BUMPS_FROM);
    let needs_epoch = match &result {
        // librdkafka also aborts after its first request in the transaction has timed out.
        Err(Failure::Refused(Refusal::TransactionState)) if is_librdkafka => {
            return Ok(ChangeResult::Producer(producer));
        }
        Err(failure) => interrupted::explains(call, &id, producer, failure).await?,
        // librdkafka gives the sequence number of a batch without a response to its next batch. If the first batch was
        // stored, the second would count as its repetition in this epoch, and be missing from a committed transaction.
        Ok(_)
            if !bumps && call.librdkafka_release().is_some_and(|release| release >= RENEWS_IN_ABORT_FROM) =>
        {
            true
        }
        Ok(result) => !bumps && *result != ChangeResult::Producer(producer),
    };
    if !needs_epoch {
        result
    } else if bumps {
        // The client takes its next epoch from the response. Its timeout is not known any more.
        let timeout_ms = call.kafka_api().config().transaction_max_timeout_ms;
        call.leader()
            .await?
            .change(Change::InitTransactions { id, timeout_ms, current: Some(producer) })
            .await
    } else if is_librdkafka {
        // With this code, librdkafka completes the abort by asking for a new epoch.
        Err(Refusal::UnknownProducer.into())
    } else {
        Ok(ChangeResult::Producer(producer))
    }
}

/// Applies a change of a producer's transaction, and returns its [`outcome`].
async fn apply(
    call: &Call,
    id: String,
    producer_id: i64,
    epoch: i16,
    change: impl FnOnce(Transactional) -> Change,
) -> Result<(Code, i64, i16), Close> {
    let producer = Producer { id: producer_id, epoch };
    let result = match submit(call, &id, producer, change).await? {
        Err(failure) => Err(interrupted::survivable(call, &id, producer, failure).await),
        applied => applied,
    };
    Ok(outcome(call, result))
}

async fn submit(
    call: &Call,
    id: &str,
    producer: Producer,
    change: impl FnOnce(Transactional) -> Change,
) -> Result<Result<ChangeResult, Failure>, Close> {
    if let Err(failure) = call.transactions().check_write(id).await {
        return Ok(Err(failure));
    }
    let leader = match call.leader().await {
        Ok(leader) => leader,
        Err(failure) => return Ok(Err(failure)),
    };
    match leader
        .change(change(call.transactional(&leader, id.to_owned(), producer.id, producer.epoch)?))
        .await
    {
        Err(Failure::Refused(Refusal::StaleConnection)) => Err(Close::Stale),
        result => Ok(result),
    }
}

/// The error code, and the producer's ID and epoch if the result has them.
fn outcome(call: &Call, result: Result<ChangeResult, Failure>) -> (Code, i64, i16) {
    let knows_fenced = call.version() >= if call.api() == Api::InitProducerId { 4 } else { 2 };
    let code = match result {
        Ok(ChangeResult::Producer(producer)) => return (Code::NONE, producer.id, producer.epoch),
        Ok(_) => Code::NONE,
        Err(Failure::Refused(Refusal::ProducerFenced)) if knows_fenced => Code::PRODUCER_FENCED,
        Err(failure) => failure.code(Role::Coordinator),
    };
    (code, -1, -1)
}
