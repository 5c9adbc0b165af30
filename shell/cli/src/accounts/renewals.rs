//! Renews the token of `quorate login` before a command, and while the command runs.
//!
//! Guarantee: commands take turns, and end only after their renewal, so no refresh token is sent twice unless a
//! command is killed meanwhile, or the response is lost or late. Many issuers would end the login then.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use cli_support::saved_login;
use oidc::{Claims, Renewal, RenewalError};
use serde::{Deserialize, Serialize};
use spelling::printable;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    args::Connection,
    failure::{Failure, note},
};

/// A token is renewed this long before its end, or after half of a shorter life, in milliseconds.
const MARGIN_MS: u64 = 5 * 60 * 1_000;
/// Time between two looks of a running command at its token.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The same after a failure.
const RETRY_EVERY: Duration = Duration::from_secs(15);
/// Time between two attempts to get the turn.
const LOCK_EVERY: Duration = Duration::from_millis(20);
/// Time that an issuer gets for its response, also beyond the command's limit. A failure counts as slow from then on.
const RESPONSE_TIME: Duration = Duration::from_secs(2);
/// Time after a slow failure in which commands with a valid token make no attempt, in milliseconds.
const SLOW_PAUSE_MS: u64 = 60_000;

/// Held during this process's renewal.
static RENEWING: Mutex<()> = Mutex::const_new(());

/// The renewals of all saved tokens. No other command has them while this value exists.
pub struct Renewals {
    logins: Vec<RenewableLogin>,
    file: PathBuf,
    _lock: File,
}

#[derive(Serialize, Deserialize)]
struct RenewableLogin {
    /// The newest token, and the one that it replaces. A command may be killed before it has saved the newest.
    tokens: Vec<String>,
    renewal: Renewal,
    /// The end of the pause after a slow failure, in milliseconds since 1970.
    #[serde(default)]
    paused_until_ms: u64,
}

impl RenewableLogin {
    fn has_ended(&self) -> bool {
        self.tokens
            .iter()
            .all(|token| saved_login::files_with(token.as_bytes()).is_ok_and(|it| it.is_empty()))
    }
}

impl Renewals {
    /// Waits for other commands, and reads the renewals.
    ///
    /// # Errors
    /// If the directory cannot be used, or another command has the renewals until the deadline.
    pub async fn lock(deadline: Option<Instant>) -> io::Result<Renewals> {
        saved_login::create_directory()?;
        let directory = saved_login::directory()?;
        // Scripts may take each file in the directory for a token.
        let (file, lock) =
            (directory.with_extension("renewals"), File::create(directory.with_extension("lock"))?);
        // A blocked thread would keep the process from ending.
        while let Err(error) = lock.try_lock() {
            match error {
                TryLockError::Error(error) => return Err(error),
                TryLockError::WouldBlock if deadline.is_some_and(|end| Instant::now() >= end) => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                TryLockError::WouldBlock => sleep(LOCK_EVERY).await,
            }
        }
        saved_login::remove_unfinished()?;
        // Without the file, a login lasts as long as its token.
        let logins = fs::read(&file).ok().and_then(|json| serde_json::from_slice(&json).ok());
        Ok(Renewals { logins: logins.unwrap_or_default(), file, _lock: lock })
    }

    /// Notes the renewal of a saved token.
    pub fn add(&mut self, token: String, renewal: Renewal) {
        self.logins.push(RenewableLogin { tokens: vec![token], renewal, paused_until_ms: 0 });
    }

    /// Writes the renewals of the tokens that are still saved, and forgets the others.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&mut self) -> io::Result<()> {
        self.logins.retain(|login| !login.has_ended());
        match self.logins.is_empty() {
            true if self.file.exists() => fs::remove_file(&self.file),
            true => Ok(()),
            false => self.write(),
        }
    }

    /// The renewals whose tokens are no longer saved.
    pub fn ended(&self) -> Vec<&Renewal> {
        self.logins.iter().filter(|login| login.has_ended()).map(|login| &login.renewal).collect()
    }

    fn write(&self) -> io::Result<()> {
        saved_login::write(&self.file, &serde_json::to_vec(&self.logins)?)
    }
}

