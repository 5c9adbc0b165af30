//! Warns of the data that etcd has besides the keys and leases of its gRPC API.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use etcd::pb::etcdserverpb::{AuthUserListRequest, StatusRequest};
use http::{Request, StatusCode, header::HOST};
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{net::TcpStream, time::timeout};
use tonic::{Code, body::Body};
use tower::ServiceExt;

use super::report::{Report, some_names};
use crate::etcd_client::Etcd;

const LISTING_TIMEOUT: Duration = Duration::from_secs(10);
const LISTING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The first minor version of etcd 3 without the v2 API.
const MINOR_WITHOUT_V2: u32 = 6;

/// The keys of the v2 API are a part only of a migration that `is_whole`, without a prefix.
pub async fn warn(source: &Etcd, is_whole: bool, report: &Report) {
    match source.call(async |etcd| etcd.auth().user_list(AuthUserListRequest {}).await).await {
        Ok(listed) if listed.get_ref().users.is_empty() => {}
        Err(refused) if refused.code() == Code::Unimplemented => {}
        _ => report.warn("etcd's users and roles are not copied; create them again"),
    }
    let status = source.call(async |etcd| etcd.maintenance().status(StatusRequest {}).await).await;
    let minor = status.ok().and_then(|status| status.get_ref().version.split('.').nth(1)?.parse().ok());
    if !is_whole || minor >= Some(MINOR_WITHOUT_V2) {
        return;
    }
    let found = match timeout(LISTING_TIMEOUT, list_v2(source)).await.unwrap_or_else(|late| Err(late.into()))
    {
        Ok((StatusCode::NOT_FOUND, _)) => return,
        Ok((StatusCode::OK, body)) => {
            let listing: Value = serde_json::from_slice(&body).unwrap_or_default();
            match listing["node"]["nodes"].as_array() {
                Some(nodes) => {
                    format!("it has {}", some_names(nodes.iter().filter_map(|node| node["key"].as_str())))
                }
                None => "it lists none, but hides the names that begin with _".to_owned(),
            }
        }
        Ok((status, _)) => format!("it may have some, since their listing failed with {status}"),
        Err(error) => format!("it may have some, since their listing failed: {error}"),
    };
    report.omit(format!("the keys of etcd's v2 API are not copied; {found}"));
}

/// Without TLS, etcd treats all of HTTP/2 as gRPC, so the request needs a connection with HTTP/1.1.
async fn list_v2(source: &Etcd) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let request = Request::get("/v2/keys/");
    let response = if source.uri.scheme_str() == Some("https") {
        source.channel.clone().oneshot(request.body(Body::empty())?).await?
    } else {
        let address = source.uri.authority().map_or("", |authority| authority.as_str());
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(TcpStream::connect(address).await?)).await?;
        tokio::spawn(connection);
        sender.send_request(request.header(HOST, address).body(Body::empty())?).await?.map(Body::new)
    };
    Ok((response.status(), Limited::new(response.into_body(), LISTING_BYTES_MAX).collect().await?.to_bytes()))
}
