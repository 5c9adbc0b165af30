//! Calls about the whole cluster: its nodes, upgrades, lost writes and Kafka users.

use http::Method;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Client, ReadCall, WriteCall, answers,
    api::{
        backup::LastBackup,
        cluster::ClusterStatus,
        kafka_users::{KafkaPassword, KafkaUserChanged, KafkaUsers},
        keyspaces::Keyspaces,
        ledger::Ledger,
        lost_writes::{LostAcknowledged, LostWrites},
        nodes::{
            NewNode, NodeChange, NodeUpdate, Nodes, Promotion, Removal, RemovalCancellation, Replacement,
        },
        plan::{PlanRequest, Prediction},
        slow::SlowRequests,
        standby::{SwitchRequest, SwitchResult},
        status::{Defragmented, Status},
        timeline::Timeline,
        top::{Busiest, LargestKeys, TOP_WAIT},
        upgrade::{UpgradeChanged, UpgradeStatus},
    },
    outgoing::{Class, Outgoing, encode},
};

impl ReadCall<Nodes> {
    /// Also reads the replicas of each shard.
    pub fn with_shards(self) -> ReadCall<Nodes> {
        self.parameter("shards", "true")
    }
}

impl Client {
    /// Reads the status of the node that responds. [`response_of`](ReadCall::response_of) selects the node.
    pub fn status(&self) -> ReadCall<Status> {
        self.query("/v1/status")
    }

    /// Reads the state of all nodes and keyspaces, as the responding node gathers it. This needs no majority.
    pub fn cluster_status(&self) -> ReadCall<ClusterStatus> {
        self.query("/v1/cluster")
    }

    /// Reads the events of all nodes that the responding node reaches. The bounds are in milliseconds since the Unix
    /// epoch. This needs no majority.
    pub fn events(&self, since_ms: Option<u64>, until_ms: Option<u64>) -> ReadCall<Timeline> {
        let outgoing = Outgoing::new("", Class::Read, Method::GET, "/v1/events".to_owned());
        let mut call = ReadCall::new(self.clone(), Outgoing { alone: true, ..outgoing }, answers::json);
        for (name, bound) in [("since_ms", since_ms), ("until_ms", until_ms)] {
            if let Some(ms) = bound {
                call = call.parameter(name, ms.to_string());
            }
        }
        call
    }

    /// Reads the slow requests of all nodes, as the responding node gathers them. This needs no majority.
    pub fn slow_requests(&self) -> ReadCall<SlowRequests> {
        self.query("/v1/slow")
    }

    /// Predicts how the cluster would behave under faults. Nothing is changed.
    pub fn plan(&self, faults: &PlanRequest) -> ReadCall<Prediction> {
        let outgoing = Outgoing::new("", Class::Read, Method::POST, "/v1/plan".to_owned()).json(faults);
        ReadCall::new(self.clone(), Outgoing { alone: true, ..outgoing }, answers::json)
    }

    /// Reads the requests that clients of the responding node could save.
    pub fn ledger(&self) -> ReadCall<Ledger> {
        self.query("/v1/ledger")
    }

    /// Returns unused space of a node's state file to its file system, which can take minutes.
    /// [`response_of`](WriteCall::response_of) selects the node.
    pub fn defragment(&self) -> WriteCall<Defragmented> {
        self.administer(change(Method::POST, "/v1/defragment"))
    }

    /// Estimates the `limit` busiest keys, shards and users of the last minute, in one keyspace or in all.
    pub fn busiest(&self, keyspace: Option<&str>, limit: u32) -> ReadCall<Busiest> {
        self.top("/v1/top", keyspace, limit)
    }

    /// Lists the `limit` largest keys, in one keyspace or in all.
    pub fn largest_keys(&self, keyspace: Option<&str>, limit: u32) -> ReadCall<LargestKeys> {
        self.top("/v1/top/largest", keyspace, limit)
    }

    fn top<T: DeserializeOwned>(&self, path: &str, keyspace: Option<&str>, limit: u32) -> ReadCall<T> {
        let mut outgoing = Outgoing::new("", Class::Read, Method::GET, path.to_owned());
        outgoing.ask("limit", limit.to_string());
        if let Some(keyspace) = keyspace {
            outgoing.ask("keyspace", keyspace);
        }
        outgoing.allow_wait(TOP_WAIT, self.settings().deadline);
        ReadCall::new(self.clone(), outgoing, answers::json)
    }

    /// Reads the members and the invited nodes, as the responding node knows them. This needs no majority. Use
    /// [`Read::Strong`](crate::Read::Strong) to see all earlier changes, for example to wait for the end of a change.
    pub fn nodes(&self) -> ReadCall<Nodes> {
        self.query("/v1/nodes")
    }

    /// Invites a node. The result has the token with which the node joins.
    pub fn add_node(&self, node: u64, new: &NewNode) -> WriteCall<NodeChange> {
        self.change_node(Method::PUT, node, "", new).repeatable()
    }

    /// Swaps the primary side and the standby side, without the loss of a write. The call fails with
    /// [`Code::Unavailable`](crate::Code::Unavailable) while a node is silent, or the standby side lags.
    pub fn switch_sides(&self, request: &SwitchRequest) -> WriteCall<SwitchResult> {
        self.administer(change(Method::POST, "/v1/standby/switch").json(request)).repeatable()
    }

    /// Changes the addresses of a node.
    pub fn update_node(&self, node: u64, update: &NodeUpdate) -> WriteCall<NodeChange> {
        self.change_node(Method::PATCH, node, "", update).repeatable()
    }

