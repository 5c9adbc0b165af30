//! The streams of a keyspace as topics, by name and by ID.

use std::{collections::BTreeMap, sync::Arc};

use stream::{Partition, Refusal, Stream, limits::STREAM_NAME_BYTES_MAX};

use crate::codec::Uuid;

/// All streams of a keyspace at one version.
#[derive(Clone, Debug, Default)]
pub struct Topics {
    namespace: u64,
    version: u64,
    streams: BTreeMap<Arc<str>, Arc<Stream>>,
    names: BTreeMap<u64, Arc<str>>,
}

impl Topics {
    /// A topic's ID consists of `namespace`, which identifies the keyspace, and the stream's ID.
    pub fn new(namespace: u64, version: u64, streams: Vec<Stream>) -> Topics {
        let changes = streams.into_iter().map(|stream| (stream.name.clone(), Some(stream)));
        Topics { namespace, ..Topics::default() }.changed(version, changes.collect())
    }

    /// The topics at a later version, at which these names have these streams.
    pub fn changed(&self, version: u64, changes: Vec<(String, Option<Stream>)>) -> Topics {
        let mut topics = Topics { version, ..self.clone() };
        for (name, stream) in changes {
            let name = Arc::<str>::from(name);
            if let Some(old) = topics.streams.remove(&name) {
                topics.names.remove(&old.id);
            }
            if let Some(stream) = stream {
                topics.names.insert(stream.id, name.clone());
                topics.streams.insert(name, Arc::new(stream));
            }
        }
        topics
    }

    /// A number that grows when a stream is created, altered or deleted.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// All streams, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Stream> {
        self.streams.values().map(Arc::as_ref)
    }

    /// The stream with this name.
    pub fn get(&self, name: &str) -> Option<&Stream> {
        self.streams.get(name).map(Arc::as_ref)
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
