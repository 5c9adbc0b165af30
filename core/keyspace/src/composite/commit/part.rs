//! One shard's share of a request, and the commands that run its branches.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use types::Problem;

use crate::dispatch::codec::{decode_command, encode_command};
use crate::dispatch::command::Command;
use crate::features::lease::validate_lock_name;
use crate::features::txn::{Compare, Keys, Relation, Target, Txn, TxnOp};
use crate::keys::fence::Fence;
use crate::rows::{kind, range::KeyRange};

/// The compares and operations of a request that concern one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The shard's command; `None` if the shard only has the fence's lock.
    pub command: Option<Command>,
    /// The request's fence, if its lock is in this shard.
    pub fence: Option<Fence>,
}

impl Part {
    pub(super) fn needs_clocks(&self) -> bool {
        match &self.command {
            Some(Command::Txn(txn)) => txn.sets_deadlines(),
            command => matches!(command, Some(Command::Stream(_) | Command::StreamTxn { .. })),
        }
    }

    pub(super) fn compares(&self) -> &[Compare] {
        self.command.as_ref().and_then(Command::txn).map_or(&[], |txn| &txn.compares)
    }

    /// For each member, or for an ordinary transaction: a key that gets a revision whenever the first branch is
    /// applied, and such a key for the second branch.
    pub(super) fn changed_keys(&self) -> Vec<[Option<Vec<u8>>; 2]> {
        let Some(txn) = self.command.as_ref().and_then(Command::txn) else { return vec![[None, None]] };
        let changed = |ops: &[TxnOp]| {
            ops.iter().find_map(|op| match op {
                TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } => Some(key.clone()),
                _ => None,
            })
        };
        let mut otherwise = changed(&txn.otherwise);
        txn.then.split(TxnOp::is_boundary).map(|ops| [changed(ops), otherwise.take()]).collect()
    }

    /// The command for a known result of the compares of keys in all shards. Only the home compares offsets, which can
    /// still select the second branch.
    pub(super) fn branch(&self, keys_hold: bool) -> Option<Command> {
        match self.command.as_ref()? {
            Command::Txn(txn) => Some(Command::Txn(branch_of(txn, keys_hold))),
            Command::StreamTxn { txn, streams } => {
                let txn = Txn { otherwise: txn.otherwise.clone(), ..branch_of(txn, keys_hold) };
                Some(Command::StreamTxn { txn, streams: streams.clone() })
            }
            command => keys_hold.then(|| command.clone()),
        }
    }

    /// A branch without its reads. The vote has their results, and an earlier revision may be compacted by now.
    pub(super) fn writes(&self, succeeded: bool) -> Option<Command> {
        let mut command = self.branch(succeeded)?;
        if let Command::Txn(txn) | Command::StreamTxn { txn, .. } = &mut command {
            drop_reads(txn);
        }
        Some(command)
    }

    pub(crate) fn validate(&self) -> Result<(), Problem> {
        self.fence.iter().try_for_each(|fence| validate_lock_name(&fence.name))?;
        self.command.iter().try_for_each(Command::validate)
    }
}

/// A transaction that takes this branch in every state.
pub(super) fn branch_of(txn: &Txn, succeeded: bool) -> Txn {
    if succeeded {
        return Txn { then: txn.then.clone(), ..Txn::default() };
    }
    // An empty range compares like a missing key, which has no value.
    let keys = Keys::Range(KeyRange { start: Vec::new(), end: Some(Vec::new()) });
    let never = Compare { keys, target: Target::Value(Vec::new()), relation: Relation::Equal };
    Txn { compares: vec![never], then: Vec::new(), otherwise: txn.otherwise.clone() }
}

fn drop_reads(txn: &mut Txn) {
    for ops in [&mut txn.then, &mut txn.otherwise] {
        ops.retain_mut(|op| {
            match op {
                TxnOp::Get { .. } | TxnOp::Range { .. } => return false,
                TxnOp::Put { prev, .. } | TxnOp::Delete { prev, .. } => *prev = false,
                TxnOp::Txn(nested) => drop_reads(nested),
                TxnOp::Increment { .. } => {}
            }
            true
        });
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&encode_command(self))
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Command, D::Error> {
        let data = Bytes::deserialize(deserializer)?;
        // These kinds contain commands, so deep nesting could exhaust the stack.
        if matches!(data.get(1), Some(&(kind::STEP | kind::CONVOY_STEP | kind::PROVISIONAL))) {
            return Err(D::Error::custom("the command cannot be a part"));
        }
        decode_command(&data).map_err(D::Error::custom)
    }
}
