//! `quorate export`: writes keys and values into a directory tree.
//!
//! Guarantee: nothing is written outside the directory, and keys that cannot be exported are listed. Exit code 0
//! means that everything below the prefix was exported. Keys that are not valid paths get names that an import
//! reads back. The export of a Raft keyspace shows one moment, or fails: each cursor carries the first page's position.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
    time::Instant,
};

use cli_support::{
    args::bytes_of,
    client::{BulkKeyspace, CallError},
    failure::Failure,
    output::{readable, say, tell},
    progress::Progress,
};
use quorate::Page;
use serde_json::json;
use tokio::task;
use types::contract::Values;

use super::{
    assemble::Assembler,
    import::{refusal, refused_json},
    omitted::OmittedStreams,
    place::Place,
};
use crate::args::Export;

/// The reason why a key with pages is not exported.
pub(super) const PAGED: &str = "it is a Redis-only key, which only `quorate backup` saves";
/// The reason why a key that expires is not exported.
const EXPIRES: &str =
    "it has an expiry or a lease, which no file keeps: use `quorate backup`, or add --drop-expiries";

/// The permissions of a directory's group and of all other users.
const OTHERS_BITS: u32 = 0o077;

/// Runs `quorate export`.
///
/// # Errors
/// If the directory cannot be written or is not empty or not private, the cluster does not answer, or some keys could not be
/// exported.
pub async fn run(args: &Export, json: bool) -> Result<(), Failure> {
    let started = Instant::now();
    let dir =
        args.dir.as_deref().ok_or_else(|| Failure::usage("name a directory, or --etcd-snapshot FILE"))?;
    let is_occupied = check_empty(dir, args.force)?;
    let client = args.connection.client()?;
    let keyspace = BulkKeyspace::new(client.keyspace(&args.connection.keyspace));
    let prefix = bytes_of(&args.prefix);
    let omitted = OmittedStreams::of(&client, [&*args.connection.keyspace]).await?;
    check_plain(&keyspace, &args.connection.keyspace).await?;
    if !args.shared {
        make_private(dir, is_occupied)?;
    }
    let place = Place::open(dir).map_err(|error| unwritable(dir, &error))?;
    let mut assembler = Assembler::new(place);
    let progress = Progress::new("export", None, json);
    let (mut cursor, mut keys) = (None::<String>, 0);
    loop {
        let page = keyspace.page(&prefix, cursor.as_deref(), true).await.map_err(unreadable)?;
        cursor = page.next.clone();
        keys += page.items.len();
        let bytes =
            page.items.iter().filter_map(|item| item.value.as_ref()).map(|value| value.len() as u64).sum();
        let (before, prefix_bytes) = (assembler.paths(), prefix.len());
        let mut page = page;
        page.items.iter_mut().for_each(|item| item.expires &= !args.drop_expiries);
        assembler = task::spawn_blocking(move || write_page(assembler, &page, prefix_bytes))
            .await
            .expect("writing does not panic")
            .map_err(|error| unwritable(dir, &error))?;
        (before..assembler.paths()).for_each(|_| progress.add_path());
        progress.add_bytes(bytes);
        if cursor.is_none() {
            break;
        }
    }
    let written = assembler.finish().map_err(|error| unwritable(dir, &error))?;
    progress.finish();
    let seconds = started.elapsed().as_secs_f64();
    if keys == 0 && !json {
        let (name, begin) = (&args.connection.keyspace, readable(&prefix));
        match begin.is_empty() {
            true => tell!("the keyspace {name} has no keys"),
            false => tell!("no key of the keyspace {name} begins with {begin}"),
        }
    }
    if json {
        let summary = json!({
            "event": "exported",
            "keys": keys,
            "files": written.files,
            "links": written.links,
            "empty_directories": written.empty_directories,
            "bytes": written.bytes,
            "seconds": seconds,
            "streams_omitted": omitted,
            "refused": written.refused.iter().map(refused_json).collect::<Vec<_>>(),
        });
        say!("{summary}");
    } else {
        omitted.note();
        let (files, links, dirs) = (written.files, written.links, written.empty_directories);
        let size = indicatif::HumanBytes(written.bytes);
        say!("exported {files} files ({size}), {links} links, {dirs} empty directories in {seconds:.1} s");
    }
    refusal("exported", &written.refused, json)
}

/// Refuses a keyspace with typed values. Their files would hold an internal encoding, which no import restores.
async fn check_plain(keyspace: &BulkKeyspace, name: &str) -> Result<(), Failure> {
    let values = keyspace.contract().await?.values.as_deref();
    if values.is_none_or(|values| values == Values::Register.name()) {
        return Ok(());
    }
    Err(Failure::error(format!(
        "keyspace {name} has typed values, which no file keeps; nothing was exported"
    ))
    .next(format!("save the values with `quorate backup FILE --keyspace {name}`")))
}

fn write_page(mut assembler: Assembler, page: &Page, prefix_bytes: usize) -> io::Result<Assembler> {
    for item in &page.items {
        let key = item.key.get(prefix_bytes..).unwrap_or_default();
        match item.expires {
            true => assembler.take(key, Err(EXPIRES))?,
            false => assembler.accept(key, item.value.as_deref().unwrap_or_default())?,
        }
    }
    Ok(assembler)
}

fn unreadable(error: CallError) -> Failure {
    let is_compacted = error.code() == Some("COMPACTED");
    let mut failure = Failure::from(error);
    if is_compacted {
        failure.message = format!("the export is incomplete: {}", failure.message);
        return failure
            .next("export again into an empty directory, or use `quorate backup`, which needs no history");
    }
    failure
}

/// Returns whether the directory has entries.
fn check_empty(dir: &Path, force: bool) -> Result<bool, Failure> {
    let occupied = match fs::read_dir(dir) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        Err(error) => return Err(unwritable(dir, &error)),
    };
    if occupied && !force {
        return Err(Failure::error(format!("{} is not empty", dir.display()))
            .next("name a new directory, or add --force to replace files of the same names"));
    }
    Ok(occupied)
}

/// Keeps other users out of an existing directory, since the files get their stored modes, and their names are keys.
/// Others may rely on the mode of a directory that has entries, so such a directory is refused instead.
fn make_private(dir: &Path, is_occupied: bool) -> Result<(), Failure> {
    let Ok(mode) = fs::metadata(dir).map(|found| found.permissions().mode()) else { return Ok(()) };
    let close = || fs::set_permissions(dir, Permissions::from_mode(mode & !OTHERS_BITS));
    if mode & OTHERS_BITS == 0 || (!is_occupied && close().is_ok()) {
        return Ok(());
    }
    Err(Failure::error(format!(
        "other users could read the files in {}; nothing was exported",
        dir.display()
    ))
    .next("name a new directory, give this one the mode 700, or add --shared"))
}

fn unwritable(dir: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("cannot write {}: {error}", dir.display()))
        .next("free disk space or name another directory, then run the export again with --force")
}
