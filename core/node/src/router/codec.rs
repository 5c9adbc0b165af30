//! Requests and answers as they travel between nodes, inside [`wire::message::Forward`] and its reply.
//! Protocol Buffers, so that fields can be added; numbers are never reused.

use std::collections::BTreeMap;

use keyspace::codec::{
    DecodeError, decode_answer, decode_command, decode_outcome, decode_query, encode_answer, encode_command,
    encode_outcome, encode_query,
};
use keyspace::{Fence, IdempotencyKey, QueryAnswer};
use prost::Message;
use types::{
    Acks, Applied, ErrorCode, Guarantee, Hlc, LeaseId, NodeId, Problem, ReadLease, Reason, Receipt, Role,
};

use super::{redis_codec::WireRedis, replica_codec};
use crate::api::{
    Op, Options, Pause, Reply, ReplyBody, Request,
    cuts::{CutOption, CutReply, ShardStep},
};

/// Length of each part of a long answer.
const PART_BYTES: usize = 1024 * 1024;

/// Longest answer that is sent in parts: the longest result, and its receipt.
pub(crate) fn parted_bytes_max(cluster_version: u32) -> usize {
    crate::request::result_bytes_max(cluster_version) + PART_BYTES
}

#[derive(Clone, PartialEq, Message)]
struct WireRequest {
    #[prost(string, tag = "1")]
    keyspace: String,
    #[prost(oneof = "WireOp", tags = "2, 3, 4, 6, 7")]
    op: Option<WireOp>,
    #[prost(message, optional, tag = "5")]
    options: Option<WireOptions>,
}

