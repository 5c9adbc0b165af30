//! The streams of a keyspace as topics, by name and by ID.

use std::collections::BTreeMap;

use stream::{Partition, Refusal, Stream, limits::STREAM_NAME_BYTES_MAX};

use crate::codec::Uuid;

/// All streams of a keyspace at one version.
#[derive(Debug, Default)]
pub struct Topics {
    namespace: u64,
    version: u64,
    streams: BTreeMap<String, Stream>,
    names: BTreeMap<u64, String>,
}

impl Topics {
    /// A topic's ID consists of `namespace`, which identifies the keyspace, and the stream's ID.
    pub fn new(namespace: u64, version: u64, streams: Vec<Stream>) -> Topics {
        let names = streams.iter().map(|stream| (stream.id, stream.name.clone())).collect();
        let streams = streams.into_iter().map(|stream| (stream.name.clone(), stream)).collect();
        Topics { namespace, version, streams, names }
    }

    /// A number that grows when a stream is created, altered or deleted.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// All streams, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Stream> {
        self.streams.values()
    }

    /// The stream with this name.
    pub fn get(&self, name: &str) -> Option<&Stream> {
        self.streams.get(name)
    }

    /// The stream with this name, or the refusal for its absence.
    pub fn require(&self, name: &str) -> Result<&Stream, Refusal> {
        // A response repeats the refusal for each partition, so an overlong name is cut.
        let shown = || name[..name.floor_char_boundary(STREAM_NAME_BYTES_MAX)].to_owned();
        self.get(name).ok_or_else(|| Refusal::NoStream(shown()))
    }

    /// A partition that exists.
    pub fn partition(&self, name: &str, index: i32) -> Result<Partition, Refusal> {
        let (partition, partitions) = (index.cast_unsigned(), self.require(name)?.contract.partitions);
        if partition >= partitions {
            return Err(Refusal::NoPartition { partition, partitions });
        }
        Ok(Partition::new(name, partition))
    }

    /// Whether a partition exists.
    pub fn has(&self, name: &str, index: i32) -> bool {
        self.get(name).is_some_and(|stream| index.cast_unsigned() < stream.contract.partitions)
    }

    /// The stream with this topic ID.
    pub fn by_id(&self, id: Uuid) -> Option<&Stream> {
        self.get(self.names.get(&(id.0 as u64))?).filter(|stream| self.id(stream) == id)
    }

    /// The topic ID of a stream.
    pub fn id(&self, stream: &Stream) -> Uuid {
        Uuid((u128::from(self.namespace) << 64) | u128::from(stream.id))
    }
}
