//! ListOffsets and OffsetForLeaderEpoch. A majority confirms the leader once for each request, so its answers are
//! linearizable.

use std::sync::Arc;

use gateway::{streams::NodeStreams, unexpected};
use kafka::{
    Code, Failure, Role, Topics,
    codec::Topic,
    messages::{
        EpochEnd, ListOffsetsRequest, ListOffsetsResponse, ListedOffset, OffsetForLeaderEpochRequest,
        OffsetForLeaderEpochResponse, WantedEpoch, WantedOffset,
    },
};
use node::Options;
use stream::{Answer, Bounds, Partition, Query, consume::seek};
use types::contract::Read;

use super::{
    Call, Close, Leader, Response, api::KafkaApi, fetch::READ_COMMITTED, leader::epoch_of,
    permissions::Permissions,
};

// Timestamps with a special meaning.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const HIGHEST_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

pub(super) async fn list(call: &Call) -> Result<Response, Close> {
    let request: ListOffsetsRequest = call.decode()?;
    call.topics().prepare(request.topics.iter().map(|topic| topic.name.as_str())).await;
    let (log, committed) = (Log::confirmed(call).await, request.isolation_level == READ_COMMITTED);
    let mut topics = Vec::new();
    for topic in request.topics {
        let (mut bounds, mut partitions) = (Vec::new(), Vec::new());
        for wanted in &topic.partitions {
            let found = match &log {
                Ok(log) if call.version() == 0 => {
                    log.old_style_offsets(&topic.name, wanted, &mut bounds).await
                }
                Ok(log) => log.offset(&topic.name, wanted, committed, &mut bounds).await,
                Err(code) => Err(*code),
            };
            let found = found.unwrap_or_else(|error_code| ListedOffset { error_code, ..Default::default() });
            partitions.push(ListedOffset { partition_index: wanted.partition_index, ..found });
        }
        topics.push(Topic { name: topic.name, partitions });
    }
    Ok(call.respond(&ListOffsetsResponse { throttle_time_ms: 0, topics }))
}

pub(super) async fn epoch_ends(call: &Call) -> Result<Response, Close> {
    let request: OffsetForLeaderEpochRequest = call.decode()?;
    call.topics().prepare(request.topics.iter().map(|topic| topic.name.as_str())).await;
    let log = Log::confirmed(call).await;
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for wanted in &topic.partitions {
            let found = match &log {
                Ok(log) => log.epoch_end(&topic.name, wanted).await,
                Err(code) => Err(*code),
            };
            let found = found.unwrap_or_else(|error_code| EpochEnd { error_code, ..Default::default() });
            partitions.push(EpochEnd { partition: wanted.partition, ..found });
        }
        topics.push(Topic { name: topic.name, partitions });
    }
    Ok(call.respond(&OffsetForLeaderEpochResponse { throttle_time_ms: 0, topics }))
}

/// The local replica of a leader that was confirmed during the request.
struct Log<'a> {
    kafka_api: &'a KafkaApi,
    visible: Permissions<'a>,
    leader: Leader,
    topics: Arc<Topics>,
}

