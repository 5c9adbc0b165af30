//! Prepares a cluster for a restore.
//!
//! Guarantee: versions, permissions, protections and existing data are checked for all keyspaces before any data is
//! deleted. A stream or consumer group that the backup lacks is never deleted.

use std::{sync::atomic::Ordering, time::Duration};

use backup::KeyspaceContent;
use cli_support::{
    client::only,
    failure::{Exit, Failure},
    progress::Progress,
    provisional::words::counted,
    streams::{all_pages, group_names, name_list, stream_names},
    upgrade,
};
use quorate::{Client, Keyspace};
use server::config::KEYSPACE_DEFAULT;
use tokio::time::{sleep, timeout};
use types::{Contract, ErrorCode, Feature, limits::GROUPS_MAX, versions};

use super::{
    ExistingKeyspace,
    changes::{self, Changes},
    check::KeyspaceDetails,
    interruption::Interruption,
    keyspaces, placement,
    restrictions::Restrictions,
    target::Target,
};

/// Time for the nodes to learn of a cluster version that was just raised.
const LAG_PAUSE: Duration = Duration::from_secs(1);

/// A keyspace of a backup that is to be restored.
#[derive(Clone, Copy)]
pub struct KeyspaceRestore<'a> {
    /// The keyspace's totals in the backup.
    pub content: &'a KeyspaceContent,
    /// The keyspace's streams and groups in the backup.
    pub details: &'a KeyspaceDetails,
    /// The keyspace's name in the target cluster.
    pub name: &'a str,
}

/// A keyspace of the backup, compared with the cluster.
struct KeyspacePlan<'a> {
    wanted: KeyspaceRestore<'a>,
    /// The contract for this cluster.
    contract: Contract,
    /// That contract with the placement of the existing keyspace, since an alteration moves no replicas.
    altered: Contract,
    exists: bool,
    /// Whether the keyspace exists with this contract.
    has_contract: bool,
    /// A field that differs and cannot be changed.
    fixed_field: Option<String>,
    /// A description of the keyspace's streams and groups that stay.
    kept: Option<String>,
    /// A sentence about each contract that changes.
    changes: Vec<String>,
}

/// Leaves each keyspace without keys, except those of an interrupted restore, and with its contract from the backup.
/// Returns a note for each keyspace that keeps streams or groups, and the listener for further signals.
///
/// # Errors
/// If a check fails, or the cluster rejects a contract. The error says which keyspaces were changed.
pub async fn prepare(
    target: &Target,
    wanted: &[KeyspaceRestore<'_>],
    cluster_state_version: Option<u32>,
    restrictions: &Restrictions,
    changes: &mut Changes,
    json: bool,
) -> Result<(Vec<String>, Interruption), Failure> {
    let client = target.client();
    let (known, nodes) = keyspaces(client, false).await?;
    check_version(client, wanted, cluster_state_version).await?;
    check_shards(&known, wanted)?;
    if target.replaces() {
        check_partial(&known, wanted)?;
    }
    let is_any_placed = wanted.iter().any(|wanted| wanted.content.contract.is_placed());
    let hosts = if is_any_placed { placement::hosts(client).await? } else { nodes };
    let mut plans = Vec::new();
    for wanted in wanted {
        let old =
            known.iter().find(|keyspace| keyspace.name == wanted.name).map(|keyspace| keyspace.contract);
        let contract = match wanted.content.contract.is_placed() {
            true => placement::fitted(wanted.content.contract, hosts),
            false => placement::of_existing(fitted(wanted.content, nodes), old.filter(Contract::is_placed)),
        };
        let altered = placement::of_existing(contract, old);
        let fixed = old.and_then(|old| old.refuses_change(&altered.resolved(nodes)));
        let mut plan = KeyspacePlan {
            wanted: *wanted,
            contract,
            altered,
            exists: old.is_some(),
            has_contract: old == Some(contract.resolved(nodes)),
            fixed_field: fixed.map(|(field, _)| field.to_string()),
            kept: None,
            changes: changes::of_keyspace(wanted.name, old, wanted.content, contract.resolved(nodes)),
        };
        restrictions.check(&plan, target.replaces())?;
        if plan.exists {
            plan.check_streams(client, target.replaces()).await?;
        }
        plans.push(plan);
    }
    for KeyspacePlan { wanted, .. } in plans.iter().filter(|plan| plan.exists && !target.replaces()) {
        target.begin(wanted.content, wanted.name).await.map_err(|failure| Failure {
            message: format!("nothing was restored: {}", failure.message),
            ..failure
        })?;
    }
    for plan in plans.extract_if(.., |plan| plan.has_contract && !target.replaces()) {
        changes.add(plan.changes);
    }
    // Only an attempt shows whether a keyspace can be deleted, so those that must be deleted come first.
    plans.sort_by_key(|plan| (plan.fixed_field.is_none(), plan.wanted.name != KEYSPACE_DEFAULT));
    let mut prepared = Vec::new();
    let mut interruption = Interruption::listen()?;
    for plan in &plans {
        if plan.exists && target.replaces() {
            changes.announce(&format!("deleting all keys of keyspace {}", plan.wanted.name));
        }
        let progress = Progress::counting("delete", "keys", None, json);
        let work =
            Box::pin(plan.carry_out(target, restrictions.allows("operate", None), &mut prepared, &progress));
        let ended = interruption.guard(async { Ok(work.await) }).await;
        progress.finish();
        ended.map_err(|signal| plan.stopped(signal, &prepared, &progress))??;
        changes.add(plan.changes.clone());
    }
    let note = |plan: &KeyspacePlan<'_>| {
        let (name, kept) = (plan.wanted.name, plan.kept.as_ref()?);
        Some(format!("keyspace {name} keeps its {kept}, which the backup lacks; they were not rolled back"))
    };
    Ok((plans.iter().filter_map(note).collect(), interruption))
}

