//! Compares this node's APIs and their protection with those of the other nodes.
//!
//! A setting that this node lacks is a warning, and so is a weaker peer, since nodes may differ on purpose. But a node
//! that joins admits no client while it leaves open an API that all other nodes protect: it gets no first proof.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::Ordering},
    time::Duration,
};

use access::{ANONYMOUS, Api, Record};
use host::run::Members;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, NodeId, Problem};

use super::{AccessState, ApiSetup, peers::Report, title};
use crate::peers::Question;

/// Interval between two searches for peers that have connected, and the time limit of their answers.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The APIs of a cluster's nodes, as a new node must know them. It has no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSetup {
    /// The [settings](ApiSetup::settings) that any node has.
    pub settings: BTreeSet<String>,
    /// Names of the APIs that require a credential at each node that serves them. It is empty if users are enforced
    /// and `anonymous` has no grants.
    pub protected: BTreeSet<String>,
}

impl ClusterSetup {
    fn of(setups: &[&ApiSetup], record: &Record) -> ClusterSetup {
        let needs_user =
            record.is_enforced && record.roles.get(ANONYMOUS).is_none_or(|role| role.grants.is_empty());
        let (closed, open): (Vec<_>, Vec<_>) =
            setups.iter().flat_map(|setup| served(setup)).partition(|(_, is_protected)| *is_protected);
        let protected = closed.iter().filter(|(api, _)| !needs_user && !open.contains(&(*api, false)));
        ClusterSetup {
            settings: setups.iter().flat_map(|setup| setup.settings.clone()).collect(),
            protected: protected.map(|(api, _)| title(*api).to_owned()).collect(),
        }
    }

    /// A sentence with the settings that a node lacks.
    pub fn missing_in(&self, own: &ApiSetup) -> Option<String> {
        let missing: Vec<&str> = self.settings.difference(&own.settings).map(String::as_str).collect();
        let effect =
            if missing.contains(&"[kafka]") { "; Kafka's clients fail while this node leads" } else { "" };
        (!missing.is_empty()).then(|| {
            format!("other nodes have settings that this node lacks: {}{effect}", missing.join(", "))
        })
    }

    /// The reason why a new node must not serve clients, with the settings that it needs.
    pub fn opened_by(&self, own: &ApiSetup) -> Option<String> {
        let opened =
            served(own).filter(|(api, is_protected)| !is_protected && self.protected.contains(title(*api)));
        let remedies = opened.map(|(api, _)| match api {
            Api::Http => "`http_tokens_file` or `http_tls.client_authority`",
            Api::Etcd => "`etcd_tls.client_authority`",
            Api::Redis => "`redis.password_file`, `redis.login_required` or `redis.tls.client_authority`",
            Api::Kafka => "`kafka.sasl` or `kafka.tls.client_authority`",
        });
        let remedies = remedies.collect::<Vec<_>>().join(", and ");
        (!remedies.is_empty()).then(|| {
            format!("the other nodes require a credential where this new node requires none; set {remedies}, as they do")
        })
    }
}

/// The APIs of a node, each with whether its settings require a credential.
fn served(setup: &ApiSetup) -> impl Iterator<Item = (Api, bool)> + use<> {
    let (redis, kafka) = (setup.redis.as_ref(), setup.kafka.as_ref());
    let apis = [
        Some((Api::Http, setup.has_http_tokens || setup.http_requires_certificates)),
        setup.has_etcd.then_some((Api::Etcd, setup.etcd_requires_certificates)),
        redis.map(|it| (Api::Redis, it.has_password || it.requires_login || it.requires_certificates)),
        kafka.map(|it| (Api::Kafka, it.requires_login || it.requires_certificates)),
    ];
    apis.into_iter().flatten()
}

