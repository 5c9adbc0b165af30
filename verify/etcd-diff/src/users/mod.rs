//! Users, roles and permissions, with the tokens of each system and the number of changes.

mod generate;

use std::collections::BTreeMap;

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::auth_client::AuthClient;
use tonic::{Code, Request, Status, metadata::AsciiMetadataValue};

pub use self::generate::operations;
use crate::{
    caller::Transport,
    operation::{header, words},
};

/// All passwords. At the end of a run, root may have any of them.
const PASSWORDS: &[&str] = &["one", "two"];
const ROOT: &str = "root";

/// The identity with which an operation is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Identity {
    /// The latest token of this user, whether it is still valid or not. No token if the user never got one.
    User(&'static str),
    /// A token that the system never issued.
    Forged,
    /// The user who may switch authentication on and off: the cluster's root if there is one, otherwise etcd's root.
    Administrator,
}

/// A request about users, roles and permissions.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Enable authentication.
    Enable,
    /// Disable authentication.
    Disable,
    /// Read whether authentication is enabled, and the revision of the users' store.
    Status,
    /// Log in with a password, which returns a token.
    Login(pb::AuthenticateRequest),
    /// Add a user.
    AddUser(pb::AuthUserAddRequest),
    /// Read a user's roles.
    User(pb::AuthUserGetRequest),
    /// List all users.
    Users,
    /// Delete a user.
    DeleteUser(pb::AuthUserDeleteRequest),
    /// Change a user's password.
    ChangePassword(pb::AuthUserChangePasswordRequest),
    /// Grant a role to a user.
    GrantRole(pb::AuthUserGrantRoleRequest),
    /// Revoke a role from a user.
    RevokeRole(pb::AuthUserRevokeRoleRequest),
    /// Add a role.
    AddRole(pb::AuthRoleAddRequest),
    /// Read a role's permissions.
    Role(pb::AuthRoleGetRequest),
    /// List all roles.
    Roles,
    /// Delete a role.
    DeleteRole(pb::AuthRoleDeleteRequest),
    /// Grant a permission to a role.
    Grant(pb::AuthRoleGrantPermissionRequest),
    /// Revoke a permission from a role.
    Revoke(pb::AuthRoleRevokePermissionRequest),
}

/// The tokens that one system has issued.
#[derive(Debug, Default)]
pub struct Users {
    tokens: BTreeMap<String, AsciiMetadataValue>,
    /// Revision of the users' store at the start of the run.
    revision: u64,
    /// Whether one of the two systems enforces access control.
    is_enforced: bool,
    /// Token of the cluster's root, if this system enforces access control.
    cluster_root: Option<AsciiMetadataValue>,
}

macro_rules! response_text {
    ($answer:expr, $base:expr) => {{
        let mut answer = $answer.await?.into_inner();
        header(&mut answer.header, $base);
        Ok(words(&answer))
    }};
}

impl Users {
    /// Leaves out what differs with enforced access control: the revision of the users, and tokens from before
    /// authentication was disabled.
    pub fn compare_enforced(&mut self, cluster_root: Option<AsciiMetadataValue>) {
        (self.is_enforced, self.cluster_root) = (true, cluster_root);
    }

    /// Returns the token of the cluster's root.
    pub fn cluster_root(&self) -> Option<AsciiMetadataValue> {
        self.cluster_root.clone()
    }

    /// Returns the token for an identity.
    pub fn token(&self, who: Identity) -> Option<AsciiMetadataValue> {
        match who {
            Identity::User(name) => self.tokens.get(name).cloned(),
            Identity::Administrator => self.cluster_root().or_else(|| self.tokens.get(ROOT).cloned()),
            Identity::Forged => Some(AsciiMetadataValue::from_static("nobody.was.given.this")),
        }
    }

