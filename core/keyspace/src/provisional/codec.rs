//! Encoding of provisional writes, of the commands about them, and of their results.

use prost::{Message, Oneof};
use types::{
    Hlc, NodeId,
    clock::{Dot, VersionVector},
    contract::Reconcile,
};
use values::codec::{decode_answers, encode_answers};

use super::{
    Base, Decision, Holder, ProvisionalCommand, ProvisionalId, ProvisionalOutcome, ReservationSpend, Verdict,
    Write, key_of, saved::StepBody,
};
use crate::{
    Command, IdempotencyKey, Outcome,
    codec::{self, COMMAND, DecodeError, OUTCOME, encode, kind, lenient, open, strict},
};

const WRITE: &str = "provisional write";
/// The rules, by their numbers in stored entries.
const RULES: [Reconcile; 4] = [Reconcile::Refuse, Reconcile::Apply, Reconcile::Merge, Reconcile::Hold];

#[derive(Clone, Copy, PartialEq, Message)]
struct IdBody {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(uint32, tag = "2")]
    shard: u32,
    #[prost(uint64, tag = "3")]
    writer: u64,
    #[prost(uint64, tag = "4")]
    number: u64,
}

/// Two numbers, whose meaning depends on the field.
#[derive(Clone, Copy, PartialEq, Message)]
struct Pair(#[prost(uint64, tag = "1")] u64, #[prost(uint64, tag = "2")] u64);

#[derive(Clone, PartialEq, Message)]
struct WriteBody {
    #[prost(message, required, tag = "1")]
    id: IdBody,
    #[prost(fixed64, tag = "2")]
    time: u64,
    #[prost(bytes = "vec", tag = "3")]
    command: Vec<u8>,
    #[prost(uint64, tag = "4")]
    index: u64,
    #[prost(uint64, tag = "5")]
    revision: u64,
    #[prost(uint64, tag = "6")]
    key_revision: u64,
    #[prost(bytes = "vec", tag = "7")]
    pending: Vec<u8>,
    /// Writer and number.
    #[prost(message, optional, tag = "8")]
    follows: Option<Pair>,
    #[prost(bytes = "vec", optional, tag = "9")]
    idempotency_key: Option<Vec<u8>>,
    #[prost(uint32, optional, tag = "10")]
    rule: Option<u32>,
    /// Disk and amount.
    #[prost(message, optional, tag = "11")]
    draw: Option<Pair>,
    #[prost(string, tag = "12")]
    seen: String,
    #[prost(string, tag = "13")]
    client: String,
    #[prost(string, tag = "14")]
    request_id: String,
    #[prost(bool, tag = "15")]
    existed: bool,
    #[prost(bytes = "vec", tag = "16")]
    answers: Vec<u8>,
    #[prost(bytes = "vec", tag = "17")]
    key_owner: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct CommandBody {
    #[prost(oneof = "Action", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    action: Option<Action>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Action {
    #[prost(uint32, tag = "1")]
    Open(u32),
    #[prost(message, tag = "2")]
    Reconcile(ReconcileBody),
    #[prost(message, tag = "3")]
    Apply(IdBody),
    #[prost(message, tag = "4")]
    Decline(IdBody),
    #[prost(message, tag = "5")]
    Undo(IdBody),
    #[prost(message, tag = "6")]
    Acknowledge(AcknowledgeBody),
    #[prost(message, tag = "7")]
    Reserve(AmountBody),
    #[prost(message, tag = "8")]
    Spend(AmountBody),
    #[prost(bytes, tag = "9")]
    Release(Vec<u8>),
    #[prost(message, tag = "10")]
    Restore(StepBody),
    #[prost(message, tag = "11")]
    DecideIf(DecideIfBody),
}

#[derive(Clone, Copy, PartialEq, Message)]
struct DecideIfBody {
    #[prost(message, required, tag = "1")]
    id: IdBody,
    #[prost(bool, tag = "2")]
    apply: bool,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ReconcileBody {
    #[prost(bytes = "vec", tag = "1")]
    write: Vec<u8>,
    #[prost(uint32, tag = "2")]
    rule: u32,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct AcknowledgeBody {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(uint64, tag = "2")]
    first: u64,
    #[prost(uint64, tag = "3")]
    last: u64,
}

#[derive(Clone, PartialEq, Message)]
struct AmountBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    amount: u64,
    /// Node and disk.
    #[prost(message, optional, tag = "3")]
    holder: Option<Pair>,
}

#[derive(Clone, PartialEq, Message)]
struct OutcomeBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(oneof = "ResultBody", tags = "2, 3, 4, 5, 6, 7, 8, 9")]
    outcome: Option<ResultBody>,
}

