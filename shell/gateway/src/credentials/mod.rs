//! Certificates, keys, tokens and passwords: read from files, and read again when the files change.
//!
//! New connections use the new files, and a connection ends with its own secret or authority. If new certificates cannot be used, the previous ones stay in use, so that a
//! certificate and its key may be replaced one after the other. Each check then tries again, and the status and a metric
//! name the files.

mod metrics;
mod secrets;
#[cfg(test)]
mod tests;
mod watched;

use std::{
    collections::BTreeMap,
    fmt, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::BoxFuture;
use host::reloadable::FromFiles;
use tokio::time::sleep;

use crate::tasks::spawn_blocking;

pub(crate) use metrics::CredentialsCollector;
pub(crate) use secrets::FileSecret;
pub use secrets::Secrets;
use watched::WatchedSource;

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
    sources: Mutex<Vec<WatchedSource>>,
    /// Has its own lock, so that a file system that hangs does not block the status.
    known: Mutex<LastCheck>,
}

/// Results of the last check.
#[derive(Default)]
struct LastCheck {
    /// Whether each file waits for a successful reload.
    failing: BTreeMap<PathBuf, bool>,
    /// Earliest expiry in each certificate file when it was last taken into use, in seconds since 1970.
    expiries: BTreeMap<PathBuf, u64>,
    warnings: Vec<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Credentials of these sources, which were just read. Logs problems with their files.
    pub fn new(sources: Vec<Box<dyn FromFiles>>) -> Arc<Credentials> {
        let sources = Mutex::new(sources.into_iter().map(WatchedSource::new).collect());
        let credentials = Credentials { sources, known: Mutex::default() };
        credentials.look();
        Arc::new(credentials)
    }

    /// Reads changed files again. Warns of certificates that expire soon, and of secrets that other users can read.
    fn look(&self) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let mut check = LastCheck::default();
        for watched in sources.iter_mut() {
            watched.renew();
            for (file, expiry) in &watched.expiries {
                // Two APIs may use different versions of one file.
                let earliest = check.expiries.entry(file.clone()).or_insert(*expiry);
                *earliest = (*earliest).min(*expiry);
            }
            let failure = watched.failure.as_ref();
            for file in &watched.files {
                *check.failing.entry(file.clone()).or_default() |=
                    failure.is_some_and(|failure| failure.files.contains(file));
            }
            check.warnings.extend(failure.map(|failure| failure.warning()));
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let expiring = check.expiries.iter().filter_map(|(path, expiry)| expiry_warning(path, *expiry, now));
        let secrets = sources.iter().flat_map(|watched| watched.source.secrets());
        let readable = secrets.filter(|path| is_read_by_others(path)).map(|path| {
            format!("every user of this machine can read {0}; run: chmod 600 {0}", path.display())
        });
        let warnings: Vec<String> = expiring.chain(readable).collect();
        let mut known = self.known();
        // The text about an expiry changes only once a day.
        for warning in warnings.iter().filter(|warning| !known.warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
        check.warnings.extend(warnings);
        check.warnings.dedup();
        *known = check;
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
