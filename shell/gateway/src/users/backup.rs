//! The cluster's users and the Kafka API's own users in backups. A backup has the hashes of their credentials, and none
//! of the cluster's secrets.

use std::{collections::BTreeMap, sync::Mutex};

use access::{Action, Issuer, Need, Record, Secret};
use kafka::sasl::Users;
use node::{Fact, FactOp};
use types::{ErrorCode, Problem};

use crate::{
    access::{KAFKA_FACT, Policies, RECORD_FACT, entropy, kafka_users},
    handle::NodeHandle,
    user_changes,
};

/// The action of a restore in the audit log.
const RESTORE_ACTION: &str = "restore users";

/// The users of a cluster, without secrets.
pub struct SavedUsers {
    /// The users of the Kafka API's own scheme, if there are any and they are in use.
    pub kafka: Option<Users>,
    /// The stored users, roles and protections, if the cluster has the record.
    pub record: Option<Record>,
}

/// The effect of a restore of users.
#[derive(Default)]
pub struct RestoredUsers {
    /// The reason, if the cluster keeps its own users.
    pub kept: Option<&'static str>,
    /// A sentence about each change.
    pub changes: Vec<String>,
}

impl SavedUsers {
    /// The users among these facts of the meta group.
    ///
    /// # Errors
    /// If this release cannot read them.
    pub fn of(facts: &BTreeMap<String, Fact>) -> Result<SavedUsers, Problem> {
        let stored = |name: &str| facts.get(name).filter(|fact| fact.revision > 0);
        let record = stored(RECORD_FACT).map(|fact| Record::decode(&fact.value)).transpose()?;
        let is_enforced = record.as_ref().is_some_and(|record| record.is_enforced);
        let kafka = stored(KAFKA_FACT).filter(|_| !is_enforced).map(kafka_users).transpose()?;
        Ok(SavedUsers {
            kafka: kafka
                .filter(|users| users.names().next().is_some())
                .map(|users| users.with_secret([0; 32])),
            record: record.map(|record| Record {
                secret: Secret::default(),
                issuers: saved_issuers(&record),
                ..record
            }),
        })
    }
}

impl NodeHandle {
    /// The users for a backup. With `is_local` they are this node's copy, which needs no majority.
    pub async fn users_for_backup(&self, is_local: bool) -> Result<SavedUsers, Problem> {
        let (needs, what) = ([Need::Cluster(Action::Backup)], "back up users");
        if is_local {
            self.check_local_copy(&needs, what).await?;
        } else {
            self.check_removal(&needs, what).await?;
        }
        let mut facts = BTreeMap::new();
        for name in [RECORD_FACT, KAFKA_FACT] {
            let own = self.facts().borrow().get(name).cloned().unwrap_or_default();
            let fact = if is_local { own } else { self.running().access.ask(name, FactOp::Get).await? };
            facts.insert(name.to_owned(), fact);
        }
        SavedUsers::of(&facts)
    }

    /// Whether strangers could read a backup's data until its users are restored.
    pub fn admits_anybody(&self) -> bool {
        self.running().access.admits_anybody()
    }

    /// Restores the users of the Kafka API's own scheme.
    pub async fn restore_kafka_users(&self, value: &[u8], replace: bool) -> Result<RestoredUsers, Problem> {
        let saved =
            || Users::decode(value).ok_or_else(|| rejected("the backup's Kafka users cannot be read"));
        let kept = |reason| RestoredUsers { kept: Some(reason), changes: Vec::new() };
        let plain = saved()?.with_secret([0; 32]).encode();
        self.pass().check(RESTORE_ACTION, &[Need::Root]).await?;
        if self.running().access.is_enforced() {
            return Ok(kept(
                "the Kafka API's users: this cluster enforces its own users; add them with `quorate user add`",
            ));
        }
        let edit = |fact: &Fact| -> Result<_, Problem> {
            let own = kafka_users(fact)?.with_secret([0; 32]);
            if own.encode() == plain {
                return Ok((RestoredUsers::default(), None));
            }
            if fact.revision > 0 && !replace {
                return Ok((
                    kept("the Kafka API's users: the cluster keeps its own, unless you pass --replace-users"),
                    None,
                ));
            }
            let changes = user_changes::of_kafka(&own, &saved()?);
            Ok((
                RestoredUsers { kept: None, changes },
                Some((saved()?.with_secret(entropy()?).encode(), true)),
            ))
        };
        self.change_realm(KAFKA_FACT, Need::Root, "restore Kafka users", edit).await
    }