#[derive(Clone, PartialEq, Oneof)]
enum ResultBody {
    #[prost(message, tag = "2")]
    Unchanged(()),
    #[prost(bytes, tag = "3")]
    Decided(Vec<u8>),
    #[prost(bytes, tag = "4")]
    Stays(Vec<u8>),
    /// Number of differences, and 1 if there are more.
    #[prost(message, tag = "5")]
    Acknowledged(Pair),
    #[prost(message, tag = "6")]
    ValueCompacted(()),
    #[prost(uint64, tag = "7")]
    Reserved(u64),
    #[prost(message, tag = "8")]
    TooManyReservations(()),
    #[prost(message, tag = "9")]
    Drawn(DrawnBody),
}

#[derive(Clone, Copy, PartialEq, Message)]
struct DrawnBody {
    #[prost(message, required, tag = "1")]
    id: IdBody,
    #[prost(uint64, tag = "2")]
    amount: u64,
}

impl From<ProvisionalId> for IdBody {
    fn from(ProvisionalId { node, shard, dot }: ProvisionalId) -> IdBody {
        IdBody { node: node.0, shard, writer: dot.actor, number: dot.counter }
    }
}

impl From<IdBody> for ProvisionalId {
    fn from(IdBody { node, shard, writer, number }: IdBody) -> ProvisionalId {
        ProvisionalId { node: NodeId(node), shard, dot: Dot { actor: writer, counter: number } }
    }
}

impl Write {
    /// The bytes of the write, as they are stored and sent.
    pub fn encode(&self) -> Vec<u8> {
        let body = WriteBody {
            id: self.id.into(),
            time: self.time.0,
            command: codec::encode_command(&self.command),
            index: self.base.index,
            revision: self.base.revision,
            key_revision: self.base.key_revision,
            pending: self.base.pending.to_bytes(),
            follows: self.base.follows.map(|dot| Pair(dot.actor, dot.counter)),
            idempotency_key: self.idempotency_key.as_ref().map(|key| key.as_bytes().to_vec()),
            key_owner: self.idempotency_key.as_ref().map(|key| key.owner().to_vec()).unwrap_or_default(),
            rule: self.rule.map(rule_number),
            draw: self.draw.map(|draw| Pair(draw.disk, draw.amount)),
            seen: self.seen.to_string(),
            client: self.client.clone(),
            request_id: self.request_id.clone(),
            existed: self.existed,
            answers: encode_answers(&self.answers),
        };
        body.encode_to_vec()
    }

    /// Decodes what [`Write::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are anything else.
    pub fn decode(bytes: &[u8]) -> Result<Write, DecodeError> {
        let body: WriteBody = strict(WRITE, bytes)?;
        let command = match open(WRITE, &body.command)? {
            (kind::PROVISIONAL, inner) => match strict::<CommandBody>(WRITE, inner)?.action {
                // Checked before decoding, so that deep nesting cannot exhaust the stack.
                Some(Action::Reconcile(_) | Action::Restore(_)) => {
                    return Err(malformed("it contains another write"));
                }
                action => Command::Provisional(command_of(action)?),
            },
            _ => codec::decode_command(&body.command)?,
        };
        if key_of(&command).is_none() || matches!(command, Command::Provisional(_)) != body.draw.is_some() {
            return Err(malformed("its command needs a majority"));
        }
        let base = Base {
            index: body.index,
            revision: body.revision,
            key_revision: body.key_revision,
            pending: VersionVector::from_bytes(&body.pending).map_err(malformed)?,
            follows: body.follows.map(|Pair(actor, counter)| Dot { actor, counter }),
        };
        let idempotency_key = match body.idempotency_key {
            None if body.key_owner.is_empty() => None,
            name => Some(
                IdempotencyKey::from_fields(name.unwrap_or_default(), &body.key_owner).map_err(malformed)?,
            ),
        };
        Ok(Write {
            id: body.id.into(),
            time: Hlc(body.time),
            command,
            base,
            idempotency_key,
            rule: body.rule.map(rule_of).transpose()?,
            draw: body.draw.map(|Pair(disk, amount)| ReservationSpend { disk, amount }),
            seen: body.seen.parse().map_err(malformed)?,
            client: body.client,
            request_id: body.request_id,
            existed: body.existed,
            answers: decode_answers(&body.answers).map_err(malformed)?,
        })
    }
}

