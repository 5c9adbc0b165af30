//! A program's use of keys, for `INFO` and `CLIENT TRACKING`.

use bytes::Bytes;

/// The parts of a [`KeyUsage`] that a program's sender requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UsageDetail {
    /// The result has no usage.
    #[default]
    Nothing,
    /// Everything except the keys.
    Counts,
    /// Everything.
    Keys,
}

/// The use of keys by a program's commands, including those of scripts.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyUsage {
    /// Number of reads that found their key.
    #[prost(uint32, tag = "1")]
    pub hits: u32,
    /// Number of the other reads.
    #[prost(uint32, tag = "2")]
    pub misses: u32,
    /// Number of due keys that the program deleted.
    #[prost(uint32, tag = "3")]
    pub expired: u32,
    /// Whether the program changed a key, so that its receipt has its own revision.
    #[prost(bool, tag = "4")]
    pub has_written: bool,
    /// The keys of the commands that only read, unless the program changed them afterwards.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub read: Vec<Bytes>,
    /// The keys that the program read and then changed.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub outdated: Vec<Bytes>,
}