impl<'a> KeyspacePlan<'a> {
    /// Finds the existing streams and groups that stay, and fails if the restore cannot keep them.
    async fn check_streams(&mut self, client: &Client, replaces: bool) -> Result<(), Failure> {
        let KeyspaceRestore { details, name, .. } = self.wanted;
        let streams = stream_names(client, name).await?;
        let (common, streams): (Vec<_>, Vec<_>) =
            streams.into_iter().partition(|it| details.streams.contains_key(it));
        if !replaces && let Some(common) = listed("stream", &common) {
            let message = format!("nothing was restored: keyspace {name} already has {common} of the backup");
            let failure = coded(Exit::Conflict, ErrorCode::Conflict, message);
            return Err(failure.next(
                "restore under another name with --as, or add --replace, which replaces these streams and \
                 deletes all keys of the keyspace first",
            ));
        }
        if !common.is_empty() {
            for old in all_pages(&client.keyspace(name), Keyspace::streams).await? {
                let saved = details.streams.get(&old.name);
                self.changes.extend(
                    saved.and_then(|saved| changes::of_stream(name, &old.name, &old.contract, saved)),
                );
            }
        }
        let mut groups = group_names(client, name).await?;
        groups.retain(|group| !replaces || !details.groups.contains(group));
        let lists = [listed("stream", &streams), listed("consumer group", &groups)];
        self.kept = lists.into_iter().flatten().reduce(|streams, groups| format!("{streams} and {groups}"));
        let Some(kept) = &self.kept else { return Ok(()) };
        if let Some(field) = &self.fixed_field {
            return Err(unalterable(name, field, &format!("its deletion would delete {kept}"), &[]));
        }
        if replaces || self.has_contract {
            return Ok(());
        }
        let message = format!(
            "nothing was restored: keyspace {name} has streams, and another contract than in the backup"
        );
        Err(Failure::error(message).next(
            "restore it under another name with --as, or add --replace, which replaces its keys and its contract, and \
             keeps the streams that the backup lacks",
        ))
    }

    /// Adds the deletions so far to a failure.
    fn stopped(&self, failure: Failure, prepared: &[&str], progress: &Progress) -> Failure {
        let name = self.wanted.name;
        let mut message = format!("the restore stopped: {}", failure.message);
        let is_deleting = self.exists && !prepared.contains(&name);
        if is_deleting {
            let loss = match progress.paths.load(Ordering::Relaxed) {
                0 => "may have lost some or all of its keys".to_owned(),
                keys => format!("has lost at least {}", counted(keys, "key")),
            };
            message = format!("{message}; keyspace {name} {loss}");
        }
        let state = if is_deleting && prepared.is_empty() {
            "nothing was restored".to_owned()
        } else {
            state_of(prepared)
        };
        Failure { message: format!("{message}; {state}"), ..failure }.next("run the same command again")
    }

