//! The rules that accept or refuse a restore, by its list of contents.
//!
//! Guarantee: contracts, kinds of sections, permissions, protections and existing data are checked for all keyspaces before any
//! data is deleted. No plan deletes a stream or consumer group that the backup lacks.
//!
//! The rules do no I/O. A node gathers their facts itself, and the command line does so if the list is too long to send.

pub(crate) mod placement;

use std::collections::{BTreeMap, BTreeSet};

use backup::Kind;
use quorate_api::{
    access::Protection,
    backup::{KeyspacePreparation, RestoreContents, RestorePlan, SavedKeyspace},
};
use serde_json::json;
use stream::{RuleSet, limits::NAME_BYTES_MAX};
use types::{
    Contract, ErrorCode, Problem, SYSTEM_KEYSPACE,
    contract::{KeyHash, Replication, check_name},
    limits::{GROUPS_MAX, KEYSPACES_MAX},
};

pub use node::catalog::reshard::STANDBY_NEXT_STEP;

/// The contract of a keyspace whose data moves to other shards. Redis Cluster needs one shard or slots, so these are the
/// default hash after one shard.
pub fn with_shards(old: Contract, shards: u32, hash: Option<KeyHash>) -> Contract {
    let is_split = old.shards == 1 && shards > 1 && old.replication == Replication::Raft;
    Contract { shards, hash: hash.unwrap_or(if is_split { KeyHash::Slots } else { old.hash }), ..old }
}

/// Most names of streams or groups in a message.
const NAMES_SHOWN: usize = 20;

/// The cluster before a restore, as the caller sees it.
#[derive(Debug)]
pub struct ClusterFacts {
    /// The cluster version.
    pub version: u32,
    /// Number of voters.
    pub voters: u32,
    /// Number of the nodes that can get shards of a balanced keyspace.
    pub hosts: u32,
    /// Whether the caller may create and delete keyspaces.
    pub may_operate: bool,
    /// The protected keyspaces and streams.
    pub protections: Vec<Protection>,
    /// The contract of each keyspace, by its name.
    pub contracts: BTreeMap<String, Contract>,
    /// The streams and groups of each listed keyspace that exists.
    pub names: BTreeMap<String, StreamNames>,
}

/// The names of a keyspace's streams and consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamNames {
    /// Names of the streams.
    pub streams: Vec<String>,
    /// Names of the consumer groups.
    pub groups: Vec<String>,
    /// The number of partitions of each stream, as far as it is known.
    pub partitions: BTreeMap<String, u32>,
}

impl ClusterFacts {
    /// Plans the restore of a caller who administers all listed keyspaces.
    ///
    /// # Errors
    /// If the restore cannot succeed, or would remove data that must stay.
    pub fn plan(&self, contents: &RestoreContents, replaces: bool) -> Result<RestorePlan, Problem> {
        check_names(contents)?;
        let contracts = contents.keyspaces.iter().map(|saved| saved_contract(&saved.name, &saved.contract));
        let contracts = contracts.collect::<Result<Vec<_>, _>>().map_err(unchanged)?;
        let wanted: Vec<_> = contents.keyspaces.iter().zip(contracts).collect();
        contents.keyspaces.iter().try_for_each(|saved| self.check_stream_limits(saved)).map_err(unchanged)?;
        check_kinds(contents).map_err(unchanged)?;
        self.check_totals(&wanted).map_err(unchanged)?;
        let keyspaces = wanted.iter().map(|(saved, contract)| self.prepare(saved, *contract, replaces));
        Ok(RestorePlan {
            keyspaces: keyspaces.collect::<Result<_, _>>()?,
            admits_anybody: false,
            cluster: String::new(),
        })
    }

