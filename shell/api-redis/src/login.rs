//! The login of a connection. The gateway decides which credentials count; this module maps its errors to Redis'.
//!
//! A client without `AUTH` is logged in at its first other command, by its certificate or as an anonymous client.

use std::{fmt, future::pending};

use access::{ANONYMOUS, Need, REDIS_FILE_USER};
use futures_util::{StreamExt, stream};
use gateway::{Caller, ConnectionPermit, access::SentCredential, seldom::Seldom};
use redis::Failure;
use types::{ErrorCode, Problem};

use super::RedisApi;

/// Error for a command before a successful login.
pub(super) const NO_LOGIN: Failure = Failure::known("NOAUTH Authentication required.");
const WRONG_PASSWORD: Failure =
    Failure::known("WRONGPASS invalid username-password pair or user is disabled.");
const NO_PASSWORD: Failure = Failure::known(
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
     configuration is correct?",
);

/// The login state of one connection.
pub(super) struct Login {
    /// The client as it connected. Every login starts from it.
    connected: Caller,
    current: Option<CurrentLogin>,
}

struct CurrentLogin {
    /// Counts the connection for the user's limit.
    permit: ConnectionPermit,
    revoked: Seldom<Problem>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("is_admitted", &self.is_admitted()).finish_non_exhaustive()
    }
}

impl Login {
    pub(super) fn new(connected: Caller) -> Login {
        Login { connected, current: None }
    }

    /// The client without any login.
    pub(super) fn connected(&self) -> &Caller {
        &self.connected
    }

    /// Whether a login has succeeded.
    pub(super) fn is_admitted(&self) -> bool {
        self.current.is_some()
    }

    /// Logs in a client that has sent no credential, and makes `api` act for it.
    pub(super) async fn admit(&mut self, api: &mut RedisApi) -> Result<(), Failure> {
        let caller = api.gateway().log_in(&self.connected, SentCredential::Nothing).await;
        let caller = caller.map_err(|problem| refusal(&problem, NO_LOGIN))?;
        let candidate = api.on_behalf_of(caller.clone());
        if candidate.is_anonymous() {
            candidate.check(&[Need::Known]).await.map_err(|problem| refusal(&problem, NO_LOGIN))?;
        }
        self.begin(api, caller)
    }

    /// `AUTH [user] secret`: makes `api` act for the user. After a failure, the earlier login continues.
    pub(super) async fn authenticate(
        &mut self,
        api: &mut RedisApi,
        user: Option<&[u8]>,
        password: &[u8],
    ) -> Result<(), Failure> {
        let gateway = api.gateway();
        let is_open = !gateway.is_enforced() && !gateway.has_redis_password();
        let wrong = if is_open && user.is_none() { NO_PASSWORD } else { WRONG_PASSWORD };
        let user = user.map(String::from_utf8_lossy);
        let shown = match &user {
            Some(user) => SentCredential::Password { user, password },
            None => SentCredential::Secret(password),
        };
        let caller = gateway.log_in(&self.connected, shown).await.map_err(|problem| {
            match gateway.is_issued(password) || gateway.exposes_secrets(&self.connected) {
                true => refusal(
                    &problem,
                    Failure::new(format!("WRONGPASS {}; {}", problem.message, problem.next_step)),
                ),
                false => refusal(&problem, wrong),
            }
        })?;
        self.begin(api, caller)
    }

    fn begin(&mut self, api: &mut RedisApi, caller: Caller) -> Result<(), Failure> {
        // A second login of the same user must not count as a second connection.
        let permit = match self.current.take_if(|_| api.caller().principal() == caller.principal()) {
            Some(earlier) => earlier.permit,
            None => api.gateway().connection_of(&caller).map_err(|problem| Failure::from(&problem))?,
        };
        let revoked = Seldom::new(stream::once(api.gateway().revoked(&caller)));
        self.current = Some(CurrentLogin { permit, revoked });
        *api = api.on_behalf_of(caller);
        Ok(())
    }

    /// Completes when the login's credential is no longer valid. The connection must then be closed.
    pub(super) async fn revoked(&mut self) -> Problem {
        if let Some(current) = &mut self.current
            && let Some(problem) = current.revoked.next().await
        {
            return problem;
        }
        pending().await
    }
}

impl RedisApi {
    /// Whether the client has only the grants of `anonymous`.
    pub(super) fn is_anonymous(&self) -> bool {
        self.caller().user().is_none() && self.gateway().is_enforced()
    }

    /// The owner of the connection and of its cursors.
    pub(super) fn principal(&self) -> &str {
        self.caller().principal().unwrap_or_else(|| self.user_name())
    }

    /// The user's name for Redis' clients.
    pub(super) fn user_name(&self) -> &str {
        let unnamed = if self.gateway().is_enforced() { ANONYMOUS } else { REDIS_FILE_USER };
        self.caller().user().unwrap_or(unnamed)
    }
}

/// Redis' own error if the gateway rejected the credential. Other errors, such as an overload, keep their text.
fn refusal(problem: &Problem, rejected: Failure) -> Failure {
    if problem.code == ErrorCode::Unauthenticated { rejected } else { Failure::from(problem) }
}
