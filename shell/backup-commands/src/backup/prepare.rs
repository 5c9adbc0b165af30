//! Prepares a cluster for a restore: deletes, empties and creates keyspaces, once the restore was accepted.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use backup::{KeyspaceContent, Start};
use backups::plan::unalterable;
use cli_support::{
    failure::{Exit, Failure},
    progress::Progress,
    provisional::words::counted,
    streams::all_pages,
};
use gateway::KEYSPACE_DEFAULT;
use quorate::{
    Keyspace,
    api::backup::{KeyspacePreparation, RestoreContents, SavedKeyspace},
};

use super::{
    changes::{self, Changes},
    check::KeyspaceDetails,
    interruption::Interruption,
    plan,
    reshard::NodeSurvey,
    restrictions::Restrictions,
    target::Target,
};

/// A keyspace of a backup that is to be restored.
#[derive(Clone, Copy)]
pub struct KeyspaceRestore<'a> {
    /// The keyspace's totals after the restore.
    pub content: &'a KeyspaceContent,
    /// Its totals in the backup, which may have other shards.
    pub saved: &'a KeyspaceContent,
    /// The keyspace's streams and groups in the backup.
    pub details: &'a KeyspaceDetails,
    /// The keyspace's name in the target cluster.
    pub name: &'a str,
}

impl KeyspaceRestore<'_> {
    /// The keyspace's item in the list of contents.
    fn listed(&self) -> SavedKeyspace {
        let KeyspaceRestore { content, details, name, .. } = *self;
        SavedKeyspace {
            name: name.to_owned(),
            contract: content.whole_contract().to_string(),
            nodes: content.nodes,
            shards: details.shards,
            missing_shards: Some(details.missing_shards),
            section_kinds: details.section_kinds.clone(),
            streams: details.streams.clone(),
            groups: details.groups.clone(),
        }
    }
}

/// A keyspace of the backup, with the preparation that it needs.
struct KeyspacePlan<'a> {
    wanted: KeyspaceRestore<'a>,
    needs: KeyspacePreparation,
}

/// Leaves each keyspace without keys, except those of an interrupted restore, and with its contract from the backup.
/// Returns a note for each keyspace that keeps streams or groups, and the listener for further signals. `start` is
/// the backup's first record, unless the user has named the target, which may then be any keyspace.
///
/// # Errors
/// If a check fails, or the cluster rejects a contract. The error says which keyspaces were changed.
pub async fn prepare(
    target: &Target,
    wanted: &[KeyspaceRestore<'_>],
    cluster_kinds: BTreeSet<u32>,
    start: Option<&Start>,
    restrictions: &Restrictions,
    changes: &mut Changes,
    json: bool,
) -> Result<(Vec<String>, Interruption), Failure> {
    let keyspaces = wanted.iter().map(KeyspaceRestore::listed).collect();
    let contents = RestoreContents { keyspaces, section_kinds: cluster_kinds };
    let accepted = Box::pin(plan::request(target, &contents, restrictions)).await?;
    let mut plans = Vec::new();
    for (&wanted, mut needs) in wanted.iter().zip(accepted.keyspaces) {
        if needs.replaces_streams {
            for old in all_pages(&target.client().keyspace(wanted.name), Keyspace::streams).await? {
                let saved = wanted.details.streams.get(&old.name);
                needs.changes.extend(
                    saved.and_then(|saved| changes::of_stream(wanted.name, &old.name, &old.contract, saved)),
                );
            }
        }
        plans.push(KeyspacePlan { wanted, needs });
    }
    if let Some(start) = start {
        plans.iter().try_for_each(|plan| plan.check_same_keyspace(&accepted.cluster, start))?;
    }
    for KeyspacePlan { wanted, .. } in plans.iter().filter(|plan| plan.needs.exists && !target.replaces()) {
        target.begin(wanted.content, wanted.name).await.map_err(|failure| Failure {
            message: format!("nothing was restored: {}", failure.message),
            ..failure
        })?;
    }
    for plan in plans.extract_if(.., |plan| plan.needs.has_contract && !target.replaces()) {
        changes.add(plan.needs.changes);
    }
    // Only an attempt shows whether a keyspace can be deleted, so those that must be deleted come first.
    plans.sort_by_key(|plan| (plan.needs.fixed_field.is_none(), plan.wanted.name != KEYSPACE_DEFAULT));
    let mut prepared = Vec::new();
    let mut interruption = Interruption::listen()?;
    // Nothing is deleted before all requests for hidden shards have their answers.
    for plan in &plans {
        if plan.gets_successor(target, changes).await? {
            changes.announce(&format!(
                "keyspace {} is paused until its new shards have the backup",
                plan.wanted.name
            ));
            changes.add(plan.needs.changes.clone());
        }
    }
    for plan in plans.iter().filter(|plan| !target.has_successor(plan.wanted.name)) {
        if plan.needs.exists && target.replaces() {
            changes.announce(&format!("deleting all keys of keyspace {}", plan.wanted.name));
        }
        let progress = Progress::counting("delete", "keys", None, json);
        let work =
            Box::pin(plan.carry_out(target, restrictions.allows("operate", None), &mut prepared, &progress));
        let ended = interruption.guard(async { Ok(work.await) }).await;
        progress.finish();
        ended.map_err(|signal| plan.stopped(signal, &prepared, &progress))??;
        // A second run after an interruption must recognize the keyspace that this run has created.
        if start.is_some() && !plan.needs.exists && plan.other_generation().is_some() {
            target.begin_generation(plan.wanted.content).await?;
        }
        changes.add(plan.needs.changes.clone());
    }
    let note = |plan: &KeyspacePlan<'_>| {
        let (name, kept) = (plan.wanted.name, plan.needs.kept.as_ref()?);
        Some(format!(
            "keyspace {name} keeps its {kept}, which the backup lacks; they were not rolled back, but no group keeps its own offsets in a replaced stream"
        ))
    };
    let lacks_users = restrictions.is_enforced && contents.section_kinds.is_empty() && start.is_some();
    let without_grants = plans.iter().filter(|plan| lacks_users && !plan.needs.exists).map(|plan| {
        let name = plan.wanted.name;
        format!(
            "keyspace {name} is restored without its grants, users and roles, which a deletion ends; give them again \
             with `quorate user add` and `quorate role grant`"
        )
    });
    Ok((plans.iter().filter_map(note).chain(without_grants).collect(), interruption))
}

