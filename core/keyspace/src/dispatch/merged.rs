//! Small transactions that finish jobs, merged into one transaction (`docs/internals/commit.md`).
//!
//! The merged transaction has the effect that its members would have one after another, or no effect. Only a success
//! uses their idempotency keys, and each key gets the record that its member would have stored alone. After any other
//! result, the members can therefore be sent one by one.

use std::{borrow::Cow, collections::BTreeMap, iter};

use stream::TxnStep;
use types::Sharding;

use super::command::Command;
use crate::features::idempotency::{IdempotencyKey, Request};
use crate::features::txn::{A_TXN, Keys, Member, PutLease, Share, Txn, TxnOp};

/// Most compares and operations of a member. Its outcome then always fits an idempotency record.
const MEMBER_ELEMENTS_MAX: usize = 16;

/// The way in which members use a key.
#[derive(Clone, Copy, Debug)]
enum KeyUse {
    Compared,
    /// Only increments use the key. They have this sum.
    Incremented(i64),
    /// One member has the key for itself.
    Exclusive,
}

impl KeyUse {
    /// The use by both members; `None` if the result of one would depend on the other. Amounts of one sign keep each
    /// member's value between the old and the new value, so none can overflow unnoticed.
    fn join(self, other: KeyUse) -> Option<KeyUse> {
        match (self, other) {
            (KeyUse::Compared, KeyUse::Compared) => Some(KeyUse::Compared),
            (KeyUse::Incremented(sum), KeyUse::Incremented(by)) if by != 0 && sum.signum() == by.signum() => {
                sum.checked_add(by).map(KeyUse::Incremented)
            }
            _ => None,
        }
    }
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
        let Some(mut uses) = uses_of(command).filter(|_| fits_keys) else { return false };
        for (key, own) in &mut uses {
            let Some(earlier) = self.uses.get(*key) else { continue };
            let Some(joined) = earlier.join(*own) else { return false };
            *own = joined;
        }
        self.uses.extend(uses);
        self.admitted.push((key, command));
        true
    }

    /// The merged transaction; `None` for fewer than two members.
    pub fn finish(self) -> Option<Merged> {
        let Merger { sharding, admitted, mut uses } = self;
        let [(first, _), _, ..] = admitted[..] else { return None };
        let (mut whole, mut acks, mut members) = (Txn::default(), Vec::new(), Vec::new());
        let mut places = BTreeMap::new();
        for (key, command) in admitted {
            let Command::StreamTxn { txn, streams } = command else { unreachable!("`add` has checked it") };
            let mut shares = Vec::new();
            for op in &txn.then {
                let mut share = Share { place: whole.then.len(), later: 0 };
                if let TxnOp::Increment { key, by } = op
                    && let Some(KeyUse::Incremented(left)) = uses.get_mut(key.as_slice())
                {
                    // The key's first increment adds the whole sum.
                    share.place = *places.entry(key).or_insert_with(|| {
                        whole.then.push(TxnOp::Increment { key: key.clone(), by: *left });
                        whole.then.len() - 1
                    });
                    *left -= *by;
                    share.later = *left;
                } else {
                    whole.then.push(op.clone());
                }
                shares.push(share);
            }
            whole.compares.extend_from_slice(&txn.compares);
            acks.extend_from_slice(&streams.then);
            members.push(Member {
                name: key.as_bytes().to_vec(),
                fingerprint: command.fingerprint(),
                is_in_one_shard: is_in_one_shard(txn, sharding),
                shares,
            });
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
    // Across shards, only a write tells a member the revision of its shard.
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
            TxnOp::Increment { key, by } if !uses.contains_key(key.as_slice()) => {
                uses.insert(key.as_slice(), KeyUse::Incremented(*by))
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
