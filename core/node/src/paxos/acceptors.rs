//! The acceptors of this node: their replies to proposers, and their promises and accepted registers, which are rows
//! that the group's own log changes.
//!
//! A key's register is the row of that key; a deleted key has one too, until all acceptors have forgotten it
//! ([`super::deletions`]). Beside it is a record of two ballots: the highest promised, and that of the register. Both
//! change in one entry. One more record is the floor of all keys without a register.

use paxos::{Acceptor, AcceptorRequest, AcceptorState, Ballot, Floor, KEY_BYTES_MAX, Register, Reply};
use storage::{ReadRows, Store, StoreError};
use types::{
    GroupId, NodeId,
    limits::{RESERVED_KEY_PREFIX, VALUE_BYTES_MAX, is_reserved_key},
    rows::PaxosRow,
};
use wire::message::PaxosAsk;

use super::{AcceptorError, PaxosGroups, messages};
use crate::{
    api::{Fatal, space_level::SpaceLevel},
    disk::own_log::RowChange,
    engine::EngineContext,
};

/// Most replies that wait for the log, per group. Further requests get no reply: the proposer repeats them.
const UNSENT_MAX: usize = 16_384;
/// Most bytes by which a register grows when its key is deleted, through the marks of nodes that had not changed it.
const DELETION_BYTES: u64 = 256;

/// The floor of all keys without a record, and the index of the entry that changed it last.
pub(super) fn floor(store: &Store, group: GroupId) -> Result<(Floor, u64), AcceptorError> {
    let key = [&RESERVED_KEY_PREFIX[..], &[PaxosRow::Floor as u8]].concat();
    let Some(record) = store.get(group, &key)? else { return Ok((Floor::default(), 0)) };
    let malformed =
        || AcceptorError::Register(paxos::RegisterError::new("the record of the floor is malformed"));
    Ok((Floor::from_bytes(&record.value).ok_or_else(malformed)?, record.mod_revision))
}

fn floor_change(floor: Floor) -> RowChange {
    let key = [&RESERVED_KEY_PREFIX[..], &[PaxosRow::Floor as u8]].concat();
    RowChange { key, value: Some(floor.to_bytes().to_vec()) }
}

fn record_key(key: &[u8]) -> Vec<u8> {
    [&RESERVED_KEY_PREFIX[..], &[PaxosRow::Ballots as u8], key].concat()
}

/// A key's acceptor, and the index of the entry that changed it last. An acceptor that has accepted nothing has made
/// the floor's promise.
pub(super) fn acceptor(store: &Store, group: GroupId, key: &[u8]) -> Result<(Acceptor, u64), AcceptorError> {
    let (mut acceptor, mut index) = (Acceptor::default(), 0);
    if let Some(record) = store.get(group, &record_key(key))? {
        let malformed =
            || AcceptorError::Register(paxos::RegisterError::new("an acceptor's record is malformed"));
        (acceptor, index) = (Acceptor::from_bytes(&record.value).ok_or_else(malformed)?, record.mod_revision);
    }
    if acceptor.accepted == Ballot::NONE {
        let (floor, floor_index) = floor(store, group)?;
        acceptor.promised = acceptor.promised.max(floor.acceptor().promised);
        index = index.max(floor_index);
    }
    Ok((acceptor, index))
}

/// A batch of keys, and the key to continue at; `None` after the last.
type KeyBatch = (Vec<Vec<u8>>, Option<Vec<u8>>);

/// The next keys for which this node's acceptors have state, at most `max`.
pub(super) fn keys_from(
    store: &Store,
    group: GroupId,
    start: &[u8],
    max: usize,
) -> Result<KeyBatch, StoreError> {
    let (prefix, end) =
        (record_key(&[]), [&RESERVED_KEY_PREFIX[..], &[PaxosRow::Ballots as u8 + 1]].concat());
    let start = [&prefix, start].concat();
    let (mut keys, mut next) = (Vec::new(), None);
    store.scan_meta(group, &start, Some(&end), &mut |record, _| {
        let key = record[prefix.len()..].to_vec();
        if keys.len() == max {
            next = Some(key);
            return false;
        }
        keys.push(key);
        true
    })?;
    Ok((keys, next))
}

