//! Snapshots from which etcd can be restored. A snapshot is first written in the data directory, to unnamed files
//! that disappear with the process. Then it is sent, followed by its SHA-256, as by etcd.
//!
//! A snapshot that would lack the value of a Redis-only key is refused, unless its client has asked for notices.
//!
//! One snapshot is created at a time, while others are sent. Memory is bounded by
//! [`etcd::snapshot::MEMORY_BYTES_MAX`], a page of the range being read and the bytes on their way to the
//! client. The disk must have enough free space beforehand.

use std::{collections::BTreeMap, fs, io, os::unix::fs::FileExt, path::Path, sync::Arc, time::Duration};

use etcd::{
    VERSION, error,
    pb::etcdserverpb as pb,
    revision,
    snapshot::{Builder, Lease, disk_bytes},
};
use gateway::{KeyRecord, tasks::spawn_blocking};
use keyspace::lease::LeaseRecord;
use ring::digest;
use storage::{DiskError, File};
use tokio::sync::{Mutex, Semaphore, mpsc};
use tonic::Status;
use types::{ErrorCode, LeaseId, Problem, contract::Read};

use super::{
    super::{
        api::{EtcdApi, refused, status},
        call::Call,
    },
    redis_keys::{RedisKeys, long_string_bytes},
    walk::Walk,
};

/// Size of one message of the stream, far below the limit of clients.
const CHUNK_BYTES: usize = 256 * 1024;
/// Messages that wait for the client to receive them.
const CHUNKS_WAITING_MAX: usize = 4;
/// Attempts, if the history is compacted meanwhile, or if a key's lease has ended.
const TRIES_MAX: usize = 5;
/// Time in which a client has to receive a message. Others may wait for its place.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Snapshots with a file, being created or sent; others wait.
const FILES_MAX: usize = 4;
/// Disk space that is left for the node.
const FREE_BYTES_LEFT: u64 = 256 * 1024 * 1024;

/// Turns of snapshots: one is created at a time, and other calls wait. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct SnapshotTurns {
    files: Arc<Semaphore>,
    /// Held while a snapshot is created, so that the check for disk space sees the space that earlier ones use.
    making: Arc<Mutex<()>>,
}

impl Default for SnapshotTurns {
    fn default() -> SnapshotTurns {
        SnapshotTurns { files: Arc::new(Semaphore::new(FILES_MAX)), making: Arc::default() }
    }
}

/// Channel for the messages of a snapshot.
pub(super) type Sender = mpsc::Sender<Result<pb::SnapshotResponse, Status>>;

/// A channel from which a stream takes its messages.
pub(super) fn channel() -> (Sender, mpsc::Receiver<Result<pb::SnapshotResponse, Status>>) {
    mpsc::channel(CHUNKS_WAITING_MAX)
}

/// Rejects a snapshot of `keys` keys and `bytes` bytes if the disk is too small.
fn check_room(data_dir: &Path, keys: u64, bytes: u64) -> Result<(), Status> {
    let stat = rustix::fs::statvfs(data_dir).map_err(|error| failed(&error.into()))?;
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);
    let needed = disk_bytes(keys, bytes).saturating_add(FREE_BYTES_LEFT);
    if free >= needed {
        return Ok(());
    }
    Err(status(&Problem::not_applied(
        ErrorCode::NoSpace,
        format!(
            "a snapshot may need {needed} bytes in the data directory while it is made, and {free} are free"
        ),
        "free disk space, or use a member with more free space",
    )))
}

/// Creates and sends a snapshot when its turn comes. Errors are sent too. The work ends when the client
/// disconnects.
pub(super) async fn send(api: EtcdApi, call: Call, takes_notices: bool, to: Sender, turns: SnapshotTurns) {
    let work = async {
        let _file = turns.files.acquire().await.expect("the semaphore is never closed");
        let made = {
            let _turn = turns.making.lock().await;
            let (_, replica) = api.known(&call).await?;
            check_room(api.gateway().data_dir(), replica.keys, replica.bytes)?;
            make(&api, &call, takes_notices).await?
        };
        stream(&api, made, &to).await
    };
    let sent = tokio::select! {
        sent = work => sent,
        () = to.closed() => return,
    };
    if let Err(problem) = sent {
        // A client that has disconnected needs no error.
        let _ = to.send_timeout(Err(problem), CLIENT_TIMEOUT).await;
    }
}

