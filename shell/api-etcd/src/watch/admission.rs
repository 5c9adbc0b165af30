//! The login and the permission of each requested watch. A rejected watch gets etcd's response, and the other watches
//! of its stream continue.

use std::sync::Arc;

use access::{Action, Need};
use axum::http::HeaderMap;
use etcd::{
    kv::touched::span,
    pb::etcdserverpb::WatchCreateRequest,
    watch::{self, EventOptions},
};
use gateway::PermittedWatch;
use tonic::Status;

use crate::{api::EtcdApi, auth::Connection, call::Call};

/// The credentials of a stream. They are checked for each watch, since checks may be switched on during a stream.
#[derive(Clone)]
pub(super) struct StreamLogin {
    pub connection: Connection,
    pub headers: Arc<HeaderMap>,
}

/// A valid watch that its caller may start.
pub(super) struct AdmittedWatch {
    pub watch: PermittedWatch,
    /// The id that the client has requested.
    pub id: i64,
    pub telling: EventOptions,
    pub has_progress: bool,
    /// The revision before the requested start; 0 without a start.
    pub after: u64,
}

impl StreamLogin {
    /// Whether the stream is that of etcd's Go client, which closes a cancelled watch without an error. Only that client
    /// sends this metadata.
    pub fn hides_cancellations(&self) -> bool {
        self.headers.contains_key("client-api-version")
    }

    /// The call with the stream's user.
    pub async fn log_in(&self, api: &EtcdApi, mut call: Call) -> Result<Call, Status> {
        call.caller = self.connection.log_in(api, &self.headers).await?;
        Ok(call)
    }
}

/// Checks a requested watch. A denial precedes the other errors.
pub(super) async fn admit(
    api: &EtcdApi,
    call: &Call,
    create: &WatchCreateRequest,
    buffer_bytes: u64,
) -> Result<AdmittedWatch, Status> {
    let asked = match watch::asked(create) {
        Ok(asked) => asked,
        Err(reason) => {
            api.check(
                call,
                &[Need::keys(Action::Read, api.keyspace(), span(&create.key, &create.range_end))],
            )
            .await?;
            return Err(Status::invalid_argument(reason));
        }
    };
    let request = node::WatchRequest {
        keyspace: api.keyspace().to_owned(),
        keys: asked.keys,
        shard: None,
        from: asked.from,
        prev: asked.telling.prev,
        outline: false,
        session: call.options.session.clone(),
        buffer_bytes,
    };
    let watch =
        api.node(&call.caller)?.permit_watch(request).await.map_err(|problem| call.status(&problem))?;
    let after = asked.from.map_or(0, |first| first - 1);
    Ok(AdmittedWatch {
        watch,
        id: create.watch_id,
        telling: asked.telling,
        has_progress: asked.progress,
        after,
    })
}

/// The reason for the cancellation of a denied watch, in the format in which Go prints a status.
pub(super) fn cancel_reason(denial: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", denial.code(), denial.message())
}
