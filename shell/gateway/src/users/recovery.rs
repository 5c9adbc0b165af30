//! `quorate access recover`: a person with access to a node's data directory gets a `root` token for an hour.
//!
//! The command makes the token, and writes its digest to a file. The running node removes that file, stores the token
//! for a new user, and writes its answer to a second file. Neither file has the token.

use std::{fs, io, path::Path, time::Duration};

use access::{Change, ROOT, Record, Secret, Token, User, UserEdit};
use host::disk::{
    ROOT_ANSWER_FILE, ROOT_REQUEST_FILE,
    requests::{self, write_for_node},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, Problem};

use crate::{access::NewToken, handle::NodeHandle, tasks::spawn_blocking};

/// Interval at which the node looks for a request.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Interval at which the command looks for the answer.
const ANSWER_POLL: Duration = Duration::from_millis(50);
/// Validity of the token.
const VALID_MS: u64 = 60 * 60 * 1_000;
/// Beginning of the names of the users that a recovery adds.
const USER_PREFIX: &str = "recovery-";
/// Length of a token's digest.
const DIGEST_BYTES: usize = 32;

/// A token with the role `root` that a node has stored.
pub struct RootToken {
    /// The token's user, whom the recovery has added.
    pub user: String,
    /// The token.
    pub token: String,
    /// Its expiry, in milliseconds since 1970.
    pub expires_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    digest: Vec<u8>,
    /// The user and the expiry.
    result: Result<(String, u64), Problem>,
}

/// Requests a `root` token from the node that runs on this data directory.
///
/// # Errors
/// If the request cannot be written, the node does not answer in time, or the node cannot store the token.
pub async fn request_root_token(data_dir: &Path, time_limit: Duration) -> Result<RootToken, Problem> {
    let NewToken { text: token, digest } = NewToken::random()?;
    write_for_node(data_dir, ROOT_REQUEST_FILE, &digest.0).map_err(|error| {
        Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("no request can be written to the data directory {}: {error}", data_dir.display()),
            "name the data directory of a running node, and run the command as that node's user or as root",
        )
    })?;
    let (deadline, path) = (Instant::now() + time_limit, data_dir.join(ROOT_ANSWER_FILE));
    while Instant::now() < deadline {
        let answer = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<Answer>(&bytes).ok());
        if let Some(answer) = answer.filter(|answer| answer.digest == digest.0) {
            let _ = fs::remove_file(&path);
            return answer.result.map(|(user, expires_ms)| RootToken { user, token, expires_ms });
        }
        sleep(ANSWER_POLL).await;
    }
    let message = format!("no node has answered in {} within {} s", data_dir.display(), time_limit.as_secs());
    let next_step = "check that the node runs and reaches a majority, and repeat the command";
    Err(match fs::remove_file(data_dir.join(ROOT_REQUEST_FILE)) {
        Ok(()) => Problem::not_applied(ErrorCode::Unavailable, message, next_step),
        Err(_) => Problem::unknown(ErrorCode::DeadlineExceeded, message, next_step),
    })
}

/// Removes the request, and returns its digest.
fn take_request(data_dir: &Path) -> io::Result<Option<Secret>> {
    match requests::take_request(data_dir, ROOT_REQUEST_FILE)? {
        Some(digest) if digest.len() != DIGEST_BYTES => Err(io::Error::other("it is not a digest")),
        digest => Ok(digest.map(Secret)),
    }
}

/// Answers requests until the future is dropped. `node` is the server's own handle.
pub(super) async fn serve(node: &NodeHandle, data_dir: &Path) {
    let mut has_failed = false;
    loop {
        sleep(LOOK_EVERY).await;
        let result = answer_request(node, data_dir).await;
        if let (Err(error), false) = (&result, has_failed) {
            tracing::warn!(%error, "the file {ROOT_REQUEST_FILE} in the data directory got no answer");
        }
        has_failed = result.is_err();
    }
}

async fn answer_request(node: &NodeHandle, data_dir: &Path) -> io::Result<()> {
    let directory = data_dir.to_owned();
    let Some(digest) = spawn_blocking(move || take_request(&directory)).await?? else { return Ok(()) };
    let (now_ms, user) = (node.wall_ms(), user_of(&digest));
    let result = node.change_users(|record| Ok(changes(record, &digest, now_ms))).await;
    if result.is_ok() {
        tracing::warn!(
            user,
            "a request in the data directory has got a token with the role root for an hour"
        );
    }
    let answer = Answer { digest: digest.0, result: result.map(|_| (user, now_ms + VALID_MS)) };
    let (directory, bytes) = (data_dir.to_owned(), serde_json::to_vec(&answer)?);
    spawn_blocking(move || write_for_node(&directory, ROOT_ANSWER_FILE, &bytes)).await?
}

/// A new name, since another person may have the credentials of an existing user.
fn user_of(digest: &Secret) -> String {
    digest.0.iter().take(4).fold(USER_PREFIX.to_owned(), |name, byte| format!("{name}{byte:02x}"))
}

/// Adds a user with the token, and removes the users of earlier recoveries who can no longer log in.
fn changes(record: &Record, digest: &Secret, now_ms: u64) -> Vec<Change> {
    let has_expired = |user: &User| {
        let is_over = |token: &Token| token.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms);
        let has_only_tokens = user.password.is_none() && user.scram.is_none() && user.certificates.is_empty();
        has_only_tokens && !user.tokens.is_empty() && user.tokens.values().all(is_over)
    };
    let earlier =
        record.users.iter().filter(|(name, user)| name.starts_with(USER_PREFIX) && has_expired(user));
    let token = Token {
        digest: digest.clone(),
        label: "quorate access recover".to_owned(),
        created_ms: now_ms,
        expires_ms: Some(now_ms + VALID_MS),
        roles: None,
    };
    let user = user_of(digest);
    let edits = [UserEdit::AddRole(ROOT.to_owned()), UserEdit::AddToken(token)];
    let mut changes: Vec<Change> = earlier.map(|(name, _)| Change::RemoveUser(name.clone())).collect();
    changes.push(Change::AddUser { user: user.clone(), owner: None });
    changes.extend(edits.map(|edit| Change::EditUser { user: user.clone(), edit }));
    changes
}

#[cfg(test)]
mod tests {
    use access::{Actor, Rights};

    use super::*;

    #[test]
    fn a_recovery_removes_the_expired_users_of_earlier_recoveries() {
        let (mut record, root) = (Record::default(), Rights::root());
        for (byte, now_ms) in [(1, 0), (2, 1), (3, VALID_MS)] {
            let changes = changes(&record, &Secret(vec![byte; 32]), now_ms);
            record.apply(&changes, &Actor { user: "", rights: &root }).unwrap();
        }
        assert_eq!(record.users.keys().collect::<Vec<_>>(), ["recovery-02020202", "recovery-03030303"]);
    }
}
