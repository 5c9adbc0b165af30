//! Fetch: sends stored batches as they are. There are no fetch sessions, so each request names all its partitions.

use futures_util::{StreamExt, stream::FuturesUnordered};
use gateway::streams::FetchReservation;
use kafka::{
    Code, Failure, Role, Topics,
    codec::Records,
    messages::{
        AbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchedPartition,
    },
};
use stream::{
    Fetch, FetchPart, FetchedBatches, LocatedBlocks, Partition, Query, Refusal, Stream,
    limits::FETCH_BYTES_MAX,
};
use types::contract::Read;

use super::{
    Call, Close, Response,
    leader::{Leaders, check_epoch},
    message_sets,
    metadata::Redirect,
    racks::{FollowedShards, Rack},
    restored,
};

/// Longest wait for records. The node keeps the fetch of a client that has disconnected until then.
pub(super) const WAIT_MS_MAX: u64 = 30_000;
/// The first version that names topics by ID.
const IDS_FROM: i16 = 13;
/// The isolation level `read_committed`.
pub(super) const READ_COMMITTED: i8 = 1;

pub(super) async fn fetch(call: &Call) -> Result<Response, Close> {
    let request: FetchRequest = call.decode()?;
    if request.session_id != 0 && request.session_epoch > 0 {
        return Ok(call.respond(&FetchResponse {
            error_code: Code::FETCH_SESSION_ID_NOT_FOUND,
            ..FetchResponse::default()
        }));
    }
    let read = match read_in_format(call, &request).await {
        // A whole fetch ends with one of its permissions or leaderships. The repetition finds the partitions at fault.
        Err(failure) if failure.is_denial() || failure == Failure::Refused(Refusal::OtherTerm) => {
            read_in_format(call, &request).await
        }
        read => read,
    };
    let (mut results, reserved) = match read {
        Ok((results, reserved)) => (Ok(results.into_iter()), Some(reserved)),
        Err(failure) => (Err(failure.code(Role::Reader)), None),
    };
    let mut redirect = Redirect::new(call.kafka_api());
    let (keyspace, by_id) = (call.kafka_api().keyspace(), call.version() >= IDS_FROM);
    let preferred = Rack::named(call.kafka_api(), &request.rack_id).preferred(call.kafka_api()).await;
    let known = (!preferred.is_empty()).then(|| (keyspace.last_topics(), keyspace.shards()));
    let nearer = |topic: &FetchTopic<FetchPartition>, index: i32| {
        let (topics, shards) = known.as_ref()?;
        preferred.get(&find(topics, topic, by_id).ok()?.shard_of(index.cast_unsigned(), *shards)).copied()
    };
    let mut answer = |topic: &FetchTopic<FetchPartition>, part: &FetchPartition| {
        let results = results.as_mut().map_err(|code| *code);
        let answer = match results.and_then(|results| results.next().expect("one for each partition")) {
            Ok(fetched) => match nearer(topic, part.partition) {
                Some(preferred_read_replica) => FetchedPartition {
                    preferred_read_replica,
                    ..records(FetchedBatches { batches: Vec::new(), aborted: Vec::new(), ..fetched })
                },
                None => records(fetched),
            },
            Err(error_code) => FetchedPartition {
                error_code,
                current_leader: redirect.after(
                    error_code,
                    |topics| find(topics, topic, by_id).ok(),
                    part.partition,
                ),
                ..Default::default()
            },
        };
        FetchedPartition { partition_index: part.partition, ..answer }
    };
    let topics = request.topics.into_iter().map(|topic| FetchTopic {
        partitions: topic.partitions.iter().map(|part| answer(&topic, part)).collect(),
        topic: topic.topic,
        topic_id: topic.topic_id,
    });
    let response = FetchResponse {
        topics: topics.collect(),
        node_endpoints: redirect.endpoints(),
        ..Default::default()
    };
    Ok(call.respond(&response).holding(reserved))
}

async fn read_in_format(call: &Call, request: &FetchRequest) -> Result<Fetched, Failure> {
    match message_sets::format_of_fetch(call.version()) {
        Some(format) => message_sets::read(call, request.clone(), format).await,
        None => read(call, request, 0).await,
    }
}

/// The result for each partition of a request, and the memory that the results hold.
pub(super) type Fetched = (Vec<Result<FetchedBatches, Code>>, FetchReservation);

