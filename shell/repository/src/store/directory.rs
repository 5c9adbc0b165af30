//! A repository in a directory. Only its owner can read the files and folders that are created.
//!
//! The file system of `object_store` is not used: it creates files that others can read, does not sync deletions, and
//! hides the temporary files of killed processes from a prune.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use async_trait::async_trait;
use bytes::Bytes;

use super::{Folder, Object, Store, too_large};
use crate::{Error, ErrorKind, error::blocking};

pub(super) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub fn open(root: &Path, create: bool) -> Result<Directory, Error> {
        let root = std::path::absolute(root).map_err(|error| failed("open", root, &error))?;
        let directory = Directory { root };
        if create {
            for path in Folder::ALL.map(|folder| directory.folder(folder)) {
                create_folder(&path).map_err(|error| failed("create", &path, &error))?;
            }
        }
        match fs::metadata(directory.folder(Folder::Backups)) {
            Ok(_) => Ok(directory),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                let message = format!("{} is not a repository of backups", directory.root.display());
                let next_step = "check the path; `quorate backup --to` creates a repository";
                Err(Error::new(ErrorKind::NotFound, message, next_step))
            }
            Err(error) => Err(failed("open", &directory.root, &error)),
        }
    }

    fn folder(&self, folder: Folder) -> PathBuf {
        self.root.join(folder.name())
    }
}

#[async_trait]
impl Store for Directory {
    async fn put(&self, folder: Folder, name: &str, bytes: Bytes) -> Result<(), Error> {
        let path = self.folder(folder).join(name);
        // A prune finds a leftover there, by the ID with which the name begins.
        let temporary = self.folder(Folder::Pieces).join(format!("{name}.tmp"));
        blocking(move || write(&path, &temporary, &bytes).map_err(|error| failed("write", &path, &error)))
            .await
    }

    async fn get(&self, folder: Folder, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Error> {
        let (path, name) = (self.folder(folder).join(name), name.to_owned());
        blocking(move || {
            let unreadable = |error: io::Error| failed("read", &path, &error);
            let Some(file) = if_present(File::open(&path)).map_err(unreadable)? else { return Ok(None) };
            let size = file.metadata().map_err(unreadable)?.len();
            if size > bytes_max {
                return Err(too_large(folder, &name, size, bytes_max));
            }
            let mut bytes = Vec::with_capacity(size as usize);
            file.take(size).read_to_end(&mut bytes).map_err(|error| {
                // The file was opened, so the fault is in its blocks.
                Error::damaged(unreadable(error).message)
            })?;
            Ok(Some(Bytes::from(bytes)))
        })
        .await
    }

    async fn list(&self, folder: Folder) -> Result<Vec<Object>, Error> {
        let path = self.folder(folder);
        blocking(move || list(&path).map_err(|error| failed("list", &path, &error))).await
    }

    async fn delete(&self, folder: Folder, name: &str) -> Result<(), Error> {
        let path = self.folder(folder).join(name);
        blocking(move || {
            let deleted = if_present(fs::remove_file(&path)).and_then(|deleted| match deleted {
                Some(()) if folder != Folder::Pieces => sync_parent(&path),
                _ => Ok(()),
            });
            deleted.map_err(|error| failed("delete", &path, &error))
        })
        .await
    }
}

fn write(path: &Path, temporary: &Path, bytes: &[u8]) -> io::Result<()> {
    let create = |path: &Path| {
        // A copy of a repository may lack its empty folders.
        path.parent().map_or(Ok(()), create_folder)?;
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    if bytes.is_empty() {
        create(path)?;
    } else if let Err(error) = create(temporary).and_then(|()| fs::rename(temporary, path)) {
        let _ = fs::remove_file(temporary);
        return Err(error);
    }
    sync_parent(path)
}

fn list(path: &Path) -> io::Result<Vec<Object>> {
    let mut objects = Vec::new();
    for entry in if_present(fs::read_dir(path))?.into_iter().flatten() {
        let entry = entry?;
        let metadata = if_present(fs::metadata(entry.path()))?.filter(fs::Metadata::is_file);
        if let (Ok(name), Some(metadata)) = (entry.file_name().into_string(), metadata) {
            let written_ms = metadata.mtime().saturating_mul(1_000);
            objects.push(Object { name, bytes: metadata.len(), written_ms });
        }
    }
    Ok(objects)
}

/// Creates a folder and its missing ancestors durably.
fn create_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_folder)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> Error {
    let message = format!("cannot {verb} {}: {error}", path.display());
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::new(
            ErrorKind::Full,
            format!("the repository's disk is full: {message}"),
            "free disk space, for example with `quorate repository prune`",
        ),
        _ => Error::new(ErrorKind::Unavailable, message, "check the directory, its permissions and its disk"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_named() {
        let error = failed("write", Path::new("/r/pieces/p"), &rustix::io::Errno::NOSPC.into());
        assert_eq!(error.kind, ErrorKind::Full);
        assert!(error.message.starts_with("the repository's disk is full: cannot write /r/pieces/p"));
    }
}