struct SnapshotFile {
    file: Arc<Scratch>,
    length: u64,
    revision: u64,
    /// Number of the keys with pages whose values the file lacks.
    left_out: u64,
}

async fn make(api: &EtcdApi, call: &Call, takes_notices: bool) -> Result<SnapshotFile, Status> {
    let mut last = None;
    for _ in 0..TRIES_MAX {
        match attempt(api, call, takes_notices).await {
            Ok(Some(made)) => return Ok(made),
            Ok(None) => {}
            Err(problem) if problem.message() == error::COMPACTED.message => last = Some(problem),
            Err(problem) => return Err(problem),
        }
    }
    Err(last.unwrap_or_else(|| {
        Status::unavailable(
            "quorate: too many leases ended while the snapshot was made; retry when fewer leases end",
        )
    }))
}

/// Creates a snapshot file. `None`: a lease that a key of the revision names has ended meanwhile, so its time to
/// live is unknown, or a new lease has the ID that a deadline got.
async fn attempt(api: &EtcdApi, call: &Call, takes_notices: bool) -> Result<Option<SnapshotFile>, Status> {
    let data_dir = api.gateway().data_dir();
    let (scratch, file) = (Scratch::create(data_dir)?, Scratch::create(data_dir)?);
    let before = leases(api, call).await?;
    let (mut walk, records) = Walk::newest(api, call).await?;
    let mut redis = RedisKeys::beside(before.keys().copied().collect());
    let revision = walk.revision();
    let mut builder = Builder::new(scratch);
    while let Some(page) = walk.page().await? {
        let keys = page.iter().map(|item| item.key.to_vec()).collect();
        let found = records.read(keys).await.map_err(|problem| call.status(&problem))?;
        let mut rest = page.into_iter().zip(found).peekable();
        // Each round has at most one long string in memory.
        while let Some((mut item, mut record)) = rest.next() {
            if let Some(length) = long_string_bytes(&item, record) {
                let read =
                    records.read_string(&item.key, length).await.map_err(|problem| call.status(&problem))?;
                (item.row.value, record) = read.unwrap_or((item.row.value, record));
            }
            let short = std::iter::from_fn(|| {
                rest.next_if(|(item, record)| long_string_bytes(item, *record).is_none())
            });
            let round = Vec::from_iter([(item, record)].into_iter().chain(short));
            if !takes_notices
                && let Some((item, _)) = round.iter().find(|(_, record)| *record == KeyRecord::Paged)
            {
                return Err(lacks_value(&item.key));
            }
            let added = blocking(move || {
                round.into_iter().try_for_each(|(item, record)| builder.add(redis.convert(item, record)))?;
                Ok((builder, redis))
            });
            (builder, redis) = added.await?;
        }
    }
    drop(records);
    // A lease that a key names is either in the earlier listing or in this one.
    let mut all = leases(api, call).await?;
    let left_out = redis.left_out;
    if left_out > 0 {
        tracing::warn!(keys = left_out, "a snapshot for etcd has notices for the values of Redis-only keys");
    }
    let Some(deadlines) = redis.into_leases() else { return Ok(None) };
    all.extend(deadlines);
    for id in builder.leases() {
        if !all.contains_key(id) {
            let Some(lease) = before.get(id) else { return Ok(None) };
            all.insert(*id, *lease);
        }
    }
    let all: Vec<Lease> = all.into_values().collect();
    let written = file.clone();
    let length = blocking(move || builder.finish(&*written, revision, &all)).await?;
    Ok(Some(SnapshotFile { file, length, revision, left_out }))
}

