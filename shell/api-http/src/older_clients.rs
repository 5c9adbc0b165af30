//! Contracts for the command lines up to release 0.3.0, which reject the fields of later releases.
//!
//! Such a client does not see these fields. Its changes and its backups keep them nevertheless.

use axum::http::{HeaderMap, header};
use backup::{Kind, Section, Shard};
use gateway::{NodeHandle, Scope};
use node::{CatalogOp, ContractChange};
use serde_json::Value;
use tokio::time::Instant;
use types::{Contract, ErrorCode, Problem};

use crate::params;

/// Whether a request is from the Rust client or the command line up to release 0.3.0. These do not name their release,
/// but they always send a time limit, and none of the headers that HTTP libraries add.
pub(crate) fn is_older(headers: &HeaderMap) -> bool {
    let usual = [header::USER_AGENT, header::ACCEPT, header::ACCEPT_ENCODING];
    headers.contains_key(params::TIMEOUT) && !usual.iter().any(|name| headers.contains_key(name))
}

/// A contract in the list of keyspaces. An older `quorate plan` assumes that the voters are the replicas, and skips a
/// keyspace only if it has fewer. No voter is certain to keep a balanced shard, so 0 replaces a misleading number.
pub(crate) fn listed(contract: Contract, voters: u32) -> Contract {
    let misleads = contract.is_placed() && contract.replicas >= Some(voters);
    Contract {
        replicas: if misleads { Some(0) } else { contract.replicas },
        ..backups::without_later_fields(contract)
    }
}

/// Adds the hidden fields of the existing contract to its replacement, unless the request's body names them. The
/// catalog itself keeps a balanced keyspace's placement and replicas.
pub(crate) fn completed(mut wanted: Contract, body: &[u8], existing: &Contract) -> Contract {
    let named: Value = serde_json::from_slice(body).unwrap_or_default();
    if named.get("hash").is_none() {
        wanted.hash = existing.hash;
    }
    if named.get("redis_database").is_none() {
        wanted.redis_database = existing.redis_database;
    }
    if existing.is_placed() && wanted.replicas == Some(0) {
        wanted.replicas = None;
    }
    wanted
}

/// An older `quorate restore` creates a keyspace without the hidden fields. At the head of a shard, this sets the field
/// that can still change, and refuses a keyspace that lacks the others.
pub(crate) async fn restore_hidden_fields(
    node: &NodeHandle,
    keyspace: &str,
    section: &Section,
    deadline: Instant,
) -> Result<(), Problem> {
    let Some(saved) = whole_contract(section) else { return Ok(()) };
    let scope = || Scope::new(keyspace.to_owned(), deadline.saturating_duration_since(Instant::now()));
    let (found, _) = node.keyspace(scope()).await?;
    if (saved.placement, saved.hash) != (found.contract.placement, found.contract.hash) {
        let message = format!(
            "keyspace {keyspace} needs placement = {} and hash = {}, which this client does not know",
            saved.placement.name(),
            saved.hash.name()
        );
        let step = "restore the same backup with --replace and the command line of the cluster's release";
        return Err(Problem::not_applied(ErrorCode::InvalidArgument, message, step));
    }
    if saved.redis_database && !found.contract.redis_database {
        let to = ContractChange::Whole(Contract { redis_database: true, ..found.contract });
        node.catalog(scope(), CatalogOp::Alter { to, version: Some(found.version) }).await?;
    }
    Ok(())
}

fn whole_contract(section: &Section) -> Option<Contract> {
    if section.kind() != Kind::Shard {
        return None;
    }
    let head: Shard = section.record().ok()?;
    serde_json::from_str(&head.whole_contract?).ok()
}