    /// Makes a learner a voter. The call fails with [`Code::Unavailable`](crate::Code::Unavailable) if the learner has
    /// not caught up.
    pub fn promote_node(&self, node: u64, promotion: &Promotion) -> WriteCall<NodeChange> {
        self.change_node(Method::POST, node, "/promote", promotion).repeatable()
    }

    /// Lets a node leave the cluster, or withdraws its invitation.
    pub fn remove_node(&self, node: u64, removal: &Removal) -> WriteCall<NodeChange> {
        self.change_node(Method::POST, node, "/remove", removal).repeatable()
    }

    /// Lets a leaving node stay. The call fails once the node is removed.
    pub fn cancel_removal(&self, node: u64, cancellation: &RemovalCancellation) -> WriteCall<NodeChange> {
        self.change_node(Method::POST, node, "/cancel-removal", cancellation).repeatable()
    }

    /// Lets another node or a new disk take a node's place.
    pub fn replace_node(&self, node: u64, replacement: &Replacement) -> WriteCall<NodeChange> {
        let call = self.change_node(Method::POST, node, "/replace", replacement);
        // A node rejects the replacement of a disk that was already replaced.
        if replacement.new_disk { call } else { call.repeatable() }
    }

    /// Lets a node that has lost its disk vote with its new, empty disk.
    pub fn replace_disk(&self, node: u64) -> WriteCall<NodeChange> {
        self.replace_node(node, &Replacement { new_disk: true, ..Replacement::default() })
    }

    fn change_node(
        &self,
        method: Method,
        node: u64,
        action: &str,
        body: &impl Serialize,
    ) -> WriteCall<NodeChange> {
        self.administer(change(method, &format!("/v1/nodes/{node}{action}")).json(body))
    }

    /// Reads all keyspaces with their contracts.
    pub fn keyspaces(&self) -> ReadCall<Keyspaces> {
        self.query("/v1/keyspaces")
    }

    /// Reads the cluster's version, and the releases of its nodes.
    pub fn upgrade(&self) -> ReadCall<UpgradeStatus> {
        self.query("/v1/upgrade")
    }

    /// Keeps a pending upgrade from being finalized automatically.
    pub fn hold_upgrade(&self) -> WriteCall<UpgradeChanged> {
        self.administer(change(Method::PUT, "/v1/upgrade/hold")).repeatable()
    }

    /// Ends the [hold](Client::hold_upgrade) of an upgrade.
    pub fn release_upgrade(&self) -> WriteCall<UpgradeChanged> {
        self.administer(change(Method::DELETE, "/v1/upgrade/hold")).repeatable()
    }

    /// Finalizes a pending upgrade. Nodes can then no longer return to the earlier release.
    pub fn finalize_upgrade(&self) -> WriteCall<UpgradeChanged> {
        self.administer(change(Method::POST, "/v1/upgrade/finalize")).repeatable()
    }

    /// Reads a page of the writes that were acknowledged early, and did not survive a failover. `after` is the
    /// previous page's `next`.
    pub fn lost_writes(&self, after: Option<&str>) -> ReadCall<LostWrites> {
        after.into_iter().fold(self.query("/v1/lost-writes"), |call, after| call.parameter("after", after))
    }

    /// Removes the items with these IDs from the list of lost writes.
    pub fn acknowledge_lost_writes(&self, ids: &[&str]) -> WriteCall<LostAcknowledged> {
        self.administer(change(Method::DELETE, "/v1/lost-writes"))
            .parameter("ids", ids.join(","))
            .repeatable()
    }

    /// Reads the time of the last complete backup, as the responding node knows it.
    pub fn last_backup(&self) -> ReadCall<LastBackup> {
        self.query("/v1/backup/last")
    }

    /// Records that a complete backup of the cluster has ended now.
    pub fn report_backup(&self) -> WriteCall<LastBackup> {
        self.administer(change(Method::PUT, "/v1/backup/last")).repeatable()
    }

    /// Reads the users of the Kafka API.
    pub fn kafka_users(&self) -> ReadCall<KafkaUsers> {
        self.query("/v1/kafka/users")
    }

    /// Adds a user of the Kafka API, or replaces the user's password.
    pub fn set_kafka_user(&self, name: &str, password: &str) -> WriteCall<KafkaUserChanged> {
        let password = KafkaPassword { password: password.to_owned() };
        self.administer(change(Method::PUT, &kafka_user(name)).json(&password)).repeatable()
    }

    /// Removes a user of the Kafka API. It is not an error if the user does not exist.
    pub fn remove_kafka_user(&self, name: &str) -> WriteCall<KafkaUserChanged> {
        self.administer(change(Method::DELETE, &kafka_user(name))).repeatable()
    }

    pub(crate) fn query<T: DeserializeOwned>(&self, path: &str) -> ReadCall<T> {
        ReadCall::new(
            self.clone(),
            Outgoing::new("", Class::Read, Method::GET, path.to_owned()),
            answers::json,
        )
    }

    /// An administrative change. It is never batched, since it can take long, and would delay the other writes.
    pub(crate) fn administer<T: DeserializeOwned>(&self, outgoing: Outgoing) -> WriteCall<T> {
        WriteCall::new(self.clone(), Outgoing { alone: true, ..outgoing }, answers::json)
    }
}

pub(crate) fn change(method: Method, path: &str) -> Outgoing {
    Outgoing::new("", Class::Write, method, path.to_owned())
}

fn kafka_user(name: &str) -> String {
    format!("/v1/kafka/users/{}", encode(name.as_bytes()))
}
