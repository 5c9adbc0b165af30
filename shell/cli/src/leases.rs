//! `quorate lease`: grants, keeps alive, shows, lists and revokes leases.

use http::Method;
use serde_json::{Value, json};
use types::LeaseId;

use crate::{
    args::{Connection, Grant, LeaseCommand, Leases, NamedLease},
    client::{Repeat, api::encode},
    failure::Failure,
    keyspaces::{self, contract_of},
    output::say,
};

/// Runs `quorate lease`.
///
/// # Errors
/// If the cluster rejects the request or does not answer.
pub async fn run(command: LeaseCommand, json: bool) -> Result<(), Failure> {
    match command {
        LeaseCommand::Grant(args) => grant(&args, json).await,
        LeaseCommand::KeepAlive(args) => keep_alive(&args, json).await,
        LeaseCommand::Revoke(args) => revoke(&args, json).await,
        LeaseCommand::Show(args) => show(&args, json).await,
        LeaseCommand::List(args) => list(&args, json).await,
    }
}

/// Returns the HTTP path of a keyspace's leases, or of one lease.
pub fn path(keyspace: &str, lease: Option<LeaseId>) -> String {
    let leases = format!("/v1/keyspaces/{}/leases", encode(keyspace.as_bytes()));
    lease.map_or(leases.clone(), |lease| format!("{leases}/{lease}"))
}

async fn grant(args: &Grant, json: bool) -> Result<(), Failure> {
    let Connection { keyspace, .. } = &args.connection;
    let mut body = json!({"ttl_ms": args.ttl_ms, "beside": args.beside});
    if let Some(id) = args.id {
        body["id"] = json!(id);
    }
    let answer =
        args.connection.client()?.ask(Method::POST, path(keyspace, None), Some(body), Repeat::Once).await?;
    if json {
        say!("{answer}");
    } else {
        say!("granted lease {}, {} ms from the start of the request", text(&answer["id"]), answer["ttl_ms"]);
    }
    Ok(())
}

async fn keep_alive(args: &NamedLease, json: bool) -> Result<(), Failure> {
    let path = path(&args.connection.keyspace, Some(args.lease)) + "/keepalive";
    let answer = args.connection.client()?.ask(Method::POST, path, None, Repeat::Read).await?;
    if json {
        say!("{answer}");
    } else {
        say!("lease {} lives {} ms from the start of the request", args.lease, answer["remaining_ms"]);
    }
    Ok(())
}

async fn revoke(args: &NamedLease, json: bool) -> Result<(), Failure> {
    let path = path(&args.connection.keyspace, Some(args.lease));
    let answer = args.connection.client()?.ask(Method::DELETE, path, None, Repeat::Once).await?;
    if json {
        say!("{answer}");
    } else {
        say!("revoked lease {}, and removed its keys: {}", args.lease, answer["keys"]);
    }
    Ok(())
}

async fn show(args: &NamedLease, json: bool) -> Result<(), Failure> {
    let path = path(&args.connection.keyspace, Some(args.lease));
    let answer = args.connection.client()?.ask(Method::GET, path, None, Repeat::Read).await?;
    if json {
        say!("{answer}");
        return Ok(());
    }
    say!("lease {} of {} ms, {} ms left", args.lease, answer["ttl_ms"], answer["remaining_ms"]);
    for key in answer["keys"].as_array().into_iter().flatten() {
        say!("{}", text(&key["key"]));
    }
    Ok(())
}

async fn list(args: &Leases, json: bool) -> Result<(), Failure> {
    let client = args.connection.client()?;
    let mut leases: Vec<Value> = Vec::new();
    let shards = match args.shard {
        Some(shard) => shard..=shard,
        None => {
            let path = format!("/{}", encode(args.connection.keyspace.as_bytes()));
            let keyspace = keyspaces::get(&client, &path).await?;
            0..=contract_of(&keyspace["contract"])?.shards.saturating_sub(1)
        }
    };
    for shard in shards {
        let mut after = String::new();
        loop {
            let path = format!("{}?shard={shard}{after}", path(&args.connection.keyspace, None));
            let mut page = client.ask(Method::GET, path, None, Repeat::Read).await?;
            if let Value::Array(found) = page["leases"].take() {
                leases.extend(found);
            }
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
    }
    if json {
        say!("{}", json!({"leases": leases}));
        return Ok(());
    }
    for lease in leases {
        say!("{}\t{} ms\t{} keys", text(&lease["id"]), lease["ttl_ms"], lease["keys"]);
    }
    Ok(())
}

/// Returns a string field of a response; empty if the field is not a string.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
