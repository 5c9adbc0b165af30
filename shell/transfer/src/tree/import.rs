//! `quorate import`: stores a directory tree as keys and values.
//!
//! Guarantee: exit code 0 means that the cluster acknowledged every regular file, link and empty directory of the
//! tree. Each write is one call with one idempotency key, so it survives leader failures and applies once. Where a
//! keyspace has no such keys, an unknown outcome ends the import. A file that changes while it is read is stored as it
//! was read.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::{ffi::OsStrExt, fs::OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use cli_support::{
    args::bytes_of,
    client::{BulkKeyspace, CallError, for_lasting_calls},
    failure::Failure,
    output::{readable, say, tell},
    progress::Progress,
};
use quorate::{Client, policy::Repeat};
use rustix::fs::OFlags;
use serde_json::json;
use tokio::task::{self, JoinSet};
use types::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use xxhash_rust::xxh3::Xxh3;

use super::{
    assemble::SplitNote,
    keys::{self, PARTS_MAX, Piece},
    stale::{self, MODE_DEFAULT, Verdict},
    walk::{Kind, RefusedPath, Tree, walk},
};
use crate::args::Import;

/// Size of the parts of a file that exceeds [`VALUE_BYTES_MAX`]. A smaller file may be an exported value, and stays whole.
const PART_BYTES: usize = 1024 * 1024;
/// Number of refused paths that are printed one by one.
pub(super) const REFUSED_SHOWN_MAX: usize = 20;

/// State shared by the workers of an import.
struct Job {
    client: Client,
    /// The keyspace for writes, which get idempotency keys.
    keyspace: BulkKeyspace,
    root: PathBuf,
    prefix: Vec<u8>,
    paths: Vec<(Vec<u8>, Kind)>,
    /// Location below the root, for each path that is stored under a substitute name.
    locations: BTreeMap<Vec<u8>, Vec<u8>>,
    next: AtomicUsize,
    /// Keys left by older, split files. They are removed unless the import writes them anew.
    older_parts: BTreeMap<Vec<u8>, Vec<Piece>>,
    /// Stored keys that contradict the tree, by path. They are removed once their replacement is written.
    stale: BTreeMap<Vec<u8>, Vec<Piece>>,
    removed: AtomicU64,
    progress: Progress,
    files: AtomicU64,
    links: AtomicU64,
    empty_directories: AtomicU64,
    refused: Mutex<Vec<RefusedPath>>,
}

/// Reason why a path was not imported.
enum PathError {
    /// Only this path is affected.
    Refused(String),
    /// The import cannot continue.
    Fatal(Box<CallError>),
}

impl From<io::Error> for PathError {
    fn from(error: io::Error) -> PathError {
        PathError::Refused(error.to_string())
    }
}

impl From<CallError> for PathError {
    fn from(error: CallError) -> PathError {
        match error.code() {
            Some("INVALID_ARGUMENT") => PathError::Refused(error.to_string()),
            _ => PathError::Fatal(Box::new(error)),
        }
    }
}

/// Runs `quorate import`.
///
/// # Errors
/// If the tree cannot be read, the cluster makes no progress for the retry time, or paths were refused.
pub async fn run(args: Import, json: bool) -> Result<(), Failure> {
    let started = Instant::now();
    let root = args.dir.clone();
    let walked = task::spawn_blocking(move || walk(&root)).await.expect("the walk does not panic");
    let Tree { entries, locations, refused } = walked.map_err(|error| {
        Failure::error(format!("cannot read {}: {error}", args.dir.display()))
            .next("name a directory you can read")
    })?;
    let progress = Progress::new(
        "import",
        Some(entries.values().filter(|kind| **kind != Kind::Dir).count() as u64),
        json,
    );
    let client = for_lasting_calls(&args.connection.client()?, Duration::from_secs(args.retry_for_s));
    let listed = BulkKeyspace::new(client.explicit().keyspace(&args.connection.keyspace));
    let mut keyspace = client.keyspace(&args.connection.keyspace);
    if let Some(fence) = &args.fence {
        keyspace = keyspace.fenced(fence).map_err(|error| Failure::usage(error.detail()))?;
    }
    let mut job = Job {
        keyspace: BulkKeyspace::new(keyspace),
        client,
        root: args.dir.clone(),
        prefix: bytes_of(&args.prefix),
        paths: Vec::new(),
        locations,
        next: AtomicUsize::new(0),
        older_parts: BTreeMap::new(),
        stale: BTreeMap::new(),
        removed: AtomicU64::new(0),
        progress,
        files: AtomicU64::new(0),
        links: AtomicU64::new(0),
        empty_directories: AtomicU64::new(0),
        refused: Mutex::new(refused),
    };
    job.find_stale(&listed, &entries).await.inspect_err(|_| job.progress.finish())?;
    job.paths = entries.into_iter().filter(|(_, kind)| *kind != Kind::Dir).collect();
    let job = Arc::new(job);
    let mut workers = JoinSet::new();
    for _ in 0..args.concurrency {
        workers.spawn(Arc::clone(&job).work());
    }
    while let Some(result) = workers.join_next().await {
        result.expect("a worker does not panic").map_err(|error| job.stalled(*error))?;
    }
    job.progress.finish();
    job.summary(started.elapsed(), json)
}

