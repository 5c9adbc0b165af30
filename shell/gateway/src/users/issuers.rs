//! Issuers and their keys. The keys are a part of the record, so they outlast an issuer's outage and a node's restart,
//! and their withdrawal is a revocation like any other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use access::{Change, IssuerSettings, Need, Record};
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use oidc::{Refusal, fetch_keys, read_keys};
use tokio::time::Instant;
use types::{ErrorCode, Problem};

use super::changes::{CHANGE_ACTION, PROOF_TIME_LIMIT};
use crate::{
    access::{AcceptedToken, Changed, FetchFailure, FetchStatus, RECORD_FACT},
    caller::Caller,
    handle::NodeHandle,
    state::Gateway,
};

/// Longest time that an administrator waits for a fetch.
const REFRESH_WAIT: Duration = Duration::from_secs(25);
/// Age of an issuer's keys from which a failed fetch is a warning.
const WARNING_AGE: Duration = Duration::from_secs(60 * 60);

impl Gateway {
    /// Whether a secret is checked as an issuer's token, so that its refusal names a reason.
    pub fn is_issued(&self, secret: &[u8]) -> bool {
        oidc::is_jwt(secret) && !self.access().policies().record().issuers.is_empty()
    }

    /// Checks an issuer's token like a login, also where the API would ignore it.
    pub fn check_token<'a>(
        &'a self,
        caller: &'a Caller,
        token: &'a [u8],
    ) -> BoxFuture<'a, Result<Result<AcceptedToken, Refusal>, Problem>> {
        Box::pin(self.access().check_token(caller, token))
    }

    /// The issuers that have a client for `quorate login`. Everybody may see them.
    pub async fn login_issuers(&self, caller: &Caller) -> Result<Vec<(String, IssuerSettings)>, Problem> {
        self.access().catch_up_briefly(caller).await?;
        let policies = self.access().policies();
        let offered =
            policies.record().issuers.iter().filter(|(_, issuer)| issuer.settings.client_id.is_some());
        Ok(offered.map(|(name, issuer)| (name.clone(), issuer.settings.clone())).collect())
    }

    /// The state of this node's fetches, by issuer.
    pub fn key_fetches(&self) -> BTreeMap<String, FetchStatus> {
        self.access().key_fetches.statuses()
    }

    /// A sentence for each issuer whose keys this node has not fetched for long.
    pub fn issuer_warnings(&self) -> Vec<String> {
        let old = self.key_fetches().into_iter().filter(|(_, status)| status.age > WARNING_AGE);
        old.filter_map(|(name, status)| {
            Some(format!("the keys of the issuer {name} are older than an hour: {}", status.failure?))
        })
        .collect()
    }
}

