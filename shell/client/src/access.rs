//! Calls about users, roles, tokens, protections and the audit log. The changes take no idempotency key, so the client
//! repeats a change only if it was not applied.

use std::time::Duration;

use http::Method;

use crate::{
    Client, ReadCall, WriteCall,
    api::access::{
        AccessChanged, AccessChecked, AccessEnabled, AccessQuestion, AccessSettings, AccessStatus, AuditPage,
        BindingsUpdate, EnableAccess, Identity, Issuers, LoginIssuers, NewIssuer, NewToken, NewUser,
        Protections, Role, RoleUpdate, Roles, TokenChecked, TokenCreated, Tokens, User, UserUpdate, Users,
    },
    cluster::change,
    outgoing::{Outgoing, WAIT_MAX, encode},
    streams::Start,
};

impl Client {
    /// Reads the user that this client logs in as, with the user's roles and grants.
    pub fn whoami(&self) -> ReadCall<Identity> {
        self.query("/v1/whoami")
    }

    /// Reads the users that this client may see.
    pub fn users(&self) -> ReadCall<Users> {
        self.query("/v1/users")
    }

    /// Reads one user.
    pub fn user(&self, name: &str) -> ReadCall<User> {
        self.query(&path_of("users", name))
    }

    /// Adds a user. The call fails if the name exists.
    pub fn add_user(&self, user: &NewUser) -> WriteCall<AccessChanged> {
        self.administer(change(Method::POST, "/v1/users").json(user))
    }

    /// Changes a user's credentials, roles or limits, atomically.
    pub fn update_user(&self, name: &str, update: &UserUpdate) -> WriteCall<AccessChanged> {
        self.administer(change(Method::PATCH, &path_of("users", name)).json(update))
    }

    /// Removes a user with all credentials. The user's watches end.
    pub fn remove_user(&self, name: &str) -> WriteCall<AccessChanged> {
        self.administer(change(Method::DELETE, &path_of("users", name)))
    }

    /// Reads the roles that this client may see.
    pub fn roles(&self) -> ReadCall<Roles> {
        self.query("/v1/roles")
    }

    /// Reads one role.
    pub fn role(&self, name: &str) -> ReadCall<Role> {
        self.query(&path_of("roles", name))
    }

    /// Changes a role's grants and settings atomically, and creates the role if it is new.
    pub fn update_role(&self, name: &str, update: &RoleUpdate) -> WriteCall<AccessChanged> {
        self.administer(change(Method::PATCH, &path_of("roles", name)).json(update))
    }

    /// Removes a role, also from its users and tokens.
    pub fn remove_role(&self, name: &str) -> WriteCall<AccessChanged> {
        self.administer(change(Method::DELETE, &path_of("roles", name)))
    }

    /// Reads the API tokens of one user, or of all users that this client may see. The result has no secrets.
    pub fn tokens(&self, user: Option<&str>) -> ReadCall<Tokens> {
        user.into_iter().fold(self.query("/v1/tokens"), |call, user| call.parameter("user", user))
    }

    /// Creates an API token. Only this result has the token's secret.
    pub fn create_token(&self, token: &NewToken) -> WriteCall<TokenCreated> {
        self.administer(change(Method::POST, "/v1/tokens").json(token))
    }

    /// Revokes an API token.
    pub fn revoke_token(&self, id: u64) -> WriteCall<AccessChanged> {
        self.administer(change(Method::DELETE, &format!("/v1/tokens/{id}")))
    }

    /// Reads the mode and the settings of access control.
    pub fn access(&self) -> ReadCall<AccessStatus> {
        self.query("/v1/access")
    }

    /// Changes the settings of access control.
    pub fn set_access(&self, settings: &AccessSettings) -> WriteCall<AccessChanged> {
        self.administer(change(Method::PATCH, "/v1/access").json(settings))
    }

    /// Makes the stored users the only way into all APIs. This cannot be undone.
    pub fn enable_access(&self, options: &EnableAccess) -> WriteCall<AccessEnabled> {
        self.administer(change(Method::POST, "/v1/access/enable").json(options))
    }

