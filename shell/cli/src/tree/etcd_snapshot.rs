//! `quorate export --etcd-snapshot`: exports a keyspace as a file from which etcd can be restored.

use std::{
    io::{self, Write},
    path::Path,
    time::Instant,
};

use etcd::pb::etcdserverpb::SnapshotRequest;
use ring::digest;
use serde_json::json;

use crate::{
    args::EtcdConnection,
    client::{
        etcd::failed,
        identity::{self, ExpectedData},
    },
    failure::Failure,
    output::say,
};

/// Name of the cluster in messages.
const WHAT: &str = "the cluster";
const SUM_BYTES: usize = 32;

/// Runs `quorate export --etcd-snapshot`. The file appears under its name only when it is whole and its checksum is
/// right.
///
/// # Errors
/// If the cluster does not answer or has other data than expected, the file cannot be written, or the received bytes
/// are damaged.
pub async fn run(
    file: &Path,
    connection: &EtcdConnection,
    expected: ExpectedData<'_>,
    json: bool,
) -> Result<(), Failure> {
    let started = Instant::now();
    let etcd = identity::connect(connection, expected, WHAT).await?;
    let unwritable = |error: io::Error| {
        Failure::error(format!("cannot write {}: {error}", file.display()))
            .next("free disk space, or name another file")
    };
    let directory = match file.parent() {
        Some(directory) if !directory.as_os_str().is_empty() => directory,
        _ => Path::new("."),
    };
    let mut written = tempfile::NamedTempFile::new_in(directory).map_err(unwritable)?;
    let mut stream = etcd
        .maintenance()
        .snapshot(SnapshotRequest {})
        .await
        .map_err(|refused| failed(WHAT, &refused))?
        .into_inner();
    // The last 32 bytes of the stream are the checksum of the bytes before.
    let (mut sum, mut bytes, mut held, mut revision) =
        (digest::Context::new(&digest::SHA256), 0, Vec::new(), 0);
    while let Some(message) = stream.message().await.map_err(|refused| failed(WHAT, &refused))? {
        revision = message.header.map_or(revision, |header| header.revision);
        held.extend_from_slice(&message.blob);
        let before = held.len().saturating_sub(SUM_BYTES);
        sum.update(&held[..before]);
        written.write_all(&held[..before]).map_err(unwritable)?;
        bytes += before;
        held.drain(..before);
    }
    if sum.finish().as_ref() != held {
        return Err(Failure::error("the received data has a wrong checksum").next("run it again"));
    }
    written.write_all(&held).map_err(unwritable)?;
    written.as_file().sync_all().map_err(unwritable)?;
    written.persist(file).map_err(|error| unwritable(error.error))?;
    let (seconds, name) = (started.elapsed().as_secs_f64(), file.display());
    if json {
        let event = json!({ "event": "exported", "revision": revision, "bytes": bytes + SUM_BYTES, "seconds": seconds });
        say!("{event}");
    } else {
        let size = indicatif::HumanBytes((bytes + SUM_BYTES) as u64);
        say!(
            "exported revision {revision} ({size}) to {name} in {seconds:.1} s; restore it with: etcdutl snapshot restore {name}"
        );
    }
    Ok(())
}