    /// Deletes or empties the keyspace, and gives it the backup's contract.
    async fn carry_out(
        &self,
        target: &Target,
        may_delete: bool,
        prepared: &mut Vec<&'a str>,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let KeyspaceRestore { content, name, .. } = self.wanted;
        let stays = self.exists && !(may_delete && self.kept.is_none() && target.delete(name).await?);
        if stays {
            if let Some(field) = &self.fixed_field {
                if !target.replaces() {
                    // The check for other data has begun a restore.
                    target.finish(name).await?;
                }
                return Err(unalterable(
                    name,
                    field,
                    "the nodes' configuration prevents its deletion",
                    prepared,
                ));
            }
            target
                .empty(content, name, progress)
                .await
                .map_err(|failure| self.stopped(failure, prepared, progress))?;
        }
        prepared.push(name);
        if stays && self.has_contract {
            return Ok(());
        }
        let first = if stays { self.altered } else { self.contract };
        let mut made = target.create(name, &first).await;
        if made.is_ok() && first != self.contract {
            made = target.place(name, self.contract.replicas).await;
        }
        made.map_err(|failure| {
            let state = state_of(prepared);
            let message =
                format!("the keyspace {name} cannot be created with its contract: {failure}; {state}");
            Failure { message, ..failure }
        })
    }
}

impl Restrictions {
    /// Fails if the caller may not restore a keyspace, or if the restore would remove protected data.
    fn check(&self, plan: &KeyspacePlan<'_>, replaces: bool) -> Result<(), Failure> {
        let KeyspaceRestore { details, name, .. } = plan.wanted;
        let missing = if !self.allows("admin", Some(name)) {
            Some(format!("admin --keyspace {name}"))
        } else {
            (!plan.has_contract && !self.allows("operate", None)).then(|| "operate".to_owned())
        };
        if let Some(grant) = missing {
            let message =
                format!("nothing was changed: the restore of keyspace {name} needs the grant `{grant}`");
            let failure = coded(Exit::Error, ErrorCode::PermissionDenied, message);
            return Err(failure.next(format!("an administrator can run `quorate role grant ROLE {grant}`")));
        }
        if !plan.exists || !replaces && plan.has_contract {
            return Ok(());
        }
        for protection in self.protections.iter().filter(|protection| protection.keyspace == name) {
            let (subject, command) = match &protection.stream {
                None => (format!("keyspace {name}"), format!("keyspace unprotect {name}")),
                Some(stream) if details.streams.contains_key(stream) => (
                    format!("stream {stream} of keyspace {name}"),
                    format!("stream unprotect {stream} --keyspace {name}"),
                ),
                Some(_) => continue,
            };
            let message =
                format!("nothing was changed: the restore would replace {subject}, which is protected");
            let step = format!("restore under another name with --as, or run `quorate {command}`");
            return Err(coded(Exit::Error, ErrorCode::Protected, message).next(step));
        }
        Ok(())
    }
}