    /// Disables authentication and forgets all tokens.
    ///
    /// # Errors
    /// If the system rejects the request.
    pub async fn clear(&mut self, transport: Transport) -> Result<(), Status> {
        self.tokens.clear();
        let mut auth = AuthClient::new(transport);
        if self.cluster_root.is_some() {
            auth.auth_disable(pb::AuthDisableRequest {}).await?;
        }
        for password in PASSWORDS.iter().filter(|_| self.cluster_root.is_none()) {
            let login = pb::AuthenticateRequest { name: ROOT.into(), password: (*password).into() };
            let Ok(answer) = auth.authenticate(login).await else { continue };
            let mut disable = Request::new(pb::AuthDisableRequest {});
            disable.metadata_mut().insert("token", token(answer.into_inner().token)?);
            auth.auth_disable(disable).await?;
            break;
        }
        for name in auth.user_list(pb::AuthUserListRequest {}).await?.into_inner().users {
            auth.user_delete(pb::AuthUserDeleteRequest { name }).await?;
        }
        for role in auth.role_list(pb::AuthRoleListRequest {}).await?.into_inner().roles {
            auth.role_delete(pb::AuthRoleDeleteRequest { role }).await?;
        }
        self.revision = match auth.auth_status(pb::AuthStatusRequest {}).await {
            Ok(status) => status.into_inner().auth_revision,
            // etcd 3.4 does not have this call.
            Err(status) if status.code() == Code::Unimplemented => 0,
            Err(status) => return Err(status),
        };
        Ok(())
    }

    /// Sends a request and formats the response.
    ///
    /// # Errors
    /// The error response.
    pub async fn ask(&mut self, transport: Transport, call: Call, base: i64) -> Result<String, Status> {
        let mut auth = AuthClient::new(transport);
        match call {
            Call::Enable => response_text!(auth.auth_enable(pb::AuthEnableRequest {}), base),
            Call::Disable => {
                self.tokens.retain(|_, _| !self.is_enforced);
                response_text!(auth.auth_disable(pb::AuthDisableRequest {}), base)
            }
            Call::Status => {
                let mut answer = auth.auth_status(pb::AuthStatusRequest {}).await?.into_inner();
                header(&mut answer.header, base);
                answer.auth_revision =
                    if self.is_enforced { 0 } else { answer.auth_revision - self.revision };
                Ok(words(&answer))
            }
            Call::Login(login) => {
                let name = login.name.clone();
                let mut answer = auth.authenticate(login).await?.into_inner();
                header(&mut answer.header, base);
                self.tokens.insert(name, token(std::mem::take(&mut answer.token))?);
                Ok(format!("a token\n{}", words(&answer)))
            }
            Call::AddUser(user) => response_text!(auth.user_add(user), base),
            Call::User(user) => response_text!(auth.user_get(user), base),
            Call::Users => response_text!(auth.user_list(pb::AuthUserListRequest {}), base),
            Call::DeleteUser(user) => response_text!(auth.user_delete(user), base),
            Call::ChangePassword(change) => response_text!(auth.user_change_password(change), base),
            Call::GrantRole(grant) => response_text!(auth.user_grant_role(grant), base),
            Call::RevokeRole(revoke) => response_text!(auth.user_revoke_role(revoke), base),
            Call::AddRole(role) => response_text!(auth.role_add(role), base),
            Call::Role(role) => response_text!(auth.role_get(role), base),
            Call::Roles => response_text!(auth.role_list(pb::AuthRoleListRequest {}), base),
            Call::DeleteRole(role) => response_text!(auth.role_delete(role), base),
            Call::Grant(grant) => response_text!(auth.role_grant_permission(grant), base),
            Call::Revoke(revoke) => response_text!(auth.role_revoke_permission(revoke), base),
        }
    }
}

/// A token as metadata.
///
/// # Errors
/// If the token is not text.
pub fn token(text: String) -> Result<AsciiMetadataValue, Status> {
    AsciiMetadataValue::try_from(text).map_err(|_| Status::internal("a token that is no text"))
}
