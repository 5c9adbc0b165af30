//! The topic settings that are accepted, and the effect of each on a contract.

use stream::{Ack, Cleanup, Contract, Timestamps, limits::BATCH_BYTES_MAX};

const YEAR_S: u64 = 365 * 24 * 60 * 60;
const UNLIMITED: &str = "9223372036854775807";

/// The type of a value. Its discriminant is Kafka's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Boolean = 1,
    Text = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

impl Kind {
    pub(super) fn admits(self, value: &str) -> bool {
        match self {
            Kind::Boolean => value.to_ascii_lowercase().parse::<bool>().is_ok(),
            Kind::Int => value.parse::<i32>().is_ok(),
            Kind::Long => value.parse::<i64>().is_ok(),
            Kind::Double => value.parse::<f64>().is_ok(),
            Kind::Text | Kind::List => true,
        }
    }
}

pub(super) enum Effect {
    /// A part of the contract. The functions also take the number of replicas.
    Mapped {
        takes: &'static str,
        get: fn(&Contract, u64) -> String,
        set: fn(&mut Contract, &str, u64) -> Option<()>,
    },
    /// Stored and shown, without effect. The value is its default.
    Hint(&'static str),
    /// Accepted, but this stricter value holds.
    Overruled(&'static str),
    /// Refused unless it has this value.
    Only(&'static str),
}

pub(super) const SETTINGS: &[(&str, Kind, Effect)] = &[
    ("cleanup.policy", Kind::List, CLEANUP),
    ("compression.gzip.level", Kind::Int, Effect::Hint("-1")),
    ("compression.lz4.level", Kind::Int, Effect::Hint("9")),
    ("compression.type", Kind::Text, Effect::Only("producer")),
    ("compression.zstd.level", Kind::Int, Effect::Hint("3")),
    ("delete.retention.ms", Kind::Long, TOMBSTONE_RETENTION),
    ("file.delete.delay.ms", Kind::Long, Effect::Hint("60000")),
    ("flush.messages", Kind::Long, Effect::Hint("1")),
    ("flush.ms", Kind::Long, Effect::Hint("0")),
    ("follower.replication.throttled.replicas", Kind::List, Effect::Hint("")),
    ("index.interval.bytes", Kind::Int, Effect::Hint("4096")),
    ("leader.replication.throttled.replicas", Kind::List, Effect::Hint("")),
    ("local.retention.bytes", Kind::Long, Effect::Hint("-2")),
    ("local.retention.ms", Kind::Long, Effect::Hint("-2")),
    ("max.compaction.lag.ms", Kind::Long, Effect::Only(UNLIMITED)),
    ("max.message.bytes", Kind::Int, BATCH_BYTES),
    ("message.timestamp.after.max.ms", Kind::Long, Effect::Hint(UNLIMITED)),
    ("message.timestamp.before.max.ms", Kind::Long, Effect::Hint(UNLIMITED)),
    ("message.timestamp.type", Kind::Text, TIMESTAMPS),
    ("min.cleanable.dirty.ratio", Kind::Double, Effect::Hint("0.5")),
    ("min.compaction.lag.ms", Kind::Long, Effect::Only("0")),
    ("min.insync.replicas", Kind::Int, IN_SYNC),
    ("preallocate", Kind::Boolean, Effect::Hint("false")),
    ("remote.log.copy.disable", Kind::Boolean, Effect::Hint("false")),
    ("remote.log.delete.on.disable", Kind::Boolean, Effect::Hint("false")),
    ("remote.storage.enable", Kind::Boolean, Effect::Only("false")),
    ("retention.bytes", Kind::Long, RETENTION_BYTES),
    ("retention.ms", Kind::Long, RETENTION),
    ("segment.bytes", Kind::Int, SEGMENT_BYTES),
    ("segment.index.bytes", Kind::Int, Effect::Hint("10485760")),
    ("segment.jitter.ms", Kind::Long, Effect::Hint("0")),
    ("segment.ms", Kind::Long, SEGMENT_AGE),
    ("unclean.leader.election.enable", Kind::Boolean, Effect::Overruled("false")),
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
        Some(())
    },
};

const TOMBSTONE_RETENTION: Effect = Effect::Mapped {
    takes: "milliseconds, up to a year",
    get: |contract, _| milliseconds(Some(contract.tombstone_retention_s)),
    set: |contract, value, _| seconds(value).map(|seconds| contract.tombstone_retention_s = seconds),
};

const BATCH_BYTES: Effect = Effect::Mapped {
    takes: "1024 to 4194304",
    get: |contract, _| contract.batch_bytes_max.to_string(),
    set: |contract, value, _| {
        contract.batch_bytes_max =
            value.parse().ok().filter(|bytes| (1_024..=BATCH_BYTES_MAX as u64).contains(bytes))?;
        Some(())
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
    set: |contract, value, _| age(value).map(|age| contract.retention_s = age),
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
    set: |contract, value, _| age(value).map(|age| contract.segment_s = age),
};

fn clock_name(timestamps: Timestamps) -> &'static str {
    match timestamps {
        Timestamps::Producer => "CreateTime",
        Timestamps::Append => "LogAppendTime",
    }
}

/// The items of a list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Rounds up, so that records stay at least as long as requested.
fn seconds(milliseconds: &str) -> Option<u64> {
    milliseconds.parse().ok().map(|milliseconds: u64| milliseconds.div_ceil(1_000))
}

/// An age in seconds. It is unset for -1, and above the ten years that a contract can state.
fn age(milliseconds: &str) -> Option<Option<u64>> {
    if milliseconds == "-1" {
        return Some(None);
    }
    seconds(milliseconds).map(|seconds| (seconds <= 10 * YEAR_S).then_some(seconds.max(1)))
}

fn milliseconds(seconds: Option<u64>) -> String {
    seconds.map_or(-1, |seconds| i128::from(seconds) * 1_000).to_string()
}