/// Fails if a backup that lacks shards of a balanced keyspace would replace an existing keyspace.
fn check_partial(known: &[ExistingKeyspace], wanted: &[KeyspaceRestore<'_>]) -> Result<(), Failure> {
    let mut existing = wanted.iter().filter(|new| known.iter().any(|old| old.name == new.name));
    let Some((name, partial)) = existing.find_map(|new| Some((new.name, new.details.partial.as_ref()?)))
    else {
        return Ok(());
    };
    let message = format!(
        "nothing was changed: the backup has only {partial}, but --replace would delete all keys of {name}"
    );
    Err(coded(Exit::Error, ErrorCode::InvalidArgument, message).next(format!(
        "restore it under a new name with --keyspace and --as; to give up all its present data, first run \
         `quorate keyspace delete {name}`"
    )))
}

/// Fails if the keyspaces that the caller sees would have too many shards after the restore.
fn check_shards(known: &[ExistingKeyspace], wanted: &[KeyspaceRestore<'_>]) -> Result<(), Failure> {
    let others = known.iter().filter(|old| wanted.iter().all(|new| new.name != old.name));
    let contracts = others.map(|old| old.contract).chain(wanted.iter().map(|new| new.content.contract));
    let shards: u64 = contracts.map(|contract| u64::from(contract.shards)).sum();
    if shards <= GROUPS_MAX {
        return Ok(());
    }
    let message =
        format!("nothing was changed: the cluster would have {shards} shards, more than {GROUPS_MAX}");
    Err(coded(Exit::Error, ErrorCode::InvalidArgument, message)
        .next("delete a keyspace, or pass a smaller --shards"))
}

/// Fails if the cluster's version does not allow a contract or a section of the backup.
async fn check_version(
    client: &Client,
    wanted: &[KeyspaceRestore<'_>],
    cluster_state_version: Option<u32>,
) -> Result<(), Failure> {
    let needs = wanted.iter().map(|KeyspaceRestore { content, details, name }| {
        let of_contract = content.contract.cluster_version().max(content.contract.restore_version());
        let has_sharded_streams = content.contract.shards > 1 && !details.streams.is_empty();
        let of_streams = if has_sharded_streams { Feature::SpreadStreams.since() } else { versions::FIRST };
        (of_contract.max(of_streams).max(details.cluster_version), format!("keyspace {name}"))
    });
    let of_cluster = cluster_state_version.map(|version| (version, "the restore of users".to_owned()));
    let Some((needed, subject)) = needs.chain(of_cluster).max() else { return Ok(()) };
    let mut version = cluster_version(client).await?;
    if version < needed {
        // A node that lags reports an old version. The version is never lowered, so the highest report counts.
        sleep(LAG_PAUSE).await;
        for endpoint in client.endpoints() {
            if let Ok(Ok(reported)) = timeout(LAG_PAUSE, cluster_version(&only(client, endpoint))).await {
                version = version.max(reported);
            }
        }
    }
    versions::require(&subject, needed, version).map_err(|problem| {
        let failure = coded(Exit::Error, problem.code, format!("nothing was changed: {}", problem.message));
        failure.next("finalize the upgrade with `quorate upgrade finalize`, then restore again")
    })
}

/// The cluster's version. Only a cluster with users denies the status of upgrades, and every release with users has
/// pages.
async fn cluster_version(client: &Client) -> Result<u32, Failure> {
    match upgrade::ask(client, Client::upgrade).await {
        Err(failure) if failure.code.as_deref() == Some("PERMISSION_DENIED") => Ok(Feature::Pages.since()),
        status => Ok(status?.cluster_version),
    }
}

fn coded(exit: Exit, code: ErrorCode, message: String) -> Failure {
    Failure { code: Some(code.name().to_owned()), ..Failure::new(exit, message) }
}

/// Counts and names items; `None` if there are no items.
fn listed(noun: &str, names: &[String]) -> Option<String> {
    let count = names.len() as u64;
    (count > 0).then(|| format!("{} ({})", counted(count, noun), name_list(names, count)))
}

/// Failure for a keyspace that can neither be deleted nor get the backup's value of `field`.
fn unalterable(name: &str, field: &str, obstacle: &str, prepared: &[&str]) -> Failure {
    let message = format!(
        "keyspace {name} differs from the backup in `{field}`, which cannot be changed, and {obstacle}; {}",
        state_of(prepared)
    );
    Failure::error(message).next("restore it under another name with --keyspace and --as")
}

/// Describes the cluster after a preparation that failed.
fn state_of(prepared: &[&str]) -> String {
    match prepared {
        [] => "no keys were changed".to_owned(),
        names => format!(
            "nothing was restored, and these keyspaces are now empty or deleted: {}",
            names.join(", ")
        ),
    }
}

/// The contract for a cluster with this many nodes: a keyspace that was on every node is on every node again.
fn fitted(content: &KeyspaceContent, nodes: u32) -> Contract {
    let replicas = content.contract.replicas.filter(|replicas| *replicas < content.nodes);
    Contract { replicas: replicas.map(|replicas| replicas.min(nodes)), ..content.contract }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_is_on_as_many_nodes_as_it_can_be() {
        let content = |replicas, nodes| KeyspaceContent {
            name: "a".to_owned(),
            contract: Contract { replicas: Some(replicas), ..Contract::default() },
            nodes,
            users: false,
            origin: None,
            shards: Vec::new(),
        };
        for (replicas, nodes, new, expected) in
            [(3, 3, 1, None), (3, 3, 5, None), (1, 1, 3, None), (2, 5, 3, Some(2)), (3, 5, 2, Some(2))]
        {
            assert_eq!(
                fitted(&content(replicas, nodes), new).replicas,
                expected,
                "{replicas} of {nodes} to {new}"
            );
        }
    }
}
