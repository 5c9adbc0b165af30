//! Limits of provisional writes, and the errors of the fallback.

use keyspace::{
    Command,
    provisional::{ProvisionalCommand, Totals, Write},
};
use types::{
    Contract, ErrorCode, Members, NodeId, Problem,
    contract::{OnPartition, Replication, Values},
    limits::{
        DIFFERENCES_BYTES_MAX, DIFFERENCES_MAX, PROVISIONAL_BYTES_MAX, PROVISIONAL_KEY_BYTES_MAX,
        PROVISIONAL_VALUE_BYTES_MAX, PROVISIONAL_WRITERS_MAX,
    },
};
use values::codec::encode_operations;

use super::Fallback;
use crate::{
    api::{Op, Request, space_level::SpaceLevel},
    engine::EngineContext,
    problems,
};

const WITH_A_MAJORITY: &str = "send it again once a majority is back, or to a node on the majority's side";

impl Fallback {
    /// The error for a new write of this size that exceeds a limit.
    pub(super) fn refuse_for_limits(
        &self,
        context: &EngineContext<'_>,
        write: &Write,
        bytes: u64,
    ) -> Option<Problem> {
        let value_bytes = match &write.command {
            Command::Put { value, .. } => value.len(),
            Command::Operate { operations, .. } => encode_operations(operations).len(),
            _ => 0,
        };
        let sizes = [
            ("key", write.key().len(), PROVISIONAL_KEY_BYTES_MAX),
            ("value", value_bytes, PROVISIONAL_VALUE_BYTES_MAX),
        ];
        if let Some((what, bytes, limit)) = sizes.into_iter().find(|(_, bytes, limit)| bytes > limit) {
            let message = format!(
                "no majority can be reached, and the {what} has {bytes} bytes: the limit for a provisional write is {limit}"
            );
            return Some(Problem::not_applied(ErrorCode::NoQuorum, message, WITH_A_MAJORITY));
        }
        // Spends are guaranteed to succeed, so other writes must not use up their room.
        let (totals, factor) = if write.draw.is_some() { (Totals::default(), 2) } else { (self.totals, 1) };
        let pending = &write.base.pending;
        let writers = pending.len() + usize::from(pending.get(write.id.dot.actor) == 0);
        let sums = [
            (
                "pending and held writes",
                self.log.len() + totals.held + 1,
                factor * context.config.limits.provisional_writes_max,
            ),
            (
                "bytes of pending and held writes",
                self.log.bytes() + totals.held_bytes + bytes,
                factor * PROVISIONAL_BYTES_MAX,
            ),
            ("starts of nodes with pending writes", writers as u64, PROVISIONAL_WRITERS_MAX as u64),
            ("unacknowledged differences", totals.differences + 1, DIFFERENCES_MAX),
            ("bytes of unacknowledged differences", totals.difference_bytes + bytes, DIFFERENCES_BYTES_MAX),
        ];
        if let Some((what, _, limit)) = sums.into_iter().find(|(_, sum, limit)| sum > limit) {
            types::mark!("provisional_log_full");
            let message = format!(
                "the provisional log of keyspace {:?} is full: the limit is {limit} {what}",
                self.keyspace
            );
            let next_step =
                format!("{WITH_A_MAJORITY}; `quorate differences` lists the writes that wait for you");
            return Some(Problem::not_applied(ErrorCode::Overloaded, message, next_step));
        }
        // A leaving node writes only the releases of its reservations.
        if context.room() < if self.is_leaving() { SpaceLevel::Freeing } else { SpaceLevel::Everything } {
            return Some(problems::no_space(&[context.config.node]));
        }
        context.is_memory_full().then(|| {
            problems::overloaded("applied writes in memory", 2 * context.config.limits.overlay_bytes)
        })
    }
}

