//! `quorate node rebuild`: replaces the state of a replica that differs from the others.

use cli_support::status::endpoint_of;
use serde_json::json;

use crate::{
    args::Rebuild,
    client::{Call, only},
    failure::Failure,
    output::say_result,
};

/// `quorate node rebuild`.
///
/// # Errors
/// If the node does not respond, or rejects the request.
pub async fn rebuild(Rebuild { node, connection }: Rebuild, json: bool) -> Result<(), Failure> {
    let endpoint = endpoint_of(&connection, node).await?;
    let keyspace = &connection.keyspace;
    only(&connection.client()?, &endpoint).keyspace(keyspace).rebuild().send().await?;
    say_result!(
        json,
        json!({ "node": node, "keyspace": keyspace }),
        "node {node} rebuilds its replica of {keyspace}"
    );
    Ok(())
}