/// A warning for each peer that leaves open an API that any node protects.
fn weaker_peers(own: &ApiSetup, peers: &[(NodeId, &ApiSetup)], record: &Record) -> Vec<String> {
    let setups = peers.iter().map(|(_, setup)| *setup).chain([own]);
    let protected: BTreeSet<String> =
        setups.flat_map(|setup| ClusterSetup::of(&[setup], record).protected).collect();
    let mut warnings = Vec::new();
    for &(node, setup) in peers {
        let open = served(setup).filter(|(_, is_protected)| !is_protected).map(|(api, _)| title(api));
        let names = open.filter(|name| protected.contains(*name)).collect::<Vec<_>>().join(", ");
        if !names.is_empty() {
            warnings.push(format!(
                "node {node} requires no credential for {names}, unlike other nodes: unless that is intended, correct \
                 its configuration and restart it"
            ));
        }
    }
    warnings
}

/// The last known APIs of the peers that serve clients.
#[derive(Debug, Default)]
pub(crate) struct PeerSetups {
    pub(crate) members: OnceLock<Arc<Members>>,
    /// Each setup, after the number of its connection. A setup changes only with a restart, which ends the connection.
    known: Mutex<BTreeMap<NodeId, (u64, ApiSetup)>>,
}

impl PeerSetups {
    fn known(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, ApiSetup)>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AccessState {
    /// Whether this node has joined an existing cluster, and has not admitted clients on this disk yet.
    pub(crate) fn is_newcomer(&self) -> bool {
        self.remembered.is_none()
            && !self.proofs.has_succeeded()
            && self.peer_setups.members.get().is_some_and(|members| !members.is_founder())
    }

    /// The APIs of the nodes that serve clients.
    pub(crate) fn cluster_setup(&self) -> ClusterSetup {
        let (policies, is_newcomer) = (self.policies(), self.is_newcomer());
        let known = self.peer_setups.known();
        let setups = known.values().map(|(_, setup)| setup).chain((!is_newcomer).then(|| policies.setup()));
        ClusterSetup::of(&setups.collect::<Vec<_>>(), policies.record())
    }

    /// Whether this node or a peer serves clients of other machines everything without a credential.
    pub(crate) fn admits_anybody(&self) -> bool {
        let is_open = |setup: &ApiSetup| {
            // A protected HTTP API closes the other APIs too.
            let is_protected =
                setup.has_root_password || setup.has_http_tokens || setup.http_requires_certificates;
            !is_protected && [Api::Http, Api::Kafka].into_iter().any(|api| setup.invites_anybody(api))
        };
        let policies = self.policies();
        !policies.record().is_enforced
            && (is_open(policies.setup())
                || self.peer_setups.known().values().any(|(_, setup)| is_open(setup)))
    }

    /// The reason why this node admits no client until its configuration is corrected.
    fn missing_protection(&self) -> Option<String> {
        self.is_newcomer().then(|| self.cluster_setup().opened_by(self.policies().setup())).flatten()
    }

    /// Checks that this node may admit its first client.
    pub(super) async fn check_protection(&self) -> Result<(), Problem> {
        if !self.is_newcomer() {
            return Ok(());
        }
        let is_complete = self.ask_for_setups().await;
        let is_unknown = !is_complete && self.peer_setups.known().is_empty();
        let unknown =
            is_unknown.then(|| "this new node does not know the other nodes' settings yet".to_owned());
        match self.missing_protection().or(unknown) {
            Some(reason) => Err(Problem::not_applied(ErrorCode::Unavailable, reason, "use another node")),
            None => Ok(()),
        }
    }

    /// Keeps the peers' setups current, and logs each new difference.
    pub(super) async fn follow_setups(&self) {
        let mut logged = None;
        loop {
            sleep(ASK_EVERY).await;
            self.ask_for_setups().await;
            let warning = self.setup_warning();
            if let Some(new) = warning.as_ref().filter(|_| warning != logged) {
                tracing::warn!("{new}");
            }
            logged = warning;
        }
    }

    pub(crate) fn setup_warning(&self) -> Option<String> {
        self.missing_protection().or_else(|| self.cluster_setup().missing_in(self.policies().setup()))
    }

    pub(crate) fn weaker_peer_warnings(&self) -> Vec<String> {
        let policies = self.policies();
        let known = self.peer_setups.known();
        let peers: Vec<(NodeId, &ApiSetup)> = known.iter().map(|(node, (_, setup))| (*node, setup)).collect();
        weaker_peers(policies.setup(), &peers, policies.record())
    }

    /// Asks the peers that have connected since their last answer. Returns whether all peers have answered now.
    pub(crate) async fn ask_for_setups(&self) -> bool {
        let links = self.peers.handle.get().map(|peers| peers.metrics().links()).unwrap_or_default();
        // A newcomer stays closed even if all protected nodes leave.
        if !self.is_newcomer() {
            self.peer_setups.known().retain(|node, _| links.contains_key(node));
        }
        let connected = links.iter().filter(|(_, link)| link.connected.load(Ordering::Relaxed));
        let mut due: BTreeMap<NodeId, u64> =
            connected.map(|(node, link)| (*node, link.connects.get())).collect();
        due.retain(|node, current| {
            self.peer_setups.known().get(node).is_none_or(|(number, _)| number != current)
        });
        let nodes: Vec<NodeId> = due.keys().copied().collect();
        let mut answers = self.peers.ask(&nodes, Question::Report, Instant::now() + ASK_EVERY).await;
        let is_complete = answers.len() == links.len();
        for (node, connection) in due {
            let report =
                answers.remove(&node).and_then(|answer| serde_json::from_value::<Report>(answer).ok());
            if let Some(report) = report.filter(|report| !report.is_newcomer) {
                self.peer_setups.known().insert(node, (connection, report.setup));
            }
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use access::{Action, Grant, Resource};

    use super::*;
    use crate::access::RedisSetup;

    #[test]
    fn each_open_peer_is_named_if_any_node_is_protected() {
        let (open, closed) = (ApiSetup::default(), ApiSetup { has_http_tokens: true, ..ApiSetup::default() });
        let mut record = Record::default();
        let both_open = [(NodeId(1), &open), (NodeId(2), &open)];
        assert_eq!(weaker_peers(&closed, &both_open, &record).len(), 2);
        assert!(weaker_peers(&open, &both_open, &record).is_empty());
        let warnings = weaker_peers(&open, &[(NodeId(1), &closed), (NodeId(2), &open)], &record);
        assert!(warnings.concat().starts_with("node 2 requires no credential for HTTP,"), "{warnings:?}");
        record.is_enforced = true;
        assert!(weaker_peers(&closed, &both_open, &record).is_empty());
    }

    #[test]
    fn only_an_api_that_all_its_nodes_protect_must_be_protected() {
        let redis = |has_password| ApiSetup {
            redis: Some(RedisSetup { has_password, ..RedisSetup::default() }),
            ..ApiSetup::default()
        };
        let (open, closed, off) = (redis(false), redis(true), ApiSetup::default());
        let mut record = Record::default();
        let cluster = ClusterSetup::of(&[&closed, &off], &record);
        assert!(cluster.opened_by(&open).unwrap().contains("redis.password_file"));
        assert_eq!([cluster.opened_by(&closed), cluster.opened_by(&off)], [None, None]);
        assert_eq!(ClusterSetup::of(&[&closed, &open], &record).opened_by(&open), None);
        record.is_enforced = true;
        assert_eq!(ClusterSetup::of(&[&closed], &record).opened_by(&open), None);
        let grant = Grant { action: Action::Read, resource: Resource::Keyspace(None) };
        record.roles.entry(ANONYMOUS.to_owned()).or_default().grants.insert(grant);
        assert!(ClusterSetup::of(&[&closed], &record).opened_by(&open).is_some());
    }
}
