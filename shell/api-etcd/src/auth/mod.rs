//! Users, roles and permissions: the service `Auth`, and the check before all services that authenticates callers
//! and checks their permissions. The rules are in `etcd::auth`.
//!
//! The users and roles are a record in the meta group: replicated, the same on every node, changed by
//! compare-and-set. While checks are on, a call is checked against the newest version, confirmed by the meta
//! group's leader. A serializable read that this node answers alone is checked against the node's own copy. That
//! copy also says whether checks are on, so an API without users has no extra cost. A call that was checked before
//! a change of permissions may still run after it.

mod check;
mod keeper;
mod passwords;
mod refusals;
mod token;

use etcd::{
    auth::Store,
    error::{AUTH_FAILED, AUTH_NOT_ENABLED, Code, NO_PASSWORD_USER, PERMISSION_NOT_GIVEN, Refused},
    pb::{authpb::Permission, etcdserverpb as pb},
};
use etcd_rpc::etcdserverpb::auth_server;
use tonic::{Request, Response, Status};

pub(super) use self::{
    check::{check, check_message},
    keeper::Keeper,
    refusals::Refusals,
};
use super::{call::caller_of, door::refused};

/// The service `Auth`.
#[derive(Debug)]
pub(super) struct Auth {
    keeper: Keeper,
}

impl Auth {
    pub fn new(keeper: Keeper) -> Auth {
        Auth { keeper }
    }

    /// The password hash to store: of the password in the request, or the hash that the client sent instead.
    async fn hashed(&self, password: String, hashed: &str) -> Result<Vec<u8>, Status> {
        if password.is_empty() && !hashed.is_empty() {
            return passwords::given(hashed).map_err(refused);
        }
        self.keeper.passwords().hash(password).await.map_err(refused)
    }
}

type Answer<T> = Result<Response<T>, Status>;

macro_rules! changes {
    ($self:ident, $caller:ident, $response:ident, $change:expr) => {{
        $self.keeper.change(&$caller, $change).await?;
        let header = Some($self.keeper.header(&$caller).await);
        Ok(Response::new(pb::$response { header }))
    }};
}

#[tonic::async_trait]
impl auth_server::Auth for Auth {
    async fn auth_enable(&self, request: Request<pb::AuthEnableRequest>) -> Answer<pb::AuthEnableResponse> {
        let caller = caller_of(request.extensions());
        let secret = token::secret()?;
        changes!(self, caller, AuthEnableResponse, |store: &mut Store| store.enable(secret.clone()))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        let caller = caller_of(request.extensions());
        changes!(self, caller, AuthDisableResponse, |store: &mut Store| {
            store.disable();
            Ok(())
        })
    }

