//! The topic settings of Kafka 3 and 4, and the effect of each on a contract.

use stream::{
    Ack, Cleanup, Contract, DIRTY_RATIO, MAX_COMPACTION_LAG, MIN_COMPACTION_LAG, Timestamps,
    limits::{BATCH_BYTES_MAX, TOMBSTONE_RETENTION_S_MAX, YEAR_S},
};

use super::kind::{Kind, items};
use Effect::{Enforced, Hint};

pub(crate) const MESSAGE_BYTES: &str = "max.message.bytes";
pub(super) const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
pub(super) const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
pub(super) const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

const UNLIMITED: &str = "9223372036854775807";
/// The longest age that a contract can state.
const AGE_S_MAX: u64 = 10 * YEAR_S;

/// A topic setting.
pub(super) struct Setting {
    pub(super) name: &'static str,
    /// The broker's setting that has the default in Kafka; empty if there is none.
    pub(super) broker_name: &'static str,
    pub(super) kind: Kind,
    pub(super) effect: Effect,
}

pub(super) enum Effect {
    /// A field of the contract. The functions also take the number of replicas. `set` fails for a value of the right
    /// kind that is not one of those that `takes` describes.
    Mapped {
        takes: &'static str,
        get: fn(&Contract, u64) -> String,
        set: fn(&mut Contract, &str, u64) -> Option<()>,
    },
    /// Read from the contract's hints by the code that it controls, or kept whatever its value. The value is its default.
    Enforced(&'static str),
    /// Stored and shown, without effect. The value is its default.
    Hint(&'static str),
    /// Switches on this feature, which is not supported. So it can only be false.
    Refused(&'static str),
}

const fn setting(name: &'static str, broker_name: &'static str, kind: Kind, effect: Effect) -> Setting {
    Setting { name, broker_name, kind, effect }
}

const CODECS: Kind = Kind::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]);
const CLOCKS: Kind = Kind::Word(&["CreateTime", "LogAppendTime"]);

#[rustfmt::skip]
pub(super) const SETTINGS: &[Setting] = &[
    setting("cleanup.policy", "log.cleanup.policy", Kind::List, CLEANUP),
    setting("compression.gzip.level", "compression.gzip.level", Kind::Int, Hint("-1")),
    setting("compression.lz4.level", "compression.lz4.level", Kind::Int, Hint("9")),
    setting("compression.type", "compression.type", CODECS, Hint("producer")),
    setting("compression.zstd.level", "compression.zstd.level", Kind::Int, Hint("3")),
    setting("delete.retention.ms", "log.cleaner.delete.retention.ms", Kind::Long, TOMBSTONE_RETENTION),
    setting("file.delete.delay.ms", "log.segment.delete.delay.ms", Kind::Long, Hint("60000")),
    setting("flush.messages", "log.flush.interval.messages", Kind::Long, Enforced("1")),
    setting("flush.ms", "log.flush.interval.ms", Kind::Long, Enforced("0")),
    setting("follower.replication.throttled.replicas", "", Kind::List, Hint("")),
    setting("index.interval.bytes", "log.index.interval.bytes", Kind::Int, Hint("4096")),
    setting("leader.replication.throttled.replicas", "", Kind::List, Hint("")),
    setting("local.retention.bytes", "log.local.retention.bytes", Kind::Long, Hint("-2")),
    setting("local.retention.ms", "log.local.retention.ms", Kind::Long, Hint("-2")),
    setting(MAX_COMPACTION_LAG, "log.cleaner.max.compaction.lag.ms", Kind::AtLeast(1), Enforced(UNLIMITED)),
    setting(MESSAGE_BYTES, "message.max.bytes", Kind::Int, BATCH_BYTES),
    setting("message.downconversion.enable", "log.message.downconversion.enable", Kind::Boolean, Hint("true")),
    setting("message.format.version", "log.message.format.version", Kind::Text, Hint("3.0-IV1")),
    setting(TIMESTAMP_AFTER, "log.message.timestamp.after.max.ms", Kind::AtLeast(0), Enforced(UNLIMITED)),
    setting(TIMESTAMP_BEFORE, "log.message.timestamp.before.max.ms", Kind::AtLeast(0), Enforced(UNLIMITED)),
    setting(TIMESTAMP_DIFFERENCE, "log.message.timestamp.difference.max.ms", Kind::AtLeast(0), Enforced(UNLIMITED)),
    setting("message.timestamp.type", "log.message.timestamp.type", CLOCKS, TIMESTAMPS),
    setting(DIRTY_RATIO, "log.cleaner.min.cleanable.ratio", Kind::Ratio, Enforced("0.5")),
    setting(MIN_COMPACTION_LAG, "log.cleaner.min.compaction.lag.ms", Kind::AtLeast(0), Enforced("0")),
    setting("min.insync.replicas", "min.insync.replicas", Kind::Int, IN_SYNC),
    setting("preallocate", "log.preallocate", Kind::Boolean, Hint("false")),
    setting("remote.copy.lag.bytes", "", Kind::Long, Hint("0")),
    setting("remote.copy.lag.ms", "", Kind::Long, Hint("0")),
    setting("remote.log.copy.disable", "", Kind::Boolean, Hint("false")),
    setting("remote.log.delete.on.disable", "", Kind::Boolean, Hint("false")),
    setting("remote.storage.enable", "", Kind::Boolean, Effect::Refused("tiered storage")),
    setting("retention.bytes", "log.retention.bytes", Kind::Long, RETENTION_BYTES),
    setting("retention.ms", "log.retention.ms", Kind::Long, RETENTION),
    setting("segment.bytes", "log.segment.bytes", Kind::Int, SEGMENT_BYTES),
    setting("segment.index.bytes", "log.index.size.max.bytes", Kind::Int, Hint("10485760")),
    setting("segment.jitter.ms", "log.roll.jitter.ms", Kind::Long, Hint("0")),
    setting("segment.ms", "log.roll.ms", Kind::Long, SEGMENT_AGE),
    setting("unclean.leader.election.enable", "unclean.leader.election.enable", Kind::Boolean, Hint("false")),
];

const POLICIES: [(&str, Cleanup); 2] = [("compact", Cleanup::Compact), ("delete", Cleanup::Delete)];

/// Kafka has no name for `consumed`, so its clients neither see nor remove it.
const CLEANUP: Effect = Effect::Mapped {
    takes: "delete, compact, or both",
    get: |contract, _| {
        let policies = POLICIES.iter().filter(|(_, cleanup)| contract.cleanup.contains(cleanup));
        policies.map(|(name, _)| *name).collect::<Vec<_>>().join(",")
    },
    set: |contract, value, _| {
        contract.cleanup.retain(|cleanup| *cleanup == Cleanup::Consumed);
        for item in items(value) {
            let (_, cleanup) = POLICIES.into_iter().find(|(name, _)| *name == item)?;
            if !contract.cleanup.contains(&cleanup) {
                contract.cleanup.push(cleanup);
            }
        }
        (!contract.cleanup.is_empty()).then_some(())
    },
};

const TOMBSTONE_RETENTION: Effect = Effect::Mapped {
    takes: "milliseconds",
    get: |contract, _| milliseconds(Some(contract.tombstone_retention_s)),
    set: |contract, value, _| {
        seconds(value).map(|seconds| contract.tombstone_retention_s = seconds.min(TOMBSTONE_RETENTION_S_MAX))
    },
};

/// [`Contract::message_bytes_max`] reads a higher value from the hints.
const BATCH_BYTES: Effect = Effect::Mapped {
    takes: "bytes",
    get: |contract, _| contract.batch_bytes_max.to_string(),
    set: |contract, value, _| {
        value.parse().ok().map(|bytes: u64| contract.batch_bytes_max = bytes.clamp(1, BATCH_BYTES_MAX as u64))
    },
};

const TIMESTAMPS: Effect = Effect::Mapped {
    takes: "CreateTime or LogAppendTime",
    get: |contract, _| clock_name(contract.timestamps).to_owned(),
    set: |contract, value, _| {
        let clocks = [Timestamps::Producer, Timestamps::Append];
        contract.timestamps = clocks.into_iter().find(|clock| clock_name(*clock) == value)?;
        Some(())
    },
};

const IN_SYNC: Effect = Effect::Mapped {
    takes: "1 to the number of nodes",
    get: |contract, replicas| {
        if contract.ack == Some(Ack::All) { replicas } else { replicas / 2 + 1 }.to_string()
    },
    set: |contract, value, replicas| {
        let wanted: u64 = value.parse().ok().filter(|wanted| (1..=replicas).contains(wanted))?;
        contract.ack = (wanted > replicas / 2 + 1).then_some(Ack::All);
        Some(())
    },
};

const RETENTION_BYTES: Effect = Effect::Mapped {
    takes: "bytes, or -1",
    get: |contract, _| {
        contract.retention_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(-1)).to_string()
    },
    set: |contract, value, _| {
        contract.retention_bytes = value.parse().ok();
        Some(())
    },
};