/// The code is not `UNAVAILABLE`, which etcdctl would retry without showing the message.
fn lacks_value(key: &[u8]) -> Status {
    Status::failed_precondition(format!(
        "quorate: no snapshot was made, because etcd cannot hold the Redis value of the key \"{}\". \
         Use `quorate backup`, or `quorate export --etcd-snapshot` for a snapshot without such values",
        key.escape_ascii()
    ))
}

/// All current leases.
async fn leases(api: &EtcdApi, call: &Call) -> Result<BTreeMap<LeaseId, Lease>, Status> {
    let mut call = call.clone();
    call.options.read = Some(Read::Strong);
    let mut found = BTreeMap::new();
    loop {
        let after = found.last_key_value().map(|(id, _)| *id);
        let (node, scope) = api.target(&call)?;
        let (page, _) =
            node.leases(scope, etcd::lease::list(after)).await.map_err(|problem| call.status(&problem))?;
        found.extend(page.leases.into_iter().map(|(id, record)| (id, of_record(id, record))));
        if page.next.is_none() {
            return Ok(found);
        }
    }
}

/// etcd counts whole seconds. A lease of less than a second must not end immediately.
fn of_record(id: LeaseId, record: LeaseRecord) -> Lease {
    Lease { id, ttl_s: record.ttl_ms.div_ceil(1_000) }
}

async fn stream(api: &EtcdApi, made: SnapshotFile, to: &Sender) -> Result<(), Status> {
    let mut sum = digest::Context::new(&digest::SHA256);
    let (file, length) = (made.file, made.length);
    let mut header =
        Some(pb::ResponseHeader { revision: revision::shown(made.revision), ..api.plain_header() });
    // A header on the checksum tells `quorate export` to look for the values that are left out.
    let last_header = header.filter(|_| made.left_out > 0);
    let mut sent = 0;
    while sent < length {
        let file = file.clone();
        let bytes = (length - sent).min(CHUNK_BYTES as u64) as usize;
        let read = blocking(move || {
            let mut chunk = vec![0; bytes];
            file.read_at(sent, &mut chunk)?;
            Ok(chunk)
        });
        let chunk = read.await?;
        sum.update(&chunk);
        sent += chunk.len() as u64;
        let message = pb::SnapshotResponse {
            header: header.take(),
            remaining_bytes: length - sent,
            blob: chunk.into(),
            version: VERSION.to_owned(),
        };
        if to.send_timeout(Ok(message), CLIENT_TIMEOUT).await.is_err() {
            return Ok(());
        }
    }
    let blob = sum.finish().as_ref().to_vec().into();
    let last =
        pb::SnapshotResponse { header: last_header, remaining_bytes: 0, blob, version: VERSION.to_owned() };
    let _ = to.send_timeout(Ok(last), CLIENT_TIMEOUT).await;
    Ok(())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
) -> Result<T, Status> {
    let done = spawn_blocking(work).await;
    let done = done
        .map_err(|_| Status::internal("quorate: making a snapshot ended with a panic; please report this"))?;
    done.map_err(|error| match error {
        DiskError::NoSpace => refused(error::NO_SPACE),
        error => Status::internal(format!("quorate: a snapshot could not be made: {error}")),
    })
}

fn failed(error: &io::Error) -> Status {
    Status::internal(format!("quorate: the data directory cannot be used: {error}"))
}

/// A file without a name.
#[derive(Debug)]
struct Scratch(fs::File);

impl Scratch {
    fn create(directory: &Path) -> Result<Arc<Scratch>, Status> {
        tempfile::tempfile_in(directory).map(|file| Arc::new(Scratch(file))).map_err(|error| failed(&error))
    }
}

fn disk_error(error: io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::NoSpace,
        _ => DiskError::Io(error.to_string()),
    }
}

impl File for Scratch {
    fn len(&self) -> Result<u64, DiskError> {
        self.0.metadata().map(|metadata| metadata.len()).map_err(disk_error)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.0.read_exact_at(buffer, offset).map_err(disk_error)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.0.write_all_at(bytes, offset).map_err(disk_error)
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.0.set_len(len).map_err(disk_error)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.0.sync_data().map_err(disk_error)
    }
}