impl Log<'_> {
    async fn confirmed(call: &Call) -> Result<Log<'_>, Code> {
        let leader = call.leader().await.map_err(code)?;
        leader.query(Query::Version).await.map_err(code)?;
        Ok(Log {
            kafka_api: call.kafka_api(),
            visible: call.topics(),
            topics: leader.topics().await.map_err(code)?,
            leader,
        })
    }

    fn partition(&self, topic: &str, index: i32, epoch: i32) -> Result<Partition, Code> {
        self.visible.code(topic)?;
        self.leader.check_epoch(epoch)?;
        self.topics.partition(topic, index).map_err(code)
    }

    async fn query(&self, query: Query) -> Result<Answer, Code> {
        self.kafka_api.keyspace().query(query, Read::Eventual).await.map_err(code)
    }

    /// `bounds` keeps the bounds of the topic's partitions between calls.
    async fn offset(
        &self,
        topic: &str,
        wanted: &WantedOffset,
        committed: bool,
        bounds: &mut Vec<Bounds>,
    ) -> Result<ListedOffset, Code> {
        let at = self.partition(topic, wanted.partition_index, wanted.current_leader_epoch)?;
        match wanted.timestamp {
            LATEST | EARLIEST | EARLIEST_LOCAL => {}
            // No record is in tiered storage.
            LATEST_TIERED => return Ok(ListedOffset::default()),
            HIGHEST_TIMESTAMP => return self.search(&at, None, committed).await,
            time_ms @ 0.. => return self.search(&at, Some(time_ms), committed).await,
            _ => return Err(Code::UNSUPPORTED_VERSION),
        }
        if bounds.is_empty()
            && let Answer::Stream { partitions, .. } = self.query(Query::Stream { stream: at.stream }).await?
        {
            *bounds = partitions;
        }
        let bounds = bounds.get(at.partition as usize).ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?;
        let offset = match wanted.timestamp {
            EARLIEST | EARLIEST_LOCAL => bounds.start,
            _ if committed => bounds.stable,
            _ => bounds.end,
        };
        // Clients order positions by epoch first, so the epoch must not be above that of a later record.
        let leader_epoch = if offset == bounds.end { epoch_of(self.leader.term()) } else { -1 };
        Ok(ListedOffset { offset: offset.cast_signed(), leader_epoch, ..ListedOffset::default() })
    }

    /// Version 0 asks for offsets from which a consumer misses no record since a time. The answer is the last of them.
    async fn old_style_offsets(
        &self,
        topic: &str,
        wanted: &WantedOffset,
        bounds: &mut Vec<Bounds>,
    ) -> Result<ListedOffset, Code> {
        // The end is read first, so that it is not beyond a record that arrives after the search.
        let end = self.offset(topic, &WantedOffset { timestamp: LATEST, ..*wanted }, false, bounds).await?;
        let found = self.offset(topic, wanted, false, bounds).await?;
        let offset = if found.offset < 0 { end.offset } else { found.offset };
        let old_style_offsets = Vec::from_iter((wanted.max_num_offsets > 0).then_some(offset));
        Ok(ListedOffset { old_style_offsets, ..ListedOffset::default() })
    }

    async fn search(
        &self,
        at: &Partition,
        time_ms: Option<i64>,
        committed: bool,
    ) -> Result<ListedOffset, Code> {
        let options = Options { read: Some(Read::Eventual), ..Options::default() };
        // The search reads records, but returns only an offset and its time.
        let node = self.kafka_api.keyspace().node().under(vec![self.visible.need(&at.stream).into_owned()]);
        let budget = self.kafka_api.gateway().fetch_budget().clone();
        let streams = NodeStreams::new(node, budget, self.kafka_api.config().keyspace.clone(), options);
        let found = seek(&streams, at, time_ms, committed).await.map_err(code)?;
        Ok(found.map_or_else(ListedOffset::default, |found| ListedOffset {
            timestamp: found.timestamp_ms,
            offset: found.offset.cast_signed(),
            leader_epoch: found.leader_epoch,
            ..ListedOffset::default()
        }))
    }

    async fn epoch_end(&self, topic: &str, wanted: &WantedEpoch) -> Result<EpochEnd, Code> {
        let (at, epoch) =
            (self.partition(topic, wanted.partition, wanted.current_leader_epoch)?, wanted.leader_epoch);
        if !(0..=epoch_of(self.leader.term())).contains(&epoch) {
            return Ok(EpochEnd::default());
        }
        match self.query(Query::EpochEnd { at, epoch }).await? {
            Answer::EpochEnd(end) => {
                Ok(EpochEnd { leader_epoch: epoch, end_offset: end.cast_signed(), ..Default::default() })
            }
            _ => Err(code(unexpected())),
        }
    }
}

fn code(failure: impl Into<Failure>) -> Code {
    failure.into().code(Role::Reader)
}
