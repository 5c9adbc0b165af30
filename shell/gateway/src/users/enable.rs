//! `quorate access enable`: imports the users of the APIs' own schemes, and makes the stored users the only way in.

use std::{collections::BTreeSet, time::Duration};

use access::{
    Action, Grant, HTTP_FILE_USER, Kind, Names, Need, REDIS_FILE_USER, ROOT, Record, Resource, Role, User,
    personal_role,
};
use futures_util::future::BoxFuture;
use node::FactOp;
use types::{ErrorCode, NodeId, Problem};

use super::changes::{Committed, PROOF_TIME_LIMIT};
use crate::{
    KEYSPACE_DEFAULT, Scope,
    access::{
        ApiSetup, EnableOptions, Enabled, KAFKA_FACT, Policies, UnknownClient, etcd_fact, etcd_store,
        kafka_users, title,
    },
    handle::NodeHandle,
};

/// The action in the audit log.
pub(super) const ACTION: &str = "enable access control";
/// Time for which the other nodes' reports are awaited.
const SURVEY_TIME_LIMIT: Duration = Duration::from_secs(2);
/// Most clients that an error lists.
const LISTED_MAX: usize = 20;

impl NodeHandle {
    /// Makes the stored users the only way in, permanently. The caller must be a stored user with the role `root`.
    ///
    /// # Errors
    /// `CONFLICT` if clients would be locked out, or if imported names exist, unless the options allow that. Also if
    /// users change during the call.
    pub fn enable_access(&self, options: EnableOptions) -> BoxFuture<'_, Result<Enabled, Problem>> {
        Box::pin(async move {
            let access = &self.running().access;
            self.pass().check(ACTION, &[Need::Root]).await?;
            access.prove(PROOF_TIME_LIMIT).await?;
            let policies = access.policies();
            if policies.record().is_enforced {
                return Ok(Enabled {
                    is_enforced: true,
                    revision: policies.revision(),
                    ..Enabled::default()
                });
            }
            let (reports, silent) = access.survey(SURVEY_TIME_LIMIT).await;
            let setups: Vec<&ApiSetup> = reports.iter().map(|report| &report.setup).collect();
            let imports = self.imports(&setups).await?;
            // A change of the imported users renews the record, so the imports are current while its revision stays.
            let edit = |current: &Policies| {
                if current.revision() != policies.revision() && !current.record().is_enforced {
                    return Err(Problem::not_applied(
                        ErrorCode::Conflict,
                        "users or roles changed during the import",
                        "repeat the command",
                    ));
                }
                self.enforced(current, &imports, options.merge)
            };
            edit(&policies)?;
            let names: BTreeSet<&String> = imports.iter().flat_map(|record| record.users.keys()).collect();
            let planned = Enabled {
                imported: names.into_iter().cloned().collect(),
                locked_out: reports.iter().flat_map(|report| report.clients.clone()).collect(),
                silent,
                revision: policies.revision(),
                ..Enabled::default()
            };
            if options.is_dry_run {
                return Ok(planned);
            }
            if !options.reject_unknown {
                check_nobody_is_locked_out(&planned.locked_out, &planned.silent)?;
            }
            let Committed { revision, unconfirmed, .. } = self.commit(ACTION, &edit).await?;
            Ok(Enabled { is_enforced: true, revision, unconfirmed, ..planned })
        })
    }

    /// The users of the own schemes of these nodes. The first node is this node.
    async fn imports(&self, setups: &[&ApiSetup]) -> Result<Vec<Record>, Problem> {
        let access = &self.running().access;
        let serving = setups.iter().filter(|setup| setup.has_etcd).chain(setups.first());
        let keyspaces: BTreeSet<&String> = serving.map(|setup| &setup.etcd_keyspace).collect();
        let mut records = vec![users_of_files(setups, &self.foreign_keyspaces(setups).await?)];
        for keyspace in keyspaces {
            records
                .push(etcd_store(&access.ask(&etcd_fact(keyspace), FactOp::Get).await?)?.to_record(keyspace));
        }
        let kafka = setups.iter().find_map(|setup| setup.kafka.as_ref());
        let keyspace = kafka.map_or(KEYSPACE_DEFAULT, |kafka| kafka.keyspace.as_str());
        records.push(kafka_users(&access.ask(KAFKA_FACT, FactOp::Get).await?)?.to_record(keyspace));
        Ok(records)
    }

    /// The users' own keyspaces that have the name of a Redis database which a write would create.
    async fn foreign_keyspaces(&self, setups: &[&ApiSetup]) -> Result<BTreeSet<String>, Problem> {
        let mut names: BTreeSet<String> = setups
            .iter()
            .filter_map(|setup| setup.redis.as_ref())
            .filter(|redis| redis.has_password && redis.creates_databases)
            .flat_map(|redis| redis.keyspaces.clone())
            .collect();
        names.remove(KEYSPACE_DEFAULT);
        let mut foreign = BTreeSet::new();
        for name in names {
            match self.keyspace(Scope::new(name.as_str(), PROOF_TIME_LIMIT)).await {
                Ok((info, _)) if !info.contract.redis_database => {
                    foreign.insert(name.clone());
                }
                Err(problem) if problem.code != ErrorCode::KeyspaceNotFound => return Err(problem),
                _ => {}
            }
        }
        Ok(foreign)
    }

    /// The enforced record with the imports, and its description for the audit log.
    fn enforced(
        &self,
        policies: &Policies,
        imports: &[Record],
        merge: bool,
    ) -> Result<(Record, String), Problem> {
        let mut record = policies.record().clone();
        let rights = policies.rights(self.caller(), self.running().access.now_ms())?;
        let actor = policies.actor(self.caller(), &rights);
        if actor.user.is_empty() || !actor.rights.is_root() || !record.has_permanent_root() {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                "only a stored user with the role root can enable access control, and such a user needs a credential \
                 that does not expire",
                "run `quorate user add admin --role root --password-file FILE` and \
                 `quorate token create --user admin`, and repeat this command with that token",
            ));
        }
        let users_before = record.users.len();
        if !record.is_enforced {
            imports.iter().try_for_each(|import| record.import(import.clone(), merge))?;
        }
        record.is_enforced = true;
        let text = format!("the cluster, with {} imported users", record.users.len() - users_before);
        Ok((record, text))
    }
}