impl Decision {
    /// Eight numbers, which fill one record.
    pub(super) fn encode(&self) -> Vec<u8> {
        let Decision {
            id: ProvisionalId { node, shard, dot },
            number,
            verdict,
            revision,
            key_revision,
            has_unseen,
            is_undisturbed,
        } = *self;
        let verdict =
            Verdict::ALL.iter().position(|known| *known == verdict).expect("every verdict is listed");
        let flags = (verdict as u64) << 2 | u64::from(is_undisturbed) << 1 | u64::from(has_unseen);
        encode_numbers([node.0, shard.into(), dot.actor, dot.counter, number, revision, key_revision, flags])
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Decision> {
        let [node, shard, actor, counter, number, revision, key_revision, flags] = decode_numbers(bytes)?;
        let id =
            ProvisionalId { node: NodeId(node), shard: shard.try_into().ok()?, dot: Dot { actor, counter } };
        let verdict = *Verdict::ALL.get(usize::try_from(flags >> 2).ok()?)?;
        Some(Decision {
            id,
            number,
            verdict,
            revision,
            key_revision,
            has_unseen: flags & 1 != 0,
            is_undisturbed: flags & 2 != 0,
        })
    }
}

/// Numbers of 8 bytes each, big-endian, so that keys sort like the numbers.
pub(super) fn encode_numbers<const N: usize>(numbers: [u64; N]) -> Vec<u8> {
    numbers.map(u64::to_be_bytes).concat()
}

pub(super) fn decode_numbers<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (numbers, []) = bytes.as_chunks::<8>() else { return None };
    Some(<[[u8; 8]; N]>::try_from(numbers).ok()?.map(u64::from_be_bytes))
}

pub(crate) fn encode_command(command: &ProvisionalCommand) -> Vec<u8> {
    let action = match command {
        &ProvisionalCommand::Open { shard } => Action::Open(shard),
        ProvisionalCommand::Reconcile { write, rule } => {
            Action::Reconcile(ReconcileBody { write: write.encode(), rule: rule_number(*rule) })
        }
        &ProvisionalCommand::Decide { id, apply, if_revision: Some(revision) } => {
            Action::DecideIf(DecideIfBody { id: id.into(), apply, revision })
        }
        &ProvisionalCommand::Decide { id, apply: true, .. } => Action::Apply(id.into()),
        &ProvisionalCommand::Decide { id, apply: false, .. } => Action::Decline(id.into()),
        &ProvisionalCommand::Undo { id } => Action::Undo(id.into()),
        &ProvisionalCommand::Acknowledge { shard, first, last } => {
            Action::Acknowledge(AcknowledgeBody { shard, first, last })
        }
        ProvisionalCommand::Reserve { key, amount, holder } => {
            let holder = holder.map(|holder| Pair(holder.node.0, holder.disk));
            Action::Reserve(AmountBody { key: key.clone(), amount: *amount, holder })
        }
        ProvisionalCommand::Spend { key, amount } => {
            Action::Spend(AmountBody { key: key.clone(), amount: *amount, holder: None })
        }
        ProvisionalCommand::Release { key } => Action::Release(key.clone()),
        ProvisionalCommand::Restore { shard, step } => Action::Restore(StepBody::of(*shard, step)),
    };
    encode(kind::PROVISIONAL, &CommandBody { action: Some(action) })
}

pub(crate) fn decode_command(body: &[u8]) -> Result<ProvisionalCommand, DecodeError> {
    command_of(strict::<CommandBody>(COMMAND, body)?.action)
}

