//! One value that is read from files, and the comparison of these files with those in use.

use std::{collections::BTreeMap, fs, path::PathBuf};

use host::{reloadable::FromFiles, tls::pem};
use xxhash_rust::xxh3::xxh3_128;

pub(super) struct WatchedSource {
    pub source: Box<dyn FromFiles>,
    pub files: Vec<PathBuf>,
    /// A pipe can be read only once.
    is_renewable: bool,
    /// Digest of each file before the last successful reload. Times and lengths would miss some changes. It starts
    /// empty, since a file may have changed after the source first read it.
    digests: Vec<Option<u128>>,
    /// Earliest expiry in each certificate file that is in use, in seconds since 1970.
    pub expiries: BTreeMap<PathBuf, u64>,
    pub failure: Option<FailedReload>,
}

#[derive(PartialEq)]
pub(super) struct FailedReload {
    /// The files that differ from those in use.
    pub files: Vec<PathBuf>,
    pub reason: String,
}

impl WatchedSource {
    pub fn new(source: Box<dyn FromFiles>) -> WatchedSource {
        let mut files = [source.certificates(), source.secrets()].concat();
        files.dedup();
        let is_pipe = |path: &PathBuf| path.exists() && !path.is_file() && !path.is_dir();
        let (is_renewable, expiries) = (!files.iter().any(is_pipe), expiries(&*source));
        WatchedSource { source, files, is_renewable, digests: Vec::new(), expiries, failure: None }
    }

    /// Reloads the source unless its files are those in use.
    pub fn renew(&mut self) {
        if !self.is_renewable {
            return;
        }
        let digest = |path| fs::read(path).ok().map(|bytes| xxh3_128(&bytes));
        let digests: Vec<_> = self.files.iter().map(digest).collect();
        let changed = (0..digests.len()).filter(|at| self.digests.get(*at) != digests.get(*at));
        let files: Vec<PathBuf> = changed.map(|at| self.files[at].clone()).collect();
        let earlier = self.failure.take();
        if files.is_empty() {
            return;
        }
        match self.source.reload() {
            Ok(()) => {
                if earlier.is_some() || !self.digests.is_empty() {
                    tracing::info!(
                        ?files,
                        "changed certificates and secrets were read; new connections use them"
                    );
                }
                (self.digests, self.expiries) = (digests, expiries(&*self.source));
            }
            Err(reason) => {
                let failure = FailedReload { files, reason };
                if earlier.as_ref() != Some(&failure) {
                    tracing::error!("{}", failure.warning());
                }
                self.failure = Some(failure);
            }
        }
    }
}

impl FailedReload {
    pub fn warning(&self) -> String {
        let files: Vec<String> = self.files.iter().map(|path| path.display().to_string()).collect();
        format!(
            "{} cannot be reloaded, so until this is corrected, previous certificates stay in use, and previous secrets do not: {}",
            files.join(" and "),
            self.reason
        )
    }
}

fn expiries(source: &dyn FromFiles) -> BTreeMap<PathBuf, u64> {
    let files = source.certificates().into_iter().filter(|path| path.is_file());
    files.filter_map(|path| pem::expiry(&path).map(|expiry| (path, expiry))).collect()
}