    /// Asks whether a user has a permission, and why. A missing permission is a result, not an error.
    pub fn check_access(&self, question: &AccessQuestion) -> ReadCall<AccessChecked> {
        let mut call = self.query("/v1/access/check");
        call.outgoing = Outgoing { method: Method::POST, ..call.outgoing }.json(question);
        call
    }

    /// Reads the issuers of tokens, with the bindings that this client may change.
    pub fn issuers(&self) -> ReadCall<Issuers> {
        self.query("/v1/issuers")
    }

    /// Adds an issuer. The node fetches its keys first.
    pub fn add_issuer(&self, issuer: &NewIssuer) -> WriteCall<AccessChanged> {
        self.administer(change(Method::POST, "/v1/issuers").json(issuer))
    }

    /// Adds and removes bindings of an issuer, atomically.
    pub fn update_bindings(&self, issuer: &str, update: &BindingsUpdate) -> WriteCall<AccessChanged> {
        self.administer(change(Method::PATCH, &path_of("issuers", issuer)).json(update))
    }

    /// Fetches an issuer's keys now. The logins of withdrawn keys end.
    pub fn refresh_issuer(&self, name: &str) -> WriteCall<AccessChanged> {
        self.administer(change(Method::POST, &format!("{}/refresh", path_of("issuers", name))))
    }

    /// Removes an issuer with its bindings. The logins of its subjects end.
    pub fn remove_issuer(&self, name: &str) -> WriteCall<AccessChanged> {
        self.administer(change(Method::DELETE, &path_of("issuers", name)))
    }

    /// Reads the issuers at which a person can log in. The call needs no credential.
    pub fn login_issuers(&self) -> ReadCall<LoginIssuers> {
        self.query("/v1/login")
    }

    /// Checks this client's token as that of an issuer, and reads its roles or the failed check.
    pub fn check_token(&self) -> ReadCall<TokenChecked> {
        self.query("/v1/login/check")
    }

    /// Reads the protected keyspaces and streams.
    pub fn protections(&self) -> ReadCall<Protections> {
        self.query("/v1/protections")
    }

    /// Protects a keyspace, or one of its streams. Deleting or emptying it then fails with
    /// [`Code::Protected`](crate::Code::Protected).
    pub fn protect(&self, keyspace: &str, stream: Option<&str>) -> WriteCall<AccessChanged> {
        self.administer(change(Method::PUT, &protection(keyspace, stream)))
    }

    /// Lifts a [protection](Client::protect).
    pub fn unprotect(&self, keyspace: &str, stream: Option<&str>) -> WriteCall<AccessChanged> {
        self.administer(change(Method::DELETE, &protection(keyspace, stream)))
    }

    /// Reads a page of the audit log. At the end of the log, the node waits for records for up to `wait`, at most 60 s.
    /// Continue at the page's `next`.
    pub fn audit(&self, from: Start, wait: Duration) -> ReadCall<AuditPage> {
        let mut call = self.query("/v1/audit").parameter("from", from.to_string());
        if !wait.is_zero() {
            call.outgoing.ask("wait_ms", wait.min(WAIT_MAX).as_millis().to_string());
            call.outgoing.allow_wait(wait, self.settings().deadline);
        }
        call
    }
}

impl ReadCall<AuditPage> {
    /// Sets the largest number of records in the page, up to 1,000.
    pub fn limit(self, limit: u32) -> ReadCall<AuditPage> {
        self.parameter("max", limit.to_string())
    }
}

fn path_of(collection: &str, name: &str) -> String {
    format!("/v1/{collection}/{}", encode(name.as_bytes()))
}

fn protection(keyspace: &str, stream: Option<&str>) -> String {
    let keyspace = path_of("keyspaces", keyspace);
    match stream {
        Some(stream) => format!("{keyspace}/streams/{}/protection", encode(stream.as_bytes())),
        None => format!("{keyspace}/protection"),
    }
}
