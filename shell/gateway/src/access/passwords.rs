//! Checks of passwords, and the pauses after failed logins.
//!
//! Hashing is slow on purpose, so it runs on a few threads, and successes are cached. A client that has logged in never
//! waits here. Each address has one turn: its uncached attempts run one after another, and repeated failures keep the
//! turn for a pause. A failure also idles its thread, so that many addresses together cannot occupy the processors.

use std::{
    collections::HashSet,
    fmt,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock},
    time::Duration,
};

use access::Secret;
use bcrypt::Version;
use futures_util::future::BoxFuture;
use ring::hmac;
use tokio::{
    sync::{OwnedMutexGuard, Semaphore},
    time::{Instant, sleep, timeout},
};
use types::{ErrorCode, Problem};

use super::entropy;
use crate::tasks::spawn_blocking;

/// Cost of bcrypt: etcd's default (`--bcrypt-cost`).
const COST: u32 = 10;
/// Longest password. bcrypt ignores further bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// Hash that is compared for an unknown user, so that the response time reveals nothing. It matches no password.
pub(super) const NOBODY: &[u8] = b"$2a$10$.....................................................";
/// Hashes that are computed concurrently.
const THREADS: usize = 2;
/// Idle time of a thread after a wrong password, as a multiple of the time that the check took.
const IDLE_FACTOR: u32 = 4;
/// Longest idle time. An imported hash may have any cost.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// Longest wait for a turn or a thread. The limit of connections bounds the number of waiting logins.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Most cached successes. A full cache is emptied.
const CACHED_MAX: usize = 65_536;
/// Number of turns. Addresses with the same hash share a turn.
const TURNS: u64 = 1_024;
/// Failures in quick succession that cause no pause.
const FREE_FAILURES: u32 = 10;
/// Time after which a failure is forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1);
/// Pause after each further failure.
const PAUSE: Duration = Duration::from_millis(250);

/// The threads for hashing, the cache of successes, and the turns of addresses.
pub(super) struct Passwords {
    threads: Arc<Semaphore>,
    key: OnceLock<hmac::Key>,
    cached: RwLock<HashSet<Vec<u8>>>,
    hasher: RandomState,
    turns: Vec<Turn>,
}

#[derive(Default)]
struct Turn {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Time at which all failures are forgotten.
    clean_at: Mutex<Option<Instant>>,
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

impl Turn {
    /// Adds failures, and returns whether the address has more than it may have without a pause.
    fn add(&self, failures: u32) -> bool {
        let (mut clean_at, now) =
            (self.clean_at.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let debt = clean_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let debt = (debt + FORGOTTEN_AFTER * failures).min(FORGOTTEN_AFTER * 2 * FREE_FAILURES);
        *clean_at = Some(now + debt);
        debt > FORGOTTEN_AFTER * FREE_FAILURES
    }

    async fn take(&self) -> Result<OwnedMutexGuard<()>, Problem> {
        timeout(WAIT_MAX, self.lock.clone().lock_owned()).await.map_err(|_| busy())
    }
}

impl Passwords {
    pub(super) fn new() -> Passwords {
        Passwords {
            threads: Arc::new(Semaphore::new(THREADS)),
            key: OnceLock::new(),
            cached: RwLock::default(),
            hasher: RandomState::new(),
            turns: (0..TURNS).map(|_| Turn::default()).collect(),
        }
    }

    /// The bcrypt hash of a password.
    pub(super) async fn hash(&self, password: &[u8]) -> Result<Secret, Problem> {
        let invalid = |message: String| {
            Problem::not_applied(ErrorCode::InvalidArgument, message, "choose a shorter one")
        };
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(invalid(format!("a password has at most {PASSWORD_BYTES_MAX} bytes")));
        }
        let (password, random) = (password.to_vec(), entropy()?);
        let salt: [u8; 16] = std::array::from_fn(|index| random[index]);
        let thread = timeout(WAIT_MAX, self.threads.clone().acquire_owned()).await.map_err(|_| busy())?;
        // The thread stays taken until the work is done, even if the client disconnects.
        let hashed = spawn_blocking(move || (bcrypt::hash_with_salt(password, COST, salt), thread));
        let hashed = hashed.await.map_err(|_| busy())?.0.map_err(|error| invalid(error.to_string()))?;
        Ok(Secret(hashed.format_for_version(Version::TwoA).into_bytes()))
    }

