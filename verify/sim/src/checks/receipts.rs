//! Compares the node, time and state in a receipt with the oracle's observations.
//!
//! Guarantee G-RECEIPT: no field claims more than what happened. Acknowledgements, staleness and consistency levels are
//! checked with the responses ([`crate::clients::sessions`], [`crate::checks::oracle`]); the other fields are checked
//! here.

use node::{Op, Reply};
use types::{Guarantee, NodeId, Receipt, Role, SessionToken, Sharding};

use crate::{
    checks::{oracle::Oracle, read_leases},
    clients::{ClientOp, PendingOp, sessions},
    world::{
        failure::Violation,
        plan::{KEYSPACES, SHARDED},
    },
};

/// Known facts about a response.
#[derive(Clone, Debug)]
struct ResponseFacts {
    /// The node that was asked.
    asked: NodeId,
    /// Whether that node may lack a replica, and the node that answered has had one.
    is_remote: bool,
    /// The group's leader in the receipt's term.
    leader: Option<NodeId>,
    /// The group's revision at the first known state that includes everything the session has seen.
    revision: Option<u64>,
    /// The committed part of what the session has seen, for each group.
    committed: SessionToken,
    /// Whether the request was a write.
    write: bool,
    /// Whether the request had an idempotency key.
    keyed: bool,
    /// Index of the keyspace.
    number: usize,
}

/// Checks that a response's receipt claims nothing that did not happen. Responses combined from several shards are
/// not checked, since their receipts belong to no single group.
///
/// # Errors
/// If a claim is false.
pub fn check(
    oracle: &Oracle,
    sharding: Sharding,
    asked: NodeId,
    waiting: &PendingOp,
    reply: &Reply,
) -> Result<(), Violation> {
    let receipt = &reply.receipt;
    let shard = match &waiting.client_op {
        ClientOp::Create(_) | ClientOp::Brief { .. } => return Ok(()),
        ClientOp::Hold(_) | ClientOp::Tally(_) => 0,
        ClientOp::One(action) => sessions::place(sharding, waiting.keyspace, action.key()).1,
        ClientOp::Stale { key, .. } | ClientOp::Early { key, .. } => {
            sessions::place(sharding, waiting.keyspace, key).1
        }
        ClientOp::Range(_) | ClientOp::Transfer(_) | ClientOp::Audit { .. }
            if waiting.keyspace == SHARDED =>
        {
            return Ok(());
        }
        ClientOp::Range(_) | ClientOp::Transfer(_) | ClientOp::Audit { .. } => 0,
    };
    let name = KEYSPACES[waiting.keyspace];
    let Some(group) = oracle.catalog.group(name).map(|group| group.shard(shard)) else { return Ok(()) };
    let committed =
        receipt.session.iter().map(|(group, index)| (group, oracle.committed_up_to(group, index)));
    let truth = ResponseFacts {
        asked,
        is_remote: oracle.may_pass_on(group, asked, receipt.served_by),
        leader: oracle.leader_of(group, receipt.term),
        revision: oracle.revision_at(group, receipt.session.seen(group)),
        committed: committed.collect(),
        write: matches!(waiting.request.op, Op::Once(..) | Op::Command(_)),
        keyed: matches!(waiting.request.op, Op::Once(..)),
        number: waiting.keyspace,
    };
    check_against(receipt, name, &truth)
        .map_err(|what| Violation::safety("receipt_is_true", format!("{what}: {receipt:?}, and {truth:?}")))
}

/// Returns the first false claim of a receipt as an error.
fn check_against(receipt: &Receipt, keyspace: &str, truth: &ResponseFacts) -> Result<(), &'static str> {
    let by_leader = truth.leader == Some(receipt.served_by);
    let by_replica = receipt.served_by == truth.asked || truth.is_remote;
    let asked_leader = !truth.write
        && receipt.role == Role::Follower
        && by_replica
        && truth.leader.is_some()
        && receipt.acks.got > 0;
    let claims = [
        (receipt.keyspace == keyspace, "keyspace"),
        (receipt.attempts >= 1, "attempts"),
        (truth.keyed || !receipt.deduplicated, "deduplicated without a key"),
        (receipt.role != Role::Leader || by_leader, "role, term or served_by: it did not lead then"),
        (
            receipt.delivered != Guarantee::Linearizable || by_leader || asked_leader,
            "linearizable, and neither by a leader nor by the replica that was asked, which asked one",
        ),
        (
            truth.write || receipt.delivered == Guarantee::Linearizable || by_replica,
            "served_by: such reads are not passed on",
        ),
        (
            receipt.session.iter().all(|(group, index)| truth.committed.seen(group) >= index),
            "session: beyond what is committed",
        ),
        (
            receipt.revision.zip(truth.revision).is_none_or(|(claimed, there)| claimed <= there),
            "revision: beyond the state that was read",
        ),
        (receipt.degraded.is_none(), "degraded: no keyspace here is"),
        (
            read_leases::is_true(receipt, truth.number, truth.write),
            "read_lease: where there is none, or with replicas that were asked",
        ),
        (
            receipt.read_lease.is_none() || receipt.delivered == Guarantee::Linearizable,
            "read_lease: for a lesser read",
        ),
    ];
    match claims.into_iter().find(|(holds, _)| !holds) {
        Some((_, what)) => Err(what),
        None => Ok(()),
    }
}