/// Reads the batches. The reservation has `spare_bytes` more than they need.
pub(super) async fn read(call: &Call, request: &FetchRequest, spare_bytes: u64) -> Result<Fetched, Failure> {
    let (keyspace, by_id) = (call.kafka_api().keyspace(), call.version() >= IDS_FROM);
    let has_all = |topics: &Topics| {
        request.topics.iter().all(|topic| {
            let count = find(topics, topic, by_id).map_or(0, |stream| stream.contract.partitions);
            topic.partitions.iter().all(|part| part.partition.cast_unsigned() < count)
        })
    };
    let own = call.kafka_api().gateway().node_id();
    let is_near = Rack::named(call.kafka_api(), &request.rack_id).has(own);
    let topics = if is_near {
        keyspace.recent_topics(has_all).await?
    } else {
        keyspace.topics_to_lead(has_all).await?
    };
    let (mut leaders, mut followed) = (Leaders::new(keyspace), FollowedShards::default());
    let readable = call.topics();
    readable.prepare(request.topics.iter().filter_map(|topic| name_of(&topics, topic, by_id))).await;
    let (mut parts, mut ids) = (Vec::new(), Vec::new());
    let (positions, restores) = (call.positions(), restored::restores(call.kafka_api()));
    for topic in &request.topics {
        let permitted = name_of(&topics, topic, by_id).map_or(Ok(()), |name| readable.code(name));
        let stream = permitted.and(find(&topics, topic, by_id));
        for part in &topic.partitions {
            let added = async {
                let stream = stream?;
                let (lead, is_followed) = match leaders.of(stream, part.partition).await {
                    Err(Failure::Refused(Refusal::OtherTerm)) if is_near => {
                        let shard = stream.shard_of(part.partition.cast_unsigned(), keyspace.shards());
                        (followed.add(keyspace, own, shard, by_id).await, true)
                    }
                    leader => (leader.map(|leader| leader.lead()), false),
                };
                check_epoch(lead.map_err(|failure| failure.code(Role::Reader))?, part.current_leader_epoch)?;
                // Negative numbers become too large, and are refused as such.
                let at = Partition::new(&stream.name, part.partition.cast_unsigned());
                let offset = part.fetch_offset.cast_unsigned();
                if positions.refuse(stream, part.partition, offset, restores) {
                    return Err(Code::OFFSET_OUT_OF_RANGE);
                }
                parts.push(FetchPart { at, offset, max_bytes: amount(part.partition_max_bytes) });
                Ok::<_, Code>((stream, part.partition, offset, is_followed))
            };
            ids.push(added.await);
        }
    }
    let budget = call.kafka_api().gateway().fetch_budget();
    let max_bytes = amount(request.max_bytes).min(budget.share_bytes().clamp(1, FETCH_BYTES_MAX));
    let fetch = Fetch {
        wait_ms: if parts.len() < ids.len() { 0 } else { amount(request.max_wait_ms).min(WAIT_MS_MAX) },
        parts,
        min_bytes: amount(request.min_bytes).min(max_bytes.max(1)),
        max_bytes,
        committed: request.isolation_level == READ_COMMITTED,
    };
    let leaders = leaders.all();
    let located = if fetch.parts.is_empty() && fetch.wait_ms == 0 {
        LocatedBlocks::empty(max_bytes)
    } else {
        let leads: Vec<_> =
            leaders.iter().map(|leader| (leader.shard(), leader.lead())).chain(followed.all()).collect();
        let only_shard = if let [(only, _)] = leads[..] { Some(only) } else { None };
        let mut losses: FuturesUnordered<_> = leads.iter().map(|(_, lead)| keyspace.ended(*lead)).collect();
        let has_followers = leads.len() > leaders.len();
        tokio::select! {
            located = keyspace.locate(only_shard, followed.session, fetch) => match located {
                Err(failure) if has_followers && !failure.is_denial() => return Err(Refusal::OtherTerm.into()),
                located => located?,
            },
            Some(()) = losses.next() => return Err(Refusal::OtherTerm.into()),
        }
    };
    let (results, reserved) = budget.load_with_spare(located, spare_bytes).await;
    // This error resets a consumer's position, so a deposed leader with a short log must not send it.
    if results.iter().any(|result| matches!(result, Err(Refusal::OutOfRange { .. }))) {
        for leader in leaders {
            leader.query(Query::Version).await?;
        }
    }
    // The cached topics may precede a topic that was created again. The repetition checks its positions.
    let mut suspects = Vec::new();
    for ((stream, ..), result) in ids.iter().flatten().zip(&results) {
        let has_other_id = result.as_ref().is_ok_and(|fetched| fetched.id != stream.id);
        if has_other_id || matches!(result, Err(Refusal::OutOfRange { .. })) {
            suspects.push(*stream);
        }
    }
    if !suspects.is_empty()
        && let Ok(present) = keyspace.topics(Read::Eventual).await
        && suspects.iter().any(|old| present.get(&old.name).is_some_and(|new| new.id != old.id))
    {
        return Err(Refusal::OtherTerm.into());
    }
    let mut results = results.into_iter();
    let mut next = |(stream, partition, offset, is_followed): (&Stream, i32, u64, bool)| {
        match results.next().expect("one for each part") {
            // The follower may not have the offset or the topic yet, so the leader decides.
            Err(_) if is_followed => Err(Code::NOT_LEADER_OR_FOLLOWER),
            Ok(fetched) if by_id && fetched.id != stream.id => Err(Code::UNKNOWN_TOPIC_ID),
            Ok(fetched) => {
                positions.note(&stream.name, partition, offset, &fetched, restores);
                Ok(fetched)
            }
            Err(refusal) => Err(Failure::from(refusal).code(Role::Reader)),
        }
    };
    Ok((ids.into_iter().map(|id| id.and_then(&mut next)).collect(), reserved))
}

fn name_of<'a>(topics: &'a Topics, topic: &'a FetchTopic<FetchPartition>, by_id: bool) -> Option<&'a str> {
    if by_id { topics.by_id(topic.topic_id).map(|stream| stream.name.as_str()) } else { Some(&topic.topic) }
}

fn find<'a>(topics: &'a Topics, topic: &FetchTopic<FetchPartition>, by_id: bool) -> Result<&'a Stream, Code> {
    if by_id {
        topics.by_id(topic.topic_id).ok_or(Code::UNKNOWN_TOPIC_ID)
    } else {
        topics.get(&topic.topic).ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)
    }
}

pub(super) fn amount(number: i32) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn records(FetchedBatches { bounds, batches, aborted, .. }: FetchedBatches) -> FetchedPartition {
    let aborted = aborted
        .into_iter()
        .map(|(producer_id, first)| AbortedTransaction { producer_id, first_offset: first.cast_signed() });
    FetchedPartition {
        high_watermark: bounds.end.cast_signed(),
        last_stable_offset: bounds.stable.cast_signed(),
        log_start_offset: bounds.start.cast_signed(),
        aborted_transactions: aborted.collect(),
        records: Records(batches.into_iter().map(restored::with_visible_epochs).collect()),
        ..FetchedPartition::default()
    }
}