    fn prepare(
        &self,
        saved: &SavedKeyspace,
        original: Contract,
        replaces: bool,
    ) -> Result<KeyspacePreparation, Problem> {
        let (name, old) = (&saved.name, self.contracts.get(&saved.name).copied());
        if replaces && old.is_some() {
            check_whole(saved, original).map_err(unchanged)?;
        }
        let contract = match original.is_placed() {
            true => placement::on_hosts(original, self.hosts),
            false => placement::of_existing(
                placement::on_voters(original, saved.nodes, self.voters),
                old.filter(Contract::is_placed),
            ),
        };
        let (altered, resolved) = (placement::of_existing(contract, old), contract.resolved(self.voters));
        let has_contract = old == Some(resolved);
        if !has_contract && !self.may_operate {
            return Err(missing_grant(name, "operate"));
        }
        if replaces || !has_contract {
            self.check_protections(saved).and_then(|()| self.admit(name, contract)).map_err(unchanged)?;
        }
        let settings = |contract: Contract| {
            let mut fields = json!(contract);
            if contract.is_placed() {
                // The JSON omits `xxh3`, but a balanced keyspace that is created without a hash gets `slots`.
                fields["hash"] = contract.hash.name().into();
            }
            serde_json::from_value(fields).expect("both types have the same JSON")
        };
        let fixed = old.and_then(|old| old.refuses_change(&altered.resolved(self.voters)));
        let mut plan = KeyspacePreparation {
            contract: settings(contract),
            altered_contract: settings(altered),
            exists: old.is_some(),
            generation: None,
            has_contract,
            fixed_field: fixed.map(|(field, _)| field.to_owned()),
            kept: None,
            replaces_streams: false,
            changes: changes(name, old, original.resolved(saved.nodes), resolved),
        };
        self.check_streams(saved, replaces, &mut plan).map(|()| plan)
    }

    fn admit(&self, name: &str, contract: Contract) -> Result<(), Problem> {
        let nodes = if contract.is_placed() { self.hosts } else { self.voters };
        contract.admit(nodes).map_err(|problem| Problem {
            message: format!("this cluster cannot keep the contract of keyspace {name}: {}", problem.message),
            next_step: "restore the keyspace into a cluster like that of its backup".to_owned(),
            ..problem
        })
    }

    /// Fails if a shard would refuse a stream or a group of the backup, beside the streams that stay.
    fn check_stream_limits(
        &self,
        SavedKeyspace { name, streams, groups, .. }: &SavedKeyspace,
    ) -> Result<(), Problem> {
        let invalid =
            |message| refusal(message, "the list of contents is inconsistent; restore another backup");
        let mut after = self.names.get(name).map(|old| old.partitions.clone()).unwrap_or_default();
        for (stream, text) in streams {
            let subject = format!("stream {stream:?} of keyspace {name}");
            let contract: stream::Contract =
                serde_json::from_str(text).map_err(|error| unreadable(&subject, &error))?;
            let validation = stream::validate_name(stream).and(contract.validate());
            validation.map_err(|reason| invalid(format!("{subject} is invalid: {reason}")))?;
            after.insert(stream.clone(), contract.partitions);
        }
        if groups.iter().any(|group| !(1..=NAME_BYTES_MAX).contains(&group.len())) {
            return Err(invalid(format!(
                "a group's name in keyspace {name} must have 1 to {NAME_BYTES_MAX} bytes"
            )));
        }
        let partitions = after.values().copied().map(u64::from).sum::<u64>();
        let limits = RuleSet::of_cluster(self.version).limits();
        for (noun, count, limit) in
            [("streams", after.len() as u64, limits.streams), ("partitions", partitions, limits.partitions)]
        {
            if count > limit {
                let message = format!("keyspace {name} would have {count} {noun}, more than {limit}");
                return Err(refusal(
                    message,
                    "delete streams that the backup lacks, or restore under another name with --as",
                ));
            }
        }
        Ok(())
    }