/// Keeps the saved token of a connection valid, if the connection uses one. Clients reread its file. After a failure, the
/// command runs anyway, since its token may still be valid, or not needed.
///
/// A renewal obeys `--timeout-ms` only if the command line has it, because an abandoned renewal may end the login.
pub async fn keep_valid(connection: &Connection, has_time_limit: bool, json: bool) {
    let is_saved =
        |file: &PathBuf| saved_login::directory().is_ok_and(|directory| file.starts_with(directory));
    let Some(file) = connection.login().token_file.filter(is_saved) else { return };
    let time_limit = has_time_limit.then(|| Duration::from_millis(connection.timeout_ms));
    let mut result = renew_if_due(&file, time_limit).await;
    if let (Err(failure), false) = (&result, json) {
        note(&format!("the login was not renewed: {failure}"), failure.next_step.as_deref());
    }
    tokio::spawn(async move {
        loop {
            sleep(if result.is_ok() { CHECK_EVERY } else { RETRY_EVERY }).await;
            result = renew_if_due(&file, time_limit).await;
        }
    });
}

/// Waits for a running renewal, and begins no further one. The issuer may have used up its refresh token already.
pub async fn finish() {
    std::mem::forget(RENEWING.lock().await);
}

async fn renew_if_due(file: &Path, time_limit: Option<Duration>) -> Result<(), Failure> {
    if !is_due(&fs::read(file).map_err(unusable)?) {
        return Ok(());
    }
    let deadline = time_limit.map(|limit| Instant::now() + limit);
    let mut renewals = Renewals::lock(deadline).await.map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => Failure::error("another command is still renewing it").next("retry later"),
        _ => unusable(error),
    })?;
    let _renewing = RENEWING.lock().await;
    // Another command may have renewed the token meanwhile.
    let old = fs::read_to_string(file).map_err(unusable)?;
    let place = renewals.logins.iter().position(|login| login.tokens.contains(&old));
    let Some(place) = place.filter(|_| is_due(old.as_bytes())) else { return Ok(()) };
    let is_valid =
        Claims::unverified(old.as_bytes()).and_then(|claims| claims.time_ms("exp")) > Some(now_ms());
    if is_valid && now_ms() < renewals.logins[place].paused_until_ms {
        return Ok(());
    }
    // A successor that cannot be saved would end the login, so a full disk must fail first.
    renewals.write().map_err(unusable)?;
    let (login, began) = (&mut renewals.logins[place], Instant::now());
    let issuer = printable(login.renewal.issuer()).into_owned();
    let result = match deadline {
        None => login.renewal.renew().await,
        Some(deadline) => timeout_at(deadline.max(began + RESPONSE_TIME), login.renewal.renew())
            .await
            .unwrap_or_else(|_| Err(RenewalError::Temporary("no response within --timeout-ms".to_owned()))),
    };
    match &result {
        Ok(token) => login.tokens = vec![token.clone(), old.clone()],
        Err(RenewalError::Ended(_)) => drop(renewals.logins.remove(place)),
        Err(RenewalError::Temporary(_)) if began.elapsed() < RESPONSE_TIME => {}
        Err(RenewalError::Temporary(_)) => login.paused_until_ms = now_ms() + SLOW_PAUSE_MS,
    }
    renewals.save().map_err(unusable)?;
    let token = result.map_err(|error| {
        Failure::error(format!("{issuer}: {error}")).next(match error {
            RenewalError::Temporary(_) => {
                "check that this machine reaches the issuer; later commands try again"
            }
            RenewalError::Ended(_) => "if commands are refused, run `quorate login`",
        })
    })?;
    let files = saved_login::files_with(old.as_bytes()).map_err(unusable)?;
    files.iter().try_for_each(|it| saved_login::write(it, token.as_bytes())).map_err(unusable)
}

fn unusable(error: io::Error) -> Failure {
    Failure::error(format!("cannot change the saved tokens: {error}"))
        .next("check the free space and the permissions of ~/.local/state, or of XDG_STATE_HOME")
}

fn is_due(token: &[u8]) -> bool {
    let Some(claims) = Claims::unverified(token) else { return false };
    let Some(expires_ms) = claims.time_ms("exp") else { return false };
    let life_ms = expires_ms.saturating_sub(claims.time_ms("iat").unwrap_or(0));
    now_ms() + MARGIN_MS.min(life_ms / 2) >= expires_ms
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