impl<'a> KeyspacePlan<'a> {
    /// The generation of the keyspace's name in the cluster, if the backup has another.
    fn other_generation(&self) -> Option<u64> {
        let saved = self.wanted.saved.origin.as_ref().map_or(0, |origin| origin.generation);
        self.needs.generation.filter(|generation| *generation != saved)
    }

    /// Refuses a keyspace that has got its name after the deletion of the backup's keyspace, since it may have other
    /// users. In another cluster than the backup's, only a deletion after the backup can have been that deletion.
    fn check_same_keyspace(&self, cluster: &str, start: &Start) -> Result<(), Failure> {
        let KeyspaceRestore { saved, name, .. } = self.wanted;
        let is_own = saved.origin.as_ref().is_some_and(|origin| origin.cluster == cluster);
        let is_other =
            self.other_generation().is_some_and(|deleted_us| is_own || deleted_us / 1_000 >= start.wall_ms);
        if !(self.needs.exists && is_other) {
            return Ok(());
        }
        let message = format!(
            "nothing was changed: keyspace {name} is not the backup's keyspace; one of them was deleted, and the other \
             has got its name, perhaps for other users"
        );
        Err(Failure::new(Exit::Conflict, message).next(format!(
            "restore it under another name with `--keyspace {name} --as NAME`; if the present keyspace and its users \
             should get the data, name it with `--keyspace {name} --as {name}`"
        )))
    }

    /// Pauses a keyspace with other shards than the backup's, and creates hidden shards for it. Unlike a deletion, this
    /// works for a keyspace of the configuration, and the old data stays until the new data is whole. Returns false if the
    /// keyspace cannot pause at all: without Raft, before the upgrade, at the limit of shards, or with a stopped shard.
    async fn gets_successor(&self, target: &Target, changes: &Changes) -> Result<bool, Failure> {
        let name = self.wanted.name;
        if !matches!(self.needs.fixed_field.as_deref(), Some("shards" | "hash")) {
            return Ok(false);
        }
        if !target.replaces() {
            // The check for other data has begun a restore.
            target.finish(name).await?;
        }
        let refusal = match target.begin_successor(name, &self.needs.contract).await {
            Ok(number) => return target.freeze(name, number).await.map(|()| true),
            Err(error) if error.maybe_applied => return Err(error.into()),
            Err(error) => Failure::from(error),
        };
        if refusal.is_unsupported() {
            return Ok(false);
        }
        let survey = NodeSurvey::of(target.client(), name).await?;
        if survey.running.is_none() && survey.has_outage {
            changes.announce(&format!("keyspace {name} cannot pause: {}", refusal.message));
            return Ok(false);
        }
        let message =
            format!("no keys were changed: keyspace {name} cannot get new shards now: {}", refusal.message);
        Err(Failure { message, ..refusal })
    }

    /// Adds the deletions so far to a failure.
    fn stopped(&self, failure: Failure, prepared: &[&str], progress: &Progress) -> Failure {
        let name = self.wanted.name;
        let mut message = format!("the restore stopped: {}", failure.message);
        let is_deleting = self.needs.exists && !prepared.contains(&name);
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
        let stays =
            self.needs.exists && !(may_delete && self.needs.kept.is_none() && target.delete(name).await?);
        if stays {
            if let Some(field) = &self.needs.fixed_field {
                if !target.replaces() {
                    // The check for other data has begun a restore.
                    target.finish(name).await?;
                }
                let obstacle =
                    format!("the nodes' configuration prevents its deletion; {}", state_of(prepared));
                return Err(plan::refused(unalterable(name, field, &obstacle)));
            }
            target
                .empty(content, name, progress)
                .await
                .map_err(|failure| self.stopped(failure, prepared, progress))?;
        }
        prepared.push(name);
        if stays && self.needs.has_contract {
            return Ok(());
        }
        let KeyspacePreparation { contract, altered_contract, .. } = &self.needs;
        let first = if stays { altered_contract } else { contract };
        let mut made = target.create(name, first).await;
        if made.is_ok() && first != contract {
            made = target.place(name, contract.replicas.flatten()).await;
        }
        made.map_err(|failure| {
            let state = state_of(prepared);
            let message =
                format!("the keyspace {name} cannot be created with its contract: {failure}; {state}");
            Failure { message, ..failure }
        })
    }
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
