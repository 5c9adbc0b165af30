//! Certificates, keys, tokens and passwords: read from files, and read again when the files change.
//!
//! New connections use the new files. If the new files do not match each other, the previous ones stay in use and
//! the reason is logged, so that a certificate and its key may be replaced one after the other.

mod metrics;
mod secrets;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt, fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::BoxFuture;
use host::{reloadable::FromFiles, tls::pem};
use tokio::time::sleep;

use crate::tasks::spawn_blocking;

pub(crate) use metrics::ExpiryCollector;
pub use secrets::Secrets;

/// Interval for checking the files.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Remaining validity of a certificate below which the server warns.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * SECONDS_PER_DAY);
const SECONDS_PER_DAY: u64 = 24 * 60 * 60;
/// Permission bit that lets every user of the machine read a file.
const READ_BY_OTHERS: u32 = 0o004;

/// The source of an optional setting.
pub fn source<T: FromFiles + Clone + 'static>(read: &Option<T>) -> Option<Box<dyn FromFiles>> {
    read.clone().map(|read| Box::new(read) as _)
}

/// All values that the server read from such files.
pub struct Credentials {
    sources: Vec<Box<dyn FromFiles>>,
    known: Mutex<LastCheck>,
}

/// Results of the last check.
struct LastCheck {
    /// State of each source's files when they were last read.
    stamps: Vec<Vec<Stamp>>,
    /// Earliest expiry in each certificate file when it was last taken into use, in seconds since 1970.
    expiries: BTreeMap<PathBuf, u64>,
    warnings: Vec<String>,
}

/// Detects that a file was replaced or written: modification time, inode and length. `None` if it cannot be read.
type Stamp = Option<(SystemTime, u64, u64)>;

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Credentials of these sources, which were just read. Logs problems with their files.
    pub fn new(sources: Vec<Box<dyn FromFiles>>) -> Arc<Credentials> {
        let stamps = sources.iter().map(|source| stamps(&**source)).collect();
        let expiries = sources.iter().flat_map(|source| expiries(&**source)).collect();
        let credentials =
            Credentials { sources, known: Mutex::new(LastCheck { stamps, expiries, warnings: Vec::new() }) };
        credentials.look();
        Arc::new(credentials)
    }

    /// Reads changed files again. Warns of certificates that expire soon, and of secrets that other users can read.
    fn look(&self) {
        let known = &mut *self.known();
        for (source, seen) in self.sources.iter().zip(&mut known.stamps) {
            let now = stamps(&**source);
            if *seen == now {
                continue;
            }
            let files = [source.certificates(), source.secrets()].concat();
            let files: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
            match source.reload() {
                Ok(()) => {
                    known.expiries.extend(expiries(&**source));
                    tracing::info!(
                        ?files,
                        "changed certificates and secrets were read; new connections use them"
                    );
                }
                Err(reason) => tracing::error!(
                    ?files,
                    reason,
                    "changed certificates or secrets cannot be used; the previous ones stay in use"
                ),
            }
            *seen = now;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let expiring = known.expiries.iter().filter_map(|(path, expiry)| expiry_warning(path, *expiry, now));
        let secrets = self.sources.iter().flat_map(|source| source.secrets());
        let readable = secrets.filter(|path| is_read_by_others(path)).map(|path| {
            format!("every user of this machine can read {0}; run: chmod 600 {0}", path.display())
        });
        let warnings: Vec<String> = expiring.chain(readable).collect();
        // The text about an expiry changes only once a day.
        for warning in warnings.iter().filter(|warning| !known.warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
        known.warnings = warnings;
    }

    /// Problems that an operator should fix.
    pub fn warnings(&self) -> Vec<String> {
        self.known().warnings.clone()
    }

    /// Expiry times of certificates by file, in seconds since 1970.
    pub(crate) fn expiries(&self) -> BTreeMap<PathBuf, u64> {
        self.known().expiries.clone()
    }

    fn known(&self) -> MutexGuard<'_, LastCheck> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks the files regularly. Never returns.
pub fn keep(credentials: Arc<Credentials>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            sleep(LOOK_EVERY).await;
            let credentials = credentials.clone();
            if spawn_blocking(move || credentials.look()).await.is_err() {
                tracing::error!(
                    "reading changed certificates and secrets ended with a panic; the previous ones stay in use"
                );
            }
        }
    })
}

fn stamps(source: &dyn FromFiles) -> Vec<Stamp> {
    let stamp = |path: PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.ino(), metadata.len()))
    };
    source.certificates().into_iter().chain(source.secrets()).map(stamp).collect()
}

fn expiries(source: &dyn FromFiles) -> impl Iterator<Item = (PathBuf, u64)> {
    source.certificates().into_iter().filter_map(|path| pem::expiry(&path).map(|expiry| (path, expiry)))
}

fn expiry_warning(path: &Path, expiry: u64, now: u64) -> Option<String> {
    let left = expiry.saturating_sub(now);
    let path = path.display();
    match left / SECONDS_PER_DAY {
        _ if left > EXPIRY_WARNING.as_secs() => None,
        _ if left == 0 => {
            Some(format!("the certificate {path} has expired; new connections fail until it is replaced"))
        }
        0 => Some(format!("the certificate {path} expires within a day; replace the file")),
        days => Some(format!("the certificate {path} expires in {days} days; replace the file")),
    }
}

fn is_read_by_others(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & READ_BY_OTHERS != 0)
}