/// The register of a key; that of the floor where there is none.
fn register(store: &Store, group: GroupId, key: &[u8]) -> Result<bytes::Bytes, AcceptorError> {
    match store.get(group, key)? {
        Some(row) => Ok(row.value.into()),
        None => Ok(floor(store, group)?.0.register()),
    }
}

/// Promise, ballot and register that this node's acceptor has of a key.
pub(super) fn held(store: &Store, group: GroupId, key: &[u8]) -> Result<AcceptorState, AcceptorError> {
    let (Acceptor { promised, accepted }, _) = acceptor(store, group, key)?;
    Ok(AcceptorState { promised, accepted, register: register(store, group, key)? })
}

impl PaxosGroups {
    /// Handles a proposer's request to this node's acceptor of a key. The reply leaves once the state that it reports
    /// is durable.
    pub(super) fn on_ask(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        ask: PaxosAsk,
    ) -> Result<(), Fatal> {
        if self.logs.get(group).is_none() {
            return Ok(());
        }
        let (round, boot, key) = (ask.round, ask.boot, ask.key.clone());
        let senders_topology = (ask.generation, ask.topology_revision);
        let question = match messages::read_ask(from, ask) {
            Ok(question) if fits(&key, &question) => question,
            Ok(_) => {
                context.disconnect(from, "a question about a key or register beyond the limits");
                return Ok(());
            }
            Err(reason) => {
                context.disconnect(from, reason);
                return Ok(());
            }
        };
        if !self.admits(context, group, senders_topology, &question).map_err(|error| error.fatal(group))? {
            return Ok(());
        }
        let answer =
            self.answer_question(context, group, &key, question).map_err(|error| error.fatal(group))?;
        let keys = self.keys(group);
        if let Some((index, reply)) = answer.filter(|_| keys.unsent.len() < UNSENT_MAX) {
            keys.last_unsent += 1;
            let reply = messages::write_reply(boot, round, key, reply);
            keys.unsent.insert((index, keys.last_unsent), (from, reply));
        }
        Ok(())
    }

    /// The reply, and the index that must be durable before it leaves. `None`: there is no room to record the change.
    fn answer_question(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        key: &[u8],
        question: AcceptorRequest,
    ) -> Result<Option<(u64, Reply)>, AcceptorError> {
        let (mut acceptor, index) = acceptor(context.store, group, key)?;
        let before = acceptor;
        let memtable_full = context.is_memory_full();
        let needed = match &question {
            AcceptorRequest::Accept { register, .. } => {
                let held_bytes = context.store.meta(group, key)?.map_or(0, |row| row.value_bytes);
                let grows = register.len() as u64 > held_bytes + DELETION_BYTES;
                if grows { SpaceLevel::Following } else { SpaceLevel::Freeing }
            }
            _ => SpaceLevel::Freeing,
        };
        let has_room = context.room() >= needed && !memtable_full;
        types::planted!(if matches!(question, AcceptorRequest::Accept { .. })
            && context.has_bug(types::Planted::OldBallotAccepted)
        {
            acceptor = Acceptor::default();
        });
        let mut changes = Vec::new();
        let reply = match question {
            AcceptorRequest::Look => {
                return Ok(Some((index, Reply::Holds { accepted: acceptor.accepted, register: None })));
            }
            AcceptorRequest::Prepare { ballot, known } => match acceptor.prepare(ballot) {
                Ok(()) => {
                    let accepted = acceptor.accepted;
                    let sent =
                        if accepted == known { None } else { Some(register(context.store, group, key)?) };
                    Reply::Holds { accepted, register: sent }
                }
                Err(refused) => Reply::Refused { promised: refused.promised },
            },
            AcceptorRequest::Accept { ballot, next, register } => match acceptor.accept(ballot, next) {
                Ok(new) => {
                    if new {
                        let value = (!register.is_empty()).then(|| register.to_vec());
                        changes.push(RowChange { key: key.to_vec(), value });
                    }
                    Reply::Accepted
                }
                Err(refused) => Reply::Refused { promised: refused.promised },
            },
            AcceptorRequest::Settle { ballot, register } => {
                return self.settle(context, group, key, ballot, register, has_room);
            }
            AcceptorRequest::Forget { ballot } => {
                return self.forget_key(context, group, key, ballot, has_room);
            }
        };
        if acceptor == before {
            return Ok(Some((index, reply)));
        }
        types::planted!(if changes.is_empty() && context.has_bug(types::Planted::PromiseNotPersisted) {
            return Ok(Some((index, reply)));
        });
        if !has_room {
            return Ok(None);
        }
        changes.push(RowChange { key: record_key(key), value: Some(acceptor.to_bytes().to_vec()) });
        Ok(Some((self.note(context, group, changes)?, reply)))
    }
}