fn command_of(action: Option<Action>) -> Result<ProvisionalCommand, DecodeError> {
    Ok(match action.ok_or_else(|| malformed("the command has no action"))? {
        Action::Open(shard) => ProvisionalCommand::Open { shard },
        Action::Reconcile(ReconcileBody { write, rule }) => {
            ProvisionalCommand::Reconcile { write: Box::new(Write::decode(&write)?), rule: rule_of(rule)? }
        }
        Action::Apply(id) => ProvisionalCommand::Decide { id: id.into(), apply: true, if_revision: None },
        Action::Decline(id) => ProvisionalCommand::Decide { id: id.into(), apply: false, if_revision: None },
        Action::DecideIf(DecideIfBody { id, apply, revision }) => {
            ProvisionalCommand::Decide { id: id.into(), apply, if_revision: Some(revision) }
        }
        Action::Undo(id) => ProvisionalCommand::Undo { id: id.into() },
        Action::Acknowledge(AcknowledgeBody { shard, first, last }) => {
            ProvisionalCommand::Acknowledge { shard, first, last }
        }
        Action::Reserve(AmountBody { key, amount, holder }) => {
            let holder = holder.map(|Pair(node, disk)| Holder { node: NodeId(node), disk });
            ProvisionalCommand::Reserve { key, amount, holder }
        }
        Action::Spend(AmountBody { key, amount, holder: None }) => ProvisionalCommand::Spend { key, amount },
        Action::Spend(_) => return Err(malformed("a spend names a holder")),
        Action::Release(key) => ProvisionalCommand::Release { key },
        Action::Restore(step) => step.into_command()?,
    })
}

pub(crate) fn encode_outcome(revision: u64, outcome: &ProvisionalOutcome) -> Vec<u8> {
    let outcome = match *outcome {
        ProvisionalOutcome::Unchanged => ResultBody::Unchanged(()),
        ProvisionalOutcome::Decided(decision) => ResultBody::Decided(decision.encode()),
        ProvisionalOutcome::Stays(decision) => ResultBody::Stays(decision.encode()),
        ProvisionalOutcome::Acknowledged { differences, more } => {
            ResultBody::Acknowledged(Pair(differences, more.into()))
        }
        ProvisionalOutcome::ValueCompacted => ResultBody::ValueCompacted(()),
        ProvisionalOutcome::Reserved { remaining } => ResultBody::Reserved(remaining),
        ProvisionalOutcome::TooManyReservations => ResultBody::TooManyReservations(()),
        ProvisionalOutcome::Drawn { id, amount } => ResultBody::Drawn(DrawnBody { id: id.into(), amount }),
    };
    encode(kind::OUTCOME_PROVISIONAL, &OutcomeBody { revision, outcome: Some(outcome) })
}

pub(crate) fn decode_outcome(body: &[u8]) -> Result<Outcome, DecodeError> {
    let OutcomeBody { revision, outcome } = lenient(OUTCOME, body)?;
    let decision =
        |bytes: Vec<u8>| Decision::decode(&bytes).ok_or_else(|| malformed("its decision is invalid"));
    let outcome = match outcome.ok_or_else(|| malformed("its outcome is unknown"))? {
        ResultBody::Unchanged(()) => ProvisionalOutcome::Unchanged,
        ResultBody::Decided(bytes) => ProvisionalOutcome::Decided(decision(bytes)?),
        ResultBody::Stays(bytes) => ProvisionalOutcome::Stays(decision(bytes)?),
        ResultBody::Acknowledged(Pair(differences, more)) => {
            ProvisionalOutcome::Acknowledged { differences, more: more > 0 }
        }
        ResultBody::ValueCompacted(()) => ProvisionalOutcome::ValueCompacted,
        ResultBody::Reserved(remaining) => ProvisionalOutcome::Reserved { remaining },
        ResultBody::TooManyReservations(()) => ProvisionalOutcome::TooManyReservations,
        ResultBody::Drawn(DrawnBody { id, amount }) => ProvisionalOutcome::Drawn { id: id.into(), amount },
    };
    Ok(Outcome::Provisional { revision, outcome })
}

pub(super) fn rule_number(rule: Reconcile) -> u32 {
    RULES.iter().position(|known| *known == rule).expect("every rule has a number") as u32
}

pub(super) fn rule_of(number: u32) -> Result<Reconcile, DecodeError> {
    RULES.get(number as usize).copied().ok_or_else(|| malformed(format!("no rule has number {number}")))
}

pub(super) fn malformed(reason: impl ToString) -> DecodeError {
    DecodeError::Malformed { what: WRITE, reason: reason.to_string() }
}
