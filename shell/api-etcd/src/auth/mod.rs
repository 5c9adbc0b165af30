//! The service `Auth`, and the logins of calls. etcd's rules for changes of users and roles are in `etcd::auth`. The
//! gateway keeps the users, checks their credentials and enforces their permissions.

mod login;
mod users;

use access::Need;
use base64::{Engine, prelude::BASE64_STANDARD};
use bcrypt::HashParts;
use etcd::{
    auth::Store,
    error::{
        AUTH_FAILED, AUTH_NOT_ENABLED, Code, NO_PASSWORD_USER, PERMISSION_NOT_GIVEN, Refused, USER_NOT_FOUND,
    },
    pb::{
        authpb::{Permission, permission::Type},
        etcdserverpb as pb,
    },
};
use gateway::{access::SentCredential, kafka_users::entropy};
use keyspace::Query;
use tonic::{Request, Response, Status};
use types::ErrorCode;

pub(super) use self::login::Connection;
use super::{
    api::{EtcdApi, refused, status, status_as},
    call::{Call, caller_of},
};

/// The service `Auth`.
#[derive(Debug)]
pub(super) struct Auth {
    api: EtcdApi,
}

impl Auth {
    pub fn new(api: EtcdApi) -> Auth {
        Auth { api }
    }

    /// Checks that the caller is an administrator of the keyspace.
    async fn check_admin(&self, call: &Call) -> Result<(), Status> {
        self.api.check_role(call, users::admin(&self.api)).await
    }

    /// The caller's name, if it can be one of the users that etcd's clients see.
    fn own_name<'a>(&self, call: &'a Call) -> Option<&'a str> {
        call.caller.account().filter(|_| self.api.gateway().is_enforced() || call.caller.is_of_old_scheme())
    }

    /// Header of a response about users and roles, with the keyspace's revision as in etcd.
    async fn header(&self, call: &Call) -> Option<pb::ResponseHeader> {
        let call = call.clone().serializable().under(Need::Known);
        Some(match self.api.query(&call, Query::Get { key: b"auth".to_vec() }).await {
            Ok((_, receipt)) => self.api.header(&receipt),
            Err(_) => self.api.plain_header(),
        })
    }

    /// Changes the users and roles, and returns the header of the response.
    async fn change(
        &self,
        call: &Call,
        what: String,
        change: users::Edit<'_>,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        // The change may end the caller's own login.
        let header = self.header(call).await;
        users::change(&self.api, call, &what, None, change).await?;
        Ok(header)
    }

    /// The password hash to store: of the password in the request, or the hash that the client sent instead.
    async fn hashed(&self, password: &str, hashed: &str) -> Result<Vec<u8>, Status> {
        if password.is_empty() && !hashed.is_empty() {
            return given_hash(hashed).map_err(refused);
        }
        let hash = self.api.gateway().hash_password(password.as_bytes()).await;
        Ok(hash.map_err(|problem| status(&problem))?.0)
    }
}

fn plain<T>(request: Request<T>) -> (Call, T) {
    (Call::plain(caller_of(request.extensions())), request.into_inner())
}

/// A hash that the client computed, in base64.
fn given_hash(hashed: &str) -> Result<Vec<u8>, Refused> {
    let bytes = BASE64_STANDARD.decode(hashed).ok();
    let hash = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    let hash = hash.filter(|hash| hash.parse::<HashParts>().is_ok());
    hash.map(String::into_bytes).ok_or_else(|| {
        let message = "quorate: hashedPassword is not the base64 of a bcrypt hash; send one, or the password";
        Refused::new(Code::InvalidArgument, message)
    })
}

fn keys_text(Permission { key, range_end, .. }: &Permission) -> String {
    format!("key \"{}\", range end \"{}\"", key.escape_ascii(), range_end.escape_ascii())
}

type Answer<T> = Result<Response<T>, Status>;

