//! Transactions that a restore, a reshard or a recovery has aborted.
//!
//! Their producers are refused like fenced ones, which is fatal for a client. They get codes instead after which the
//! client aborts and asks for a new epoch. Only codes change here: the state machine still fences a replaced producer.

use kafka::{Api, Code, Failure};
use stream::{Answer, Producer, Query, Refusal, TransactionState};
use types::contract::Read;

use super::{Call, keyspace::FIRST_SHARD, transactions::BUMPS_FROM};

/// Whether an interrupted transaction can cause this failure.
pub(super) fn may_explain(failure: &Failure) -> bool {
    use Refusal::{OutOfOrder, ProducerFenced, UnknownProducer};
    matches!(
        failure,
        Failure::Refused(ProducerFenced | UnknownProducer | OutOfOrder { .. } | Refusal::TransactionState)
    )
}

/// Whether the failure of a producer's request is due to an interrupted transaction.
pub(super) async fn explains(
    call: &Call,
    id: &str,
    producer: Producer,
    failure: &Failure,
) -> Result<bool, Failure> {
    let keyspace = call.kafka_api().keyspace();
    if !may_explain(failure) {
        return Ok(false);
    }
    let query = Query::Transaction { id: id.to_owned() };
    Ok(match keyspace.query_prechecked(Some(FIRST_SHARD), query, Read::Strong).await? {
        Answer::Transaction(None) => true,
        Answer::Transaction(Some((info, _))) => {
            info.state == TransactionState::Aborted
                && info.producer == Producer { epoch: producer.epoch.wrapping_add(1), ..producer }
        }
        _ => false,
    })
}

/// The failure that the client gets for a request in a transaction.
pub(super) async fn survivable(call: &Call, id: &str, producer: Producer, failure: Failure) -> Failure {
    match explains(call, id, producer, &failure).await {
        Ok(true) => {
            code(call).because("the transaction was aborted; abort it in the client, and send it again")
        }
        Ok(false) => failure,
        Err(unavailable) => unavailable,
    }
}

/// A restore or a recovery can take a producer's earlier transactions away, with their sequence numbers. librdkafka
/// treats the resulting gap as fatal, while Java's client aborts by itself.
pub(super) fn soften_lost_sequence(call: &Call, failure: &mut Failure) {
    if matches!(failure, Failure::Refused(Refusal::OutOfOrder { .. })) && call.librdkafka_release().is_some()
    {
        *failure = code(call)
            .because("the partition lacks the producer's earlier batches; abort, and send it again");
    }
}

fn code(call: &Call) -> Code {
    let is_librdkafka = call.librdkafka_release().is_some();
    match call.api() {
        Api::Produce if is_librdkafka => Code::UNKNOWN_PRODUCER_ID,
        Api::Produce => Code::INVALID_PRODUCER_EPOCH,
        // The error is left to the TxnOffsetCommit that follows, from which librdkafka recovers.
        Api::AddOffsetsToTxn if is_librdkafka => Code::NONE,
        Api::TxnOffsetCommit => Code::ILLEGAL_GENERATION,
        Api::EndTxn if call.version() >= BUMPS_FROM => Code::TRANSACTION_ABORTABLE,
        _ => Code::INVALID_PRODUCER_ID_MAPPING,
    }
}