impl Job {
    async fn work(self: Arc<Self>) -> Result<(), Box<CallError>> {
        loop {
            let at = self.next.fetch_add(1, Ordering::Relaxed);
            let Some((path, kind)) = self.paths.get(at) else { return Ok(()) };
            match self.import(path, *kind).await {
                Ok(()) => {
                    self.remove_stale(path).await?;
                    self.count(*kind);
                }
                Err(PathError::Refused(reason)) => self.refuse(path, reason),
                Err(PathError::Fatal(error)) => return Err(error),
            }
        }
    }

    fn count(&self, kind: Kind) {
        let counter = match kind {
            Kind::File { .. } => &self.files,
            Kind::Link => &self.links,
            Kind::EmptyDir => &self.empty_directories,
            Kind::Dir => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.progress.add_path();
    }

    async fn import(&self, path: &[u8], kind: Kind) -> Result<(), PathError> {
        self.check_key_limit(path, kind)?;
        let location = self.locations.get(path).map_or(path, Vec::as_slice);
        let file = self.root.join(Path::new(std::ffi::OsStr::from_bytes(location)));
        match kind {
            Kind::File { mode, .. } => self.import_file(path, &file, mode).await,
            Kind::Link => {
                let target = std::fs::read_link(&file)?;
                let target = Bytes::copy_from_slice(target.as_os_str().as_bytes());
                self.put(path, Piece::Link, target).await
            }
            Kind::EmptyDir => self.put(path, Piece::Dir, Bytes::new()).await,
            Kind::Dir => Ok(()),
        }
    }

    async fn import_file(&self, path: &[u8], file: &Path, mode: u32) -> Result<(), PathError> {
        let file = open_regular(file)?;
        let chunk_bytes =
            if file.metadata()?.len() <= VALUE_BYTES_MAX as u64 { VALUE_BYTES_MAX } else { PART_BYTES };
        let mut file = Some(file);
        let (mut part, mut bytes, mut hash, mut first) = (0, 0, Xxh3::new(), Bytes::new());
        if mode != MODE_DEFAULT {
            self.put(path, Piece::Mode, Bytes::from(format!("{mode:o}"))).await?;
        }
        while let Some(open) = file.take() {
            let (chunk, rest) = task::spawn_blocking(move || read_chunk(open, chunk_bytes))
                .await
                .expect("reading does not panic")?;
            file = rest;
            if chunk.is_empty() && part > 0 {
                break;
            }
            if part > PARTS_MAX {
                return Err(PathError::Refused(format!("it has more than {PARTS_MAX} parts")));
            }
            bytes += chunk.len() as u64;
            hash.update(&chunk);
            match part {
                0 => first = chunk,
                _ => self.put(path, Piece::Part(part), chunk).await?,
            }
            part += 1;
        }
        let split = part > 1;
        if split {
            let note = serde_json::to_vec(&SplitNote::new(bytes, &hash)).expect("a note serializes");
            self.put(path, Piece::Split, note.into()).await?;
        }
        // Without the other keys, the first part would look like a complete file.
        self.put(path, Piece::File, first).await?;
        for piece in self.older_parts.get(path).into_iter().flatten() {
            let written = match piece {
                Piece::Part(number) => *number < part,
                _ => split,
            };
            if !written {
                let key = keys::key(&self.prefix, path, *piece);
                self.remove(&key).await?;
            }
        }
        Ok(())
    }

    async fn put(&self, path: &[u8], piece: Piece, value: Bytes) -> Result<(), PathError> {
        let key = keys::key(&self.prefix, path, piece);
        let bytes = value.len() as u64;
        self.waiting(self.keyspace.put(&key, &value, Repeat::Once)).await?;
        self.progress.add_bytes(bytes);
        Ok(())
    }

    async fn remove(&self, key: &[u8]) -> Result<(), CallError> {
        self.waiting(self.keyspace.remove(key, Repeat::Once)).await
    }

    async fn waiting<T>(&self, call: impl Future<Output = T>) -> T {
        self.progress.noting_stall("waiting for the cluster; see `quorate status`", call).await
    }

    fn check_key_limit(&self, path: &[u8], kind: Kind) -> Result<(), PathError> {
        let longest = match kind {
            Kind::File { bytes, .. } if bytes > VALUE_BYTES_MAX as u64 => Piece::Part(1),
            Kind::File { mode, .. } if mode != MODE_DEFAULT => Piece::Mode,
            Kind::File { .. } | Kind::Dir => Piece::File,
            Kind::Link => Piece::Link,
            Kind::EmptyDir => Piece::Dir,
        };
        let bytes = keys::key(&self.prefix, path, longest).len();
        if bytes <= KEY_BYTES_MAX {
            return Ok(());
        }
        Err(PathError::Refused(format!("its key would have {bytes} bytes; the limit is {KEY_BYTES_MAX}")))
    }

    /// Removes the stale keys of one path.
    async fn remove_stale(&self, path: &[u8]) -> Result<(), CallError> {
        for piece in self.stale.get(path).into_iter().flatten() {
            let key = keys::key(&self.prefix, path, *piece);
            self.remove(&key).await?;
            self.removed.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Notes the stored keys that the import replaces, and refuses a tree that conflicts with other keys.
    async fn find_stale(
        &mut self,
        keyspace: &BulkKeyspace,
        tree: &BTreeMap<Vec<u8>, Kind>,
    ) -> Result<(), Failure> {
        let mut cursor = None::<String>;
        loop {
            let page = self.waiting(keyspace.page(&self.prefix, cursor.as_deref(), false)).await;
            let page = page.map_err(|error| self.stalled(error))?;
            for item in page.items {
                let Some(rest) = item.key.strip_prefix(&self.prefix[..]) else { continue };
                let noted = match stale::check(tree, rest) {
                    Verdict::Keep => continue,
                    Verdict::Conflict => return Err(conflict(&item.key)),
                    Verdict::Remove => &mut self.stale,
                    Verdict::RemoveUnlessWritten => &mut self.older_parts,
                };
                let (path, piece) = keys::split(rest);
                noted.entry(path.to_vec()).or_default().push(piece);
            }
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    fn refuse(&self, path: &[u8], reason: String) {
        self.refused.lock().expect("not poisoned").push(RefusedPath { path: path.to_vec(), reason });
    }

    fn stalled(&self, error: CallError) -> Failure {
        self.progress.finish();
        let temporary = error.is_temporary();
        let done = self.progress.paths.load(Ordering::Relaxed);
        let mut failure = Failure::from(error);
        failure.message = format!("import stopped after {done} paths: {}", failure.message);
        if !temporary && failure.next_step.is_some() {
            return failure;
        }
        failure.next("see `quorate status`; then run the same import again: it replaces existing files")
    }

    fn summary(&self, elapsed: Duration, json: bool) -> Result<(), Failure> {
        let removed = self.removed.load(Ordering::Relaxed);
        let refused = std::mem::take(&mut *self.refused.lock().expect("not poisoned"));
        let files = self.files.load(Ordering::Relaxed);
        let links = self.links.load(Ordering::Relaxed);
        let dirs = self.empty_directories.load(Ordering::Relaxed);
        let bytes = self.progress.bytes.load(Ordering::Relaxed);
        let retries = self.client.counters().retries;
        let seconds = elapsed.as_secs_f64();
        if json {
            let summary = json!({
                "event": "imported",
                "files": files,
                "links": links,
                "empty_directories": dirs,
                "bytes": bytes,
                "seconds": seconds,
                "retries": retries,
                "stale_keys_removed": removed,
                "refused": refused.iter().map(refused_json).collect::<Vec<_>>(),
            });
            say!("{summary}");
        } else {
            let size = indicatif::HumanBytes(bytes);
            say!(
                "imported {files} files ({size}), {links} links, {dirs} empty directories in {seconds:.1} s, {retries} retries"
            );
            if removed > 0 {
                say!("removed {removed} older keys that conflict with the imported paths");
            }
        }
        refusal("imported", &refused, json)
    }
}

fn conflict(key: &[u8]) -> Failure {
    let key = readable(key);
    Failure::error(format!(
        "the key {key} lies below a file of the tree, or in the place of a directory; nothing was imported"
    ))
    .next("import below another --prefix, or remove such keys with `quorate delete`")
}

/// Formats a refused path as JSON.
pub(super) fn refused_json(refused: &RefusedPath) -> serde_json::Value {
    json!({ "path": readable(&refused.path), "reason": refused.reason })
}

/// Prints the refused paths. Returns a failure if there are any.
pub(super) fn refusal(done: &str, refused: &[RefusedPath], json: bool) -> Result<(), Failure> {
    if refused.is_empty() {
        return Ok(());
    }
    if !json {
        for RefusedPath { path, reason } in refused.iter().take(REFUSED_SHOWN_MAX) {
            tell!("  not {done}: {}: {reason}", readable(path));
        }
        if refused.len() > REFUSED_SHOWN_MAX {
            tell!("  and {} more; --json lists them all", refused.len() - REFUSED_SHOWN_MAX);
        }
    }
    let paths = if refused.len() == 1 { "path was" } else { "paths were" };
    Err(Failure::error(format!("{} {paths} not {done}; everything else was", refused.len())))
}

/// Opens a file that was regular when the tree was walked. If a pipe has taken its place since, the function fails
/// instead of reading forever.
fn open_regular(path: &Path) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags.bits() as i32).open(path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("it is no longer a regular file"))
    }
}

/// Reads the next part of a file. Also returns the file if it may have more parts.
fn read_chunk(mut file: File, bytes_max: usize) -> io::Result<(Bytes, Option<File>)> {
    let mut chunk = Vec::new();
    (&mut file).take(bytes_max as u64).read_to_end(&mut chunk)?;
    let more = chunk.len() == bytes_max;
    Ok((chunk.into(), more.then_some(file)))
}
