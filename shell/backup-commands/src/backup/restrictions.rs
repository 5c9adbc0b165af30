//! The access control of the cluster that a backup is restored into, as it is before the restore.

use std::collections::BTreeSet;

use backup::{KeyspaceContent, Kind, state_records::ClusterCounts};
use cli_support::{client::Call, failure::Failure};
use quorate::{
    Client,
    api::{
        access::{EVERY_KEYSPACE, Identity, Protection},
        backup::RestoreContents,
    },
};
use types::ErrorCode;

use super::{caveats::CLUSTER_STATE_NOUNS, plan, target::Target};

/// The caller's permissions, and the cluster's protections.
#[derive(Default)]
pub struct Restrictions {
    /// The caller, unless it is `root` or has no name. The nodes check every request in any case.
    user: Option<Identity>,
    pub is_enforced: bool,
    /// Whether the cluster keeps an audit log, as it does from its first user or protection on.
    pub is_audited: bool,
    pub protections: Vec<Protection>,
}

/// The part of a backup's access control that the cluster has taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RestoredAccess {
    Nothing,
    Protections,
    All,
}

impl Restrictions {
    pub async fn of(client: &Client) -> Result<Restrictions, Failure> {
        let caller = client.whoami().send().await?.into_result();
        if caller.revision == 0 {
            return Ok(Restrictions::default());
        }
        Ok(Restrictions {
            protections: client.protections().send().await?.into_result().protections,
            is_enforced: caller.enforced,
            is_audited: true,
            user: Some(caller).filter(|caller| !caller.root && caller.user.is_some()),
        })
    }

    pub fn allows(&self, action: &str, keyspace: Option<&str>) -> bool {
        self.user.as_ref().is_none_or(|user| {
            let mut grants = user.grants.iter().filter(|grant| grant.action == action);
            grants.any(|grant| [keyspace, Some(EVERY_KEYSPACE)].contains(&grant.keyspace.as_deref()))
        })
    }

    /// Refuses a restore that would send sections of the whole cluster, which have these kinds, without `root`.
    pub fn check_root(&self, kinds: &BTreeSet<u32>, keeps_users: bool) -> Result<(), Failure> {
        let is_sent =
            |kind: &u32| !keeps_users || ![Kind::Access as u32, Kind::KafkaUsers as u32].contains(kind);
        if self.user.is_none() || !kinds.iter().any(is_sent) {
            return Ok(());
        }
        let message = format!("nothing was changed: only `root` restores {CLUSTER_STATE_NOUNS}");
        Err(Failure { code: Some(ErrorCode::PermissionDenied.name().to_owned()), ..Failure::error(message) }
            .next("log in with the role root, or restore single keyspaces with --keyspace"))
    }

    /// Refuses a cluster that would serve protected data to strangers: for good, or until the restore brings the users.
    pub async fn check_closed(&self, target: &Target, sends_users: bool) -> Result<(), Failure> {
        if !plan::request(target, &RestoreContents::default(), self).await?.admits_anybody {
            return Ok(());
        }
        let (when, option) =
            if sends_users { (" during the restore", ", and add --replace-users") } else { ("", "") };
        Err(Failure::error(format!(
            "nothing was changed: the backup has access control, but with `allow_anonymous` this cluster would serve its \
             data to anybody{when}"
        ))
        .next(format!("run `quorate access enable` first{option}; docs/operating/backup.md has the steps")))
    }

    /// Whether a keyspace had access control in its backup, which this cluster does not enforce.
    pub fn exposes(&self, saved: &KeyspaceContent, cluster: ClusterCounts) -> bool {
        !self.is_enforced && saved.origin.as_ref().map_or(cluster.is_enforced, |origin| origin.is_enforced)
    }

    /// A sentence for each protection that a keyspace had in its backup, and lacks here under this name.
    pub fn lost(
        &self,
        saved: &KeyspaceContent,
        cluster: ClusterCounts,
        name: &str,
        restored: RestoredAccess,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        if self.exposes(saved, cluster) && restored != RestoredAccess::All {
            lines.push(format!(
                "keyspace {name} loses its access control, which this cluster does not enforce; see `quorate access \
                 status`"
            ));
        }
        let has = |stream: Option<&String>| {
            self.protections.iter().any(|own| own.keyspace == name && own.stream.as_ref() == stream)
        };
        if restored != RestoredAccess::Nothing || has(None) {
            return lines;
        }
        let advice = format!("`quorate keyspace protect {name}` protects it");
        let Some(origin) = &saved.origin else {
            lines.extend(
                (cluster.protections > 0).then(|| format!("keyspace {name} may lose a protection; {advice}")),
            );
            return lines;
        };
        lines.extend(origin.is_protected.then(|| format!("keyspace {name} loses its protection; {advice}")));
        for stream in origin.protected_streams.iter().filter(|stream| !has(Some(stream))) {
            let command = format!("quorate stream protect {stream} --keyspace {name}");
            lines.push(format!("stream {stream} loses its protection; `{command}` protects it"));
        }
        lines
    }
}
