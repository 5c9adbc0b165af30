//! Connections to an etcd cluster, and the keys that a benchmark writes there.

use bytes::Bytes;
use cli_support::{
    client::tls::open,
    failure::{Exit, Failure},
};
use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::{kv_client::KvClient, maintenance_client::MaintenanceClient};
use tonic::{
    Status,
    transport::{Channel, Endpoint as Transport},
};

use super::plan::Plan;

/// Keys that one request removes.
const REMOVE_MAX: i64 = 1_000;

/// Opens `count` connections to the endpoints in turn.
///
/// # Errors
/// If an endpoint does not respond.
pub async fn connect(plan: &Plan, count: u32) -> Result<Vec<Channel>, Failure> {
    let mut channels = Vec::new();
    for endpoint in plan.endpoints.iter().cycle().take(count as usize) {
        let transport = Transport::from_shared(endpoint.to_string())
            .map_err(|error| Failure::usage(format!("{endpoint}: {error}")))?
            .connect_timeout(plan.timeout)
            .timeout(plan.timeout);
        let tls = plan.tls.clone().filter(|_| endpoint.is_https());
        let channel = open(transport, tls).await.map_err(|error| {
            let reason = std::error::Error::source(&error).map_or_else(String::new, |why| format!(": {why}"));
            Failure::new(Exit::Unavailable, format!("{endpoint}: {error}{reason}"))
                .next("--endpoints names where etcd's API is served; `quorate dev` does so on 127.0.0.1:7600")
        })?;
        channels.push(channel);
    }
    Ok(channels)
}

/// Version of the first endpoint.
pub async fn version(channel: &Channel) -> Option<String> {
    let answer = MaintenanceClient::new(channel.clone()).status(pb::StatusRequest::default()).await;
    answer.ok().map(|answer| answer.into_inner().version)
}

/// Removes all keys of the benchmark, in steps, so that no single request is large.
///
/// # Errors
/// The first failure.
pub async fn clean_up(channel: &Channel, prefix: &str) -> Result<(), Failure> {
    let mut kv = KvClient::new(channel.clone());
    let end = after_prefix(prefix.as_bytes());
    loop {
        let page = pb::RangeRequest {
            key: Bytes::copy_from_slice(prefix.as_bytes()),
            range_end: end.clone(),
            limit: REMOVE_MAX,
            keys_only: true,
            ..Default::default()
        };
        let answer = kv.range(page).await.map_err(failed)?.into_inner();
        let (Some(first), Some(last)) = (answer.kvs.first(), answer.kvs.last()) else { return Ok(()) };
        let range_end = last.key.iter().copied().chain([0]).collect();
        let delete = pb::DeleteRangeRequest { key: first.key.clone(), range_end, prev_kv: false };
        kv.delete_range(delete).await.map_err(failed)?;
    }
}

/// The first key after all keys with this prefix, whose last byte must not be the highest.
fn after_prefix(prefix: &[u8]) -> Bytes {
    let (last, head) = prefix.split_last().expect("a prefix is not empty");
    head.iter().copied().chain([last + 1]).collect()
}

/// A status as a failure.
pub fn failed(status: Status) -> Failure {
    Failure::error(format!("{:?}: {}", status.code(), status.message()))
}