    /// Fails if the keyspaces that the caller sees would exceed a limit after the restore.
    fn check_totals(&self, wanted: &[(&SavedKeyspace, Contract)]) -> Result<(), Problem> {
        let mut after = self.contracts.clone();
        after.extend(wanted.iter().map(|(saved, contract)| (saved.name.clone(), *contract)));
        let shards: u64 = after.values().map(|contract| u64::from(contract.shards)).sum();
        if shards > GROUPS_MAX {
            let message = format!("the cluster would have {shards} shards, more than {GROUPS_MAX}");
            return Err(refusal(message, "delete a keyspace, or pass a smaller --shards"));
        }
        after.remove(SYSTEM_KEYSPACE);
        if after.len() > KEYSPACES_MAX {
            let message =
                format!("the cluster would have {} keyspaces, more than {KEYSPACES_MAX}", after.len());
            return Err(refusal(message, "delete a keyspace"));
        }
        Ok(())
    }

    fn check_protections(&self, SavedKeyspace { name, streams, .. }: &SavedKeyspace) -> Result<(), Problem> {
        let exists = self.contracts.contains_key(name);
        for protection in self.protections.iter().filter(|protection| exists && protection.keyspace == *name)
        {
            let (subject, command) = match &protection.stream {
                None => (format!("keyspace {name}"), format!("keyspace unprotect {name}")),
                Some(stream) if streams.contains_key(stream) => (
                    format!("stream {stream} of keyspace {name}"),
                    format!("stream unprotect {stream} --keyspace {name}"),
                ),
                Some(_) => continue,
            };
            return Err(Problem::not_applied(
                ErrorCode::Protected,
                format!("the restore would replace {subject}, which is protected"),
                format!("restore under another name with --as, or run `quorate {command}`"),
            ));
        }
        Ok(())
    }

    /// Finds the existing streams and groups that stay, and fails if the restore cannot keep them.
    fn check_streams(
        &self,
        saved: &SavedKeyspace,
        replaces: bool,
        plan: &mut KeyspacePreparation,
    ) -> Result<(), Problem> {
        let name = &saved.name;
        let StreamNames { streams, mut groups, .. } = self.names.get(name).cloned().unwrap_or_default();
        let (common, streams): (Vec<_>, Vec<_>) =
            streams.into_iter().partition(|it| saved.streams.contains_key(it));
        if !replaces && let Some(common) = listed("stream", &common) {
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!("nothing was restored: keyspace {name} already has {common} of the backup"),
                "restore under another name with --as, or add --replace, which replaces these streams and \
                 deletes all keys of the keyspace first",
            ));
        }
        plan.replaces_streams = !common.is_empty();
        groups.retain(|group| !replaces || !saved.groups.contains(group));
        let lists = [listed("stream", &streams), listed("consumer group", &groups)];
        plan.kept = lists.into_iter().flatten().reduce(|streams, groups| format!("{streams} and {groups}"));
        let Some(kept) = &plan.kept else { return Ok(()) };
        if let Some(field) = &plan.fixed_field {
            return Err(unalterable(
                name,
                field,
                &format!("its deletion would delete {kept}; no keys were changed"),
            ));
        }
        if replaces || plan.has_contract {
            return Ok(());
        }
        Err(refusal(
            format!(
                "nothing was restored: keyspace {name} has streams, and another contract than in the backup"
            ),
            "restore it under another name with --as, or add --replace, which replaces its keys and its contract, and \
             keeps the streams that the backup lacks",
        ))
    }
}

/// Checks the names of the listed keyspaces.
pub fn check_names(contents: &RestoreContents) -> Result<(), Problem> {
    let mut names = BTreeSet::new();
    for SavedKeyspace { name, .. } in &contents.keyspaces {
        check_name(name).map_err(unchanged)?;
        if !names.insert(name) || names.len() > KEYSPACES_MAX {
            let message =
                format!("the list has keyspace {name} twice, or more than {KEYSPACES_MAX} keyspaces");
            return Err(unchanged(refusal(message, "list each keyspace of one backup once")));
        }
    }
    Ok(())
}

/// Fails if the backup lacks shards of a balanced keyspace.
fn check_whole(
    SavedKeyspace { name, shards: saved, missing_shards, .. }: &SavedKeyspace,
    contract: Contract,
) -> Result<(), Problem> {
    let all = missing_shards.map_or(contract.shards, |missing| saved.saturating_add(missing));
    if !contract.is_placed() || *saved >= all {
        return Ok(());
    }
    Err(refusal(
        format!(
            "the backup has only {saved} of {all} shards of keyspace {name}, but --replace would delete all its keys"
        ),
        format!(
            "restore it under a new name with --keyspace and --as; to give up all its present data, first run \
             `quorate keyspace delete {name}`"
        ),
    ))
}

