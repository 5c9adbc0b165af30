//! The connection to a cluster's etcd API, for commands whose user also named a cluster by its HTTP API. The two APIs
//! have separate options, so the addresses of the etcd API could belong to another cluster.

use cli_support::{args::Connection, client::Call, failure::Failure};
use etcd::pb::etcdserverpb::StatusRequest;
use etcd_rpc::KEYSPACE_METADATA;

use crate::{
    args::EtcdConnection,
    etcd_client::{Etcd, failed},
};

const NAME_ADDRESSES: &str = "name the addresses of the cluster's etcd API with --etcd-endpoints";

/// The data that the user expects behind an etcd API.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedData<'a> {
    /// The cluster, by its HTTP API.
    pub cluster: Option<&'a Connection>,
    /// Name of the keyspace.
    pub keyspace: Option<&'a str>,
}

/// Connects to an etcd API, which `what` describes in messages.
///
/// # Errors
/// If an API does not answer, or the etcd API does not confirm that it serves the expected data.
pub async fn connect(to: &EtcdConnection, expected: ExpectedData<'_>, what: &str) -> Result<Etcd, Failure> {
    let cluster = match expected.cluster {
        Some(connection) => Some(connection.client()?.status().send().await?.into_result()),
        None => None,
    };
    let etcd = Etcd::connect(&to.endpoints(), to.access(), what).await.map_err(|failure| {
        if cluster.is_some() && to.is_default() { failure.next(NAME_ADDRESSES) } else { failure }
    })?;
    if cluster.is_none() && expected.keyspace.is_none() {
        return Ok(etcd);
    }
    let status =
        etcd.maintenance().status(StatusRequest {}).await.map_err(|refused| failed(what, &refused))?;
    let api = format!("the etcd API at {}", to.endpoints().join(","));
    // The etcd API reports the first half of the cluster's ID.
    let id = format!("{:016x}", status.get_ref().header.as_ref().map_or(0, |header| header.cluster_id));
    if let Some(cluster) = cluster.filter(|cluster| !cluster.cluster.starts_with(&id)) {
        let message =
            format!("{api} belongs to another cluster than the node at {}; nothing was done", cluster.http);
        return Err(Failure::usage(message).next(NAME_ADDRESSES));
    }
    let served = status.metadata().get(KEYSPACE_METADATA).and_then(|name| name.to_str().ok());
    match expected.keyspace {
        Some(name) if served != Some(name) => {
            let serves = served.map_or("does not report its keyspace".to_owned(), |served| {
                format!("serves keyspace {served:?}")
            });
            Err(Failure::usage(format!("--keyspace names {name:?}, but {api} {serves}; nothing was done"))
                .next("omit --keyspace, or save that keyspace with `quorate backup FILE --keyspace NAME`"))
        }
        _ => Ok(etcd),
    }
}
