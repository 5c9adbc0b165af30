//! Reads tokens or a password from a file.

use std::{fmt::Display, path::PathBuf, sync::Arc};

use host::reloadable::{Current, FromFiles};
use ring::digest::{Digest, SHA256, digest};

/// Reads the secrets of a file, or returns what is wrong with it.
type Read = dyn Fn() -> Result<Vec<Vec<u8>>, String> + Send + Sync;

/// Digests of the secrets, so that a comparison takes the same time for all wrong ones. Clones share them.
#[derive(Clone)]
pub struct Secrets {
    file: PathBuf,
    read: Arc<Read>,
    digests: Current<Vec<Digest>>,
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
        let digests = Current::new(digests(&read()?));
        Ok(Secrets { file, read: Arc::new(move || read().map_err(|error| error.to_string())), digests })
    }

    /// Whether this secret is valid.
    pub fn contain(&self, secret: &[u8]) -> bool {
        let given = digest(&SHA256, secret);
        self.digests.get().iter().any(|known| known.as_ref() == given.as_ref())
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
        self.digests.set(digests(secrets.as_deref().unwrap_or_default()));
        secrets.map(drop)
    }
}

fn digests(secrets: &[Vec<u8>]) -> Vec<Digest> {
    secrets.iter().map(|secret| digest(&SHA256, secret)).collect()
}