/// Options of a request. An absent field defaults to the contract. Settings are spelled as in contracts.
#[derive(Clone, PartialEq, Message)]
struct WireOptions {
    #[prost(string, optional, tag = "1")]
    ack: Option<String>,
    #[prost(string, optional, tag = "2")]
    read: Option<String>,
    #[prost(string, tag = "3")]
    session: String,
    #[prost(string, tag = "40")]
    client: String,
    #[prost(string, tag = "41")]
    request_id: String,
    #[prost(message, optional, tag = "7")]
    fence: Option<WireFence>,
    #[prost(uint64, repeated, tag = "8")]
    also_renew: Vec<u64>,
    #[prost(bool, tag = "9")]
    refuses_records: bool,
    #[prost(bool, tag = "10")]
    may_cross: bool,
    #[prost(bool, tag = "11")]
    gives_way: bool,
    #[prost(bool, tag = "45")]
    consumes: bool,
    #[prost(fixed64, optional, tag = "12")]
    pause_age: Option<u64>,
    #[prost(uint32, tag = "13")]
    pause_ms: u32,
    #[prost(bool, tag = "14")]
    allows_partial: bool,
    #[prost(bytes = "vec", optional, tag = "20")]
    cut_step: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct WireFence {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(uint64, tag = "2")]
    token: u64,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum WireOp {
    #[prost(bytes, tag = "2")]
    Command(Vec<u8>),
    #[prost(bytes, tag = "3")]
    Query(Vec<u8>),
    #[prost(message, tag = "4")]
    Once(WireOnce),
    #[prost(message, tag = "6")]
    Redis(WireRedis),
    #[prost(bytes, tag = "7")]
    ForReplica(Vec<u8>),
}

#[derive(Clone, PartialEq, Message)]
struct WireOnce {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    command: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    owner: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct WireReply {
    #[prost(message, optional, tag = "1")]
    receipt: Option<WireReceipt>,
    #[prost(oneof = "WireBody", tags = "2, 3, 4, 5, 6, 7, 8, 20, 40")]
    body: Option<WireBody>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum WireBody {
    #[prost(bytes, tag = "2")]
    Outcome(Vec<u8>),
    #[prost(bytes, tag = "3")]
    Answer(Vec<u8>),
    #[prost(message, tag = "4")]
    Problem(WireProblem),
    #[prost(message, tag = "5")]
    Redis(WireRedis),
    #[prost(message, tag = "6")]
    Part(WirePart),
    #[prost(bytes, tag = "7")]
    OfReplica(Vec<u8>),
    /// Only for a request with `allows_partial`: the revision, the answer about streams, and the partitions that it lacks.
    #[prost(bytes, tag = "8")]
    Partial(Vec<u8>),
    #[prost(bytes, tag = "20")]
    OfCutStep(Vec<u8>),
    #[prost(message, tag = "40")]
    Accepted(WireAccepted),
}

#[derive(Clone, Copy, PartialEq, Message)]
struct WireAccepted {}

/// A part of an encoded [`WireReply`] that is too long for one message.
#[derive(Clone, PartialEq, Message)]
struct WirePart {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(uint32, tag = "2")]
    count: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct WireReceipt {
    #[prost(string, tag = "1")]
    keyspace: String,
    #[prost(uint64, optional, tag = "2")]
    revision: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    staleness_ms: Option<u64>,
    #[prost(uint32, tag = "4")]
    acks_required: u32,
    #[prost(uint32, tag = "5")]
    acks_got: u32,
    #[prost(uint32, tag = "6")]
    acks_of: u32,
    #[prost(uint32, tag = "7")]
    acks_durable: u32,
    #[prost(uint64, tag = "8")]
    served_by: u64,
    #[prost(string, tag = "9")]
    role: String,
    #[prost(uint64, tag = "10")]
    term: u64,
    #[prost(uint32, tag = "11")]
    attempts: u32,
    #[prost(string, tag = "12")]
    requested: String,
    #[prost(string, tag = "13")]
    delivered: String,
    #[prost(bool, tag = "14")]
    deduplicated: bool,
    #[prost(string, tag = "15")]
    session: String,
    #[prost(fixed64, tag = "50")]
    hlc: u64,
    #[prost(message, optional, tag = "70")]
    read_lease: Option<WireReadLease>,
    #[prost(uint64, optional, tag = "71")]
    pending: Option<u64>,
    #[prost(uint32, repeated, tag = "72")]
    shard_numbers: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct WireReadLease {
    #[prost(uint64, tag = "1")]
    left_ms: u64,
    #[prost(uint32, tag = "2")]
    clock_drift_percent_max: u32,
}

#[derive(Clone, PartialEq, Message)]
struct WireProblem {
    #[prost(string, tag = "1")]
    code: String,
    #[prost(string, tag = "2")]
    applied: String,
    #[prost(string, tag = "3")]
    message: String,
    #[prost(string, tag = "4")]
    next_step: String,
    #[prost(uint64, optional, tag = "5")]
    current_revision: Option<u64>,
    #[prost(uint64, optional, tag = "20")]
    oldest_revision: Option<u64>,
    #[prost(uint64, optional, tag = "21")]
    retry_after_ms: Option<u64>,
    #[prost(string, optional, tag = "22")]
    reason: Option<String>,
}

/// Encodes a request for [`wire::message::Forward`].
pub fn encode_request(request: &Request) -> Vec<u8> {
    let op = match &request.op {
        Op::Command(command) => WireOp::Command(encode_command(command)),
        Op::Once(key, command) => WireOp::Once(WireOnce {
            key: key.as_bytes().to_vec(),
            command: encode_command(command),
            owner: key.owner().to_vec(),
        }),
        Op::Query(query) => WireOp::Query(encode_query(query)),
        Op::Redis(op) => WireOp::Redis(WireRedis::of_op(op)),
        op @ (Op::Fetch(_) | Op::Replica(_) | Op::Provisional(_) | Op::Superseded { .. }) => {
            WireOp::ForReplica(replica_codec::encode_op(op))
        }
        Op::Catalog(_) | Op::Script(_) | Op::Lost(_) | Op::Acquire(_) | Op::Backup(_) => {
            unreachable!("the node asked answers it, or turns it into requests to the meta group")
        }
        Op::Each(_) | Op::Copies(_) => unreachable!("replicas without a leader answer themselves"),
    };
    let options = encode_options(&request.options);
    WireRequest { keyspace: request.keyspace.clone(), op: Some(op), options }.encode_to_vec()
}

/// Decodes a forwarded request.
///
/// # Errors
/// When the bytes are not a request that this version knows. Nothing was done.
pub fn decode_request(bytes: &[u8]) -> Result<Request, DecodeError> {
    let wire = WireRequest::decode(bytes).map_err(|error| malformed(error.to_string()))?;
    let op = match wire.op {
        Some(WireOp::Command(bytes)) => Op::Command(decode_command(&bytes)?),
        Some(WireOp::Query(bytes)) => Op::Query(decode_query(&bytes)?),
        Some(WireOp::Once(once)) => {
            let key = IdempotencyKey::from_fields(once.key, &once.owner).map_err(malformed)?;
            Op::Once(key, decode_command(&once.command)?)
        }
        Some(WireOp::Redis(op)) => Op::Redis(op.into_op().ok_or_else(|| malformed("a Redis request"))?),
        Some(WireOp::ForReplica(bytes)) => {
            replica_codec::decode_op(&bytes).ok_or_else(|| malformed("a read of a replica"))?
        }
        None => return Err(malformed("request of an unknown kind")),
    };
    let options = wire.options.map(decode_options).transpose()?.unwrap_or_default();
    Ok(Request { keyspace: wire.keyspace, op, options })
}

fn encode_options(options: &Options) -> Option<WireOptions> {
    if *options == (Options { may_degrade: options.may_degrade, ..Options::default() }) {
        return None;
    }
    // The ignored options mean nothing to a leader: keyspaces that merge copies have none, and a leader is never
    // degraded. The message names the shard.
    let Options {
        ack,
        read,
        session,
        client,
        request_id,
        fence,
        also_renew,
        refuses_records,
        may_cross,
        gives_way,
        consumes,
        pause,
        allows_partial,
        key_names_lock: _,
        // The span is a field of the message.
        span: _,
        cut: _,
        copies: _,
        shard: _,
        may_degrade: _,
        reconcile: _,
    } = options;
    let (ack, read) = (ack.map(|ack| ack.to_string()), read.map(|read| read.to_string()));
    let (client, request_id) = (client.clone(), request_id.clone());
    let fence = fence.as_ref().map(|fence| WireFence { name: fence.name.clone(), token: fence.token });
    let also_renew = also_renew.iter().map(|id| id.0).collect();
    Some(WireOptions {
        ack,
        read,
        session: session.to_string(),
        client,
        request_id,
        fence,
        also_renew,
        refuses_records: *refuses_records,
        cut_step: options.cut_step().map(|step| stream::encode(step, Vec::new())),
        may_cross: *may_cross,
        gives_way: *gives_way,
        consumes: *consumes,
        allows_partial: *allows_partial,
        pause_age: pause.map(|pause| pause.age.0),
        pause_ms: pause.map_or(0, |pause| pause.ms),
    })
}

fn decode_options(wire: WireOptions) -> Result<Options, DecodeError> {
    let ack = wire.ack.map(|word| word.parse()).transpose().map_err(malformed)?;
    let read = wire.read.map(|word| word.parse()).transpose().map_err(malformed)?;
    let session = wire
        .session
        .parse()
        .map_err(|error: types::session::SessionTokenError| malformed(error.to_string()))?;
    let fence = wire.fence.map(|fence| Fence { name: fence.name, token: fence.token });
    let (client, request_id) = (wire.client, wire.request_id);
    let also_renew = wire.also_renew.into_iter().map(LeaseId).collect();
    let step = wire.cut_step.map(|bytes| stream::decode(&bytes).map_err(|_| malformed("a step of a cut")));
    let cut = step.transpose()?.map(|step| Box::new(CutOption::Step(ShardStep(step))));
    Ok(Options {
        ack,
        read,
        session,
        client,
        request_id,
        fence,
        also_renew,
        refuses_records: wire.refuses_records,
        may_cross: wire.may_cross,
        gives_way: wire.gives_way,
        consumes: wire.consumes,
        allows_partial: wire.allows_partial,
        pause: wire.pause_age.map(|age| Pause { age: Hlc(age), ms: wire.pause_ms }),
        cut,
        span: None,
        ..Options::default()
    })
}

/// Encodes an answer for [`wire::message::ForwardReply`].
pub fn encode_reply(result: &Result<Reply, Problem>) -> Vec<u8> {
    let wire = match result {
        Ok(reply) => WireReply {
            receipt: Some(encode_receipt(&reply.receipt)),
            body: Some(match &reply.body {
                ReplyBody::Outcome(outcome) => WireBody::Outcome(encode_outcome(outcome)),
                ReplyBody::Answer(QueryAnswer::Stream {
                    revision,
                    result: Ok(stream::Answer::Partial { answer, unavailable }),
                }) => WireBody::Partial(stream::encode(&(revision, answer, unavailable), Vec::new())),
                ReplyBody::Answer(answer) => WireBody::Answer(encode_answer(answer)),
                ReplyBody::Accepted => WireBody::Accepted(WireAccepted {}),
                ReplyBody::Redis(answer) => WireBody::Redis(WireRedis::of_answer(answer)),
                body @ (ReplyBody::Records(_)
                | ReplyBody::Replica(_)
                | ReplyBody::Lookup(_)
                | ReplyBody::Superseded(_)) => WireBody::OfReplica(replica_codec::encode_answer(body)),
                ReplyBody::Cut(CutReply::Shard(reply)) => {
                    WireBody::OfCutStep(stream::encode(reply, Vec::new()))
                }
                ReplyBody::Catalog(_)
                | ReplyBody::Cut(_)
                | ReplyBody::Script(_)
                | ReplyBody::Lost(_)
                | ReplyBody::Acquired(_)
                | ReplyBody::Each(_)
                | ReplyBody::Provisional(_)
                | ReplyBody::Copies(_) => {
                    unreachable!("only the node asked gives such an answer")
                }
            }),
        },
        Err(problem) => WireReply {
            receipt: None,
            body: Some(WireBody::Problem(WireProblem {
                code: problem.code.name().into(),
                applied: applied_name(problem.applied).into(),
                message: problem.message.clone(),
                next_step: problem.next_step.clone(),
                current_revision: problem.current_revision,
                oldest_revision: problem.oldest_revision,
                retry_after_ms: problem.retry_after_ms,
                reason: Some(problem.reason.name().into()),
            })),
        },
    };
    wire.encode_to_vec()
}

/// Splits an encoded answer into several.
pub fn encode_parts(encoded: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let count = encoded.len().div_ceil(PART_BYTES) as u32;
    (0..).zip(encoded.chunks(PART_BYTES)).map(move |(number, data)| {
        let part = WirePart { number, count, data: data.to_vec() };
        WireReply { receipt: None, body: Some(WireBody::Part(part)) }.encode_to_vec()
    })
}

/// Decodes an answer. A part of an answer is added to `parts`, and gives `None` while others are missing.
///
/// # Errors
/// When the bytes are not an answer that this version knows. The outcome is then unknown.
pub fn decode_reply(
    bytes: &[u8],
    records: &[u8],
    parts: &mut BTreeMap<u32, Vec<u8>>,
) -> Result<Option<Result<Reply, Problem>>, DecodeError> {
    let decode = |bytes: &[u8]| WireReply::decode(bytes).map_err(|error| malformed(error.to_string()));
    let wire = decode(bytes)?;
    let Some(WireBody::Part(WirePart { number, count, data })) = wire.body else {
        return decode_whole(wire, records).map(Some);
    };
    let count_max = parted_bytes_max(types::versions::NEWEST) / PART_BYTES;
    if number >= count || count as usize > count_max || data.len() > PART_BYTES {
        return Err(malformed("a part beyond the limits"));
    }
    parts.insert(number, data);
    if parts.len() < count as usize {
        return Ok(None);
    }
    let whole = Vec::from_iter(std::mem::take(parts).into_values()).concat();
    decode_whole(decode(&whole)?, records).map(Some)
}

fn decode_whole(wire: WireReply, records: &[u8]) -> Result<Result<Reply, Problem>, DecodeError> {
    let body = match wire.body {
        Some(WireBody::Outcome(bytes)) => ReplyBody::Outcome(decode_outcome(&bytes)?),
        Some(WireBody::Answer(bytes)) => ReplyBody::Answer(decode_answer(&bytes)?),
        Some(WireBody::Partial(bytes)) => {
            let (revision, answer, unavailable) =
                stream::decode(&bytes).map_err(|_| malformed("a partial answer"))?;
            let result = Ok(stream::Answer::Partial { answer, unavailable });
            ReplyBody::Answer(QueryAnswer::Stream { revision, result })
        }
        Some(WireBody::Accepted(_)) => ReplyBody::Accepted,
        Some(WireBody::Problem(problem)) => return Ok(Err(decode_problem(problem)?)),
        Some(WireBody::Redis(answer)) => {
            ReplyBody::Redis(answer.into_answer().ok_or_else(|| malformed("a Redis answer"))?)
        }
        Some(WireBody::OfReplica(bytes)) => {
            replica_codec::decode_answer(&bytes, records).ok_or_else(|| malformed("a replica's answer"))?
        }
        Some(WireBody::OfCutStep(bytes)) => ReplyBody::Cut(CutReply::Shard(
            stream::decode(&bytes).map_err(|_| malformed("an answer in a cut"))?,
        )),
        Some(WireBody::Part(_)) | None => return Err(malformed("answer of an unknown kind")),
    };
    let receipt = wire.receipt.ok_or_else(|| malformed("answer without a receipt"))?;
    Ok(Ok(Reply { body, receipt: decode_receipt(receipt)? }))
}

fn encode_receipt(receipt: &Receipt) -> WireReceipt {
    WireReceipt {
        keyspace: receipt.keyspace.clone(),
        revision: receipt.revision,
        staleness_ms: receipt.staleness_ms,
        acks_required: receipt.acks.required,
        acks_got: receipt.acks.got,
        acks_of: receipt.acks.of,
        acks_durable: receipt.acks.durable,
        served_by: receipt.served_by.0,
        role: receipt.role.name().into(),
        term: receipt.term,
        attempts: receipt.attempts,
        requested: receipt.requested.name().into(),
        delivered: receipt.delivered.name().into(),
        deduplicated: receipt.deduplicated,
        session: receipt.session.to_string(),
        hlc: receipt.hlc.0,
        pending: receipt.pending,
        shard_numbers: receipt.shard_numbers.as_deref().map(Vec::from).unwrap_or_default(),
        read_lease: receipt.read_lease.map(|lease| WireReadLease {
            left_ms: lease.left_ms,
            clock_drift_percent_max: lease.clock_drift_percent_max,
        }),
    }
}

fn decode_receipt(wire: WireReceipt) -> Result<Receipt, DecodeError> {
    let role =
        [Role::Leader, Role::Follower, Role::Candidate].into_iter().find(|role| role.name() == wire.role);
    Ok(Receipt {
        requested: decode_guarantee(&wire.requested)?,
        delivered: decode_guarantee(&wire.delivered)?,
        role: role.ok_or_else(|| malformed(format!("unknown role {:?}", wire.role)))?,
        keyspace: wire.keyspace,
        revision: wire.revision,
        staleness_ms: wire.staleness_ms,
        acks: Acks {
            required: wire.acks_required,
            got: wire.acks_got,
            of: wire.acks_of,
            durable: wire.acks_durable,
        },
        served_by: NodeId(wire.served_by),
        term: wire.term,
        attempts: wire.attempts,
        deduplicated: wire.deduplicated,
        session: wire.session.parse().map_err(|_| malformed("a receipt's session token"))?,
        hlc: Hlc(wire.hlc),
        degraded: None,
        shards: Some(wire.shard_numbers.len() as u32).filter(|count| *count > 0),
        shard_numbers: (!wire.shard_numbers.is_empty()).then(|| wire.shard_numbers.into()),
        read_lease: wire.read_lease.map(|lease| ReadLease {
            left_ms: lease.left_ms,
            clock_drift_percent_max: lease.clock_drift_percent_max,
        }),
        siblings: None,
        pending: wire.pending,
        hint: None,
        phases_us: None,
    })
}

fn decode_guarantee(name: &str) -> Result<Guarantee, DecodeError> {
    let known = Guarantee::ALL.into_iter().find(|guarantee| guarantee.name() == name);
    known.ok_or_else(|| malformed(format!("unknown guarantee {name:?}")))
}

fn decode_problem(wire: WireProblem) -> Result<Problem, DecodeError> {
    let code = ErrorCode::from_name(&wire.code)
        .ok_or_else(|| malformed(format!("unknown error code {:?}", wire.code)))?;
    let applied = [Applied::NotApplied, Applied::Applied, Applied::Unknown]
        .into_iter()
        .find(|applied| applied_name(*applied) == wire.applied)
        .ok_or_else(|| malformed(format!("unknown effect {:?}", wire.applied)))?;
    Ok(Problem {
        code,
        applied,
        reason: Reason::received(wire.reason.as_deref()),
        message: wire.message,
        next_step: wire.next_step,
        current_revision: wire.current_revision,
        oldest_revision: wire.oldest_revision,
        retry_after_ms: wire.retry_after_ms,
    })
}

fn malformed(reason: impl Into<String>) -> DecodeError {
    DecodeError::Malformed { what: "forwarded message", reason: reason.into() }
}

fn applied_name(applied: Applied) -> &'static str {
    match applied {
        Applied::NotApplied => "not_applied",
        Applied::Applied => "applied",
        Applied::Unknown => "unknown",
    }
}