/// The gRPC methods.
impl Auth {
    pub async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Answer<pb::AuthEnableResponse> {
        let (call, _) = plain(request);
        self.check_admin(&call).await?;
        let is_enforced = self.api.gateway().is_enforced();
        let secret = entropy().map_err(|problem| status(&problem))?;
        let enable = |store: &mut Store| {
            if is_enforced {
                store.close();
                return Ok(());
            }
            store.enable(secret.to_vec())
        };
        let header = self.change(&call, "enable authentication".to_owned(), &enable).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    pub async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        let (call, _) = plain(request);
        let need = if self.api.gateway().is_enforced() { Need::Root } else { users::admin(&self.api) };
        self.api.check_role(&call, need).await?;
        let disable = |store: &mut Store| {
            store.disable();
            Ok(())
        };
        let header = self.change(&call, "disable authentication".to_owned(), &disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    pub async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Answer<pb::AuthStatusResponse> {
        let (call, _) = plain(request);
        // As in etcd 3.7, a client may ask whether it has to log in.
        if self.api.gateway().is_enforced() {
            self.check_admin(&call).await?;
        }
        let store = users::read(&self.api, &call).await?;
        let auth_revision = match self.api.gateway().is_enforced() {
            true => self.api.node(&call.caller)?.access_revision(),
            false => store.revision(),
        };
        let header = self.header(&call).await;
        Ok(Response::new(pb::AuthStatusResponse { header, enabled: store.is_enabled(), auth_revision }))
    }

    pub async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let (call, pb::AuthenticateRequest { name, password }) = plain(request);
        let gateway = self.api.gateway();
        let mut failure = AUTH_FAILED;
        if !gateway.is_enforced() {
            let store = users::read(&self.api, &call).await?;
            if !store.is_enabled() {
                failure = AUTH_NOT_ENABLED;
            } else if store.user(&name).is_some_and(|user| user.password.is_none()) {
                failure = NO_PASSWORD_USER;
            }
            if failure != AUTH_FAILED && !gateway.has_stored_users() {
                return Err(refused(failure));
            }
        }
        let shown = SentCredential::Password { user: &name, password: password.as_bytes() };
        let caller = gateway.log_in(&call.caller, shown).await.map_err(|problem| match problem.code {
            ErrorCode::Unauthenticated if gateway.exposes_secrets(&call.caller) => {
                let message = format!("quorate: {}; {}", problem.message, problem.next_step);
                status_as(Refused { message: message.into(), ..AUTH_FAILED }, &problem)
            }
            ErrorCode::Unauthenticated => status_as(failure, &problem),
            _ => status(&problem),
        })?;
        let token = match caller.expires_ms() {
            // An issuer's token is its own session, so that no use extends it.
            Some(_) => password,
            None => gateway.etcd_session(&caller).map_err(|problem| status(&problem))?,
        };
        Ok(Response::new(pb::AuthenticateResponse { header: self.header(&Call::plain(caller)).await, token }))
    }

    pub async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Answer<pb::AuthUserAddResponse> {
        let (call, user) = plain(request);
        self.check_admin(&call).await?;
        let pb::AuthUserAddRequest { name, password, options, hashed_password } = user;
        let by_certificate = options.is_some_and(|options| options.no_password);
        let hash = if by_certificate { None } else { Some(self.hashed(&password, &hashed_password).await?) };
        let what = format!("add user {name:?}");
        let header = self.change(&call, what, &|store| store.add_user(&name, hash.clone())).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    pub async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Answer<pb::AuthUserGetResponse> {
        let (call, pb::AuthUserGetRequest { name }) = plain(request);
        // To etcd, an anonymous caller is the user with the empty name.
        if name.is_empty() && call.caller.user().is_none() {
            return Err(refused(USER_NOT_FOUND));
        }
        if self.own_name(&call) != Some(name.as_str()) {
            self.check_admin(&call).await?;
        }
        let store = users::read(&self.api, &call).await?;
        let roles = store.user(&name).ok_or_else(|| refused(USER_NOT_FOUND))?.roles.iter().cloned().collect();
        Ok(Response::new(pb::AuthUserGetResponse { header: self.header(&call).await, roles }))
    }

    pub async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Answer<pb::AuthUserListResponse> {
        let (call, _) = plain(request);
        self.check_admin(&call).await?;
        let users = users::read(&self.api, &call).await?.users();
        Ok(Response::new(pb::AuthUserListResponse { header: self.header(&call).await, users }))
    }

    pub async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Answer<pb::AuthUserDeleteResponse> {
        let (call, pb::AuthUserDeleteRequest { name }) = plain(request);
        self.check_admin(&call).await?;
        let header =
            self.change(&call, format!("remove user {name:?}"), &|store| store.delete_user(&name)).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    pub async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let (call, change) = plain(request);
        self.check_admin(&call).await?;
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = change;
        let hash = self.hashed(&password, &hashed_password).await?;
        let what = format!("change the password of user {name:?}");
        let (header, text) = (self.header(&call).await, Some(password.as_str()).filter(|it| !it.is_empty()));
        users::change(&self.api, &call, &what, text, &|store| store.change_password(&name, hash.clone()))
            .await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    pub async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let (call, pb::AuthUserGrantRoleRequest { user, role }) = plain(request);
        self.check_admin(&call).await?;
        let what = format!("give role {role:?} to user {user:?}");
        let header = self.change(&call, what, &|store| store.grant_role(&user, &role)).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    pub async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let (call, pb::AuthUserRevokeRoleRequest { name, role }) = plain(request);
        self.check_admin(&call).await?;
        let what = format!("take role {role:?} from user {name:?}");
        let header = self.change(&call, what, &|store| store.revoke_role(&name, &role)).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    pub async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Answer<pb::AuthRoleAddResponse> {
        let (call, pb::AuthRoleAddRequest { name }) = plain(request);
        self.check_admin(&call).await?;
        let header = self.change(&call, format!("add role {name:?}"), &|store| store.add_role(&name)).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    pub async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Answer<pb::AuthRoleGetResponse> {
        let (call, pb::AuthRoleGetRequest { role }) = plain(request);
        let mut store = None;
        if let Some(name) = self.own_name(&call) {
            let has_role = |store: &Store| store.user(name).is_some_and(|user| user.roles.contains(&role));
            store = Some(users::read(&self.api, &call).await?).filter(has_role);
        }
        let store = match store {
            Some(store) => store,
            None => {
                self.check_admin(&call).await?;
                users::read(&self.api, &call).await?
            }
        };
        let perm = store.role(&role).map_err(refused)?;
        Ok(Response::new(pb::AuthRoleGetResponse { header: self.header(&call).await, perm }))
    }

    pub async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Answer<pb::AuthRoleListResponse> {
        let (call, _) = plain(request);
        self.check_admin(&call).await?;
        let roles = users::read(&self.api, &call).await?.roles();
        Ok(Response::new(pb::AuthRoleListResponse { header: self.header(&call).await, roles }))
    }

    pub async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Answer<pb::AuthRoleDeleteResponse> {
        let (call, pb::AuthRoleDeleteRequest { role }) = plain(request);
        self.check_admin(&call).await?;
        let header =
            self.change(&call, format!("remove role {role:?}"), &|store| store.delete_role(&role)).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    pub async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let (call, pb::AuthRoleGrantPermissionRequest { name, perm }) = plain(request);
        self.check_admin(&call).await?;
        let permission = perm.ok_or_else(|| refused(PERMISSION_NOT_GIVEN))?;
        let kind = Type::try_from(permission.perm_type).map_err(|_| {
            let message = "quorate: the permission type is invalid; use READ, WRITE or READWRITE";
            refused(Refused::new(Code::InvalidArgument, message))
        })?;
        let what = format!("grant {} on {} to role {name:?}", kind.as_str_name(), keys_text(&permission));
        let header =
            self.change(&call, what, &|store| store.grant_permission(&name, permission.clone())).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    pub async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let (call, pb::AuthRoleRevokePermissionRequest { role, key, range_end }) = plain(request);
        self.check_admin(&call).await?;
        let permission = Permission { perm_type: 0, key, range_end };
        let what = format!("revoke {} from role {role:?}", keys_text(&permission));
        let header = self.change(&call, what, &|store| store.revoke_permission(&role, &permission)).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}
