//! `quorate export --etcd-snapshot`: exports a keyspace as a file from which etcd can be restored.

use std::{
    io::{self, Write},
    path::Path,
    time::Instant,
};

use cli_support::{
    failure::Failure,
    output::say,
    output_file::{OutputFile, is_standard_output},
};
use etcd::pb::etcdserverpb::SnapshotRequest;
use ring::digest;
use serde_json::json;
use tonic::metadata::MetadataValue;

use super::{
    export::PAGED,
    import::{refusal, refused_json},
    walk::RefusedPath,
};
use crate::{
    args::EtcdConnection,
    etcd_client::{Etcd, failed},
    identity::{self, ExpectedData},
    migrate::pages::{Keys, Pages},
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
    let output = OutputFile::create(file).map_err(unwritable)?;
    let mut written = output.file();
    let mut request = tonic::Request::new(SnapshotRequest {});
    request.metadata_mut().insert(etcd::snapshot::TAKES_NOTICES, MetadataValue::from_static("true"));
    let mut stream =
        etcd.maintenance().snapshot(request).await.map_err(|refused| failed(WHAT, &refused))?.into_inner();
    // The last 32 bytes of the stream are the checksum of the bytes before.
    let (mut sum, mut bytes, mut held, mut revision) =
        (digest::Context::new(&digest::SHA256), 0, Vec::new(), 0);
    // The last message has a header if the snapshot lacks keys.
    let mut lacks_keys = false;
    while let Some(message) = stream.message().await.map_err(|refused| failed(WHAT, &refused))? {
        revision = message.header.map_or(revision, |header| header.revision);
        lacks_keys = message.header.is_some();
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
    let refused = if lacks_keys { paged_keys(&etcd, revision).await? } else { Vec::new() };
    written.write_all(&held).map_err(unwritable)?;
    output.finish().map_err(unwritable)?;
    if is_standard_output(file) {
        return refusal("exported", &refused, json);
    }
    let (seconds, name) = (started.elapsed().as_secs_f64(), file.display());
    if json {
        let event = json!({
            "event": "exported", "revision": revision, "bytes": bytes + SUM_BYTES, "seconds": seconds,
            "refused": refused.iter().map(refused_json).collect::<Vec<_>>(),
        });
        say!("{event}");
    } else {
        let size = indicatif::HumanBytes((bytes + SUM_BYTES) as u64);
        say!(
            "exported revision {revision} ({size}) to {name} in {seconds:.1} s; restore it with: etcdutl snapshot restore {name}"
        );
    }
    refusal("exported", &refused, json)
}

/// Whether a notice is that of a string which a snapshot has in full.
fn is_in_snapshots(notice: &[u8]) -> bool {
    let length =
        || str::from_utf8(notice).ok()?.split_once("string, bytes: ")?.1.strip_suffix(')')?.parse().ok();
    length().is_some_and(|length: usize| length <= types::limits::REDIS_VALUE_BYTES_MAX)
}

/// The keys of a revision whose values a snapshot lacks.
async fn paged_keys(etcd: &Etcd, revision: i64) -> Result<Vec<RefusedPath>, Failure> {
    let (mut keys, mut paged) = (Pages::of(etcd, &Keys::of_prefix(&[]), revision), Vec::new());
    while let Some(found) = keys.peek().await.map_err(|refused| failed(WHAT, &refused))? {
        if redis::is_head(&found.value) || keyspace::is_notice(&found.value) && !is_in_snapshots(&found.value)
        {
            paged.push(RefusedPath { path: found.key.to_vec(), reason: PAGED.to_owned() });
        }
        keys.take();
    }
    Ok(paged)
}