    /// The key of a success in the cache. It includes the address, since the speed of the cache would otherwise let
    /// other addresses guess the password without pauses.
    pub(super) fn cache_key(
        &self,
        address: IpAddr,
        hash: &[u8],
        password: &[u8],
    ) -> Result<Vec<u8>, Problem> {
        let key = match self.key.get() {
            Some(key) => key,
            None => {
                let new = hmac::Key::new(hmac::HMAC_SHA256, &entropy()?);
                self.key.get_or_init(|| new)
            }
        };
        let mut context = hmac::Context::with_key(key);
        context.update(&network_of(address).octets());
        context.update(&hash.len().to_le_bytes());
        context.update(hash);
        context.update(password);
        Ok(context.sign().as_ref().to_vec())
    }

    pub(super) fn is_cached(&self, key: &[u8]) -> bool {
        self.cached.read().unwrap_or_else(PoisonError::into_inner).contains(key)
    }

    /// Runs a slow check in the address's turn, unless its success is cached by then.
    pub(super) fn check(
        &self,
        address: IpAddr,
        key: Vec<u8>,
        is_right: Box<dyn FnOnce() -> bool + Send>,
    ) -> BoxFuture<'_, Result<bool, Problem>> {
        Box::pin(async move {
            let turn = self.turn(address);
            let (taken, is_slowed) = (turn.take().await?, turn.add(0));
            if self.is_cached(&key) {
                return Ok(true);
            }
            let thread = timeout(WAIT_MAX, self.threads.clone().acquire_owned()).await.map_err(|_| busy())?;
            // A task of its own, so that a client cannot shorten the idle time or the pause by disconnecting.
            let checked = tokio::spawn(async move {
                let began = Instant::now();
                let is_right = spawn_blocking(is_right).await.unwrap_or(false);
                if !is_right {
                    hold(thread, (began.elapsed() * IDLE_FACTOR).min(IDLE_MAX));
                    hold(taken, if is_slowed { PAUSE } else { Duration::ZERO });
                }
                is_right
            });
            let is_right = checked.await.map_err(|_| busy())?;
            if is_right {
                let mut cached = self.cached.write().unwrap_or_else(PoisonError::into_inner);
                if cached.len() >= CACHED_MAX {
                    cached.clear();
                }
                cached.insert(key);
            }
            Ok(is_right)
        })
    }

    /// Whether the address has failed so often that its failures cause pauses.
    pub(super) fn is_slowed(&self, address: IpAddr) -> bool {
        self.turn(address).add(0)
    }

    /// Counts a failed login, and pauses if the address has had many.
    pub(super) async fn pause_after_failure(&self, address: IpAddr) {
        if self.turn(address).add(1) {
            sleep(PAUSE).await;
        }
    }

    fn turn(&self, address: IpAddr) -> &Turn {
        &self.turns[(self.hasher.hash_one(network_of(address)) % TURNS) as usize]
    }
}

/// Whether a password has this bcrypt hash.
pub(super) fn matches_hash(password: &[u8], hash: &[u8]) -> bool {
    str::from_utf8(hash).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
}

/// Releases a lock or a permit after a time.
fn hold(held: impl Send + 'static, time: Duration) {
    if !time.is_zero() {
        crate::tasks::spawn(async move {
            sleep(time).await;
            drop(held);
        });
    }
}

/// An IPv4 address, or the /64 of an IPv6 address, since one machine can use all addresses of that network.
fn network_of(address: IpAddr) -> Ipv6Addr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)),
    }
}

fn busy() -> Problem {
    Problem::not_applied(
        ErrorCode::Overloaded,
        "too many logins wait for the check of their password",
        "retry later, or use an API token",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    #[tokio::test]
    async fn only_a_success_is_cached_and_only_for_its_address_and_hash() {
        let passwords = Passwords::new();
        let key =
            |address, hash: &[u8], password: &[u8]| passwords.cache_key(address, hash, password).unwrap();
        assert_eq!(passwords.check(HERE, key(HERE, b"hash", b"wrong"), Box::new(|| false)).await, Ok(false));
        assert_eq!(passwords.check(HERE, key(HERE, b"hash", b"right"), Box::new(|| true)).await, Ok(true));
        assert!(passwords.is_cached(&key(HERE, b"hash", b"right")));
        let elsewhere = [192, 0, 2, 2].into();
        for other in [
            key(HERE, b"hash", b"wrong"),
            key(HERE, b"new hash", b"right"),
            key(HERE, b"hashr", b"ight"),
            key(elsewhere, b"hash", b"right"),
        ] {
            assert!(!passwords.is_cached(&other));
        }
    }

    #[tokio::test]
    async fn an_address_is_slowed_after_its_free_failures() {
        let passwords = Passwords::new();
        for _ in 0..FREE_FAILURES {
            passwords.pause_after_failure(HERE).await;
        }
        assert!(!passwords.is_slowed(HERE));
        assert!(passwords.turn(HERE).add(FREE_FAILURES) && passwords.is_slowed(HERE));
    }
}
