//! The times at which a replica is degraded, against true time and the true state of the links.

use node::Participation;
use types::{NodeId, contract::OnPartition, topology::NodeState};

use super::require;
use crate::{
    clients::degrade::{DEGRADE_AFTER_MS, NAME},
    machine::host::Host,
    world::{
        World,
        failure::Violation,
        plan::{MS, SECOND},
    },
};

/// Time in which a replica must notice a change of its links, although some messages are lost.
const NOTICE_US: u64 = 2 * SECOND;

/// The last times at which one start of a node was in each situation, in virtual microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contact {
    boot: u64,
    /// The replica knew a leader, or started.
    led_us: u64,
    /// No replica within reach knew a leader.
    alone_us: u64,
    /// The replica had a reason not to degrade.
    excused_us: u64,
    /// The replica was degraded, or ceased to be.
    pub degraded_us: u64,
    is_degraded: bool,
    /// The nodes within reach at the last poll, one bit each.
    side: u64,
}

impl World {
    pub(super) fn check_isolation(&mut self, shard: usize, node: NodeId) -> Result<(), Violation> {
        let (now_us, host, shard) = (self.now_us, &self.hosts[node.0 as usize], &mut self.degradable[shard]);
        let group = shard.group;
        let Some(own) = host.process.as_ref().map(|process| &process.node) else { return Ok(()) };
        let has_leader = |host: &Host| {
            let raft = host.process.as_ref().and_then(|process| process.node.raft(group));
            raft.is_some_and(|raft| raft.leader().is_some())
        };
        let is_member = |host: &Host| {
            host.roster.as_ref().is_some_and(|roster| roster.standing() == Participation::Member)
        };
        let members = own.raft(group).map(|raft| raft.members());
        let runs = |peer: &&Host| {
            let is_known = members.is_none_or(|members| members.replica_of(peer.id) == Some(peer.replica));
            peer.process.is_some() && !peer.paused && (is_known || peer.id == node)
        };
        let side = self.hosts.iter().filter(runs).filter(|peer| !self.network.separates(node, peer.id));
        let is_beside_leader = side.clone().any(has_leader);
        let contact = shard.contacts.entry(node).or_default();
        if contact.boot != host.boot || has_leader(host) {
            (contact.boot, contact.led_us, contact.alone_us, contact.excused_us) =
                (host.boot, now_us, now_us, now_us);
        }
        if !is_beside_leader {
            contact.alone_us = now_us;
        }
        // Peers that respond one after another count as a majority for a moment.
        let reached: u64 = side.clone().map(|peer| 1 << peer.id.0).sum();
        let has_new_peer = reached & !std::mem::replace(&mut contact.side, reached) != 0;
        let has_quorum =
            members.is_some_and(|members| members.is_quorum(|peer| reached & (1 << peer.0) != 0));
        // A node that joins or leaves accepts no provisional writes.
        let stays = members.is_some_and(|members| members.voters.contains(&own.own_replica()))
            && own.topology().state_of(own.own_replica()) == Some(NodeState::Active);
        // The contract can change while only this shard lacks a leader. The wait then begins again.
        let may_degrade = own.known_contract(NAME).is_some_and(|it| it.on_partition == OnPartition::Degrade);
        if is_beside_leader || has_new_peer || has_quorum || !stays || !is_member(host) || !may_degrade {
            contact.excused_us = now_us;
        }
        let is_degraded = own.degraded(group).is_some();
        self.counts.add("degradations", (is_degraded && !contact.is_degraded).into());
        if std::mem::replace(&mut contact.is_degraded, is_degraded) || is_degraded {
            contact.degraded_us = now_us;
        }
        let awake_since = |since_us: u64| now_us - since_us.max(host.resumed_us);
        let wait_us = DEGRADE_AFTER_MS * MS;
        if is_degraded {
            let error_us = wait_us * self.plan.clock_drift_ppm / SECOND + self.plan.timing.tick_ms * MS;
            let may =
                now_us - contact.led_us + error_us >= wait_us && awake_since(contact.alone_us) <= NOTICE_US;
            return require(may, || {
                Violation::safety(
                    "degraded_only_without_a_leader",
                    format!("node {node} group {group}: {contact:?}"),
                )
            });
        }
        let since_us = contact.excused_us;
        require(awake_since(since_us) <= wait_us + NOTICE_US, || {
            Violation::liveness(
                "cut_off_replicas_degrade",
                format!("node {node} group {group} is cut off since {since_us} us"),
            )
        })
    }
}
