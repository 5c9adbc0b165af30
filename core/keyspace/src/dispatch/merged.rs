//! Small transactions that finish jobs, merged into one transaction (`core/node/ACROSS-SHARDS.md`).
//!
//! The merged transaction has the effect and the revisions that its members would have one after another, or no effect.
//! Only a success uses their idempotency keys, and each key gets the record that its member would have stored alone.
//! After any other result, the members can therefore be sent one by one.

use std::{borrow::Cow, collections::BTreeMap, iter};

use stream::TxnStep;
use types::Sharding;

use super::command::Command;
use crate::features::idempotency::{IdempotencyKey, Request};
use crate::features::txn::{A_TXN, Keys, Member, PutLease, Txn, TxnOp};

/// Most compares and operations of a member. Its outcome then always fits an idempotency record.
const MEMBER_ELEMENTS_MAX: usize = 16;

/// The way in which members use a key. All compares are evaluated before the first member runs, so members share a key
/// only if all of them compare it, or all increment it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyUse {
    Compared,
    Incremented,
    /// One member has the key for itself.
    Exclusive,
}

/// Collects the members of a merged transaction.
#[derive(Debug)]
pub struct Merger<'a> {
    sharding: Sharding,
    admitted: Vec<(&'a IdempotencyKey, &'a Command)>,
    uses: BTreeMap<&'a [u8], KeyUse>,
}

/// A transaction that stands for several others.
#[derive(Debug)]
pub struct Merged {
    /// The key to send it under, which is that of its first member.
    pub key: IdempotencyKey,
    /// The transaction.
    pub command: Command,
    /// Its members, in the order in which they were added.
    pub members: Vec<Member>,
}

impl<'a> Merger<'a> {
    /// A merger without members, for a keyspace with these shards.
    pub fn new(sharding: Sharding) -> Merger<'a> {
        Merger { sharding, admitted: Vec::new(), uses: BTreeMap::new() }
    }

    /// Adds a valid command of a client. Returns false if the command must run alone.
    pub fn add(&mut self, key: &'a IdempotencyKey, command: &'a Command) -> bool {
        let fits_keys = self.admitted.iter().all(|(other, _)| *other != key && other.owner() == key.owner());
        let Some(uses) = uses_of(command).filter(|_| fits_keys) else { return false };
        let conflicts = uses.iter().any(|(key, own)| {
            self.uses.get(*key).is_some_and(|earlier| earlier != own || *own == KeyUse::Exclusive)
        });
        if conflicts {
            return false;
        }
        self.uses.extend(uses);
        self.admitted.push((key, command));
        true
    }

    /// The merged transaction; `None` for fewer than two members.
    pub fn finish(self) -> Option<Merged> {
        let Merger { sharding, admitted, .. } = self;
        let [(first, _), _, ..] = admitted[..] else { return None };
        let (mut whole, mut acks, mut members) = (Txn::default(), Vec::new(), Vec::new());
        let mut results = 0;
        for (later, (key, command)) in (0..admitted.len() as u64).rev().zip(admitted) {
            let Command::StreamTxn { txn, streams } = command else { unreachable!("`add` has checked it") };
            whole.then.extend_from_slice(&txn.then);
            whole.then.extend((later > 0).then(TxnOp::boundary));
            whole.compares.extend_from_slice(&txn.compares);
            acks.extend_from_slice(&streams.then);
            members.push(Member {
                name: key.as_bytes().to_vec(),
                fingerprint: command.fingerprint(),
                is_in_one_shard: is_in_one_shard(txn, sharding),
                first: results,
                ops: txn.then.len(),
                later,
            });
            results += txn.then.len();
        }
        whole.set_members(members.clone());
        Some(Merged {
            key: first.clone(),
            command: Command::StreamTxn { txn: whole, streams: acks.into() },
            members,
        })
    }
}

/// The keys of a command; `None` if it cannot be a member. With an `ack`, its home is shard 0, so a repetition finds its
/// record whether it comes alone or among other members.
fn uses_of(command: &Command) -> Option<BTreeMap<&[u8], KeyUse>> {
    let Command::StreamTxn { txn, streams } = command else { return None };
    let only_acks =
        !streams.then.is_empty() && streams.then.iter().all(|step| matches!(step, TxnStep::Ack { .. }));
    // Only a certain write tells a member its revision.
    let writes = txn.then.iter().any(|op| matches!(op, TxnOp::Put { .. } | TxnOp::Increment { .. }));
    let has_one_branch =
        txn.otherwise.is_empty() && streams.otherwise.is_empty() && streams.compares.is_empty();
    let is_small = txn.compares.len() + txn.then.len() + streams.then.len() <= MEMBER_ELEMENTS_MAX;
    if !(only_acks && writes && has_one_branch && is_small) {
        return None;
    }
    let mut uses = BTreeMap::new();
    for compare in &txn.compares {
        let Keys::One(key) = &compare.keys else { return None };
        uses.insert(key.as_slice(), KeyUse::Compared);
    }
    for op in &txn.then {
        match op {
            // A lease may need a guest, which only a transaction of its own requests.
            TxnOp::Put { lease: PutLease::Given(Some(_)), .. } => return None,
            TxnOp::Increment { key, .. } if !uses.contains_key(key.as_slice()) => {
                uses.insert(key.as_slice(), KeyUse::Incremented)
            }
            TxnOp::Increment { key, .. }
            | TxnOp::Put { key, prev: false, .. }
            | TxnOp::Delete { keys: Keys::One(key), prev: false } => {
                uses.insert(key.as_slice(), KeyUse::Exclusive)
            }
            _ => return None,
        };
    }
    Some(uses)
}

fn is_in_one_shard(txn: &Txn, sharding: Sharding) -> bool {
    txn.shard(sharding, A_TXN).is_ok()
}

impl Command {
    /// The members of a merged transaction, or of the home's part in its Decide.
    pub(crate) fn members(&self) -> Option<&[Member]> {
        if let Command::StreamTxn { txn, .. } = self.inner() { txn.members() } else { None }
    }

    /// The idempotency key and the request of each member, if the command runs under `key`.
    pub(crate) fn member_requests(&self, key: &IdempotencyKey) -> Vec<(IdempotencyKey, Request<'_>)> {
        let of_member = |member: &Member| {
            let own = IdempotencyKey::from_fields(member.name.clone(), key.owner());
            (own.expect("the decoder checks the name"), self.inner().request(member.fingerprint))
        };
        self.members().unwrap_or_default().iter().map(of_member).collect()
    }

    /// The keys of all idempotency records that the command may use under `key`.
    pub(crate) fn record_keys<'k>(&self, key: &'k IdempotencyKey) -> impl Iterator<Item = Cow<'k, [u8]>> {
        let of_members = self.member_requests(key).into_iter();
        iter::once(key.record_key())
            .chain(of_members.map(|(own, _)| Cow::Owned(own.record_key().into_owned())))
    }
}
