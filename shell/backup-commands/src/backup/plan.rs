//! Sends a restore's list of contents to a node, which accepts or refuses it.
//!
//! If the list is too long to send, the command reads the cluster's facts, and applies the same rules.

use std::collections::BTreeMap;

use backups::plan::{ClusterFacts, StreamNames, missing_grant};
use cli_support::{
    client::{Call, for_long_requests},
    failure::{Exit, Failure},
    streams::{group_names, stream_names},
    upgrade,
};
use quorate::{
    Client, Read,
    api::{
        backup::{CONTENTS_BYTES_MAX, RestoreContents, RestorePlan},
        nodes::{Membership, Node},
    },
};
use types::{ErrorCode, Problem};

use super::{keyspaces, restrictions::Restrictions, target::Target};

/// The plan of an accepted restore.
///
/// # Errors
/// If the restore is refused, or the cluster does not respond. Nothing was changed.
pub async fn request(
    target: &Target,
    contents: &RestoreContents,
    restrictions: &Restrictions,
) -> Result<RestorePlan, Failure> {
    let client = target.client();
    if serde_json::to_vec(contents).is_ok_and(|list| list.len() <= CONTENTS_BYTES_MAX) {
        let plan =
            for_long_requests(client).check_restore(target.id(), target.replaces(), contents).send().await?;
        return Ok(plan.into_result());
    }
    Box::pin(facts_of(client, contents, restrictions))
        .await?
        .plan(contents, target.replaces())
        .map_err(refused)
}

async fn facts_of(
    client: &Client,
    contents: &RestoreContents,
    restrictions: &Restrictions,
) -> Result<ClusterFacts, Failure> {
    let (known, voters) = keyspaces(client, false).await?;
    let contracts: BTreeMap<_, _> =
        known.into_iter().map(|keyspace| (keyspace.name, keyspace.contract)).collect();
    let mut names = BTreeMap::new();
    for saved in &contents.keyspaces {
        let name = &saved.name;
        if !restrictions.allows("admin", Some(name)) {
            let flag = if contracts.contains_key(name) { "" } else { " --before-creation" };
            return Err(refused(missing_grant(name, &format!("admin --keyspace {name}{flag}"))));
        }
        if contracts.contains_key(name) {
            let (streams, groups) = (stream_names(client, name).await?, group_names(client, name).await?);
            names.insert(name.clone(), StreamNames { streams, groups, ..StreamNames::default() });
        }
    }
    Ok(ClusterFacts {
        version: cluster_version(client).await?,
        voters,
        hosts: hosts(client).await?,
        may_operate: restrictions.allows("operate", None),
        protections: restrictions.protections.clone(),
        contracts,
        names,
    })
}

/// The failure for a refusal by the rules.
pub fn refused(problem: Problem) -> Failure {
    let exit = if problem.code == ErrorCode::Conflict { Exit::Conflict } else { Exit::Error };
    Failure { code: Some(problem.code.name().to_owned()), ..Failure::new(exit, problem.message) }
        .next(problem.next_step)
}

/// Number of the nodes that can get shards of a balanced keyspace.
async fn hosts(client: &Client) -> Result<u32, Failure> {
    let listed = client.nodes().read(Read::Strong).send().await?.into_result();
    let is_host = |node: &&Node| match node.membership {
        Membership::Voter => true,
        Membership::Learner => listed.data_nodes.contains(&node.node) && !node.changing,
        _ => false,
    };
    Ok(listed.nodes.iter().filter(is_host).count() as u32)
}

/// The cluster's version. A user who may not read it gets the floor.
async fn cluster_version(client: &Client) -> Result<u32, Failure> {
    match upgrade::ask(client, Client::upgrade).await {
        Err(failure) if failure.code.as_deref() == Some("PERMISSION_DENIED") => Ok(types::versions::FLOOR),
        status => Ok(status?.cluster_version),
    }
}
