//! Topologies and members in a few words, for traces and failures. `3#7` is node 3 with the replica ID 7.
//! `3#7+2` is the second member that a placed shard has added, on that disk.

use std::fmt::{self, Display, Formatter};

use node::NodeEvent;
use types::{Members, Replica, ReplicaId, Topology, topology::ShardPlacement};

use crate::{
    machine::host::{Host, disk_of},
    world::World,
};

fn name(Replica { node, id }: Replica) -> String {
    match id.0 >> 32 {
        added if added > 0 && id != ReplicaId::UNADMITTED => format!("{node}#{}+{added}", disk_of(id)),
        _ => format!("{node}#{id}"),
    }
}

/// Formats the placement of a shard.
pub(crate) struct PlacementSummary<'a>(pub &'a ShardPlacement);

impl Display for PlacementSummary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} at revision {} on",
            if self.0.is_pinned { "pinned" } else { "placed" },
            self.0.revision
        )?;
        for replica in &self.0.replicas {
            write!(f, " {} {:?},", name(replica.member), replica.state)?;
        }
        write!(f, " leader {}", self.0.preferred_leader)
    }
}

/// Formats a list of replicas.
struct ReplicasSummary<'a>(&'a [Replica]);

impl Display for ReplicasSummary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(|replica| name(*replica)).collect();
        write!(f, "[{}]", names.join(" "))
    }
}

/// Formats the members of a Raft group.
pub(crate) struct MembersSummary<'a>(pub &'a Members);

impl Display for MembersSummary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Members { index, topology_revision, voters, outgoing, learners } = self.0;
        write!(f, "voters {}", ReplicasSummary(voters))?;
        for (name, list) in [("outgoing", outgoing), ("learners", learners)] {
            if !list.is_empty() {
                write!(f, " {name} {}", ReplicasSummary(list))?;
            }
        }
        write!(f, " from index {index} by topology {topology_revision}")
    }
}

/// Formats a topology.
pub(crate) struct TopologySummary<'a>(pub &'a Topology);

impl Display for TopologySummary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let topology = self.0;
        write!(f, "topology {}:", topology.revision)?;
        for (node, record) in &topology.nodes {
            write!(f, " {node}#{} {:?},", record.replica, record.state)?;
        }
        for node in topology.invitations.keys() {
            write!(f, " {node} invited,")?;
        }
        let verb = if topology.is_moving { "moves to" } else { "is on" };
        write!(f, " generation {} {verb} {}", topology.generation(), ReplicasSummary(topology.last_stage()))
    }
}

/// Formats an event of a node.
pub(super) struct EventSummary<'a>(pub &'a NodeEvent);

impl Display for EventSummary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            NodeEvent::Topology(topology) => write!(f, "follows {}", TopologySummary(topology)),
            NodeEvent::MembersChanged { group, members } => {
                write!(f, "members of group {group}: {}", MembersSummary(members))
            }
            event => write!(f, "{event:?}"),
        }
    }
}

/// Formats a machine with its replicas, on several lines.
struct HostSummary<'a>(&'a Host);

impl Display for HostSummary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let host = self.0;
        write!(f, "node {}#{}", host.id, host.replica)?;
        let (Some(process), Some(roster)) = (&host.process, &host.roster) else {
            return f.write_str(if host.gone { " is out of service" } else { " is down" });
        };
        let (standing, revision) = (roster.standing(), process.node.topology().revision);
        write!(f, " is {standing:?} in topology {revision}{}", if host.paused { ", paused" } else { "" })?;
        for (peer, disk) in roster.peers() {
            if let Some((mismatch, _)) = &disk.mismatch {
                write!(f, "\n  with node {peer}: {mismatch:?}")?;
            }
        }
        for group in process.node.groups() {
            let Some(raft) = process.node.raft(group) else { continue };
            let indexes = (raft.applied_index(), raft.commit_index(), raft.last_index());
            let (role, term, members) = (raft.role(), raft.term(), MembersSummary(raft.members()));
            write!(
                f,
                "\n  group {group}: {role:?} in term {term}, (applied, commit, last) {indexes:?}, {members}"
            )?;
        }
        Ok(())
    }
}

impl World {
    /// Describes all topologies, the open orders and all machines. Each line begins with a line break.
    pub(crate) fn describe_nodes(&self) -> String {
        let topologies =
            self.oracle.membership.topologies().map(|topology| TopologySummary(topology).to_string());
        let orders = self.operators.open_steps().map(|step| format!("open: {step:?}"));
        let hosts = self.hosts.iter().map(|host| HostSummary(host).to_string());
        let shards = self.oracle.placements.shards.iter();
        let shards =
            shards.map(|(group, shard)| format!("group {group} is {}", PlacementSummary(&shard.row)));
        topologies.chain(orders).chain(shards).chain(hosts).flat_map(|line| ["\n".to_owned(), line]).collect()
    }
}
