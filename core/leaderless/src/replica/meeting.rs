//! Validation of the version vectors in a message, before any other part of the message is used.

use types::clock::VersionVector;
use values::Value;

use super::Replica;
use crate::{
    api::MessageError,
    message::{KnownChanges, Message},
};

impl Replica {
    /// Checks all histories in a message. No peer can know more of this replica's changes than the replica itself, and
    /// one version vector must hold all replicas that ever existed.
    pub(super) fn meet(&mut self, message: &Message) -> Result<(), MessageError> {
        let mut histories: Vec<&VersionVector> = Vec::new();
        match message {
            Message::Writes(writes) => {
                histories.extend(writes.iter().flat_map(|write| [&write.after, write.delta.seen()]));
            }
            Message::Have(have) => histories.push(&have.seen),
            Message::Compare { .. }
            | Message::Fetch { .. }
            | Message::List(_)
            | Message::Listed(_)
            | Message::Read { .. }
            | Message::Chunk { .. }
            | Message::More { .. } => {}
            Message::Copy { known: KnownChanges { seen, after }, value, .. } => {
                histories.extend([seen, after]);
                histories.extend(value.iter().map(Value::seen));
            }
            Message::Digests { known: KnownChanges { seen, after }, .. } => histories.extend([seen, after]),
            Message::Leaves { known: KnownChanges { seen, after }, leaves, .. } => {
                histories.extend([seen, after]);
                histories
                    .extend(leaves.iter().flat_map(|leaf| leaf.values.iter().map(|(_, value)| value.seen())));
            }
        }
        let mut met = self.met.clone();
        for history in histories {
            let (ours, theirs) =
                self.state.actor.map_or((0, 0), |own| (self.state.seen.get(own), history.get(own)));
            if theirs > ours {
                return Err(MessageError::KnowsMore { ours, theirs });
            }
            met.join(history)?;
        }
        self.met = met;
        Ok(())
    }
}
