//! The header with which clients find the leader of a key, in a keyspace with `hash = slots`.

use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use gateway::Gateway;
use types::contract::{KeyHash, Replication};

use crate::{path, receipt};

/// The responding node, the leader of each shard if it is known, and the default level of reads: `1;0,2,,1;strong`.
pub(super) const LEADERS: HeaderName = HeaderName::from_static("quorate-leaders");

/// The header of a response. It needs a receipt, which proves that the client may use the keyspace.
pub(super) fn header(gateway: &Gateway, uri: &Uri, response: &HeaderMap) -> Option<HeaderValue> {
    response.get(receipt::RECEIPT)?;
    let (view, (keyspace, _)) = (gateway.view().ok()?, path::split(uri)?);
    let contract = view
        .contract(keyspace)
        .filter(|it| it.hash == KeyHash::Slots && it.replication == Replication::Raft)?;
    let leader =
        |shard| view.leadership().leader(keyspace, shard).map_or(String::new(), |node| node.0.to_string());
    let leaders: Vec<String> = (0..contract.shards).map(leader).collect();
    format!("{};{};{}", gateway.node_id().0, leaders.join(","), contract.read).try_into().ok()
}