/// The error for a request about provisional writes or reservations that its keyspace cannot have.
pub(crate) fn refuse_by_contract(contract: &Contract, request: &Request) -> Option<Problem> {
    let command = match &request.op {
        Op::Command(Command::Provisional(command)) | Op::Once(_, Command::Provisional(command)) => {
            Some(command)
        }
        Op::Provisional(_) => None,
        _ => return None,
    };
    let Contract { replication, values, on_partition, .. } = *contract;
    let (message, next_step) = match command {
        _ if replication != Replication::Raft => (
            format!(
                "a keyspace with replication = {replication} has no provisional writes, differences or reservations"
            ),
            "use a keyspace with replication = raft and on_partition = degrade",
        ),
        Some(command) if command.counter().is_some() && values != Values::Counter => (
            format!("only counters have reservations, and the keyspace has values = {values}"),
            "use a keyspace with values = counter and on_partition = degrade",
        ),
        Some(ProvisionalCommand::Reserve { .. }) if on_partition != OnPartition::Degrade => (
            format!("reservations require on_partition = degrade, and the keyspace has {on_partition}"),
            "change the contract with `quorate keyspace alter`",
        ),
        Some(ProvisionalCommand::Spend { .. } | ProvisionalCommand::Release { .. })
            if request.options.ack.is_some() || request.options.fence.is_some() =>
        {
            (
                "a spend or a release needs no majority, and so supports neither ack nor a fence".into(),
                "omit them",
            )
        }
        _ => return None,
    };
    Some(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step))
}

/// A leader's error for a reservation whose holder is not among the voters that stay. The leader calls this as the
/// command enters its log. It ends a joint change only after it has applied that change, so no reservation follows its
/// holder's demotion.
pub(crate) fn refuse_reservation(members: &Members, command: &Command) -> Option<Problem> {
    let Command::Provisional(ProvisionalCommand::Reserve { holder: Some(holder), .. }) = command else {
        return None;
    };
    members.voters.iter().all(|voter| voter.node != holder.node).then(|| not_a_voter(holder.node))
}

pub(super) fn not_a_voter(node: NodeId) -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        format!("node {node} is joining or leaving the cluster, and only a voter can have a reservation"),
        "use a node that `quorate node list` shows as active",
    )
}

pub(super) fn leaving(node: NodeId) -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        format!("node {node} is leaving the cluster, and returns its reservations to their counters"),
        "reserve and spend on a node that `quorate node list` shows as active",
    )
}

pub(super) fn leased() -> Problem {
    let message =
        "no majority can be reached, and a key that is bound to a lease cannot be written provisionally";
    Problem::not_applied(ErrorCode::NoQuorum, message, WITH_A_MAJORITY)
}

pub(super) fn has_record() -> Problem {
    let message = "no majority can be reached, and a Redis list, stream, large collection or expiring key \
                   cannot be written provisionally";
    Problem::not_applied(ErrorCode::NoQuorum, message, WITH_A_MAJORITY)
}

pub(super) fn not_reserved(node: NodeId, available: u64, amount: u64) -> Problem {
    let message = match available {
        0 => format!("node {node} has nothing reserved of this counter"),
        _ => {
            format!("node {node} has {available} reserved of this counter, less than the amount of {amount}")
        }
    };
    Problem::not_applied(
        ErrorCode::Conflict,
        message,
        "use a node with a reservation, or reserve more with `quorate value reserve`, which needs a majority",
    )
}

pub(super) fn other_side(keyspace: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::TooStale,
        format!(
            "the session has seen provisional writes to keyspace {keyspace:?} that this node has not received"
        ),
        "use a node on the side of the partition where the session was, or start a new session",
    )
}

pub(super) fn unsound(keyspace: &str) -> Problem {
    Problem::not_applied(
        ErrorCode::Unavailable,
        format!(
            "this node's replica of keyspace {keyspace:?} is not in service: the node is joining, or the replica differs from the others"
        ),
        "ask another node; `quorate status` shows the state of this one",
    )
}

#[cfg(test)]
mod tests {
    use keyspace::provisional::Holder;

    use super::*;

    #[test]
    fn only_a_voter_that_stays_gets_a_reservation() {
        let replicas =
            |nodes: &[u64]| nodes.iter().map(|node| types::Replica::founder(NodeId(*node))).collect();
        let (voters, outgoing, learners) = (replicas(&[0, 1, 3]), replicas(&[0, 1, 2]), replicas(&[4]));
        let members = Members { voters, outgoing, learners, ..Members::default() };
        let is_refused = |node| {
            let holder = Some(Holder { node: NodeId(node), disk: 7 });
            let command =
                Command::Provisional(ProvisionalCommand::Reserve { key: vec![1], amount: 1, holder });
            refuse_reservation(&members, &command).is_some()
        };
        assert_eq!([0, 1, 2, 3, 4, 5].map(is_refused), [false, false, true, false, true, true]);
    }
}
