//! `quorate lease`: grants, keeps alive, shows, lists and revokes leases.

use quorate::api::leases::LeaseGrant;
use serde_json::json;

use crate::{
    args::{Grant, LeaseCommand, Leases, NamedLease},
    client::Call,
    failure::Failure,
    output::{say, say_result, verbatim_items},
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

async fn grant(args: &Grant, json: bool) -> Result<(), Failure> {
    let grant = LeaseGrant { ttl_ms: args.ttl_ms, id: args.id, beside: args.beside.clone() };
    let answer = args.connection.keyspace()?.grant_lease(&grant).send().await?;
    say_result!(
        json,
        answer.json(),
        "granted lease {}, {} ms from the start of the request",
        answer.id,
        answer.ttl_ms
    );
    Ok(())
}

async fn keep_alive(args: &NamedLease, json: bool) -> Result<(), Failure> {
    let answer = args.connection.keyspace()?.renew_lease(args.lease).send().await?;
    say_result!(
        json,
        answer.json(),
        "lease {} lives {} ms from the start of the request",
        args.lease,
        answer.remaining_ms
    );
    Ok(())
}

async fn revoke(args: &NamedLease, json: bool) -> Result<(), Failure> {
    let answer = args.connection.keyspace()?.revoke_lease(args.lease).send().await?;
    say_result!(json, answer.json(), "revoked lease {}, and removed its keys: {}", args.lease, answer.keys);
    Ok(())
}

async fn show(args: &NamedLease, json: bool) -> Result<(), Failure> {
    let answer = args.connection.keyspace()?.describe_lease(args.lease).send().await?;
    if json {
        say!("{}", answer.json());
        return Ok(());
    }
    say!("lease {} of {} ms, {} ms left", args.lease, answer.ttl_ms, answer.remaining_ms);
    for key in &answer.keys {
        say!("{}", key.key_encoded);
    }
    Ok(())
}

async fn list(args: &Leases, json: bool) -> Result<(), Failure> {
    let keyspace = args.connection.keyspace()?;
    let (mut leases, mut documents) = (Vec::new(), Vec::new());
    let shards = match args.shard {
        Some(shard) => shard..=shard,
        None => 0..=keyspace.describe().send().await?.keyspace.contract.shards.unwrap_or(1).saturating_sub(1),
    };
    for shard in shards {
        let mut after = None;
        loop {
            let page = keyspace.leases(shard, after).send().await?;
            documents.extend(verbatim_items(&page, "leases"));
            after = page.next;
            leases.extend(page.into_result().leases);
            if after.is_none() {
                break;
            }
        }
    }
    if json {
        say!("{}", json!({"leases": documents}));
        return Ok(());
    }
    for lease in leases {
        say!("{}\t{} ms\t{} keys", lease.id, lease.ttl_ms, lease.keys);
    }
    Ok(())
}