/// Fails if the backup has sections of a later release.
fn check_kinds(contents: &RestoreContents) -> Result<(), Problem> {
    let mut kinds =
        contents.keyspaces.iter().flat_map(|saved| &saved.section_kinds).chain(&contents.section_kinds);
    match kinds.find(|number| Kind::ALL.iter().all(|kind| *kind as u32 != **number)) {
        Some(number) => Err(of_later_release(format!("this release knows no sections of kind {number}"))),
        None => Ok(()),
    }
}

/// Parses a keyspace's contract in a backup. A node cannot keep a setting that it does not know.
pub(crate) fn saved_contract(name: &str, text: &str) -> Result<Contract, Problem> {
    serde_json::from_str(text).map_err(|error| unreadable(&format!("keyspace {name}"), &error))
}

/// Describes the contract after the restore, compared with the `old` contract and with the backup. All are resolved.
fn changes(name: &str, old: Option<Contract>, saved: Contract, new: Contract) -> Vec<String> {
    let fields = old.map(|old| old.differences(&new)).unwrap_or_default();
    let mut lines = Vec::from_iter(replaced_contract(&format!("keyspace {name}"), &fields));
    if let (Some(before), Some(after)) = (saved.replicas, new.replicas)
        && after < before
    {
        lines.push(format!("keyspace {name} has fewer replicas than in the backup: {before} -> {after}"));
    }
    if saved.is_placed() && !new.is_placed() {
        lines.push(format!(
            "keyspace {name} is no longer balanced, since the cluster is too small; after adding nodes, run \
             `quorate keyspace place {name}`"
        ));
    }
    lines
}

/// The sentence about the changed fields of a contract; `None` without such fields.
pub fn replaced_contract(subject: &str, fields: &[String]) -> Option<String> {
    (!fields.is_empty()).then(|| format!("{subject} gets the backup's contract: {}", fields.join(", ")))
}

/// Counts and names items; `None` if there are no items.
fn listed(noun: &str, names: &[String]) -> Option<String> {
    let shown: Vec<_> = names.iter().take(NAMES_SHOWN).map(|name| spelling::printable(name)).collect();
    let (count, more) = (names.len(), if names.len() > NAMES_SHOWN { ", ..." } else { "" });
    let plural = if count == 1 { "" } else { "s" };
    (count > 0).then(|| format!("{count} {noun}{plural} ({}{more})", shown.join(", ")))
}

/// The refusal of a caller who lacks a grant.
pub fn missing_grant(name: &str, grant: &str) -> Problem {
    unchanged(Problem::not_applied(
        ErrorCode::PermissionDenied,
        format!("the restore of keyspace {name} needs the grant `{grant}`"),
        format!("an administrator can run `quorate role grant ROLE {grant}`"),
    ))
}

/// The refusal of a keyspace that can neither be deleted nor get the backup's value of `field`.
pub fn unalterable(name: &str, field: &str, obstacle: &str) -> Problem {
    refusal(
        format!(
            "keyspace {name} differs from the backup in `{field}`, which cannot be changed, and {obstacle}"
        ),
        "restore it under another name with --keyspace and --as",
    )
}

fn unreadable(subject: &str, error: &serde_json::Error) -> Problem {
    of_later_release(format!("this cluster cannot keep the contract of {subject}: {error}"))
}

fn of_later_release(message: String) -> Problem {
    refusal(message, "upgrade the cluster to the release of the backup's cluster, then restore again")
}

fn refusal(message: String, next_step: impl Into<String>) -> Problem {
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

/// Adds to an error that the restore has not begun.
pub fn unchanged(problem: Problem) -> Problem {
    Problem { message: format!("nothing was changed: {}", problem.message), ..problem }
}