    async fn auth_status(&self, request: Request<pb::AuthStatusRequest>) -> Answer<pb::AuthStatusResponse> {
        let caller = caller_of(request.extensions());
        let store = self.keeper.newest(&caller).await?;
        Ok(Response::new(pb::AuthStatusResponse {
            header: Some(self.keeper.header(&caller).await),
            enabled: store.is_enabled(),
            auth_revision: store.revision(),
        }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let caller = caller_of(request.extensions());
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let store = self.keeper.newest(&caller).await?;
        if !store.is_enabled() {
            return Err(refused(AUTH_NOT_ENABLED));
        }
        let hash = match store.user(&name).map(|user| user.password.clone()) {
            Some(None) => return Err(refused(NO_PASSWORD_USER)),
            Some(Some(hash)) => Some(hash),
            None => None,
        };
        if !self.keeper.passwords().verify(password, hash).await.map_err(refused)? {
            return Err(refused(AUTH_FAILED));
        }
        let token = token::issue(&store, &name)?;
        Ok(Response::new(pb::AuthenticateResponse { header: Some(self.keeper.header(&caller).await), token }))
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> Answer<pb::AuthUserAddResponse> {
        let caller = caller_of(request.extensions());
        let pb::AuthUserAddRequest { name, password, options, hashed_password } = request.into_inner();
        let by_certificate = options.is_some_and(|options| options.no_password);
        let password =
            if by_certificate { None } else { Some(self.hashed(password, &hashed_password).await?) };
        changes!(self, caller, AuthUserAddResponse, |store: &mut Store| store
            .add_user(&name, password.clone()))
    }

    async fn user_get(&self, request: Request<pb::AuthUserGetRequest>) -> Answer<pb::AuthUserGetResponse> {
        let caller = caller_of(request.extensions());
        let store = self.keeper.newest(&caller).await?;
        let user = store.user(&request.get_ref().name);
        let user = user.ok_or_else(|| refused(etcd::error::USER_NOT_FOUND))?;
        Ok(Response::new(pb::AuthUserGetResponse {
            header: Some(self.keeper.header(&caller).await),
            roles: user.roles.iter().cloned().collect(),
        }))
    }

    async fn user_list(&self, request: Request<pb::AuthUserListRequest>) -> Answer<pb::AuthUserListResponse> {
        let caller = caller_of(request.extensions());
        let users = self.keeper.newest(&caller).await?.users();
        Ok(Response::new(pb::AuthUserListResponse { header: Some(self.keeper.header(&caller).await), users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Answer<pb::AuthUserDeleteResponse> {
        let caller = caller_of(request.extensions());
        let user = request.into_inner();
        changes!(self, caller, AuthUserDeleteResponse, |store: &mut Store| store.delete_user(&user.name))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let caller = caller_of(request.extensions());
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = request.into_inner();
        let password = self.hashed(password, &hashed_password).await?;
        changes!(self, caller, AuthUserChangePasswordResponse, |store: &mut Store| {
            store.change_password(&name, password.clone())
        })
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let caller = caller_of(request.extensions());
        let grant = request.into_inner();
        changes!(self, caller, AuthUserGrantRoleResponse, |store: &mut Store| store
            .grant_role(&grant.user, &grant.role))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let caller = caller_of(request.extensions());
        let revoke = request.into_inner();
        changes!(self, caller, AuthUserRevokeRoleResponse, |store: &mut Store| {
            store.revoke_role(&revoke.name, &revoke.role)
        })
    }

    async fn role_add(&self, request: Request<pb::AuthRoleAddRequest>) -> Answer<pb::AuthRoleAddResponse> {
        let caller = caller_of(request.extensions());
        let role = request.into_inner();
        changes!(self, caller, AuthRoleAddResponse, |store: &mut Store| store.add_role(&role.name))
    }

    async fn role_get(&self, request: Request<pb::AuthRoleGetRequest>) -> Answer<pb::AuthRoleGetResponse> {
        let caller = caller_of(request.extensions());
        let perm = self.keeper.newest(&caller).await?.role(&request.get_ref().role).map_err(refused)?;
        Ok(Response::new(pb::AuthRoleGetResponse { header: Some(self.keeper.header(&caller).await), perm }))
    }

    async fn role_list(&self, request: Request<pb::AuthRoleListRequest>) -> Answer<pb::AuthRoleListResponse> {
        let caller = caller_of(request.extensions());
        let roles = self.keeper.newest(&caller).await?.roles();
        Ok(Response::new(pb::AuthRoleListResponse { header: Some(self.keeper.header(&caller).await), roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Answer<pb::AuthRoleDeleteResponse> {
        let caller = caller_of(request.extensions());
        let role = request.into_inner();
        changes!(self, caller, AuthRoleDeleteResponse, |store: &mut Store| store.delete_role(&role.role))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let caller = caller_of(request.extensions());
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let permission = perm.ok_or_else(|| refused(PERMISSION_NOT_GIVEN))?;
        if etcd::pb::authpb::permission::Type::try_from(permission.perm_type).is_err() {
            let message = "quorate: the permission type is invalid; use READ, WRITE or READWRITE";
            return Err(refused(Refused::new(Code::InvalidArgument, message)));
        }
        changes!(self, caller, AuthRoleGrantPermissionResponse, |store: &mut Store| {
            store.grant_permission(&name, permission.clone())
        })
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let caller = caller_of(request.extensions());
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request.into_inner();
        let permission = Permission { perm_type: 0, key, range_end };
        changes!(self, caller, AuthRoleRevokePermissionResponse, |store: &mut Store| {
            store.revoke_permission(&role, &permission)
        })
    }
}