/// Checks that no time of a request counts twice, even if the leader's clock runs faster.
pub fn check_phases(token: u64, phases: types::Phases, took_ms: u64) -> Result<(), Violation> {
    if phases.total_us() <= took_ms * 1_000 {
        return Ok(());
    }
    let message = format!("request {token} took {took_ms} ms, and has more microseconds in {phases:?}");
    Err(Violation::safety("phases_fit_the_request", message))
}

#[cfg(test)]
mod tests {
    use types::{Acks, Degraded, GroupId, ReadLease};

    use super::*;

    fn receipt() -> Receipt {
        Receipt {
            keyspace: "default".into(),
            requested: Guarantee::Eventual,
            delivered: Guarantee::Eventual,
            session: "64:9,128:3@1000.00007".parse().expect("a token"),
            hlc: "1000.00007".parse().expect("a timestamp"),
            degraded: None,
            revision: Some(7),
            staleness_ms: None,
            acks: Acks { required: 0, got: 0, of: 3, durable: 0 },
            served_by: NodeId(1),
            role: Role::Follower,
            term: 4,
            attempts: 1,
            deduplicated: false,
            shards: None,
            siblings: None,
            read_lease: None,
            pending: None,
            hint: None,
            phases_us: None,
            shard_numbers: None,
        }
    }

    /// The test names every field, so a new field cannot be forgotten.
    #[test]
    fn a_history_takes_every_field_that_a_receipt_can_have() {
        let Receipt { keyspace, requested, delivered, session, hlc, revision, acks, .. } = receipt();
        let full = Receipt {
            keyspace,
            requested,
            delivered,
            session,
            hlc,
            degraded: Some(Degraded { since_ms: 5, reason: "cut off".into() }),
            revision,
            staleness_ms: Some(20),
            acks,
            served_by: NodeId(1),
            role: Role::Follower,
            term: 4,
            attempts: 1,
            deduplicated: true,
            shards: Some(2),
            shard_numbers: Some([1, 0].into()),
            siblings: Some(3),
            read_lease: Some(ReadLease { left_ms: 700, clock_drift_percent_max: 10 }),
            pending: None,
            hint: Some("watch it".into()),
            phases_us: Some(Box::default()),
        };
        let text = serde_json::to_string(&full).expect("a receipt is plain data");
        let taken: check::Receipt = serde_json::from_str(&text).expect("every field is known");
        assert_eq!((taken.hint, taken.staleness_ms), (full.hint, full.staleness_ms));
    }

    fn truth() -> ResponseFacts {
        ResponseFacts {
            write: false,
            asked: NodeId(1),
            is_remote: false,
            leader: Some(NodeId(2)),
            revision: Some(7),
            committed: "64:9,128:5".parse().expect("a token"),
            keyed: false,
            number: 2,
        }
    }

    /// The test breaks one field at a time; each false claim must be found.
    #[test]
    fn a_field_that_says_too_much_is_caught() {
        assert_eq!(check_against(&receipt(), "default", &truth()), Ok(()));
        let from_leader = Receipt {
            delivered: Guarantee::Linearizable,
            served_by: NodeId(2),
            role: Role::Leader,
            ..receipt()
        };
        assert_eq!(check_against(&from_leader, "default", &truth()), Ok(()), "a stronger answer, passed on");
        let lease = Some(ReadLease { left_ms: 9, clock_drift_percent_max: 10 });
        let leased = Receipt { read_lease: lease, ..from_leader.clone() };
        assert_eq!(check_against(&leased, "default", &truth()), Ok(()));
        let elsewhere = ResponseFacts { number: 1, ..truth() };
        assert!(check_against(&leased, "default", &elsewhere).is_err(), "a keyspace that has none");
        let asked = Acks { required: 2, got: 2, of: 3, durable: 0 };
        let mut further = receipt();
        further.session.see(GroupId(64), 10);
        let mut unheard_of = receipt();
        unheard_of.session.see(GroupId(192), 1);
        let broken = [
            (Receipt { keyspace: "other".into(), ..receipt() }, "keyspace"),
            (Receipt { attempts: 0, ..receipt() }, "attempts"),
            (Receipt { deduplicated: true, ..receipt() }, "deduplicated"),
            (Receipt { role: Role::Leader, ..receipt() }, "role"),
            (Receipt { delivered: Guarantee::Linearizable, ..receipt() }, "linearizable"),
            (Receipt { served_by: NodeId(0), ..receipt() }, "served_by"),
            (Receipt { served_by: NodeId(1), ..from_leader }, "role"),
            (further, "session"),
            (unheard_of, "session"),
            (Receipt { acks: asked, ..leased.clone() }, "read_lease"),
            (Receipt { read_lease: lease, ..receipt() }, "read_lease"),
            (Receipt { revision: Some(8), ..receipt() }, "revision"),
            (
                Receipt { degraded: Some(Degraded { since_ms: 1, reason: String::new() }), ..receipt() },
                "degraded",
            ),
        ];
        for (receipt, field) in broken {
            let caught = check_against(&receipt, "default", &truth()).expect_err(field);
            assert!(caught.starts_with(field), "{field}: {caught}");
        }
    }
}
