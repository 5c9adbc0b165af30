//! The JSON gateway: etcd's API as JSON over HTTP, at `/v3/` of the API's port, compatible with grpc-gateway (1.16,
//! used by etcd 3.5). It also serves etcd's other web resources: `/version`, `/metrics` and probes.
//!
//! The gateway is a client of the gRPC services in the same process, so its calls have the same limits, checks and
//! errors. One line of [`routes`] is one method of a service.
//!
//! Names are those of the messages' definitions (their camel-case forms are accepted too). 64-bit integers are strings,
//! bytes are base64, and default values are omitted. A stream of responses is one line of JSON each. Web pages of other
//! origins may not read the responses; etcd allows all origins.

mod body;
mod call;
mod failure;
mod probes;
#[cfg(test)]
mod tests;

use axum::{
    Extension, Json, Router,
    extract::Request,
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use etcd::pb::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use gateway::METRICS_CONTENT_TYPE;
use http_body_util::Either;
use serde::Serialize;
use tonic::Status;
use tower::Service;

use self::call::{JsonMethod, Kind};
use super::{
    EtcdApi, Services,
    auth::Connection,
    call::{Call, OWN_PREFIX},
    calls::AnyBody,
};

/// The API's services over HTTP. gRPC calls pass unchanged; other requests go through the gateway.
#[derive(Clone)]
pub(super) struct App {
    grpc: Services,
    web: Router,
    pub api: EtcdApi,
}

impl App {
    /// An application with these services.
    pub(super) fn new(grpc: Services, api: &EtcdApi) -> App {
        let web = Router::new()
            .nest("/v3", routes())
            // Prefix that etcd 3.3 introduced and 3.5 still serves.
            .nest("/v3beta", routes())
            .merge(probes::routes())
            .route("/version", get(version))
            .route("/metrics", get(metrics))
            .fallback(|| async { (StatusCode::NOT_FOUND, "404 page not found\n") })
            .method_not_allowed_fallback(no_method)
            .layer(middleware::from_fn(reject_other_sites));
        App { grpc, web, api: api.clone() }
    }

    /// Responds to a request.
    pub(super) async fn answer(&self, connection: &Connection, mut request: Request) -> Response<AnyBody> {
        connection.client().detect_proxy(request.version(), request.headers());
        let kind = request.headers().get(header::CONTENT_TYPE);
        let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if let Some(refusal) = refuse_guards(&request) {
            return if is_grpc { refusal.into_http() } else { failure::response(&refusal) }
                .map(Either::Right);
        }
        if !is_grpc {
            // As in etcd, a certificate identifies the user of gRPC calls only: calls through the gateway have a token,
            // or no user.
            let (grpc, api, connection) =
                (self.grpc.clone(), self.api.clone(), connection.without_certificate());
            request.extensions_mut().insert(JsonGateway { grpc, api, connection });
            // Boxed, so that the future of a gRPC call stays small.
            let Ok(response) = Box::pin(self.web.clone().call(request)).await;
            return response.map(Either::Right);
        }
        self.grpc.answer(connection, request).await
    }
}

/// Refuses a call with a guard that it would not honour: a header of the HTTP API, or misspelled metadata.
fn refuse_guards(request: &Request) -> Option<Status> {
    const GUARDS: [&str; 4] = ["idempotency-key", "if-match", "if-none-match", "if-unmodified-since"];
    const OWN: [&str; 8] =
        ["ack", "idempotency-key", "phases", "read", "receipt", "retry-age-ms", "session", "takes-notices"];
    let is_ignored = |name: &str| {
        let name = name.strip_prefix(call::METADATA_PREFIX).unwrap_or(name);
        name.strip_prefix(OWN_PREFIX).map_or_else(|| GUARDS.contains(&name), |own| !OWN.contains(&own))
    };
    let guard = request.headers().keys().find(|name| is_ignored(name.as_str()))?;
    (!request.method().is_safe()).then(|| {
        Status::invalid_argument(format!(
            "quorate: the call was not applied: the etcd API does not accept the header {guard}; check its \
             spelling, and put conditions into a transaction"
        ))
    })
}

/// State of one request, for its handler.
#[derive(Clone)]
struct JsonGateway {
    grpc: Services,
    api: EtcdApi,
    connection: Connection,
}

async fn metrics(Extension(gateway): Extension<JsonGateway>, headers: HeaderMap) -> Response {
    let text = async {
        let call = Call::plain(gateway.connection.caller(&gateway.api, "/metrics", &headers).await?);
        gateway.api.gateway().metrics_text(&call.caller).await.map_err(|problem| call.status(&problem))
    };
    match text.await {
        Ok(text) => ([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], text).into_response(),
        Err(status) => failure::response(&status),
    }
}

/// Path of each method: the paths in etcd's definitions, and the older ones that etcd still serves.
fn routes() -> Router {
    macro_rules! routes {
        ($($path:literal $kind:ident $method:literal $asked:path, $answered:path;)*) => {
            [$(($path, JsonMethod::new::<$asked, $answered>($method, Kind::$kind))),*]
        };
    }
    let methods = routes! {
        "/kv/range" Unary "/etcdserverpb.KV/Range" pb::RangeRequest, pb::RangeResponse;
        "/kv/put" Unary "/etcdserverpb.KV/Put" pb::PutRequest, pb::PutResponse;
        "/kv/deleterange" Unary "/etcdserverpb.KV/DeleteRange" pb::DeleteRangeRequest, pb::DeleteRangeResponse;
        "/kv/txn" Unary "/etcdserverpb.KV/Txn" pb::TxnRequest, pb::TxnResponse;
        "/kv/compaction" Unary "/etcdserverpb.KV/Compact" pb::CompactionRequest, pb::CompactionResponse;
        "/watch" Streams "/etcdserverpb.Watch/Watch" pb::WatchRequest, pb::WatchResponse;
        "/lease/grant" Unary "/etcdserverpb.Lease/LeaseGrant" pb::LeaseGrantRequest, pb::LeaseGrantResponse;
        "/lease/revoke" Unary "/etcdserverpb.Lease/LeaseRevoke" pb::LeaseRevokeRequest, pb::LeaseRevokeResponse;
        "/kv/lease/revoke" Unary "/etcdserverpb.Lease/LeaseRevoke" pb::LeaseRevokeRequest, pb::LeaseRevokeResponse;
        "/lease/keepalive" Streams "/etcdserverpb.Lease/LeaseKeepAlive" pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse;
        "/lease/timetolive" Unary "/etcdserverpb.Lease/LeaseTimeToLive" pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse;
        "/kv/lease/timetolive" Unary "/etcdserverpb.Lease/LeaseTimeToLive" pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse;
        "/lease/leases" Unary "/etcdserverpb.Lease/LeaseLeases" pb::LeaseLeasesRequest, pb::LeaseLeasesResponse;
        "/kv/lease/leases" Unary "/etcdserverpb.Lease/LeaseLeases" pb::LeaseLeasesRequest, pb::LeaseLeasesResponse;
        "/cluster/member/add" Unary "/etcdserverpb.Cluster/MemberAdd" pb::MemberAddRequest, pb::MemberAddResponse;
        "/cluster/member/remove" Unary "/etcdserverpb.Cluster/MemberRemove" pb::MemberRemoveRequest, pb::MemberRemoveResponse;
        "/cluster/member/update" Unary "/etcdserverpb.Cluster/MemberUpdate" pb::MemberUpdateRequest, pb::MemberUpdateResponse;
        "/cluster/member/list" Unary "/etcdserverpb.Cluster/MemberList" pb::MemberListRequest, pb::MemberListResponse;
        "/cluster/member/promote" Unary "/etcdserverpb.Cluster/MemberPromote" pb::MemberPromoteRequest, pb::MemberPromoteResponse;
        "/maintenance/alarm" Unary "/etcdserverpb.Maintenance/Alarm" pb::AlarmRequest, pb::AlarmResponse;
        "/maintenance/status" Unary "/etcdserverpb.Maintenance/Status" pb::StatusRequest, pb::StatusResponse;
        "/maintenance/defragment" Unary "/etcdserverpb.Maintenance/Defragment" pb::DefragmentRequest, pb::DefragmentResponse;
        "/maintenance/hash" Unary "/etcdserverpb.Maintenance/HashKV" pb::HashKvRequest, pb::HashKvResponse;
        "/maintenance/hashkv" Unary "/etcdserverpb.Maintenance/HashKV" pb::HashKvRequest, pb::HashKvResponse;
        "/maintenance/snapshot" Stream "/etcdserverpb.Maintenance/Snapshot" pb::SnapshotRequest, pb::SnapshotResponse;
        "/maintenance/transfer-leadership" Unary "/etcdserverpb.Maintenance/MoveLeader" pb::MoveLeaderRequest, pb::MoveLeaderResponse;
        "/maintenance/downgrade" Unary "/etcdserverpb.Maintenance/Downgrade" pb::DowngradeRequest, pb::DowngradeResponse;
        "/auth/enable" Unary "/etcdserverpb.Auth/AuthEnable" pb::AuthEnableRequest, pb::AuthEnableResponse;
        "/auth/disable" Unary "/etcdserverpb.Auth/AuthDisable" pb::AuthDisableRequest, pb::AuthDisableResponse;
        "/auth/status" Unary "/etcdserverpb.Auth/AuthStatus" pb::AuthStatusRequest, pb::AuthStatusResponse;
        "/auth/authenticate" Unary "/etcdserverpb.Auth/Authenticate" pb::AuthenticateRequest, pb::AuthenticateResponse;
        "/auth/user/add" Unary "/etcdserverpb.Auth/UserAdd" pb::AuthUserAddRequest, pb::AuthUserAddResponse;
        "/auth/user/get" Unary "/etcdserverpb.Auth/UserGet" pb::AuthUserGetRequest, pb::AuthUserGetResponse;
        "/auth/user/list" Unary "/etcdserverpb.Auth/UserList" pb::AuthUserListRequest, pb::AuthUserListResponse;
        "/auth/user/delete" Unary "/etcdserverpb.Auth/UserDelete" pb::AuthUserDeleteRequest, pb::AuthUserDeleteResponse;
        "/auth/user/changepw" Unary "/etcdserverpb.Auth/UserChangePassword" pb::AuthUserChangePasswordRequest, pb::AuthUserChangePasswordResponse;
        "/auth/user/grant" Unary "/etcdserverpb.Auth/UserGrantRole" pb::AuthUserGrantRoleRequest, pb::AuthUserGrantRoleResponse;
        "/auth/user/revoke" Unary "/etcdserverpb.Auth/UserRevokeRole" pb::AuthUserRevokeRoleRequest, pb::AuthUserRevokeRoleResponse;
        "/auth/role/add" Unary "/etcdserverpb.Auth/RoleAdd" pb::AuthRoleAddRequest, pb::AuthRoleAddResponse;
        "/auth/role/get" Unary "/etcdserverpb.Auth/RoleGet" pb::AuthRoleGetRequest, pb::AuthRoleGetResponse;
        "/auth/role/list" Unary "/etcdserverpb.Auth/RoleList" pb::AuthRoleListRequest, pb::AuthRoleListResponse;
        "/auth/role/delete" Unary "/etcdserverpb.Auth/RoleDelete" pb::AuthRoleDeleteRequest, pb::AuthRoleDeleteResponse;
        "/auth/role/grant" Unary "/etcdserverpb.Auth/RoleGrantPermission" pb::AuthRoleGrantPermissionRequest, pb::AuthRoleGrantPermissionResponse;
        "/auth/role/revoke" Unary "/etcdserverpb.Auth/RoleRevokePermission" pb::AuthRoleRevokePermissionRequest, pb::AuthRoleRevokePermissionResponse;
        "/lock/lock" Unary "/v3lockpb.Lock/Lock" lock::LockRequest, lock::LockResponse;
        "/lock/unlock" Unary "/v3lockpb.Lock/Unlock" lock::UnlockRequest, lock::UnlockResponse;
        "/election/campaign" Unary "/v3electionpb.Election/Campaign" election::CampaignRequest, election::CampaignResponse;
        "/election/proclaim" Unary "/v3electionpb.Election/Proclaim" election::ProclaimRequest, election::ProclaimResponse;
        "/election/leader" Unary "/v3electionpb.Election/Leader" election::LeaderRequest, election::LeaderResponse;
        "/election/observe" Stream "/v3electionpb.Election/Observe" election::LeaderRequest, election::LeaderResponse;
        "/election/resign" Unary "/v3electionpb.Election/Resign" election::ResignRequest, election::ResignResponse;
    };
    let add = |router: Router, (path, method): (&str, JsonMethod)| {
        router.route(path, post(move |Extension(gateway), request| method.call(gateway, request)))
    };
    methods
        .into_iter()
        .fold(Router::new(), add)
        .fallback(|| async { (StatusCode::NOT_FOUND, "Not Found\n") })
        .method_not_allowed_fallback(no_method)
}

/// Rejects requests that web browsers send on behalf of other sites. Browsers cannot send gRPC's content type
/// without a preflight request, which is rejected.
async fn reject_other_sites(
    Extension(json): Extension<JsonGateway>,
    request: Request,
    next: Next,
) -> Response {
    let gateway = json.api.gateway();
    let Err(problem) = gateway.sites(json.connection.client()).check(request.uri(), request.headers()) else {
        return next.run(request).await;
    };
    gateway.note_denial(json.connection.client(), "use", problem.message.clone());
    failure::response(&Status::permission_denied(format!(
        "quorate: {}; {}",
        problem.message, problem.next_step
    )))
}

#[derive(Serialize)]
struct Version {
    etcdserver: &'static str,
    etcdcluster: &'static str,
    storage: &'static str,
}

/// The etcd version whose API this is.
async fn version() -> Json<Version> {
    Json(Version { etcdserver: etcd::VERSION, etcdcluster: etcd::VERSION, storage: etcd::VERSION })
}

async fn no_method() -> impl IntoResponse {
    (StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n")
}
