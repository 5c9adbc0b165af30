//! Saves the shards of a paused keyspace in a temporary file.
//!
//! Any replica may send a shard once it has applied the shard's last change, so the copy needs no read at a leader.

use std::{
    fs::File,
    io::{Seek, SeekFrom, Write},
};

use backup::{Kind, Shard};
use cli_support::{failure::Failure, progress::Progress};
use quorate::{BackupOptions, Keyspace, api::reshard::FrozenShard, wire::Endpoint};

use super::index::unusable;
use crate::backup::{
    input::Input,
    parts::{Attempts, SectionStream, ShardError, lost},
};

/// Saves all shards. The file has no name, so it ends with the process.
///
/// # Errors
/// If no node sends a shard, or the file cannot be written.
pub async fn save(
    keyspace: &Keyspace,
    mut endpoints: Vec<Endpoint>,
    shards: &[FrozenShard],
    progress: &Progress,
) -> Result<Input, Failure> {
    let mut file = tempfile::tempfile().map_err(unusable)?;
    for shard in (0..).zip(shards) {
        let (start, mut attempts) = (file.stream_position().map_err(unusable)?, Attempts::new());
        loop {
            match save_shard(keyspace, &endpoints[0], shard, &mut file, progress).await {
                Ok(()) => break,
                Err(ShardError::Here(failure)) => return Err(failure),
                Err(ShardError::Node(error)) => attempts.fail(&mut endpoints, error).await?,
            }
            file.set_len(start).and_then(|()| file.seek(SeekFrom::Start(start))).map_err(unusable)?;
        }
    }
    let bytes = file.stream_position().map_err(unusable)?;
    Ok(Input::of_shards(file, bytes))
}

async fn save_shard(
    keyspace: &Keyspace,
    endpoint: &Endpoint,
    (shard, last): (u32, &FrozenShard),
    file: &mut File,
    progress: &Progress,
) -> Result<(), ShardError> {
    let options = BackupOptions { is_eventual: true, known_segments: Default::default() };
    let mut stream = SectionStream::of(keyspace.back_up(endpoint, shard, &options).await?);
    while let Some(found) = stream.take().await? {
        match found.section.kind() {
            Kind::Shard => {
                let head: Shard = found.section.record()?;
                if head.revision > last.revision {
                    return Err(ShardError::Here(Failure::error("another command has ended the pause")));
                }
                if head.index < last.index || head.revision < last.revision {
                    return Err(lost("its replica lacks the last changes").into());
                }
            }
            // The users belong to the keyspace's name, and stay.
            Kind::Users => continue,
            _ => {}
        }
        file.write_all(&found.bytes).map_err(|error| ShardError::Here(unusable(error)))?;
        progress.add_paths(found.section.keys());
        if found.section.kind() == Kind::ShardEnd {
            return Ok(());
        }
    }
    Err(lost("it ended before the end of the shard").into())
}