impl NodeHandle {
    /// Adds an issuer, or replaces its settings. Its keys are those of this JSON Web Key Set, or else fetched now.
    pub fn set_issuer(
        &self,
        issuer: String,
        settings: IssuerSettings,
        fixed_keys: Option<String>,
        may_replace: bool,
    ) -> BoxFuture<'_, Result<Changed, Problem>> {
        Box::pin(async move {
            self.pass().check(CHANGE_ACTION, &[Need::Root]).await?;
            settings.check(&issuer)?;
            let keys = match fixed_keys {
                Some(document) => read_keys(document.as_bytes()),
                None => self.fetch_keys(&settings).await,
            };
            let keys = keys.map_err(|reason| without_keys(&issuer, &reason))?;
            if keys.is_empty() {
                return Err(without_keys(
                    &issuer,
                    "no key is for RSA with at least 2,048 bits, P-256, P-384 or Ed25519",
                ));
            }
            let changes = [
                Change::SetIssuer { issuer: issuer.clone(), settings, may_replace },
                Change::IssuerKeys { issuer, keys },
            ];
            self.change_users(|_| Ok(changes.to_vec())).await
        })
    }

    /// Fetches an issuer's keys now, and returns like a revocation.
    pub fn refresh_issuer<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Result<Changed, Problem>> {
        Box::pin(async move {
            self.pass().check(CHANGE_ACTION, &[Need::Root]).await?;
            if self.users().await?.issuers.get(issuer).is_none_or(|known| known.settings.has_fixed_keys) {
                let message = format!("the issuer {issuer:?} does not exist, or has its keys from a file");
                return Err(Problem::not_applied(
                    ErrorCode::InvalidArgument,
                    message,
                    "list the issuers: quorate issuer list",
                ));
            }
            let access = &self.running().access;
            access
                .key_fetches
                .await_next(issuer, REFRESH_WAIT)
                .await
                .map_err(|failure| not_refreshed(issuer, failure))?;
            let revision = self.access_revision();
            let unconfirmed = access.confirm(RECORD_FACT, revision, true).await;
            // The caller's own key may be gone.
            Ok(Changed { record: Record::default(), revision, unconfirmed })
        })
    }

    async fn fetch_keys(&self, settings: &IssuerSettings) -> Result<BTreeSet<String>, String> {
        fetch_keys(settings, self.running().access.key_fetches.kubernetes.as_ref()).await
    }

    /// Keeps the keys of all issuers current, until the future is dropped.
    pub(super) async fn follow_issuers(&self) {
        let access = &self.running().access;
        let (mut changes, mut running) = (access.changed(), FuturesUnordered::new());
        loop {
            let (now, policies) = (Instant::now(), changes.borrow_and_update().clone());
            for issuer in access.key_fetches.begin_due(policies.record(), now) {
                running.push(async move {
                    let began = Instant::now();
                    access.key_fetches.end(&issuer, began, self.renew_keys(&issuer).await.err());
                });
            }
            tokio::select! {
                Some(()) = running.next() => {}
                _ = changes.changed() => {}
                () = access.key_fetches.tick(), if !policies.record().issuers.is_empty() => {}
            }
        }
    }

    /// Stores the keys that an issuer publishes, if they have changed.
    async fn renew_keys(&self, name: &str) -> Result<(), FetchFailure> {
        let access = &self.running().access;
        access.prove(PROOF_TIME_LIMIT).await.map_err(FetchFailure::Cluster)?;
        let policies = access.policies();
        let before = policies.record().issuers.get(name).filter(|issuer| !issuer.settings.has_fixed_keys);
        let Some(before) = before else { return Ok(()) };
        let keys = self.fetch_keys(&before.settings).await.map_err(FetchFailure::Issuer)?;
        if before.has_keys(&keys) {
            return Ok(());
        }
        // A slow fetch must not undo the newer fetch of another node.
        let changed = self.change_users(|record| match record.issuers.get(name) {
            Some(now)
                if now.has_keys(&keys) || (&now.settings, &now.keys) == (&before.settings, &before.keys) =>
            {
                Ok(vec![Change::IssuerKeys { issuer: name.to_owned(), keys: keys.clone() }])
            }
            _ => Err(Problem::not_applied(
                ErrorCode::Conflict,
                "the issuer was changed during the fetch",
                "retry",
            )),
        });
        changed.await.map(drop).map_err(FetchFailure::Cluster)
    }
}

fn not_refreshed(issuer: &str, failure: FetchFailure) -> Problem {
    let reason = format!("{failure}; its known keys stay valid");
    match failure {
        // After `UNAVAILABLE`, clients would avoid this healthy node, and retry until a timeout
        // hides the cause.
        FetchFailure::Issuer(_) => Problem {
            next_step: "retry once the nodes reach the issuer; `quorate issuer add --replace` takes another address, \
                        or the keys with --keys-file"
                .to_owned(),
            ..without_keys(issuer, &reason)
        },
        FetchFailure::Cluster(problem) => Problem {
            message: format!(
                "the cluster cannot store the keys of the issuer {issuer:?}, so a withdrawn key may stay valid: {}",
                problem.message
            ),
            ..problem
        },
    }
}

fn without_keys(issuer: &str, reason: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("cannot get the keys of the issuer {issuer:?}: {reason}"),
        "check that the nodes reach the URL; another address needs --discovery-url, a private authority needs \
         --ca-file, and Kubernetes needs [kubernetes_keys] in the nodes' configuration",
    )
}
