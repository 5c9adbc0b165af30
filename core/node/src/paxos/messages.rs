//! Conversion between the requests and replies of the crate `paxos` and peer messages. Peers' messages are validated
//! here.

use bytes::Bytes;
use paxos::{AcceptorRequest, Ballot, COUNTER_MAX, Reply};
use types::NodeId;
use wire::message::{PaxosAsk, PaxosKind, PaxosReply, WireBallot};

use crate::engine::EngineContext;

fn write_ballot(ballot: Ballot) -> Option<WireBallot> {
    Some(WireBallot { counter: ballot.counter, node: ballot.node.0, boot: ballot.boot })
}

fn read_ballot(ballot: Option<WireBallot>) -> Result<Ballot, String> {
    let WireBallot { counter, node, boot } = ballot.unwrap_or_default();
    if counter > COUNTER_MAX {
        return Err(format!("a ballot with counter {counter}, beyond the highest"));
    }
    Ok(Ballot { counter, node: NodeId(node), boot })
}

pub(super) fn write_ask(
    context: &EngineContext<'_>,
    round: u64,
    key: &[u8],
    question: &AcceptorRequest,
) -> PaxosAsk {
    let (kind, ballot, other, register) = match question {
        AcceptorRequest::Look => (PaxosKind::Look, None, None, Bytes::new()),
        AcceptorRequest::Prepare { ballot, known } => {
            (PaxosKind::Prepare, write_ballot(*ballot), write_ballot(*known), Bytes::new())
        }
        AcceptorRequest::Accept { ballot, next, register } => {
            (PaxosKind::Accept, write_ballot(*ballot), write_ballot(*next), register.clone())
        }
        AcceptorRequest::Settle { ballot, register } => {
            (PaxosKind::Settle, write_ballot(*ballot), None, register.clone())
        }
        AcceptorRequest::Forget { ballot } => (PaxosKind::Forget, write_ballot(*ballot), None, Bytes::new()),
    };
    let (kind, key) = (kind as i32, Bytes::copy_from_slice(key));
    let topology = context.directory.topology();
    let (generation, topology_revision) = (topology.generation(), topology.revision);
    PaxosAsk { kind, round, boot: context.boot, key, ballot, other, register, generation, topology_revision }
}

pub(super) fn read_ask(from: NodeId, ask: PaxosAsk) -> Result<AcceptorRequest, String> {
    let (ballot, other) = (read_ballot(ask.ballot)?, read_ballot(ask.other)?);
    let question = match ask.kind() {
        PaxosKind::Look => return Ok(AcceptorRequest::Look),
        PaxosKind::Prepare => AcceptorRequest::Prepare { ballot, known: other },
        PaxosKind::Accept if other.node == from => {
            AcceptorRequest::Accept { ballot, next: other, register: ask.register }
        }
        PaxosKind::Settle => AcceptorRequest::Settle { ballot, register: ask.register },
        PaxosKind::Forget => AcceptorRequest::Forget { ballot },
        PaxosKind::Accept => return Err("a ballot is to be promised to another node".into()),
        PaxosKind::Unspecified => return Err("a question to an acceptor of an unknown kind".into()),
    };
    if ballot.node != from || ballot.counter == 0 {
        return Err("a ballot of another node, or none".into());
    }
    Ok(question)
}

pub(super) fn write_reply(boot: u64, round: u64, key: Bytes, reply: Reply) -> PaxosReply {
    let empty = PaxosReply { boot, round, key, ..PaxosReply::default() };
    match reply {
        Reply::Holds { accepted, register } => PaxosReply {
            kind: PaxosKind::Prepare as i32,
            accepted: write_ballot(accepted),
            register,
            ..empty
        },
        Reply::Accepted => PaxosReply { kind: PaxosKind::Accept as i32, ..empty },
        Reply::Refused { promised } => PaxosReply { refused: write_ballot(promised), ..empty },
    }
}

pub(super) fn read_reply(reply: PaxosReply) -> Result<Reply, String> {
    if reply.refused.is_some() {
        return Ok(Reply::Refused { promised: read_ballot(reply.refused)? });
    }
    match reply.kind() {
        PaxosKind::Prepare => {
            Ok(Reply::Holds { accepted: read_ballot(reply.accepted)?, register: reply.register })
        }
        PaxosKind::Accept => Ok(Reply::Accepted),
        PaxosKind::Look | PaxosKind::Settle | PaxosKind::Forget | PaxosKind::Unspecified => {
            Err("an acceptor's answer of an unknown kind".into())
        }
    }
}
