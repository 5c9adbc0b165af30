//! Reads tokens or a password from a file.

use std::{fmt::Display, path::PathBuf, sync::Arc};

use host::reloadable::FromFiles;
use ring::digest::{Digest, SHA256, digest};
use tokio::sync::watch;

/// Reads the secrets of a file, or returns what is wrong with it.
type Read = dyn Fn() -> Result<Vec<Vec<u8>>, String> + Send + Sync;

/// Digests of the secrets, so that a comparison takes the same time for all wrong ones. Clones share them.
#[derive(Clone)]
pub struct Secrets {
    file: PathBuf,
    read: Arc<Read>,
    digests: watch::Sender<Vec<Digest>>,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secrets").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Secrets {
    /// Reads the secrets with `read`, now and whenever `file` changes.
    pub fn of<E: Display>(
        file: PathBuf,
        read: impl Fn() -> Result<Vec<Vec<u8>>, E> + Send + Sync + 'static,
    ) -> Result<Secrets, E> {
        let digests = watch::Sender::new(digests(&read()?));
        Ok(Secrets { file, read: Arc::new(move || read().map_err(|error| error.to_string())), digests })
    }

    /// The file's entry of this secret.
    pub(crate) fn find(&self, secret: &[u8]) -> Option<FileSecret> {
        Some(FileSecret { digest: digest(&SHA256, secret), of: self.digests.clone() })
            .filter(FileSecret::is_valid)
    }
}

/// A secret that a client has shown. Its login lasts as long as the file has it.
pub(crate) struct FileSecret {
    digest: Digest,
    of: watch::Sender<Vec<Digest>>,
}

impl FileSecret {
    pub(crate) fn is_valid(&self) -> bool {
        self.is_among(&self.of.borrow())
    }

    /// Completes once the file lacks the secret.
    pub(crate) async fn withdrawn(&self) {
        // This value has a sender, so the wait never fails.
        let _ = self.of.subscribe().wait_for(|digests| !self.is_among(digests)).await;
    }

    fn is_among(&self, digests: &[Digest]) -> bool {
        digests.iter().any(|known| known.as_ref() == self.digest.as_ref())
    }
}

impl PartialEq for FileSecret {
    fn eq(&self, other: &FileSecret) -> bool {
        self.is_among(&[other.digest])
    }
}

impl Eq for FileSecret {}

impl std::fmt::Debug for FileSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileSecret").finish_non_exhaustive()
    }
}

impl FromFiles for Secrets {
    fn certificates(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        vec![self.file.clone()]
    }

    /// A file that cannot be used admits nobody, since it may have been emptied or deleted to revoke its secrets.
    fn reload(&self) -> Result<(), String> {
        let secrets = (self.read)();
        self.digests.send_replace(digests(secrets.as_deref().unwrap_or_default()));
        secrets.map(drop)
    }
}

fn digests(secrets: &[Vec<u8>]) -> Vec<Digest> {
    secrets.iter().map(|secret| digest(&SHA256, secret)).collect()
}
