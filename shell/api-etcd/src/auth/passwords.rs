//! Passwords as bcrypt hashes, as in etcd. Hashing is slow on purpose, so it runs on threads of its own, with a
//! limit.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use bcrypt::{HashParts, Version};
use etcd::error::{Code, Refused, STOPPED, TOO_MANY_REQUESTS};
use tokio::{sync::Semaphore, task::spawn_blocking};

/// Cost of bcrypt: etcd's default (`--bcrypt-cost`).
const COST: u32 = 10;
/// Longest password. bcrypt ignores further bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// Hashes that are computed concurrently; others wait.
const HASHING_MAX: usize = 2;
/// Passwords that may wait to be hashed; more are rejected.
const WAITING_MAX: usize = 256;
/// Hash that is compared for an unknown user, so that the response time reveals nothing. It matches no password.
const NOBODY: &str = "$2a$10$.....................................................";

/// Hashing of passwords, with its limits.
#[derive(Debug)]
pub(super) struct Passwords {
    waiting: Semaphore,
    hashing: Arc<Semaphore>,
}

impl Passwords {
    pub(super) fn new() -> Passwords {
        Passwords { waiting: Semaphore::new(WAITING_MAX), hashing: Arc::new(Semaphore::new(HASHING_MAX)) }
    }

    /// The hash of a password.
    pub(super) async fn hash(&self, password: String) -> Result<Vec<u8>, Refused> {
        if password.len() > PASSWORD_BYTES_MAX {
            let message =
                format!("quorate: a password has at most {PASSWORD_BYTES_MAX} bytes; choose a shorter one");
            return Err(Refused::new(Code::InvalidArgument, message));
        }
        let mut salt = [0; 16];
        getrandom::fill(&mut salt).map_err(|_| STOPPED)?;
        let hashed = self.work(move || bcrypt::hash_with_salt(password, COST, salt)).await?;
        let hashed =
            hashed.map_err(|error| Refused::new(Code::InvalidArgument, format!("quorate: {error}")))?;
        Ok(hashed.format_for_version(Version::TwoA).into_bytes())
    }

    /// Whether a password has this hash. A missing hash matches no password.
    pub(super) async fn verify(&self, password: String, hash: Option<Vec<u8>>) -> Result<bool, Refused> {
        let known = hash.and_then(|hash| String::from_utf8(hash).ok());
        let exists = known.is_some();
        let hash = known.unwrap_or_else(|| NOBODY.to_owned());
        let same = self.work(move || bcrypt::verify(password, &hash)).await?;
        Ok(same.unwrap_or(false) && exists)
    }

    async fn work<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refused> {
        let _waiting = self.waiting.try_acquire().map_err(|_| TOO_MANY_REQUESTS)?;
        let turn = self.hashing.clone().acquire_owned().await.map_err(|_| STOPPED)?;
        // The permit is held until the work is done, even if the client disconnects.
        let done = spawn_blocking(move || {
            let done = work();
            drop(turn);
            done
        });
        done.await.map_err(|_| STOPPED)
    }
}

/// A hash that the client computed, in base64.
pub(super) fn given(hashed: &str) -> Result<Vec<u8>, Refused> {
    let bytes = BASE64_STANDARD.decode(hashed).ok();
    let hash = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    let hash = hash.filter(|hash| hash.parse::<HashParts>().is_ok());
    hash.map(String::into_bytes).ok_or_else(|| {
        let message = "quorate: hashedPassword is not the base64 of a bcrypt hash; send one, or the password";
        Refused::new(Code::InvalidArgument, message)
    })
}
