//! The last changes of the list of streams. Other shards and the Kafka API follow the list by them, at a cost that does
//! not depend on the number of streams.
//!
//! A restore, a recovery and the earlier rules raise the list's version without a row here. A reader that meets such a
//! gap, or has fallen too far behind, reads the whole list.

use std::collections::BTreeSet;

use storage::StoreError;

use super::{
    Machine, Step,
    rows::Rows,
    schema::{ListChange, key},
};
use crate::{Answer, RuleSet, Stream, encoded_bytes, limits::PAGE_BYTES_MAX};

impl Rows<'_> {
    /// The change that led to a version of the list, if the journal has it.
    pub fn list_change(&self, version: u64) -> Result<Option<ListChange>, StoreError> {
        Ok(self.get(&key::journal(version))?.filter(|change| change.version == version))
    }

    pub fn changes_since(&self, since: u64) -> Step<Answer> {
        let (mut names, mut changes, mut bytes) = (BTreeSet::new(), Vec::new(), 0);
        for before in since..self.get(&key::head())?.map_or(0, |head| head.version) {
            let Some(ListChange { name, .. }) =
                self.list_change(before + 1)?.filter(|_| bytes < PAGE_BYTES_MAX)
            else {
                return Ok(Answer::Changes(None));
            };
            if names.insert(name.clone()) {
                let stream = self.get(&key::stream(&name))?;
                bytes += encoded_bytes(&stream);
                changes.push((name, stream));
            }
        }
        Ok(Answer::Changes(Some(changes)))
    }
}

impl Machine<'_> {
    /// Notes that the list's current version has changed this stream.
    pub(super) fn journal(&mut self, stream: &Stream) {
        if self.rules >= RuleSet::Third && self.rows.shard() == 0 {
            let change = ListChange { version: self.head.version, id: stream.id, name: stream.name.clone() };
            self.rows.put(key::journal(change.version), &change);
        }
    }
}
