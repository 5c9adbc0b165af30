//! `quorate node rebuild`: replaces the state of a replica that differs from the others.

use bytes::Bytes;
use http::Method;
use serde_json::json;

use crate::{
    args::Rebuild,
    client::{Repeat, Request, api::encode},
    failure::Failure,
    output::say,
    status::endpoint_of,
};

/// `quorate node rebuild`.
///
/// # Errors
/// If the node does not respond, or rejects the request.
pub async fn rebuild(Rebuild { node, connection }: Rebuild, json: bool) -> Result<(), Failure> {
    let endpoint = endpoint_of(&connection, node).await?;
    let keyspace = &connection.keyspace;
    let path = format!("/v1/keyspaces/{}/rebuild", encode(keyspace.as_bytes()));
    let request = Request { method: Method::POST, path, headers: Vec::new(), body: Bytes::new() };
    connection.client()?.only(endpoint).call(&request, Repeat::Keyed).await?;
    match json {
        true => say!("{}", json!({ "node": node, "keyspace": keyspace })),
        false => say!("node {node} rebuilds its replica of {keyspace}"),
    }
    Ok(())
}
