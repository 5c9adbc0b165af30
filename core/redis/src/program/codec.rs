//! Protobuf encodings of programs and their results. Results are also stored in log entries, so tags never change.

use access::Range;
use bytes::Bytes;
use prost::{DecodeError, Message};

use super::{
    AbsentKeys, Database, KeyUsage, Program, ProgramResult, Publication, Script, ScriptRights, UsageDetail,
    Wait,
};
use crate::Protocol;

#[derive(Message)]
struct ProgramBody {
    #[prost(message, repeated, tag = "1")]
    commands: Vec<CommandBody>,
    #[prost(bool, tag = "2")]
    is_atomic: bool,
    #[prost(message, repeated, tag = "3")]
    watched: Vec<WatchBody>,
    #[prost(bool, tag = "4")]
    is_resp3: bool,
    #[prost(message, repeated, tag = "5")]
    scripts: Vec<Script>,
    #[prost(message, optional, tag = "6")]
    rights: Option<RightsBody>,
    #[prost(message, repeated, tag = "7")]
    absent: Vec<AbsentKeys>,
    #[prost(message, optional, tag = "14")]
    database: Option<Database>,
    /// Absent without a usage, and true for a usage with keys.
    #[prost(bool, optional, tag = "8")]
    usage: Option<bool>,
    #[prost(bool, tag = "9")]
    defers_large_values: bool,
    #[prost(bool, tag = "10")]
    is_part_of_flush: bool,
}

#[derive(Message)]
struct CommandBody {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    arguments: Vec<Bytes>,
}

#[derive(Message)]
struct WatchBody {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(uint64, tag = "2")]
    revision: u64,
}

#[derive(Message)]
struct RightsBody {
    #[prost(message, repeated, tag = "1")]
    read: Vec<RangeBody>,
    #[prost(message, repeated, tag = "2")]
    write: Vec<RangeBody>,
    #[prost(message, repeated, tag = "3")]
    publish: Vec<RangeBody>,
}

#[derive(Message)]
struct RangeBody {
    #[prost(bytes = "vec", tag = "1")]
    start: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "2")]
    end: Option<Vec<u8>>,
}

#[derive(Message)]
struct ResultBody {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    replies: Vec<Bytes>,
    #[prost(message, repeated, tag = "2")]
    published: Vec<Publication>,
    #[prost(bool, tag = "3")]
    watch_failed: bool,
    #[prost(message, optional, tag = "4")]
    wait: Option<Wait>,
    #[prost(message, optional, tag = "5")]
    usage: Option<KeyUsage>,
    #[prost(uint64, optional, tag = "6")]
    deferred_bytes: Option<u64>,
    #[prost(string, repeated, tag = "15")]
    denied: Vec<String>,
}

fn convert<A, B>(items: Vec<A>, one: impl Fn(A) -> B) -> Vec<B> {
    items.into_iter().map(one).collect()
}

impl Program {
    /// The bytes that a node forwards.
    pub fn encode(&self) -> Vec<u8> {
        let Program {
            commands,
            database,
            is_atomic,
            watched,
            absent,
            protocol,
            scripts,
            rights,
            usage,
            defers_large_values,
            is_part_of_flush,
        } = self.clone();
        let commands = convert(commands, |arguments| CommandBody { arguments });
        let watched = convert(watched, |(key, revision)| WatchBody { key, revision });
        let rights = rights.map(|ScriptRights { read, write, publish }| {
            let ranges = |ranges| convert(ranges, |Range { start, end }| RangeBody { start, end });
            RightsBody { read: ranges(read), write: ranges(write), publish: ranges(publish) }
        });
        let usage = (usage != UsageDetail::Nothing).then_some(usage == UsageDetail::Keys);
        let is_resp3 = protocol == Protocol::Three;
        ProgramBody {
            commands,
            database,
            is_atomic,
            watched,
            absent,
            is_resp3,
            scripts,
            rights,
            usage,
            defers_large_values,
            is_part_of_flush,
        }
        .encode_to_vec()
    }

    /// Reads the bytes of [`Program::encode`].
    ///
    /// # Errors
    /// If the bytes are not a program.
    pub fn decode(bytes: Bytes) -> Result<Program, DecodeError> {
        let ProgramBody {
            commands,
            database,
            is_atomic,
            watched,
            absent,
            is_resp3,
            scripts,
            rights,
            usage,
            defers_large_values,
            is_part_of_flush,
        } = Message::decode(bytes)?;
        let commands = convert(commands, |command| command.arguments);
        let watched = convert(watched, |watch| (watch.key, watch.revision));
        let rights = rights.map(|RightsBody { read, write, publish }| {
            let ranges = |ranges| convert(ranges, |RangeBody { start, end }| Range { start, end });
            ScriptRights { read: ranges(read), write: ranges(write), publish: ranges(publish) }
        });
        let usage = match usage {
            None => UsageDetail::Nothing,
            Some(false) => UsageDetail::Counts,
            Some(true) => UsageDetail::Keys,
        };
        let protocol = if is_resp3 { Protocol::Three } else { Protocol::Two };
        Ok(Program {
            commands,
            database,
            is_atomic,
            watched,
            absent,
            protocol,
            scripts,
            rights,
            usage,
            defers_large_values,
            is_part_of_flush,
        })
    }
}

impl ProgramResult {
    /// The bytes that a leader sends or logs.
    pub fn encode(&self) -> Vec<u8> {
        let ProgramResult { replies, published, watch_failed, wait, denied, usage, deferred_bytes } =
            self.clone();
        ResultBody { replies, published, watch_failed, wait, denied, usage, deferred_bytes }.encode_to_vec()
    }

    /// Reads the bytes of [`ProgramResult::encode`].
    ///
    /// # Errors
    /// If the bytes are not a result.
    pub fn decode(bytes: Bytes) -> Result<ProgramResult, DecodeError> {
        let ResultBody { replies, published, watch_failed, wait, denied, usage, deferred_bytes } =
            Message::decode(bytes)?;
        Ok(ProgramResult { replies, published, watch_failed, wait, denied, usage, deferred_bytes })
    }
}
