//! Acknowledged writes that the faults can lose.

use serde::Serialize;
use types::{NodeId, contract::Ack};

use crate::Case;

/// Possible loss of writes with one kind of acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The kind of acknowledgement.
    #[serde(serialize_with = "name")]
    pub ack: Ack,
    /// Whether any of these writes may be lost.
    pub possible: bool,
    /// Description of the writes that may be lost, and of how the loss is reported.
    pub what: String,
}

fn name<S: serde::Serializer>(ack: &Ack, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(ack.name())
}

/// Possible loss of writes with this kind of acknowledgement.
pub(crate) fn of(case: &Case<'_>, ack: Ack) -> Loss {
    let reach = case.reach();
    let (copies, gone) = match ack {
        Ack::None | Ack::Leader => (1, case.faults.destroyed.len()),
        Ack::Quorum => (reach.majority(), case.faults.destroyed.len()),
        Ack::All => (case.replicas.len(), case.faults.destroyed.len()),
    };
    let (possible, what) = match ack {
        Ack::None => (true, "any write: ack = none promises nothing. A write that does not reach a leader by its deadline is discarded".to_owned()),
        Ack::Leader if case.contract.quota_bytes.is_some() => {
            return Loss { ack, ..of(case, Ack::Quorum) };
        }
        Ack::Leader if case.is_led() => early(case),
        _ if gone >= copies => {
            (true, format!("writes that were only on the {gone} destroyed disks: each write was on at least {copies} disks"))
        }
        Ack::All if gone > 0 => (false, format!("none: {gone} of the {copies} disks that have each write are destroyed")),
        _ if gone > 0 => (
            false,
            format!(
                "none: {gone} of at least {copies} disks that have each write are destroyed. A node whose disk was \
                 destroyed must not return under its old number with an empty disk"
            ),
        ),
        Ack::Leader => (false, "none: each write is on the disk of the node that accepted it".to_owned()),
        Ack::Quorum => (false, format!("none: each write is on at least {copies} disks")),
        Ack::All => (false, format!("none: each write is on all {copies} disks")),
    };
    Loss { ack, possible, what }
}

/// Possible loss of writes that only a leader has acknowledged.
fn early(case: &Case<'_>) -> (bool, String) {
    let reach = case.reach();
    let leaders = reach.leaders();
    let all: Vec<NodeId> =
        case.leader.map_or_else(|| case.replicas.iter().copied().collect(), |leader| vec![leader]);
    let stays = |node: &NodeId| leaders.election.is_none() && leaders.who.contains(node);
    let deposed: Vec<NodeId> = all.into_iter().filter(|node| !stays(node)).collect();
    if deposed.is_empty() {
        return (false, "none: the leader keeps its role".to_owned());
    }
    let destroyed: Vec<NodeId> =
        deposed.iter().copied().filter(|node| case.faults.destroyed.contains(node)).collect();
    let mut what = match case.leader {
        Some(leader) => format!("writes that the leader, node {leader}, has not replicated to a majority"),
        None => "writes that the leader has not replicated to a majority, if it is lost, cut off or deposed"
            .to_owned(),
    };
    if !case.faults.cut.is_empty() {
        let ms = case.timing.election_max_ms();
        what += &format!("; a leader that is cut off continues to acknowledge writes for up to {ms} ms");
    }
    what += "; quorate lost-writes lists them when the old leader is back";
    if !destroyed.is_empty() {
        let nodes = super::words::list(destroyed.iter());
        what +=
            &format!(", which is impossible for {nodes} (disk destroyed): for those, the list keeps a bound");
    }
    (true, what)
}