impl PaxosGroups {
    /// First step of forgetting a deletion everywhere. From now on this acceptor holds the deletion or nothing, and
    /// accepts nothing older. The step is refused while a change of the key is open here, because the register shows
    /// whether that change was carried out.
    fn settle(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        key: &[u8],
        ballot: Ballot,
        register: bytes::Bytes,
        has_room: bool,
    ) -> Result<Option<(u64, Reply)>, AcceptorError> {
        let (mut own, index) = acceptor(context.store, group, key)?;
        let revision = Register::decode(register.clone())?.revision;
        let (floor, floor_index) = floor(context.store, group)?;
        let mut changes = Vec::new();
        if self.keys(group).busy.contains(key) {
            return Ok(Some((index, Reply::Refused { promised: own.promised })));
        }
        if own.accepted != Ballot::NONE {
            match own.accept(ballot, ballot) {
                Ok(false) => {}
                Ok(true) => {
                    changes.push(RowChange { key: key.to_vec(), value: Some(register.to_vec()) });
                    changes.push(RowChange { key: record_key(key), value: Some(own.to_bytes().to_vec()) });
                }
                Err(refused) => return Ok(Some((index, Reply::Refused { promised: refused.promised }))),
            }
        }
        types::planted!(if context.has_bug(types::Planted::DeletionForgottenAtOnce) {
            return Ok(Some((index, Reply::Accepted)));
        });
        if floor.above(ballot, revision) != floor {
            changes.push(floor_change(floor.above(ballot, revision)));
        }
        if changes.is_empty() {
            return Ok(Some((index.max(floor_index), Reply::Accepted)));
        }
        Ok(if has_room { Some((self.note(context, group, changes)?, Reply::Accepted)) } else { None })
    }

    /// Removes a deleted key's rows after every acceptor has settled. No proposer waits for a reply.
    fn forget_key(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        key: &[u8],
        ballot: Ballot,
        has_room: bool,
    ) -> Result<Option<(u64, Reply)>, AcceptorError> {
        let ((own, _), (floor, _)) = (acceptor(context.store, group, key)?, floor(context.store, group)?);
        let is_there = context.store.meta(group, &record_key(key))?.is_some();
        types::planted!(let floor = if context.has_bug(types::Planted::DeletionForgottenAtOnce) {
            floor.above(own.promised, 0)
        } else {
            floor
        });
        if has_room && is_there && floor.may_forget(ballot, &own) {
            let gone = |key: Vec<u8>| RowChange { key, value: None };
            self.note(context, group, vec![gone(key.to_vec()), gone(record_key(key))])?;
        }
        Ok(None)
    }

    /// Makes the revisions of all keys begin above this number, in a group that has no log entry yet.
    pub(super) fn begin_revisions(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        revision: u64,
    ) -> Result<(), Fatal> {
        let new = self.logs.get(group).is_some_and(|log| log.last_index() == 0);
        if new && revision > 0 {
            self.note(context, group, vec![floor_change(Floor::of_revision(revision))])
                .map_err(|error| error.fatal(group))?;
        }
        Ok(())
    }

    /// Changes rows. Returns the index of the entry that makes the change durable.
    pub(super) fn note(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        changes: Vec<RowChange>,
    ) -> Result<u64, AcceptorError> {
        let write = self.logs.append(context.store, group, changes)?;
        let index = write.ready;
        context.log.push(write);
        Ok(index)
    }
}

fn fits(key: &[u8], question: &AcceptorRequest) -> bool {
    let register_bytes = match question {
        AcceptorRequest::Accept { register, .. } | AcceptorRequest::Settle { register, .. } => register.len(),
        AcceptorRequest::Look | AcceptorRequest::Prepare { .. } | AcceptorRequest::Forget { .. } => 0,
    };
    (1..=KEY_BYTES_MAX).contains(&key.len()) && !is_reserved_key(key) && register_bytes <= VALUE_BYTES_MAX
}