    /// Restores users, roles, tokens, protections and the mode. A cluster that keeps its own users
    /// gets only the protections. The caller's own credential ends if the backup lacks it.
    pub async fn restore_users(&self, saved: &Record, replace: bool) -> Result<RestoredUsers, Problem> {
        self.pass().check(RESTORE_ACTION, &[Need::Root]).await?;
        let effect = Mutex::new(RestoredUsers::default());
        let edit = |policies: &Policies| {
            // The record may have changed since the check.
            if !policies.rights(self.caller(), self.running().access.now_ms())?.is_root() {
                return Err(self.caller().denial(&Need::Root));
            }
            let (record, is_own) = restored(policies.record(), saved, replace)?;
            let kept = is_own.then_some(
                "the users, roles and tokens: the cluster keeps its own, unless you pass --replace-users",
            );
            let changes = user_changes::of_record(policies.record(), &record);
            *effect.lock().expect("nothing panics while it is held") = RestoredUsers { kept, changes };
            let text = format!("{} users, {} protections", record.users.len(), record.protected.len());
            Ok((record, text))
        };
        self.commit(RESTORE_ACTION, &edit).await?;
        Ok(effect.into_inner().expect("nothing panics while it is held"))
    }
}

/// The record after a restore, and whether it keeps the cluster's own users. A restore lifts no protection, and never
/// ends the enforcement.
fn restored(own: &Record, saved: &Record, replace: bool) -> Result<(Record, bool), Problem> {
    let protected = own.protected.union(&saved.protected).cloned().collect();
    let is_equal = (&own.users, &own.roles, own.is_enforced)
        == (&saved.users, &saved.roles, saved.is_enforced)
        && saved_issuers(own) == saved.issuers;
    let has_logins = |record: &Record| !record.users.is_empty() || !record.issuers.is_empty();
    // A cluster whose last user was removed has used serial numbers.
    if is_equal || !replace && (has_logins(own) || own.last_serial > 0) {
        return Ok((Record { protected, ..own.clone() }, !is_equal && has_logins(saved)));
    }
    let mut record = Record { secret: Secret::default(), ..saved.clone() };
    if own.last_serial > 0 {
        // Credentials get new numbers, so that no open connection of a replaced user becomes one of a restored user.
        let last_serial = own.last_serial.max(saved.last_serial);
        record = Record { last_serial, stale_s: saved.stale_s, ..Record::default() };
        record.import(saved.clone(), false)?;
        // A user's own number names the owner of the backup's idempotency keys.
        for (user, saved) in record.users.values_mut().zip(saved.users.values()) {
            user.serial = saved.serial;
        }
    }
    (record.is_enforced, record.protected) = (own.is_enforced || saved.is_enforced, protected);
    if record.is_enforced && !record.has_permanent_root() {
        return Err(rejected(
            "access control is enforced, and the backup has no permanent credential with the role root",
        ));
    }
    Ok((record, false))
}

fn saved_issuers(record: &Record) -> BTreeMap<String, Issuer> {
    record.issuers.iter().map(|(name, issuer)| (name.clone(), issuer.for_backup())).collect()
}

fn rejected(message: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::InvalidArgument,
        message,
        "keep the cluster's own users, or use another backup",
    )
}

#[cfg(test)]
mod tests {
    use access::{Protected, ROOT, Token, User};

    use super::*;

    /// An enforced record whose only user is root, with one token.
    fn record_of(user: &str) -> Record {
        let token = Token {
            digest: Secret(user.into()),
            label: String::new(),
            created_ms: 0,
            expires_ms: None,
            roles: None,
        };
        let root = User {
            serial: 1,
            roles: [ROOT.to_owned()].into(),
            tokens: [(2, token)].into(),
            ..User::default()
        };
        Record {
            is_enforced: true,
            last_serial: 2,
            secret: Secret(vec![7; 32]),
            users: [(user.to_owned(), root)].into(),
            protected: [Protected { keyspace: user.to_owned(), stream: None }].into(),
            ..Record::default()
        }
    }

    #[test]
    fn a_new_cluster_gets_everything_but_the_secret() {
        let fact = Fact { revision: 3, value: record_of("ann").encode().unwrap() };
        let saved = SavedUsers::of(&[(RECORD_FACT.to_owned(), fact)].into()).unwrap().record.unwrap();
        assert_eq!(saved, Record { secret: Secret::default(), ..record_of("ann") });
        assert_eq!(restored(&Record::default(), &saved, false).unwrap(), (saved.clone(), false));
        assert_eq!(restored(&record_of("ann"), &saved, false).unwrap(), (record_of("ann"), false));
    }

    #[test]
    fn own_users_stay_unless_they_are_replaced_and_all_protections_stay() {
        let (own, saved) = (record_of("bob"), record_of("ann"));
        let (kept, is_own) = restored(&own, &saved, false).unwrap();
        assert_eq!((&kept.users, kept.protected.len(), is_own), (&own.users, 2, true));
        let emptied = Record { last_serial: 2, ..Record::default() };
        assert!(
            restored(&emptied, &saved, false).unwrap().0.users.is_empty(),
            "a removed user stays removed"
        );
        let (replaced, is_own) = restored(&own, &saved, true).unwrap();
        assert_eq!((replaced.users.len(), replaced.protected.len(), is_own), (1, 2, false));
        assert!(replaced.users["ann"].tokens.keys().all(|id| *id > own.last_serial));
        assert!(restored(&own, &Record::default(), true).is_err(), "nobody could administer the cluster");
    }
}
