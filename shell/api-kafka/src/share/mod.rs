//! ShareFetch and ShareAcknowledge. A partition's leader takes and reports the jobs of a shared group, as the HTTP API
//! does for its workers, and sends the stored batches that have their records.

mod exchange;
mod sources;
mod takes;

use std::time::Duration;

use kafka::{
    Code, Failure, Role,
    share::{
        AcknowledgeResult, AcknowledgedPartition, AcquiredPartition, CLOSES, OPENS, PartitionId, Session,
        SessionClock, Sessions, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
        ShareFetchResponse, TopicById,
    },
};
use stream::limits::NAME_BYTES_MAX;
use tokio::time::Instant;
use types::SessionToken;

use self::exchange::Exchange;
use super::{
    Call, Close, Response,
    api::KafkaApi,
    fetch::{WAIT_MS_MAX, amount},
    metadata::Redirect,
};

/// Time limit for giving back the jobs of a session that ends. Their leases end anyway.
const END_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) type ShareSessions = Sessions<Stopwatch>;
type ShareSession = Session<Stopwatch>;

/// The time since a session has begun.
pub(super) struct Stopwatch(Instant);

impl Default for Stopwatch {
    fn default() -> Stopwatch {
        Stopwatch(Instant::now())
    }
}

impl SessionClock for Stopwatch {
    fn now_ms(&self) -> u64 {
        self.0.elapsed().as_millis() as u64
    }
}

pub(super) async fn fetch(call: &Call, sessions: &mut ShareSessions) -> Result<Response, Close> {
    Ok(try_fetch(call, sessions, call.decode()?).await.unwrap_or_else(|failure| {
        let (error_code, error_message) = Role::Reader.report::<()>(&Err(failure));
        call.respond(&ShareFetchResponse { error_code, error_message, ..Default::default() })
    }))
}

async fn try_fetch(
    call: &Call,
    sessions: &mut ShareSessions,
    request: ShareFetchRequest,
) -> Result<Response, Failure> {
    let ShareFetchRequest { ref group_id, ref member_id, share_session_epoch: epoch, ref topics, .. } =
        request;
    admit(call, group_id, member_id).await?;
    if request.is_renew_ack
        && [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records] != [0; 4]
    {
        return Err(
            Code::INVALID_REQUEST.because("a request with IsRenewAck cannot fetch; set its limits to 0")
        );
    }
    if epoch == OPENS && acknowledged(topics).next().is_some() {
        return Err(Code::INVALID_REQUEST.because("a request that opens a share session cannot acknowledge"));
    }
    let session = sessions.for_fetch(&request)?;
    let until = Instant::now() + Duration::from_millis(amount(request.max_wait_ms).min(WAIT_MS_MAX));
    let mut exchange = Exchange::begin(call, session, topics, until).await;
    let mut entries = exchange.entries(topics, request.is_renew_ack);
    // The last acknowledgements share their log entry with the take.
    let last =
        if epoch == CLOSES || request.is_renew_ack { None } else { Some(entries.pop().unwrap_or_default()) };
    exchange.apply_all(entries).await;
    let mut reserved = None;
    if let Some(last) = last {
        reserved = exchange.take(&request, last, until).await;
    }
    let (lock_ms, mut results) = exchange.finish(epoch == OPENS);
    let mut redirect = Redirect::new(call.kafka_api());
    for ((id, index), result) in &mut results {
        result.current_leader = redirect.after(result.error_code, |topics| topics.by_id(*id), *index);
    }
    close_if_last(call, sessions, group_id, member_id, epoch).await;
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: lock_ms,
        responses: by_topic(results, |result| result),
        node_endpoints: redirect.endpoints(),
        ..Default::default()
    };
    Ok(call.respond(&response).holding(reserved))
}

pub(super) async fn acknowledge(call: &Call, sessions: &mut ShareSessions) -> Result<Response, Close> {
    Ok(call.respond(&try_acknowledge(call, sessions, call.decode()?).await.unwrap_or_else(|failure| {
        let (error_code, error_message) = Role::Reader.report::<()>(&Err(failure));
        ShareAcknowledgeResponse { error_code, error_message, ..Default::default() }
    })))
}

async fn try_acknowledge(
    call: &Call,
    sessions: &mut ShareSessions,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Failure> {
    let ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: epoch, is_renew_ack, topics } =
        request;
    admit(call, &group_id, &member_id).await?;
    let mut exchange =
        Exchange::begin(call, sessions.continued(&group_id, &member_id, epoch)?, &topics, Instant::now())
            .await;
    let entries = exchange.entries(&topics, is_renew_ack);
    exchange.apply_all(entries).await;
    let (lock_ms, mut results) = exchange.finish(false);
    for (id @ (_, partition_index), _) in named(&topics) {
        results.entry(id).or_insert_with(|| AcquiredPartition { partition_index, ..Default::default() });
    }
    close_if_last(call, sessions, &group_id, &member_id, epoch).await;
    let responses = by_topic(results, |result| AcknowledgeResult {
        partition_index: result.partition_index,
        error_code: result.acknowledge_error_code,
        error_message: result.acknowledge_error_message,
        ..Default::default()
    });
    Ok(ShareAcknowledgeResponse { acquisition_lock_timeout_ms: lock_ms, responses, ..Default::default() })
}

async fn admit(call: &Call, group: &str, member: &str) -> Result<(), Failure> {
    call.groups().precheck(group).await?;
    if [group, member].iter().all(|name| (1..=NAME_BYTES_MAX).contains(&name.len())) {
        return Ok(());
    }
    Err(Code::INVALID_REQUEST
        .because(format!("use a group ID and a member ID of 1 to {NAME_BYTES_MAX} bytes")))
}

fn named(
    topics: &[TopicById<AcknowledgedPartition>],
) -> impl Iterator<Item = (PartitionId, &AcknowledgedPartition)> {
    topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|part| ((topic.topic_id, part.partition_index), part)))
}

fn acknowledged(
    topics: &[TopicById<AcknowledgedPartition>],
) -> impl Iterator<Item = (PartitionId, &AcknowledgedPartition)> {
    named(topics).filter(|(_, part)| !part.acknowledgement_batches.is_empty())
}

fn by_topic<P>(results: exchange::Results, answer: impl Fn(AcquiredPartition) -> P) -> Vec<TopicById<P>> {
    let mut topics = Vec::<TopicById<P>>::new();
    for ((topic_id, _), result) in results {
        match topics.last_mut() {
            Some(last) if last.topic_id == topic_id => last.partitions.push(answer(result)),
            _ => topics.push(TopicById { topic_id, partitions: vec![answer(result)] }),
        }
    }
    topics
}

async fn close_if_last(call: &Call, sessions: &mut ShareSessions, group: &str, member: &str, epoch: i32) {
    if epoch == CLOSES
        && let Some(session) = sessions.remove(group, member)
    {
        give_back(call.kafka_api(), session).await;
    }
}

/// Ends the sessions of a closed connection. If the server has ended the connection to stop, the consumer still works,
/// and keeps its locks.
pub(super) async fn abandon(kafka_api: &KafkaApi, sessions: ShareSessions, close: &Close) {
    if matches!(close, Close::Stopping) {
        return;
    }
    for session in sessions.into_all() {
        Box::pin(give_back(kafka_api, session)).await;
    }
}

async fn give_back(kafka_api: &KafkaApi, mut session: ShareSession) {
    let streams =
        kafka_api.keyspace().streams(false, SessionToken::default()).until(Instant::now() + END_TIMEOUT);
    session.holder(&streams).end().await;
}