const RETENTION: Effect = Effect::Mapped {
    takes: "milliseconds, or -1",
    get: |contract, _| milliseconds(contract.retention_s),
    set: |contract, value, _| {
        age(value).map(|age| contract.retention_s = age.filter(|age| *age <= AGE_S_MAX))
    },
};

const SEGMENT_BYTES: Effect = Effect::Mapped {
    takes: "bytes",
    get: |contract, _| contract.segment_bytes.to_string(),
    set: |contract, value, _| {
        value.parse().ok().map(|bytes: u64| contract.segment_bytes = bytes.clamp(1_024, 1 << 30))
    },
};

const SEGMENT_AGE: Effect = Effect::Mapped {
    takes: "milliseconds, or -1",
    get: |contract, _| milliseconds(contract.segment_s),
    set: |contract, value, _| age(value).map(|age| contract.segment_s = age.map(|age| age.min(AGE_S_MAX))),
};

fn clock_name(timestamps: Timestamps) -> &'static str {
    match timestamps {
        Timestamps::Producer => "CreateTime",
        Timestamps::Append => "LogAppendTime",
    }
}

/// Rounds up, so that records stay at least as long as requested.
fn seconds(milliseconds: &str) -> Option<u64> {
    milliseconds.parse().ok().map(|milliseconds: u64| milliseconds.div_ceil(1_000))
}

/// An age of at least a second; it is unset for -1.
fn age(milliseconds: &str) -> Option<Option<u64>> {
    if milliseconds == "-1" {
        return Some(None);
    }
    seconds(milliseconds).map(|seconds| Some(seconds.max(1)))
}

fn milliseconds(seconds: Option<u64>) -> String {
    seconds.map_or(-1, |seconds| i128::from(seconds) * 1_000).to_string()
}
