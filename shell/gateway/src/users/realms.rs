//! The users of etcd's and Kafka's own schemes, which can change until access control is enforced.

use access::{Need, Record};
use etcd::auth::Store;
use futures_util::future::BoxFuture;
use node::{Fact, FactOp};
use types::{Applied, ErrorCode, Problem};

use super::changes::{ATTEMPTS_MAX, PROOF_TIME_LIMIT};
use crate::{
    access::{
        RECORD_FACT,
        audit::{Event, Outcome},
        etcd_fact, etcd_store,
    },
    handle::NodeHandle,
};

/// The new value of a fact, and whether the other nodes have to confirm it. `None` leaves the fact as it is.
type FactChange = Option<(Vec<u8>, bool)>;

impl NodeHandle {
    /// The current users of etcd's own scheme. No permission is checked, since etcd's login needs them.
    pub async fn etcd_users(&self) -> Result<Store, Problem> {
        let access = &self.running().access;
        access.prove(PROOF_TIME_LIMIT).await?;
        Ok(Store::clone(access.policies().etcd_store()?))
    }

    /// Changes the users of etcd's own scheme atomically. `change` may run on several versions, and `what` describes it
    /// for the audit log.
    pub async fn change_etcd_users<T, E: From<Problem>>(
        &self,
        what: &str,
        change: impl Fn(&mut Store) -> Result<T, E>,
    ) -> Result<T, E> {
        let keyspace = self.running().access.policies().setup().etcd_keyspace.clone();
        let edit = |fact: &Fact| -> Result<(T, FactChange), E> {
            let before = etcd_store(fact)?;
            let mut after = before.clone();
            let result = change(&mut after)?;
            if after == before {
                return Ok((result, None));
            }
            let value = after.encode().map_err(|refused| {
                Problem::not_applied(
                    ErrorCode::InvalidArgument,
                    refused.message.to_string(),
                    "remove users or roles",
                )
            })?;
            let is_revocation = before.is_enabled() != after.is_enabled()
                || (after.is_enabled()
                    && Record::takes_away(&before.to_record(&keyspace), &after.to_record(&keyspace)));
            Ok((result, Some((value, is_revocation))))
        };
        self.change_realm(&etcd_fact(&keyspace), Need::Admin(keyspace.as_str().into()), what, edit).await
    }

    /// The current fact of a realm, for a caller with this permission.
    pub(crate) fn read_realm<'a>(
        &'a self,
        name: &'a str,
        need: &'a Need<'a>,
        what: &'a str,
    ) -> BoxFuture<'a, Result<Fact, Problem>> {
        Box::pin(async move {
            let access = &self.running().access;
            let fact = access.ask(name, FactOp::Get).await?;
            // The permission is checked against users that are at least as new as the fact.
            access.prove(PROOF_TIME_LIMIT).await?;
            self.pass().check(what, std::slice::from_ref(need)).await?;
            if access.is_enforced() {
                return Err(Problem::not_applied(
                    ErrorCode::Conflict,
                    "access control is enforced, so this API no longer has users of its own",
                    "repeat the request, or use `quorate user`",
                ));
            }
            Ok(fact)
        })
    }

    /// Gives the record a new revision after a change of a realm, so that no import of the earlier realm can commit.
    /// It fails if access control is enforced by now, since the import may have missed the change.
    fn renew_record(&self) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let access = &self.running().access;
            let mut fact = access.ask(RECORD_FACT, FactOp::Get).await?;
            if fact.revision == 0 {
                return Ok(());
            }
            if !Record::decode(&fact.value)?.is_enforced {
                match access
                    .ask(RECORD_FACT, FactOp::Put { value: fact.value, revision: fact.revision })
                    .await
                {
                    // Another change has given the record a new revision.
                    Err(problem) if problem.code == ErrorCode::Conflict => {
                        fact = access.ask(RECORD_FACT, FactOp::Get).await?;
                    }
                    stored => return stored.map(drop),
                }
            }
            if !Record::decode(&fact.value)?.is_enforced {
                return Ok(());
            }
            Err(Problem::unknown(
                ErrorCode::Unavailable,
                "access control was enabled during this change, and its import may have missed the change",
                "look for the change with `quorate user list`, and repeat it if it is missing",
            ))
        })
    }

    /// Changes the fact of a realm by compare-and-set, after an audit record.
    pub(crate) async fn change_realm<T, E: From<Problem>>(
        &self,
        name: &str,
        need: Need<'_>,
        what: &str,
        edit: impl Fn(&Fact) -> Result<(T, FactChange), E>,
    ) -> Result<T, E> {
        let (access, audit) = (&self.running().access, &self.running().audit);
        let event = Event::new(self.caller(), what, name.to_owned(), Outcome::Allowed);
        let mut attempts = 1;
        loop {
            let fact = self.read_realm(name, &need, what).await?;
            let (result, change) = edit(&fact)?;
            let Some((value, is_revocation)) = change else { return Ok(result) };
            if attempts == 1 {
                audit.record(event.clone()).await?;
            }
            match access.ask(name, FactOp::Put { value, revision: fact.revision }).await {
                Ok(stored) => {
                    let renewed = self.renew_record().await;
                    access.confirm(name, stored.revision, is_revocation).await;
                    let Err(problem) = renewed else { return Ok(result) };
                    let problem = Problem { applied: Applied::Unknown, ..problem };
                    audit.note(event.with_outcome(Outcome::of(&problem)));
                    return Err(problem.into());
                }
                Err(problem) if problem.code == ErrorCode::Conflict && attempts < ATTEMPTS_MAX => {
                    attempts += 1
                }
                Err(problem) => {
                    audit.note(event.with_outcome(Outcome::of(&problem)));
                    return Err(problem.into());
                }
            }
        }
    }
}