/// The users whom the tokens files and the Redis passwords of these nodes log in.
fn users_of_files(setups: &[&ApiSetup], foreign: &BTreeSet<String>) -> Record {
    let mut record = Record::default();
    if setups.iter().any(|setup| setup.has_http_tokens) {
        record
            .users
            .insert(HTTP_FILE_USER.to_owned(), User { roles: [ROOT.to_owned()].into(), ..User::default() });
    }
    let all = || Names::Prefix(Vec::new());
    let mut grants = BTreeSet::new();
    for redis in setups.iter().filter_map(|setup| setup.redis.as_ref()).filter(|redis| redis.has_password) {
        let served =
            redis.keyspaces.iter().filter(|name| !redis.creates_databases || !foreign.contains(*name));
        let keys = served.map(|keyspace| Resource::Named {
            keyspace: Some(keyspace.clone()),
            kind: Kind::Keys,
            names: all(),
        });
        for resource in keys.chain([Resource::Channels(all())]) {
            grants.extend(
                [Action::Read, Action::Write].map(|action| Grant { action, resource: resource.clone() }),
            );
        }
    }
    if !grants.is_empty() {
        record.users.insert(REDIS_FILE_USER.to_owned(), User::default());
        record.roles.insert(personal_role(REDIS_FILE_USER), Role { grants, ..Role::default() });
    }
    record
}

fn check_nobody_is_locked_out(clients: &[UnknownClient], silent: &[NodeId]) -> Result<(), Problem> {
    let describe = |client: &UnknownClient| {
        let certificate = client.certificate.as_ref().map(|name| format!(" with the certificate {name:?}"));
        let (api, certificate) = (title(client.api), certificate.unwrap_or_default());
        format!("{}{certificate} at the {api} API of node {}", client.address, client.node)
    };
    let mut listed: Vec<String> = clients.iter().take(LISTED_MAX).map(describe).collect();
    listed.extend((clients.len() > LISTED_MAX).then(|| format!("{} more", clients.len() - LISTED_MAX)));
    listed.extend(
        silent.iter().map(|node| format!("perhaps the clients of node {node}, which does not respond")),
    );
    if listed.is_empty() {
        return Ok(());
    }
    Err(Problem::not_applied(
        ErrorCode::Conflict,
        format!("clients without a user would be locked out: {}", listed.join("; ")),
        "give these clients users, or add --reject-unknown to lock them out",
    ))
}

#[cfg(test)]
mod tests {
    use access::{Credential, Policy, Span};

    use super::*;
    use crate::access::RedisSetup;

    #[test]
    fn the_redis_user_gets_a_foreign_keyspace_only_if_the_configuration_lists_it() {
        for creates_databases in [false, true] {
            let keyspaces = vec!["redis-1".to_owned(), "redis-2".to_owned()];
            let redis =
                RedisSetup { keyspaces, creates_databases, has_password: true, ..RedisSetup::default() };
            let setup = ApiSetup { redis: Some(redis), ..ApiSetup::default() };
            let policy = Policy::new(users_of_files(&[&setup], &["redis-2".to_owned()].into()));
            let rights = policy.rights(REDIS_FILE_USER, &Credential::File, 0).unwrap();
            assert!(rights.allows(&Need::key(Action::Read, "redis-1", b"k")));
            assert_eq!(rights.allows(&Need::key(Action::Read, "redis-2", b"k")), !creates_databases);
        }
    }

    #[test]
    fn the_files_of_all_nodes_keep_their_rights() {
        let redis = |keyspace: &str, has_password| ApiSetup {
            redis: Some(RedisSetup {
                keyspaces: vec![keyspace.to_owned()],
                has_password,
                ..RedisSetup::default()
            }),
            ..ApiSetup::default()
        };
        assert_eq!(users_of_files(&[&redis("open", false)], &BTreeSet::new()), Record::default());
        let http = ApiSetup { has_http_tokens: true, ..ApiSetup::default() };
        let policy =
            Policy::new(users_of_files(&[&redis("a", true), &redis("open", false), &http], &BTreeSet::new()));
        assert!(policy.rights(HTTP_FILE_USER, &Credential::File, 0).unwrap().is_root());
        let rights = policy.rights(REDIS_FILE_USER, &Credential::File, 0).unwrap();
        assert!(rights.allows(&Need::all(Action::Write, "a", Kind::Keys)));
        assert!(rights.allows(&Need::Channels(Action::Read, Span::One(b"news"[..].into()))));
        assert!(!rights.allows(&Need::key(Action::Read, "open", b"k")));
    }
}
