//! Checks of passwords, and the pauses after failed logins.
//!
//! Hashing is slow on purpose, so it runs on a few threads, and results are cached. A client that has logged in never
//! waits here. Each address has one turn: its uncached attempts run one after another, and repeated failures keep the
//! turn for a pause. A failure also idles its thread, so that many addresses together cannot occupy the processors.
//!
//! Only one attempt of each user name waits for an address's turn, so a user's backlog delays no other user there.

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
pub const PASSWORD_BYTES_MAX: usize = 72;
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
/// Most cached successes, and most cached failures. A full cache is emptied.
const CACHED_MAX: usize = 65_536;
/// Number of turns. Addresses or accounts with the same hash share a turn.
const TURNS: u64 = 1_024;
/// Failures in quick succession that cause no pause.
const FREE_FAILURES: u32 = 10;
/// Time after which a failure is forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1);
/// Pause after each further failure.
const PAUSE: Duration = Duration::from_millis(250);

/// The threads for hashing, the caches of results, and the turns.
pub(super) struct Passwords {
    threads: Arc<Semaphore>,
    key: OnceLock<hmac::Key>,
    /// Limits the new passwords that wait for a thread ahead of logins.
    new_passwords: Semaphore,
    right: Cache,
    /// Makes the retries of an outdated password free.
    wrong: Cache,
    hasher: RandomState,
    turns: Vec<Turn>,
    /// The turns of accounts. An account is a user name at an address.
    account_turns: Vec<Turn>,
}

#[derive(Default)]
struct Cache(RwLock<HashSet<Vec<u8>>>);

impl Cache {
    fn contains(&self, key: &[u8]) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).contains(key)
    }

    fn insert(&self, key: Vec<u8>) {
        let mut keys = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if keys.len() >= CACHED_MAX {
            keys.clear();
        }
        keys.insert(key);
    }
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
    /// Adds failures, and returns whether there are more than the free ones.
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
            new_passwords: Semaphore::new(THREADS),
            right: Cache::default(),
            wrong: Cache::default(),
            hasher: RandomState::new(),
            turns: (0..TURNS).map(|_| Turn::default()).collect(),
            account_turns: (0..TURNS).map(|_| Turn::default()).collect(),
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
        let _place = timeout(WAIT_MAX, self.new_passwords.acquire()).await.map_err(|_| busy())?;
        let thread = timeout(WAIT_MAX, self.threads.clone().acquire_owned()).await.map_err(|_| busy())?;
        // The thread stays taken until the work is done, even if the client disconnects.
        let hashed = spawn_blocking(move || (bcrypt::hash_with_salt(password, COST, salt), thread));
        let hashed = hashed.await.map_err(|_| busy())?.0.map_err(|error| invalid(error.to_string()))?;
        Ok(Secret(hashed.format_for_version(Version::TwoA).into_bytes()))
    }

    /// The key of a result in the caches. It includes the address, since the speed of the cache would otherwise let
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
        self.right.contains(key)
    }

    /// Runs a slow check in the address's turn, unless its result is cached by then.
    pub(super) fn check(
        &self,
        address: IpAddr,
        user: &str,
        key: Vec<u8>,
        is_right: Box<dyn FnOnce() -> bool + Send>,
    ) -> BoxFuture<'_, Result<bool, Problem>> {
        let (account, turn) = (self.account_turn(address, user), self.turn(address));
        Box::pin(async move {
            if self.wrong.contains(&key) {
                return Ok(false);
            }
            let _account = account.take().await?;
            let was_right = self.right.contains(&key);
            if was_right || self.wrong.contains(&key) {
                return Ok(was_right);
            }
            let (taken, is_slowed) = (turn.take().await?, turn.add(0));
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
            let cache = if is_right { &self.right } else { &self.wrong };
            cache.insert(key);
            Ok(is_right)
        })
    }

    /// Whether a user name has failed so often at an address that its failures cause pauses.
    pub(super) fn is_slowed(&self, address: IpAddr, user: &str) -> bool {
        self.account_turn(address, user).add(0)
    }

    /// Counts a failed login, and pauses if the address has had many.
    pub(super) async fn pause_after_failure(&self, address: IpAddr, user: &str) {
        self.account_turn(address, user).add(1);
        if self.turn(address).add(1) {
            sleep(PAUSE).await;
        }
    }

    fn account_turn(&self, address: IpAddr, user: &str) -> &Turn {
        &self.account_turns[(self.hasher.hash_one((network_of(address), user)) % TURNS) as usize]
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
    use futures_util::future::join_all;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    #[tokio::test]
    async fn a_success_counts_only_for_its_address_and_hash() {
        let passwords = Passwords::new();
        let key =
            |address, hash: &[u8], password: &[u8]| passwords.cache_key(address, hash, password).unwrap();
        assert_eq!(
            passwords.check(HERE, "ann", key(HERE, b"hash", b"wrong"), Box::new(|| false)).await,
            Ok(false)
        );
        assert_eq!(
            passwords.check(HERE, "ann", key(HERE, b"hash", b"right"), Box::new(|| true)).await,
            Ok(true)
        );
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
            passwords.pause_after_failure(HERE, "ann").await;
        }
        assert!(!passwords.turn(HERE).add(0) && !passwords.is_slowed(HERE, "ann"));
        join_all((0..FREE_FAILURES).map(|_| passwords.pause_after_failure(HERE, "ann"))).await;
        assert!(passwords.turn(HERE).add(0) && passwords.is_slowed(HERE, "ann"));
        assert!(!passwords.is_slowed(HERE, &neighbour(&passwords)));
    }

    /// A name that does not share the turn of `ann`.
    fn neighbour(passwords: &Passwords) -> String {
        let turn = |user: &str| std::ptr::from_ref(passwords.account_turn(HERE, user));
        (0..TURNS).map(|number| format!("user{number}")).find(|user| turn(user) != turn("ann")).unwrap()
    }

    #[tokio::test]
    async fn a_login_passes_the_backlog_of_another_user_and_a_wrong_password_is_hashed_once() {
        let (passwords, hashed) = (Passwords::new(), Arc::new(Mutex::new(Vec::new())));
        let bob = neighbour(&passwords);
        let attempts = [("ann", 1), ("ann", 1), ("ann", 2), ("ann", 3), ("ann", 2), (bob.as_str(), 9)];
        let checks = attempts.map(|(user, password): (&str, u8)| {
            let hashed = hashed.clone();
            let is_right = move || {
                hashed.lock().unwrap().push(password);
                password == 9
            };
            passwords.check(HERE, user, vec![password], Box::new(is_right))
        });
        assert_eq!(join_all(checks).await, [false, false, false, false, false, true].map(Ok));
        assert_eq!(*hashed.lock().unwrap(), [1, 9, 2, 3]);
    }
}
